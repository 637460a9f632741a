//! The NBD exports of a migration's destination, as the source's `qemu-img` reaches them.

use std::path::PathBuf;

use driver::{FailureCode, GuestId, OutgoingMigration};
use qemu::{Result, path_not_utf8, tls};

use super::connection::{CREDENTIALS, POLL_INTERVAL};
use crate::guest::guests::Guests;

/// The destination of a guest whose directory has the migration's key.
pub(super) struct Destination<'a> {
    pub(super) guests: &'a Guests,
    pub(super) guest: GuestId,
    pub(super) to: &'a OutgoingMigration,
}

impl Destination<'_> {
    /// The image options of an export.
    pub(super) fn export_options(&self, export: &str) -> String {
        let server = format!("server.type=inet,server.host={},server.port={}", self.to.host, self.to.ports.disks);
        format!("driver=nbd,{server},server.keep-alive=on,export={export},tls-creds={CREDENTIALS}")
    }

    /// Fails if the migration was aborted.
    pub(super) fn check_abort(&self) -> Result<()> {
        self.guests.outgoing.update(self.guest, |_| {}).map(drop)
    }

    /// Runs `qemu-img convert` with the key, unless the migration is aborted meanwhile. It may also read `backing`.
    pub(super) async fn convert(&self, arguments: &[&str], backing: Option<PathBuf>) -> Result<()> {
        let dir = self.guests.layout.guest(self.guest);
        let key = tls::credentials_in(CREDENTIALS, dir.path().to_str().ok_or_else(path_not_utf8)?);
        let arguments = [&["convert", "-q", "--object", &key], arguments].concat();
        let img = self.guests.storage.img.reading(backing);
        let mut tool = std::pin::pin!(img.image_tool("cannot send the guest's disks", &arguments, &[]));
        loop {
            match self.guests.world.timeout(POLL_INTERVAL, tool.as_mut()).await {
                Ok(ended) => return ended.map(drop).map_err(|error| error.with_code(FailureCode::TransferFailed)),
                Err(_) => self.check_abort()?,
            }
        }
    }
}
