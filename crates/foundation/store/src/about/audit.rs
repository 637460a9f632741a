//! The meaning of a table for the audit log: how its records are named, or why they are not resources.
//!
//! Only the fields in an [`AuditSummary`] reach an entry, so that no secret can.

use prost::Message;
use world::ids::uuid::Uuid;

/// The table of projects. Summaries refer to these three tables from crates that cannot name their records.
pub const PROJECTS: &str = "project/";
/// The table of users.
pub const USERS: &str = "user/";
/// The table of servers.
pub const SERVERS: &str = "srv/server/";

/// The meaning of a table's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditClass {
    /// They are resources. This is the default.
    Resource,
    /// They are resources that expire. Other requests delete them, which is not a change.
    Expiring,
    /// Writing one is a change of the resource in this table whose id begins the rest of the key.
    PartOf(&'static str),
    /// They accompany a change, and are not listed.
    Internal,
    /// A commit that touches nothing else is not a change.
    Bookkeeping,
}

/// Orders the changed resources of an entry, lowest first. A resource ranks below those that change with it: a server below
/// its ports. Ranks need not be unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditRank(pub u16);

/// Reads the summary of a stored value.
pub type Summarize = fn(&[u8]) -> Option<AuditSummary>;

/// The audit metadata of a table.
#[derive(Clone, Copy)]
pub struct Audit {
    /// The meaning of its records.
    pub class: AuditClass,
    /// Their position in an entry.
    pub rank: AuditRank,
    /// `None`: they have a type and an id, and no name.
    pub summarize: Option<Summarize>,
}

impl Audit {
    pub(super) const fn unnamed(class: AuditClass) -> Audit {
        Audit { class, rank: AuditRank(u16::MAX), summarize: None }
    }
}

/// The fields of a record that may appear in an entry.
#[derive(Debug, Default)]
pub struct AuditSummary {
    /// Its type, if that is not the table's name.
    pub kind: Option<&'static str>,
    /// Its id, if that is not the rest of its key.
    pub id: Option<String>,
    /// Empty if it has no name.
    pub name: String,
    /// Empty if no project owns it.
    pub project: String,
    /// The table and id of each resource that it refers to, and under which its entry should be found.
    pub related: Vec<(&'static str, String)>,
}

impl AuditSummary {
    /// A named resource of a project.
    pub fn of(name: String, project: String) -> AuditSummary {
        AuditSummary { name, project, ..AuditSummary::default() }
    }

    /// A named resource outside projects.
    pub fn named(name: String) -> AuditSummary {
        AuditSummary { name, ..AuditSummary::default() }
    }

    /// A setting of a project, such as its quota.
    pub fn of_project(project: String) -> AuditSummary {
        AuditSummary::of(String::new(), project.clone()).and(PROJECTS, project)
    }

    /// Shows `id` instead of the rest of the key.
    #[must_use]
    pub fn with_id(self, id: String) -> AuditSummary {
        AuditSummary { id: Some(id), ..self }
    }

    /// Adds a related resource, unless `id` is empty.
    #[must_use]
    pub fn and(mut self, table: &'static str, id: String) -> AuditSummary {
        self.related.extend((!id.is_empty()).then_some((table, id)));
        self
    }
}

/// The message in a stored value, after its version.
pub fn decode<M: Message + Default>(value: &[u8]) -> Option<M> {
    M::decode(value.get(1..)?).ok()
}

/// The text form of a binary UUID; empty if there is none.
pub fn uuid(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}
