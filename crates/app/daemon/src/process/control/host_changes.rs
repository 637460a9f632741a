//! Creates a file whenever the record of a host changes. The package's path unit then runs `mainstay host save`, which fetches
//! the shared files that another host has changed.

use members::host::Host;
use store::{CompleteView, Record};
use world::World;

const FILE_VARIABLE: &str = "MAINSTAY_HOSTS_CHANGED_FILE";

pub(super) fn announce(world: &World, view: &CompleteView) {
    let Some(file) = std::env::var_os(FILE_VARIABLE) else { return };
    let view = view.clone();
    world.spawn("changes of hosts", async move {
        let mut seen = view.revision();
        loop {
            // Also at the start, for the changes that this host has missed.
            if let Err(error) = std::fs::write(&file, "") {
                tracing::warn!(%error, "cannot announce a change of the hosts' settings");
            }
            seen = view.changed(&[Host::TABLE], seen).await;
        }
    });
}
