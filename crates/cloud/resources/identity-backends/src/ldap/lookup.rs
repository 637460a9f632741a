//! The searches for one person: the entry for a typed name, its password, and its groups.

use std::collections::BTreeSet;

use identity::directory::{DirectoryGroup, EntrySchema};
use identity::record::Domain;
use ldap3::Scope;

use super::entry::{Entry, SID, is_permanent_id};
use super::error::{Refusal, ServerError, code};
use super::person::{AccountState, Person};
use super::protocol::{Search, match_value};
use super::session::Session;
use super::{dn, enabling, groups};

/// Longer names are not sent to the directory.
const TYPED_BYTES_MAX: usize = 1024;
/// The alternatives in one filter.
const ALTERNATIVES_MAX: usize = 50;

/// The answer of a working server.
pub(super) type Verdict<T> = Result<T, Refusal>;

pub(super) struct Lookup<'a> {
    pub(super) session: Session<'a>,
    pub(super) domain: &'a Domain,
}

impl Lookup<'_> {
    /// The users that `typed` names. The first form that matches decides, and the email address is last, because people
    /// can often edit their own.
    pub(super) async fn find_entries(&mut self, typed: &str) -> Result<Vec<Entry>, ServerError> {
        let settings = self.session.settings;
        let typed = typed.trim();
        if typed.is_empty() || typed.len() > TYPED_BYTES_MAX || typed.contains(char::is_control) {
            return Ok(Vec::new());
        }
        let is_address = typed.contains('@');
        let filters = [
            Some(match_value(&settings.users.name, typed)),
            is_address.then(|| match_value("userPrincipalName", typed)),
            self.strip_realm(typed).await?.map(|name| match_value(&settings.users.name, name)),
            settings.mail.as_ref().filter(|_| is_address).map(|mail| match_value(mail, typed)),
        ];
        for filter in filters.into_iter().flatten() {
            let entries = self.session.list(self.session.select_users().restrict(&filter)).await?;
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
        Ok(Vec::new())
    }

    /// The name in `REALM\name` or `name@realm`, if the realm is this directory.
    pub(super) async fn strip_realm<'t>(&mut self, typed: &'t str) -> Result<Option<&'t str>, ServerError> {
        let parts = typed.split_once('\\').or_else(|| typed.rsplit_once('@').map(|(name, realm)| (realm, name)));
        let Some((realm, name)) = parts.filter(|(realm, name)| !realm.is_empty() && !name.is_empty()) else {
            return Ok(None);
        };
        let labels = dn::list_dns_labels(&self.session.settings.users.tree);
        let realm = dn::fold(realm);
        let is_known =
            realm == labels.join(".") || labels.first() == Some(&realm) || realm == dn::fold(&self.domain.name);
        Ok((is_known || (typed.contains('\\') && self.is_netbios_name(&realm).await?)).then_some(name))
    }

    async fn is_netbios_name(&mut self, realm: &str) -> Result<bool, ServerError> {
        const CONFIGURATION: &str = "configurationNamingContext";
        let root = self.session.list_if_present(Search::of_entry("", &[CONFIGURATION])).await?;
        let Some(configuration) = root.first().and_then(|root| root.text(CONFIGURATION)) else { return Ok(false) };
        let partitions = Search::of_entry(&format!("CN=Partitions,{configuration}"), &["nCName"]);
        let search = Search { scope: Scope::OneLevel, filter: match_value("nETBIOSName", realm), ..partitions };
        let found = self.session.list_if_present(search).await?;
        let own = dn::find_root(&self.session.settings.users.tree);
        Ok(found.iter().any(|partition| partition.text("nCName").is_some_and(|base| dn::normalize(base) == own)))
    }

    /// The entries with this name in the whole directory, regardless of the base and the filter of users.
    pub(super) async fn find_anywhere(&mut self, name: &str) -> Result<Vec<Entry>, ServerError> {
        let users = &self.session.settings.users;
        let filter = match_value(&users.name, name);
        let search = Search { scope: Scope::Subtree, filter, ..self.session.select_users() };
        match self.session.list(Search { base: dn::find_root(&users.tree), ..search.clone() }).await {
            // The bind account may be confined to the base of users.
            Err(ServerError::Search { .. }) => self.session.list(search).await,
            other => other,
        }
    }

    /// The one person that `entries` are.
    pub(super) async fn identify(&mut self, entries: &[Entry]) -> Result<Verdict<Person>, ServerError> {
        let settings = self.session.settings;
        let entry = match entries {
            [] => return Ok(Err(Refusal::NoEntry(settings.users.name.clone()))),
            [entry] => entry,
            [first, second, ..] => return Ok(Err(Refusal::Ambiguous(vec![first.dn.clone(), second.dn.clone()]))),
        };
        if let Some(twin) = self.find_twin(self.session.select_users(), &settings.users, entry).await? {
            return Ok(Err(Refusal::Ambiguous(vec![entry.dn.clone(), twin])));
        }
        let mut person = Person::parse(entry, &self.domain.id, settings, &self.session.world.time());
        if let Ok(person) = &mut person {
            enabling::check_one(&mut self.session, person).await?;
        }
        Ok(person)
    }

    /// The DN of another entry with the same id, whose roles `entry` would obtain.
    async fn find_twin(
        &mut self,
        all: Search,
        schema: &EntrySchema,
        entry: &Entry,
    ) -> Result<Option<String>, ServerError> {
        let Some(id) = entry.read_local_id(&schema.id).ok().filter(|_| !is_permanent_id(&schema.id)) else {
            return Ok(None);
        };
        let alike = self.session.list(all.restrict(&match_value(&schema.id, &id))).await?;
        let is_twin = |other: &Entry| other.dn != entry.dn && other.read_local_id(&schema.id).as_ref() == Ok(&id);
        Ok(alike.into_iter().find(is_twin).map(|twin| twin.dn))
    }

    /// Checks the account's state, and `password` if it is given. The session is useless for searches afterwards.
    pub(super) async fn admit(mut self, person: &Person, password: Option<&str>) -> Result<Verdict<()>, ServerError> {
        if let AccountState::Disabled(attribute) = &person.state {
            return Ok(Err(Refusal::Disabled(attribute.clone())));
        }
        let Some(password) = password else { return Ok(Ok(())) };
        // A bind without a password or a DN succeeds as an anonymous one. Some servers end a password at a null byte.
        if password.is_empty() || password.starts_with('\0') || person.dn.is_empty() {
            return Ok(Err(Refusal::EmptyPassword));
        }
        match self.session.bind(&person.dn, password).await {
            // A refusal is final: each further server would count another failure toward the account's lockout.
            Err(ServerError::Bind { code: result, text, .. })
                if ![code::BUSY, code::UNAVAILABLE, code::OTHER].contains(&result) =>
            {
                Ok(Err(Refusal::Password { code: result, text }))
            }
            other => other.map(Ok),
        }
    }

    /// The groups of `person`, level by level, each with that one member.
    pub(super) async fn find_groups(&mut self, person: &Person) -> Result<Vec<DirectoryGroup>, ServerError> {
        let settings = self.session.settings;
        let (by_name, by_dn): (Vec<_>, Vec<_>) =
            settings.member_attributes.iter().partition(|attribute| groups::has_names(settings, attribute));
        let mut pending: Vec<_> = by_dn.iter().map(|attribute| match_value(attribute, &person.dn)).collect();
        let name = groups::select_member_name(settings, person);
        if !by_name.is_empty() && self.is_only_owner(person, name).await? {
            pending.extend(by_name.iter().map(|attribute| match_value(attribute, name)));
        }
        pending.extend(person.primary_group.iter().map(|sid| match_value(SID, sid)));
        let mut visited = BTreeSet::new();
        let mut found = Vec::new();
        while !pending.is_empty() {
            let filter = format!("(|{})", pending.split_off(pending.len().saturating_sub(ALTERNATIVES_MAX)).concat());
            for entry in self.session.list_if_present(self.session.select_groups().restrict(&filter)).await? {
                let Ok(group) = groups::parse(&entry, &self.domain.id, settings) else { continue };
                if visited.insert(group.id.clone())
                    && self.find_twin(self.session.select_groups(), &settings.groups, &entry).await?.is_none()
                {
                    let parents = by_dn.iter().filter(|_| settings.is_nested);
                    pending.extend(parents.map(|attribute| match_value(attribute, &entry.dn)));
                    found.push(DirectoryGroup { members: vec![person.user.id.clone()], ..group });
                }
            }
        }
        found.sort_by(|first, second| first.name.cmp(&second.name));
        Ok(found)
    }

    /// Whether no other user has the Unix name by which groups list `person`.
    async fn is_only_owner(&mut self, person: &Person, name: &str) -> Result<bool, ServerError> {
        let owners = self.session.list(self.session.select_users().restrict(&match_value("uid", name))).await?;
        Ok(owners.iter().all(|owner| owner.dn == person.dn))
    }
}
