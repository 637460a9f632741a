//! The durations of the fake driver's calls.

use std::collections::BTreeMap;

use driver_fake::{DriverCall, FakeMachine, Latency};

pub(super) fn apply(machine: &FakeMachine) {
    let latency = |least, most| Latency {
        min: std::time::Duration::from_millis(least),
        spread: std::time::Duration::from_millis(most - least),
    };
    machine.faults(|faults| {
        faults.latency = BTreeMap::from([
            (DriverCall::Find, latency(1, 50)),
            (DriverCall::Network, latency(1, 10)),
            (DriverCall::NoNetwork, latency(1, 10)),
            (DriverCall::Prepare, latency(5, 80)),
            (DriverCall::Start, latency(5, 150)),
            (DriverCall::Stop, latency(5, 100)),
            (DriverCall::Pause, latency(1, 10)),
            (DriverCall::Absent, latency(5, 80)),
            (DriverCall::Export, latency(5, 150)),
            (DriverCall::Balancer, latency(5, 80)),
            (DriverCall::NoBalancer, latency(1, 20)),
        ]);
    });
}
