//! The two sides that a synchronization compares: the directory's entries, and the domain's records.

use std::collections::BTreeMap;

use auth::{DomainId, GroupId, UserId};

use crate::record::{Group, Source, User};

/// A user as the directory describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryUser {
    /// Its id in the cloud.
    pub id: UserId,
    /// Its name.
    pub name: String,
    /// Its email address.
    pub email: String,
    /// Its description.
    pub description: String,
    /// `None`: the entry does not show it, so the stored state remains.
    pub enabled: Option<bool>,
}

impl DirectoryUser {
    /// Its first record.
    pub fn to_record(&self, domain: &DomainId) -> User {
        User {
            email: self.email.clone(),
            description: self.description.clone(),
            // A new user has no token yet, and the directory itself refuses the password of a disabled one.
            enabled: self.enabled.unwrap_or(true),
            source: Source::Directory,
            ..User::minimal(self.id.clone(), domain.clone(), self.name.clone())
        }
    }
}

/// A group as the directory describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryGroup {
    /// Its id in the cloud.
    pub id: GroupId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: String,
    /// Its users, with those of nested groups, in ascending order.
    pub members: Vec<UserId>,
    /// Whether it lists members that are no known users, and may therefore be groups.
    pub has_other_members: bool,
}

impl DirectoryGroup {
    /// Its record.
    pub fn to_record(&self, domain: &DomainId) -> Group {
        Group {
            description: self.description.clone(),
            source: Source::Directory,
            ..Group::minimal(self.id.clone(), domain.clone(), self.name.clone())
        }
    }
}

/// The entries that one server has returned.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The server's URL.
    pub server: String,
    /// The latest modification time of the entries, as the number YYYYMMDDhhmmss.
    pub modified: u64,
    /// Whether any group shows a value in a member attribute.
    pub shows_members: bool,
    /// The users.
    pub users: BTreeMap<UserId, DirectoryUser>,
    /// The groups.
    pub groups: BTreeMap<GroupId, DirectoryGroup>,
}

/// The records of a domain, including its local users and groups.
#[derive(Debug, Default)]
pub struct Baseline {
    /// The users.
    pub users: BTreeMap<UserId, User>,
    /// The groups.
    pub groups: BTreeMap<GroupId, Group>,
    /// The directory's users in each of its groups that has any, in ascending order.
    pub members: BTreeMap<GroupId, Vec<UserId>>,
}

/// The name for a user or group whose own name belongs to another one.
pub(super) fn qualify(name: &str, id: &str) -> String {
    format!("{name:.240} ({id:.8})")
}

/// The directory's name of the record with this name and id.
pub fn strip_qualifier<'a>(name: &'a str, id: &str) -> &'a str {
    name.strip_suffix(&qualify("", id)).unwrap_or(name)
}
