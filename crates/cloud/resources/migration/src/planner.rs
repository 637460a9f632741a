//! Plans the destinations of all servers of a node together. `scheduler_core::plan` searches; this module describes the
//! cell and the servers to it.
//!
//! Only [`Planner::describe`] needs the view, and only for one node at a time. A plan claims nothing: each migration
//! checks its destination again.

mod obstacles;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use placement::Node;
use proto::compute::state::v1::PlannedMigration;
use scheduler::{HostRecords, PlanPolicies};
use scheduler_core::plan::{Demand, Destination, GroupRule, Plan};
use scheduler_core::{Absence, GroupPolicy, HostNo};
use servers::location::GroupPlacement;
use servers::migration::MigrationType;
use servers::{Server, ServerId};
use store::{CompleteView, DecodeError, Reader};
use volumes::VolumeRecord;
use world::World;

use self::obstacles::ObstacleCache;
use crate::compatibility::{add_local_volumes, volumes_of};
use crate::node_plan::{self, Cause, Reason, ServerPlan};

/// The number of servers that are planned before other tasks get a turn.
const SERVERS_PER_TURN: usize = 200;

/// A server with its plan.
#[derive(Clone, Debug)]
pub struct PlannedServer {
    /// The server.
    pub server: Server,
    /// Whether and how it migrates.
    pub plan: ServerPlan,
    /// Its destination, once it is assigned.
    pub destination: Option<Destination>,
    /// Its requirements, if it can migrate.
    pub(crate) demand: Option<Arc<Demand>>,
}

impl PlannedServer {
    /// The name of its destination.
    pub fn host(&self) -> Option<&str> {
        self.destination.as_ref().map(|destination| &*destination.host)
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.destination.as_ref().is_some_and(|destination| destination.is_deferred)
    }

    pub(crate) fn to_stored(&self) -> Option<PlannedMigration> {
        let destination = self.destination.as_ref()?;
        Some(PlannedMigration {
            server: store::fields::bytes(self.server.id.as_uuid()),
            source: self.server.node.clone()?,
            destination: destination.host.to_string(),
            providers: destination.providers.iter().map(|id| Bytes::copy_from_slice(id)).collect(),
        })
    }
}

/// The hosts at one revision, and the migrations that were planned on them.
pub struct Planner {
    pub(crate) plan: Plan,
    /// Whether spare nodes may become destinations.
    pub(crate) may_use_spare: bool,
    /// The nodes that are up.
    nodes: BTreeMap<HostNo, Node>,
    policies: PlanPolicies,
    /// By id, so that the members of a group are read once and not once per member.
    groups: BTreeMap<String, Option<Arc<GroupRule>>>,
    obstacles: ObstacleCache,
    described_this_turn: usize,
}

impl Planner {
    /// A planner on the current state of `view`, in which only the nodes in `up` run.
    pub fn load(view: &CompleteView, up: &BTreeSet<String>) -> Planner {
        Planner::new(view.peek(HostRecords::read), up)
    }

    pub(crate) fn new(records: HostRecords, up: &BTreeSet<String>) -> Planner {
        let mut hosts = records.build_table();
        let mut nodes = BTreeMap::new();
        let mut absent = BTreeMap::new();
        for node in records.nodes() {
            if up.contains(&node.name) && !node.is_retired() {
                nodes.extend(hosts.find(&node.name).map(|host| (host, node)));
            } else {
                absent.insert(node.name, Absence { reason: "it is down".to_owned(), doubtful: false });
            }
        }
        hosts.change(|changes| changes.absent(&absent));
        Planner {
            plan: Plan::new(hosts),
            may_use_spare: true,
            nodes,
            policies: records.into_policies(),
            groups: BTreeMap::new(),
            obstacles: ObstacleCache::default(),
            described_this_turn: 0,
        }
    }

    /// The nodes that are up.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// Yields to other tasks if enough servers were planned since it last did.
    pub(crate) async fn pace(&mut self, world: &World) {
        if self.described_this_turn >= SERVERS_PER_TURN {
            self.described_this_turn = 0;
            // A sleep of zero may complete without yielding.
            world.sleep(Duration::from_micros(100)).await;
        }
    }

    /// [`node_plan::plan`] for a drain or a fence, with the requirements of the servers that can migrate.
    pub fn describe(
        &mut self,
        reader: &Reader<'_>,
        node: &str,
        reason: Reason,
        since: u64,
    ) -> Result<Vec<PlannedServer>, DecodeError> {
        let mut all = Vec::new();
        for (server, _, plan) in node_plan::plan(reader, node, reason, since)? {
            let mut planned = PlannedServer { server, plan, destination: None, demand: None };
            if let ServerPlan::Migrates(migration_type) = planned.plan
                && let Some(source) = self.plan.hosts().find(node)
            {
                self.add_demand(reader, &mut planned, source, migration_type)?;
            }
            all.push(planned);
        }
        self.described_this_turn += all.len();
        Ok(all)
    }

    /// Gives each of `servers` that can migrate a destination, or the reason why it stays. Later calls respect these
    /// destinations.
    pub fn assign(&mut self, servers: &mut [PlannedServer]) {
        let demands: Vec<Arc<Demand>> = servers.iter().filter_map(|planned| planned.demand.clone()).collect();
        let destinations = self.plan.assign(&demands);
        let migrating = servers.iter_mut().filter(|planned| planned.demand.is_some());
        for ((planned, demand), destination) in migrating.zip(&demands).zip(destinations) {
            if destination.is_none() {
                planned.plan = refusal::explain(&self.plan, demand);
            }
            planned.destination = destination;
        }
    }

    fn add_demand(
        &mut self,
        reader: &Reader<'_>,
        planned: &mut PlannedServer,
        source: HostNo,
        migration_type: MigrationType,
    ) -> Result<(), DecodeError> {
        let server = &mut planned.server;
        let volumes = volumes_of(reader, server)?;
        if let Some(why) = volumes.iter().find_map(|volume| self.check_exporter(volume, source)) {
            planned.plan = ServerPlan::Stays(Cause::LocalVolume, why);
            return Ok(());
        }
        // With its group, the request would read all members again.
        let group = server.group.take();
        let mut request = server.request(reader);
        server.group = group;
        // The host that a server was created on does not bind its migrations.
        request.host.clear();
        request.may_use_spare = self.may_use_spare;
        if migration_type.has_source() {
            add_local_volumes(&mut request, server, &volumes);
        }
        let subject = obstacles::Subject { server, volumes: &volumes, source, migration_type };
        let id_of = |id: &ServerId| *id.as_uuid().as_bytes();
        planned.demand = Some(Arc::new(Demand {
            id: id_of(&server.id),
            source,
            request: scheduler::request_from_wire(request),
            policy: self.policies.get(server.zone.as_deref()),
            has_priority: node_plan::is_ha_enabled(server),
            group: self.find_group(reader, server),
            apart_from: server.hints.apart_from.iter().map(id_of).collect(),
            beside: server.hints.beside.iter().map(id_of).collect(),
            obstacles: self.obstacles.find(reader, &self.nodes, &subject),
        }));
        Ok(())
    }

    /// Why `volume` is unavailable, if it is on the disk of a third node that is down.
    fn check_exporter(&self, volume: &VolumeRecord, source: HostNo) -> Option<String> {
        let name = volume.host()?;
        let host = self.plan.hosts().find(name)?;
        let is_down = host != source && !self.nodes.contains_key(&host);
        is_down.then(|| format!("the data of its volume {} is on {name}, which is down", volume.id))
    }

    fn find_group(&mut self, reader: &Reader<'_>, server: &Server) -> Option<Arc<GroupRule>> {
        let read = || {
            let GroupPlacement { policy, mut members, max_per_host } = GroupPlacement::of_server(reader, server);
            // The rule serves all members, so it counts this one too.
            *members.entry(server.node.clone()?).or_default() += 1;
            Some(Arc::new(GroupRule { policy: GroupPolicy::named(&policy)?, max_per_host, members }))
        };
        self.groups.entry(server.group.clone()?).or_insert_with(read).clone()
    }
}
