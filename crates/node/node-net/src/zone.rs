//! The DNS zone of a network's guests, and the answers to queries about it. Pure.
//!
//! A port resolves by its short host name and by its FQDN (A, AAAA), and its addresses resolve back to the FQDN (PTR).
//! Unknown names below the network's own domain get NXDOMAIN. The node forwards all other queries to its resolvers.
//!
//! Out of scope: the transport of queries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use driver::{PortId, PortLocation};
use hickory_proto::op::{Edns, Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use ipnet::IpNet;

use crate::plan::{Plan, PlannedPort};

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

/// The zone of each project, covering local and remote ports.
///
/// Remote ports change more often than they are queried, so zones are built lazily.
pub(crate) struct Zones {
    domain: String,
    local: Vec<PortName>,
    remote: Option<Arc<BTreeMap<PortId, Arc<PortLocation>>>>,
    is_complete: bool,
    by_project: OnceLock<BTreeMap<String, Zone>>,
}

impl Zones {
    pub(crate) fn of(plan: &Plan<'_>) -> Zones {
        let named = |port: &PlannedPort<'_>| PortName {
            project: port.state.project.clone(),
            host_name: port.state.host_name.clone(),
            domain: plan.domain_of(&port.state.domain).to_owned(),
            addresses: port.state.addresses.iter().map(IpNet::addr).collect(),
        };
        Zones {
            domain: plan.spec.domain.clone(),
            local: plan.ports.iter().map(named).collect(),
            remote: plan.remote.locations.clone(),
            is_complete: plan.remote.locations.is_some() || plan.spec.segment.is_none(),
            by_project: OnceLock::new(),
        }
    }

    /// A project's zone, if it has any local or remote ports.
    pub(crate) fn get(&self, project: &str) -> Option<&Zone> {
        self.by_project.get_or_init(|| self.build()).get(project)
    }

    fn build(&self) -> BTreeMap<String, Zone> {
        let named = |place: &Arc<PortLocation>| PortName {
            project: place.project.clone(),
            host_name: place.host_name.clone(),
            domain: if place.domain.is_empty() { &self.domain } else { &place.domain }.clone(),
            addresses: place.addresses.clone(),
        };
        let elsewhere = self.remote.iter().flat_map(|locations| locations.values()).map(named);
        by_project((&self.domain, self.is_complete), self.local.iter().cloned().chain(elsewhere))
    }
}

/// The zone of each project on a network with this domain. On a shared network, no server can impersonate another
/// project's.
fn by_project(
    (domain, is_complete): (&str, bool),
    ports: impl IntoIterator<Item = PortName>,
) -> BTreeMap<String, Zone> {
    let mut zones: BTreeMap<String, Zone> = BTreeMap::new();
    for port in ports.into_iter().filter(|port| !port.project.is_empty()) {
        let zone = || Zone { domain: domain.to_ascii_lowercase(), is_complete, ..Zone::default() };
        zones.entry(port.project.clone()).or_insert_with(zone).add(&port);
    }
    zones
}

/// One project's zone. All names are lower case and have no trailing dot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Zone {
    domain: String,
    /// Whether the zone is complete. After a restart a node must first receive the remote ports.
    is_complete: bool,
    addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Reverse names and the hosts that they point to.
    pointers: BTreeMap<String, String>,
}

impl Zone {
    fn add(&mut self, port: &PortName) {
        let short = port.host_name.to_ascii_lowercase();
        let whole = if port.domain.is_empty() {
            short.clone()
        } else {
            format!("{short}.{}", port.domain.to_ascii_lowercase())
        };
        for address in &port.addresses {
            for name in [&short, &whole] {
                self.addresses.entry(name.clone()).or_default().insert(*address);
            }
            self.pointers.entry(reverse(*address)).or_insert_with(|| whole.clone());
        }
    }

    /// The reply to a message. `None` if it should be forwarded.
    pub(crate) fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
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
        if let Some(addresses) = self.addresses.get(&name) {
            let data = addresses.iter().map(|address| data_of(*address)).filter(|data| is_queried(data.record_type()));
            return Some((ResponseCode::NoError, data.take(ADDRESSES_MAX).map(record).collect()));
        }
        if let Some(target) = self.pointers.get(&name) {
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
    use crate::plan::number_ports;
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
        by_project((domain, true), ports).remove("mine").unwrap()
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
        let found = |network: &NetworkState| {
            let numbers = number_ports(&Default::default(), &mut 3, &network.ports);
            let zones = Zones::of(&Plan::of(network, &numbers).unwrap());
            let answer = zones.get("p1").unwrap().answer(&ask("guest6.example.org.", RecordType::A)).unwrap();
            let answer = Message::from_vec(&answer).unwrap();
            (answer.metadata.response_code, answer.answers.len())
        };
        assert_eq!(found(&network), (ResponseCode::ServFail, 0));
        network.remote.locations = Some(Arc::default());
        assert_eq!(found(&network), (ResponseCode::NXDomain, 0));
        network.remote.locations = Some(Arc::new([(there.id, port_location(&there, 1))].into()));
        assert_eq!(found(&network), (ResponseCode::NoError, 1));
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
