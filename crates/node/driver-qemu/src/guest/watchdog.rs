//! The expiry of a guest's watchdog device.
//!
//! QEMU resets or pauses the guest, also while no agent runs. Its own `poweroff` exits at once, which loses the console's
//! last output and looks like a crash to a later agent. So that action pauses the guest too, and the agent ends it.

use std::time::Duration;

use driver::hardware::WatchdogAction;
use driver::{GuestId, StopCause, failure};
use parking_lot::Mutex;
use qemu::commands::{QomList, QueryStatus, RunState};
use qemu::{CommandError, Running};
use world::Mono;

use crate::guest::reports::{Reports, Stall};

/// The minimum interval between reports of resets: each is a commit, and a guest can cause them as often as it likes.
const RESET_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The id of the device, from which any agent learns the action of a running guest.
pub(crate) fn device_id(action: WatchdogAction) -> String {
    format!("watchdog-{}", action.word())
}

/// The supervision of the watchdog during one run.
#[derive(Default)]
pub(crate) struct WatchdogState {
    /// Whether the vCPUs may have stopped or resumed since the last check.
    pub(crate) is_outdated: bool,
    /// Whether a reset awaits its report.
    pub(crate) has_reset: bool,
    is_paused: bool,
    reset_reported_at: Option<Mono>,
}

impl WatchdogState {
    /// Completes and reports the watchdog's action.
    pub(crate) async fn check(&mut self, guest: GuestId, running: &Running, reports: &Mutex<Reports>) {
        if self.is_outdated {
            self.is_outdated = self.check_pause(guest, running, reports).await.is_err();
        }
        let now = running.world.now();
        if self.has_reset && self.reset_reported_at.is_none_or(|at| now.since(at) >= RESET_REPORT_INTERVAL) {
            let Some(watcher) = reports.lock().watcher.clone() else { return };
            tracing::info!(%guest, "a guest was reset by its watchdog");
            watcher.reset_by_watchdog(guest, running.run);
            self.has_reset = false;
            self.reset_reported_at = Some(now);
        }
    }

    async fn check_pause(
        &mut self,
        guest: GuestId,
        running: &Running,
        reports: &Mutex<Reports>,
    ) -> Result<(), CommandError> {
        let status = running.execute(QueryStatus).await?;
        let is_paused = status.status == RunState::Watchdog;
        // A migration also ends that state, without resuming the guest.
        let has_resumed = self.is_paused && status.running;
        if is_paused && powers_off(running).await? {
            running
                .quit(StopCause::Died(failure!(WatchdogPoweredOff, "its watchdog expired, and powered it off")))
                .await;
        } else if is_paused || has_resumed {
            // A pause is reported each time, because the guest may have run since the last one.
            let why = is_paused.then(|| failure!(WatchdogPaused, "its watchdog expired, and paused it"));
            reports.lock().report_stall(guest, running.run, Stall::Watchdog, why);
            self.is_paused = is_paused;
        }
        Ok(())
    }
}

async fn powers_off(running: &Running) -> Result<bool, CommandError> {
    let devices = running.execute(QomList { path: "/machine/peripheral" }).await?;
    let id = device_id(WatchdogAction::PowerOff);
    Ok(devices.iter().any(|device| device.name == id))
}
