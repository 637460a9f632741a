//! One node as a peer of others: its address and key, and their packed form (`LocationUpdate.peers`).
//!
//! A record does not depend on its receiver or on the cell's encryption setting, so the nodes of a process share it.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

use crate::message::{Result, decode_error};

/// The node fact of a simulated driver's address and key.
pub const SIMULATED_ADDRESS: &str = "simulated_underlay";

const HAS_IPV4: u8 = 1;
const HAS_IPV6: u8 = 2;
const HAS_KEY: u8 = 4;
const IS_SIMULATED: u8 = 8;
/// Longer names are cut. No certificate has one.
const NAME_BYTES_MAX: usize = 4096;

/// The endpoints of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its VXLAN endpoint.
    pub vxlan_endpoint: SocketAddr,
    /// The WireGuard tunnel to it, if VXLAN traffic is encrypted.
    pub tunnel: Option<Tunnel>,
}

/// A WireGuard tunnel to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The node's public key, in WireGuard's format.
    pub key: String,
    /// Its WireGuard endpoint.
    pub endpoint: SocketAddr,
}

/// A node's address on the underlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its unencrypted VXLAN endpoint. WireGuard uses the adjacent port.
    pub endpoint: SocketAddr,
    /// Its public WireGuard key.
    pub key: Option<[u8; 32]>,
    /// Whether its driver is simulated. A real node never uses such an address.
    pub is_simulated: bool,
}

impl NodeAddress {
    /// Decodes a key in WireGuard's format.
    pub fn parse_key(text: &str) -> Option<[u8; 32]> {
        BASE64_STANDARD.decode(text).ok()?.try_into().ok()
    }

    /// The value of the fact [`SIMULATED_ADDRESS`].
    pub fn simulated_fact(endpoint: SocketAddr, key: &[u8; 32]) -> String {
        format!("{endpoint} {}", BASE64_STANDARD.encode(key))
    }

    /// Decodes the fact [`SIMULATED_ADDRESS`].
    pub fn from_simulated_fact(fact: &str) -> Option<NodeAddress> {
        let (endpoint, key) = fact.split_once(' ')?;
        Some(NodeAddress { endpoint: endpoint.parse().ok()?, key: NodeAddress::parse_key(key), is_simulated: true })
    }

    /// The node's endpoints; `None`: encryption needs a key that it lacks. The address inside the tunnel is unique because
    /// it derives from the key.
    pub fn peer(&self, is_encrypted: bool) -> Option<Peer> {
        if !is_encrypted {
            return Some(Peer { vxlan_endpoint: self.endpoint, tunnel: None });
        }
        let key = self.key?;
        let mut octets: [u8; 16] = *key.first_chunk()?;
        octets[0] = 0xfd;
        let vxlan_endpoint = SocketAddr::new(IpAddr::V6(Ipv6Addr::from(octets)), self.endpoint.port());
        let endpoint = SocketAddr::new(self.endpoint.ip(), self.endpoint.port() ^ 1);
        Some(Peer { vxlan_endpoint, tunnel: Some(Tunnel { key: BASE64_STANDARD.encode(key), endpoint }) })
    }
}

/// Appends the packed record of the node `name`, whose address is current as of `revision`.
pub fn write_peer(name: &str, revision: u64, address: Option<&NodeAddress>, into: &mut Vec<u8>) {
    let mut rest = revision.to_be_bytes().to_vec();
    match address {
        None => rest.push(0),
        Some(NodeAddress { endpoint, key, is_simulated }) => {
            let (version, octets) = match endpoint.ip() {
                IpAddr::V4(address) => (HAS_IPV4, address.octets().to_vec()),
                IpAddr::V6(address) => (HAS_IPV6, address.octets().to_vec()),
            };
            let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
            rest.push(version | flag(HAS_KEY, key.is_some()) | flag(IS_SIMULATED, *is_simulated));
            rest.extend(octets);
            rest.extend(endpoint.port().to_be_bytes());
            rest.extend(key.iter().flatten());
        }
    }
    rest.extend(name.bytes().take(NAME_BYTES_MAX));
    write_with_length(&rest, into);
}

fn write_with_length(rest: &[u8], into: &mut Vec<u8>) {
    into.extend(u16::try_from(rest.len()).unwrap_or(u16::MAX).to_be_bytes());
    into.extend_from_slice(rest);
}

/// Decodes packed records.
///
/// # Errors
/// If a record is truncated, or its name is not UTF-8.
pub fn decode_peers(mut packed: &[u8]) -> Result<Vec<PeerRecord>> {
    let invalid = || decode_error("a malformed peer");
    let mut records = Vec::new();
    while !packed.is_empty() {
        let length = u16::from_be_bytes(take(&mut packed).ok_or_else(invalid)?);
        let (record, rest) = packed.split_at_checked(length.into()).ok_or_else(invalid)?;
        records.push(POOL.lock().unwrap_or_else(PoisonError::into_inner).record(record).ok_or_else(invalid)?);
        packed = rest;
    }
    Ok(records)
}

/// Encodes records that [`decode_peers`] has returned.
pub fn encode_peers<'a>(records: impl IntoIterator<Item = &'a PeerRecord>) -> Bytes {
    let mut packed = Vec::new();
    for bytes in records.into_iter().filter_map(|record| record.0.packed.as_deref()) {
        write_with_length(bytes, &mut packed);
    }
    packed.into()
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// A node's name and endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRecord(pub(super) Arc<Content>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Content {
    name: Arc<str>,
    pub(super) hash: u32,
    /// Orders the records of one node; 0 if it was not packed.
    pub(super) revision: u64,
    pub(super) is_simulated: bool,
    pub(super) plain: Option<Peer>,
    pub(super) encrypted: Option<Peer>,
    /// Its packed form, without the length; `None`: it is from a list of format 2, or only a name.
    pub(super) packed: Option<Arc<[u8]>>,
}

impl PeerRecord {
    /// The node's name.
    pub fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    /// A record that is valid only for the encryption setting that `peer` was made for.
    pub(super) fn listed(name: &str, peer: Option<Peer>) -> PeerRecord {
        let is_encrypted = peer.as_ref().is_some_and(|peer| peer.tunnel.is_some());
        let (plain, encrypted) = if is_encrypted { (None, peer) } else { (peer, None) };
        let (hash, name) = (hash_of(name), name.into());
        PeerRecord(Arc::new(Content { name, hash, revision: 0, is_simulated: false, plain, encrypted, packed: None }))
    }
}

/// FNV-1a, which is the same in every process, so the order of peers is too.
pub(super) fn hash_of(name: &str) -> u32 {
    name.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

fn decode(packed: &Arc<[u8]>) -> Option<Content> {
    let mut rest: &[u8] = packed;
    let revision = u64::from_be_bytes(take(&mut rest)?);
    let [flags] = take::<1>(&mut rest)?;
    let ip = match flags & (HAS_IPV4 | HAS_IPV6) {
        0 => None,
        HAS_IPV4 => Some(IpAddr::from(take::<4>(&mut rest)?)),
        HAS_IPV6 => Some(IpAddr::from(take::<16>(&mut rest)?)),
        _ => return None,
    };
    let endpoint = match ip {
        Some(ip) => Some(SocketAddr::new(ip, u16::from_be_bytes(take(&mut rest)?))),
        None => None,
    };
    let key = if flags & HAS_KEY == 0 { None } else { Some(take::<32>(&mut rest)?) };
    let is_simulated = flags & IS_SIMULATED != 0;
    let address = endpoint.map(|endpoint| NodeAddress { endpoint, key, is_simulated });
    let name = std::str::from_utf8(rest).ok()?;
    Some(Content {
        name: name.into(),
        hash: hash_of(name),
        revision,
        is_simulated,
        plain: address.and_then(|address| address.peer(false)),
        encrypted: address.and_then(|address| address.peer(true)),
        packed: Some(Arc::clone(packed)),
    })
}

/// The records in use. A node receives each peer once for every network that they share, and decodes it only once.
static POOL: LazyLock<Mutex<Pool>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Pool {
    records: HashMap<Arc<[u8]>, Weak<Content>>,
    /// The size at which unused records are removed next.
    limit: usize,
}

impl Pool {
    fn record(&mut self, packed: &[u8]) -> Option<PeerRecord> {
        if let Some(known) = self.records.get(packed).and_then(Weak::upgrade) {
            return Some(PeerRecord(known));
        }
        if self.records.len() >= self.limit {
            self.records.retain(|_, record| record.strong_count() > 0);
            self.limit = 2 * self.records.len() + 64;
        }
        let packed: Arc<[u8]> = packed.into();
        let content = Arc::new(decode(&packed)?);
        self.records.insert(packed, Arc::downgrade(&content));
        Some(PeerRecord(content))
    }
}
