//! QMP sequences shared by all transfers of memory and disks, to another node or to a file.

use std::fs::File;
use std::net::TcpListener;
use std::time::Duration;

use driver::Power;

use crate::commands::{
    AddFd, BlockExportAdd, Capability, Getfd, MigrateSetCapabilities, MigrateSetLimits, MigrateSetParameters,
    NbdServerStart, ObjectAdd, ObjectDel, QomList, QueryFdsets, RemoveFd, SocketAddress, Stop,
};
use crate::drive::Drive;
use crate::monitor::CommandError;
use crate::running::Running;
use crate::tls;

/// The capabilities that any migration here may enable. A process retains them from its previous migration.
const CAPABILITIES: [&str; 5] =
    ["return-path", "pause-before-switchover", "auto-converge", "late-block-activate", MULTIFD];
const MULTIFD: &str = "multifd";
/// Each disk of a migration has an NBD connection, and QEMU's default limit is 100.
const NBD_CONNECTIONS_MAX: u32 = 512;
/// QEMU's default limit is 128 MiB per second.
const BYTES_PER_SECOND_MAX: u64 = 1 << 40;

/// When an NBD export acknowledges a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportCache {
    /// At once. Only for a client that fails when its connection ends.
    Writeback,
    /// When it is durable.
    Writethrough,
}

impl Running {
    /// Sets up the next migration, with exactly these capabilities, and with multifd if there are `channels`.
    pub async fn set_for_migration(
        &self,
        on: &[&str],
        tls_creds: &str,
        channels: Option<u16>,
    ) -> Result<(), CommandError> {
        let is_on = |capability: &str| on.contains(&capability) || (capability == MULTIFD && channels.is_some());
        let capabilities = &CAPABILITIES.map(|capability| Capability { capability, state: is_on(capability) });
        self.execute(MigrateSetCapabilities { capabilities }).await?;
        self.execute(MigrateSetParameters {
            tls_creds,
            max_bandwidth: BYTES_PER_SECOND_MAX,
            multifd_channels: channels,
        })
        .await
        .map(drop)
    }

    /// Sets the allowed downtime and bandwidth of the next or the current migration.
    pub async fn limit_migration(&self, downtime: Duration, bytes_per_second: Option<u64>) -> Result<(), CommandError> {
        let downtime_limit = u64::try_from(downtime.as_millis()).unwrap_or(u64::MAX);
        let max_bandwidth = bytes_per_second.unwrap_or(BYTES_PER_SECOND_MAX);
        self.execute(MigrateSetLimits { max_bandwidth, downtime_limit }).await.map(drop)
    }

    /// The volumes that the guest has disks for.
    pub async fn drives(&self) -> Result<Vec<Drive>, CommandError> {
        let devices = self.execute(QomList { path: "/machine/peripheral" }).await?;
        let mut drives: Vec<Drive> = devices.iter().filter_map(|device| Drive::of_device(&device.name)).collect();
        // A volume may be both a disk and the first medium of a CD drive.
        drives.sort_by_key(|drive| drive.0);
        drives.dedup();
        Ok(drives)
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
        let addr = SocketAddress::Fd { str: fdname };
        self.execute(NbdServerStart { addr, tls_creds, max_connections: NBD_CONNECTIONS_MAX }).await.map(drop)
    }

    /// Exports a block node for writing, under the NBD export name `name`.
    pub async fn add_nbd_export(
        &self,
        id: &str,
        node_name: &str,
        name: &str,
        cache: ExportCache,
    ) -> Result<(), CommandError> {
        let writethrough = cache == ExportCache::Writethrough;
        self.execute(BlockExportAdd { r#type: "nbd", id, node_name, name, writable: true, writethrough })
            .await
            .map(drop)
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
        self.resume().await?;
        if power == Power::Paused {
            self.execute(Stop).await?;
        }
        Ok(())
    }
}
