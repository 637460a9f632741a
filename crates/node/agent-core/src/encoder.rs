//! Encodes log records. Those of every build are written without copying their content into a message first; the bytes
//! are those of the generated code.

use bytes::Bytes;
use driver::{PortState, VersionedState};
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint, encoded_len_varint};
use proto::agent::state::v1 as stored;
use proto::agent::v1 as wire;

use crate::codec::{encode_begun_without_ports, encode_entry};
use crate::entry::{ActionBegun, Entry};

/// Enough for the build of a server without user data.
const BUILD_BYTES_USUAL: usize = 4096;
/// The most bytes of a field's key and length.
const HEADER_BYTES_MAX: usize = 8;

/// Field numbers of [`stored::Record`].
const RECORD_NODE: u32 = 1;
const RECORD_BEGUN: u32 = 5;
const RECORD_PORT: u32 = 18;
const RECORD_SIGNED_COMMAND: u32 = 22;
/// A field number of [`stored::ActionBegun`].
const BEGUN_PORT: u32 = 21;

/// Encodes `entry` of the node `node`.
pub fn encode(node: &str, entry: &Entry) -> Bytes {
    if let Entry::Begun(begun) = entry {
        large_record(node, |into| put_nested(RECORD_BEGUN, into, |into| put_begun(begun, into)))
    } else if let Entry::Port(port) = entry {
        large_record(node, |into| put_nested(RECORD_PORT, into, |into| put_port(port, into)))
    } else {
        stored::Record { node: node.to_owned(), entry: Some(encode_entry(entry)) }.encode_to_vec().into()
    }
}

/// Encodes the [`Entry::SignedCommand`] that contains `signed`.
pub fn encode_signed_command(node: &str, signed: &impl Message) -> Bytes {
    let length = signed.encoded_len();
    let mut record = Vec::with_capacity(node.len() + length + 2 * HEADER_BYTES_MAX);
    put_bytes(RECORD_NODE, node.as_bytes(), &mut record);
    put_header(RECORD_SIGNED_COMMAND, length, &mut record);
    signed.encode_raw(&mut record);
    record.into()
}

fn large_record(node: &str, put_entry: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut record = Vec::with_capacity(BUILD_BYTES_USUAL);
    put_bytes(RECORD_NODE, node.as_bytes(), &mut record);
    put_entry(&mut record);
    // A copy without spare capacity, because the newest records stay in memory.
    Bytes::copy_from_slice(&record)
}

fn put_begun(begun: &ActionBegun, into: &mut Vec<u8>) {
    let mut before_ports = encode_begun_without_ports(begun);
    let after_ports = stored::ActionBegun {
        volumes: std::mem::take(&mut before_ports.volumes),
        pool: std::mem::take(&mut before_ports.pool),
        destroy_mode: std::mem::take(&mut before_ports.destroy_mode),
        reuse_disks: std::mem::take(&mut before_ports.reuse_disks),
        stay_stopped: std::mem::take(&mut before_ports.stay_stopped),
        ..stored::ActionBegun::default()
    };
    before_ports.encode_raw(into);
    for port in &begun.ports {
        put_nested(BEGUN_PORT, into, |into| put_port(port, into));
    }
    after_ports.encode_raw(into);
}

/// Writes the fields of a [`wire::PortState`].
fn put_port(port: &VersionedState<PortState>, into: &mut Vec<u8>) {
    let PortState {
        id,
        network,
        guest,
        mac,
        addresses,
        allowed_pairs,
        host_name,
        domain,
        project,
        secured,
        rules,
        stateless,
        metadata,
        dhcp_options,
        dhcpv6_options,
        floating,
        qos,
        trunk,
    } = &*port.value;
    if *stateless
        || !dhcpv6_options.is_empty()
        || !allowed_pairs.is_empty()
        || !dhcp_options.is_empty()
        || !floating.is_empty()
        || qos.is_some()
        || trunk.is_some()
    {
        return wire::PortState::from(port).encode_raw(into);
    }
    put_bytes(1, id.as_uuid().as_bytes(), into);
    put_bytes(2, guest.as_uuid().as_bytes(), into);
    put_bytes(3, mac.as_bytes(), into);
    for address in addresses {
        put_bytes(4, address.to_string().as_bytes(), into);
    }
    put_bytes(6, host_name.as_bytes(), into);
    put_number(7, u64::from(*secured), into);
    for rule in rules {
        encoding::message::encode(8, &wire::Rule::from(rule), into);
    }
    for (path, content) in metadata.iter() {
        put_header(9, field_length(path.as_bytes()) + field_length(&content), into);
        put_bytes(1, path.as_bytes(), into);
        put_bytes(2, &content, into);
    }
    put_bytes(10, network.as_uuid().as_bytes(), into);
    put_number(11, port.revision, into);
    put_bytes(20, domain.as_bytes(), into);
    put_bytes(21, project.as_bytes(), into);
}

/// Writes a field with a message whose length is not known in advance.
fn put_nested(field: u32, into: &mut Vec<u8>, put_content: impl FnOnce(&mut Vec<u8>)) {
    encode_key(field, WireType::LengthDelimited, into);
    // Most lengths take two bytes.
    let start = into.len();
    into.extend_from_slice(&[0, 0]);
    put_content(into);
    let (length, mut prefix) = ((into.len() - start - 2) as u64, [0_u8; 10]);
    encode_varint(length, &mut prefix.as_mut_slice());
    into.splice(start..start + 2, prefix[..encoded_len_varint(length)].iter().copied());
}

fn put_header(field: u32, length: usize, into: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, into);
    encode_varint(length as u64, into);
}

/// Writes a field, unless it is empty.
fn put_bytes(field: u32, value: &[u8], into: &mut Vec<u8>) {
    if !value.is_empty() {
        put_header(field, value.len(), into);
        into.extend_from_slice(value);
    }
}

/// The length that [`put_bytes`] writes for a field number below 16.
fn field_length(value: &[u8]) -> usize {
    if value.is_empty() { 0 } else { 1 + encoded_len_varint(value.len() as u64) + value.len() }
}

/// Writes a field, unless it is 0.
fn put_number(field: u32, value: u64, into: &mut Vec<u8>) {
    if value != 0 {
        encoding::uint64::encode(field, &value, into);
    }
}
