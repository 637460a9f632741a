//! Placing a server: asks the scheduler for nodes, and rechecks the server's constraints in the commit that claims one. The
//! scheduler decided on an earlier state, and other servers may have been placed since.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use coordinator::{StepCx, StepError};
use node_spec::{Failure, failure};
use placement::claim::Manifest;
use placement::{Claim, ClaimError, Node, Provider};
use proto::scheduler::v1::scheduler_service_client::SchedulerServiceClient;
use proto::scheduler::v1::{SelectRequest, SelectResponse};
use store::{DecodeError, Reader, Record, Txn};
use telemetry::Cx;
pub use user_error::no_valid_host;
use volumes::VolumeRecord;
use volumes::allocation::{self, AllocationError};

use super::Context;
use crate::group::ServerGroup;
use crate::location::GroupPlacement;
use crate::server::Server;

/// Maximum number of nodes tried before a boot fails.
pub const NODES_TRIED_MAX: usize = 3;
/// Maximum number of child providers from the Placement API whose traits are preconditions of a claim.
const GUARDED_PARTS_MAX: usize = 8;
/// How long a step repeats a request that a scheduler has refused on an outdated state.
const SCHEDULER_LAG_MAX: Duration = Duration::from_secs(10);

/// The method by which a scheduler is asked for nodes.
pub const SELECT: &str = "/mainstay.scheduler.v1.SchedulerService/Select";

/// A scheduler in the coordinator's process.
#[async_trait]
pub trait LocalScheduler: Send + Sync {
    /// Whether it decides without waiting. Calls that wait for a policy program need the deadline and the limit of an RPC.
    fn is_immediate(&self) -> bool;

    /// Serves [`SELECT`].
    async fn select(&self, cx: &Cx, request: SelectRequest) -> SelectResponse;
}

/// Why a server cannot be placed on a node.
pub enum PlacementError {
    /// This node no longer has the capacity.
    Capacity(ClaimError),
    /// The server's group no longer allows this node.
    Group,
    /// This node no longer meets the server's requirements.
    Unsuitable(Failure),
    /// The error does not depend on the node.
    Final(StepError),
}

impl From<DecodeError> for PlacementError {
    fn from(error: DecodeError) -> PlacementError {
        PlacementError::Final(error.into())
    }
}

impl From<ClaimError> for PlacementError {
    fn from(error: ClaimError) -> PlacementError {
        match error {
            ClaimError::NoCapacity { .. } | ClaimError::NoProvider(_) => PlacementError::Capacity(error),
            ClaimError::Damaged(error) => error.into(),
        }
    }
}

impl From<AllocationError> for PlacementError {
    fn from(error: AllocationError) -> PlacementError {
        match error {
            AllocationError::NoCapacity(error) => error.into(),
            AllocationError::Unsuitable(reason) => PlacementError::Unsuitable(reason),
        }
    }
}

impl PlacementError {
    /// Its cause, for an operation that tries no other node.
    pub fn into_failure(self) -> Failure {
        match self {
            PlacementError::Capacity(error) => Failure::from(error),
            PlacementError::Group => Failure::from("another member of its server group was placed first"),
            PlacementError::Unsuitable(reason) => reason,
            PlacementError::Final(error) => error.failure(),
        }
    }
}

/// Calls a scheduler.
pub(super) async fn select(
    context: &Context,
    cx: &StepCx,
    request: SelectRequest,
) -> Result<SelectResponse, StepError> {
    let send = |request: SelectRequest| async move {
        if let Some(scheduler) = context.immediate_scheduler() {
            return Ok(scheduler.select(&cx.cx, request).await);
        }
        let mut client = SchedulerServiceClient::new(cx.peers.channel(&context.scheduler, &cx.cx));
        Box::pin(client.select(request)).await.map(tonic::Response::into_inner)
    };
    let response = recording::call(&context.scheduler, SELECT, request, send).await;
    // Scheduling is read-only, so every error can be retried.
    let response = response.map_err(|status| StepError::retry(rpc::Error::from(status).to_string()))?;
    // A claim checks a proposal, but nothing checks a refusal. Capacity that was freed before the request must count.
    let is_outdated = response.hosts.is_empty() && response.revision < cx.created.as_u64();
    if is_outdated && cx.time_in_step() < SCHEDULER_LAG_MAX {
        return Err(StepError::retry(no_valid_host(&response.refusals, None)));
    }
    Ok(response)
}

/// The node `host`, if it is a member of the cell and can use all volumes of `server`.
pub fn find_node(reader: &Reader<'_>, server: &Server, host: &str) -> Result<Node, PlacementError> {
    let found = reader.get::<Node>(host)?.filter(|(node, _)| !node.is_retired());
    let (node, _) =
        found.ok_or_else(|| PlacementError::Unsuitable(failure!(NoValidHost, "the node {host} was removed")))?;
    for (attachment, _) in super::attached(reader, server.id)? {
        if let Some((volume, _)) = reader.get::<VolumeRecord>(&attachment.volume)? {
            allocation::check_node(reader, &node, &volume)?;
        }
    }
    Ok(node)
}

/// The transaction that claims `resources` and the request groups of `server` on `node`, for `holder`.
pub(crate) fn claim_capacity(
    reader: &Reader<'_>,
    server: &Server,
    node: &Node,
    resources: &BTreeMap<String, u64>,
    holder: placement::Holder,
) -> Result<Txn, ClaimError> {
    let mut manifest = Manifest::new(reader);
    let groups = manifest.select(node.provider, &server.request_groups(reader))?;
    let claim = Claim {
        consumer: server.id.consumer(),
        holder,
        allocations: manifest.divide(node.provider, resources)?,
        groups: Vec::new(),
        project: server.project.to_string(),
        user: server.user.to_string(),
        consumer_type: placement::claim::INSTANCE.to_owned(),
        changes: 0,
        client_updated: None,
    };
    manifest.take(&claim.with_groups(groups))?;
    Ok(manifest.finish())
}

/// Rejects `node` if it violates a constraint of `server`, and adds the constraints to `txn` as preconditions.
pub fn bind(reader: &Reader<'_>, server: &Server, node: &Node, txn: &mut Txn) -> Result<(), PlacementError> {
    // This needs no precondition: a claim depends on the node's provider, which is rewritten when it becomes a spare.
    if node.is_spare {
        let reason = failure!(NoValidHost, "{} is held as a spare for host failures", node.name);
        return Err(PlacementError::Unsuitable(reason));
    }
    bind_allowing_spare(reader, server, node, txn)
}

/// [`bind`] for an evacuation or a drain.
pub fn bind_allowing_spare(
    reader: &Reader<'_>,
    server: &Server,
    node: &Node,
    txn: &mut Txn,
) -> Result<(), PlacementError> {
    check_group(reader, server, &node.name, txn)?;
    check_hints(reader, server, node)?;
    if let Some(reason) = crate::cpu::obstacle(&server.content.hardware, &server.flavor, node) {
        return Err(PlacementError::Unsuitable(reason.into()));
    }
    if let Some(reason) = crate::trunks::obstacle(reader, server, node) {
        return Err(PlacementError::Unsuitable(reason.into()));
    }
    let uplinks = crate::uplinks::of_server(reader, server)?;
    if let Some(reason) = crate::uplinks::find_obstacle(reader, &uplinks, node) {
        return Err(PlacementError::Unsuitable(reason));
    }
    check_traits(reader, server, node, txn)
}

/// Enforces a hard group policy. Members that boot concurrently are also scheduled concurrently; rewriting the group's
/// record with each manifest serializes them.
fn check_group(reader: &Reader<'_>, server: &Server, host: &str, txn: &mut Txn) -> Result<(), PlacementError> {
    let Some(group) = &server.group else { return Ok(()) };
    let Some((group, revision)) = reader.get_by_text::<ServerGroup>(group)? else { return Ok(()) };
    // A soft policy is a preference.
    if group.policy.starts_with("soft-") {
        return Ok(());
    }
    if GroupPlacement::of_server(reader, server).free_slots(host) == 0 {
        return Err(PlacementError::Group);
    }
    let group = ServerGroup { home: host.to_owned(), ..group };
    txn.replace(group.key(), revision, group.encode());
    Ok(())
}

/// Enforces the server's hints. The commit needs no precondition: the named servers may migrate afterwards anyway.
fn check_hints(reader: &Reader<'_>, server: &Server, node: &Node) -> Result<(), PlacementError> {
    let bounds = server.hints.bounds(reader)?;
    bounds.violation(node).map_or(Ok(()), |reason| Err(PlacementError::Unsuitable(reason.into())))
}

/// Enforces required and forbidden traits, which may have changed since the node was chosen.
fn check_traits(reader: &Reader<'_>, server: &Server, node: &Node, txn: &mut Txn) -> Result<(), PlacementError> {
    if !server.constrains_traits() {
        return Ok(());
    }
    let needs = server.needs();
    let own = reader.shared::<Provider>(&node.provider)?;
    let parts = placement::tree::descendants(reader, node.provider)?;
    if let Some((_, revision)) = &own {
        txn.unchanged(Provider::key_of(&node.provider), *revision);
    }
    // A node may have more parts than a transaction has operations. Its record changes with each part that it reports.
    let (reported, added): (Vec<_>, Vec<_>) =
        parts.iter().partition(|(part, _)| placement::managed::is_managed(reader, part));
    if let Some(entry) = reported.first().and_then(|_| reader.entry(&node.key())) {
        txn.unchanged(node.key(), entry.modified);
    }
    for (part, revision) in added.into_iter().take(GUARDED_PARTS_MAX) {
        txn.unchanged(part.key(), *revision);
    }
    let providers = || own.iter().map(|(own, _)| &**own).chain(parts.iter().map(|(part, _)| part));
    let has = |name: &String| providers().any(|provider| provider.traits.contains(name));
    let missing = needs
        .required
        .iter()
        .find(|name| !has(name))
        .map(|name| failure!(TraitMissing, "{} does not have {name}", node.name));
    let unwanted = needs.forbidden.iter().find(|name| has(name)).map(|name| format!("{} has {name}", node.name).into());
    missing.or(unwanted).map_or(Ok(()), |reason| Err(PlacementError::Unsuitable(reason)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use auth::{ProjectId, UserId};
    use placement::ProviderId;
    use proto::compute::state::v1 as stored;
    use store::{CommitError, View};
    use world::World;

    use super::*;
    use crate::ServerGroupId;
    use crate::migration::{Migration, MigrationStage, MigrationType};
    use crate::server::{Hints, ServerId, Task};

    struct Cell {
        world: World,
        view: Arc<View>,
    }

    impl Cell {
        async fn new() -> Cell {
            let world = world_sim::world();
            let indexes = [crate::indexes(), placement::indexes()].concat();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
            Cell { world, view }
        }

        async fn put(&self, record: &impl Record) {
            let mut txn = Txn::new();
            txn.create(record.key(), record.encode());
            self.view.store().commit(txn).await.unwrap();
        }

        async fn group(&self, policy: &str, max_per_host: Option<u32>) -> String {
            let group = ServerGroup {
                id: ServerGroupId::random(&self.world),
                project: "p".parse::<ProjectId>().unwrap(),
                user: "u".parse::<UserId>().unwrap(),
                name: "g".into(),
                policy: policy.into(),
                max_per_host,
                home: String::new(),
            };
            self.put(&group).await;
            group.id.to_string()
        }

        /// A server that is not placed yet.
        async fn server(&self, group: Option<&String>, hints: Hints) -> Server {
            let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            server.id = ServerId::random(&self.world).as_uuid().as_bytes().to_vec().into();
            server.set_state(stored::VmState::Building);
            let server = Server { group: group.cloned(), hints, ..Server::from_stored(server).unwrap() };
            self.put(&server).await;
            server
        }

        /// The transaction that places `server` on `node`, with the preconditions as of now.
        async fn plan(&self, server: &Server, node: &Node) -> Result<Txn, PlacementError> {
            let plan = |reader: &Reader<'_>| {
                let mut txn = Txn::new();
                bind(reader, server, node, &mut txn)?;
                let (_, revision) = reader.get::<Server>(&server.id).unwrap().unwrap();
                let placed =
                    Server { node: Some(node.name.clone()), state: crate::State::Active(None), ..server.clone() };
                txn.replace(server.key(), revision, placed.encode());
                Ok(txn)
            };
            self.view.read(plan).await.unwrap()
        }

        async fn place(&self, server: &Server, node: &Node) {
            let Ok(txn) = self.plan(server, node).await else { panic!("{} is refused", node.name) };
            self.view.store().commit(txn).await.unwrap();
        }

        /// Why `server` cannot be on `node`.
        async fn refusal(&self, server: &Server, node: &Node) -> String {
            match self.plan(server, node).await {
                Err(PlacementError::Group) => "group".into(),
                Err(PlacementError::Unsuitable(reason)) => reason.to_string(),
                Err(PlacementError::Capacity(_) | PlacementError::Final(_)) | Ok(_) => {
                    panic!("{} can be on {}", server.id, node.name)
                }
            }
        }

        fn node(&self, name: &str, endpoint: &str) -> Node {
            Node { endpoint: endpoint.into(), ..Node::new(name, ProviderId::random(&self.world)) }
        }
    }

    #[test]
    fn racing_members_respect_max_per_host() {
        world_sim::run(async {
            let cell = Cell::new().await;
            let (one, two) = (cell.node("n1", ""), cell.node("n2", ""));
            let group = cell.group("anti-affinity", Some(2)).await;
            let mut members = Vec::new();
            for _ in 0..4 {
                members.push(cell.server(Some(&group), Hints::default()).await);
            }
            cell.place(&members[0], &one).await;
            // Both plan to use the second slot, and one gets it.
            let (Ok(first), Ok(second)) = (cell.plan(&members[1], &one).await, cell.plan(&members[2], &one).await)
            else {
                panic!("one slot is free")
            };
            cell.view.store().commit(first).await.unwrap();
            assert!(matches!(cell.view.store().commit(second).await, Err(CommitError::Conflict { .. })));
            assert_eq!(cell.refusal(&members[2], &one).await, "group");
            cell.place(&members[2], &two).await;
            let request = cell.view.read(|reader| members[3].request(reader)).await.unwrap();
            assert_eq!((&*request.group_policy, request.group_hosts), ("anti-affinity", vec!["n1".to_owned()]));
            let affinity = cell.group("affinity", None).await;
            let (first, second) = (
                cell.server(Some(&affinity), Hints::default()).await,
                cell.server(Some(&affinity), Hints::default()).await,
            );
            cell.place(&first, &two).await;
            assert_eq!(cell.refusal(&second, &one).await, "group");
            cell.place(&second, &two).await;
        });
    }

    #[test]
    fn hints_bind_once_the_servers_they_name_have_hosts() {
        world_sim::run(async {
            let cell = Cell::new().await;
            let (one, two) = (cell.node("n1", "10.0.1.1:70"), cell.node("n2", "10.0.2.1:70"));
            let other = cell.server(None, Hints::default()).await;
            let late = cell.server(None, Hints::default()).await;
            let ids = |servers: &[&Server]| servers.iter().map(|server| server.id).collect::<Vec<_>>();
            let apart = cell.server(None, Hints { apart_from: ids(&[&other]), ..Hints::default() }).await;
            let beside = cell.server(None, Hints { beside: ids(&[&late, &other]), ..Hints::default() }).await;
            let awaited = async |server: &Server| {
                cell.view.read(|reader| server.hints.pending_server(reader)).await.unwrap().unwrap()
            };
            assert_eq!((awaited(&apart).await, awaited(&beside).await), (Some(other.id), Some(late.id)));
            cell.place(&other, &one).await;
            // One placed server is enough for `same_host`.
            assert_eq!((awaited(&apart).await, awaited(&beside).await), (None, None));
            assert!(cell.refusal(&apart, &one).await.contains("different_host"));
            assert!(cell.refusal(&beside, &two).await.contains("same_host"));
            cell.place(&apart, &two).await;
            cell.place(&beside, &one).await;
            let near = cell.server(None, Hints { near: "10.0.2.0/24".parse().ok(), ..Hints::default() }).await;
            assert!(cell.refusal(&near, &one).await.contains("build_near_host_ip"));
            cell.place(&near, &two).await;
            let request = cell.view.read(|reader| (apart.request(reader), beside.request(reader))).await.unwrap();
            assert_eq!((request.0.apart_hosts, request.0.beside_hosts), (vec!["n1".to_owned()], None));
            assert_eq!(request.1.beside_hosts.unwrap().names, ["n1"]);
        });
    }

    #[test]
    fn migrating_server_is_avoided_at_both_ends() {
        world_sim::run(async {
            let cell = Cell::new().await;
            let building = cell.server(None, Hints::default()).await;
            let (id, node) = (ServerId::random(&cell.world), Some("n1".to_owned()));
            let migrating =
                Server { id, node, state: crate::State::Active(None), task: Some(Task::Migrating), ..building };
            let id = store::fields::bytes(id.as_uuid());
            let migration = stored::Migration {
                id: id.clone(),
                server: id,
                project: "p".into(),
                kind: MigrationType::Live.as_str().into(),
                status: MigrationStage::Running.as_str().into(),
                destination: "n2".into(),
                ..stored::Migration::default()
            };
            cell.put(&migrating).await;
            cell.put(&Migration::from_stored(migration).unwrap()).await;
            let apart = cell.server(None, Hints { apart_from: vec![migrating.id], ..Hints::default() }).await;
            for end in ["n1", "n2"] {
                assert!(cell.refusal(&apart, &cell.node(end, "")).await.contains("different_host"));
            }
            cell.place(&apart, &cell.node("n3", "")).await;
        });
    }
}
