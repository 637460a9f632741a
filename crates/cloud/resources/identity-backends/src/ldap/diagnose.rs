//! Answers for operators about one person or group, from the live directory. They change no record.

use auth::DomainId;
use identity::directory::{LdapOptions, Mirror};
use identity::record::{Group, NameOf, Source, User};
use ldap3::Scope;

use super::directories::Directories;
use super::entry::{Entry, format_value};
use super::error::{LdapError, Refusal, ServerError};
use super::groups;
use super::lookup::Lookup;
use super::protocol::{Search, match_value};
use super::session::{PAGE_TIMEOUT, Session, parse_settings};

/// The steps of a person's login, as far as they succeed.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// The URL of the server that responded.
    pub server: String,
    /// The base of the search.
    pub base: String,
    /// The filter for the name as it was given.
    pub filter: String,
    /// The entry, even if the settings exclude it.
    pub dn: Option<String>,
    /// The names and values of its attributes that a login reads.
    pub attributes: Vec<(String, String)>,
    /// The user that the entry describes.
    pub user: Option<User>,
    /// Its groups, including those through nesting.
    pub groups: Vec<Group>,
    /// `None`: the directory admits the person.
    pub refusal: Option<Refusal>,
}

impl Diagnosis {
    fn show(&mut self, entry: &Entry) {
        self.dn = Some(entry.dn.clone());
        for attribute in &entry.attributes {
            let name = &attribute.name;
            self.attributes.extend(attribute.values.iter().map(|value| (name.clone(), format_value(name, value))));
        }
    }
}

impl Directories {
    /// Follows the login of `name`. Without a password, all other steps are checked.
    pub async fn diagnose(
        &self,
        domain: &DomainId,
        name: &str,
        password: Option<&str>,
    ) -> Result<Diagnosis, LdapError> {
        let mirror = Mirror::open(&self.identity, domain).await?;
        let settings = self.load_settings(&mirror)?;
        let mut failover = self.begin_failover(&settings);
        let trace = |session| trace_login(Lookup { session, domain: &mirror.domain }, name, password);
        let mut diagnosis = Box::pin(failover.run(PAGE_TIMEOUT, trace)).await?;
        let is_local = self.identity.query(|reader| {
            let Some(id) = NameOf::User.find(reader, domain.as_str(), name)? else { return Ok(false) };
            Ok(reader.get_by_text::<User>(&id)?.is_some_and(|(user, _)| user.source != Source::Directory))
        });
        if is_local.await? {
            diagnosis.refusal = Some(Refusal::LocalUser);
        }
        Ok(diagnosis)
    }

    /// The group with this name or DN, with the id that a synchronization gives it.
    pub async fn find_group(
        &self,
        domain: &DomainId,
        options: &LdapOptions,
        name_or_dn: &str,
    ) -> Result<Option<Group>, LdapError> {
        let settings = parse_settings(options)?;
        let mut failover = self.begin_failover(&settings);
        let entries = failover.run(PAGE_TIMEOUT, |session| search_group(session, name_or_dn.trim())).await?;
        match entries.as_slice() {
            [] => Ok(None),
            [entry] => Ok(groups::parse(entry, domain, &settings).ok().map(|group| group.to_record(domain))),
            several => Err(LdapError::AmbiguousGroup(several.iter().map(|entry| entry.dn.clone()).collect())),
        }
    }
}

async fn search_group(mut session: Session<'_>, name_or_dn: &str) -> Result<Vec<Entry>, ServerError> {
    let schema = &session.settings.groups;
    let search = if session.is_in_scope(schema, name_or_dn) {
        Search { base: name_or_dn.to_owned(), scope: Scope::Base, ..session.select_groups() }
    } else {
        session.select_groups().restrict(&groups::match_name(session.settings, name_or_dn))
    };
    session.list_if_present(search).await
}

async fn trace_login(mut lookup: Lookup<'_>, name: &str, password: Option<&str>) -> Result<Diagnosis, ServerError> {
    let users = &lookup.session.settings.users;
    let domain = &lookup.domain.id;
    let Search { base, filter, .. } = lookup.session.select_users().restrict(&match_value(&users.name, name));
    let mut diagnosis = Diagnosis { server: lookup.session.server.clone(), base, filter, ..Diagnosis::default() };
    let entries = lookup.find_entries(name).await?;
    if let Some(entry) = entries.first() {
        diagnosis.show(entry);
    } else {
        let plain_name = lookup.strip_realm(name).await?.unwrap_or(name);
        if let Some(entry) = lookup.find_anywhere(plain_name).await?.first() {
            diagnosis.show(entry);
            let is_in_scope = lookup.session.is_in_scope(users, &entry.dn);
            let refusal = if is_in_scope { Refusal::Filtered(users.filter.clone()) } else { Refusal::OutsideTree };
            return Ok(Diagnosis { refusal: Some(refusal), ..diagnosis });
        }
    }
    match lookup.identify(&entries).await? {
        Ok(person) => {
            diagnosis.user = Some(person.user.to_record(domain));
            diagnosis.groups = lookup.find_groups(&person).await?.iter().map(|group| group.to_record(domain)).collect();
            diagnosis.refusal = lookup.admit(&person, password).await?.err();
        }
        Err(refusal) => diagnosis.refusal = Some(refusal),
    }
    Ok(diagnosis)
}
