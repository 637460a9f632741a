//! Compares settings with the users and groups that a domain has already, whose roles belong to their ids.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use auth::DomainId;
use identity::directory::{EntrySchema, LdapOptions};
use identity::external::{group_id, user_id};

use super::directories::Directories;
use super::dn;
use super::entry::{Entry, PERMANENT_IDS};
use super::error::LdapError;
use super::session::{Session, parse_settings};

const READ_SPAN: Duration = Duration::from_secs(120);
/// The attributes that sites give Keystone as ids or names, apart from the permanent ids.
const USUAL_ATTRIBUTES: [&str; 12] = [
    "uid",
    "cn",
    "sAMAccountName",
    "userPrincipalName",
    "mail",
    "sn",
    "ou",
    "name",
    "uidNumber",
    "gidNumber",
    "employeeNumber",
    "employeeID",
];

/// Users or groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Users.
    User,
    /// Groups.
    Group,
}

impl EntryKind {
    /// The prefix of its options.
    pub fn name(self) -> &'static str {
        match self {
            EntryKind::User => "user",
            EntryKind::Group => "group",
        }
    }
}

/// The stored users or groups of a domain that came from a directory.
pub struct KnownEntries {
    /// Their domain.
    pub domain: DomainId,
    /// Their kind.
    pub kind: EntryKind,
    /// Their names, by id.
    pub names: BTreeMap<String, String>,
}

/// The effect of settings on [`KnownEntries`].
#[derive(Debug)]
pub struct IdComparison {
    /// The number of those that would continue under another id; 0 if most retain theirs.
    pub changed: usize,
    /// The attribute that reproduces the most ids, if that is not the configured one.
    pub better_id: Option<String>,
    /// The same for their names.
    pub better_name: Option<String>,
}

impl KnownEntries {
    fn find_name(&self, entry: &Entry, id_attribute: &str) -> Option<&String> {
        let local_id = entry.read_local_id(id_attribute).ok()?;
        match self.kind {
            EntryKind::User => self.names.get(user_id(&self.domain, &local_id).as_str()),
            EntryKind::Group => self.names.get(group_id(&self.domain, &local_id).as_str()),
        }
    }

    fn compare(&self, schema: &EntrySchema, entries: &[Entry]) -> IdComparison {
        let count_ids =
            |attribute: &str| entries.iter().filter(|entry| self.find_name(entry, attribute).is_some()).count();
        let better_id = find_better(&schema.id, count_ids);
        let id = better_id.as_deref().unwrap_or(&schema.id);
        let count_names = |attribute: &str| {
            let is_same = |entry: &&Entry| {
                self.find_name(entry, id).is_some_and(|name| entry.read_name(attribute).as_ref() == Ok(name))
            };
            entries.iter().filter(is_same).count()
        };
        let names: BTreeSet<String> = self.names.values().map(|name| dn::fold(name)).collect();
        let is_known = |entry: &&Entry| {
            self.find_name(entry, id).is_some()
                || entry.read_name(&schema.name).is_ok_and(|name| names.contains(&dn::fold(&name)))
        };
        let retained = count_ids(&schema.id);
        // A few people were deleted and created again, with new permanent ids.
        let changed = entries.iter().filter(is_known).count().saturating_sub(retained);
        IdComparison {
            changed: if changed > retained { changed } else { 0 },
            better_name: find_better(&schema.name, count_names),
            better_id,
        }
    }
}

/// The first of the attributes with the highest score, if that exceeds the score of `current`.
fn find_better(current: &str, score: impl Fn(&str) -> usize) -> Option<String> {
    let candidates = [current].into_iter().chain(PERMANENT_IDS).chain(USUAL_ATTRIBUTES);
    let best = candidates.min_by_key(|attribute| std::cmp::Reverse(score(attribute)))?;
    (best != current).then(|| best.to_owned())
}

impl Directories {
    /// Reads all users or all groups with `options`.
    pub async fn compare_ids(&self, options: &LdapOptions, known: &KnownEntries) -> Result<IdComparison, LdapError> {
        let settings = parse_settings(options)?;
        let schema = if known.kind == EntryKind::User { &settings.users } else { &settings.groups };
        let mut failover = self.begin_failover(&settings);
        let entries = failover.run(READ_SPAN, |mut session: Session<'_>| async move {
            let mut search =
                if known.kind == EntryKind::User { session.select_users() } else { session.select_groups() };
            let usual = PERMANENT_IDS.into_iter().chain(USUAL_ATTRIBUTES).map(str::to_owned);
            search.attributes = usual.chain([schema.id.clone(), schema.name.clone()]).collect();
            session.list_if_present(search).await
        });
        let entries = entries.await?;
        Ok(world::blocking::call(|| known.compare(schema, &entries)))
    }
}
