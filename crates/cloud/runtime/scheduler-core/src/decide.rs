//! The scheduling decision.

use std::sync::Arc;

use crate::columns::Row;

use crate::hosts::{HostNo, Hosts};
use crate::mix;
use crate::policy::Policy;
use crate::request::Request;
use crate::search::Search;
use crate::weigh::{Scorer, Scores};

/// The hosts chosen for a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    /// The best first.
    pub choices: Vec<Choice>,
    /// The number of eligible hosts that were weighed.
    pub weighed: usize,
}

/// A host that was chosen.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// Its number in the table.
    pub number: HostNo,
    /// Its name.
    pub host: Arc<str>,
    /// Its score by the policy: greater is better.
    pub total: f64,
    /// The score of each weigher.
    pub scores: Scores,
}

/// Up to `request.limit` eligible hosts, ranked by `policy`. If there is none, [`explain`](crate::explain()) gives the
/// reasons.
pub fn decide(hosts: &Hosts, policy: &Policy, request: &Request) -> Decision {
    let Some(search) = Search::new(hosts, policy, request) else { return Decision::default() };
    rank(hosts, policy, request, search)
}

/// The best hosts that `search` finds.
pub(crate) fn rank(hosts: &Hosts, policy: &Policy, request: &Request, search: Search<'_>) -> Decision {
    let disk_gib = search.disk_gib;
    let sample = search.sample(policy, request);
    let scales = Scorer::new(hosts, policy, request);
    let mut best: Vec<WeighedHost> = Vec::with_capacity(request.limit.min(sample.len()) + 1);
    for (host, row) in &sample {
        let total = scales.total(policy, *host, *row);
        let displaces = hosts.displaces_retained(*row, disk_gib);
        let one =
            WeighedHost { displaces, total, tie: mix(row.index() as u64 ^ request.subject), host: *host, row: *row };
        if best.len() < request.limit || best.last().is_some_and(|last| one.is_before(last)) {
            let at = best.partition_point(|other| other.is_before(&one));
            best.insert(at, one);
            best.truncate(request.limit);
        }
    }
    let choice = |one: WeighedHost| Choice {
        number: HostNo(one.host),
        host: Arc::clone(hosts.name(HostNo(one.host))),
        total: one.total,
        scores: scales.scores(one.host, one.row),
    };
    Decision { choices: best.into_iter().map(choice).collect(), weighed: sample.len() }
}

struct WeighedHost {
    /// Whether the recycle bin would release disks. That loses data, so it outranks every weigher.
    displaces: bool,
    total: f64,
    /// Different subjects prefer different hosts of equal weight, so that racing requests spread.
    tie: u64,
    host: u32,
    row: Row,
}

impl WeighedHost {
    fn is_before(&self, other: &WeighedHost) -> bool {
        let by_weight = other.total.total_cmp(&self.total);
        // No two positions have the same tie-breaker.
        self.displaces.cmp(&other.displaces).then(by_weight).then(self.tie.cmp(&other.tie)).is_lt()
    }
}
