//! Changes the medium of a CD drive through QMP. Each call may be repeated.

use serde_json::Value;

use crate::commands::{BlockdevCloseTray, BlockdevInsertMedium, Eject, QomSet, Yank};
use crate::drive::Drive;
use crate::error::{Context, Result};
use crate::running::Running;

/// A CD drive of a running guest.
#[derive(Clone, Copy)]
pub struct Tray<'a> {
    /// The guest.
    pub running: &'a Running,
    /// The device id of the drive.
    pub id: &'a str,
}

impl Tray<'_> {
    /// Removes the medium, even if the guest OS has locked the tray. The tray stays open.
    pub async fn eject(self) -> Result<()> {
        self.running.execute(Eject { id: self.id, force: true }).await.map(drop).context("cannot eject the CD")
    }

    /// The same without waiting for the node that exports the medium, which may be unreachable.
    pub async fn force_eject(self, medium: Drive) -> Result<()> {
        let _only_nbd_has_a_connection = self.running.execute(Yank::block_node(&medium.file())).await;
        self.eject().await
    }

    /// Inserts a volume that QEMU has opened into the empty drive.
    pub async fn insert(self, medium: Drive) -> Result<()> {
        // The guest may have closed the empty tray.
        self.eject().await?;
        let inserted = self.running.execute(BlockdevInsertMedium { id: self.id, node_name: &medium.top() }).await;
        inserted.context("cannot insert the CD")?;
        self.close().await
    }

    /// Closes the tray, which reports the new medium to the guest.
    pub async fn close(self) -> Result<()> {
        self.running.execute(BlockdevCloseTray { id: self.id }).await.map(drop).context("cannot insert the CD")
    }
}

/// Connects a hot-plugged `usb-bot` to its port. QEMU leaves it disconnected, so that it can get its drive first.
pub async fn connect_usb_adapter(running: &Running, id: &str) -> Result<()> {
    let connected = running.execute(QomSet { path: id, property: "attached", value: Value::Bool(true) }).await;
    connected.map(drop).context("cannot plug in the CD drive")
}
