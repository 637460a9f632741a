//! A client that turns the ports of random servers into trunks, changes their subports, attaches and detaches their
//! parents, and deletes them, regardless of other activity on those servers.
//!
//! The invariants judge the result. The sweep sends the same requests.

use std::sync::Arc;

use networks::network::NewNetwork;
use networks::port::NewPort;
use networks::trunk::{NewSubport, NewTrunk};
use networks::{Mac, Network, NetworkId, Networks, Port, PortId, PortRequest, Requester, Trunk, TrunkId};
use servers::trunk_changes::{TrunkChange, TrunkRequest};
use servers::{AcceptError, NewNic};

use super::{Storm, client, rng_for};
use crate::cell::{Answer, Cell, Control, PROJECT, caller};
use crate::invariants::balancing::stored;
use crate::invariants::trunks::SUBPORT_NAME;
use crate::rng::Rng;

/// One in this many storms has such a client.
const STORMS: u64 = 3;
/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (1_000, 400_000);
/// The most trunks that it creates at a time.
const TRUNKS_MAX: usize = 4;
/// The most networks that it creates for subports.
const NETWORKS_MAX: usize = 2;

/// A request that concerns a trunk.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// Creates a network without a subnet, which other clients therefore do not select.
    CreateNetwork,
    /// Creates a port to become a subport, perhaps with this MAC address.
    CreateSubport(NetworkId, Option<Mac>),
    /// Creates a port without a server, and a trunk on it.
    CreateWithParent(NetworkId),
    Create(PortId),
    Add(TrunkId, NewSubport),
    Remove(TrunkId, PortId),
    Delete(TrunkId),
    /// Changes any number of subports.
    Change(TrunkChange),
    /// Creates a trunk while its last subport is deleted. Both requests are validated before either is committed.
    CreateDuringDeletion(NewTrunk),
    /// Attaches a port to the server with this id.
    Attach(String, PortId),
    Detach(String, PortId),
}

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if !cell.exec.seed().is_multiple_of(STORMS) {
        return;
    }
    let mut rng = rng_for(cell, "trunks");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        if let Some(request) = choose(cell, &mut rng) {
            send(cell, request).await;
        }
    }
}

fn pick<T>(rng: &mut Rng, all: impl Iterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = all.collect();
    (!all.is_empty()).then(|| all.swap_remove(rng.index(all.len())))
}

/// A request that the stored state makes possible.
fn choose(cell: &Cell, rng: &mut Rng) -> Option<Request> {
    let (networks, ports, trunks) = (stored::<Network>(cell), stored::<Port>(cell), stored::<Trunk>(cell));
    let draw = rng.below(100);
    let nic = pick(rng, ports.iter().filter(|port| port.server().is_some() && port.trunk.is_none()));
    if networks.iter().filter(|network| !network.shared).count() < NETWORKS_MAX {
        return Some(Request::CreateNetwork);
    }
    if trunks.is_empty() || (draw < 20 && trunks.len() < TRUNKS_MAX) {
        return Some(Request::Create(nic?.id));
    }
    let trunk = rng.pick(&trunks);
    let parent = ports.iter().find(|port| port.id == trunk.parent)?;
    let is_spare = |port: &&Port| port.standard.name == SUBPORT_NAME && port.subport().is_none();
    let is_member = |port: &&Port| port.subport().is_some_and(|subport| subport.trunk == trunk.id);
    Some(match (draw, pick(rng, ports.iter().filter(is_spare)), parent.server()) {
        (0..70, None, _) => {
            let network = rng.pick(&networks);
            Request::CreateSubport(network.id, (!network.shared).then_some(parent.mac))
        }
        // Few ids, so that a VLAN id often returns with another port.
        (0..70, Some(port), _) => {
            Request::Add(trunk.id, NewSubport { port: port.id, vlan: *rng.pick(&[1, 2, 3, 4094]) })
        }
        (70..85, ..) => Request::Remove(trunk.id, pick(rng, ports.iter().filter(is_member))?.id),
        (85..95, _, None) => Request::Attach(nic?.device_id(), parent.id),
        (85..90, _, Some(server)) => Request::Detach(server.to_string(), parent.id),
        _ => Request::Delete(trunk.id),
    })
}

/// Sends a request as the tenant.
pub(crate) async fn send(cell: &Cell, request: Request) {
    let text = format!("{request:?}");
    let outcome = match cell.ask(move |control| Box::pin(async move { perform(&control, request).await })).await {
        Answer::Received(Ok(())) => "done".to_owned(),
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    cell.exec.note("client", "trunk", &format!("{text}: {outcome}"));
}

async fn perform(control: &Control, request: Request) -> Result<(), AcceptError> {
    let cloud = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
    let tenant = Requester { project: PROJECT.parse().expect("a plain word is an id"), admin: false };
    let cx = client::cx(control, "req-trunk");
    let mut deleted = None;
    let change = match request {
        Request::CreateNetwork => {
            // The shared network's MTU may be below the default.
            let new = NewNetwork { mtu: Some(1280), ..NewNetwork::default() };
            cloud.decide(&tenant, |plan| networks::network::create(plan, new.clone())).await?;
            return Ok(());
        }
        Request::CreateSubport(network, mac) => {
            let new = NewPort { name: SUBPORT_NAME.to_owned(), mac, ..NewPort::on(network) };
            cloud.decide(&tenant, |plan| networks::port::create(plan, new.clone())).await?;
            return Ok(());
        }
        Request::CreateWithParent(network) => {
            let parent = cloud.decide(&tenant, |plan| networks::port::create(plan, NewPort::on(network))).await?;
            TrunkChange::Create(NewTrunk::on(parent.id, Vec::new()))
        }
        Request::Create(parent) => TrunkChange::Create(NewTrunk::on(parent, Vec::new())),
        Request::Add(id, new) => TrunkChange::Add(id, vec![new]),
        Request::Remove(id, port) => TrunkChange::Remove(id, vec![port]),
        Request::Delete(id) => TrunkChange::Delete(id),
        Request::Change(change) => change,
        Request::CreateDuringDeletion(new) => {
            deleted = new.subports.last().map(|subport| subport.port);
            TrunkChange::Create(new)
        }
        Request::Attach(server, port) => {
            let nic = NewNic { port: Some(PortRequest::Port(port)), tag: None };
            return control.servers.attach_port(&cx, &caller(), &server, &nic).await.map(drop);
        }
        Request::Detach(server, port) => {
            return control.servers.detach_port(&cx, &caller(), &server, &port.to_string()).await;
        }
    };
    let request = TrunkRequest { requester: &tenant, change, expected_revision: None, before_waiting: &|| () };
    let deletion = async {
        let Some(port) = deleted else { return Ok(()) };
        cloud.decide(&tenant, |plan| networks::port::delete(plan, port)).await
    };
    let results = futures_util::future::join(control.servers.change_trunk(&cx, &cloud, &request), deletion).await;
    Ok(results.0.and(results.1)?)
}
