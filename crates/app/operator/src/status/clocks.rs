//! Clock skew between hosts. Pure.
//!
//! A health check bounds the offset of a clock from both sides. Only the gap between two such intervals counts as skew, so a
//! slow call makes a measurement less sensitive, and never causes a problem.

use std::collections::BTreeMap;
use std::time::Duration;

use pki::{Identity, Role};
use telemetry::problems::{Problem, ProblemKind};
use world::duration::describe;

use super::processes::Process;
use crate::reports::ClockOffset;

/// The skew above which a clock is a problem, in microseconds.
const SKEW_MAX_US: u64 = 1_000_000;

/// The skew of each process that reports its clock, and the problems. `compared` has the offsets that were measured
/// without a health check.
pub(super) fn assess(
    processes: &[Process],
    compared: Vec<(Identity, ClockOffset)>,
) -> (Vec<(String, i64)>, Vec<Problem>) {
    let mut offsets = BTreeMap::from_iter(compared);
    for process in processes {
        let Some(checked) = process.report().and_then(|report| report.clock) else { continue };
        offsets.insert(process.listing.identity.clone(), checked);
    }
    let control = offsets.iter().filter(|(identity, _)| identity.role != Role::Agent);
    let mut control: Vec<ClockOffset> = control.map(|(_, offset)| *offset).collect();
    control.sort_by_key(|offset| offset.least.midpoint(offset.most));
    // With three or more, the median is right even if this process's clock is wrong.
    let (reference, other) = match control.len() {
        0..3 => (ClockOffset::default(), "the answering control host's"),
        count => (control[count / 2], "the control hosts'"),
    };
    let mut skews: Vec<(String, i64)> =
        offsets.iter().map(|(identity, offset)| (identity.to_string(), gap(*offset, reference))).collect();
    skews.sort();
    let problem = |(identity, skew): &(String, i64)| {
        let span = Duration::from_micros(skew.unsigned_abs());
        let amount = if span.as_secs() < 600 { format!("{:.1} s", span.as_secs_f64()) } else { describe(span) };
        let direction = if *skew > 0 { "ahead of" } else { "behind" };
        let message = format!("the clock of {identity} is {amount} {direction} {other}: check NTP with `timedatectl`");
        Problem::new(ProblemKind::ClockSkew, identity, message)
    };
    let problems = skews.iter().filter(|(_, skew)| skew.unsigned_abs() > SKEW_MAX_US).map(problem).collect();
    (skews, problems)
}

/// The least by which `offset` is ahead of `reference`, or behind it.
fn gap(offset: ClockOffset, reference: ClockOffset) -> i64 {
    let (ahead, behind) = (offset.least.saturating_sub(reference.most), offset.most.saturating_sub(reference.least));
    if ahead > 0 { ahead } else { behind.min(0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::Report;

    /// The problems of processes whose offsets have these bounds in milliseconds.
    fn problems(offsets: &[(&str, i64, i64)]) -> Vec<String> {
        let process = |&(identity, least, most): &(&str, i64, i64)| {
            let clock = Some(ClockOffset { least: least * 1000, most: most * 1000 });
            Process::example(identity, Some(Ok(Report { clock, ..Report::default() })))
        };
        let (_, problems) = assess(&offsets.iter().map(process).collect::<Vec<_>>(), Vec::new());
        problems.into_iter().map(|problem| problem.message.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn slow_call_is_no_skew() {
        assert_eq!(problems(&[("control/c1", 0, 0), ("agent/a", -5, 1900), ("agent/b", -1900, 5)]), [""; 0]);
        let behind = "the clock of agent/a is 3.0 s behind the answering control host's";
        assert_eq!(problems(&[("control/c1", 0, 0), ("agent/a", -4900, -3000)]), [behind]);
    }

    #[test]
    fn wrong_clock_of_the_answering_host_is_blamed() {
        let offsets = [
            ("control/c1", 0, 0),
            ("control/c2", -9002, -9000),
            ("control/c3", -9003, -9001),
            ("agent/a", -9005, -8995),
        ];
        assert_eq!(problems(&offsets), ["the clock of control/c1 is 9.0 s ahead of the control hosts'"]);
    }
}
