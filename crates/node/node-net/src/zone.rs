//! The DNS zone of a network's guests, and the answers to queries about it. Pure.
//!
//! A port resolves by its short host name and by its FQDN (A, AAAA), and its addresses resolve back to the FQDN (PTR).
//! Unknown names below the network's own domain get NXDOMAIN. The node forwards all other queries to its resolvers.
//!
//! Out of scope: the transport of queries.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use driver::{PortLocation, PortState, PortTable, SharedVec};
use hickory_proto::op::{Edns, Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use ipnet::IpNet;
use parking_lot::Mutex;

use crate::locations::Counts;
use crate::plan::Plan;

/// Maximum addresses per reply. This many fit in a 512-byte datagram with the longest name.
const ADDRESSES_MAX: usize = 8;
/// TTL in seconds. It is short because ports change often.
const TTL: u32 = 5;
/// Header bits that are zero in a standard query: QR and the opcode.
const QR_AND_OPCODE: u8 = 0xf8;

/// A port's DNS data.
#[derive(Clone)]
struct PortName {
    /// The project whose guests can resolve it. If empty, none can.
    project: String,
    host_name: String,
    /// If empty, the port resolves only by its host name.
    domain: String,
    addresses: Vec<IpAddr>,
}

/// The state that zones derive from.
#[derive(Clone, Default)]
struct Sources {
    domain: String,
    is_complete: bool,
    local: SharedVec<Arc<PortState>>,
    remote: PortTable,
}

impl Sources {
    fn of(plan: &Plan<'_>) -> Sources {
        Sources {
            domain: plan.spec.domain.clone(),
            is_complete: plan.remote.locations.is_some() || plan.spec.segment.is_none(),
            local: plan.described_ports.clone(),
            remote: plan.remote.locations.clone().unwrap_or_default(),
        }
    }

    /// The names of the local ports at `positions`, and of `remote`.
    fn names(&self, positions: &[usize], remote: Vec<PortLocation>) -> Vec<PortName> {
        let domain = |own: &str| if own.is_empty() { self.domain.clone() } else { own.to_owned() };
        let local = positions.iter().filter_map(|position| self.local.get(*position)).map(|port| PortName {
            project: port.project.clone(),
            host_name: port.host_name.clone(),
            domain: domain(&port.domain),
            addresses: port.addresses.iter().map(IpNet::addr).collect(),
        });
        let remote = remote.into_iter().map(|port| PortName {
            domain: domain(&port.domain),
            project: port.project,
            host_name: port.host_name,
            addresses: port.addresses,
        });
        local.chain(remote).collect()
    }
}

/// The zone of each project, covering local and remote ports. On a shared network, no server can impersonate another
/// project's.
///
/// Remote ports change more often than they are queried, so the first query after changes applies their differences.
pub(crate) struct Zones {
    /// Sources that the zones do not reflect yet.
    next: Mutex<Option<Sources>>,
    built: Mutex<(Sources, BTreeMap<String, Zone>)>,
}

impl Zones {
    pub(crate) fn of(plan: &Plan<'_>) -> Zones {
        Zones { next: Mutex::new(Some(Sources::of(plan))), built: Mutex::default() }
    }

    /// Answers from `plan` from here on.
    pub(crate) fn set(&self, plan: &Plan<'_>) {
        *self.next.lock() = Some(Sources::of(plan));
    }

    /// The reply to a message from a guest of `project`. `None` if it should be forwarded.
    pub(crate) fn answer(&self, project: &str, message: &[u8]) -> Option<Vec<u8>> {
        let mut built = self.built.lock();
        let (sources, zones) = &mut *built;
        let next = self.next.lock().take();
        if let Some(next) = next {
            if (&next.domain, next.is_complete) != (&sources.domain, sources.is_complete) {
                *sources = Sources::default();
                zones.clear();
            }
            let (positions, diff) = (next.local.unshared(&sources.local), next.remote.differences(&sources.remote));
            add_ports(zones, (&next.domain, next.is_complete), next.names(&positions, diff.added));
            remove_ports(zones, sources.names(&positions, diff.removed));
            *sources = next;
        }
        zones.get(project)?.answer(message)
    }
}

/// Adds ports to the zones of a network with this domain.
fn add_ports(
    zones: &mut BTreeMap<String, Zone>,
    (domain, is_complete): (&str, bool),
    ports: impl IntoIterator<Item = PortName>,
) {
    for port in ports.into_iter().filter(|port| !port.project.is_empty()) {
        let zone = || Zone { domain: domain.to_ascii_lowercase(), is_complete, ..Zone::default() };
        zones.entry(port.project.clone()).or_insert_with(zone).add(&port);
    }
}

fn remove_ports(zones: &mut BTreeMap<String, Zone>, ports: Vec<PortName>) {
    for port in ports {
        let Some(zone) = zones.get_mut(&port.project) else { continue };
        zone.remove(&port);
        if zone.ports == 0 {
            zones.remove(&port.project);
        }
    }
}

impl PortName {
    /// Its short name and its FQDN.
    fn names(&self) -> [String; 2] {
        let short = self.host_name.to_ascii_lowercase();
        let domain = self.domain.to_ascii_lowercase();
        let whole = if domain.is_empty() { short.clone() } else { format!("{short}.{domain}") };
        [short, whole]
    }
}

/// One project's zone. All names are lower case and have no trailing dot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Zone {
    domain: String,
    /// Whether the zone is complete. After a restart a node must first receive the remote ports.
    is_complete: bool,
    ports: usize,
    addresses: Counts<(String, IpAddr)>,
    /// Reverse names and the hosts that they point to.
    pointers: Counts<(String, String)>,
}

impl Zone {
    fn add(&mut self, port: &PortName) {
        let names = port.names();
        self.ports += 1;
        for address in &port.addresses {
            names.iter().for_each(|name| self.addresses.add((name.clone(), *address)));
            self.pointers.add((reverse(*address), names[1].clone()));
        }
    }

    fn remove(&mut self, port: &PortName) {
        let names = port.names();
        self.ports -= 1;
        for address in &port.addresses {
            names.iter().for_each(|name| self.addresses.remove((name.clone(), *address)));
            self.pointers.remove((reverse(*address), names[1].clone()));
        }
    }

    /// The reply to a message. `None` if it should be forwarded.
    fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        if message.get(2)? & QR_AND_OPCODE != 0 {
            return None;
        }
        let request = Message::from_vec(message).ok()?;
        let [question] = request.queries.as_slice() else { return None };
        let (code, answers) = self.find(question)?;
        let mut answer = Message::response(request.metadata.id, OpCode::Query);
        answer.metadata.recursion_desired = request.metadata.recursion_desired;
        answer.metadata.recursion_available = true;
        answer.metadata.authoritative = true;
        answer.metadata.response_code = code;
        answer.queries.clone_from(&request.queries);
        answer.answers = answers;
        answer.edns = request.edns.as_ref().map(|_| Edns::new());
        answer.to_vec().ok()
    }

    fn find(&self, question: &Query) -> Option<(ResponseCode, Vec<Record>)> {
        if question.query_class != DNSClass::IN {
            return None;
        }
        let name = plain(&question.name)?;
        let is_queried = |kind: RecordType| [kind, RecordType::ANY].contains(&question.query_type);
        let record = |data: RData| Record::from_rdata(question.name.clone(), TTL, data);
        let following = self.addresses.keys_from((name.clone(), IpAddr::from([0_u8; 4]))..);
        let mut addresses = following.take_while(|(known, _)| *known == name).peekable();
        if addresses.peek().is_some() {
            let data = addresses.map(|(_, address)| data_of(*address)).filter(|data| is_queried(data.record_type()));
            return Some((ResponseCode::NoError, data.take(ADDRESSES_MAX).map(record).collect()));
        }
        let pointer = self.pointers.keys_from((name.clone(), String::new())..).next();
        if let Some((_, target)) = pointer.filter(|(known, _)| *known == name) {
            let target = Name::from_ascii(format!("{target}.")).ok()?;
            let data = is_queried(RecordType::PTR).then_some(RData::PTR(PTR(target)));
            return Some((ResponseCode::NoError, data.map(record).into_iter().collect()));
        }
        let below = name.strip_suffix(&self.domain).filter(|_| !self.domain.is_empty())?;
        match below.is_empty() {
            // The domain itself exists, but has no records.
            true => Some((ResponseCode::NoError, Vec::new())),
            false => {
                let code = if self.is_complete { ResponseCode::NXDomain } else { ResponseCode::ServFail };
                below.ends_with('.').then(|| (code, Vec::new()))
            }
        }
    }
}

fn data_of(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

/// A name in normalised form. `None` if it cannot be a host name.
fn plain(name: &Name) -> Option<String> {
    let labels = name.iter().map(|label| {
        // A dot within a label is not a label separator.
        let label = std::str::from_utf8(label).ok().filter(|label| !label.contains('.'))?;
        Some(label.to_ascii_lowercase())
    });
    Some(labels.collect::<Option<Vec<_>>>()?.join("."))
}

/// The reverse lookup name of an address.
fn reverse(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            let digits: Vec<String> = digits.chars().rev().map(String::from).collect();
            format!("{}.ip6.arpa", digits.join("."))
        }
    }
}

#[cfg(test)]
mod tests {
    use driver::NetworkState;

    use super::*;
    use crate::tests::{hosts::port_location, samples};

    fn port(project: &str, name: &str, domain: &str, addresses: &[&str]) -> PortName {
        PortName {
            project: project.to_owned(),
            host_name: name.to_owned(),
            domain: domain.to_owned(),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
        }
    }

    /// The zone of the project `mine`.
    fn zone_of(domain: &str, ports: impl IntoIterator<Item = PortName>) -> Zone {
        let mut zones = BTreeMap::new();
        add_ports(&mut zones, (domain, true), ports);
        zones.remove("mine").unwrap()
    }

    fn zone() -> Zone {
        let ports = [
            port("mine", "web", "example.org", &["10.0.0.5", "fd00::5"]),
            port("mine", "Web", "Example.org", &["10.0.0.6"]),
            port("mine", "db", "example.net", &["10.0.0.7"]),
            port("theirs", "web", "example.org", &["10.0.0.8"]),
            port("", "shop", "example.org", &["10.0.0.9"]),
        ];
        zone_of("example.org", ports)
    }

    fn ask(name: &str, kind: RecordType) -> Vec<u8> {
        let mut message = Message::query();
        message.metadata.id = 7;
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        message.to_vec().unwrap()
    }

    /// Checks the reply's code and data. `None` expects the query to be forwarded.
    #[track_caller]
    fn check(name: &str, kind: RecordType, expected: Option<(ResponseCode, &[&str])>) {
        let answer = zone().answer(&ask(name, kind)).map(|answer| Message::from_vec(&answer).unwrap());
        let found = answer.map(|answer| {
            assert_eq!((answer.metadata.id, answer.queries.len()), (7, 1));
            (answer.metadata.response_code, answer.answers.iter().map(|it| it.data.to_string()).collect::<Vec<_>>())
        });
        let expected = expected.map(|(code, data)| (code, data.iter().map(ToString::to_string).collect()));
        assert_eq!(found, expected, "{name} {kind}");
    }

    fn found<'a>(data: &'a [&'a str]) -> Option<(ResponseCode, &'a [&'a str])> {
        Some((ResponseCode::NoError, data))
    }

    #[test]
    fn ports_are_found_by_short_and_full_names() {
        check("WEB.", RecordType::A, found(&["10.0.0.5", "10.0.0.6"]));
        check("web.Example.ORG.", RecordType::AAAA, found(&["fd00::5"]));
        check("db.", RecordType::A, found(&["10.0.0.7"]));
        check("db.example.net.", RecordType::A, found(&["10.0.0.7"]));
        check("db.example.net.", RecordType::AAAA, found(&[]));
        check("web.", RecordType::MX, found(&[]));
        check("example.org.", RecordType::SOA, found(&[]));
    }

    #[test]
    fn addresses_resolve_back_to_full_names() {
        check("6.0.0.10.in-addr.arpa.", RecordType::PTR, found(&["web.example.org."]));
        check("7.0.0.10.in-addr.arpa.", RecordType::PTR, found(&["db.example.net."]));
        let zeros = "0.".repeat(27);
        check(&format!("5.{zeros}0.0.d.f.ip6.arpa."), RecordType::PTR, found(&["web.example.org."]));
        check("8.0.0.10.in-addr.arpa.", RecordType::PTR, None);
    }

    #[test]
    fn nxdomain_only_for_own_domain() {
        for name in ["mail.example.org.", "shop.example.org."] {
            check(name, RecordType::A, Some((ResponseCode::NXDomain, &[])));
        }
        for name in ["mail.", "mail.example.net.", "myexample.org.", "org.", "."] {
            check(name, RecordType::A, None);
        }
        let nowhere = zone_of("", [port("mine", "web", "", &["10.0.0.5"])]);
        assert_eq!(nowhere.answer(&ask("mail.", RecordType::A)), None);
        assert!(nowhere.answer(&ask("web.", RecordType::A)).is_some());
    }

    #[test]
    fn remote_servers_resolve_once_locations_arrive() {
        let mut network = samples::network(18);
        samples::spec(&mut network).segment = Some(7);
        let there = network.ports.pop().unwrap();
        let zones = Zones::of(&Plan::without_ports(&network).unwrap());
        let found = |network: &NetworkState| {
            zones.set(&Plan::without_ports(network).unwrap());
            let answer = zones.answer("p1", &ask("guest6.example.org.", RecordType::A)).unwrap();
            let answer = Message::from_vec(&answer).unwrap();
            (answer.metadata.response_code, answer.answers.len())
        };
        assert_eq!(found(&network), (ResponseCode::ServFail, 0));
        network.remote.locations = Some(PortTable::default());
        assert_eq!(found(&network), (ResponseCode::NXDomain, 0));
        network.remote.locations = Some([port_location(&there, 1)].into_iter().collect());
        assert_eq!(found(&network), (ResponseCode::NoError, 1));
        // The port migrates to this node, and is deleted.
        network.ports.push(there);
        assert_eq!(found(&network), (ResponseCode::NoError, 1));
        network.remote.locations = Some(PortTable::default());
        assert_eq!(found(&network), (ResponseCode::NoError, 1));
        network.ports.pop();
        assert_eq!(found(&network), (ResponseCode::NXDomain, 0));
    }

    #[test]
    fn non_queries_are_forwarded() {
        let question = ask("web.", RecordType::A);
        let mut answer = question.clone();
        answer[2] |= 0x80;
        for message in [&answer[..], &question[..question.len() - 1], &question[..2], b"a whole question"] {
            assert_eq!(zone().answer(message), None);
        }
    }

    #[test]
    fn many_addresses_fit_into_a_datagram() {
        let name = [vec!["x".repeat(63); 3].join("."), "x".repeat(61)].join(".");
        let addresses = (0..100_u128).map(|last| IpAddr::V6(last.into())).collect();
        let zone = zone_of("", [PortName { addresses, ..port("mine", &name, "", &[]) }]);
        let answer = zone.answer(&ask(&format!("{name}."), RecordType::AAAA)).unwrap();
        assert!(answer.len() <= 512, "{}", answer.len());
    }
}
