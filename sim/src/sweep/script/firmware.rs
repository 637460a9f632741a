//! A server with a TPM, whose state must follow it.

use driver::FirmwareState;
use servers::firmware_state::FirmwareStateRecord;
use servers::{Flavor, Server};

use super::{cx, disks};
use crate::cell::Cell;

/// The flavor with a TPM.
pub(super) const FLAVOR: &str = "tpm";

pub(super) async fn create_flavor(cell: &Cell) {
    let extra_specs = [("hw:tpm_version".to_owned(), "2.0".to_owned())].into();
    let flavor = Flavor { extra_specs, ..Flavor::plain(FLAVOR, FLAVOR, 1, 512, 1) };
    let created = cell.ask(move |control| {
        Box::pin(async move { control.servers.create_flavor(&cx(&control, "req-flavor"), &flavor).await })
    });
    let _checked_at_the_end = created.await;
}

fn state(secret: &str) -> FirmwareState {
    FirmwareState { variables: b"boot order".to_vec(), tpm: secret.into() }
}

/// The guest stores a secret in its TPM.
pub(super) fn write(cell: &Cell, server: Option<Server>, secret: &str) {
    if let Some(Server { id, node: Some(node), .. }) = server {
        cell.machine.write_firmware_state(&node, id.guest(), state(secret));
    }
}

/// The secret that must survive.
pub(super) const SECRET: &str = "disk key";

/// Checks that the server has its secret, and that only its first start and that secret were written to the store.
pub(super) fn missed(cell: &Cell, server: &Server) -> Option<String> {
    let found = cell.machine.firmware_state(server.node.as_deref().unwrap_or_default(), server.id.guest());
    // Replaced disks have a copy in the recycle bin.
    let originals = disks::all::<FirmwareStateRecord>(cell).into_iter().filter(|record| record.origin.is_none());
    let versions: Vec<u64> = originals.map(|record| record.version).collect();
    (found != state(SECRET) || versions != [2])
        .then(|| format!("its TPM has {:?}, after {versions:?} writes", String::from_utf8_lossy(&found.tpm)))
}
