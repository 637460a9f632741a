//! User messages: why operations on volumes, snapshots and backups failed. As in Cinder, administrators see those of all
//! projects.

use std::sync::Arc;

use api::list::{List, PageRequest};
use api::paging::{PAGE_ENTRIES_MAX, next_url};
use api::time::iso_micro;
use api::{Dialect, Fault, Json, Param, Parameters, Path, QueryParams, RequestCx, Routes};
use auth::ProjectId;
use http::{StatusCode, Uri};
use serde_json::{Value, json};
use store::Reader;
use volumes::{UserMessage, message};
use world::Wall;

use crate::common::{Call, Id, check_known_params, last, since};
use crate::query::{PAGE, number, order};
use crate::{BlockStorage, fault};

/// The attributes that are filters.
const FILTERS: [&str; 5] = ["resource_uuid", "resource_type", "event_id", "request_id", "message_level"];
const SORT_KEYS: [&str; 7] =
    ["id", "created_at", "resource_uuid", "resource_type", "event_id", "request_id", "message_level"];
const LEVEL: &str = "ERROR";

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let one = format!("{at}/messages/{{id}}");
    Routes::new(Dialect::Cinder).get(&format!("{at}/messages"), list).get(&one, show).delete(&one, delete)
}

/// The query parameters of the message list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("project_id", "The project. Without it, administrators see the messages of all projects."),
        Param::new("all_tenants", "Has no effect: administrators see the messages of all projects."),
        Param::new("resource_uuid", "The volume, snapshot or backup."),
        Param::new("resource_uuid~", "A part of its id."),
        Param::new("resource_type", "`VOLUME`, `VOLUME_SNAPSHOT` or `VOLUME_BACKUP`."),
        Param::new("resource_type~", "A part of the type."),
        Param::new("event_id", "The code of the action and the cause."),
        Param::new("event_id~", "A part of the code."),
        Param::new("request_id", "The request that failed."),
        Param::new("request_id~", "A part of its id."),
        Param::new("message_level", "The level, which is always `ERROR`."),
        Param::new("message_level~", "A part of the level."),
        PAGE[0],
        PAGE[1],
        PAGE[2],
        PAGE[3],
        PAGE[4],
        PAGE[5],
    ];
}

fn shown(cx: &RequestCx, message: &UserMessage) -> Value {
    let (id, url) = (message.id.to_string(), &cx.platform.public_url);
    json!({
        "id": id,
        "event_id": message.event_id,
        "user_message": message.text,
        "message_level": LEVEL,
        "created_at": iso_micro(message.created),
        "guaranteed_until": iso_micro(message.expires()),
        "request_id": Some(&message.request_id).filter(|request| !request.is_empty()),
        "resource_type": message.resource_type,
        "resource_uuid": message.resource.to_string(),
        "links": [
            { "rel": "self", "href": format!("{url}/volume/v3/messages/{id}") },
            { "rel": "bookmark", "href": format!("{url}/volume/messages/{id}") },
        ],
    })
}

/// An attribute, for filtering and sorting. `id` is the position, and `uuid` the message's own id.
fn attribute(message: &UserMessage, name: &str) -> String {
    match name {
        "id" => message.position(),
        "uuid" => message.id.to_string(),
        "resource_uuid" => message.resource.to_string(),
        "resource_type" => message.resource_type.clone(),
        "event_id" => message.event_id.clone(),
        "request_id" => message.request_id.clone(),
        _ => LEVEL.to_owned(),
    }
}

/// A condition on an attribute. Letter case is ignored.
struct Filter {
    attribute: &'static str,
    wanted: String,
    is_partial: bool,
}

fn filters(pairs: &[(String, String)]) -> Vec<Filter> {
    let of = |attribute: &'static str, is_partial: bool| {
        let wanted = last(pairs, &format!("{attribute}{}", if is_partial { "~" } else { "" }))?;
        Some(Filter { attribute, wanted: wanted.to_ascii_lowercase(), is_partial })
    };
    FILTERS.into_iter().flat_map(|attribute| [of(attribute, false), of(attribute, true)]).flatten().collect()
}

/// The messages as one query sees them.
struct MessageList<'r, 'a> {
    reader: &'r Reader<'a>,
    /// The project; `None` for all.
    project: Option<&'r ProjectId>,
    filters: &'r [Filter],
    marker: Option<UserMessage>,
    now: Wall,
}

impl List for MessageList<'_, '_> {
    type Entry = UserMessage;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<UserMessage, Fault>>, Fault> {
        Ok(message::in_order(self.reader, self.project, (from, back), self.now).map(|found| Ok(found?)))
    }

    fn find(&self, position: &str) -> Result<Option<UserMessage>, Fault> {
        Ok(self.marker.clone().filter(|marker| marker.position() == position))
    }

    fn matches(&self, message: &UserMessage) -> Result<bool, Fault> {
        Ok(self.filters.iter().all(|filter| {
            let value = attribute(message, filter.attribute).to_ascii_lowercase();
            if filter.is_partial { value.contains(&filter.wanted) } else { value == filter.wanted }
        }))
    }

    fn value(&self, message: &UserMessage, name: &str) -> Result<Value, Fault> {
        Ok(attribute(message, name).into())
    }
}

/// `GET /messages`. Earlier releases served it in every microversion.
async fn list(
    Call { cloud, cx, caller }: Call,
    uri: Uri,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    check_known_params::<ListParameters>(&pairs, cx.microversion)?;
    let own = caller.project()?.clone();
    let named = last(&pairs, "project_id").filter(|project| !project.is_empty()).map(str::parse::<ProjectId>);
    let named = named.transpose().map_err(|_| Fault::bad_request("project_id is not the id of a project."))?;
    let project = named.or_else(|| (!caller.is_admin()).then_some(own));
    if project.as_ref().is_some_and(|project| !caller.may_see(project)) {
        return Ok(Json(json!({ "messages": [] })));
    }
    let (order, filters) = (order(&pairs, &SORT_KEYS)?, filters(&pairs));
    let (limit, offset) =
        (number(&pairs, "limit", PAGE_ENTRIES_MAX)?.min(PAGE_ENTRIES_MAX), number(&pairs, "offset", 0)?);
    let now = cloud.volumes.world().wall();
    let page = cloud.volumes.read(|reader| {
        let marker = last(&pairs, "marker").filter(|marker| !marker.is_empty());
        let marker = marker.map(|id| message::visible(reader, &caller, id, now)).transpose().map_err(fault::volume)?;
        let position = marker.as_ref().map(UserMessage::position);
        let request =
            PageRequest { order: order.clone(), limit: limit.saturating_add(offset), marker: position, back: false };
        let list = MessageList { reader, project: project.as_ref(), filters: &filters, marker, now };
        request
            .page(request.read(&list)?)
            .ok_or_else(|| Fault::not_found("The marker is not among the listed messages."))
    });
    let page = page.await??;
    let entries = page.entries.get(offset..).unwrap_or_default();
    let mut out = json!({ "messages": entries.iter().map(|message| shown(&cx, message)).collect::<Vec<_>>() });
    if let Some(last) = entries.last().filter(|_| page.more) {
        let pairs: Vec<_> = pairs.iter().filter(|(name, _)| name != "offset").cloned().collect();
        let href = next_url(&format!("{}{}", cx.platform.public_url, uri.path()), &pairs, &last.id.to_string());
        out["messages_links"] = json!([{ "rel": "next", "href": href }]);
    }
    Ok(Json(out))
}

/// `GET /messages/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 3)?;
    let now = cloud.volumes.world().wall();
    let found = cloud.volumes.read(|reader| message::visible(reader, &caller, &id, now)).await?;
    Ok(Json(json!({ "message": shown(&cx, &found.map_err(fault::volume)?) })))
}

/// `DELETE /messages/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<StatusCode, Fault> {
    since(cx.microversion, 3)?;
    cloud.volumes.delete_message(&caller, &id).await.map_err(fault::volume)?;
    Ok(StatusCode::NO_CONTENT)
}
