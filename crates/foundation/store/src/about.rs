//! Table metadata for the rest of the cell. Each record declares it once; limits, events, audits, redaction and
//! etcd permissions are derived from it.

pub mod audit;
pub mod limit;

use self::audit::{Audit, AuditClass, AuditRank, AuditSummary, Summarize};
use self::limit::RecordLimit;
use crate::port::{Entry, Key};
use crate::table::Record;

/// Which processes write a table. Where the store can distinguish them, others are denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrittenBy {
    /// API processes and coordinators.
    Both,
    /// Only API processes: identities and their permissions.
    Api,
    /// Not API processes: the cell's internal state.
    Cell,
}

/// Whether a table may leave the cell in bundles and recordings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redaction {
    /// Its keys are public, and its records are redacted by the classes of their fields.
    Included,
    /// Keys and values are secret: they have credentials, hashes of credentials, or personal data.
    Withheld,
}

/// Counters, each with an amount.
pub type Counts = Vec<(Key, u64)>;

/// The metadata that a record declares for its table: see [`Record::ABOUT`].
pub struct About<R: Record> {
    /// The human-readable name of one record: `security group`.
    pub name: &'static str,
    /// Which processes write it.
    pub written_by: WrittenBy,
    /// The bound on its records.
    pub limit: RecordLimit,
    /// The events that its changes emit.
    pub events: Option<Events<R>>,
    /// The counters that a record contributes to while it exists, with the amounts.
    pub counted: Option<fn(&R) -> Counts>,
    redaction: Option<Redaction>,
    audit: Audit,
    audit_summary: Option<fn(R::Stored) -> AuditSummary>,
}

/// The payload of an event: names and optional values.
pub type Facts = Vec<(&'static str, Option<String>)>;

/// One payload field: its name, and the function that reads it from a record.
pub type Fact<R> = (&'static str, fn(&R) -> Option<String>);

/// The events of a table, named like OpenStack's notifications.
pub struct Events<R: 'static> {
    /// The prefix of the event type: `network`.
    pub kind: &'static str,
    /// The suffixes for creation, update and deletion.
    pub suffixes: [&'static str; 3],
    /// The payload fields.
    pub data: &'static [Fact<R>],
}

impl<R: Record> About<R> {
    /// A table without events or counters.
    pub const fn new(name: &'static str, written_by: WrittenBy, limit: RecordLimit) -> About<R> {
        About {
            name,
            written_by,
            limit,
            events: None,
            counted: None,
            redaction: None,
            audit: Audit::unnamed(AuditClass::Resource),
            audit_summary: None,
        }
    }

    /// Makes its changes emit `events`.
    #[must_use]
    pub const fn with_events(self, events: Events<R>) -> About<R> {
        About { events: Some(events), ..self }
    }

    /// Sets the counters that each record contributes to.
    #[must_use]
    pub const fn counted(self, counted: fn(&R) -> Counts) -> About<R> {
        About { counted: Some(counted), ..self }
    }

    /// Sets its treatment in bundles. The gate requires it of every table of a cell.
    #[must_use]
    pub const fn with_redaction(self, redaction: Redaction) -> About<R> {
        About { redaction: Some(redaction), ..self }
    }

    /// Names its records in the audit log.
    #[must_use]
    pub const fn audited(self, rank: AuditRank, summary: fn(R::Stored) -> AuditSummary) -> About<R> {
        About { audit_summary: Some(summary), ..self.audited_encoded(rank, summarize::<R>) }
    }

    /// The same from the encoded value, for records that are too costly to decode in full.
    #[must_use]
    pub const fn audited_encoded(self, rank: AuditRank, summarize: Summarize) -> About<R> {
        About { audit: Audit { rank, summarize: Some(summarize), ..self.audit }, ..self }
    }

    /// Declares that its records are not ordinary resources in the audit log.
    #[must_use]
    pub const fn with_audit_class(self, class: AuditClass) -> About<R> {
        About { audit: Audit { class, ..self.audit }, ..self }
    }
}

/// The type-erased metadata of a table.
pub struct Table {
    /// The prefix of its keys.
    pub prefix: &'static str,
    /// The human-readable name of one record.
    pub name: &'static str,
    /// Which processes write it.
    pub written_by: WrittenBy,
    /// The bound on its records.
    pub limit: RecordLimit,
    /// The prefix and the suffixes of its event types.
    pub events: Option<(&'static str, [&'static str; 3])>,
    /// The newest version of its records that this release reads.
    pub version: u8,
    /// Package and name of the protobuf message of its records; `None`: its values are not records.
    pub message: Option<(&'static str, &'static str)>,
    /// Why a stored record cannot be read, if it cannot.
    pub damage: fn(&Entry) -> Option<String>,
    /// The names of its events' payload fields.
    pub members: fn() -> Vec<&'static str>,
    /// The event payload for a stored record.
    pub data: fn(&[u8]) -> Facts,
    /// The counters in which a stored record is counted.
    pub counted: Option<fn(&[u8]) -> Counts>,
    /// Its treatment in bundles, if it is declared.
    pub redaction: Option<Redaction>,
    /// Its meaning for the audit log.
    pub audit: Audit,
}

impl Table {
    /// A table of keys whose values are not records, such as claims on unique names.
    pub const fn of_keys(prefix: &'static str, name: &'static str, written_by: WrittenBy, limit: RecordLimit) -> Table {
        Table {
            prefix,
            name,
            written_by,
            limit,
            events: None,
            version: 0,
            message: None,
            damage: |_| None,
            members: Vec::new,
            data: |_| Vec::new(),
            counted: None,
            redaction: None,
            audit: Audit::unnamed(AuditClass::Internal),
        }
    }

    /// As [`About::with_redaction`]. Included values that are not records are public.
    #[must_use]
    pub const fn with_redaction(self, redaction: Redaction) -> Table {
        Table { redaction: Some(redaction), ..self }
    }

    /// The table of `R`.
    pub const fn of<R: Record>() -> Table {
        Table {
            prefix: R::TABLE,
            name: R::ABOUT.name,
            written_by: R::ABOUT.written_by,
            limit: R::ABOUT.limit,
            events: match R::ABOUT.events {
                Some(Events { kind, suffixes, .. }) => Some((kind, suffixes)),
                None => None,
            },
            version: R::VERSION,
            message: Some((<R::Stored as prost::Name>::PACKAGE, <R::Stored as prost::Name>::NAME)),
            damage: |entry| R::decode_entry(entry).err().map(|error| error.to_string()),
            members: || facts::<R>().iter().map(|(name, _)| *name).collect(),
            data: |bytes| match R::decode(bytes) {
                Ok(record) => facts::<R>().iter().map(|(name, read)| (*name, read(&record))).collect(),
                Err(_) => Vec::new(),
            },
            counted: if R::ABOUT.counted.is_some() { Some(counted::<R>) } else { None },
            redaction: R::ABOUT.redaction,
            audit: R::ABOUT.audit,
        }
    }
}

fn summarize<R: Record>(value: &[u8]) -> Option<AuditSummary> {
    audit::decode(value).map(R::ABOUT.audit_summary?)
}

fn facts<R: Record>() -> &'static [Fact<R>] {
    R::ABOUT.events.map(|events| events.data).unwrap_or_default()
}

fn counted<R: Record>(bytes: &[u8]) -> Counts {
    let record = R::decode(bytes).ok();
    record.zip(R::ABOUT.counted).map(|(record, counted)| counted(&record)).unwrap_or_default()
}

/// Implemented only by [`tables!`](crate::tables), so that no table can be missing from its list.
pub trait ListedTable {}

/// Lists all tables of a crate.
#[macro_export]
macro_rules! tables {
    ($(#[doc = $doc:literal])* $vis:vis $name:ident: $($record:ty),+ $(,)?) => {
        $(#[doc = $doc])*
        $vis const $name: &[$crate::Table] = &[$($crate::Table::of::<$record>()),+];
        $(impl $crate::about::ListedTable for $record {})+
    };
}
