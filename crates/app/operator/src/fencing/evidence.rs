//! Decides whether a host has failed, or only this coordinator's view of it.
//!
//! A liveness verdict is not enough: an agent also loses its session when either clock is wrong, or when this host is
//! partitioned. So the agent is probed without certificates, and the other control hosts must confirm the result.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use names::{Directory, Listing};
use pki::{Identity, Role};
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use proto::liveness::v1::{ProbeResult, ReachRequest};
use rpc::{Peers, Probe, Prober, Target};
use telemetry::Cx;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a host whose agent has no session, as seen from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostState {
    /// It does not answer.
    Silent,
    /// Its kernel accepts connections, and its agent does not answer on them.
    Hung,
    /// Its agent answers.
    Running,
    /// It is up without an agent, or could not be probed.
    NotFailed,
}

impl HostState {
    pub(super) fn has_failed(self) -> bool {
        matches!(self, HostState::Silent | HostState::Hung)
    }
}

/// The reason why a host is not fenced, worded to follow its name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Objection {
    #[error("its agent runs, and answers TLS handshakes. Check the clocks, and the agent's log")]
    AgentRuns,
    #[error("{0} reaches it. Check the network of this control host")]
    ReachedBy(String),
    #[error("only {confirmed} of {total} control hosts confirm that. Check the others, or run `mainstay node fence`")]
    TooFewWitnesses { confirmed: usize, total: usize },
}

/// Another control process that can probe hosts.
pub(super) struct Witness {
    id: String,
    /// `None`: it is not connected.
    target: Option<Target>,
}

/// Probes the agent at `endpoint`; `is_unreachable`: liveness has waited for it in vain, and has not seen it exit.
pub(super) async fn probe(prober: &dyn Prober, endpoint: &str, is_unreachable: bool) -> HostState {
    match prober.probe(endpoint, PROBE_TIMEOUT).await {
        Probe::Silent => HostState::Silent,
        Probe::Connected if is_unreachable => match prober.answers_tls(endpoint, PROBE_TIMEOUT).await {
            true => HostState::Running,
            false => HostState::Hung,
        },
        Probe::Connected | Probe::Refused | Probe::Untried => HostState::NotFailed,
    }
}

/// Probes a host that would be isolated. Its guests outlive a hung agent, so it is hung only if its lease is not served either.
pub(super) async fn probe_leaseholder(prober: &dyn Prober, endpoint: &str, is_waited_for: bool) -> HostState {
    let state = probe(prober, endpoint, is_waited_for).await;
    let Some(agent) = endpoint.parse::<SocketAddr>().ok().filter(|_| state == HostState::Hung) else { return state };
    match probe(prober, &SocketAddr::new(agent.ip(), node_spec::lease::PORT).to_string(), true).await {
        HostState::Hung => HostState::Hung,
        // A firewall may drop that port.
        HostState::Silent | HostState::Running | HostState::NotFailed => HostState::NotFailed,
    }
}

/// The witnesses among the `recorded` control processes. The directory alone would omit those beyond a partition.
pub(super) fn find_witnesses(recorded: &[String], directory: &Directory, own: &Identity) -> Vec<Witness> {
    let find = |id: &String| {
        let (role, name) = id.split_once('/')?;
        let role = role.parse::<Role>().ok().filter(|role| [Role::Control, Role::Liveness].contains(role))?;
        let listing = directory.get(role, name);
        // A process that is known to have exited is not beyond a partition.
        let is_excused = listing.as_ref().is_some_and(|it| it.status.is_final() || !it.roles.contains(&Role::Liveness));
        let target = listing.as_deref().filter(|it| it.takes_calls()).and_then(Listing::target);
        (!is_excused && *id != own.to_string()).then(|| Witness { id: id.clone(), target })
    };
    recorded.iter().filter_map(find).collect()
}

/// Asks `witnesses` to confirm that the host at `endpoint` is in the failed `state`.
pub(super) async fn confirm(
    peers: &dyn Peers,
    cx: &Cx,
    witnesses: &[Witness],
    endpoint: &str,
    state: HostState,
) -> Result<(), Objection> {
    let results = join_all(witnesses.iter().map(|witness| ask(peers, cx, witness, endpoint))).await;
    weigh(state, witnesses, &results)
}

async fn ask(peers: &dyn Peers, cx: &Cx, witness: &Witness, endpoint: &str) -> ProbeResult {
    let Some(target) = &witness.target else { return ProbeResult::Unspecified };
    let mut client = LivenessServiceClient::new(peers.channel(target, cx));
    let response = client.reach(ReachRequest { endpoint: endpoint.to_owned() }).await;
    response.map_or(ProbeResult::Unspecified, |response| response.into_inner().tried())
}

fn weigh(state: HostState, witnesses: &[Witness], results: &[ProbeResult]) -> Result<(), Objection> {
    let total = witnesses.len() + 1;
    let mut confirmed = 1;
    for (witness, result) in witnesses.iter().zip(results) {
        match result {
            ProbeResult::Unspecified => {}
            ProbeResult::Silent => confirmed += 1,
            ProbeResult::Connected if state == HostState::Hung => confirmed += 1,
            ProbeResult::Connected | ProbeResult::Refused => return Err(Objection::ReachedBy(witness.id.clone())),
        }
    }
    // Half is enough: the failed host may be the other control host, and only the side with the store can fence.
    if confirmed * 2 >= total { Ok(()) } else { Err(Objection::TooFewWitnesses { confirmed, total }) }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use world::BoxFuture;

    use super::*;

    struct ListeningHost {
        answers_tls: bool,
    }

    impl Prober for ListeningHost {
        fn probe(&self, _: &str, _: Duration) -> BoxFuture<'static, Probe> {
            Box::pin(std::future::ready(Probe::Connected))
        }

        fn answers_tls(&self, _: &str, _: Duration) -> BoxFuture<'static, bool> {
            Box::pin(std::future::ready(self.answers_tls))
        }
    }

    #[test]
    fn unreachable_agent_that_answers_tls_has_not_failed() {
        let state = |answers_tls| probe(&ListeningHost { answers_tls }, "n1", true).now_or_never().unwrap();
        assert_eq!([true, false].map(state), [HostState::Running, HostState::Hung]);
    }

    #[test]
    fn partitioned_coordinator_gets_no_confirmation() {
        use ProbeResult::{Connected, Refused, Silent, Unspecified};
        let own = Identity { cell: "c".into(), role: Role::Control, name: "c1".into() };
        let recorded = ["api/a", "control/c1", "control/c2", "control/c3"].map(str::to_owned);
        let witnesses = find_witnesses(&recorded, &Directory::new(), &own);
        let weigh_silence = |results: [ProbeResult; 2]| weigh(HostState::Silent, &witnesses, &results);
        assert_eq!(weigh_silence([Unspecified; 2]), Err(Objection::TooFewWitnesses { confirmed: 1, total: 3 }));
        for reached in [Connected, Refused] {
            assert_eq!(weigh_silence([Silent, reached]), Err(Objection::ReachedBy("control/c3".into())));
        }
        assert_eq!(weigh_silence([Silent, Unspecified]), Ok(()));
        assert_eq!(weigh(HostState::Hung, &witnesses, &[Connected; 2]), Ok(()));
        assert_eq!(weigh(HostState::Silent, &[], &[]), Ok(()));
    }
}
