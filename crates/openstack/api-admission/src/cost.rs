//! The cost of a request. A priority is a lower cost, so no class or flow can starve another.
//!
//! Ordinary requests of one class cost the same, which makes shares independent of scheduling noise. Only unusual work is
//! charged by measurement.

use std::time::Duration;

use crate::flow::{Class, Flow};

/// The cost of an ordinary read. All weights divide it.
const UNIT: u64 = 64;
/// An administrator's share, relative to a project's.
const ADMINISTRATOR_WEIGHT: u64 = 4;
/// The processor time that costs one [`UNIT`].
const UNIT_TIME: Duration = Duration::from_micros(250);

/// The outcome and the resource use of a finished request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Whether it succeeded. The latency of a failure says nothing about the load.
    pub succeeded: bool,
    /// Whether it failed through the client's fault.
    pub rejected: bool,
    /// The time for which it occupied a thread.
    pub busy: Duration,
    /// The number of resources that it created.
    pub created: usize,
}

/// The cost that is charged when a request starts.
pub(crate) fn initial(flow: &Flow, class: Class) -> u64 {
    let units = match class {
        Class::Read | Class::Delete | Class::Transfer => 1,
        Class::Create | Class::Change | Class::Login => 4,
    };
    weighted(flow, units)
}

/// The cost that is charged when a request has ended.
pub(crate) fn additional(flow: &Flow, class: Class, usage: Usage) -> u64 {
    let included = match class {
        Class::Read => Duration::from_millis(1),
        Class::Delete | Class::Create | Class::Change | Class::Login => Duration::from_millis(20),
        Class::Transfer => return 0,
    };
    let units = usage.busy.saturating_sub(included).div_duration_f64(UNIT_TIME) as u64;
    let others = usage.created.saturating_sub(1) as u64;
    weighted(flow, units).saturating_add(initial(flow, class).saturating_mul(others))
}

fn weighted(flow: &Flow, units: u64) -> u64 {
    units.saturating_mul(UNIT) / if flow.is_administrator() { ADMINISTRATOR_WEIGHT } else { 1 }
}
