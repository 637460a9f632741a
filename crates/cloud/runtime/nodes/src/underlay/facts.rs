//! The node facts and the setting that determine connectivity.

use config::{Settings, keys};

/// The node facts for its public key, and for the reason that it has none.
pub(super) const KEY: &str = "wireguard";
pub(super) const NO_KEY: &str = "wireguard_missing";
/// The node facts for its host's bridges that are up (comma-separated), and for failed path probes to other nodes.
pub(super) const BRIDGES: &str = "bridges";
pub(super) const PATHS: &str = "paths";
/// The node fact for the bridges whose frames its host's firewall drops (comma-separated).
pub(super) const FILTERED_BRIDGES: &str = "filtered_bridges";

pub(super) fn is_encrypted(settings: &Settings) -> bool {
    settings.get(&keys::NETWORK_ENCRYPTION) != "off"
}
