//! Passes the configuration keys `migration.*` to the driver of a node.

use std::sync::Arc;

use agent::Journal;
use config::{Networks, Settings, keys};
use driver_qemu::{MigrationNetwork, MigrationSettings, QemuDriver};
use proto::release::Format;

/// The previous release ignores the choices of a destination, so a destination makes them only from format 3 on.
pub fn follow(settings: &Arc<Settings>, journal: &Journal, driver: &QemuDriver) {
    let (settings, logged) = (Arc::clone(settings), journal.format());
    driver.follow_migration_settings(move || MigrationSettings {
        can_negotiate: settings.format().max(*logged.borrow()) >= Format::new(3),
        auto_converge: settings.get(&keys::MIGRATION_AUTO_CONVERGE),
        bandwidth_mib: settings.get(&keys::MIGRATION_BANDWIDTH),
        channels: u16::try_from(settings.get(&keys::MIGRATION_CHANNELS)).unwrap_or(1),
        downtime_max: settings.get(&keys::MIGRATION_DOWNTIME_MAX),
        network: network(settings.get(&keys::MIGRATION_NETWORK)),
        timeout: settings.get(&keys::MIGRATION_TIMEOUT),
        forces_at_timeout: settings.get(&keys::MIGRATION_TIMEOUT_ACTION) == "force",
    });
}

/// An entry with a port matches no address, so a migration is refused with the entry in its error.
fn network(networks: Networks) -> Option<MigrationNetwork> {
    if networks == Networks::default() {
        return None;
    }
    Some(MigrationNetwork { text: networks.to_string(), contains: Arc::new(move |address| networks.has(address, 0)) })
}
