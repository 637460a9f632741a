//! The operator's backup policies, and the state of the copy outside the site. Each is one record.

use std::collections::{BTreeMap, BTreeSet};

use auth::ProjectId;
use bytes::Bytes;
use proto::volume::state::v1 as stored;
use store::{About, AuditClass, DecodeError, Reader, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy};
use volumes::backup_policy::{self, KEY};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::record::ScheduledBackup;

const ID: &str = "cell";
const DEFAULT_POLICY: &str = "daily, keep 7";
const DEFAULT_CONCURRENCY: u32 = 8;
/// Both keep their record below the store's limit.
const EXCEPTIONS_MAX: usize = 1000;
const POLICY_CHARS_MAX: usize = 150;
/// The most backups that [`OffsiteCopy::lacking`] lists.
pub const LACKING_MAX: usize = 4000;

/// The policies of automatic backups. Without the record, there are none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// The policy of all resources without an exception.
    pub policy: String,
    /// Other policies, by the id of a project, a server or a volume.
    pub exceptions: BTreeMap<String, String>,
    /// The revision at which backups of everything were last requested.
    pub round: u64,
    /// The limit on automatic backups in progress.
    pub concurrency: u32,
}

impl Default for Protection {
    fn default() -> Protection {
        let policy = DEFAULT_POLICY.to_owned();
        Protection { policy, exceptions: BTreeMap::new(), round: 0, concurrency: DEFAULT_CONCURRENCY }
    }
}

impl Protection {
    /// The cell's record.
    pub fn read(reader: &Reader<'_>) -> Result<Option<(std::sync::Arc<Protection>, Revision)>, DecodeError> {
        reader.shared(ID)
    }

    /// The policy of a resource; `None` if it is excluded.
    pub(crate) fn find_policy(&self, resource: Uuid, project: &ProjectId) -> Option<&str> {
        let exception = self.exceptions.get(&resource.to_string()).or_else(|| self.exceptions.get(project.as_str()));
        Some(exception.unwrap_or(&self.policy).as_str()).filter(|policy| *policy != "off")
    }

    /// Sets the default policy, or the exception for the id `scope`. An empty `text` removes that exception.
    ///
    /// # Errors
    /// With the cause, if the policy is invalid.
    pub fn set_policy(&mut self, reader: &Reader<'_>, scope: Option<&str>, text: &str) -> Result<(), String> {
        if let Some(scope) = scope.filter(|_| text.is_empty()) {
            self.exceptions.remove(scope);
            return Ok(());
        }
        if text.len() > POLICY_CHARS_MAX {
            return Err(format!("a policy has at most {POLICY_CHARS_MAX} characters"));
        }
        let item = BTreeMap::from([(KEY.to_owned(), text.to_owned())]);
        backup_policy::check_change(reader, &BTreeMap::new(), &item, &[])
            .map_err(|error| error.to_string().replace(&format!(" in {KEY}"), ""))?;
        let policy = backup_policy::text_in(&item).unwrap_or("off").to_owned();
        match scope {
            Some(scope) => drop(self.exceptions.insert(scope.to_owned(), policy)),
            None => self.policy = policy,
        }
        if self.exceptions.len() > EXCEPTIONS_MAX {
            return Err(format!(
                "the limit of {EXCEPTIONS_MAX} exceptions is reached: set policies for projects instead"
            ));
        }
        Ok(())
    }
}

impl Record for Protection {
    const TABLE: &'static str = "vol/protection/";
    const ABOUT: About<Protection> = About::new("backup policies of the cell", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included);
    type Stored = stored::Protection;
    type Id = str;

    fn id(&self) -> String {
        ID.to_owned()
    }

    fn to_stored(&self) -> stored::Protection {
        let Protection { policy, exceptions, round, concurrency } = self.clone();
        stored::Protection { policy, exceptions, round, concurrency }
    }

    fn from_stored(stored: stored::Protection) -> Result<Protection, String> {
        let stored::Protection { policy, exceptions, round, concurrency } = stored;
        Ok(Protection { policy, exceptions, round, concurrency })
    }
}

/// The newest snapshot outside the site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsiteCopy {
    /// The revision of its records.
    pub revision: u64,
    /// Their time.
    pub taken: Wall,
    /// The revision up to which it has all backups, apart from `lacking`.
    pub backups_revision: u64,
    /// The images and backups whose data it lacks.
    pub lacking: BTreeSet<Uuid>,
    /// Whether data is still being copied.
    pub is_copying: bool,
}

impl OffsiteCopy {
    /// The cell's record.
    pub fn read(reader: &Reader<'_>) -> Result<Option<(std::sync::Arc<OffsiteCopy>, Revision)>, DecodeError> {
        reader.shared(ID)
    }

    /// Adds it to `txn`, unless a newer one is recorded.
    pub fn record(mut self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        let previous = OffsiteCopy::read(reader)?;
        if self.lacking.len() > LACKING_MAX {
            // The destination still has the backups of its previous snapshot.
            self.backups_revision = previous.as_ref().map_or(0, |(previous, _)| previous.backups_revision);
            self.lacking = previous.as_ref().map(|(previous, _)| previous.lacking.clone()).unwrap_or_default();
        }
        match previous {
            Some((previous, _)) if previous.revision >= self.revision => {}
            Some((_, revision)) => drop(txn.replace(self.key(), revision, self.encode())),
            None => drop(txn.create(self.key(), self.encode())),
        }
        Ok(())
    }

    /// Whether the cell has changed since. Each snapshot itself changes this record and the audit log, so those do not count.
    pub fn is_behind(&self, reader: &Reader<'_>) -> bool {
        self.is_copying || reader.has_changed_after(Revision::from_u64(self.revision), &self.key())
    }

    /// Whether the destination alone can restore `backup`.
    pub(crate) fn has(&self, backup: &ScheduledBackup) -> bool {
        (1..=self.backups_revision).contains(&backup.complete_at) && !self.lacking.contains(&backup.id)
    }
}

impl Record for OffsiteCopy {
    const TABLE: &'static str = "vol/offsite/";
    const ABOUT: About<OffsiteCopy> = About::new("copy outside the site", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::OffsiteCopy;
    type Id = str;

    fn id(&self) -> String {
        ID.to_owned()
    }

    fn to_stored(&self) -> stored::OffsiteCopy {
        stored::OffsiteCopy {
            revision: self.revision,
            taken_us: self.taken.as_micros(),
            backups_revision: self.backups_revision,
            lacking: self.lacking.iter().map(|id| Bytes::copy_from_slice(id.as_bytes())).collect(),
            is_copying: self.is_copying,
        }
    }

    fn from_stored(stored: stored::OffsiteCopy) -> Result<OffsiteCopy, String> {
        Ok(OffsiteCopy {
            revision: stored.revision,
            taken: Wall::from_micros(stored.taken_us),
            backups_revision: stored.backups_revision,
            lacking: stored.lacking.iter().map(store::fields::uuid).collect::<Result<_, _>>()?,
            is_copying: stored.is_copying,
        })
    }
}
