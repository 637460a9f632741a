//! Two servers in memory. They evaluate the filters that `ldap3` would send, and return long attributes in ranges.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use identity::directory::{LdapSettings, ServerUrl};
use ldap3::Scope;
use ldap3::asn1::{ASNTag, PL, StructureTag};
use parking_lot::Mutex;
use world::World;

use crate::ldap::dn;
use crate::ldap::entry::{Attribute, Entry};
use crate::ldap::error::{ServerError, code};
use crate::ldap::protocol::{Connection, Connector, Page, Search};

/// The password of every account.
pub(super) const PASSWORD: &str = " Directory-0 ";
const RANGE_VALUES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Down,
    /// Each page is delayed by this many seconds.
    Slow(u64),
    /// The second page fails.
    SizeLimit,
    /// Lists end after half of their entries, with success.
    HalfLists,
    /// Entries and attributes whose DN or name starts with one of these are invisible.
    Hides(&'static [&'static str]),
}

#[derive(Clone, Default)]
pub(super) struct FakeServer {
    entries: Vec<Entry>,
    pub(super) fault: Option<Fault>,
    /// The DNs of all binds.
    pub(super) binds: Vec<String>,
    clock: u64,
}

pub(super) fn user_dn(name: &str) -> String {
    format!("uid={},ou=people,dc=corp,dc=test", ldap3::dn_escape(name))
}

pub(super) fn group_dn(name: &str) -> String {
    format!("cn={name},ou=groups,dc=corp,dc=test")
}

impl FakeServer {
    pub(super) fn find(&mut self, dn: &str) -> &mut Entry {
        self.entries.iter_mut().find(|entry| entry.dn == dn).expect(dn)
    }

    pub(super) fn set(&mut self, dn: &str, name: &str, values: &[impl AsRef<[u8]>]) {
        self.clock += 1;
        let time = format!("{:014}Z", self.clock).into_bytes();
        let attributes = &mut self.find(dn).attributes;
        attributes.retain(|attribute| attribute.name != name && attribute.name != "modifyTimestamp");
        attributes
            .push(Attribute { name: name.to_owned(), values: values.iter().map(|it| it.as_ref().to_vec()).collect() });
        attributes.push(Attribute { name: "modifyTimestamp".to_owned(), values: vec![time] });
    }

    pub(super) fn set_locked(&mut self, name: &str, is_locked: bool) {
        self.set(&user_dn(name), "nsAccountLock", &[is_locked.to_string()]);
    }

    pub(super) fn delete(&mut self, dn: &str) {
        self.entries.retain(|entry| entry.dn != dn);
    }

    fn add(&mut self, dn: &str, class: &str, name: &str) {
        self.delete(dn);
        self.entries.push(Entry { dn: dn.to_owned(), attributes: Vec::new() });
        self.set(dn, "objectClass", &[class]);
        self.set(dn, "cn", &[name]);
        self.set(dn, "entryUUID", &[self.clock.to_string()]);
    }

    pub(super) fn add_user(&mut self, name: &str) {
        self.add(&user_dn(name), "inetOrgPerson", name);
        self.set(&user_dn(name), "uid", &[name]);
    }

    pub(super) fn add_group(&mut self, name: &str, users: &[&str], groups: &[&str]) {
        self.add(&group_dn(name), "groupOfNames", name);
        let members = users.iter().copied().map(user_dn).chain(groups.iter().copied().map(group_dn));
        self.set(&group_dn(name), "member", &members.map(|dn| dn.to_uppercase()).collect::<Vec<_>>());
    }

    fn search(&self, search: &Search, page_size: usize) -> Result<Page, ServerError> {
        let is_hidden =
            |name: &str| matches!(self.fault, Some(Fault::Hides(all)) if all.iter().any(|it| name.starts_with(it)));
        let filter = ldap3::parse_filter(&search.filter).unwrap().into_structure();
        let is_in_scope = |depth: usize| search.scope == Scope::Subtree || depth == search.scope as usize;
        let mut found = self.entries.clone();
        found.retain_mut(|entry| {
            entry.attributes.retain(|attribute| !is_hidden(&attribute.name));
            !is_hidden(&entry.dn)
                && is_match(entry, &filter)
                && dn::depth_below(&entry.dn, &search.base).is_some_and(is_in_scope)
        });
        if self.fault == Some(Fault::HalfLists) {
            found.truncate(found.len().div_ceil(2));
        }
        // The cookie's length is the position.
        let start = search.cookie.len();
        if start > 0 && self.fault == Some(Fault::SizeLimit) {
            return Err(ServerError::Search { base: search.base.clone(), code: code::SIZE_LIMIT, text: String::new() });
        }
        let entries = found.iter().skip(start).take(page_size).map(|entry| Entry {
            dn: entry.dn.clone(),
            attributes: search.attributes.iter().filter_map(|requested| select_values(entry, requested)).collect(),
        });
        let cookie = if start + page_size < found.len() { vec![0; start + page_size] } else { Vec::new() };
        Ok(Page { entries: entries.collect(), cookie })
    }
}

fn select_values(entry: &Entry, requested: &str) -> Option<Attribute> {
    let (name, range) = requested.split_once(";range=").unwrap_or((requested, "0-*"));
    let start: usize = range.strip_suffix("-*").unwrap().parse().unwrap();
    let values = &entry.values(name)[start..];
    let name = match values.len() {
        0 => return None,
        1..=RANGE_VALUES => requested.to_uppercase(),
        _ => format!("{name};range={start}-{}", start + RANGE_VALUES - 1),
    };
    Some(Attribute { name, values: values.iter().take(RANGE_VALUES).cloned().collect() })
}

/// Evaluates and, or, equality and presence. Any other filter can only come from an unescaped name.
fn is_match(entry: &Entry, filter: &StructureTag) -> bool {
    let values = |name: &[u8]| entry.values(str::from_utf8(name).unwrap());
    let bytes = |tag: &StructureTag| tag.clone().expect_primitive().unwrap();
    match (filter.id, &filter.payload) {
        (0, PL::C(parts)) => parts.iter().all(|part| is_match(entry, part)),
        (1, PL::C(parts)) => parts.iter().any(|part| is_match(entry, part)),
        (3, PL::C(pair)) => values(&bytes(&pair[0])).iter().any(|value| value.eq_ignore_ascii_case(&bytes(&pair[1]))),
        (7, PL::P(name)) => !values(name).is_empty(),
        _ => panic!("unexpected filter {filter:?}"),
    }
}

pub(super) struct FakeNetwork {
    world: World,
    pub(super) first: Arc<Mutex<FakeServer>>,
    pub(super) second: Arc<Mutex<FakeServer>>,
}

impl FakeNetwork {
    pub(super) fn new(world: &World, server: FakeServer) -> FakeNetwork {
        FakeNetwork {
            world: world.clone(),
            first: Arc::new(Mutex::new(server.clone())),
            second: Arc::new(Mutex::new(server)),
        }
    }
}

#[async_trait]
impl Connector for FakeNetwork {
    async fn connect(&self, settings: &LdapSettings, url: &ServerUrl) -> Result<Box<dyn Connection>, ServerError> {
        let server = Arc::clone(if url.host == "first" { &self.first } else { &self.second });
        if server.lock().fault == Some(Fault::Down) {
            return Err(ServerError::Connection("refused".to_owned()));
        }
        Ok(Box::new(FakeConnection { world: self.world.clone(), server, page_size: settings.page_size as usize }))
    }
}

struct FakeConnection {
    world: World,
    server: Arc<Mutex<FakeServer>>,
    page_size: usize,
}

#[async_trait]
impl Connection for FakeConnection {
    async fn bind(&mut self, dn: &str, password: &str) -> Result<(), ServerError> {
        self.server.lock().binds.push(dn.to_owned());
        match password.split('\0').next() {
            Some(PASSWORD | "") => Ok(()),
            _ => Err(ServerError::Bind { dn: dn.to_owned(), code: 49, text: String::new() }),
        }
    }

    async fn search(&mut self, search: &Search) -> Result<Page, ServerError> {
        let page = self.server.lock().search(search, self.page_size);
        let fault = self.server.lock().fault;
        if let Some(Fault::Slow(seconds)) = fault {
            self.world.sleep(Duration::from_secs(seconds)).await;
        }
        page
    }
}
