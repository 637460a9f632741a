//! Reports a guest whose QEMU process exists but cannot run it. That produces no event, so it is polled.
//!
//! The process is left alone: it may only wait for its storage.

use std::sync::Weak;
use std::time::Duration;

use driver::Failure;
use qemu::commands::{QueryStatus, RunState};
use qemu::{CommandError, Running};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Watches the guest until it ends, and calls `report` when a hang begins or ends.
pub(crate) async fn watch(world: world::World, running: Weak<Running>, report: impl Fn(Option<Failure>)) {
    let mut reported = None;
    loop {
        world.sleep(POLL_INTERVAL).await;
        let Some(running) = running.upgrade() else { return };
        let hang = match running.monitor.execute(QueryStatus, ANSWER_TIMEOUT).await {
            Ok(answer) => (answer.status == RunState::InternalError)
                .then_some("KVM has stopped its vCPUs after an internal error"),
            Err(CommandError::TimedOut) => Some("its QEMU process does not respond"),
            Err(CommandError::Refused(_) | CommandError::Gone | CommandError::BadReply(_)) => reported,
        };
        if running.is_over() {
            return;
        }
        if hang != reported {
            report(hang.map(Failure::from));
            reported = hang;
        }
    }
}
