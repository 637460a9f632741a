//! A node's driver whose every act is a pair of boundaries.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::{
    Capacity, Conversation, Data, Departure, DiskChange, Driver, DriverError, Found, GuestId, GuestSpec, ImageFormat,
    ImageSource, Loan, NetworkId, NetworkState, Nic, Power, Progress, Reception, Run, Seat, Stock, Volume, VolumeId,
    Watcher, Wish,
};

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};

/// The driver of one node, in one life of its agent.
pub(super) struct Acts {
    pub(super) driver: Arc<dyn Driver>,
    pub(super) exec: Exec,
    pub(super) process: Process,
}

impl Acts {
    async fn act<T: Send>(
        &self,
        name: &str,
        act: impl Future<Output = Result<T, DriverError>> + Send,
    ) -> Result<T, DriverError> {
        let failure = self.exec.reach(self.process, Boundary::ActBegun, name).await;
        match failure {
            Some(Failure::Refused) => return Err(DriverError::Refused("swept: it cannot work here".into())),
            Some(Failure::NotDone | Failure::DoneLate | Failure::DoneAgain) => {
                return Err(DriverError::Failed("swept: it did not work".into()));
            }
            Some(Failure::DoneAndNotSaid) | None => {}
        }
        let result = act.await;
        let _the_far_side_does_not_fail = self.exec.reach(self.process, Boundary::ActDone, name).await;
        match failure {
            Some(_) => result.and(Err(DriverError::Failed("swept: it worked and said that it had not".into()))),
            None => result,
        }
    }
}

#[async_trait]
impl Driver for Acts {
    fn capacity(&self) -> Capacity {
        self.driver.capacity()
    }

    async fn find(&self) -> Result<Vec<Found>, DriverError> {
        self.act("find", self.driver.find()).await
    }

    async fn take_stock(&self) -> Result<Stock, DriverError> {
        self.driver.take_stock().await
    }

    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        self.driver.volumes_in(pool).await
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.driver.watch(watcher);
    }

    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        self.act("network", self.driver.ensure_network(network)).await
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        self.act("no network", self.driver.ensure_no_network(network)).await
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError> {
        self.act("prepare", self.driver.ensure_prepared(guest, images)).await
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError> {
        self.act("run", self.driver.ensure_running(guest, run)).await
    }

    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<Duration>) -> Result<(), DriverError> {
        self.act("stop", self.driver.ensure_stopped(guest, graceful)).await
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        self.act("pause", self.driver.ensure_paused(guest, paused)).await
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError> {
        self.act("suspend", self.driver.ensure_suspended(guest)).await
    }

    async fn ensure_remade(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.act("remake", self.driver.ensure_remade(guest, disk, images)).await
    }

    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError> {
        self.act("confirm", self.driver.ensure_confirmed(guest)).await
    }

    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError> {
        self.driver.hardware(guest).await
    }

    async fn reception(&self, guest: GuestId) -> Result<Reception, DriverError> {
        self.driver.reception(guest).await
    }

    async fn ensure_sent(&self, guest: &GuestSpec, departure: &Departure) -> Result<(), DriverError> {
        self.act("send", self.driver.ensure_sent(guest, departure)).await
    }

    fn steer(&self, guest: GuestId, seat: u64, wish: Wish) -> Progress {
        self.driver.steer(guest, seat, wish)
    }

    async fn ensure_staying(&self, guest: GuestId, power: Power) -> Result<(), DriverError> {
        self.act("stay", self.driver.ensure_staying(guest, power)).await
    }

    async fn ensure_taken(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        self.act("take", self.driver.ensure_taken(guest, power)).await
    }

    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError> {
        self.driver.set_password(guest, user, password).await
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError> {
        self.act("absent", self.driver.ensure_absent(guest)).await
    }

    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.act("attach", self.driver.ensure_attached(guest, volume, images)).await
    }

    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        self.act("detach", self.driver.ensure_detached(guest, volume, grace)).await
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &Data, gib: u64) -> Result<(), DriverError> {
        self.act("size", self.driver.ensure_size(guest, volume, gib)).await
    }

    async fn ensure_copied(&self, guest: Option<GuestId>, from: &Data, to: &Volume) -> Result<(), DriverError> {
        self.act("copy", self.driver.ensure_copied(guest, from, to)).await
    }

    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &Data,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.act("export volume", self.driver.export_volume(guest, volume, format, into)).await
    }

    async fn export_unmade(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.act("export unmade volume", self.driver.export_unmade(volume, images, format, into)).await
    }

    fn learn_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError> {
        self.driver.learn_key(volume, key)
    }

    async fn ensure_lent(&self, volume: VolumeId, loan: &Loan) -> Result<(), DriverError> {
        self.act("lend", self.driver.ensure_lent(volume, loan)).await
    }

    async fn lent_at(&self, volume: VolumeId) -> Result<u16, DriverError> {
        self.driver.lent_at(volume).await
    }

    async fn ensure_no_volume(&self, volume: &Data) -> Result<(), DriverError> {
        self.act("no volume", self.driver.ensure_no_volume(volume)).await
    }

    async fn ensure_card(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError> {
        self.act("plug", self.driver.ensure_card(guest, nic)).await
    }

    async fn ensure_no_card(&self, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<(), DriverError> {
        self.act("unplug", self.driver.ensure_no_card(guest, nic, grace)).await
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        self.driver.console(guest, bytes).await
    }

    async fn converse(&self, guest: GuestId, seat: Seat) -> Result<Conversation, DriverError> {
        self.driver.converse(guest, seat).await
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        self.act("export", self.driver.export_disk(guest, into)).await
    }
}
