//! A node's view of its peers, for networks that span several nodes.

mod description;
mod peers;
mod record;
mod table;
#[cfg(test)]
mod tests;

pub use description::Underlay;
pub use peers::{PeerDifference, Peers};
pub use record::{NodeAddress, Peer, PeerRecord, SIMULATED_ADDRESS, Tunnel, decode_peers, encode_peers, write_peer};
pub use table::{PeerChanges, PeerTable};
