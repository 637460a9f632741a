//! Pages of the bin's entries, the newest deletion first. A page sorts the keys, and decodes only until it is full.

use audit_archive::json::timestamp;
use auth::ProjectId;
use identity::record::{Target, User};
use identity::rights::all_roles_at;
use proto::undo::v1 as wire;
use recycle_bin::{BinEntry, EntryId, Location};
use store::{DecodeError, Entry, Key, Reader, Record, View};
use world::Wall;

use crate::error::UndoError;
use crate::select::{Reference, parse_since};

const PAGE_ENTRIES_MAX: usize = 1000;

/// The reader of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// An operator or an administrator.
    Administrator,
    /// A user of the project, who learns no names from outside it.
    Tenant,
}

pub(crate) async fn read_page(
    view: &View,
    project: Option<&ProjectId>,
    request: &wire::ListEntriesRequest,
    audience: Audience,
    now: Wall,
) -> Result<wire::ListEntriesResponse, UndoError> {
    let since = parse_since(&request.since, now)?;
    let reference = Reference::parse(&request.resource);
    let marker = EntryId::parse(&request.marker);
    if marker.is_none() && !request.marker.is_empty() {
        return Err(UndoError::Invalid(format!("the marker {:?} is invalid. Use `next_marker`", request.marker)));
    }
    let node = Location::Node(request.node.clone());
    let is_selected = |entry: &BinEntry| {
        since.is_none_or(|since| !entry.deleted.is_before(since))
            && (request.resource.is_empty() || reference.is_id_of(entry) || reference.is_name_of(entry))
            && (request.node.is_empty() || entry.holdings.iter().any(|holding| holding.location == node))
    };
    let limit = if request.limit == 0 { PAGE_ENTRIES_MAX } else { PAGE_ENTRIES_MAX.min(request.limit as usize) };
    // Commits wait for the view's lock, so nothing is decoded under it.
    let stored = view.read(|reader| copy_stored(reader, project)).await?;
    let mut entries = Vec::new();
    for (_, stored) in sort_after(stored, marker.as_ref())? {
        let (entry, _) = BinEntry::decode_entry(&stored)?;
        if is_selected(&entry) {
            entries.push(entry);
        }
        // One more entry shows that a further page exists.
        if entries.len() > limit {
            break;
        }
    }
    let next_marker = if entries.len() > limit { entries[limit - 1].id.to_string() } else { String::new() };
    Ok(view
        .peek_or_fetch(|reader| {
            let retention = match project {
                Some(project) => recycle_bin::retention(reader, project),
                None => recycle_bin::cell_retention(reader),
            };
            wire::ListEntriesResponse {
                entries: entries.iter().take(limit).map(|entry| describe_entry(reader, entry, audience)).collect(),
                next_marker: next_marker.clone(),
                retention_seconds: retention.unwrap_or_default().as_secs(),
            }
        })
        .await?)
}

fn to_sort_key(id: &EntryId) -> (u64, &EntryId) {
    (id.sequence, id)
}

fn copy_stored(reader: &Reader<'_>, project: Option<&ProjectId>) -> Vec<(Key, Entry)> {
    let Some(project) = project else {
        return reader.range(BinEntry::all()).map(|(key, stored)| (key.clone(), stored.clone())).collect();
    };
    let keys = reader.keys_by(recycle_bin::BY_PROJECT, project.as_str());
    keys.filter_map(|key| Some((key.clone(), reader.entry(key)?.clone()))).collect()
}

/// The entries that follow `marker`, the newest first.
fn sort_after(entries: Vec<(Key, Entry)>, marker: Option<&EntryId>) -> Result<Vec<(EntryId, Entry)>, DecodeError> {
    let mut following = Vec::new();
    for (key, stored) in entries {
        let damaged = || DecodeError::Damaged { table: BinEntry::TABLE, reason: format!("the key {key} is invalid") };
        let id = EntryId::from_key(&key).ok_or_else(damaged)?;
        if marker.is_none_or(|marker| to_sort_key(&id) < to_sort_key(marker)) {
            following.push((id, stored));
        }
    }
    following.sort_unstable_by(|(left, _), (right, _)| to_sort_key(right).cmp(&to_sort_key(left)));
    Ok(following)
}

fn name_deleter(reader: &Reader<'_>, entry: &BinEntry, audience: Audience) -> String {
    let user = reader.shared_by_text::<User>(&entry.deleter).ok().flatten().map(|(user, _)| user);
    let project = Target::Project(entry.project.clone());
    let is_member = |user: &User| all_roles_at(reader, &user.id, &project).is_ok_and(|roles| !roles.is_empty());
    if audience == Audience::Tenant && !user.as_deref().is_some_and(is_member) {
        return String::new();
    }
    user.map_or_else(|| entry.deleter.clone(), |user| user.name.clone())
}

fn describe_entry(reader: &Reader<'_>, entry: &BinEntry, audience: Audience) -> wire::Entry {
    wire::Entry {
        id: entry.id.to_string(),
        kind: entry.id.kind.to_string(),
        resource_id: entry.id.resource.clone(),
        name: entry.name.clone(),
        project_id: entry.project.to_string(),
        deleted_at: timestamp(entry.deleted.as_micros()),
        expires_at: timestamp(entry.expires.as_micros()),
        deleted_by: name_deleter(reader, entry, audience),
        request_id: entry.request_id.clone(),
        state: entry.state.as_str().to_owned(),
        size_bytes: entry.data_bytes(),
        is_connection: entry.id.kind.is_connection(),
        is_pinned: entry.is_pinned,
    }
}
