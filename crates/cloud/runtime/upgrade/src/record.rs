//! The release that a control process ran last.
//!
//! Release 0.1.0 does not write this record, so the record may be outdated after a rollback. But a coordinator and an image service
//! of any release store a new random number at each start. The record counts only while those numbers are the ones that it names.

use coordinator::name::Owner;
use images::Holder;
use pki::Role;
use proto::release::Format;
use proto::upgrade::state::v1 as stored;
use store::{About, AuditClass, DecodeError, Reader, Record, RecordLimit, Redaction, View, WrittenBy};

/// Written by coordinators when a process starts. Removed by them after the process was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessRelease {
    /// `ROLE/NAME`.
    pub(crate) identity: String,
    pub(crate) release: String,
    /// The newest format level that the process supports.
    pub(crate) format: Format,
    /// The value of [`incarnation`] while the process ran this release.
    pub(crate) incarnation: String,
}

impl Record for ProcessRelease {
    const TABLE: &'static str = "process/";
    const ABOUT: About<ProcessRelease> = About::new("release of a process", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::ProcessRelease;
    type Id = str;

    fn id(&self) -> String {
        self.identity.clone()
    }

    fn to_stored(&self) -> stored::ProcessRelease {
        let ProcessRelease { identity, release, format, incarnation } = self.clone();
        stored::ProcessRelease { identity, release, format: format.number(), incarnation }
    }

    fn from_stored(stored: stored::ProcessRelease) -> Result<ProcessRelease, String> {
        let stored::ProcessRelease { identity, release, format, incarnation } = stored;
        Ok(ProcessRelease { identity, release, format: Format::new(format), incarnation })
    }
}

/// The roles of processes that can be coordinators.
pub(crate) const COORDINATOR_ROLES: [Role; 2] = [Role::Control, Role::Coordinator];

/// The random numbers that the process `identity` stored at its last start.
pub(crate) fn incarnation(reader: &Reader<'_>, identity: &str) -> Result<String, DecodeError> {
    let name = COORDINATOR_ROLES.iter().find_map(|role| identity.strip_prefix(role.as_str())?.strip_prefix('/'));
    let owner = name.map(|name| reader.get::<Owner>(name)).transpose()?.flatten();
    let owner_incarnation = owner.map(|(owner, _)| hex::encode(owner.incarnation)).unwrap_or_default();
    let run = reader.get::<Holder>(identity)?.map(|(holder, _)| holder.run).unwrap_or_default();
    Ok(format!("{owner_incarnation}/{run}"))
}

/// The control processes (`ROLE/NAME`) that have run in the cell and were not removed. Unreadable records are skipped.
pub fn control_processes(reader: &Reader<'_>) -> Vec<String> {
    let removed = removed(reader).unwrap_or_default();
    let recorded = reader.all::<ProcessRelease>().flatten().map(|(process, _)| process.identity);
    recorded.filter(|identity| !removed.contains(identity)).collect()
}

/// Deletes the record of the control process `identity`, which is no member. Idempotent.
pub async fn forget(view: &View, identity: &str) -> Result<(), String> {
    let forgotten = view.decide(|reader, txn| {
        let key = ProcessRelease::key_of(identity);
        if let Some(entry) = reader.entry(&key) {
            txn.remove(key, entry.modified);
        }
        Ok::<_, String>(())
    });
    forgotten.await.map(drop)
}

/// The identities of members that were removed and have not joined again.
pub(crate) fn removed(reader: &Reader<'_>) -> Result<Vec<String>, DecodeError> {
    let all = reader
        .all::<members::RemovedMember>()
        .map(|found| found.map(|(it, _)| members::Member::id_of(it.role, &it.name)));
    let mut all = all.collect::<Result<Vec<_>, _>>()?;
    all.retain(|identity| reader.entry(&members::Member::key_of(identity)).is_none());
    Ok(all)
}
