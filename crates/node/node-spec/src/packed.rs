//! The packed forms of port locations and group members (`proto/mainstay/agent/v1/updates.proto`). Reading a port
//! allocates nothing, since every node of a network reads every port.

use std::net::IpAddr;

use ipnet::IpNet;
use proto::agent::v1 as message;
use world::ids::uuid::Uuid;

use crate::ids::{NetworkId, PortId};
use crate::message::{Result, bytes, decode_error};

/// A list of addresses, each a byte with its length followed by its octets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackedAddresses<'a>(&'a [u8]);

impl<'a> PackedAddresses<'a> {
    /// Validates the output of [`pack_addresses`].
    pub fn new(packed: &'a [u8]) -> Result<PackedAddresses<'a>> {
        let mut rest = packed;
        while !rest.is_empty() {
            next_address(&mut rest).ok_or_else(|| decode_error("a malformed address of a port"))?;
        }
        Ok(PackedAddresses(packed))
    }

    /// The addresses.
    pub fn iter(self) -> impl Iterator<Item = IpAddr> + use<'a> {
        let mut rest = self.0;
        std::iter::from_fn(move || next_address(&mut rest))
    }

    /// The packed form.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

/// Appends the packed form of `addresses`.
pub fn pack_addresses(addresses: impl IntoIterator<Item = IpAddr>, into: &mut Vec<u8>) {
    for address in addresses {
        match address {
            IpAddr::V4(address) => into.extend([4].into_iter().chain(address.octets())),
            IpAddr::V6(address) => into.extend([16].into_iter().chain(address.octets())),
        }
    }
}

fn next_address(rest: &mut &[u8]) -> Option<IpAddr> {
    match take::<1>(rest)? {
        [4] => take::<4>(rest).map(IpAddr::from),
        [16] => take::<16>(rest).map(IpAddr::from),
        _ => None,
    }
}

/// A port in a location update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedPort<'a> {
    /// The port.
    pub port: PortId,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// The position of its node in the update's names.
    pub node: usize,
    /// The position of its project.
    pub project: usize,
    /// The position of the domain of its host name; an empty name stands for the network's domain.
    pub domain: usize,
    /// Its addresses.
    pub addresses: PackedAddresses<'a>,
    /// The host name assigned to its guest.
    pub host_name: &'a str,
}

/// The ports of an update, with valid positions. The iteration ends after an error.
pub fn ports(update: &message::LocationUpdate) -> impl Iterator<Item = Result<PackedPort<'_>>> {
    let (mut rest, names): (&[u8], usize) = (&update.ports, update.names.len());
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let port = next_port(&mut rest, names);
        if port.is_none() {
            rest = &[];
        }
        Some(port.ok_or_else(|| decode_error("a malformed port location")))
    })
}

fn next_port<'a>(rest: &mut &'a [u8], names: usize) -> Option<PackedPort<'a>> {
    let (port, mac) = (PortId::from_uuid(Uuid::from_bytes(take(rest)?)), take(rest)?);
    let mut position = || take_varint(rest).filter(|position| *position < names);
    let (node, project, domain) = (position()?, position()?, position()?);
    let (addresses, host_name) = (take_varint(rest)?, take_varint(rest)?);
    let addresses = PackedAddresses::new(rest.split_off(..addresses)?).ok()?;
    let host_name = std::str::from_utf8(rest.split_off(..host_name)?).ok()?;
    Some(PackedPort { port, mac, node, project, domain, addresses, host_name })
}

/// The removed ports of an update.
pub fn removed(update: &message::LocationUpdate) -> Result<impl Iterator<Item = PortId>> {
    let (ids, rest) = update.removed.as_chunks::<16>();
    if !rest.is_empty() {
        return Err(decode_error("removed ports that are not valid ids"));
    }
    Ok(ids.iter().map(|id| PortId::from_uuid(Uuid::from_bytes(*id))))
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, after) = rest.split_first_chunk::<N>()?;
    *rest = after;
    Some(*first)
}

/// Reads a varint of at most four bytes.
pub(crate) fn take_varint(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let [byte] = take(rest)?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

pub(crate) fn put_varint(mut value: usize, into: &mut Vec<u8>) {
    while value >= 0x80 {
        into.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    into.push(value.to_le_bytes()[0]);
}

/// Reads the output of [`put_with_length`].
pub(crate) fn take_with_length<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_varint(rest)?;
    rest.split_off(..length)
}

/// Appends a length and `bytes`, which are part of a message and thus shorter than 256 MiB.
pub(crate) fn put_with_length(bytes: &[u8], into: &mut Vec<u8>) {
    put_varint(bytes.len(), into);
    into.extend_from_slice(bytes);
}

/// Builds a location update. Ports must be added in the order of their ids.
#[derive(Debug, Default)]
pub struct LocationWriter {
    names: Vec<String>,
    ports: Vec<u8>,
    removed: Vec<u8>,
}

impl LocationWriter {
    /// Appends a name and returns its position. The caller reuses the position for further ports.
    pub fn name(&mut self, name: &str) -> usize {
        self.names.push(name.to_owned());
        self.names.len() - 1
    }

    /// Adds a bound port.
    pub fn push(&mut self, port: &PackedPort<'_>) {
        self.ports.extend_from_slice(port.port.as_uuid().as_bytes());
        self.ports.extend_from_slice(&port.mac);
        for value in [port.node, port.project, port.domain, port.addresses.0.len(), port.host_name.len()] {
            put_varint(value, &mut self.ports);
        }
        self.ports.extend_from_slice(port.addresses.0);
        self.ports.extend_from_slice(port.host_name.as_bytes());
    }

    /// Adds a port that is no longer bound.
    pub fn remove(&mut self, port: PortId) {
        self.removed.extend_from_slice(port.as_uuid().as_bytes());
    }

    /// The update, without peers and routers.
    pub fn finish(self, network: NetworkId, since: u64, revision: u64) -> message::LocationUpdate {
        message::LocationUpdate {
            network: bytes(network.as_uuid()),
            since,
            revision,
            names: self.names,
            ports: self.ports.into(),
            removed: self.removed.into(),
            ..message::LocationUpdate::default()
        }
    }
}

/// Packs group members.
pub fn address_set(members: impl IntoIterator<Item = IpNet>) -> message::AddressSet {
    let (mut hosts_v4, mut hosts_v6, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
    for member in members {
        match member {
            IpNet::V4(net) if net.prefix_len() == 32 => hosts_v4.extend(net.addr().octets()),
            IpNet::V6(net) if net.prefix_len() == 128 => hosts_v6.extend(net.addr().octets()),
            IpNet::V4(_) | IpNet::V6(_) => ranges.push(member.to_string()),
        }
    }
    message::AddressSet { hosts_v4: hosts_v4.into(), hosts_v6: hosts_v6.into(), ranges }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port_id(number: u128) -> PortId {
        PortId::from_uuid(Uuid::from_u128(number))
    }

    #[test]
    fn ports_survive_packing_and_damage_is_refused() {
        let own: [IpAddr; 2] = ["fd00::5", "10.0.0.5"].map(|text| text.parse().unwrap());
        let (mut packed, mut writer) = (Vec::new(), LocationWriter::default());
        pack_addresses(own, &mut packed);
        let node = (0..300).map(|number| writer.name(&format!("n{number}"))).max().unwrap();
        let (addresses, host_name) = (PackedAddresses::new(&packed).unwrap(), &*"h".repeat(200));
        let port = PackedPort { port: port_id(1), mac: [2; 6], node, project: 0, domain: 1, addresses, host_name };
        writer.push(&port);
        writer.remove(port_id(2));
        let update = writer.finish(NetworkId::from_uuid(Uuid::nil()), 3, 4);
        assert_eq!(ports(&update).collect::<Vec<_>>(), [Ok(port)]);
        assert_eq!(addresses.iter().collect::<Vec<_>>(), own);
        assert_eq!(removed(&update).unwrap().collect::<Vec<_>>(), [port_id(2)]);

        let is_refused = |update: message::LocationUpdate| ports(&update).map(|port| port.is_err()).eq([true]);
        for length in 1..update.ports.len() {
            assert!(is_refused(message::LocationUpdate { ports: update.ports.slice(..length), ..update.clone() }));
        }
        assert!(is_refused(message::LocationUpdate { names: vec![String::new(); node], ..update }));
    }

    #[test]
    fn members_survive_packing() {
        let members: [IpNet; 3] = ["10.0.0.5/32", "fd00::5/128", "10.1.0.0/16"].map(|text| text.parse().unwrap());
        let decoded = crate::MemberSet::try_from(&address_set(members)).unwrap();
        assert_eq!(decoded.iter().collect::<Vec<_>>(), members);
        assert_eq!(message::AddressSet::from(&decoded), address_set(members));
    }
}
