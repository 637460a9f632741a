//! Agents: one per node. It covers the roles of several Neutron agents: switching, DHCP, routing and metadata.
//!
//! An agent is alive if the liveness check sees its node's process. Only administrators see agents.

use std::collections::{BTreeMap, BTreeSet};

use api::body::{LenientBool, OrNull};
use api::{Fault, Json, One, Path, RequestCx};
use axum::extract::RawQuery;
use names::{Directory, Status};
use networks::keys::PortTerm;
use networks::{NetError, NetResourceKind, Network, NetworkId, Router, RouterId, plan, usage};
use pki::Role;
use placement::Node;
use serde_json::{Value, json};
use store::Reader;
use world::Wall;

use crate::Call;
use crate::body::Body;
use crate::common::{id_of, viewer};
use crate::fault::{fault, missing};
use crate::kinds::Label;
use crate::list::{Listable, Query};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

/// The agent of a node.
#[derive(Clone)]
pub(crate) struct Agent {
    node: Node,
    is_alive: bool,
    heartbeat: Option<Wall>,
}

impl Agent {
    fn of(status: Option<&Status>, now: Wall, node: Node) -> Agent {
        let is_alive = status == Some(&Status::Alive);
        let last_known = || status.and_then(Status::since).or(node.started);
        let liveness = if is_alive { Some(now) } else { last_known() };
        Agent { node, is_alive, heartbeat: liveness }
    }
}

/// `2026-11-22 12:00:00`
fn time(wall: Option<Wall>) -> Option<String> {
    wall.map(|wall| api::time::rfc3339(wall).replace('T', " ").replace('Z', ""))
}

impl ApiObject for Agent {
    const ONE: &'static str = "agent";
    const MANY: &'static str = "agents";
    const PATH: &'static str = "agents";
    const EXTENSIONS: &'static [Extension] = &[
        ("agent", "agent", "The agents of nodes"),
        ("dhcp_agent_scheduler", "DHCP Agent Scheduler", "Lists the agents that serve DHCP on each network"),
        ("l3_agent_scheduler", "L3 Agent Scheduler", "Lists the agents that host each router"),
        (
            "agent-resources-synced",
            "Agent's Resource View Synced to Placement",
            "Never set: nodes report for themselves",
        ),
    ];
    const FIELDS: &'static [&'static [Field<Agent>]] = &[fields![
        "id" => |it| it.node.id.to_string(),
        "agent_type" => |_| "Node agent",
        "binary" => |_| "mainstay-agent",
        "host" => |it| it.node.name,
        "alive" => |it| it.is_alive,
        "admin_state_up" => |_| true,
        "availability_zone" => |it| it.node.zone,
        "heartbeat_timestamp" => |it| time(it.heartbeat),
        "started_at" => |it| time(it.node.started),
        "created_at" => |it| time(it.node.created),
        "topic" => |_| "N/A",
        "configurations" => |it| json!({ "release": it.node.release }),
        "description" => |_| Value::Null,
        "resources_synced" => |_| Value::Null,
    ]];
}

impl Listable for Agent {
    const KIND: NetResourceKind = NetResourceKind::Agent;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        _query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Agent, NetError>> + 'a>, NetError> {
        let from = from.map(str::to_owned);
        let is_behind = move |agent: &&Agent| {
            let id = agent.id_text();
            from.as_ref().is_none_or(|from| if back { id < *from } else { id > *from })
        };
        let all = context.agents.iter().filter(|_| context.requester.admin).filter(is_behind).cloned().map(Ok);
        Ok(if back { Box::new(all.rev()) } else { Box::new(all) })
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Agent>, NetError> {
        let mut all = context.agents.iter().filter(|_| context.requester.admin);
        Ok(all.find(|agent| agent.id_text() == id).cloned())
    }

    fn id_text(&self) -> String {
        self.node.id.to_string()
    }
}

/// Liveness data that describes agents, in addition to their node records.
struct Liveness {
    statuses: BTreeMap<String, Status>,
    now: Wall,
}

impl Liveness {
    fn of(directory: &Directory, cx: &RequestCx) -> Liveness {
        let agents = directory.of(Role::Agent);
        let statuses = agents.iter().map(|listing| (listing.identity.name.clone(), listing.status.clone())).collect();
        Liveness { statuses, now: cx.platform.world.wall() }
    }

    /// The agents of these nodes, by id. Nodes that were removed from the cell have none.
    fn agents(&self, nodes: impl Iterator<Item = Result<Node, NetError>>) -> Result<Vec<Agent>, NetError> {
        let agent = |node: Node| Agent::of(self.statuses.get(&node.name), self.now, node);
        let nodes = nodes.filter(|node| !node.as_ref().is_ok_and(Node::is_retired));
        let mut agents = nodes.map(|node| node.map(agent)).collect::<Result<Vec<_>, _>>()?;
        agents.sort_by_key(|agent| agent.node.id);
        Ok(agents)
    }

    fn all(&self, reader: &Reader<'_>) -> Result<Vec<Agent>, NetError> {
        self.agents(reader.all::<Node>().map(|found| Ok(found?.0)))
    }

    /// The agents of nodes with servers on these networks.
    fn on(&self, reader: &Reader<'_>, networks: &BTreeSet<NetworkId>) -> Result<Vec<Agent>, NetError> {
        let names: BTreeSet<String> = networks.iter().flat_map(|network| usage::nodes(reader, *network)).collect();
        let found = names.iter().map(|name| reader.get::<Node>(name)).filter_map(Result::transpose);
        self.agents(found.map(|found| Ok(found?.0)))
    }
}

/// `GET /agents`
pub(crate) async fn list(call: Call, query: RawQuery) -> Result<Json<Value>, Fault> {
    answer(&call, (Agent::PATH, query), Liveness::all).await
}

/// `GET /networks/{id}/dhcp-agents`: the agents that serve DHCP on the network.
pub(crate) async fn of_network(call: Call, Path(id): Path<String>, query: RawQuery) -> Result<Json<Value>, Fault> {
    call.caller.require_admin()?;
    let id = id_of::<NetworkId>(&id, NetResourceKind::Network)?;
    let requester = viewer(&call.caller)?;
    let agents = |liveness: &Liveness, reader: &Reader<'_>| {
        plan::visible::<Network>(reader, &requester, &id)?;
        liveness.on(reader, &[id].into())
    };
    answer(&call, (&format!("networks/{id}/dhcp-agents"), query), agents).await
}

/// `GET /routers/{id}/l3-agents`: the agents that host the router.
pub(crate) async fn of_router(call: Call, Path(id): Path<String>, query: RawQuery) -> Result<Json<Value>, Fault> {
    call.caller.require_admin()?;
    let id = id_of::<RouterId>(&id, NetResourceKind::Router)?;
    let requester = viewer(&call.caller)?;
    let agents = |liveness: &Liveness, reader: &Reader<'_>| {
        plan::visible::<Router>(reader, &requester, &id)?;
        let interfaces = plan::ports(reader, PortTerm::Router(id))?;
        liveness.on(reader, &interfaces.iter().map(|(interface, _)| interface.network).collect())
    };
    answer(&call, (&format!("routers/{id}/l3-agents"), query), agents).await
}

async fn answer(
    Call { cloud, cx, caller }: &Call,
    (path, RawQuery(query)): (&str, RawQuery),
    agents: impl Fn(&Liveness, &Reader<'_>) -> Result<Vec<Agent>, NetError>,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(caller)?;
    let query = Query::parse(query.as_deref())?;
    let url = format!("{}/network/v2.0/{path}", cx.platform.public_url);
    let liveness = Liveness::of(&cloud.directory, cx);
    let answer = cloud.networks.read(|reader| {
        let agents = agents(&liveness, reader)?;
        let context = RenderContext { agents: &agents, ..RenderContext::new(reader, &requester, &cloud.statuses) };
        Ok(query.answer::<Agent>(&context, &url))
    });
    Ok(Json(answer.await.map_err(fault)??))
}

/// `GET /agents/{id}`
pub(crate) async fn show(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let query = Query::parse(query.as_deref())?;
    let liveness = Liveness::of(&cloud.directory, &cx);
    let id = id.to_ascii_lowercase();
    let object = cloud.networks.read(|reader| {
        let agents = liveness.all(reader)?;
        let context = RenderContext { agents: &agents, ..RenderContext::new(reader, &requester, &cloud.statuses) };
        Agent::find(&context, &id)?.map(|found| found.object(&context, &query.fields)).transpose()
    });
    let object = object.await.map_err(fault)?.ok_or_else(|| missing(NetResourceKind::Agent, &id))?;
    Ok(Json(json!({ Agent::ONE: object })))
}

api::body! {
    /// Changes to an agent. Only its current values are accepted.
    pub(crate) struct AgentUpdate in "agent" {
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        "description" => description: OrNull<Label>,
    }
}

/// `PUT /agents/{id}`
pub(crate) async fn update(
    call: Call,
    id: Path<String>,
    Body(changed): Body<One<AgentUpdate>>,
) -> Result<Json<Value>, Fault> {
    call.caller.require_admin()?;
    let agent = show(call, id, RawQuery(None)).await?;
    let is_unchanged = changed.admin_state_up != Some(false) && changed.description.is_none_or(|it| it.is_empty());
    if is_unchanged { Ok(agent) } else { Err(refuse_change()) }
}

/// `DELETE /agents/{id}`
pub(crate) async fn delete(call: Call, id: Path<String>) -> Result<(), Fault> {
    call.caller.require_admin()?;
    show(call, id, RawQuery(None)).await.and(Err(refuse_change()))
}

fn refuse_change() -> Fault {
    Fault::not_implemented(
        "Agents cannot be changed: each node has one while it belongs to the cell. To stop scheduling servers on a \
         node, disable its compute service.",
    )
}
