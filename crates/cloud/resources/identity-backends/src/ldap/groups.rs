//! From entries to a snapshot: unique ids, and each group's users through any nesting. Pure.

use std::collections::{BTreeMap, BTreeSet};

use auth::{DomainId, GroupId, UserId};
use identity::directory::{DirectoryGroup, LdapSettings, Snapshot};
use world::TimeBounds;

use super::dn;
use super::entry::{Entry, MODIFIED, SID, is_permanent_id};
use super::error::{Refusal, ServerError};
use super::person::Person;
use super::protocol::match_value;

/// Nesting multiplies memberships, so a small directory can have more than fit into memory.
const MEMBERSHIPS_MAX: usize = 5_000_000;
/// The skipped entries that a report names.
const SKIPPED_MAX: usize = 20;
/// The name of a group without the configured attribute. Keystone's default, `ou`, is optional in every group class.
const COMMON_NAME: &str = "cn";

/// The attributes to request for a group, apart from its members.
pub(super) fn list_attributes(settings: &LdapSettings) -> Vec<String> {
    let fixed = [COMMON_NAME, SID].into_iter().chain(MODIFIED).map(str::to_owned);
    let configured = [&settings.groups.id, &settings.groups.name].into_iter().chain(&settings.groups.description);
    fixed.chain(configured.cloned()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// A filter for the groups with this name.
pub(super) fn match_name(settings: &LdapSettings, name: &str) -> String {
    format!("(|{}{})", match_value(&settings.groups.name, name), match_value(COMMON_NAME, name))
}

/// Whether the member attribute has the names or ids of users, and not DNs.
pub(super) fn has_names(settings: &LdapSettings, attribute: &str) -> bool {
    settings.members_are_ids || attribute.eq_ignore_ascii_case("memberUid")
}

/// The value with which such an attribute refers to `person`.
pub(super) fn select_member_name<'a>(settings: &LdapSettings, person: &'a Person) -> &'a str {
    let is_unix = settings.member_attributes.iter().any(|name| name.eq_ignore_ascii_case("memberUid"));
    let uses_id = settings.members_are_ids && !(is_unix && is_permanent_id(&settings.users.id));
    if uses_id { &person.local_id } else { &person.uid }
}

/// The group of `entry`, without members.
pub(super) fn parse(entry: &Entry, domain: &DomainId, settings: &LdapSettings) -> Result<DirectoryGroup, Refusal> {
    Ok(DirectoryGroup {
        id: identity::external::group_id(domain, &entry.read_local_id(&settings.groups.id)?),
        name: entry.read_name(&settings.groups.name).or_else(|_| entry.read_name(COMMON_NAME))?,
        description: entry.read_free_text(settings.groups.description.as_ref()),
        members: Vec::new(),
        has_other_members: false,
    })
}

pub(super) struct GroupEntry {
    group: DirectoryGroup,
    entry: Entry,
}

/// The users and groups that a pass has read so far.
pub(super) struct Listing<'a> {
    pub(super) domain: &'a DomainId,
    pub(super) settings: &'a LdapSettings,
    pub(super) time: TimeBounds,
    pub(super) people: BTreeMap<UserId, Person>,
    pub(super) groups: BTreeMap<GroupId, GroupEntry>,
    /// The first unusable entries, with the reasons.
    pub(super) skipped: Vec<String>,
}

/// The direct members of a group, by their positions in a [`Listing`].
#[derive(Default)]
struct DirectMembers {
    users: Vec<usize>,
    groups: Vec<usize>,
    has_others: bool,
}

impl<'a> Listing<'a> {
    pub(super) fn new(domain: &'a DomainId, settings: &'a LdapSettings, time: TimeBounds) -> Listing<'a> {
        Listing { domain, settings, time, people: BTreeMap::new(), groups: BTreeMap::new(), skipped: Vec::new() }
    }

    fn skip(&mut self, dn: &str, reason: &Refusal) {
        let message = format!("{dn:?} is skipped: {reason}");
        // The search for a missing entry can return a skipped one again.
        if self.skipped.len() < SKIPPED_MAX && !self.skipped.contains(&message) {
            self.skipped.push(message);
        }
    }

    pub(super) fn add_user(&mut self, entry: &Entry) {
        let person = match Person::parse(entry, self.domain, self.settings, &self.time) {
            Ok(person) => person,
            Err(reason) => return self.skip(&entry.dn, &reason),
        };
        let first = self.people.entry(person.user.id.clone()).or_insert(person);
        // An entry that is moved during a search appears twice. Otherwise two people would share one account.
        if first.dn != entry.dn && !is_permanent_id(&self.settings.users.id) {
            first.user.enabled = Some(false);
            let reason = Refusal::Ambiguous(vec![first.dn.clone(), entry.dn.clone()]);
            self.skip(&entry.dn, &reason);
        }
    }

    pub(super) fn add_group(&mut self, entry: Entry) {
        let dn = entry.dn.clone();
        let group = match parse(&entry, self.domain, self.settings) {
            Ok(group) => group,
            Err(reason) => return self.skip(&dn, &reason),
        };
        let first = self.groups.entry(group.id.clone()).or_insert(GroupEntry { group, entry });
        // The owner of a second group with the same id must not obtain the roles of the first.
        if first.entry.dn != dn && !is_permanent_id(&self.settings.groups.id) {
            first.entry.attributes.clear();
            let reason = Refusal::Ambiguous(vec![first.entry.dn.clone(), dn.clone()]);
            self.skip(&dn, &reason);
        }
    }

    /// Resolves the members of all groups.
    pub(super) fn into_snapshot(self, server: String) -> Result<Snapshot, ServerError> {
        let direct = self.resolve_direct_members();
        let ids: Vec<&UserId> = self.people.keys().collect();
        let modified = self.people.values().map(|person| person.modified).max().unwrap_or(0);
        let mut snapshot = Snapshot { server, modified, ..Snapshot::default() };
        let mut memberships = 0;
        for (position, GroupEntry { mut group, entry }) in self.groups.into_values().enumerate() {
            group.members = collect_users(&direct, position).into_iter().map(|user| ids[user].clone()).collect();
            group.has_other_members = direct[position].has_others;
            memberships += group.members.len();
            if memberships > MEMBERSHIPS_MAX {
                return Err(ServerError::TooLarge);
            }
            snapshot.modified = snapshot.modified.max(entry.read_modified());
            snapshot.shows_members |= self.settings.member_attributes.iter().any(|name| !entry.values(name).is_empty());
            snapshot.groups.insert(group.id.clone(), group);
        }
        snapshot.users = self.people.into_iter().map(|(id, person)| (id, person.user)).collect();
        Ok(snapshot)
    }

    fn resolve_direct_members(&self) -> Vec<DirectMembers> {
        let settings = self.settings;
        let users_by_dn = index_unique(self.people.values().map(|person| dn::normalize(&person.dn)));
        let groups_by_dn = index_unique(self.groups.values().map(|group| dn::normalize(&group.entry.dn)));
        let users_by_name = std::cell::LazyCell::new(|| {
            index_unique(self.people.values().map(|person| dn::fold(select_member_name(settings, person))))
        });
        let resolve = |group: &GroupEntry| {
            let mut direct = DirectMembers::default();
            for attribute in &settings.member_attributes {
                let values = group.entry.texts(attribute);
                if has_names(settings, attribute) {
                    direct.users.extend(values.filter_map(|name| *users_by_name.get(&dn::fold(name))?));
                    continue;
                }
                for member in values.map(strip_unique_id).map(dn::normalize) {
                    if let Some(user) = users_by_dn.get(&member) {
                        direct.users.extend(*user);
                    } else {
                        direct.has_others = true;
                        direct
                            .groups
                            .extend(groups_by_dn.get(&member).copied().flatten().filter(|_| settings.is_nested));
                    }
                }
            }
            direct
        };
        let mut direct: Vec<_> = self.groups.values().map(resolve).collect();
        let groups_by_sid = index_unique(self.groups.values().map(|group| group.entry.values(SID).concat()));
        for (position, person) in self.people.values().enumerate() {
            if let Some(group) = person.primary_group.as_ref().and_then(|sid| *groups_by_sid.get(sid)?) {
                direct[group].users.push(position);
            }
        }
        direct
    }
}

/// The position of each key; `None` for a key that occurs twice, and so identifies no entry.
fn index_unique<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeMap<K, Option<usize>> {
    let mut index = BTreeMap::new();
    for (position, key) in keys.enumerate() {
        index.entry(key).and_modify(|found| *found = None).or_insert(Some(position));
    }
    index
}

/// A `uniqueMember` may end with a bit string, as in `#'0101'B`.
fn strip_unique_id(member: &str) -> &str {
    member.strip_suffix("'B").and_then(|rest| rest.rsplit_once("#'")).map_or(member, |(dn, _)| dn)
}

/// The users of a group and of all groups within it, in ascending order. Cycles are harmless.
fn collect_users(direct: &[DirectMembers], group: usize) -> Vec<usize> {
    let mut visited = BTreeSet::from([group]);
    let mut pending = vec![group];
    let mut users = Vec::new();
    while let Some(next) = pending.pop() {
        users.extend_from_slice(&direct[next].users);
        pending.extend(direct[next].groups.iter().copied().filter(|member| visited.insert(*member)));
    }
    users.sort_unstable();
    users.dedup();
    users
}
