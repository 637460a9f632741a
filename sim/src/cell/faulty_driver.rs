//! A node's driver with a pair of boundaries around every action.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::{
    Capacity, ConsoleSession, ConsoleType, DiskChange, Driver, DriverError, FoundGuest, GuestId, GuestSpec,
    ImageFormat, ImageSource, Inventory, MigrationControl, MigrationPorts, NetworkId, NetworkState, Nic,
    OutgoingMigration, Power, Progress, Run, Volume, VolumeExport, VolumeId, VolumeLocation, Watcher,
};

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};

/// The driver of one node, in one incarnation of its agent.
pub(super) struct FaultyDriver {
    pub(super) driver: Arc<dyn Driver>,
    pub(super) exec: Exec,
    pub(super) process: Process,
}

impl FaultyDriver {
    async fn with_faults<T: Send>(
        &self,
        name: &str,
        action: impl Future<Output = Result<T, DriverError>> + Send,
    ) -> Result<T, DriverError> {
        let failure = self.exec.reach(self.process, Boundary::ActionBegun, name).await;
        match failure {
            Some(Failure::Refused) => return Err(DriverError::Refused("injected fault: the action is refused".into())),
            Some(Failure::NotDone | Failure::DoneLate | Failure::DoneAgain) => {
                return Err(DriverError::Failed("injected fault: the action failed".into()));
            }
            Some(Failure::DoneUnacknowledged) | None => {}
        }
        let result = action.await;
        let _the_far_side_does_not_fail = self.exec.reach(self.process, Boundary::ActionDone, name).await;
        match failure {
            Some(_) => result
                .and(Err(DriverError::Failed("injected fault: the action succeeded but reported a failure".into()))),
            None => result,
        }
    }
}

#[async_trait]
impl Driver for FaultyDriver {
    fn capacity(&self) -> Capacity {
        self.driver.capacity()
    }

    async fn find(&self) -> Result<Vec<FoundGuest>, DriverError> {
        self.with_faults("find", self.driver.find()).await
    }

    async fn inventory(&self) -> Result<Inventory, DriverError> {
        self.driver.inventory().await
    }

    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        self.driver.volumes_in(pool).await
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.driver.watch(watcher);
    }

    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        self.with_faults("network", self.driver.ensure_network(network)).await
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        self.with_faults("no network", self.driver.ensure_no_network(network)).await
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError> {
        self.with_faults("prepare", self.driver.ensure_prepared(guest, images)).await
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError> {
        self.with_faults("run", self.driver.ensure_running(guest, run)).await
    }

    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<Duration>) -> Result<(), DriverError> {
        self.with_faults("stop", self.driver.ensure_stopped(guest, graceful)).await
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        self.with_faults("pause", self.driver.ensure_paused(guest, paused)).await
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError> {
        self.with_faults("suspend", self.driver.ensure_suspended(guest)).await
    }

    async fn ensure_reconfigured(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.with_faults("remake", self.driver.ensure_reconfigured(guest, disk, images)).await
    }

    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError> {
        self.with_faults("confirm", self.driver.ensure_confirmed(guest)).await
    }

    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError> {
        self.driver.hardware(guest).await
    }

    async fn migration_ports(&self, guest: GuestId) -> Result<MigrationPorts, DriverError> {
        self.driver.migration_ports(guest).await
    }

    async fn ensure_sent(&self, guest: &GuestSpec, departure: &OutgoingMigration) -> Result<(), DriverError> {
        self.with_faults("send", self.driver.ensure_sent(guest, departure)).await
    }

    fn control_migration(&self, guest: GuestId, placement_epoch: u64, request: MigrationControl) -> Progress {
        self.driver.control_migration(guest, placement_epoch, request)
    }

    async fn ensure_rolled_back(&self, guest: GuestId, power: Power) -> Result<(), DriverError> {
        self.with_faults("stay", self.driver.ensure_rolled_back(guest, power)).await
    }

    async fn ensure_activated(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        self.with_faults("take", self.driver.ensure_activated(guest, power)).await
    }

    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError> {
        self.driver.set_password(guest, user, password).await
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError> {
        self.with_faults("absent", self.driver.ensure_absent(guest)).await
    }

    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.with_faults("attach", self.driver.ensure_attached(guest, volume, images)).await
    }

    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        self.with_faults("detach", self.driver.ensure_detached(guest, volume, grace)).await
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &VolumeLocation, gib: u64) -> Result<(), DriverError> {
        self.with_faults("size", self.driver.ensure_size(guest, volume, gib)).await
    }

    async fn ensure_copied(
        &self,
        guest: Option<GuestId>,
        from: &VolumeLocation,
        to: &Volume,
    ) -> Result<(), DriverError> {
        self.with_faults("copy", self.driver.ensure_copied(guest, from, to)).await
    }

    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &VolumeLocation,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.with_faults("export volume", self.driver.export_volume(guest, volume, format, into)).await
    }

    async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.with_faults("export unmade volume", self.driver.export_unallocated(volume, images, format, into)).await
    }

    fn set_volume_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError> {
        self.driver.set_volume_key(volume, key)
    }

    async fn ensure_exported(&self, volume: VolumeId, export: &VolumeExport) -> Result<(), DriverError> {
        self.with_faults("lend", self.driver.ensure_exported(volume, export)).await
    }

    async fn export_port(&self, volume: VolumeId) -> Result<u16, DriverError> {
        self.driver.export_port(volume).await
    }

    async fn ensure_no_volume(&self, volume: &VolumeLocation) -> Result<(), DriverError> {
        self.with_faults("no volume", self.driver.ensure_no_volume(volume)).await
    }

    async fn ensure_nic(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError> {
        self.with_faults("plug", self.driver.ensure_nic(guest, nic)).await
    }

    async fn ensure_no_nic(&self, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<(), DriverError> {
        self.with_faults("unplug", self.driver.ensure_no_nic(guest, nic, grace)).await
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        self.driver.console(guest, bytes).await
    }

    async fn open_console(&self, guest: GuestId, console_type: ConsoleType) -> Result<ConsoleSession, DriverError> {
        self.driver.open_console(guest, console_type).await
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        self.with_faults("export", self.driver.export_disk(guest, into)).await
    }
}
