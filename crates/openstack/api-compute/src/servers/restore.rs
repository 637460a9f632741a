//! The action `restore`, which is the undo of one server.

use api::{Caller, Fault};
use axum::http::StatusCode;
use recycle_bin::EntryKind;
use servers::{Server, ServerId};
use store::Reader;
use undo::{Authority, Selection};

use crate::{Compute, common};

/// Begins the undo. Returns `None` unless the caller can see such a server in the bin.
pub(super) async fn begin(cloud: &Compute, caller: &Caller, id: &str) -> Result<Option<StatusCode>, Fault> {
    let Some((undos, id)) = cloud.undos.as_ref().zip(id.parse::<ServerId>().ok()) else { return Ok(None) };
    let found = cloud.view.read(|reader| recycle_bin::find_latest(reader, EntryKind::Server, id)).await??;
    let Some((entry, _)) = found.filter(|(entry, _)| caller.may_see(&entry.project)) else { return Ok(None) };
    common::member(caller)?;
    let project = api_recycle_bin::authorize(undos, caller, Some(entry.project.as_str()), "member").await?;
    let authority =
        Authority { project, user: caller.user_id.clone(), is_admin: caller.is_admin(), since: None, adapts: false };
    let selection = Selection { since: None, resources: vec![id.to_string()] };
    let plan = undos.plan(&authority, &selection).await.map_err(api_recycle_bin::to_fault)?.to_wire();
    // This request has no way to report a partial undo.
    if let Some(item) = plan.items.iter().find(|item| item.status == "conflict") {
        return Err(Fault::conflict(format!(
            "The {} {} cannot be restored: {}. `mainstay undo --resource {id}` shows the alternatives.",
            item.kind, item.id, item.reason
        )));
    }
    undos.begin(&authority, &selection, Some(&plan.digest)).await.map_err(api_recycle_bin::to_fault)?;
    Ok(Some(StatusCode::ACCEPTED))
}

/// The deleted server whose id a list has as its filter `name`. The SDK searches that way after a 404.
pub(super) fn find_by_name(
    reader: &Reader<'_>,
    caller: &Caller,
    pairs: &[(String, String)],
) -> Result<Option<Server>, Fault> {
    let named = pairs.iter().find(|(key, _)| key == "name").and_then(|(_, text)| text.parse::<ServerId>().ok());
    let is_enabled = || config::source::value_at(reader, &config::keys::FIND_DELETED_SERVERS, &<_>::default());
    let Some(id) = named.filter(|_| is_enabled()) else { return Ok(None) };
    if pairs.iter().any(|(key, _)| key == "marker")
        || recycle_bin::find_latest(reader, EntryKind::Server, id)?.is_none()
    {
        return Ok(None);
    }
    Ok(servers::list::find_with_deleted(reader, &id)?.filter(|server| caller.may_see(&server.project)))
}
