//! The results of health checks, counted as HAProxy counts them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use node_spec::balancer::{Member, MemberId, Monitor, MonitorType, Pool, PoolProtocol};

/// The members that have been checked.
pub(crate) type CheckStates = BTreeMap<MemberId, CheckState>;

/// The state of a monitored member. The default is a new member: healthy until its first failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckState {
    pub(crate) is_failed: bool,
    /// Below the monitor's `max_retries` for a failed member. Each success raises it, each failure lowers it.
    pub(crate) score: u8,
}

impl CheckState {
    /// Its score under `monitor`, whose thresholds may have changed.
    pub(crate) fn score_under(self, monitor: &Monitor) -> u8 {
        let rise = monitor.max_retries;
        if self.is_failed { self.score.min(rise - 1) } else { self.score.clamp(rise, full_score(monitor)) }
    }

    /// The state after another check.
    pub(crate) fn after(self, has_passed: bool, monitor: &Monitor) -> CheckState {
        let (score, rise) = (self.score_under(monitor), monitor.max_retries);
        match (has_passed, self.is_failed) {
            (true, true) if score + 1 < rise => CheckState { is_failed: true, score: score + 1 },
            (true, _) => CheckState { is_failed: false, score: full_score(monitor) },
            (false, false) if score > rise => CheckState { is_failed: false, score: score - 1 },
            (false, _) => CheckState { is_failed: true, score: 0 },
        }
    }
}

fn full_score(monitor: &Monitor) -> u8 {
    monitor.max_retries + monitor.max_retries_down - 1
}

pub(crate) fn is_failed(states: &CheckStates, member: &Member) -> bool {
    states.get(&member.id).is_some_and(|state| state.is_failed)
}

/// The members of `pool` that get traffic and checks.
pub(crate) fn enabled_members(pool: &Pool) -> impl Iterator<Item = &Member> {
    pool.members.iter().filter(|member| pool.is_enabled && member.is_enabled)
}

/// The monitor of `pool`, if it has members to check.
pub(crate) fn active_monitor(pool: &Pool) -> Option<&Monitor> {
    pool.monitor.as_ref().filter(|_| enabled_members(pool).next().is_some())
}

/// The active monitor of `pool`, if the agent runs its checks.
pub(crate) fn agent_monitor(pool: &Pool) -> Option<&Monitor> {
    active_monitor(pool).filter(|monitor| pool.protocol == PoolProtocol::Udp || monitor.kind == MonitorType::Ping)
}

/// The active monitor of `pool`, if HAProxy runs its checks.
pub(crate) fn haproxy_monitor(pool: &Pool) -> Option<&Monitor> {
    active_monitor(pool).filter(|_| agent_monitor(pool).is_none())
}

/// The address and port of a member's checks.
pub(crate) fn check_target(member: &Member) -> SocketAddr {
    (member.monitor_address.unwrap_or(member.address), member.monitor_port.unwrap_or(member.port)).into()
}

/// The `Host` header of an HTTP check. HTTP/1.1 requires one.
pub(crate) fn check_host(monitor: &Monitor, vips: &[IpAddr]) -> Option<String> {
    let vip = vips.first().filter(|_| monitor.http.is_http11);
    let vip = vip.map(|vip| if vip.is_ipv4() { vip.to_string() } else { format!("[{vip}]") });
    monitor.http.domain_name.as_ref().map(ToString::to_string).or(vip)
}

#[cfg(test)]
mod tests {
    use node_spec::balancer::HttpCheck;

    use super::*;

    #[test]
    fn only_consecutive_results_change_the_state() {
        let (kind, http) = (MonitorType::Ping, HttpCheck::default());
        let monitor = Monitor { kind, delay_seconds: 1, timeout_seconds: 1, max_retries: 2, max_retries_down: 3, http };
        let states = |results: &str| -> String {
            let step = |state: &mut CheckState, result: char| {
                *state = state.after(result == '+', &monitor);
                Some(if state.is_failed { 'x' } else { 'o' })
            };
            results.chars().scan(CheckState::default(), step).collect()
        };
        assert_eq!(states("+--+---+-++"), "ooooooxxxxo");
        assert_eq!(states("-"), "x");
    }
}
