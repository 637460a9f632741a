//! Pages of the bin's entries, the newest deletion first. The bin's limits bound the cost of a page.

use std::sync::Arc;

use audit_archive::json::timestamp;
use auth::ProjectId;
use identity::record::User;
use proto::undo::v1 as wire;
use recycle_bin::{BinEntry, EntryId, Location};
use store::{DecodeError, Reader, Record, View};
use world::Wall;

use crate::catalog;
use crate::error::UndoError;
use crate::select::{Reference, parse_since};

const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) async fn read_page(
    view: &View,
    project: Option<&ProjectId>,
    request: &wire::ListEntriesRequest,
    now: Wall,
) -> Result<wire::ListEntriesResponse, UndoError> {
    let since = parse_since(&request.since, now)?;
    let reference = Reference::parse(&request.resource);
    let marker = EntryId::parse(&request.marker);
    if marker.is_none() && !request.marker.is_empty() {
        return Err(UndoError::Invalid(format!("the marker {:?} is invalid. Use `next_marker`", request.marker)));
    }
    let node = Location::Node(request.node.clone());
    let mut entries = view.read(|reader| read_entries(reader, project)).await??;
    entries.retain(|entry| {
        since.is_none_or(|since| !entry.deleted.is_before(since))
            && (request.resource.is_empty() || reference.is_id_of(entry) || reference.is_name_of(entry))
            && (request.node.is_empty() || entry.holdings.iter().any(|holding| holding.location == node))
            && marker.as_ref().is_none_or(|marker| to_sort_key(&entry.id) < to_sort_key(marker))
    });
    entries.sort_by(|left, right| to_sort_key(&right.id).cmp(&to_sort_key(&left.id)));
    let limit = if request.limit == 0 { PAGE_ENTRIES_MAX } else { PAGE_ENTRIES_MAX.min(request.limit as usize) };
    let next_marker = if entries.len() > limit { entries[limit - 1].id.to_string() } else { String::new() };
    Ok(view.peek(|reader| {
        let retention = match project {
            Some(project) => recycle_bin::retention(reader, project),
            None => recycle_bin::cell_retention(reader),
        };
        wire::ListEntriesResponse {
            entries: entries.iter().take(limit).map(|entry| describe_entry(reader, entry)).collect(),
            next_marker,
            retention_seconds: retention.unwrap_or_default().as_secs(),
        }
    }))
}

fn to_sort_key(id: &EntryId) -> (u64, &EntryId) {
    (id.sequence, id)
}

fn read_entries(reader: &Reader<'_>, project: Option<&ProjectId>) -> Result<Vec<Arc<BinEntry>>, DecodeError> {
    match project {
        Some(project) => catalog::read_entries(reader, project),
        None => reader.range(BinEntry::all()).map(|(_, it)| Ok(Arc::new(BinEntry::decode_entry(it)?.0))).collect(),
    }
}

fn describe_entry(reader: &Reader<'_>, entry: &BinEntry) -> wire::Entry {
    let deleter = reader.shared_by_text::<User>(&entry.deleter).ok().flatten();
    wire::Entry {
        id: entry.id.to_string(),
        kind: entry.id.kind.to_string(),
        resource_id: entry.id.resource.clone(),
        name: entry.name.clone(),
        project_id: entry.project.to_string(),
        deleted_at: timestamp(entry.deleted.as_micros()),
        expires_at: timestamp(entry.expires.as_micros()),
        deleted_by: deleter.map_or_else(|| entry.deleter.clone(), |(user, _)| user.name.clone()),
        request_id: entry.request_id.clone(),
        state: entry.state.as_str().to_owned(),
        size_bytes: entry.data_bytes(),
        is_connection: entry.id.kind.is_connection(),
        is_pinned: entry.is_pinned,
    }
}
