//! Instance actions and their results. A deleted server's actions are those of its tombstone.

use api::time::iso_micro;
use api::{Caller, Fault, Json, Microversion, Param, Parameters, Path, QueryParams, RequestCx};
use serde_json::{Value, json};
use servers::{Action, ActionStep, DeletedServer, Server, ServerId};
use store::{Reader, Record};
use world::Wall;

use super::failure::reason_for;
use super::render::host_id;
use crate::common::{self, Call, LIMIT};
use crate::fault;

const PAGE_ENTRIES_MAX: usize = 1000;

/// The actions that do not change the server's status. Clients wait for their events instead.
const DEVICE_ACTIONS: [&str; 6] =
    ["attach_interface", "detach_interface", "attach_volume", "detach_volume", "extend_volume", "revert_volume"];

/// A server that the caller may see, and its actions, newest first. Since 2.21 it may be a deleted one.
fn visible_actions(
    reader: &Reader<'_>,
    caller: &Caller,
    cx: &RequestCx,
    id: &str,
) -> Result<(Server, Vec<Action>), Fault> {
    let (server, mut actions) = match servers::visible(reader, caller, id) {
        Ok((server, _)) => {
            let stored = reader.range(Action::of(server.id)).map(|(_, entry)| Action::decode_entry(entry));
            let actions = stored.map(|found| found.map(|(action, _)| action)).collect::<Result<Vec<_>, _>>()?;
            (server, actions)
        }
        Err(error) => {
            let id: Option<ServerId> = id.parse().ok().filter(|_| cx.microversion.at_least(2, 21));
            let now = cx.platform.world.wall();
            let deleted = id.map(|id| servers::visible_tombstone(reader, caller, id, now)).transpose()?;
            let DeletedServer(server, actions) = deleted.flatten().ok_or_else(|| fault::accept(error))?;
            (server, actions)
        }
    };
    actions.sort_by(|one, other| {
        other.start.sort_key().cmp(&one.start.sort_key()).then(other.request_id.cmp(&one.request_id))
    });
    Ok((server, actions))
}

fn summary(action: &Action, caller: &Caller, version: Microversion) -> Value {
    let mut out = json!({
        "action": action.action,
        "instance_uuid": action.server.to_string(),
        "request_id": action.request_id,
        "user_id": action.user,
        "project_id": action.project,
        "start_time": iso_micro(action.start),
        "message": action.message.as_ref().map(|reason| reason_for(caller, reason, &action.request_id)),
    });
    if version.at_least(2, 58) {
        out["updated_at"] = Value::from(iso_micro(action.finish.unwrap_or(action.start)));
    }
    out
}

/// Query parameters of the action list. All take effect since 2.58.
pub(crate) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        LIMIT,
        Param::new("marker", "The request id of the last action on the previous page."),
        Param::new("changes-since", "The earliest time of the last change."),
        Param::new("changes-before", "The latest time of the last change. Since 2.66."),
    ];
}

/// `GET /servers/{id}/os-instance-actions`
pub(crate) async fn list(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let version = cx.microversion;
    common::check_known_params::<ListParameters>(&pairs, version, 58)?;
    let (_, mut actions) = cloud.view.read(|reader| visible_actions(reader, &caller, &cx, &id)).await??;
    if !version.at_least(2, 58) {
        let all: Vec<_> = actions.iter().map(|action| summary(action, &caller, version)).collect();
        return Ok(Json(json!({ "instanceActions": all })));
    }
    let time_param = |name: &str| -> Result<Option<Wall>, Fault> {
        let Some(text) = common::last(&pairs, name) else { return Ok(None) };
        let invalid = || Fault::bad_request(format!("Invalid input for query parameters {name}. Value: {text}"));
        api::time::parse(text).map(Some).ok_or_else(invalid)
    };
    if let Some(since) = time_param("changes-since")? {
        actions.retain(|action| !action.finish.unwrap_or(action.start).is_before(since));
    }
    if version.at_least(2, 66)
        && let Some(before) = time_param("changes-before")?
    {
        actions.retain(|action| !before.is_before(action.finish.unwrap_or(action.start)));
    }
    let paged = common::page(&pairs).cut(actions, PAGE_ENTRIES_MAX, |action| action.request_id.clone())?;
    let all: Vec<_> = paged.entries.iter().map(|action| summary(action, &caller, version)).collect();
    let mut body = json!({ "instanceActions": all });
    if let Some(last) = paged.entries.last().filter(|_| paged.more) {
        let path = format!("servers/{id}/os-instance-actions");
        body["links"] = common::next(&cx, &path, &pairs, &last.request_id);
    }
    Ok(Json(body))
}

/// `GET /servers/{id}/os-instance-actions/{request}`
pub(crate) async fn show(
    Call { cloud, cx, caller }: Call,
    Path((id, request)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let version = cx.microversion;
    let (server, actions) = cloud.view.read(|reader| visible_actions(reader, &caller, &cx, &id)).await??;
    let action = actions.iter().find(|action| action.request_id == request);
    let action = action
        .ok_or_else(|| Fault::not_found(format!("Action for request_id {request} on instance {id} not found")))?;
    let mut out = summary(action, &caller, version);
    if caller.is_admin() || version.at_least(2, 51) {
        let whole = summary_step(action);
        let events = whole.iter().chain(&action.steps).map(|step| event(step, &server, &request, &caller, version));
        out["events"] = events.collect();
    }
    Ok(Json(json!({ "instanceAction": out })))
}

/// A finished action on a device as a single step, under the name of Nova's event for it.
fn summary_step(action: &Action) -> Option<ActionStep> {
    let finish = action.finish.filter(|_| DEVICE_ACTIONS.contains(&action.action.as_str()))?;
    Some(ActionStep {
        name: format!("compute_{}", action.action),
        start: action.start,
        took_us: finish.as_micros().saturating_sub(action.start.as_micros()),
        error: action.message.clone(),
        undo: false,
    })
}

fn event(step: &ActionStep, server: &Server, request_id: &str, caller: &Caller, version: Microversion) -> Value {
    let finish = Wall::from_micros(step.start.as_micros().saturating_add(step.took_us));
    let name = if step.undo { format!("undo: {}", step.name) } else { step.name.clone() };
    let mut out = json!({
        "event": name,
        "start_time": iso_micro(step.start),
        "finish_time": iso_micro(finish),
        "result": if step.error.is_some() { "Error" } else { "Success" },
    });
    if caller.is_admin() {
        out["traceback"] = json!(step.error.as_deref());
    }
    if version.at_least(2, 62) {
        let node = server.node.as_deref();
        out["hostId"] = Value::from(host_id(server.project.as_str(), node));
        if caller.is_admin() {
            out["host"] = json!(node);
        }
    }
    if version.at_least(2, 84) {
        out["details"] = json!(step.error.as_ref().map(|reason| reason_for(caller, reason, request_id)));
    }
    out
}
