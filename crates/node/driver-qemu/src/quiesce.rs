//! Quiesces guests while their disks are copied: freezes their file systems, pauses their vCPUs, or both.
//!
//! A guest never stays frozen or paused:
//!
//! - `hold`: the task of one quiesce ends it at a deadline, and repeats the thaw until the guest confirms it.
//! - `watchdog`: a child process releases the guest if the agent dies.
//! - `record`: a file tells the next agent to do so.
//!
//! Whether a quiesce has held is known only in memory, so after a restart none has.

mod hold;
mod record;
#[cfg(test)]
mod tests;
pub(crate) mod watchdog;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::{Freeze, GuestId, ObservedState, Quiesce, QuiesceId};
use qemu::commands::RunState;
use qemu::{Context, Result, Running, failed, refused};
use tokio::sync::{OwnedMutexGuard, watch};
use world::World;

use self::hold::{End, Hold, Status, Target};
use self::record::Record;
use self::watchdog::WatchdogCommand;
use crate::layout::Layout;

/// How long a quiesce waits for an earlier one, or for a migration, before its caller must retry.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long other actions wait for a quiesce to end; a guest agent may be in the middle of a freeze.
const END_TIMEOUT: Duration = Duration::from_secs(90);

/// The quiesces of a node's guests.
pub(crate) struct Quiesces {
    world: World,
    layout: Layout,
    pub(crate) watchdog: std::sync::OnceLock<WatchdogCommand>,
    slots: parking_lot::Mutex<BTreeMap<GuestId, Slot>>,
}

#[derive(Default)]
struct Slot {
    /// Its holder may use the guest agent's channel, change the record, and pause or resume the guest.
    gate: Arc<tokio::sync::Mutex<()>>,
    latest: Option<Arc<Latest>>,
}

/// A condition on a guest's current process.
type Condition = Box<dyn Fn(Option<&Running>) -> bool + Send + Sync>;

/// A guest's latest quiesce.
struct Latest {
    id: QuiesceId,
    end: watch::Sender<Option<End>>,
    status: watch::Receiver<Status>,
    /// Checks the conditions that events after the status can still break.
    is_undisturbed: Condition,
}

impl Latest {
    fn request_end(&self, end: End) {
        self.end.send_modify(|requested| *requested = requested.or(Some(end)));
    }

    async fn reaches(&self, is_reached: fn(&Status) -> bool) -> Status {
        let mut status = self.status.clone();
        let reached = status.wait_for(is_reached).await.map(|status| status.clone());
        reached.unwrap_or(Status::Ended { has_held: false })
    }

    async fn begun(&self) -> Result<()> {
        match self.reaches(|status| *status != Status::Starting).await {
            Status::Refused(reason) => Err(driver::DriverError::Refused(reason)),
            Status::Starting | Status::Holding | Status::Ended { .. } => Ok(()),
        }
    }
}

impl Quiesces {
    pub(crate) fn new(world: &World, layout: &Layout) -> Quiesces {
        let (watchdog, slots) = Default::default();
        Quiesces { world: world.clone(), layout: layout.clone(), watchdog, slots }
    }

    /// Begins a quiesce of a guest, which runs if it has `running`.
    pub(crate) async fn begin(&self, guest: GuestId, running: Option<Arc<Running>>, request: Quiesce) -> Result<()> {
        if let Some(latest) = self.latest(guest).filter(|latest| latest.id == request.id) {
            return latest.begun().await;
        }
        let dir = self.layout.guest(guest);
        if !dir.path().exists() {
            return Err(refused!("this node has no such guest"));
        }
        let gate = self.world.timeout(BUSY_TIMEOUT, self.gate(guest).lock_owned()).await;
        let gate = gate.map_err(|_| failed!("the guest is quiesced for another operation, or is migrating"))?;
        let mut is_active = false;
        if let Some(running) = &running {
            self.target(guest, running).resume().await?;
            let status = running.execute(qemu::commands::QueryStatus).await.context("cannot query the guest")?;
            if !status.running && status.status != RunState::Paused && request.freeze == Freeze::Required {
                return Err(refused!(FreezeRequired, "{}: it is waiting for its storage", hold::NOT_FROZEN));
            }
            is_active = status.running;
        }
        let mut record = Record::read(dir.path());
        if !record.admit(request.id) {
            return Ok(());
        }
        record.write(dir.path()).map_err(|error| {
            driver::DriverError::Refused(qemu::tool_failure("cannot quiesce the guest", &error.to_string()))
        })?;

        let ((end, ended), (status_sender, status)) = (watch::channel(None), watch::channel(Status::Starting));
        let is_undisturbed: Condition = match running {
            Some(running) if is_active => {
                let copies = running.copies_started();
                let before = *copies.borrow();
                let hold = Hold { target: self.target(guest, &running), request, ended, status: status_sender };
                self.world.spawn("quiesce", hold.run(gate, before));
                // A second copy has begun after the release.
                Box::new(move |_| !request.ends_with_copy || *copies.borrow() <= before + 1)
            }
            // A guest that is stopped or paused needs no release, and so no deadline.
            idle => {
                status_sender.send_replace(Status::Ended { has_held: true });
                let identity = |running: &Running| (running.run, running.resumes());
                let before = idle.as_deref().map(identity);
                Box::new(move |now| now.map(identity) == before)
            }
        };
        let latest = Arc::new(Latest { id: request.id, end, status, is_undisturbed });
        self.slots.lock().entry(guest).or_default().latest = Some(Arc::clone(&latest));
        latest.begun().await
    }

    /// Ends a quiesce, and returns whether it has held.
    pub(crate) async fn end(&self, guest: GuestId, running: Option<Arc<Running>>, id: QuiesceId) -> bool {
        let Some(latest) = self.latest(guest).filter(|latest| latest.id == id) else { return false };
        latest.request_end(End::Released);
        let status = latest.reaches(|status| matches!(status, Status::Refused(_) | Status::Ended { .. })).await;
        status == Status::Ended { has_held: true } && (latest.is_undisturbed)(running.as_deref())
    }

    /// Ends any quiesce of the guest. No other begins until the result is dropped.
    pub(crate) async fn exclude(&self, guest: GuestId, running: &Arc<Running>) -> Result<OwnedMutexGuard<()>> {
        if let Some(latest) = self.latest(guest) {
            latest.request_end(End::Interrupted);
        }
        let gate = self.world.timeout(END_TIMEOUT, self.gate(guest).lock_owned()).await;
        let gate = gate.map_err(|_| failed!("the guest is still quiesced"))?;
        self.target(guest, running).resume().await?;
        Ok(gate)
    }

    /// The same for an action that moves the guest's memory to another process, which would never thaw it.
    pub(crate) async fn exclude_thawed(&self, guest: GuestId, running: &Arc<Running>) -> Result<OwnedMutexGuard<()>> {
        let gate = self.exclude(guest, running).await?;
        if self.target(guest, running).record().frozen_by.is_some() {
            return Err(refused!(
                ThawUnconfirmed,
                "the guest agent has not confirmed that the file systems are thawed"
            ));
        }
        Ok(gate)
    }

    /// Releases an adopted guest that an earlier agent has left quiesced.
    pub(crate) fn recover(&self, guest: GuestId, running: &Arc<Running>) {
        let target = self.target(guest, running);
        let record = target.record();
        if record.paused_by.or(record.frozen_by).is_some() {
            tracing::info!(%guest, "releasing a guest that an earlier agent has quiesced");
            self.world.spawn("quiesce recovery", target.recover());
        }
    }

    /// The guest's power state. The pause of a quiesce is none.
    pub(crate) async fn observe(&self, guest: GuestId, running: &Arc<Running>) -> ObservedState {
        let is_quiesced = || self.target(guest, running).record().paused_by.is_some();
        let was_quiesced = is_quiesced();
        match running.observe().await {
            ObservedState::Paused(run) if was_quiesced || is_quiesced() => ObservedState::Running(run),
            observed @ (ObservedState::Paused(_) | ObservedState::Running(_) | ObservedState::Stopped) => observed,
        }
    }

    /// Forgets a guest that is removed.
    pub(crate) fn forget(&self, guest: GuestId) {
        self.slots.lock().remove(&guest);
    }

    fn latest(&self, guest: GuestId) -> Option<Arc<Latest>> {
        self.slots.lock().get(&guest)?.latest.clone()
    }

    fn gate(&self, guest: GuestId) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(&self.slots.lock().entry(guest).or_default().gate)
    }

    fn target(&self, guest: GuestId, running: &Arc<Running>) -> Target {
        Target {
            guest,
            dir: self.layout.guest(guest).path().to_owned(),
            running: Arc::clone(running),
            gate: self.gate(guest),
            watchdog: self.watchdog.get().cloned(),
        }
    }
}
