//! Records the periods in which the audit log may have wrong times, and flags the reports that they affect.
//!
//! A step of a running host's clock causes none, because entries have the guard's estimate. A start with a wrong clock does.

use std::sync::Arc;
use std::time::Duration;

use proto::usage::state::v1::ClockFault;
use store::{DecideError, Reader, Record, Txn, View};
use world::clock_guard::{ClockGuard, Correction, REPORTED_JUMP_MIN};
use world::duration::describe;
use world::{TimeBounds, Wall};

use crate::inventory::Progress;
use crate::month::{Month, timestamp};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAULTS_MAX: usize = 256;

/// Stores the corrections of the coordinator `process`, for its lifetime.
pub fn start(guard: &ClockGuard, view: &Arc<View>, process: &str) {
    guard.world().spawn("clock faults", run(guard.clone(), Arc::clone(view), process.to_owned()));
}

async fn run(guard: ClockGuard, view: Arc<View>, process: String) {
    let world = guard.world();
    loop {
        for correction in guard.take_corrections() {
            let decide = |reader: &Reader<'_>, txn: &mut Txn| {
                add(reader, &process, correction, txn);
                Ok::<_, DecideError>(())
            };
            while view.decide(decide).await.is_err() {
                world.sleep(CHECK_INTERVAL).await;
            }
        }
        world.sleep(CHECK_INTERVAL).await;
    }
}

/// Adds nothing before the first inventory, where reports begin.
pub(crate) fn add(reader: &Reader<'_>, process: &str, correction: Correction, txn: &mut Txn) {
    let Ok(Some((mut progress, revision))) = reader.get::<Progress>(Progress::ID) else { return };
    let fault = ClockFault {
        process: process.to_owned(),
        from_us: correction.from.as_micros(),
        to_us: correction.to.as_micros(),
        span_us: u64::try_from(correction.span.as_micros()).unwrap_or(u64::MAX),
    };
    let faults = &mut progress.0.clock_faults;
    if !faults.contains(&fault) {
        faults.push(fault);
        faults.drain(..faults.len().saturating_sub(FAULTS_MAX));
        // The first inventory may have had the wrong time.
        progress.0.first_began_us = progress.0.first_began_us.min(correction.to.as_micros());
        txn.replace(progress.key(), revision, progress.encode());
    }
}

/// The reasons to doubt the times of the changes in `month`.
pub(crate) fn describe_doubts(faults: &[ClockFault], month: Month, time: TimeBounds) -> Vec<String> {
    let mut doubts = Vec::new();
    for fault in faults {
        let span = Duration::from_micros(fault.span_us);
        // The changes are missing from one period, and misplaced in the other.
        let ends = [fault.from_us, fault.to_us].map(Wall::from_micros);
        if ends.iter().any(|end| !end.is_before(month.start()) && end.before(span).is_before(month.end())) {
            doubts.push(format!(
                "the clock of {} was corrected from {} to {}, after up to {}",
                fault.process,
                timestamp(fault.from_us),
                timestamp(fault.to_us),
                describe(span)
            ));
        }
    }
    let jump = time.wall().apparent_since(time.estimate()).max(time.estimate().apparent_since(time.wall()));
    if jump > REPORTED_JUMP_MIN && !time.has_probably_passed(month.end()) {
        doubts.push(format!("the clock has jumped by {}, and is not corrected or confirmed yet", describe(jump)));
    }
    doubts
}
