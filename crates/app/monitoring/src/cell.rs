//! The metrics of the whole cell, as one coordinator sees it.
//!
//! Every coordinator serves them, so queries must aggregate. Only a scrape starts a survey of the cell, and its result is
//! cached, so a cell without Prometheus does no work for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::operator::v1 as wire;
use telemetry::metrics::{Metric, Metrics, Sample, table};
use telemetry::problems::{Problem, ProblemKind};
use world::{BoxFuture, Mono, World};

/// A survey is reused for this long, and longer for each node: 11 s with 5,000 nodes.
const REUSE_BASE: Duration = Duration::from_secs(1);
const REUSE_PER_NODE: Duration = Duration::from_millis(2);
/// A survey that takes longer is abandoned.
const SURVEY_WAIT_MAX: Duration = Duration::from_secs(60);
/// An older survey is not served: missing metrics raise an alert, and outdated ones would hide problems.
const AGE_MAX: Duration = Duration::from_secs(180);
/// The limit on the series of one kind of problem.
const SUBJECTS_MAX: usize = 500;
/// Agents choose parts of some subjects.
const SUBJECT_CHARS_MAX: usize = 200;

/// The result of a survey.
#[derive(Debug, Default)]
pub struct CellState {
    /// All problems.
    pub problems: Vec<Problem>,
    /// The members of etcd.
    pub etcd_members: Vec<wire::EtcdMember>,
    /// The certificates of processes and servers.
    pub certificates: Vec<wire::CertificateExpiry>,
    /// By process, the microseconds by which its clock is ahead.
    pub clock_skews: Vec<(String, i64)>,
    /// The blobs with too few replicas.
    pub images_lacking: Vec<wire::LackingImage>,
    /// The number of operations whose current step has failed.
    pub failing_operations: usize,
    /// The number of servers.
    pub servers: usize,
    /// The nodes that were not removed.
    pub nodes: Vec<NodeState>,
}

/// The state of a node.
#[derive(Debug, Default)]
pub struct NodeState {
    /// Its name.
    pub name: String,
    /// Its availability zone.
    pub zone: String,
    /// Whether its agent is alive.
    pub is_up: bool,
    /// Whether an operator has disabled it.
    pub is_disabled: bool,
    /// Whether its self-check fails.
    pub fails_self_check: bool,
    /// The number of its servers.
    pub servers: usize,
    /// Its resources.
    pub amounts: Vec<wire::Amount>,
}

impl NodeState {
    const STATES: [&'static str; 4] = ["up", "disabled", "failing", "down"];

    fn state(&self) -> &'static str {
        match (self.is_up, self.fails_self_check, self.is_disabled) {
            (false, _, _) => "down",
            (true, true, _) => "failing",
            (true, false, true) => "disabled",
            (true, false, false) => "up",
        }
    }
}

/// The latest survey.
struct Cache {
    world: World,
    latest: Mutex<Option<(Mono, Arc<CellState>)>>,
}

impl Cache {
    /// The latest survey and its age, unless it is too old to serve.
    fn get(&self) -> Option<(Duration, Arc<CellState>)> {
        let (at, state) = self.latest.lock().clone()?;
        Some((self.world.now().since(at), state)).filter(|(age, _)| *age <= AGE_MAX)
    }

    fn is_fresh(&self) -> bool {
        self.get().is_some_and(|(age, state)| age < REUSE_BASE + REUSE_PER_NODE.mul_f64(state.nodes.len() as f64))
    }
}

/// Adds the metrics of the cell to `metrics`. A scrape calls `survey` unless the last result is recent.
pub fn publish(
    world: &World,
    metrics: &Metrics,
    survey: impl Fn() -> BoxFuture<'static, CellState> + Send + Sync + 'static,
) {
    let cache = Arc::new(Cache { world: world.clone(), latest: Mutex::new(None) });
    for (metric, samples) in families() {
        let cache = Arc::clone(&cache);
        metrics.read(metric, move || cache.get().map(|(_, state)| samples(&state)).unwrap_or_default());
    }
    let aged = Arc::clone(&cache);
    metrics.read(&table::STATUS_AGE, move || Vec::from_iter(aged.get().map(|(age, _)| sample(&[], age.as_secs_f64()))));
    metrics.before_scrape(move || {
        let (cache, survey) = (Arc::clone(&cache), (!cache.is_fresh()).then(&survey));
        Box::pin(async move {
            let Some(survey) = survey else { return };
            match cache.world.timeout(SURVEY_WAIT_MAX, survey).await {
                Ok(state) => *cache.latest.lock() = Some((cache.world.now(), Arc::new(state))),
                Err(_) => tracing::warn!("the survey of the cell for its metrics did not finish in time"),
            }
        })
    });
}

type Samples = fn(&CellState) -> Vec<Sample>;

fn families() -> [(&'static Metric, Samples); 18] {
    [
        (&table::PROBLEMS, problem_counts),
        (&table::PROBLEM_SUBJECTS, problem_subjects),
        (&table::STORE_AVAILABLE, |cell| {
            let is_unavailable = cell.problems.iter().any(|problem| problem.kind == ProblemKind::StoreUnavailable);
            vec![sample(&[], flag(!is_unavailable))]
        }),
        (&table::NODES, node_counts),
        (&table::NODE_UP, |cell| by_node(cell, |node| flag(node.is_up))),
        (&table::NODE_ENABLED, |cell| by_node(cell, |node| flag(!node.is_disabled))),
        (&table::NODE_SELF_CHECK, |cell| by_node(cell, |node| flag(!node.fails_self_check))),
        (&table::NODE_SERVERS, |cell| by_node(cell, |node| node.servers as f64)),
        (&table::CAPACITY, |cell| by_zone_and_class(cell, |amount| amount.capacity)),
        (&table::ALLOCATED, |cell| by_zone_and_class(cell, |amount| amount.used)),
        (&table::SERVERS, |cell| vec![sample(&[], cell.servers as f64)]),
        (&table::OPERATIONS_STUCK, |cell| vec![sample(&[], cell.failing_operations as f64)]),
        (&table::BLOBS_UNDER_REPLICATED, |cell| vec![sample(&[], cell.images_lacking.len() as f64)]),
        (&table::BLOBS_UNAVAILABLE, |cell| {
            vec![sample(&[], cell.images_lacking.iter().filter(|blob| blob.there == 0).count() as f64)]
        }),
        (&table::ETCD_MEMBER_UP, |cell| by_member(cell, |member| member.healthy)),
        (&table::ETCD_MEMBER_LEADER, |cell| by_member(cell, |member| member.leader)),
        (&table::CERTIFICATE_EXPIRY, certificate_expiries),
        (&table::CLOCK_SKEW, |cell| {
            cell.clock_skews.iter().map(|(peer, micros)| sample(&[peer.as_str()], *micros as f64 / 1e6)).collect()
        }),
    ]
}

fn sample(labels: &[&str], value: f64) -> Sample {
    (labels.iter().map(|label| (*label).to_owned()).collect(), value)
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

fn problem_counts(cell: &CellState) -> Vec<Sample> {
    let count = |kind: &ProblemKind| cell.problems.iter().filter(|problem| problem.kind == *kind).count() as f64;
    ProblemKind::ALL.iter().map(|kind| sample(&[kind.name(), kind.severity().name()], count(kind))).collect()
}

fn problem_subjects(cell: &CellState) -> Vec<Sample> {
    let mut counts: BTreeMap<ProblemKind, BTreeMap<String, f64>> = BTreeMap::new();
    for problem in &cell.problems {
        let subject = problem.subject.chars().take(SUBJECT_CHARS_MAX).collect();
        *counts.entry(problem.kind).or_default().entry(subject).or_default() += 1.0;
    }
    let of_kind = |(kind, subjects): (ProblemKind, BTreeMap<String, f64>)| {
        let first = subjects.into_iter().take(SUBJECTS_MAX);
        first.map(move |(subject, count)| sample(&[kind.name(), kind.severity().name(), subject.as_str()], count))
    };
    counts.into_iter().flat_map(of_kind).collect()
}

fn node_counts(cell: &CellState) -> Vec<Sample> {
    let count = |state: &str| cell.nodes.iter().filter(|node| node.state() == state).count() as f64;
    NodeState::STATES.into_iter().map(|state| sample(&[state], count(state))).collect()
}

fn by_node(cell: &CellState, value: fn(&NodeState) -> f64) -> Vec<Sample> {
    cell.nodes.iter().map(|node| sample(&[node.name.as_str()], value(node))).collect()
}

/// Sums over the nodes that accept servers. A zone without such nodes has zeros.
fn by_zone_and_class(cell: &CellState, value: fn(&wire::Amount) -> u64) -> Vec<Sample> {
    let mut sums: BTreeMap<[&str; 2], f64> = BTreeMap::new();
    for node in &cell.nodes {
        for amount in &node.amounts {
            let sum = sums.entry([node.zone.as_str(), amount.class.as_str()]).or_default();
            *sum += flag(node.state() == "up") * value(amount) as f64;
        }
    }
    sums.into_iter().map(|(labels, sum)| sample(&labels, sum)).collect()
}

fn by_member(cell: &CellState, is_set: fn(&wire::EtcdMember) -> bool) -> Vec<Sample> {
    let of_member = |member: &wire::EtcdMember| {
        let name = if member.name.is_empty() { &member.address } else { &member.name };
        sample(&[name.as_str()], flag(is_set(member)))
    };
    cell.etcd_members.iter().map(of_member).collect()
}

/// Prometheus rejects duplicate series, so only the earliest expiry of a holder and purpose counts.
fn certificate_expiries(cell: &CellState) -> Vec<Sample> {
    let mut earliest: BTreeMap<[&str; 2], u64> = BTreeMap::new();
    for certificate in &cell.certificates {
        let expires = earliest.entry([certificate.holder.as_str(), certificate.purpose.as_str()]).or_insert(u64::MAX);
        *expires = certificate.expires_us.min(*expires);
    }
    earliest.into_iter().map(|(labels, micros)| sample(&labels, (micros / 1_000_000) as f64)).collect()
}

#[cfg(test)]
mod tests;
