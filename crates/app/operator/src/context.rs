//! The state that the operator RPCs share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bus::Bus;
use config::Settings;
use coordinator::Coordinator;
use names::Directory;
use nodes::NodeSessions;
use pki::Identity;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::operator::v1::LastAudit;
use rpc::{Channel, Health, Peers, Target};
use store::CompleteView;
use telemetry::{Cx, Ring};
use tonic::Status;

use crate::fencing::FencePrograms;
use crate::forecast_cache::ForecastCache;
use crate::membership::omit_removed;
use crate::peer_clocks::PeerClocks;
use crate::reports::RetainedAnswers;

/// A process that does not respond in time is reported as silent.
pub(crate) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The limit on processes that are queried concurrently.
pub(crate) const CONCURRENT_QUERIES_MAX: usize = 64;

/// The parts of its process that the operator service uses.
pub struct Context {
    /// The cell's name.
    pub cell: String,
    /// The version of this program.
    pub release: &'static str,
    /// The identity of this process.
    pub own: Identity,
    /// The view of the store.
    pub view: CompleteView,
    /// The size of the store, and its limits.
    pub space: Arc<store_admin::space::Monitor>,
    /// The recent spans of this process.
    pub ring: Arc<Ring>,
    /// Channels to other processes.
    pub peers: Arc<dyn Peers>,
    /// The cell's processes.
    pub directory: Arc<Directory>,
    /// The connected nodes.
    pub sessions: Arc<NodeSessions>,
    /// The configuration.
    pub settings: Arc<Settings>,
    /// The health of this process.
    pub health: Health,
    /// The servers that the status probes.
    pub status: StatusSources,
    /// The fence programs of this host.
    pub fence_programs: FencePrograms,
    /// The event bus.
    pub bus: Arc<dyn Bus>,
    /// Empty until [`Operator::set_coordinator`].
    pub coordinator: OnceLock<Arc<Coordinator>>,
    /// Empty until the first audit.
    pub last_audit: parking_lot::Mutex<Option<LastAudit>>,
}

/// The sources of the status, apart from the cell's processes and records.
pub struct StatusSources {
    pub(crate) etcd: Option<store_etcd::EtcdStore>,
    pub(crate) nats: Option<bus::nats::Probe>,
    pub(crate) answers: RetainedAnswers,
    pub(crate) peer_clocks: PeerClocks,
    pub(crate) forecasts: ForecastCache,
    /// When the resources that do not serve were first seen so, by id.
    pub(crate) first_seen: parking_lot::Mutex<BTreeMap<String, world::Wall>>,
}

impl StatusSources {
    /// `None`: the store is embedded, or events are not sent to NATS.
    pub fn new(
        etcd: Option<store_etcd::EtcdStore>,
        nats: Option<bus::nats::Probe>,
        peer_clocks: PeerClocks,
    ) -> StatusSources {
        StatusSources {
            first_seen: parking_lot::Mutex::default(),
            etcd,
            nats,
            peer_clocks,
            answers: RetainedAnswers::default(),
            forecasts: ForecastCache::default(),
        }
    }
}

/// The extent of a search for problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Every process is asked, and resources are named.
    Full,
    /// A limited number of agents is asked, and no table of servers or volumes is scanned.
    Bounded,
}

/// The operator service. Clones share state.
#[derive(Clone)]
pub struct Operator(pub(crate) Arc<Context>);

impl Operator {
    /// Creates the service.
    pub fn new(context: Context) -> Operator {
        Operator(Arc::new(context))
    }

    /// Adds the coordinator's state of running operations to responses.
    pub fn set_coordinator(&self, coordinator: Arc<Coordinator>) {
        // Set once, during process startup.
        let _first_wins = self.0.coordinator.set(coordinator);
    }
}

impl Context {
    /// All other processes of the cell that may respond.
    pub(crate) fn others(&self) -> Vec<Target> {
        let listed = omit_removed(&self.view, self.directory.all());
        let others = listed.iter().filter(|listing| listing.identity != self.own && !listing.status.is_final());
        others.filter_map(|listing| listing.target()).collect()
    }

    /// A client for one call to the agent of `node`, or the reason why there is none.
    pub(crate) fn agent(&self, node: &str) -> Result<AgentServiceClient<Channel>, String> {
        let target = self.sessions.target(node).ok_or_else(|| "it is not connected".to_owned())?;
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + ANSWER_WAIT_MAX);
        Ok(AgentServiceClient::new(self.peers.channel(&target, &cx)))
    }
}

pub(crate) fn unavailable(error: impl std::fmt::Display) -> Status {
    rpc::Error::not_now(error).into()
}
