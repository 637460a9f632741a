//! Finds a block job that an I/O error has stopped.
//!
//! `cont` resets the I/O status of all jobs, and leaves them paused. So the error is lost if the guest is resumed before
//! the next query, as at the start of a copy.

use std::time::Duration;

use crate::commands::{BlockJobInfo, QueryBlockJobs};
use crate::monitor::CommandError;
use crate::running::Running;

/// Longer than QEMU itself pauses a job for a change of the block graph.
const CONFIRM_AFTER: Duration = Duration::from_millis(500);

/// The error that has stopped a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobError {
    /// `ENOSPC`.
    NoSpace,
    /// Another or an unknown one.
    Io,
}

/// The error of the first stopped job whose id begins with `prefix`.
pub async fn find_job_error(running: &Running, prefix: &str) -> Result<Option<JobError>, CommandError> {
    let is_paused = |job: &BlockJobInfo| job.paused && ["paused", "standby"].contains(&job.status.as_str());
    for is_confirmation in [false, true] {
        let mut jobs = running.execute(QueryBlockJobs).await?;
        jobs.retain(|job| job.device.starts_with(prefix));
        if let Some(job) = jobs.iter().find(|job| job.io_status != "ok") {
            return Ok(Some(if job.io_status == "nospace" { JobError::NoSpace } else { JobError::Io }));
        }
        if !jobs.iter().any(is_paused) {
            return Ok(None);
        }
        if !is_confirmation {
            running.world.sleep(CONFIRM_AFTER).await;
        }
    }
    Ok(Some(JobError::Io))
}
