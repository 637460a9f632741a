//! The capacity, the tenants and the triggers of a run, drawn from its seed.

use std::time::Duration;

use crate::rng::Rng;

/// The seed with the smallest mix, which takes seconds in an unoptimised build.
pub const SMALLEST_SEED: u64 = 0;

/// The commits from a create request to an ACTIVE server.
const COMMITS_PER_SERVER: u32 = 3;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(super) struct Mix {
    /// The store's time for one commit, which limits the cell's capacity.
    pub(super) commit: Duration,
    /// A node's time to start one guest. Together, the four nodes are faster than the store.
    pub(super) start: Duration,
    /// The projects of the tenants, and their load in per cent of the capacity.
    pub(super) tenants: usize,
    pub(super) load_percent: u32,
    /// How long a client waits for a response, and how many requests a tenant sends for one server.
    pub(super) patience: Duration,
    pub(super) attempts: u32,
    /// The duration of the triggers.
    pub(super) span: Duration,
    pub(super) flood: Option<Flood>,
    pub(super) slow_store: bool,
    pub(super) slow_nodes: bool,
    pub(super) crashes: bool,
    /// All control processes are down in the second half of the span.
    pub(super) outage: bool,
}

/// Clients of other projects, each of which sends up to one create per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flood {
    pub(super) clients: usize,
    pub(super) projects: usize,
    pub(super) obeys_retry_after: bool,
}

impl Mix {
    const SMALLEST: Mix = Mix {
        commit: Duration::from_millis(30),
        start: Duration::from_millis(150),
        tenants: 1,
        load_percent: 40,
        patience: Duration::from_secs(2),
        attempts: 5,
        span: Duration::from_secs(5),
        flood: Some(Flood { clients: 300, projects: 1, obeys_retry_after: false }),
        slow_store: false,
        slow_nodes: true,
        crashes: false,
        outage: false,
    };

    pub(super) fn of(seed: u64) -> Mix {
        if seed == SMALLEST_SEED {
            return Mix::SMALLEST;
        }
        let mut rng = Rng::new(seed, "overload mix");
        let commit = Duration::from_millis(*rng.pick(&[15, 30, 60]));
        // A bit for each trigger; at least one is set.
        let triggers = 1 + rng.below(31);
        let has = |bit: u32| triggers & (1 << bit) != 0;
        let flood = Flood {
            clients: *rng.pick(&[100, 400, 1500]),
            projects: *rng.pick(&[1, 5, 20]),
            obeys_retry_after: rng.chance(1, 2),
        };
        Mix {
            commit,
            start: commit * *rng.pick(&[2, 5, 8]),
            tenants: *rng.pick(&[1, 3, 8]),
            load_percent: *rng.pick(&[35, 45, 55]),
            patience: Duration::from_secs(*rng.pick(&[2, 5, 10])),
            attempts: *rng.pick(&[3, 5, 8]),
            span: Duration::from_secs(*rng.pick(&[10, 20, 40])),
            flood: has(0).then_some(flood),
            slow_store: has(1),
            slow_nodes: has(2),
            crashes: has(3),
            outage: has(4),
        }
    }

    /// The mean time between two tasks of the tenants.
    pub(super) fn interval(&self) -> Duration {
        self.commit * COMMITS_PER_SERVER * 100 / self.load_percent
    }

    /// The project of a tenant's task.
    pub(super) fn tenant(&self, task: usize) -> String {
        format!("tenant{}", task % self.tenants)
    }

    /// The projects of the tenants and of the flood.
    pub(super) fn projects(&self) -> Vec<String> {
        let flooding = self.flood.iter().flat_map(|flood| (0..flood.projects).map(|client| flood.project(client)));
        (0..self.tenants).map(|task| self.tenant(task)).chain(flooding).collect()
    }
}

impl Flood {
    /// The project of a client.
    pub(super) fn project(&self, client: usize) -> String {
        format!("flood{}", client % self.projects)
    }
}
