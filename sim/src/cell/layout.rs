//! Which processes a cell has, and which roles each of them plays.

use pki::{Identity, Role};
use rpc::Target;

/// How large a cell is, and how its control roles are spread.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The control processes.
    pub control: Shape,
    /// Agent processes.
    pub agents: usize,
    /// Nodes of each.
    pub nodes: usize,
    /// Whether images are in a bucket too.
    pub bucket: bool,
    /// Whether the cell starts in the current format, instead of the previous one.
    pub upgraded: bool,
    /// Whether nodes and coordinators have capacity for thousands of servers, instead of a few.
    pub large: bool,
}

/// How the control roles are spread over processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One process has them all.
    Together,
    /// Three processes have them all, over etcd.
    Cluster,
    /// Each has processes of its own; all but one reach the store over the network.
    Apart {
        /// Processes with the API.
        apis: usize,
        /// Coordinators.
        coordinators: usize,
        /// Liveness instances.
        instances: usize,
    },
}

/// A process of the cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    /// The process that holds the store and, if the roles are together, everything else.
    Store,
    /// A control process of a cluster.
    Control(usize),
    /// A process with the API.
    Api(usize),
    /// A coordinator.
    Coordinator(usize),
    /// The scheduler.
    Scheduler,
    /// A liveness instance.
    Liveness(usize),
    /// An agent process.
    Agent(usize),
}

impl std::fmt::Display for Daemon {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Daemon::Store => f.write_str("store"),
            Daemon::Control(number) => write!(f, "control{number}"),
            Daemon::Api(number) => write!(f, "api{number}"),
            Daemon::Coordinator(number) => write!(f, "coord{number}"),
            Daemon::Scheduler => f.write_str("scheduler"),
            Daemon::Liveness(number) => write!(f, "liveness{number}"),
            Daemon::Agent(number) => write!(f, "agent{number}"),
        }
    }
}

impl Daemon {
    /// Whether a second process of this name can start while the first is unresponsive but alive, because it holds no
    /// exclusive resource. The store and the agents hold locked files; the first API has the port that tenants know.
    pub(crate) fn can_be_doubled(self) -> bool {
        match self {
            Daemon::Api(number) => number != 0,
            Daemon::Coordinator(_) | Daemon::Scheduler | Daemon::Liveness(_) => true,
            Daemon::Store | Daemon::Control(_) | Daemon::Agent(_) => false,
        }
    }
}

impl Shape {
    /// All control processes.
    pub(crate) fn processes(self) -> Vec<Daemon> {
        match self {
            Shape::Together => vec![Daemon::Store],
            Shape::Cluster => (0..3).map(Daemon::Control).collect(),
            Shape::Apart { apis, coordinators, instances } => {
                let others = (0..coordinators).map(Daemon::Coordinator).chain((0..apis).map(Daemon::Api));
                let instances = (0..instances).map(Daemon::Liveness);
                instances.chain([Daemon::Store, Daemon::Scheduler]).chain(others).collect()
            }
        }
    }

    /// Whether each role has processes of its own.
    pub(crate) fn is_apart(self) -> bool {
        matches!(self, Shape::Apart { .. })
    }

    /// Whether `daemon` has `role`.
    pub(crate) fn plays(self, daemon: Daemon, role: Role) -> bool {
        match (self, daemon) {
            (Shape::Together, Daemon::Store) => !matches!(role, Role::Agent | Role::Operator),
            (Shape::Cluster, Daemon::Control(_)) => !matches!(role, Role::Store | Role::Agent | Role::Operator),
            (Shape::Together, Daemon::Api(_) | Daemon::Coordinator(_) | Daemon::Scheduler | Daemon::Liveness(_))
            | (Shape::Cluster, _)
            | (_, Daemon::Control(_) | Daemon::Agent(_)) => false,
            (Shape::Apart { .. }, Daemon::Store) => role == Role::Store,
            (Shape::Apart { .. }, Daemon::Api(_)) => role == Role::Api,
            (Shape::Apart { .. }, Daemon::Coordinator(_)) => role == Role::Coordinator,
            (Shape::Apart { .. }, Daemon::Scheduler) => role == Role::Scheduler,
            (Shape::Apart { .. }, Daemon::Liveness(_)) => role == Role::Liveness,
        }
    }

    /// The processes that play `role`.
    pub(crate) fn players(self, role: Role) -> Vec<Daemon> {
        self.processes().into_iter().filter(|daemon| self.plays(*daemon, role)).collect()
    }

    /// The bootstrap targets of every process: the liveness instances.
    pub(crate) fn bootstrap(self) -> Vec<Target> {
        let named = |daemon: Daemon| {
            let name = daemon.to_string();
            Target { role: Role::Liveness, endpoint: name.clone(), name }
        };
        self.players(Role::Liveness).into_iter().map(named).collect()
    }

    /// The identity of a control process.
    pub(crate) fn identity(self, daemon: Daemon) -> Identity {
        let role = match (self, daemon) {
            (Shape::Together | Shape::Cluster, _) | (_, Daemon::Control(_)) => Role::Control,
            (Shape::Apart { .. }, Daemon::Store) => Role::Store,
            (Shape::Apart { .. }, Daemon::Api(_)) => Role::Api,
            (Shape::Apart { .. }, Daemon::Coordinator(_)) => Role::Coordinator,
            (Shape::Apart { .. }, Daemon::Scheduler) => Role::Scheduler,
            (Shape::Apart { .. }, Daemon::Liveness(_)) => Role::Liveness,
            (Shape::Apart { .. }, Daemon::Agent(_)) => Role::Agent,
        };
        identity(role, &daemon.to_string())
    }
}

pub(crate) fn identity(role: Role, name: &str) -> Identity {
    Identity { cell: "cell.sim".into(), role, name: name.into() }
}
