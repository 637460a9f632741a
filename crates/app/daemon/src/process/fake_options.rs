//! The delays and failures of fake nodes. Instant success would hide a client's missing waits and error handling.

use std::time::Duration;

use driver_fake::{DriverCall, Faults, Latency};

use crate::flag_values::{parse_fake_delay, parse_percent};

/// The calls that take noticeable time on a real node.
const SLOW_CALLS: [DriverCall; 13] = [
    DriverCall::Start,
    DriverCall::Stop,
    DriverCall::Reconfigure,
    DriverCall::Send,
    DriverCall::Absent,
    DriverCall::Export,
    DriverCall::Attach,
    DriverCall::Detach,
    DriverCall::Grow,
    DriverCall::Copy,
    DriverCall::BackUp,
    DriverCall::Plug,
    DriverCall::Balancer,
];

/// Options for fake nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct FakeOptions {
    /// On fake nodes, each start, stop, attachment, copy or deletion takes from half of this time to all of it.
    #[arg(long, value_name = "DURATION", value_parser = parse_fake_delay)]
    pub fake_delay: Option<Duration>,
    /// On fake nodes, this share of new servers ends in ERROR.
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    pub fake_failure_rate: Option<u8>,
    /// On fake nodes, new servers whose name contains this text end in ERROR.
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub fake_failure_name: Option<String>,
}

impl FakeOptions {
    /// Refuses these options for real guests.
    pub fn require_unset(&self) -> anyhow::Result<()> {
        anyhow::ensure!(*self == FakeOptions::default(), "the options --fake-* need --driver fake");
        Ok(())
    }

    /// The arguments that pass them to another process.
    pub fn format_arguments(&self) -> Vec<String> {
        let delay = self.fake_delay.map(|delay| format!("--fake-delay={}", delay.as_secs_f64()));
        let rate = self.fake_failure_rate.map(|rate| format!("--fake-failure-rate={rate}"));
        let name = self.fake_failure_name.as_ref().map(|name| format!("--fake-failure-name={name}"));
        [delay, rate, name].into_iter().flatten().collect()
    }

    pub(super) fn apply(&self, faults: &mut Faults) {
        if let Some(delay) = self.fake_delay {
            faults.latency.extend(SLOW_CALLS.map(|call| (call, Latency { min: delay / 2, spread: delay / 2 })));
        }
        faults.failing_percent = self.fake_failure_rate.unwrap_or(0);
        faults.failing_name.clone_from(&self.fake_failure_name);
    }
}
