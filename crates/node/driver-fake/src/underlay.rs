//! The simulated underlay addresses and WireGuard keys of nodes.
//!
//! The addresses are from the range for documentation, and the cell gives them only to other simulated nodes.

use std::net::{Ipv6Addr, SocketAddr};

use driver::underlay::{NodeAddress, SIMULATED_ADDRESS};

const DOCUMENTATION_PREFIX: [u8; 4] = [0x20, 0x01, 0x0d, 0xb8];
const VXLAN_PORT: u16 = 4789;

/// The fact with the address and key of `node`. Like a real host, it has another key after each boot.
pub(crate) fn fact(node: &str, boot: &str) -> (String, String) {
    let mut octets = [0; 16];
    octets[..4].copy_from_slice(&DOCUMENTATION_PREFIX);
    octets[4..].copy_from_slice(&digest(node)[..12]);
    let endpoint = SocketAddr::from((Ipv6Addr::from(octets), VXLAN_PORT));
    (SIMULATED_ADDRESS.to_owned(), NodeAddress::simulated_fact(endpoint, &digest(&format!("{node} {boot}"))))
}

fn digest(text: &str) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref());
    bytes
}
