//! DHCPv6 responses (RFC 8415): a pure function of the port, its network and the request.
//!
//! - **Settings**, meaning name servers: some systems read them from nothing else. Every guest of a network gets the
//!   same, unless the extra options of its port replace them.
//! - **Addresses** in subnets without SLAAC. As with IPv4, no lease state is stored: the port determines its addresses,
//!   so the same request always gets the same response, even after a restart.
//!
//! Not here: prefix delegation and temporary addresses.

use std::net::{IpAddr, Ipv6Addr};

use driver::{Dhcpv6Option, PortState};

use crate::names::Mac;
use crate::plan::Plan;

const SOLICIT: u8 = 1;
const ADVERTISE: u8 = 2;
const REQUEST: u8 = 3;
const CONFIRM: u8 = 4;
const RENEW: u8 = 5;
const REBIND: u8 = 6;
const REPLY: u8 = 7;
const RELEASE: u8 = 8;
const DECLINE: u8 = 9;
const INFORMATION_REQUEST: u8 = 11;

const CLIENT_ID: u16 = 1;
const SERVER_ID: u16 = 2;
const ASSOCIATION: u16 = 3;
const ADDRESS: u16 = 5;
const PREFERENCE: u16 = 7;
const STATUS: u16 = 13;
const NAME_SERVERS: u16 = 23;
const REFRESH_TIME: u16 = 32;

const SUCCESS: u16 = 0;
const NO_ADDRESS: u16 = 2;
const NOT_ON_LINK: u16 = 4;

/// The information refresh time.
const REFRESH_SECONDS: u32 = 86_400;
/// The lease time. Long, because an address never changes while the port exists.
const LEASE_SECONDS: u32 = 86_400;
/// The maximum number of identity associations answered per request. One per NIC is usual, and a port has one NIC.
const ASSOCIATIONS_MAX: usize = 4;

/// The addresses of a port that DHCPv6 assigns.
pub(crate) fn leased(plan: &Plan<'_>, port: &PortState) -> Vec<Ipv6Addr> {
    let is_leased = |address: &Ipv6Addr| {
        plan.spec.subnets.iter().any(|subnet| subnet.leased && subnet.cidr.contains(&IpAddr::V6(*address)))
    };
    port.addresses.iter().filter_map(|address| v6(address.addr())).filter(is_leased).collect()
}

fn v6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V6(address) => Some(address),
        IpAddr::V4(_) => None,
    }
}

/// The settings for all guests of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    server: Vec<u8>,
    dns: Vec<Ipv6Addr>,
}

impl Settings {
    /// `None`: no subnet of the network uses DHCPv6.
    pub(crate) fn of(plan: &Plan<'_>) -> Option<Settings> {
        let uses_dhcpv6 = |subnet: &&driver::Subnet| subnet.dhcpv6 || subnet.managed || subnet.leased;
        let subnets: Vec<_> = plan.spec.subnets.iter().filter(uses_dhcpv6).collect();
        let dns = subnets.iter().flat_map(|subnet| &subnet.dns).filter_map(|server| v6(*server));
        (!subnets.is_empty()).then(|| Settings { server: identity(plan.bridge_mac), dns: dns.collect() })
    }

    /// The response to a request from the port with the DHCPv6 addresses `own` and the options `extra`; `None`: no
    /// response.
    pub(crate) fn answer(&self, own: &[Ipv6Addr], extra: &[Dhcpv6Option], request: &[u8]) -> Option<Vec<u8>> {
        let request = ClientMessage::parse(request)?;
        let is_for_us = request.server.map(|server| server == self.server);
        if is_for_us == Some(false) {
            return None;
        }
        if request.kind == INFORMATION_REQUEST {
            let mut answer = self.begin(REPLY, &request, extra);
            let (usual, chosen) = (REFRESH_SECONDS.to_be_bytes(), extra.iter().find(|it| it.code == REFRESH_TIME));
            put(&mut answer, REFRESH_TIME, chosen.map_or(usual.as_slice(), |option| option.value.as_slice()));
            return Some(answer);
        }
        // A client without an address from this server must use another server.
        let is_servable = request.client.is_some() && !own.is_empty();
        match (request.kind, is_for_us) {
            _ if !is_servable => None,
            (SOLICIT, None) => {
                let mut answer = self.begin(ADVERTISE, &request, extra);
                // The highest preference: the client need not wait for other servers.
                put(&mut answer, PREFERENCE, &[255]);
                request.add_addresses(own, &mut answer);
                Some(answer)
            }
            (REQUEST | RENEW, Some(_)) | (REBIND, None) => {
                let mut answer = self.begin(REPLY, &request, extra);
                request.add_addresses(own, &mut answer);
                Some(answer)
            }
            (CONFIRM, None) => {
                let requested: Vec<Ipv6Addr> =
                    request.associations.iter().flat_map(|(_, requested)| requested).copied().collect();
                let right = requested.iter().all(|address| own.contains(address));
                (!requested.is_empty()).then(|| self.status_reply(&request, if right { SUCCESS } else { NOT_ON_LINK }))
            }
            // There is nothing to release, and a guest that declines its address is offered the same one again.
            (RELEASE | DECLINE, Some(_)) => Some(self.status_reply(&request, SUCCESS)),
            _ => None,
        }
    }

    fn status_reply(&self, request: &ClientMessage<'_>, status: u16) -> Vec<u8> {
        let mut answer = self.begin(REPLY, request, &[]);
        put(&mut answer, STATUS, &status.to_be_bytes());
        answer
    }

    /// The part common to all responses.
    fn begin(&self, kind: u8, request: &ClientMessage<'_>, extra: &[Dhcpv6Option]) -> Vec<u8> {
        let [a, b, c] = request.transaction;
        let mut answer = vec![kind, a, b, c];
        put(&mut answer, SERVER_ID, &self.server);
        request.client.into_iter().for_each(|client| put(&mut answer, CLIENT_ID, client));
        let dns: Vec<u8> = self.dns.iter().flat_map(Ipv6Addr::octets).collect();
        if !dns.is_empty() && extra.iter().all(|option| option.code != NAME_SERVERS) {
            put(&mut answer, NAME_SERVERS, &dns);
        }
        // The refresh time is valid only in the reply to an information request.
        for option in extra.iter().filter(|option| option.code != REFRESH_TIME) {
            put(&mut answer, option.code, &option.value);
        }
        answer
    }
}

/// A guest's request.
struct ClientMessage<'q> {
    kind: u8,
    transaction: [u8; 3],
    client: Option<&'q [u8]>,
    server: Option<&'q [u8]>,
    /// Its identity associations: each IAID with the addresses that the guest has or requests.
    associations: Vec<([u8; 4], Vec<Ipv6Addr>)>,
}

impl<'q> ClientMessage<'q> {
    fn parse(message: &'q [u8]) -> Option<ClientMessage<'q>> {
        let [kind, a, b, c, rest @ ..] = message else { return None };
        let (mut client, mut server, mut associations) = (None, None, Vec::new());
        for (code, value) in options(rest)? {
            match code {
                CLIENT_ID => client = Some(value),
                SERVER_ID => server = Some(value),
                ASSOCIATION if associations.len() < ASSOCIATIONS_MAX => {
                    let (id, tail) = value.split_first_chunk::<4>()?;
                    // T1 and T2 precede the addresses.
                    let requested = options(tail.get(8..)?)?;
                    let requested = requested.into_iter().filter(|(code, _)| *code == ADDRESS);
                    let address =
                        |(_, value): (u16, &[u8])| value.first_chunk::<16>().map(|octets| Ipv6Addr::from(*octets));
                    associations.push((*id, requested.map(address).collect::<Option<_>>()?));
                }
                _ => {}
            }
        }
        Some(ClientMessage { kind: *kind, transaction: [*a, *b, *c], client, server, associations })
    }

    /// Adds the port's addresses to a response, in the first association; the others get none. Addresses that the guest
    /// has but the port does not expire at once.
    fn add_addresses(&self, own: &[Ipv6Addr], answer: &mut Vec<u8>) {
        for (position, (id, requested)) in self.associations.iter().enumerate() {
            let own = if position == 0 { own } else { &[] };
            let [renew, rebind] = [LEASE_SECONDS / 2, LEASE_SECONDS / 8 * 7].map(u32::to_be_bytes);
            let mut value = [&id[..], &renew, &rebind].concat();
            let gone = requested.iter().filter(|address| !own.contains(address)).map(|address| (address, 0));
            for (address, lifetime) in own.iter().map(|address| (address, LEASE_SECONDS)).chain(gone) {
                let lifetime = lifetime.to_be_bytes();
                put(&mut value, ADDRESS, &[&address.octets()[..], &lifetime, &lifetime].concat());
            }
            if own.is_empty() {
                put(&mut value, STATUS, &NO_ADDRESS.to_be_bytes());
            }
            put(answer, ASSOCIATION, &value);
        }
    }
}

/// The options of a message or of an option, in order; `None`: one is truncated.
fn options(mut rest: &[u8]) -> Option<Vec<(u16, &[u8])>> {
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (head, tail) = rest.split_first_chunk::<4>()?;
        let (code, length) = (u16::from_be_bytes([head[0], head[1]]), u16::from_be_bytes([head[2], head[3]]));
        let (value, tail) = tail.split_at_checked(usize::from(length))?;
        found.push((code, value));
        rest = tail;
    }
    Some(found)
}

/// The server's DUID, derived from a MAC address.
fn identity(mac: Mac) -> Vec<u8> {
    [&[0, 3, 0, 1][..], &mac.0].concat()
}

fn put(out: &mut Vec<u8>, code: u16, value: &[u8]) {
    let length = u16::try_from(value.len()).expect("options are short, or came in one of this size");
    out.extend_from_slice(&code.to_be_bytes());
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(value);
}

#[cfg(test)]
mod tests;
