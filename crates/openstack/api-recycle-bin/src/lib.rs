//! The recycle bin API, which OpenStack does not have: lists a project's deletions, and plans and runs undos.
//!
//! Out of scope: purges and retention. No route shortens the life of an entry, so that no stolen token can.

use api::body::{LenientBool, List, Text};
use api::{Body, Caller, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::ProjectId;
use axum::extract::State;
use http::StatusCode;
use proto::undo::v1::ListEntriesRequest;
use serde_json::{Value, json};
use store::Record;
use undo::{Audience, Authority, Selection, UndoError, UndoRun, Undos};

/// The path below which the routes are served.
pub const ROOT: &str = "/recycle-bin/v1";

/// The routes below [`ROOT`].
pub fn routes() -> Routes<Undos> {
    Routes::new(Dialect::Nova)
        .titled("Recycle bin")
        .get("/entries", list_entries)
        .post("/plans", plan_undo, Repeat::harmless())
        .post("/undos", begin_undo, Repeat::creates(UndoRun::TABLE, StatusCode::ACCEPTED))
        .get("/undos/{id}", show_undo)
}

/// The response for a refusal.
pub fn to_fault(error: UndoError) -> Fault {
    match error {
        UndoError::Invalid(text) => Fault::bad_request(to_sentence(text)),
        UndoError::NotFound(text) => Fault::not_found(to_sentence(text)),
        UndoError::Conflict(text) => Fault::conflict(to_sentence(text)),
        UndoError::Read(error) => error.into(),
        UndoError::Decode(error) => error.into(),
        UndoError::Decide(error) => error.into(),
    }
}

fn to_sentence(mut text: String) -> String {
    if let Some(initial) = text.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    format!("{}.", text.trim_end_matches('.'))
}

/// An undo acts on all services, so no rule for one of them may permit it.
fn refuse_access_rules(caller: &Caller) -> Result<(), Fault> {
    if caller.access_rules.is_empty() {
        return Ok(());
    }
    Err(Fault::forbidden("An application credential with access rules cannot use the recycle bin. Use another login."))
}

/// The `named` project or else the token's, if the caller has `role` there.
pub async fn authorize(
    undos: &Undos,
    caller: &Caller,
    named: Option<&str>,
    role: &'static str,
) -> Result<ProjectId, Fault> {
    refuse_access_rules(caller)?;
    let project = match named {
        Some(id) => id.parse().map_err(|_| Fault::bad_request(format!("project_id {id:?} is not a project's id.")))?,
        None => caller.project()?.clone(),
    };
    if caller.is_in(&project) {
        caller.require(role)?;
    } else {
        caller.require_admin()?;
        undos.require_project(&project).await.map_err(to_fault)?;
    }
    Ok(project)
}

/// The query parameters of the list of entries.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("project_id", "Another project than the token's. For administrators."),
        Param::new("resource_id", "Only the entries of the resource with this id or name."),
        Param::new("since", "Only the deletions from this time on: an age such as `2h`, or a date and time."),
        Param::new("limit", "The size of the page, at most 1000."),
        Param::new("marker", "The `next_marker` of the previous page."),
    ];
}

/// `GET /entries`
async fn list_entries(
    State(undos): State<Undos>,
    caller: Caller,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let mut request = ListEntriesRequest::default();
    let mut named = None;
    for (name, value) in pairs {
        match name.as_str() {
            "project_id" => named = Some(value),
            "resource_id" => request.resource = value,
            "since" => request.since = value,
            "marker" => request.marker = value,
            "limit" => {
                request.limit = value.parse().map_err(|_| Fault::bad_request("limit must be from 1 to 1000."))?
            }
            _ => {
                let known = "project_id, resource_id, since, limit or marker";
                return Err(Fault::bad_request(format!("The parameter {name:?} is unknown. Use {known}.")));
            }
        }
    }
    let project = authorize(&undos, &caller, named.as_deref(), "reader").await?;
    let audience = if caller.is_admin() { Audience::Administrator } else { Audience::Tenant };
    let page = undos.list(Some(&project), &request, audience).await.map_err(to_fault)?;
    Ok(Json(json!(page)))
}

api::body! {
    /// The deletions to undo. It needs `since`, `resources`, or both.
    struct UndoBody in "undo" {
        /// The time to return to: an age such as `2h`, or a date and time, in UTC unless it has an offset.
        "since" => since: Option<Text<1, 255>>,
        /// Restores only these resources, with their needs and connections: ids, names, or the ids of entries.
        "resources" => resources: Option<List<Text<1, 1024>, 1, 1000>>,
        /// Another project than the token's. For administrators.
        "project_id" => project: Option<Text<1, 64>>,
        /// Restores items with conflicts as their `alternative` in the plan describes.
        "adapt" => adapt: Option<LenientBool>,
        /// The digest of a plan. The undo is refused if it would restore other items.
        "digest" => digest: Option<Text<1, 64>>,
    }
}

/// An authorized request.
struct UndoRequest {
    authority: Authority,
    selection: Selection,
    digest: Option<String>,
}

impl UndoRequest {
    async fn decode(undos: &Undos, caller: Caller, body: UndoBody, role: &'static str) -> Result<UndoRequest, Fault> {
        let project = authorize(undos, &caller, body.project.as_deref(), role).await?;
        let since = body.since.unwrap_or_default();
        let selection =
            Selection::parse(&since, body.resources.unwrap_or_default(), undos.world().wall()).map_err(to_fault)?;
        let authority = Authority {
            project,
            is_admin: caller.is_admin(),
            user: caller.user_id.clone(),
            since: selection.since,
            adapts: body.adapt.unwrap_or_default(),
        };
        Ok(UndoRequest { authority, selection, digest: body.digest })
    }
}

/// `POST /plans`
async fn plan_undo(
    State(undos): State<Undos>,
    caller: Caller,
    Body(body): Body<One<UndoBody>>,
) -> Result<Json<Value>, Fault> {
    let request = UndoRequest::decode(&undos, caller, body, "reader").await?;
    let plan = undos.plan(&request.authority, &request.selection).await.map_err(to_fault)?;
    Ok(Json(json!({ "plan": plan.to_wire() })))
}

/// `POST /undos`
async fn begin_undo(
    State(undos): State<Undos>,
    caller: Caller,
    Body(body): Body<One<UndoBody>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let UndoRequest { authority, selection, digest } = UndoRequest::decode(&undos, caller, body, "member").await?;
    let run = undos.begin(&authority, &selection, digest.as_deref()).await.map_err(to_fault)?;
    let undo = undos.describe(run).await;
    Ok((StatusCode::ACCEPTED, Json(json!({ "undo": undo }))))
}

/// `GET /undos/{id}`
async fn show_undo(State(undos): State<Undos>, caller: Caller, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    refuse_access_rules(&caller)?;
    let run = undos.find(&id, |project| caller.may_see(project)).await.map_err(to_fault)?;
    let undo = undos.describe(run).await;
    Ok(Json(json!({ "undo": undo })))
}
