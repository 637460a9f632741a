//! QMP sequences shared by all transfers of memory and disks, to another node or to a file.

use std::fs::File;
use std::net::TcpListener;

use driver::Power;

use crate::commands::{
    AddFd, BlockExportAdd, Capability, Cont, Getfd, MigrateSetCapabilities, MigrateSetParameters, NbdServerStart,
    ObjectAdd, ObjectDel, QueryFdsets, RemoveFd, SocketAddress, Stop,
};
use crate::monitor::CommandError;
use crate::running::Running;
use crate::tls;

/// The capabilities that any migration here may enable. A process retains them from its previous migration.
const CAPABILITIES: [&str; 4] = ["return-path", "pause-before-switchover", "auto-converge", "late-block-activate"];
/// QEMU's default limit is 128 MiB per second.
const BYTES_PER_SECOND_MAX: u64 = 1 << 40;

impl Running {
    /// Sets up the next migration, with exactly these capabilities.
    pub async fn set_for_migration(
        &self,
        on: &[&str],
        tls_creds: &str,
        downtime_limit: Option<u64>,
    ) -> Result<(), CommandError> {
        let capabilities = &CAPABILITIES.map(|capability| Capability { capability, state: on.contains(&capability) });
        self.execute(MigrateSetCapabilities { capabilities }).await?;
        self.execute(MigrateSetParameters { tls_creds, max_bandwidth: BYTES_PER_SECOND_MAX, downtime_limit })
            .await
            .map(drop)
    }

    /// Adds the key in this directory to QEMU as TLS credentials named `name`.
    pub async fn add_key(&self, name: &str, end: tls::End, keys: File) -> Result<(), CommandError> {
        let added = self.pass(AddFd { opaque: name }, keys).await?;
        self.execute(ObjectAdd(tls::credentials(name, end, added.fd))).await.map(drop)
    }

    /// Starts QEMU's NBD server on `listener`, passed as `fdname`, with these TLS credentials.
    pub async fn start_nbd_server(
        &self,
        listener: TcpListener,
        fdname: &str,
        tls_creds: &str,
    ) -> Result<(), CommandError> {
        self.pass(Getfd { fdname }, listener).await?;
        self.execute(NbdServerStart { addr: SocketAddress::Fd { str: fdname }, tls_creds }).await.map(drop)
    }

    /// Exports a block node for writing, under the NBD export name `name`.
    pub async fn add_nbd_export(&self, id: &str, node_name: &str, name: &str) -> Result<(), CommandError> {
        self.execute(BlockExportAdd { r#type: "nbd", id, node_name, name, writable: true }).await.map(drop)
    }

    /// Removes those credentials, if present.
    pub async fn drop_key(&self, name: &str) {
        let _may_not_be_there = self.execute(ObjectDel { id: name }).await;
        let sets = self.execute(QueryFdsets).await.unwrap_or_default();
        for set in sets.iter().filter(|set| set.fds.first().is_some_and(|fd| fd.opaque.as_deref() == Some(name))) {
            let _closed_at_exit = self.execute(RemoveFd { fdset_id: set.fdset_id }).await;
        }
    }

    /// Puts a guest into the target power state after a migration. A guest to be paused runs for a moment, because only
    /// that makes QEMU reactivate its disks.
    pub async fn restore_power(&self, power: Power) -> Result<(), CommandError> {
        self.execute(Cont).await?;
        if power == Power::Paused {
            self.execute(Stop).await?;
        }
        Ok(())
    }
}
