//! Synchronizes the TPM state and UEFI variables of guests with their encrypted copies in the store.
//!
//! The node's files are the newest version while a guest is resident. They are created from the stored copy before the
//! guest starts, and saved after changes and before the guest stops or leaves. A save compares the files with the stored
//! copy and replaces exactly that version, so it needs no record on the node and may be repeated after any crash.

mod envelope;
mod pacing;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::{DiskChange, DriverError, GuestId, GuestSpec, MigrationState, Op, Power, Security};
use parking_lot::Mutex;
use proto::coordinator::v1::firmware_state_service_client::FirmwareStateServiceClient;
use proto::coordinator::v1::{
    GetFirmwareStateRequest, GetFirmwareStateResponse, GuestPlacement, PutFirmwareStateRequest,
};
use rpc::{Channel, Verdict};
use telemetry::Cx;
use throttle::Retry;

use self::pacing::Pacing;
use crate::node::Node;
use crate::ops::{self, Caller};

/// The timeout of one call to a coordinator, and the time for which failed calls are repeated.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, DriverError>;

/// The saves that follow changes by running guests.
#[derive(Default)]
pub(crate) struct BackgroundSaves {
    pacing: Mutex<Pacing>,
    /// A node runs one at a time, in the order of arrival.
    slot: tokio::sync::Mutex<()>,
}

impl BackgroundSaves {
    pub(crate) fn is_idle(&self) -> bool {
        self.pacing.lock().is_idle()
    }
}

/// The synchronization of one guest's state.
pub(crate) struct StateSync {
    node: Arc<Node>,
    spec: Arc<GuestSpec>,
}

impl StateSync {
    /// `None` unless `op` affects the firmware state of a guest.
    pub(crate) fn for_call(node: &Arc<Node>, op: &Op) -> Option<StateSync> {
        if let Op::Prepare(spec, _)
        | Op::Run(spec, _)
        | Op::Reconfigure(spec, ..)
        | Op::Send(spec, _)
        | Op::Activate(spec, _) = op
        {
            return StateSync::new(node, spec);
        }
        let (Op::Stop(guest, _)
        | Op::Suspend(guest)
        | Op::RollBack(guest, _)
        | Op::Absent(guest)
        | Op::Retain(guest, _)) = op
        else {
            return None;
        };
        StateSync::new(node, &node.described(*guest)?)
    }

    fn new(node: &Arc<Node>, spec: &Arc<GuestSpec>) -> Option<StateSync> {
        Security::of(&spec.hardware).has_state().then(|| StateSync { node: Arc::clone(node), spec: Arc::clone(spec) })
    }

    /// Makes the driver call, with the loads and saves that belong to it.
    pub(crate) async fn call(self, caller: Caller, op: Op) -> Result<()> {
        let mut is_first_start = false;
        if let Op::Prepare(..) | Op::Reconfigure(..) = op {
            self.load().await?;
        } else if let Op::Run(..) = op {
            is_first_start = self.retried(|target| self.get(target)).await?.state.is_empty();
        } else if matches!(&op, Op::Send(_, to) if to.power == Power::Off) {
            self.save().await?;
        } else if let Op::Absent(_) | Op::Retain(..) = op {
            // The save is refused for a deleted server and for a stale copy.
            self.save_unless_refused().await?;
            self.node.firmware_saves.pacing.lock().forget(self.spec.id);
        }
        // Other reconfigurations must also succeed if the state is too large to be saved.
        let must_save = is_first_start || matches!(op, Op::Reconfigure(_, DiskChange::Rebuild(_), _));
        let stops = matches!(op, Op::Stop(..) | Op::Suspend(_));
        // The rollback of a rebuild restores the previous variables.
        let may_change = matches!(
            op,
            Op::Run(..)
                | Op::Activate(..)
                | Op::RollBack(..)
                | Op::Reconfigure(_, DiskChange::Unchanged | DiskChange::RecreateLocal, _)
        );
        ops::call(&self.node.config, &self.node.blobs, caller, op).await?;
        if must_save {
            self.save().await?;
        } else if stops {
            self.save_unless_refused().await.inspect_err(|_| changed(&self.node, self.spec.id))?;
        } else if may_change {
            changed(&self.node, self.spec.id);
        }
        Ok(())
    }

    /// Gives the driver the key and the stored copy.
    async fn load(&self) -> Result<()> {
        // The source of a cold migration may still be running. The guest's first start here loads its final state.
        if self.spec.incoming_migration().is_some_and(|incoming| incoming.power == Power::Off) {
            return Ok(());
        }
        let stored = self.retried(|target| self.get(target)).await?;
        let state = envelope::decrypt(self.origin(&stored), &stored.key, &stored.state)?;
        self.node.config.driver.hypervisor.ensure_firmware_state(&self.spec, &stored.key, &state).await
    }

    /// Updates the stored copy. Returns the number of bytes written.
    async fn save(&self) -> Result<usize> {
        if self.spec.migration_state != MigrationState::Resident {
            return Ok(0);
        }
        self.retried(|target| self.save_through(target)).await
    }

    async fn save_unless_refused(&self) -> Result<usize> {
        match self.save().await {
            Err(DriverError::Refused(reason)) => {
                tracing::info!(node = self.node.name(), guest = %self.spec.id, %reason, "firmware state was not saved");
                Ok(0)
            }
            result => result,
        }
    }

    async fn save_through(&self, target: rpc::Target) -> Result<usize> {
        let stored = self.get(target.clone()).await?;
        let state = match self.encrypted_if_changed(&stored).await {
            Ok(None) => return Ok(0),
            Ok(Some(state)) => state,
            Err(DriverError::Refused(reason)) if !stored.is_outdated => {
                tracing::warn!(node = self.node.name(), guest = %self.spec.id, %reason, "stored firmware state is outdated");
                self.put(&target, stored.version, Bytes::new()).await?;
                return Err(DriverError::Refused(reason));
            }
            Err(error) => return Err(error),
        };
        let bytes = state.len();
        self.put(&target, stored.version, state).await?;
        Ok(bytes)
    }

    async fn encrypted_if_changed(&self, stored: &GetFirmwareStateResponse) -> Result<Option<Bytes>> {
        let mut state = self.node.config.driver.hypervisor.firmware_state(self.spec.id, &stored.key).await?;
        if state.variables.is_empty() && state.tpm.is_empty() {
            return Ok(None);
        }
        // The absence of a part on the node never deletes its copy.
        let before = envelope::decrypt(self.origin(stored), &stored.key, &stored.state)?;
        for (part, copy) in [(&mut state.variables, &before.variables), (&mut state.tpm, &before.tpm)] {
            if part.is_empty() {
                part.clone_from(copy);
            }
        }
        if state == before && !stored.is_outdated {
            return Ok(None);
        }
        envelope::encrypt(self.origin(stored), &stored.key, self.node.world.random(), &state).map(Some)
    }

    async fn get(&self, target: rpc::Target) -> Result<GetFirmwareStateResponse> {
        let request = GetFirmwareStateRequest { placement: Some(self.placement()) };
        Ok(self.client(&target).get_firmware_state(request).await.map_err(driver_error)?.into_inner())
    }

    async fn put(&self, target: &rpc::Target, replaces: u64, state: Bytes) -> Result<()> {
        let request = PutFirmwareStateRequest { placement: Some(self.placement()), replaces, state };
        self.client(target).put_firmware_state(request).await.map(drop).map_err(driver_error)
    }

    /// The guest for which the stored copy is encrypted: the original, if this one was restored from a backup.
    fn origin(&self, stored: &GetFirmwareStateResponse) -> GuestId {
        let origin = stored.origin.as_ref().and_then(|id| world::ids::uuid::Uuid::from_slice(id).ok());
        origin.map_or(self.spec.id, GuestId::from_uuid)
    }

    fn placement(&self) -> GuestPlacement {
        GuestPlacement {
            guest: Bytes::copy_from_slice(self.spec.id.as_uuid().as_bytes()),
            placement_epoch: self.spec.placement_epoch,
            generation: self.node.generation().0,
        }
    }

    fn client(&self, target: &rpc::Target) -> FirmwareStateServiceClient<Channel> {
        let cx = Cx::root(&self.node.config.ring, None, self.node.world.now() + CALL_TIMEOUT);
        FirmwareStateServiceClient::new(self.node.config.peers.channel(target, &cx))
    }

    /// Makes the attempt with one coordinator after another, until it has a final result or the time is up.
    async fn retried<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn(rpc::Target) -> F) -> Result<T> {
        let world = &self.node.world;
        let (deadline, mut backoff) = (world.now() + RETRY_TIMEOUT, Retry::new(BACKOFF_MIN, BACKOFF_MAX));
        loop {
            let mut failure = "no coordinator is available for the server's TPM state and UEFI variables".into();
            for target in self.node.coordinators() {
                match attempt(target).await {
                    Err(DriverError::Failed(reason)) => failure = reason,
                    result => return result,
                }
            }
            if world.now() >= deadline {
                return Err(DriverError::Failed(failure));
            }
            backoff.wait(world).await;
        }
    }
}

fn driver_error(status: tonic::Status) -> DriverError {
    let error = rpc::Error::from(status);
    let text = format!("the server's TPM state and UEFI variables are unavailable: {}", error.reason);
    match error.verdict {
        Verdict::No => DriverError::refused(text),
        Verdict::NotNow | Verdict::Unknown => DriverError::failed(text),
    }
}

/// Saves the state of a guest whose disks have just been copied, because its snapshot or backup gets the stored copy next.
pub(crate) async fn save_for_copy(node: &Arc<Node>, guest: GuestId) {
    let Some(sync) = node.described(guest).and_then(|spec| StateSync::new(node, &spec)) else { return };
    // One attempt: the caller has to learn in time whether the quiesce has held.
    let Some(target) = node.coordinators().into_iter().next() else { return };
    if let Err(error) = sync.save_through(target).await {
        tracing::warn!(node = node.name(), %guest, %error, "a copy of a server gets its earlier firmware state");
    }
}

/// Schedules a save of the state of `guest`.
pub(crate) fn changed(node: &Arc<Node>, guest: GuestId) {
    if node.firmware_saves.pacing.lock().mark_changed(guest, node.world.now()) {
        node.world.spawn("agent firmware state", save_changes(Arc::clone(node), guest));
    }
}

async fn save_changes(node: Arc<Node>, guest: GuestId) {
    let saves = &node.firmware_saves;
    loop {
        let Some(delay) = saves.pacing.lock().next_delay(guest, node.world.now()) else { return };
        node.world.sleep(delay).await;
        let _slot = saves.slot.lock().await;
        saves.pacing.lock().begin_save(guest);
        let Some(sync) = node.described(guest).and_then(|spec| StateSync::new(&node, &spec)) else {
            saves.pacing.lock().forget(guest);
            continue;
        };
        let saved = sync.save_unless_refused().await;
        if let Err(error) = &saved {
            tracing::warn!(node = node.name(), %guest, %error, "firmware state is not saved yet");
        }
        saves.pacing.lock().end_save(guest, node.world.now(), saved.ok());
    }
}
