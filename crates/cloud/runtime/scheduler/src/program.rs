//! An external policy program that chooses hosts instead of the scheduler: in any language, on the same machine.
//!
//! It is called with a deadline, and its response is validated against the offer. If it is late, unreachable or
//! invalid, the scheduler decides itself, losing at most the deadline. After several consecutive failures it is skipped
//! with exponential backoff, then probed alongside a decision that does not wait for it, so a dead program costs almost
//! nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::scheduler::policy::v1 as wire;
use proto::scheduler::policy::v1::policy_service_client::PolicyServiceClient;
use rpc::{Channel, Wire};
use scheduler_core::{Choice, HostNo, Hosts, Offer, Policy, Request, Weigher, offer};
use telemetry::{Cx, Ring};
use world::{Mono, World};

/// Connects to a program at an address.
pub type ProgramConnector = Arc<dyn Fn(&str) -> Arc<dyn Wire> + Send + Sync>;

/// The number of consecutive failures that starts the backoff.
const FAILURES_MAX: u32 = 3;
/// The initial and maximum backoff.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The length limit of a stored error: a program may return a very long one.
const REASON_CHARS_MAX: usize = 200;
/// How long a failure is reported as a problem of the process.
const PROBLEM_TTL: Duration = Duration::from_secs(600);

/// The configured program, if any, and its statistics.
#[derive(Default)]
pub(crate) struct Program(Mutex<Option<State>>);

struct State {
    address: Arc<str>,
    wire: Arc<dyn Wire>,
    wait: Duration,
    answers: u64,
    failures: BTreeMap<&'static str, u64>,
    last_error: String,
    failed: Option<Mono>,
    /// Failures since the last valid response.
    consecutive_failures: u32,
    /// The end of the current backoff.
    backoff_until: Option<Mono>,
    backoff: Duration,
}

/// A program's call statistics.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProgramStats {
    pub(crate) address: Arc<str>,
    pub(crate) answers: u64,
    pub(crate) failures: BTreeMap<&'static str, u64>,
    pub(crate) backing_off: bool,
    pub(crate) last_error: String,
}

/// Why a call failed.
struct Failure {
    kind: &'static str,
    reason: String,
}

/// How the program may be called at present.
enum CallMode {
    /// A call that the decision waits for.
    Ask(Call),
    /// A health probe; the decision does not wait.
    Probe(Call),
}

struct Call {
    address: Arc<str>,
    wire: Arc<dyn Wire>,
    wait: Duration,
}

impl Program {
    /// Sets the program's address; empty disables it.
    pub(crate) fn configure(&self, connector: Option<&ProgramConnector>, address: &str, wait: Duration) {
        let mut state = self.0.lock();
        match &mut *state {
            Some(state) if *state.address == *address => state.wait = wait,
            Some(_) | None => {
                *state = connector.filter(|_| !address.is_empty()).map(|connector| State {
                    address: address.into(),
                    wire: connector(address),
                    wait,
                    answers: 0,
                    failures: BTreeMap::new(),
                    last_error: String::new(),
                    failed: None,
                    consecutive_failures: 0,
                    backoff_until: None,
                    backoff: BACKOFF.0,
                });
            }
        }
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.0.lock().is_some()
    }

    /// The program's choice among the hosts of `offer`, and its address. `None`: the scheduler decides.
    pub(crate) async fn choose(
        self: &Arc<Self>,
        cx: &Cx,
        subject: &Bytes,
        request: &Request,
        offer: &Offer,
    ) -> Option<(Vec<Choice>, Arc<str>)> {
        if offer.hosts.is_empty() {
            return None;
        }
        match self.next_call(cx.world().now())? {
            CallMode::Ask(call) => {
                let answer = call.send(cx, choose_request(subject, request, offer)).await;
                let chosen = answer.and_then(|answer| validate_choices(answer, offer, request.limit));
                self.note(cx, &call, chosen.as_ref().err());
                Some((chosen.ok()?, call.address))
            }
            CallMode::Probe(call) => {
                let (program, cx, message) = (Arc::clone(self), cx.clone(), choose_request(subject, request, offer));
                let (offer, limit) = (offer.clone(), request.limit);
                cx.world().clone().spawn("policy program", async move {
                    let answer = call.send(&cx, message).await;
                    program.note(
                        &cx,
                        &call,
                        answer.and_then(|answer| validate_choices(answer, &offer, limit)).err().as_ref(),
                    );
                });
                None
            }
        }
    }

    fn next_call(&self, now: Mono) -> Option<CallMode> {
        let mut state = self.0.lock();
        let state = state.as_mut()?;
        let call = Call { address: Arc::clone(&state.address), wire: Arc::clone(&state.wire), wait: state.wait };
        match state.backoff_until {
            None => Some(CallMode::Ask(call)),
            Some(until) if now < until => None,
            Some(_) => {
                // Only one probe runs at a time.
                state.backoff_until = Some(now + state.wait + state.backoff);
                Some(CallMode::Probe(call))
            }
        }
    }

    fn note(&self, cx: &Cx, call: &Call, failure: Option<&Failure>) {
        let mut state = self.0.lock();
        // Results of another program do not count for this one.
        let Some(state) = state.as_mut().filter(|state| state.address == call.address) else { return };
        let Some(Failure { kind, reason }) = failure else {
            state.answers += 1;
            (state.consecutive_failures, state.backoff_until, state.backoff) = (0, None, BACKOFF.0);
            return;
        };
        let now = cx.world().now();
        *state.failures.entry(kind).or_default() += 1;
        state.last_error = reason.chars().take(REASON_CHARS_MAX).collect();
        state.failed = Some(now);
        state.consecutive_failures += 1;
        if state.consecutive_failures == FAILURES_MAX {
            tracing::warn!(
                address = &*state.address,
                reason = state.last_error,
                "the policy program is failing; the scheduler decides itself"
            );
        }
        if state.consecutive_failures >= FAILURES_MAX {
            state.backoff_until = Some(now + state.backoff);
            state.backoff = (state.backoff * 2).min(BACKOFF.1);
        }
    }

    /// The program's statistics, if one is configured.
    pub(crate) fn stats(&self) -> Option<ProgramStats> {
        self.0.lock().as_ref().map(|state| ProgramStats {
            address: Arc::clone(&state.address),
            answers: state.answers,
            failures: state.failures.clone(),
            backing_off: state.backoff_until.is_some(),
            last_error: state.last_error.clone(),
        })
    }

    /// Its current problem, for operators.
    pub(crate) fn problem(&self, now: Mono, key: &str) -> Option<String> {
        let state = self.0.lock();
        let state = state.as_ref()?;
        state.failed.filter(|failed| now.since(*failed) < PROBLEM_TTL)?;
        let all: u64 = state.failures.values().sum();
        Some(format!(
            "the policy program at {} has failed {all} times ({}), and the scheduler has decided itself: \
             repair it, or remove it with `mainstay config unset {key}`",
            state.address, state.last_error
        ))
    }
}

impl Call {
    async fn send(&self, cx: &Cx, request: wire::ChooseRequest) -> Result<wire::ChooseResponse, Failure> {
        let world = cx.world();
        let until = cx.until(world.now() + self.wait);
        let mut client = PolicyServiceClient::new(Channel::new(Arc::clone(&self.wire), &until));
        // The timeout covers the body too: timely headers do not guarantee it.
        let late = |_| Failure { kind: "late", reason: format!("no answer within {} ms", self.wait.as_millis()) };
        let answer = world.timeout_at(until.deadline(), client.choose(request)).await.map_err(late)?;
        if until.left().is_zero() {
            return Err(late(world::TimeoutError));
        }
        let unreachable = |status| Failure { kind: "away", reason: rpc::Error::from(status).reason };
        Ok(answer.map_err(unreachable)?.into_inner())
    }
}

fn choose_request(subject: &Bytes, request: &Request, offer: &Offer) -> wire::ChooseRequest {
    let column = |(class, rooms): &(String, Vec<(u64, u64)>)| wire::Column {
        resource: class.clone(),
        free: rooms.iter().map(|(free, _)| *free).collect(),
        size: rooms.iter().map(|(_, size)| *size).collect(),
    };
    let weigher = |(at, weigher): (usize, &Weigher)| wire::Weigher {
        name: weigher.name().to_owned(),
        scores: offer.hosts.iter().map(|host| host.scores[at]).collect(),
    };
    wire::ChooseRequest {
        resources: request.resources.clone(),
        project: request.project.clone(),
        image_sha256: request.image.clone(),
        subject: subject.clone(),
        limit: u32::try_from(request.limit).unwrap_or(u32::MAX),
        hosts: offer.hosts.iter().map(|host| host.host.to_string()).collect(),
        columns: offer.columns.iter().map(column).collect(),
        weighers: Weigher::ALL.iter().enumerate().map(weigher).collect(),
        zones: offer.hosts.iter().map(|host| host.zone.to_string()).collect(),
    }
}

/// Validates a response and returns the hosts that it chooses from `offer`.
fn validate_choices(answer: wire::ChooseResponse, offer: &Offer, limit: usize) -> Result<Vec<Choice>, Failure> {
    let wrong = |reason: String| Failure { kind: "wrong", reason };
    let wire::ChooseResponse { hosts, scores } = answer;
    if hosts.is_empty() {
        if scores.len() != offer.hosts.len() {
            return Err(wrong(format!("it returned {} scores for {} hosts", scores.len(), offer.hosts.len())));
        }
        if scores.iter().any(|score| !score.is_finite()) {
            return Err(wrong("it returned a score that is not a number".into()));
        }
        let mut ranked: Vec<_> = offer.hosts.iter().zip(scores).filter(|(_, score)| *score >= 0.0).collect();
        // A stable sort, so that ties keep the order of the offer.
        ranked.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        if ranked.is_empty() {
            return Err(wrong("it accepts none of the hosts".into()));
        }
        return Ok(ranked.into_iter().take(limit).map(|(host, score)| host.chosen(score)).collect());
    }
    if hosts.len() > limit {
        return Err(wrong(format!("it named {} hosts, but {limit} are allowed", hosts.len())));
    }
    let mut offered: BTreeMap<&str, _> = offer.hosts.iter().map(|host| (&*host.host, host)).collect();
    // The hosts are listed best first, so the first gets the highest score.
    let ranks = (0..hosts.len()).rev().map(|rank| rank as f64);
    let chosen = hosts.iter().zip(ranks).map(|(name, rank)| {
        let host = offered.remove(name.as_str());
        Ok(host.ok_or_else(|| wrong(format!("it named {name:?}, which was not offered, or twice")))?.chosen(rank))
    });
    chosen.collect()
}

/// Calls a program for recorded requests, to test it on a trace.
pub struct Adviser {
    program: Arc<Program>,
    cx: Cx,
}

impl Adviser {
    /// The program at `address`, with a timeout of `wait`.
    pub fn new(world: &World, connector: &ProgramConnector, address: &str, wait: Duration) -> Adviser {
        let program = Arc::new(Program::default());
        program.configure(Some(connector), address, wait);
        let cx = Cx::root(&Ring::new(world, "adviser"), None, world.now() + Duration::from_secs(u32::MAX.into()));
        Adviser { program, cx }
    }

    /// The program's best host among those that `policy` would weigh; `None` if there are none or it fails.
    pub async fn choose(&self, hosts: &Hosts, policy: &Policy, request: &Request) -> Option<HostNo> {
        let subject = Bytes::copy_from_slice(&request.subject.to_be_bytes());
        let (choices, _) = self.program.choose(&self.cx, &subject, request, &offer(hosts, policy, request)).await?;
        choices.first().map(|choice| choice.number)
    }
}
