//! Statistics of a storm, and their human-readable table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::workload::RequestCounts;

/// The injected faults, the requests and the final state.
#[derive(Debug, Default)]
pub struct Tally {
    /// Fault counts by kind and target.
    pub faults: BTreeMap<(&'static str, &'static str), usize>,
    /// Operations interrupted by a kill, counted by target and step.
    pub interrupted: BTreeMap<(&'static str, String), usize>,
    /// Requests by kind.
    pub requests: BTreeMap<&'static str, RequestCounts>,
    /// Servers by state, after healing and before deletion.
    pub servers_by_state: BTreeMap<String, usize>,
    /// Time from the first fault to the last check.
    pub duration: Duration,
}

impl Tally {
    pub(super) fn count(&mut self, kind: &'static str, target: &'static str) {
        *self.faults.entry((kind, target)).or_default() += 1;
    }

    pub(super) fn interrupted(&mut self, target: &'static str, step: String) {
        *self.interrupted.entry((target, step)).or_default() += 1;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "after {:.1} s\n\n  faults", self.duration.as_secs_f64())?;
        for ((kind, target), count) in &self.faults {
            writeln!(f, "    {kind:24} {target:14} {count:6}")?;
        }
        writeln!(f, "  operations interrupted by a kill of")?;
        for ((target, step), count) in &self.interrupted {
            writeln!(f, "    {target:24} {step:14} {count:6}")?;
        }
        writeln!(f, "  requests                   accepted  refused  unknown")?;
        for (kind, ended) in &self.requests {
            writeln!(f, "    {kind:24} {:8} {:8} {:8}", ended.accepted, ended.refused, ended.unknown)?;
        }
        writeln!(f, "  servers at the end")?;
        for (state, count) in &self.servers_by_state {
            writeln!(f, "    {state:39} {count:6}")?;
        }
        Ok(())
    }
}
