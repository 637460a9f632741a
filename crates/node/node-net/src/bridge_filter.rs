//! Finds the host's bridges whose frames its firewall drops.
//!
//! While `br_netfilter` is enabled on the host, as Docker does, bridged packets pass its forward chains. A probe from the host
//! would not, so the rules are read instead: a chain that drops by default needs a rule that accepts the bridge.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::Watcher;
use parking_lot::Mutex;
use world::World;

use crate::bridges::HostDevices;
use crate::error::NetError;
use crate::programs;
use crate::sys::off_thread;

const SETTING: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
/// The setting announces no change.
const INTERVAL: Duration = Duration::from_secs(15);

/// The names of such bridges.
pub(crate) type FilteredBridges = Arc<Mutex<BTreeSet<String>>>;

/// Updates `filtered`, and notifies `watcher` of changes, until `devices` is dropped.
pub(crate) async fn watch(
    world: World,
    devices: Weak<Mutex<HostDevices>>,
    filtered: FilteredBridges,
    watcher: Weak<dyn Watcher>,
) {
    while let Some(bridges) = devices.upgrade().map(|devices| devices.lock().forwarding.clone()) {
        let found = match bridges.is_empty() {
            true => Ok(bridges),
            false => off_thread("read the host's firewall", move || find_filtered(bridges)).await,
        };
        match found {
            Ok(found) if found == *filtered.lock() => {}
            Ok(found) => {
                *filtered.lock() = found;
                watcher.upgrade().iter().for_each(|watcher| watcher.changed());
            }
            Err(error) => tracing::debug!(%error, "cannot read the host's firewall"),
        }
        world.sleep(INTERVAL).await;
    }
}

/// Those of `bridges` that are filtered.
pub(crate) fn find_filtered(mut bridges: BTreeSet<String>) -> Result<BTreeSet<String>, NetError> {
    if !std::fs::read_to_string(SETTING).is_ok_and(|value| value.trim() == "1") {
        return Ok(BTreeSet::new());
    }
    let ruleset = programs::run(None, "nft", &["--terse", "list", "ruleset"], "")?;
    bridges.retain(|bridge| drops(&ruleset, bridge));
    Ok(bridges)
}

fn drops(ruleset: &str, bridge: &str) -> bool {
    let names_bridge = |rule: &str| {
        let mut quoted = rule.split('"').skip(1).step_by(2);
        quoted.any(|name| name == bridge || name.strip_suffix('*').is_some_and(|prefix| bridge.starts_with(prefix)))
    };
    let accepts = |rule: &str| rule.contains("accept") && (names_bridge(rule) || rule.contains("physdev"));
    let has_closed_chain =
        |table: &&str| table.lines().any(|it| it.contains("hook forward") && it.contains("policy drop"));
    // Each table decides on its own. Docker closes only that of IPv4.
    let tables = ruleset.split("\ntable ").map(|table| table.trim_start_matches("table "));
    let of_ipv4 = tables.filter(|table| table.starts_with("ip ") || table.starts_with("inet "));
    of_ipv4.filter(has_closed_chain).any(|table| !table.lines().any(accepts))
}
