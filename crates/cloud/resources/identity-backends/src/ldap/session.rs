//! Searches on one server, with pages, ranges and deadlines; and the failover between servers.

use std::time::Duration;

use identity::directory::{EntrySchema, LdapOptions, LdapSettings, ServerUrl};
use ldap3::Scope;
use world::{Mono, World};

use super::entry::{Attribute, Entry, LIST_BYTES_MAX};
use super::error::{LdapError, ServerError, ServerFailure, code};
use super::protocol::{Connection, Connector, Page, Search};
use super::{dn, groups, person};

/// The longest wait for one page.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Validates `options`, including the syntax of their filters.
pub(super) fn parse_settings(options: &LdapOptions) -> Result<LdapSettings, LdapError> {
    let settings = LdapSettings::parse(options)?;
    ldap3::parse_filter(&settings.users.filter).map_err(|()| LdapError::Filter("user_filter"))?;
    ldap3::parse_filter(&settings.groups.filter).map_err(|()| LdapError::Filter("group_filter"))?;
    Ok(settings)
}

/// Opens a session with one server after the other.
pub(super) struct Failover<'a> {
    world: &'a World,
    connector: &'a dyn Connector,
    settings: &'a LdapSettings,
    /// The servers that are left, the next one last.
    remaining: Vec<&'a ServerUrl>,
    pub(super) failures: Vec<ServerFailure>,
}

impl<'a> Failover<'a> {
    pub(super) fn new(world: &'a World, connector: &'a dyn Connector, settings: &'a LdapSettings) -> Failover<'a> {
        Failover {
            world,
            connector,
            settings,
            remaining: settings.servers.iter().rev().collect(),
            failures: Vec::new(),
        }
    }

    /// Tries `server` first, if it is configured.
    pub(super) fn prefer(&mut self, server: &str) {
        self.remaining.sort_by_key(|url| url.to_string() == server);
    }

    pub(super) fn has_more(&self) -> bool {
        !self.remaining.is_empty()
    }

    /// A session, for `span`, with the next server that accepts the bind account.
    async fn open_next(&mut self, span: Duration) -> Result<Session<'a>, LdapError> {
        let Failover { world, connector, settings, .. } = *self;
        while let Some(url) = self.remaining.pop() {
            let opening = async {
                let mut connection = connector.connect(settings, url).await?;
                if !settings.bind_dn.is_empty() {
                    connection.bind(&settings.bind_dn, &settings.bind_password).await?;
                }
                Ok(connection)
            };
            let server = url.to_string();
            match world.timeout(settings.timeout, opening).await.unwrap_or(Err(ServerError::Timeout(settings.timeout)))
            {
                Ok(connection) => {
                    return Ok(Session { world, settings, server, span, opened: world.now(), connection });
                }
                Err(error) => self.failures.push(ServerFailure { server, error }),
            }
        }
        Err(LdapError::Servers(self.failures.clone()))
    }

    /// Runs `task` with each server in turn, until it succeeds.
    pub(super) async fn run<T, F>(&mut self, span: Duration, task: impl Fn(Session<'a>) -> F) -> Result<T, LdapError>
    where
        F: Future<Output = Result<T, ServerError>>,
    {
        loop {
            let session = self.open_next(span).await?;
            let server = session.server.clone();
            match task(session).await {
                Ok(value) => return Ok(value),
                Err(error) => self.failures.push(ServerFailure { server, error }),
            }
        }
    }
}

/// A connection, bound as the account that searches.
pub(super) struct Session<'a> {
    pub(super) world: &'a World,
    pub(super) settings: &'a LdapSettings,
    /// The server's URL.
    pub(super) server: String,
    /// The time for all of its requests.
    span: Duration,
    opened: Mono,
    connection: Box<dyn Connection>,
}

impl Session<'_> {
    fn select(&self, schema: &EntrySchema, attributes: Vec<String>) -> Search {
        let scope = if self.settings.is_subtree { Scope::Subtree } else { Scope::OneLevel };
        Search { base: schema.tree.clone(), scope, filter: schema.filter.clone(), attributes, cookie: Vec::new() }
    }

    /// The search for all users.
    pub(super) fn select_users(&self) -> Search {
        self.select(&self.settings.users, person::list_attributes(self.settings))
    }

    /// The search for all groups, without their members.
    pub(super) fn select_groups(&self) -> Search {
        self.select(&self.settings.groups, groups::list_attributes(self.settings))
    }

    /// The search for all groups, with their members.
    pub(super) fn select_members(&self) -> Search {
        let mut search = self.select_groups();
        search.attributes.extend_from_slice(&self.settings.member_attributes);
        search
    }

    /// Whether `dn` is within the base and the scope of `schema`.
    pub(super) fn is_in_scope(&self, schema: &EntrySchema, dn: &str) -> bool {
        dn::depth_below(dn, &schema.tree).is_some_and(|depth| depth == 1 || self.settings.is_subtree)
    }

    /// Leaves `span` for its further requests.
    pub(super) fn renew(&mut self, span: Duration) {
        self.opened = self.world.now();
        self.span = span;
    }

    /// The time for the next request, and the error if that is exceeded.
    fn limit_request(&self) -> Result<(Duration, ServerError), ServerError> {
        match self.span.checked_sub(self.world.now().since(self.opened)) {
            Some(left) if left > PAGE_TIMEOUT => Ok((PAGE_TIMEOUT, ServerError::Timeout(PAGE_TIMEOUT))),
            Some(left) => Ok((left, ServerError::Timeout(self.span))),
            None => Err(ServerError::Timeout(self.span)),
        }
    }

    /// Binds as `dn`. Later searches have that account's permissions.
    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<(), ServerError> {
        let (limit, late) = self.limit_request()?;
        self.world.timeout(limit, self.connection.bind(dn, password)).await.map_err(|_| late)?
    }

    pub(super) async fn read_page(&mut self, search: &Search) -> Result<Page, ServerError> {
        let (limit, late) = self.limit_request()?;
        self.world.timeout(limit, self.connection.search(search)).await.map_err(|_| late)?
    }

    /// Passes on the entries of each page. Only success means that the list was complete.
    pub(super) async fn stream(
        &mut self,
        mut search: Search,
        mut accept: impl FnMut(Vec<Entry>),
    ) -> Result<(), ServerError> {
        let mut bytes = 0;
        loop {
            let page = self.read_page(&search).await?;
            bytes += page.entries.iter().map(Entry::weigh).sum::<usize>();
            if bytes > LIST_BYTES_MAX {
                return Err(ServerError::TooLarge);
            }
            accept(page.entries);
            // A short or empty page is not the end: only an empty cookie is.
            if page.cookie.is_empty() {
                return Ok(());
            }
            search.cookie = page.cookie;
        }
    }

    /// All entries, with all of their values.
    pub(super) async fn list(&mut self, search: Search) -> Result<Vec<Entry>, ServerError> {
        let mut entries = Vec::new();
        self.stream(search, |page| entries.extend(page)).await?;
        // After the last page, because some servers forget a paged search when another search begins.
        for entry in &mut entries {
            for attribute in &mut entry.attributes {
                self.complete_range(&entry.dn, attribute).await?;
            }
        }
        Ok(entries)
    }

    /// As [`Session::list`], for a base that need not exist or be configured.
    pub(super) async fn list_if_present(&mut self, search: Search) -> Result<Vec<Entry>, ServerError> {
        let base = search.base.clone();
        if base.is_empty() && search.scope != Scope::Base {
            return Ok(Vec::new());
        }
        match self.list(search).await {
            Err(ServerError::Search { code: code::NO_SUCH_OBJECT, base: absent, .. }) if absent == base => {
                Ok(Vec::new())
            }
            other => other,
        }
    }

    /// Active Directory returns a long attribute in parts: `member;range=0-1499`, and at last `member;range=3000-*`.
    async fn complete_range(&mut self, dn: &str, attribute: &mut Attribute) -> Result<(), ServerError> {
        let mut bytes = 0;
        while let Some((name, range)) = attribute.name.to_ascii_lowercase().split_once(";range=") {
            if range.ends_with('*') {
                name.clone_into(&mut attribute.name);
                break;
            }
            let start = format!("{name};range={}-", attribute.values.len());
            let mut page = self.read_page(&Search::of_entry(dn, &[&format!("{start}*")])).await?;
            let entry = page.entries.pop().ok_or(ServerError::Malformed)?;
            bytes += entry.weigh();
            if bytes > LIST_BYTES_MAX {
                return Err(ServerError::TooLarge);
            }
            let next = entry.attributes.into_iter().find(|part| part.name.to_ascii_lowercase().starts_with(&start));
            let next = next.ok_or(ServerError::Malformed)?;
            attribute.name = next.name;
            attribute.values.extend(next.values);
        }
        Ok(())
    }
}
