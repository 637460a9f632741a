//! The [summaries](store::list_index) of volumes, snapshots and backups, by which long lists are sorted and searched.
//!
//! A status is not in the summary, because it depends on other records. [`StatusCache`] finds it with few decodes.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use store::list_index::{Column, Summary, id_in, summary_term};
use store::{Index, KeyRange, Reader, Record, Terms};

use crate::attachment::{Attachment, Phase};
use crate::resource::ResourceKind;
use crate::status::VolumeStatus;
use crate::transfer::Transfer;
use crate::volume::VolumeRecord;

/// The size.
pub const SIZE: Column = Column::DETAILS[0];
/// [`VolumeRecord::host`]
pub const HOST: Column = Column::DETAILS[1];
/// The volume of a snapshot or a backup.
pub const ORIGINAL: Column = Column::DETAILS[2];
/// [`VolumeRecord::backing_image`]
const BACKING_IMAGE: Column = Column::DETAILS[3];

/// The volumes with a fault or a staged import, and the attachments that are in progress, under the empty term.
const UNSETTLED: &str = "unsettled volumes";

/// The index of the summaries of one kind.
pub fn index_of(kind: ResourceKind) -> &'static str {
    match kind {
        ResourceKind::Volumes => "volume summaries",
        ResourceKind::Snapshots => "snapshot summaries",
        ResourceKind::Backups => "backup summaries",
    }
}

/// The term of a record in the [index](index_of) of its kind.
pub fn term(volume: &VolumeRecord) -> String {
    let size = format!("{:016x}", volume.gib);
    let original = volume.snapshot_of().or(volume.backup_of()).map(|id| id.to_string()).unwrap_or_default();
    let (host, image) = (volume.host().unwrap_or_default(), volume.backing_image().unwrap_or_default());
    summary_term(volume.project.as_str(), volume.created, [size.as_str(), host, original.as_str(), image], &volume.name)
}

fn add_term(kind: ResourceKind, volume: &VolumeRecord, terms: &mut Terms) {
    if volume.resource_kind() == kind && !volume.is_server_disk() {
        terms.add(term(volume));
    }
}

pub(crate) fn indexes() -> [Index; 5] {
    use ResourceKind::{Backups, Snapshots, Volumes};
    [
        Index::of::<VolumeRecord>(index_of(Volumes), |volume, terms| add_term(Volumes, volume, terms)),
        Index::of::<VolumeRecord>(index_of(Snapshots), |volume, terms| add_term(Snapshots, volume, terms)),
        Index::of::<VolumeRecord>(index_of(Backups), |volume, terms| add_term(Backups, volume, terms)),
        Index::of::<VolumeRecord>(UNSETTLED, |volume, terms| {
            terms.extend((volume.fault.is_some() || volume.is_staged()).then_some(""))
        }),
        Index::of::<Attachment>(UNSETTLED, |it, terms| terms.extend((it.phase != Phase::Attached).then_some(""))),
    ]
}

/// The host and the backing image of a volume, and whether it is attached.
type StatusInputs<'r> = (&'r str, &'r str, bool);

/// The statuses of many volumes in one state of the view.
///
/// Without an operation, a transfer or a fault, a volume's status depends only on the location of its data and on
/// whether it is attached. It is computed once for all volumes that agree in these.
pub struct StatusCache<'r, 'a> {
    reader: &'r Reader<'a>,
    /// The ids of the volumes whose status is computed individually.
    unsettled: HashSet<&'r str>,
    settled: RefCell<HashMap<StatusInputs<'r>, &'static str>>,
}

impl<'r, 'a> StatusCache<'r, 'a> {
    /// An empty cache.
    pub fn new(reader: &'r Reader<'a>) -> StatusCache<'r, 'a> {
        let busy = KeyRange::prefix(coordinator::record::busy_key("").as_bytes());
        let keys = reader.range(busy).chain(reader.range(Transfer::all())).map(|(key, _)| key);
        let unsettled = keys.chain(reader.keys_by(UNSETTLED, "")).map(id_in).collect();
        StatusCache { reader, unsettled, settled: RefCell::default() }
    }

    /// The [name](VolumeStatus::as_str) of a volume's status. It is empty for an unreadable record, which fails the read.
    pub fn of(&self, summary: Summary<'r>) -> &'static str {
        let id = summary.id();
        let compute = || self.compute(summary).map_or("", VolumeStatus::as_str);
        if self.unsettled.contains(id) {
            return compute();
        }
        let is_attached = self.reader.entry(&Attachment::key_of_text(id)).is_some();
        let mut settled = self.settled.borrow_mut();
        settled.entry((summary.get(HOST), summary.get(BACKING_IMAGE), is_attached)).or_insert_with(compute)
    }

    fn compute(&self, summary: Summary<'_>) -> Option<VolumeStatus> {
        let volume = summary.record::<VolumeRecord>(self.reader)?.ok()?;
        let attachment = self.reader.get::<Attachment>(&volume.id).ok()?.map(|(attachment, _)| attachment);
        Some(VolumeStatus::of(self.reader, &volume, attachment.as_ref()))
    }
}
