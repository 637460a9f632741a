//! Probes a process: from here, from other instances, and from a few processes on other machines.

use std::sync::Arc;
use std::time::Duration;

use proto::liveness::v1::ReachRequest;
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use rpc::{Probe, Prober, Target};
use telemetry::Cx;
use world::World;

use super::Instance;
use crate::core::{ProbeResult, ProcessKey};
use crate::wire as convert;

/// A probe ends this long before its result is judged.
const JUDGED_LATER: Duration = Duration::from_millis(80);
/// The number of connections per probe, and the time between them: even with 20% packet loss, all of them rarely fail.
const CONNECTIONS: u32 = 3;
const CONNECTIONS_APART: Duration = Duration::from_millis(120);
/// The number of processes that are asked to probe.
const ASKED: usize = 2;
/// The number of random candidates for that; some may not be suitable.
const DRAWS: usize = 8;

impl Instance {
    pub(super) fn try_to_reach(self: &Arc<Self>, process: ProcessKey, endpoint: String, round: u64) {
        let within = self.settings().verdict_after.saturating_sub(JUDGED_LATER);
        let own = Arc::clone(self);
        let (subject, to) = (Arc::clone(&process), endpoint.clone());
        self.world.spawn("liveness try", async move {
            let Ok(_permit) = own.probes.acquire().await else { return };
            let tried = reach(&own.world, &own.options.prober, &to, within).await;
            own.record_probe(&subject, round, &own.name.clone(), true, tried);
        });
        for target in self.other_instances() {
            let (own, subject, to) = (Arc::clone(self), Arc::clone(&process), endpoint.clone());
            self.world.spawn("liveness try elsewhere", async move {
                let cx = Cx::root(&own.options.ring, None, own.world.now() + within * 2);
                let mut client = LivenessServiceClient::new(own.options.peers.channel(&target, &cx));
                if let Ok(response) = client.reach(ReachRequest { endpoint: to }).await {
                    let tried = convert::tried_of(response.into_inner().tried());
                    own.record_probe(&subject, round, &target.to_string(), true, tried);
                }
            });
        }
        self.ask_processes(&process, &endpoint, round);
    }

    /// Other instances that are alive.
    fn other_instances(&self) -> Vec<Target> {
        let inside = self.inside.lock();
        let others = inside.core.instances().filter(|listing| listing.identity != self.options.own);
        others.filter(|listing| listing.takes_calls()).filter_map(|listing| listing.target()).collect()
    }

    /// Asks a few random processes on other machines to probe.
    fn ask_processes(&self, process: &ProcessKey, endpoint: &str, round: u64) {
        let mut inside = self.inside.lock();
        let machine = |process: &ProcessKey| inside.core.get(process).map(|listing| listing.machine.clone());
        let target_machine = machine(process);
        let held = u64::try_from(inside.core.held()).unwrap_or(u64::MAX);
        let mut asked = Vec::new();
        for _ in 0..DRAWS {
            let drawn = usize::try_from(self.world.random_below(held.max(1))).unwrap_or(0);
            let Some(one) = inside.core.observer(drawn).filter(|one| *one != process) else { continue };
            // A process that contains this instance would give the same answer.
            let elsewhere = inside.streams.get(one).is_some_and(|stream| stream.link.is_some());
            if asked.len() < ASKED && elsewhere && machine(one) != target_machine && !asked.contains(one) {
                asked.push(Arc::clone(one));
            }
        }
        for one in asked {
            inside.questions += 1;
            // These numbers are different from those of the core's own questions, which only ask for an answer.
            let number = inside.questions | 1 << 63;
            inside.asked.insert(number, (Arc::clone(process), round));
            if inside.asked.len() > super::PROBES_MAX * ASKED {
                inside.asked.pop_first();
            }
            if let Some(stream) = inside.streams.get(&one) {
                stream.ask(number, endpoint.to_owned());
            }
        }
    }

    /// Handles `observer`'s answer to a probe request. Returns whether `number` was such a request.
    pub(super) fn answered(self: &Arc<Self>, observer: &str, number: u64, tried: Option<ProbeResult>) -> bool {
        let question = self.inside.lock().asked.remove(&number);
        let Some((process, round)) = question else { return number >> 63 == 1 };
        self.record_probe(&process, round, observer, false, tried);
        true
    }

    fn record_probe(
        self: &Arc<Self>,
        process: &ProcessKey,
        round: u64,
        observer: &str,
        instance: bool,
        tried: Option<ProbeResult>,
    ) {
        if let Some(tried) = tried {
            self.with(|core, now| core.handle_probe(now, process, round, &observer.to_owned(), instance, tried));
        }
    }

    /// Probes `endpoint` for another instance.
    pub(super) async fn reach_for_another(&self, endpoint: &str) -> Option<ProbeResult> {
        let within = self.settings().verdict_after.saturating_sub(JUDGED_LATER);
        let _permit = self.probes.acquire().await.ok()?;
        reach(&self.world, &self.options.prober, endpoint, within).await
    }
}

/// Whether a process listens at `endpoint`; `None` if the probe could not be made.
pub(crate) async fn reach(
    world: &World,
    prober: &Arc<dyn Prober>,
    endpoint: &str,
    within: Duration,
) -> Option<ProbeResult> {
    let mut under_way = futures_util::stream::FuturesUnordered::new();
    for number in 0..CONNECTIONS {
        let (world, prober, endpoint) = (world.clone(), Arc::clone(prober), endpoint.to_owned());
        let wait = (CONNECTIONS_APART * number).min(within);
        under_way.push(async move {
            if !wait.is_zero() {
                world.sleep(wait).await;
            }
            prober.probe(&endpoint, within - wait).await
        });
    }
    let mut silent = false;
    while let Some(probe) = futures_util::StreamExt::next(&mut under_way).await {
        match probe {
            Probe::Connected => return Some(ProbeResult::Connected),
            Probe::Refused => return Some(ProbeResult::Refused),
            Probe::Silent => silent = true,
            Probe::Untried => {}
        }
    }
    silent.then_some(ProbeResult::Silent)
}
