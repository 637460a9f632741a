//! Finds resources by a [`Search`] without decoding the others: by name and id in their
//! [summaries](store::list_index), and by address in the index of the ports' addresses.
//!
//! The results are those of all projects. The caller checks their visibility.

use std::borrow::Cow;

use node_spec::GuestId;
use store::list_index::{Column, Search, Summary, id_in, summaries, summary_term};
use store::{Index, Key, KeyRange, Reader, Record as _, Terms};
use world::Wall;

use crate::keys::{self, FloatingTerm, PortTerm};
use crate::standard::uuid;
use crate::{
    AddressGroup, AddressScope, FloatingIp, Holder, NetError, Network, OwnedResource, Port, PortId, QosPolicy, Router,
    SecurityGroup, Subnet, SubnetPool, Trunk, floating, plan,
};

/// Ports by each of their IP addresses, followed by a space and the id of their server or router.
const PORT_ADDRESSES: &str = "networks.port_address";
/// The columns of [`Searchable::summary_addresses`].
pub const ADDRESS_COLUMNS: [Column; 2] = [Column::DETAILS[0], Column::DETAILS[1]];

/// A resource that can be searched.
pub trait Searchable: OwnedResource {
    /// The index of its summaries. Tables without one are small.
    const SUMMARIES: Option<&'static str> = None;
    /// Whether a resource without a name has a summary too.
    const SUMMARIZES_UNNAMED: bool = true;

    /// The addresses in its summary, each of which may be empty.
    fn summary_addresses(&self) -> [String; 2] {
        Default::default()
    }

    /// Whether it has the address of `search`.
    fn has_address(&self, _reader: &Reader<'_>, search: &Search) -> Result<bool, NetError> {
        Ok(self.summary_addresses().iter().any(|address| search.matches_ip(address)))
    }

    /// The ids of up to `max` resources that have the address of `search` through a port.
    fn with_port_address(_reader: &Reader<'_>, _search: &Search, _max: usize) -> Vec<String> {
        Vec::new()
    }
}

impl Searchable for AddressGroup {}
impl Searchable for AddressScope {}
impl Searchable for QosPolicy {}
impl Searchable for SubnetPool {}
impl Searchable for Trunk {}

impl Searchable for Network {
    const SUMMARIES: Option<&'static str> = Some("network summaries");
}

impl Searchable for SecurityGroup {
    const SUMMARIES: Option<&'static str> = Some("security group summaries");
}

impl Searchable for Subnet {
    const SUMMARIES: Option<&'static str> = Some("subnet summaries");

    fn summary_addresses(&self) -> [String; 2] {
        [self.cidr.to_string(), String::new()]
    }
}

impl Searchable for FloatingIp {
    const SUMMARIES: Option<&'static str> = Some("floating IP summaries");

    fn summary_addresses(&self) -> [String; 2] {
        [self.address.to_string(), self.target.as_ref().map(|target| target.fixed.to_string()).unwrap_or_default()]
    }
}

impl Searchable for Router {
    const SUMMARIES: Option<&'static str> = Some("router summaries");

    fn has_address(&self, reader: &Reader<'_>, search: &Search) -> Result<bool, NetError> {
        let mut ports = plan::ports(reader, PortTerm::Router(self.id))?;
        ports.extend(plan::ports(reader, PortTerm::Gateway(self.id))?);
        Ok(ports.iter().any(|(port, _)| port_has(port, search)))
    }

    fn with_port_address(reader: &Reader<'_>, search: &Search, max: usize) -> Vec<String> {
        let routers = holders(reader, search).filter(|id| reader.entry(&Router::key_of_text(&**id)).is_some());
        routers.take(max).map(Cow::into_owned).collect()
    }
}

impl Searchable for Port {
    const SUMMARIES: Option<&'static str> = Some("named port summaries");
    // Most ports have no name.
    const SUMMARIZES_UNNAMED: bool = false;

    fn has_address(&self, _reader: &Reader<'_>, search: &Search) -> Result<bool, NetError> {
        Ok(port_has(self, search))
    }

    fn with_port_address(reader: &Reader<'_>, search: &Search, max: usize) -> Vec<String> {
        let by_mac = search.mac().map(|mac| ports_with_mac(reader, mac)).unwrap_or_default();
        let by_ip = with_ip(reader, search).map(|found| id_in(found.port).to_owned());
        by_mac.iter().map(ToString::to_string).chain(by_ip).take(max).collect()
    }
}

pub(crate) fn indexes() -> Vec<Index> {
    let all = [
        summary_index::<Network>(),
        summary_index::<Subnet>(),
        summary_index::<Router>(),
        summary_index::<SecurityGroup>(),
        summary_index::<FloatingIp>(),
        summary_index::<Port>(),
    ];
    all.into_iter().flatten().chain([Index::of(PORT_ADDRESSES, address_terms)]).collect()
}

fn summary_index<R: Searchable + Send + Sync>() -> Option<Index> {
    Some(Index::of::<R>(R::SUMMARIES?, |record, terms| {
        if R::SUMMARIZES_UNNAMED || !record.standard().name.is_empty() {
            terms.add(summary(record));
        }
    }))
}

fn address_terms(port: &Port, terms: &mut Terms) {
    let holder = holder_of(port).unwrap_or_default();
    for fixed in &port.fixed_ips {
        terms.add(format_args!("{} {holder}", fixed.address));
    }
}

/// The summary term of a resource. Its time has whole seconds, like the attribute that lists are sorted by.
pub fn summary<R: Searchable>(record: &R) -> String {
    let (standard, [first, second]) = (record.standard(), record.summary_addresses());
    let created = Wall::from_micros(standard.created.as_secs() * 1_000_000);
    summary_term(standard.owner(), created, [first.as_str(), second.as_str(), "", ""], &standard.name)
}

/// Whether a resource matches by its name, its id or an address.
pub fn matches<R: Searchable>(reader: &Reader<'_>, record: &R, search: &Search) -> Result<bool, NetError> {
    Ok(search.matches(&record.standard().name, &record.id())
        || (search.is_address() && record.has_address(reader, search)?))
}

/// The ids of the resources that match. `None`: there are more than `max`, or the indexes cannot find them.
pub fn find<R: Searchable>(reader: &Reader<'_>, search: &Search, max: usize) -> Option<Vec<String>> {
    // An unreadable match in another project must not fail the list.
    let index = R::SUMMARIES.filter(|_| !reader.has_loaded_unreadable())?;
    let has_ip = |summary: Summary<'_>| ADDRESS_COLUMNS.iter().any(|column| search.matches_ip(summary.get(*column)));
    let found =
        summaries(reader, index, None).filter(|it| search.matches_summary(*it) || (search.is_address() && has_ip(*it)));
    let mut ids: Vec<String> = found.take(max + 1).map(|summary| summary.id().to_owned()).collect();
    if let Some(prefix) = search.id_prefix().filter(|_| !R::SUMMARIZES_UNNAMED) {
        let entries = reader.range(KeyRange::prefix(R::key_of_text(&prefix).as_bytes()));
        ids.extend(entries.take(max + 1).map(|(key, _)| id_in(key).to_owned()));
    }
    ids.extend(R::with_port_address(reader, search, max + 1));
    (ids.len() <= max).then_some(ids)
}

/// An IP address of a port.
#[derive(Clone, Copy, Debug)]
pub struct PortAddress<'r> {
    /// The address.
    pub address: &'r str,
    /// The id of the port's server or router; empty if it has neither.
    pub holder: &'r str,
    /// The port's key.
    pub port: &'r Key,
}

/// The IP addresses of all ports that are `address`, or with `is_whole` false begin with it.
pub fn port_addresses<'r, 'a>(
    reader: &'r Reader<'a>,
    address: &str,
    is_whole: bool,
) -> impl Iterator<Item = PortAddress<'r>> + use<'r, 'a> {
    let prefix = [address, if is_whole { " " } else { "" }].concat();
    reader.terms_under(PORT_ADDRESSES, &prefix, (None, None)).filter_map(|(term, port)| {
        let (address, holder) = term.split_once(' ')?;
        Some(PortAddress { address, holder, port })
    })
}

/// The ports with this MAC address. It scans the keys of all MAC address claims.
pub fn ports_with_mac(reader: &Reader<'_>, mac: &str) -> Vec<PortId> {
    let claims = reader.range(KeyRange::prefix(keys::MACS.as_bytes()));
    let found = claims.filter(|(key, _)| key.as_bytes().ends_with(mac.as_bytes()));
    found.filter_map(|(_, entry)| uuid(entry.record()?).ok()).map(PortId::from_uuid).collect()
}

/// The ids of the servers and routers that have the address of `search`. A whole floating IP finds its server too.
pub fn holders<'r, 'a>(reader: &'r Reader<'a>, search: &Search) -> impl Iterator<Item = Cow<'r, str>> + use<'r, 'a> {
    let mut ports = search.mac().map(|mac| ports_with_mac(reader, mac)).unwrap_or_default();
    if let Some(address) = search.ip().and_then(|(address, _)| address.parse().ok()) {
        let term = FloatingTerm::Address(address).text();
        let floating = reader.by::<FloatingIp>(keys::FLOATING, &term).flatten();
        ports.extend(floating.filter_map(|(ip, _)| ip.target).map(|target| target.port));
    }
    let others = ports.into_iter().filter_map(move |id| holder_of(&reader.get::<Port>(&id).ok()??.0));
    with_ip(reader, search).map(|found| Cow::Borrowed(found.holder)).chain(others.map(Cow::Owned))
}

/// Whether `server` is one of the [`holders`].
pub fn server_has_address(reader: &Reader<'_>, server: GuestId, search: &Search) -> Result<bool, NetError> {
    if !search.is_address() {
        return Ok(false);
    }
    for (port, _) in plan::ports(reader, PortTerm::Server(server))? {
        let mappings = floating::of_port(reader, port.id)?;
        let is_mapped = mappings.iter().any(|(address, ..)| search.ip() == Some((address.to_string().as_str(), true)));
        if is_mapped || port_has(&port, search) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn with_ip<'r, 'a>(reader: &'r Reader<'a>, search: &Search) -> impl Iterator<Item = PortAddress<'r>> + use<'r, 'a> {
    search.ip().map(|(address, is_whole)| port_addresses(reader, address, is_whole)).into_iter().flatten()
}

fn port_has(port: &Port, search: &Search) -> bool {
    search.mac().is_some_and(|mac| mac == port.mac.to_string())
        || port.fixed_ips.iter().any(|fixed| search.matches_ip(&fixed.address.to_string()))
}

/// The id of a port's server or router.
fn holder_of(port: &Port) -> Option<String> {
    match &port.holder {
        Holder::Server { server, .. } => Some(server.to_string()),
        Holder::Router(router) | Holder::Gateway(router) => Some(router.to_string()),
        Holder::Free { .. } | Holder::Floating(_) | Holder::Balancer { .. } | Holder::Subport(_) => None,
    }
}
