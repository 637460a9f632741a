//! Listing volumes and their attachments by age, separately from snapshots. A page decodes only its own entries.

use ::bytes::Bytes;
use auth::ProjectId;
use node_spec::VolumeId;
use store::{DecodeError, Index, IndexJoin, Key, Reader, Record};

use crate::attachment::Attachment;
use crate::resource::ResourceKind;
use crate::volume::VolumeRecord;

/// Indexes the [position](position_of) of each volume, per project and overall.
pub(crate) const BY_AGE: &str = "volume by age";
/// Indexes each attachment under the terms of its volume.
const ATTACHMENT_BY_AGE: &str = "attachment by age of its volume";
/// Digits of the time in a position.
const TIME_DIGITS: usize = 16;

/// A volume's position in lists: unique, and sorted by age.
pub fn position_of(volume: &VolumeRecord) -> String {
    format!("{:0TIME_DIGITS$x}{}", volume.created.as_micros(), volume.id)
}

/// The id of the volume at `position`, if that is valid.
pub fn id_at(position: &str) -> Option<VolumeId> {
    position.get(TIME_DIGITS..)?.parse().ok()
}

/// The term prefix of a project's volumes or snapshots; `None` for all projects.
fn term_prefix(resource_kind: ResourceKind, project: Option<&ProjectId>) -> String {
    let scope = project.map_or_else(|| "all ".to_owned(), |project| format!("of {project} "));
    match resource_kind {
        ResourceKind::Volumes => scope,
        ResourceKind::Snapshots => format!("snapshots {scope}"),
        ResourceKind::Backups => format!("backups {scope}"),
    }
}

pub(crate) fn attachment_index() -> Index {
    let join = IndexJoin {
        table: VolumeRecord::TABLE,
        key: |attachment| Some(VolumeRecord::key_of(&Attachment::decode(attachment).ok()?.volume)),
        terms: |_, volume| volume.map(positions).unwrap_or_default(),
    };
    Index::joined(ATTACHMENT_BY_AGE, Attachment::TABLE, join)
}

pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    positions(bytes)
}

fn positions(bytes: &Bytes) -> Vec<String> {
    let Some(volume) = VolumeRecord::decode(bytes).ok().filter(|volume| !volume.is_server_disk()) else {
        return Vec::new();
    };
    [None, Some(&volume.project)]
        .map(|project| term_prefix(volume.resource_kind(), project) + &position_of(&volume))
        .into()
}

/// The volumes or snapshots of a project, or of all, oldest first, starting after the position `from`; with `reverse`,
/// newest first.
pub fn in_order<'r, 'a>(
    reader: &'r Reader<'a>,
    resource_kind: ResourceKind,
    project: Option<&ProjectId>,
    from: Option<&str>,
    reverse: bool,
) -> impl Iterator<Item = Result<VolumeRecord, DecodeError>> + use<'r, 'a> {
    let term_prefix = term_prefix(resource_kind, project);
    let from = from.map(|position| format!("{term_prefix}{position}"));
    let bounds = if reverse { (None, from.as_deref()) } else { (from.as_deref(), None) };
    let mut terms = reader.terms_under(BY_AGE, &term_prefix, bounds);
    let keys = std::iter::from_fn(move || if reverse { terms.next_back() } else { terms.next() });
    keys.filter_map(|(_, key)| reader.entry(key)).map(|entry| Ok(VolumeRecord::decode_entry(entry)?.0))
}

/// The attachments of a project, or of all, with the newest volume first, starting after the position `from`.
pub fn attachments<'r, 'a>(
    reader: &'r Reader<'a>,
    project: Option<&ProjectId>,
    from: Option<&str>,
) -> impl Iterator<Item = Result<Attachment, DecodeError>> + use<'r, 'a> {
    let term_prefix = term_prefix(ResourceKind::Volumes, project);
    let from = from.map(|position| format!("{term_prefix}{position}"));
    let terms = reader.terms_under(ATTACHMENT_BY_AGE, &term_prefix, (None, from.as_deref())).rev();
    terms.filter_map(|(_, key)| reader.entry(key)).map(|entry| Ok(Attachment::decode_entry(entry)?.0))
}
