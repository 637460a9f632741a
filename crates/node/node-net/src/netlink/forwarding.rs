//! FDB entries: where frames for a MAC address are sent.

use std::net::SocketAddr;

use super::{APPEND, CREATE, Message, REPLACE, octets};
use crate::names::Mac;

const ADD: u16 = 28;
const DELETE: u16 = 29;
const ADDRESS: u16 = 1;
const MAC_ADDRESS: u16 = 2;
const PORT: u16 = 6;
/// Which FDB: the device's own, or its bridge's.
const OWN: u8 = 2;
const BRIDGE: u8 = 4;
/// Entry states: permanent, and static (does not age out).
const PERMANENT: u16 = 0x40 | 0x80;
const STATIC: u16 = 0x40 | 0x02;

/// The operation on an entry.
#[derive(Clone, Copy)]
pub(crate) enum Verb {
    /// Add it next to other entries for the same MAC address.
    Append,
    /// Replace the other entries.
    Replace,
    Delete,
}

/// A VXLAN device's entry: sends frames for `mac` to the endpoint `at`.
pub(crate) fn vxlan_entry(verb: Verb, device: u32, mac: Mac, at: SocketAddr) -> Message {
    entry(verb, device, (PERMANENT, OWN), mac).with(ADDRESS, &octets(at.ip())).with(PORT, &at.port().to_be_bytes())
}

/// A bridge's entry: sends frames for `mac` through this device.
pub(crate) fn bridge_entry(verb: Verb, device: u32, mac: Mac) -> Message {
    entry(verb, device, (STATIC, BRIDGE), mac)
}

fn entry(verb: Verb, device: u32, (state, table): (u16, u8), mac: Mac) -> Message {
    let (kind, flags) = match verb {
        Verb::Append => (ADD, CREATE | APPEND),
        Verb::Replace => (ADD, CREATE | REPLACE),
        Verb::Delete => (DELETE, 0),
    };
    let mut fixed = [0; 12];
    fixed[0] = u8::try_from(libc::AF_BRIDGE).expect("a family is a small number");
    fixed[4..8].copy_from_slice(&device.to_ne_bytes());
    fixed[8..10].copy_from_slice(&state.to_ne_bytes());
    fixed[10] = table;
    Message::new(kind, flags, &fixed).with(MAC_ADDRESS, &mac.0)
}
