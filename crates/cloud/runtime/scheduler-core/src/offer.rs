//! Hosts that fit, with their properties, for a policy program that chooses among them.

use std::sync::Arc;

use crate::decide::Choice;
use crate::hosts::{HostNo, Hosts};
use crate::policy::Policy;
use crate::request::Request;
use crate::search::Search;
use crate::weigh::{Scorer, Scores};

/// A sample of eligible hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Offer {
    /// The hosts.
    pub hosts: Vec<OfferedHost>,
    /// For each requested class, the free and total amount of each host.
    pub columns: Vec<(String, Vec<(u64, u64)>)>,
}

/// A host in an offer.
#[derive(Clone, Debug, PartialEq)]
pub struct OfferedHost {
    /// Its number in the table.
    pub number: HostNo,
    /// Its name.
    pub host: Arc<str>,
    /// Its availability zone.
    pub zone: Arc<str>,
    /// The score of each weigher.
    pub scores: Scores,
}

impl OfferedHost {
    /// This host as a choice, with the chooser's score.
    pub fn chosen(&self, total: f64) -> Choice {
        Choice { number: self.number, host: Arc::clone(&self.host), total, scores: self.scores }
    }
}

/// The hosts that `policy` would weigh for `request`.
pub fn offer(hosts: &Hosts, policy: &Policy, request: &Request) -> Offer {
    let Some(search) = Search::new(hosts, policy, request) else { return Offer::default() };
    let disk_gib = search.disk_gib;
    let mut sample = search.sample(policy, request);
    // A program does not know the recycle bin, so it gets hosts that would lose retained disks only as a last resort.
    if sample.iter().any(|(_, row)| !hosts.displaces_retained(*row, disk_gib)) {
        sample.retain(|(_, row)| !hosts.displaces_retained(*row, disk_gib));
    }
    let scales = Scorer::new(hosts, policy, request);
    let offered = sample.iter().map(|(host, row)| OfferedHost {
        number: HostNo(*host),
        host: Arc::clone(hosts.name(HostNo(*host))),
        zone: Arc::clone(hosts.zone_of(*host)),
        scores: scales.scores(*host, *row),
    });
    let column = |class: &String| {
        let capacity = |host: u32| hosts.class(class).map(|class| hosts.capacity(host, class)).unwrap_or_default();
        let capacities = sample.iter().map(|(host, _)| capacity(*host)).map(|capacity| (capacity.free, capacity.size));
        (class.clone(), capacities.collect())
    };
    Offer { hosts: offered.collect(), columns: request.resources.keys().map(column).collect() }
}
