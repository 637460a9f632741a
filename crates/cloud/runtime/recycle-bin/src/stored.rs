//! The table of entries, and their stored form.

use std::time::Duration;

use bytes::Bytes;
use proto::bin::state::v1 as stored;
use proto::bin::state::v1::holding::Location as StoredLocation;
use store::{About, AuditClass, AuditRank, AuditSummary, Entry, Key, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use crate::entry::{BinEntry, EntryId, EntryState, Holding, Location, ReleaseReason, SavedRecord};
use crate::kind::EntryKind;

/// Entries count against no owner, because they must never make a create fail.
const LIMIT: RecordLimit = RecordLimit::Parent("`bin.project_entries` per project, and `bin.cell_entries` in all");

impl Record for BinEntry {
    const TABLE: &'static str = "bin/entry/";
    const ABOUT: About<BinEntry> = About::<Self>::new("recycle bin entry", WrittenBy::Both, LIMIT)
        .with_redaction(Redaction::Included)
        // Deletions and restores list the resource itself. Only a release lists this summary.
        .with_audit_class(AuditClass::Internal)
        .audited(AuditRank(900), |stored| AuditSummary {
            kind: EntryKind::parse(&stored.kind).map(EntryKind::noun),
            ..AuditSummary::of(stored.name, stored.project).with_id(stored.resource)
        });
    type Stored = stored::BinEntry;
    type Id = EntryId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::BinEntry {
        let record =
            |saved: &SavedRecord| stored::SavedRecord { key: saved.key.to_bytes(), value: saved.value.clone() };
        stored::BinEntry {
            project: self.project.to_string(),
            kind: self.id.kind.as_str().to_owned(),
            resource: self.id.resource.clone(),
            name: self.name.clone(),
            sequence: self.id.sequence,
            created_us: self.created.as_micros(),
            deleted_us: self.deleted.as_micros(),
            expires_us: self.expires.as_micros(),
            retention_seconds: self.retention.as_secs(),
            deleter: self.deleter.clone(),
            request_id: self.request_id.clone(),
            records: self.records.iter().map(record).collect(),
            notes: self.notes.clone(),
            holdings: self.holdings.iter().map(encode_holding).collect(),
            references: self.references.clone(),
            owned_keys: self.owned_keys.iter().map(Key::to_bytes).collect(),
            state: encode_state(self.state).into(),
            pinned: self.is_pinned,
        }
    }

    fn from_stored(stored: stored::BinEntry) -> Result<BinEntry, String> {
        let kind = EntryKind::parse(&stored.kind).ok_or_else(|| format!("the kind {:?} is unknown", stored.kind))?;
        // The default for an unknown state would make a releasing entry restorable.
        let state = stored::EntryState::try_from(stored.state).map_err(|error| error.to_string())?;
        let record = |saved: stored::SavedRecord| SavedRecord { key: Key::new(saved.key), value: saved.value };
        Ok(BinEntry {
            id: EntryId { kind, resource: stored.resource, sequence: stored.sequence },
            project: stored.project.parse().map_err(|error| format!("its project: {error}"))?,
            name: stored.name,
            created: Wall::from_micros(stored.created_us),
            deleted: Wall::from_micros(stored.deleted_us),
            expires: Wall::from_micros(stored.expires_us),
            retention: Duration::from_secs(stored.retention_seconds),
            deleter: stored.deleter,
            request_id: stored.request_id,
            records: stored.records.into_iter().map(record).collect(),
            notes: stored.notes,
            holdings: stored.holdings.into_iter().map(decode_holding).collect(),
            references: stored.references,
            owned_keys: stored.owned_keys.into_iter().map(Key::new).collect(),
            state: decode_state(state),
            is_pinned: stored.pinned,
        })
    }
}

/// The value of a key in a cell that is restored from a backup, if it differs: entries with disks are
/// [pinned](BinEntry::is_pinned).
pub fn pin_after_restore(key: &Key, stored: &Entry) -> Option<Bytes> {
    if !key.as_bytes().starts_with(BinEntry::TABLE.as_bytes()) {
        return None;
    }
    let (entry, _) = BinEntry::decode_entry(stored).ok()?;
    let may_be_in_use = entry.needs_erase() && !matches!(entry.state, EntryState::Releasing(_));
    may_be_in_use.then(|| BinEntry { is_pinned: true, ..entry }.encode())
}

fn encode_holding(holding: &Holding) -> stored::Holding {
    let location = match holding.location.clone() {
        Location::Node(name) => Some(StoredLocation::Node(name)),
        Location::Pool(id) => Some(StoredLocation::Pool(id)),
        Location::Network(id) => Some(StoredLocation::Network(id)),
        Location::ImageStore => None,
    };
    stored::Holding { location, amount: holding.amount }
}

fn decode_holding(stored: stored::Holding) -> Holding {
    let location = match stored.location {
        Some(StoredLocation::Node(name)) => Location::Node(name),
        Some(StoredLocation::Pool(id)) => Location::Pool(id),
        Some(StoredLocation::Network(id)) => Location::Network(id),
        None => Location::ImageStore,
    };
    Holding { location, amount: stored.amount }
}

fn encode_state(state: EntryState) -> stored::EntryState {
    match state {
        EntryState::Retained => stored::EntryState::Unspecified,
        EntryState::Restoring => stored::EntryState::Restoring,
        EntryState::Releasing(ReleaseReason::Expired) => stored::EntryState::Expired,
        EntryState::Releasing(ReleaseReason::Purged) => stored::EntryState::Purged,
        EntryState::Releasing(ReleaseReason::OverLimit) => stored::EntryState::OverLimit,
        EntryState::Releasing(ReleaseReason::SpaceNeeded) => stored::EntryState::SpaceNeeded,
        EntryState::Releasing(ReleaseReason::AddressNeeded) => stored::EntryState::AddressNeeded,
        EntryState::Releasing(ReleaseReason::NodeRemoved) => stored::EntryState::NodeRemoved,
    }
}

fn decode_state(state: stored::EntryState) -> EntryState {
    match state {
        stored::EntryState::Unspecified => EntryState::Retained,
        stored::EntryState::Restoring => EntryState::Restoring,
        stored::EntryState::Expired => EntryState::Releasing(ReleaseReason::Expired),
        stored::EntryState::Purged => EntryState::Releasing(ReleaseReason::Purged),
        stored::EntryState::OverLimit => EntryState::Releasing(ReleaseReason::OverLimit),
        stored::EntryState::SpaceNeeded => EntryState::Releasing(ReleaseReason::SpaceNeeded),
        stored::EntryState::AddressNeeded => EntryState::Releasing(ReleaseReason::AddressNeeded),
        stored::EntryState::NodeRemoved => EntryState::Releasing(ReleaseReason::NodeRemoved),
    }
}
