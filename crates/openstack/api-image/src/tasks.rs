//! Tasks: the older API for listing and requesting imports, each with its own id.
//!
//! A project sees the tasks that it requested and those of its images, until two days after they end.

use api::body::{Any, ByName, IgnoredMembers, OrNull, Text};
use api::paging::{next_url, no_marker};
use api::time::{iso_micro, rfc3339};
use api::{Body, Fault, Json, Param, Parameters, Path, QueryParams, ReplayInfo, RequestCx};
use http::{HeaderName, StatusCode, header};
use images::{Change, DiskFormat, Image, Import, Outcome, Project, Task, TaskId, tasks};
use serde_json::{Map, Value, json};

use crate::attributes::Attributes;
use crate::filter::{number, word};
use crate::{Call, fault, import, viewer};

const PAGE_ENTRIES_DEFAULT: usize = 25;
const PAGE_ENTRIES_MAX: usize = 1000;

/// The type of a task that also created its image.
const OLDER: &str = "import";
const NEWER: &str = "api_image_import";
const STATUSES: [&str; 4] = ["pending", "processing", "success", "failure"];

fn kind(import: &Import) -> &'static str {
    if import.created_image { OLDER } else { NEWER }
}

fn status(import: &Import) -> &'static str {
    match import.outcome {
        Outcome::Running => "processing",
        Outcome::Succeeded => "success",
        Outcome::Failed(_) => "failure",
    }
}

fn message(import: &Import) -> &str {
    match &import.outcome {
        Outcome::Running | Outcome::Succeeded => "",
        Outcome::Failed(reason) => reason,
    }
}

/// The task's input parameters.
fn input(Task { import, image }: &Task) -> Value {
    let address = import.source.address();
    if import.created_image {
        let format = image.disk_format.map(DiskFormat::name);
        return json!({
            "import_from": address,
            "import_from_format": format,
            "image_properties": {
                "name": image.name,
                "disk_format": format,
                "container_format": image.container_format.map(images::ContainerFormat::name),
                "visibility": image.visibility.name(),
            },
        });
    }
    let method = match address {
        Some(address) => json!({ "name": import::WEB, "uri": address }),
        None => json!({ "name": import::DIRECT }),
    };
    json!({ "image_id": image.id.to_string(), "import_req": { "method": method } })
}

fn result(Task { import, image }: &Task) -> Value {
    if import.outcome == Outcome::Succeeded { json!({ "image_id": image.id.to_string() }) } else { Value::Null }
}

/// A task in a list.
fn summary(Task { import, .. }: &Task) -> Map<String, Value> {
    let mut body = Map::from_iter([
        ("id".to_owned(), json!(import.id.to_string())),
        ("type".to_owned(), json!(kind(import))),
        ("status".to_owned(), json!(status(import))),
        ("owner".to_owned(), json!(import.by.project.as_str())),
        ("created_at".to_owned(), json!(rfc3339(import.created))),
        ("updated_at".to_owned(), json!(rfc3339(import.updated))),
        ("self".to_owned(), json!(format!("/v2/tasks/{}", import.id))),
        ("schema".to_owned(), json!("/v2/schemas/task")),
    ]);
    if let Some(end) = import.expires() {
        body.insert("expires_at".to_owned(), json!(rfc3339(end)));
    }
    body
}

fn details(task: &Task) -> Value {
    let by = &task.import.by;
    let more = json!({
        "input": input(task),
        "result": result(task),
        "message": message(&task.import),
        "image_id": task.image.id.to_string(),
        "request_id": by.request,
        "user_id": by.user,
    });
    let more = more.as_object().cloned().unwrap_or_default();
    Value::Object(summary(task).into_iter().chain(more).collect())
}

/// A task in the format of an image's task list.
fn image_task_json(task: &Task) -> Value {
    let Task { import, image } = task;
    json!({
        "id": import.id.to_string(),
        "image_id": image.id.to_string(),
        // Both the documented names and those that clients read.
        "request-id": import.by.request,
        "request_id": import.by.request,
        "user": import.by.user,
        "user_id": import.by.user,
        "type": kind(import),
        "status": status(import),
        "owner": import.by.project.as_str(),
        "expires_at": import.expires().map(iso_micro),
        "created_at": iso_micro(import.created),
        "updated_at": iso_micro(import.updated),
        "deleted_at": null,
        "deleted": false,
        "input": input(task),
        "result": result(task),
        "message": message(import),
    })
}

/// `GET /v2/images/{id}/tasks`.
pub(crate) async fn of_image(
    Call { cloud: images, cx, caller }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let (id, viewer, now) = (fault::image_id(&id)?, viewer(&caller)?, cx.platform.world.wall());
    let image = images.get(&viewer, id).await.map_err(fault::image(id))?;
    let tasks = tasks::of_image(&viewer, &image);
    let shown: Vec<_> = tasks.iter().filter(|task| task.import.is_shown(now)).map(image_task_json).collect();
    Ok(Json(json!({ "tasks": shown })))
}

/// Query parameters of a task list.
pub(crate) struct TaskParameters;

impl Parameters for TaskParameters {
    const ALL: &'static [Param] = &[
        Param::new("limit", "Page size. Defaults to 25; at most 1000."),
        Param::new("marker", "The id of the last task of the previous page."),
        Param::new("sort_key", "`created_at`, the default and only sort key."),
        Param::new("sort_dir", "`desc` (default, newest first) or `asc`."),
        Param::new("status", "Tasks with this status: `pending`, `processing`, `success` or `failure`."),
        Param::new("type", "Tasks of this type: `import`, requested through the task API, or `api_image_import`."),
    ];
}

struct TaskQuery {
    limit: usize,
    marker: Option<String>,
    descending: bool,
    status: Option<&'static str>,
    kind: Option<&'static str>,
}

impl TaskQuery {
    fn parse(pairs: Vec<(String, String)>) -> Result<TaskQuery, Fault> {
        let known = |of: &'static [&'static str]| move |input: &str| of.iter().copied().find(|word| *word == input);
        let mut query =
            TaskQuery { limit: PAGE_ENTRIES_DEFAULT, marker: None, descending: true, status: None, kind: None };
        for (name, value) in pairs {
            match name.as_str() {
                "limit" => query.limit = number(&name, &value)?.min(PAGE_ENTRIES_MAX),
                "marker" => query.marker = Some(value),
                "sort_key" => drop(word(&name, &value, known(&["created_at"]))?),
                "sort_dir" => query.descending = word(&name, &value, known(&["asc", "desc"]))? == "desc",
                "status" => query.status = Some(word(&name, &value, known(&STATUSES))?),
                "type" => query.kind = Some(word(&name, &value, known(&[OLDER, NEWER]))?),
                _ => return Err(Fault::bad_request(format!("Tasks cannot be filtered by {name}."))),
            }
        }
        Ok(query)
    }

    fn matches(&self, import: &Import) -> bool {
        self.status.is_none_or(|wanted| wanted == status(import))
            && self.kind.is_none_or(|wanted| wanted == kind(import))
    }
}

/// `GET /v2/tasks`.
pub(crate) async fn list(
    Call { cloud: images, cx, caller }: Call,
    params: QueryParams<TaskParameters>,
) -> Result<Json<Value>, Fault> {
    let (viewer, now) = (viewer(&caller)?, cx.platform.world.wall());
    let query = TaskQuery::parse(params.pairs.clone())?;
    let read = |reader: &store::Reader<'_>| {
        let marked = |id: &String| tasks::find(reader, &viewer, id.parse().ok()?);
        let marker = query.marker.as_ref().map(|id| marked(id).ok_or_else(|| no_marker(id))).transpose()?;
        let after_marker = tasks::in_order(reader, &viewer, now, query.descending, marker.as_ref());
        let matching = after_marker.filter(|task| query.matches(&task.import));
        Ok::<Vec<Task>, Fault>(matching.take(query.limit + 1).collect())
    };
    let mut found = images.read(read).await??;
    let more = found.len() > query.limit;
    found.truncate(query.limit);
    let mut body = json!({
        "tasks": found.iter().map(summary).collect::<Vec<_>>(),
        "first": "/v2/tasks",
        "schema": "/v2/schemas/tasks",
    });
    if let Some(last) = found.last().filter(|_| more) {
        body["next"] = Value::from(next_url("/v2/tasks", &params.pairs, &last.import.id.to_string()));
    }
    Ok(Json(body))
}

/// `GET /v2/tasks/{task}`.
pub(crate) async fn show(
    Call { cloud: images, cx, caller }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let missing = || Fault::not_found(format!("No task found with ID {id}"));
    let parsed: TaskId = id.parse().map_err(|_| missing())?;
    let (viewer, now) = (viewer(&caller)?, cx.platform.world.wall());
    let found = images.read(|reader| tasks::find(reader, &viewer, parsed)).await?;
    let task = found.filter(|task| task.import.is_shown(now)).ok_or_else(missing)?;
    Ok(Json(details(&task)))
}

api::body! {
    /// A task to run.
    pub(crate) struct NewTask {
        /// `import`, the only supported type.
        "type" => kind: Text<1, 255>,
        "input" => input: Input,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// An image to create from downloaded data.
    pub(crate) struct Input {
        /// The http or https URL to download. It must be public, or allowed by the operator.
        "import_from" => from: Text<1, 65535>,
        /// The format of the data. It must match the image's, as no conversion takes place.
        "import_from_format" => format: OrNull<Text<1, 255>>,
        /// The image's attributes, as in a create request.
        "image_properties" => image: ByName<Any, 255>,
        "*" => _others: IgnoredMembers,
    }
}

type CreateResponse = (StatusCode, [(HeaderName, String); 1], Json<Value>);

fn created(cx: &RequestCx, task: &Task) -> CreateResponse {
    let location = format!("{}/image/v2/tasks/{}", cx.platform.public_url, task.import.id);
    (StatusCode::CREATED, [(header::LOCATION, location)], Json(details(task)))
}

/// `POST /v2/tasks`: the older import API, which also creates the image.
pub(crate) async fn create(
    Call { cloud: images, cx, caller }: Call,
    Body(NewTask { kind, input, .. }): Body<NewTask>,
) -> Result<CreateResponse, Fault> {
    let viewer = viewer(&caller)?;
    if kind != OLDER {
        return Err(Fault::bad_request(format!("There are no tasks of the type {kind}: {OLDER} is the only one.")));
    }
    let attributes = Value::Object(input.image.into_iter().collect());
    let changes = api::body::read::<Attributes>(attributes, &cx)?.changes()?;
    let disk_format =
        changes.iter().find_map(|change| if let Change::DiskFormat(format) = change { *format } else { None });
    if let Some(from) = input
        .format
        .filter(|from| disk_format.is_some_and(|disk_format| !from.eq_ignore_ascii_case(disk_format.name())))
    {
        let text = format!("The data is {from}, which differs from the image's disk format: images are not converted.");
        return Err(Fault::bad_request(text));
    }
    let by = import::requester(&cx, &caller)?;
    let owner = Project::new(caller.project()?.as_str());
    let task = images.import_new(&viewer, owner, changes, &input.from, by).await;
    Ok(created(&cx, &task.map_err(fault::new_import)?))
}

/// Replays a completed `POST /v2/tasks`: returns the current task.
pub(crate) async fn replay_create(
    Call { cloud: images, cx, caller }: Call,
    before: ReplayInfo,
) -> Result<CreateResponse, Fault> {
    let gone = || Fault::not_found("The image of this task has been deleted.");
    let id = fault::image_id(before.ids().next().ok_or_else(gone)?)?;
    let image: Image = images.get(&viewer(&caller)?, id).await.map_err(fault::image(id))?;
    let import = image.imports.iter().find(|import| import.created_image).cloned().ok_or_else(gone)?;
    Ok(created(&cx, &Task { import, image }))
}
