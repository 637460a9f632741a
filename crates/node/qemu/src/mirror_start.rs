//! Starts a mirror safely on a QEMU that [misses writes](MIRROR_MISSES_WRITES) while the job searches for allocated data.

use std::time::Duration;

use driver::failure;
use driver::known_bugs::MIRROR_MISSES_WRITES;

use crate::commands::QueryJobs;
use crate::monitor::CommandError;
use crate::running::Running;

/// The longest pause of a guest for one disk.
const PAUSE_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns when the new mirror `job` of a paused guest tracks all writes. `resumes` is [`Running::resumes`] from before
/// the pause.
pub async fn await_write_tracking(running: &Running, job: &str, resumes: u64) -> Result<(), CommandError> {
    let version = running.version().await?;
    if !MIRROR_MISSES_WRITES.affects(version) {
        return Ok(());
    }
    let deadline = running.world.now() + PAUSE_MAX;
    while running.world.now() < deadline {
        let jobs = running.execute(QueryJobs).await?;
        // A guest that waits for space is resumed periodically.
        if running.resumes() != resumes {
            break;
        }
        // The job first sets its total in its main loop, after the search. Without data, it becomes ready there.
        if jobs.iter().any(|found| found.id == job && (found.total_progress > 0 || found.status == "ready")) {
            return Ok(());
        }
        running.world.sleep(POLL_INTERVAL).await;
    }
    Err(CommandError::Refused(failure!(
        ServerNeedsRestart,
        "QEMU {version} misses writes while a live copy starts, and this one did not start within a pause of {} s: stop \
         the server first, or upgrade QEMU and hard-reboot the server",
        PAUSE_MAX.as_secs()
    )))
}
