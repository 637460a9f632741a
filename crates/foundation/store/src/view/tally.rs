//! The records and bytes of each project, user and domain, by table. Pure.
//!
//! A view maintains the tally in memory as it applies changes, so nothing is stored and all existing data counts. A
//! domain has its own records and those of its projects and users. The records of deleted projects and users belong to
//! the domain [`ORPHANS`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use crate::about::Table;
use crate::about::limit::RecordLimit;
use crate::dictionary::Dictionary;
use crate::port::{Entry, Key};

pub use crate::about::limit::OwnerKind;

/// The domain of owners that have no record.
pub const ORPHANS: &str = "";

/// The size of a set of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Their number.
    pub records: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
    /// The bytes that count against a limit: see [`RecordLimit::free_bytes`].
    pub charged: u64,
}

impl Usage {
    fn plus(self, other: Usage) -> Usage {
        let (records, bytes) = (self.records + other.records, self.bytes + other.bytes);
        Usage { records, bytes, charged: self.charged + other.charged }
    }

    fn minus(self, other: Usage) -> Usage {
        let (records, bytes) = (self.records.saturating_sub(other.records), self.bytes.saturating_sub(other.bytes));
        Usage { records, bytes, charged: self.charged.saturating_sub(other.charged) }
    }
}

/// [`Usage::plus`] or [`Usage::minus`].
type Adjustment = fn(Usage, Usage) -> Usage;

/// A project, user or domain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// Its kind.
    pub kind: OwnerKind,
    /// Its id.
    pub id: String,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id)
    }
}

/// One record's contribution to the tally.
#[derive(Clone, Copy, Debug)]
pub struct Share<'a> {
    /// The kind of its owner.
    pub kind: OwnerKind,
    /// The id of its owner.
    pub owner: &'a str,
    /// Its size.
    pub usage: Usage,
}

impl<'a> Share<'a> {
    /// The contribution of a record of `table`, if it has an owner.
    pub(crate) fn of(table: &Table, key: &'a Key, value: &'a [u8]) -> Option<Share<'a>> {
        let field = table.limit.owner()?;
        let owner = field.find(key.as_bytes().get(table.prefix.len()..)?, value)?;
        let bytes = (key.as_bytes().len() + value.len()) as u64;
        Some(Share { kind: field.kind, owner, usage: Usage { records: 1, bytes, charged: table.limit.charge(bytes) } })
    }
}

/// The effect of one operation of a transaction on a table whose records have owners.
#[derive(Clone, Copy)]
pub struct UsageChange<'a> {
    /// The table.
    pub table: &'static Table,
    /// The record's key.
    pub key: &'a Key,
    /// Its new value; `None`: it is deleted.
    pub value: Option<&'a [u8]>,
    /// Its contribution before the transaction.
    pub before: Option<Share<'a>>,
    /// Its contribution after the transaction.
    pub after: Option<Share<'a>>,
}

/// The usage of one owner, by table.
#[derive(Default)]
pub struct Account {
    tables: Vec<(&'static Table, Usage)>,
}

impl Account {
    /// The usage of the table with this prefix.
    pub fn in_table(&self, prefix: &str) -> Usage {
        self.sum(|table| table.prefix == prefix)
    }

    /// The usage of the tables that `includes` selects.
    pub fn sum(&self, includes: impl Fn(&Table) -> bool) -> Usage {
        self.tables
            .iter()
            .filter(|(table, _)| includes(table))
            .map(|(_, usage)| *usage)
            .fold(Usage::default(), Usage::plus)
    }

    /// The usage of all tables.
    pub fn total(&self) -> Usage {
        self.sum(|_| true)
    }

    fn adjust(&mut self, table: &'static Table, usage: Usage, adjustment: Adjustment) {
        let at = self.tables.iter().position(|(other, _)| other.prefix == table.prefix).unwrap_or_else(|| {
            self.tables.push((table, Usage::default()));
            self.tables.len() - 1
        });
        self.tables[at].1 = adjustment(self.tables[at].1, usage);
        if self.tables[at].1.records == 0 {
            self.tables.swap_remove(at);
        }
    }
}

/// The account of an owner without records.
static EMPTY: Account = Account { tables: Vec::new() };

/// A project or user.
struct DomainMember {
    kind: OwnerKind,
    domain: Box<str>,
    account: Account,
}

/// The accounts of all domains that have records.
#[derive(Default)]
struct Domains(BTreeMap<Box<str>, Account>);

impl Domains {
    fn adjust(&mut self, id: &str, table: &'static Table, usage: Usage, adjustment: Adjustment) {
        let account = match self.0.get_mut(id) {
            Some(account) => account,
            None => self.0.entry(id.into()).or_default(),
        };
        account.adjust(table, usage, adjustment);
        if account.tables.is_empty() {
            self.0.remove(id);
        }
    }
}

/// The usage of all owners.
#[derive(Default)]
pub struct Tally {
    total: Usage,
    members: Dictionary<Box<str>, DomainMember>,
    domains: Domains,
}

impl Tally {
    /// The records and bytes of the whole store, with counters and claims.
    pub fn total(&self) -> Usage {
        self.total
    }

    /// The usage of a project or user.
    pub fn of(&self, id: &str) -> Usage {
        self.account(OwnerKind::Project, id).total()
    }

    /// The account of an owner. Projects and users share one namespace of ids.
    pub fn account(&self, kind: OwnerKind, id: &str) -> &Account {
        match kind {
            OwnerKind::Project | OwnerKind::User => {
                self.members.get(id.as_bytes()).map_or(&EMPTY, |member| &member.account)
            }
            OwnerKind::Domain => self.domains.0.get(id).unwrap_or(&EMPTY),
        }
    }

    /// The id of an owner's domain.
    pub fn domain_of<'a>(&'a self, kind: OwnerKind, id: &'a str) -> &'a str {
        match kind {
            OwnerKind::Project | OwnerKind::User => {
                self.members.get(id.as_bytes()).map_or(ORPHANS, |member| &member.domain)
            }
            OwnerKind::Domain => id,
        }
    }

    /// The ids of the deleted projects that still have records.
    pub fn list_deleted_projects(&self) -> impl Iterator<Item = &str> {
        let deleted = self.members.items().filter(|(_, it)| it.kind == OwnerKind::Project && &*it.domain == ORPHANS);
        deleted.map(|(id, _)| &**id)
    }

    /// The account of an owner's domain.
    pub fn domain_account(&self, kind: OwnerKind, id: &str) -> &Account {
        self.account(OwnerKind::Domain, self.domain_of(kind, id))
    }

    /// The `count` owners of one kind that have the most bytes, the largest first.
    pub fn largest(&self, kind: OwnerKind, count: usize) -> Vec<(Owner, Usage)> {
        let members = self.members.items().filter(|(_, member)| member.kind == kind);
        let domains = self.domains.0.iter().filter(|(id, _)| kind == OwnerKind::Domain && &***id != ORPHANS);
        let accounts = members.map(|(id, member)| (id, &member.account)).chain(domains);
        let mut all: Vec<_> = accounts.map(|(id, account)| (id, account.total())).collect();
        all.retain(|(_, usage)| usage.records > 0);
        all.sort_by_key(|(_, usage)| Reverse(usage.bytes));
        all.into_iter().take(count).map(|(id, usage)| (Owner { kind, id: id.to_string() }, usage)).collect()
    }

    /// Replaces the entry `before` of `key` by `after`.
    pub(crate) fn replace(&mut self, table: Option<&'static Table>, key: &Key, [before, after]: [Option<&Entry>; 2]) {
        let size = |entry: Option<&Entry>| {
            let bytes = |entry: &Entry| key.as_bytes().len() + entry.record().map_or(size_of::<u64>(), |it| it.len());
            entry.map_or_else(Usage::default, |entry| Usage { records: 1, bytes: bytes(entry) as u64, charged: 0 })
        };
        self.total = self.total.plus(size(after)).minus(size(before));
        let Some(table) = table else { return };
        let [before, after] = [before, after].map(|entry| Share::of(table, key, entry?.record()?));
        // Adding first avoids the removal of an account that is needed again.
        if let Some(share) = after {
            self.adjust(table, share, Usage::plus);
        }
        if let Some(share) = before {
            self.adjust(table, share, Usage::minus);
        }
        if let RecordLimit::Owners { kind, .. } = table.limit
            && let Some(id) = key.to_text().strip_prefix(table.prefix)
        {
            self.set_domain(kind, id, after.map_or(ORPHANS, |share| share.owner));
        }
    }

    fn adjust(&mut self, table: &'static Table, Share { kind, owner, usage }: Share<'_>, adjustment: Adjustment) {
        if kind == OwnerKind::Domain {
            self.domains.adjust(owner, table, usage, adjustment);
        } else {
            self.update_member(kind, owner, |member, domains| {
                member.account.adjust(table, usage, adjustment);
                domains.adjust(&member.domain, table, usage, adjustment);
            });
        }
    }

    /// Transfers a project or user, with its usage, to `domain`.
    fn set_domain(&mut self, kind: OwnerKind, id: &str, domain: &str) {
        self.update_member(kind, id, |member, domains| {
            for (table, usage) in &member.account.tables {
                domains.adjust(domain, table, *usage, Usage::plus);
                domains.adjust(&member.domain, table, *usage, Usage::minus);
            }
            (member.kind, member.domain) = (kind, domain.into());
        });
    }

    fn update_member(&mut self, kind: OwnerKind, id: &str, update: impl FnOnce(&mut DomainMember, &mut Domains)) {
        let found = self.members.find(id.as_bytes()).unwrap_or_else(|| {
            self.members.insert(id.into(), DomainMember { kind, domain: ORPHANS.into(), account: Account::default() })
        });
        let member = self.members.value_mut(found);
        update(member, &mut self.domains);
        if member.account.tables.is_empty() && &*member.domain == ORPHANS {
            self.members.remove(found);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::about::WrittenBy;
    use crate::about::limit::{OwnerField, OwnerLocation};
    use crate::port::{Revision, Value};

    const fn in_value(kind: OwnerKind) -> OwnerField {
        OwnerField { kind, location: OwnerLocation::Value(|value| str::from_utf8(value).ok()?.split(' ').next()) }
    }

    static PROJECTS: Table = Table::of_keys(
        "project/",
        "project",
        WrittenBy::Both,
        RecordLimit::Owners { setting: "", kind: OwnerKind::Project, domain: in_value(OwnerKind::Domain) },
    );
    static SERVERS: Table = Table::of_keys(
        "server/",
        "server",
        WrittenBy::Both,
        RecordLimit::Quota { name: "", owner: in_value(OwnerKind::Project), free_bytes: 100 },
    );

    #[derive(Default)]
    struct TalliedEntries(BTreeMap<Key, Entry>, Tally);

    impl TalliedEntries {
        fn set(&mut self, key: &str, value: Option<&str>) {
            let table = if key.starts_with(PROJECTS.prefix) { &PROJECTS } else { &SERVERS };
            let (key, zero) = (Key::from(key), Revision::ZERO);
            let after =
                value.map(|text| Entry { value: Value::Record(text.to_owned().into()), created: zero, modified: zero });
            self.1.replace(Some(table), &key, [self.0.get(&key), after.as_ref()]);
            match after {
                Some(entry) => self.0.insert(key, entry),
                None => self.0.remove(&key),
            };
        }
    }

    #[test]
    fn domain_includes_its_projects_until_they_are_deleted() {
        let mut entries = TalliedEntries::default();
        entries.set("server/1", Some("blue"));
        entries.set("server/2", Some(&format!("blue {}", "x".repeat(100))));
        entries.set("server/3", Some("red"));
        entries.set("project/blue", Some("acme"));
        let blue = Usage { records: 2, bytes: 12 + 113, charged: 512 };
        assert_eq!(entries.1.of("blue"), blue);
        assert_eq!(
            entries.1.domain_account(OwnerKind::Project, "blue").total(),
            Usage { records: 3, bytes: 141, charged: 1024 }
        );
        assert_eq!(
            entries.1.largest(OwnerKind::Project, 1),
            [(Owner { kind: OwnerKind::Project, id: "blue".into() }, blue)]
        );
        assert_eq!(entries.1.total(), Usage { records: 4, bytes: 152, charged: 0 });

        entries.set("project/blue", None);
        assert_eq!(entries.1.largest(OwnerKind::Domain, 5), []);
        assert_eq!(entries.1.account(OwnerKind::Domain, ORPHANS).in_table(SERVERS.prefix).records, 3);
    }

    proptest! {
        #[test]
        fn tally_depends_only_on_the_present_entries(
            changes in prop::collection::vec(("(project|server)/[abc]", prop::option::of("[abc] x{0,150}")), 0..40),
        ) {
            let (mut followed, mut loaded) = (TalliedEntries::default(), TalliedEntries::default());
            let mut last = BTreeMap::new();
            for (key, value) in &changes {
                followed.set(key, value.as_deref());
                last.insert(key, value.as_deref());
            }
            for (key, value) in last.iter().rev().filter(|(_, value)| value.is_some()) {
                loaded.set(key, *value);
            }
            for kind in [OwnerKind::Project, OwnerKind::Domain] {
                for id in [ORPHANS, "a", "b", "c"] {
                    prop_assert_eq!(followed.1.account(kind, id).total(), loaded.1.account(kind, id).total());
                }
            }
            for key in last.keys() {
                followed.set(key, None);
            }
            prop_assert!(followed.1.members.items().next().is_none() && followed.1.domains.0.is_empty());
            prop_assert_eq!(followed.1.total(), Usage::default());
        }
    }
}
