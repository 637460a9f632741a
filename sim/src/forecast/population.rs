//! A random cell: nodes with zones, aggregates, devices, NUMA cells and pools, and servers that depend on them.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot, Spec, keys};
use driver::Part;
use driver::numa::{self, PCPU, SMALL_PAGES_MB};
use migration::node_plan::HA_KEY;
use nodes::Aggregate;
use pki::Role;
use placement::Node;
use servers::group::POLICIES;
use servers::{Flavor, NewServer, Server, ServerId};
use store::{Record, Txn};
use telemetry::Cx;

use crate::cell::{Answer, Cell, Control, INSTANCES, caller};
use crate::churn::requests::plain_server;
use crate::churn::{self, client};
use crate::content::records;
use crate::rng::Rng;

pub(super) const POOL: &str = "fast";
const ZONE: &str = "annex";
const SETTLE_SECONDS_MAX: usize = 1800;
/// The name, the memory and the extra spec of each flavor. A node has 2048 MiB.
const FLAVORS: [(&str, u64, Option<[&str; 2]>); 8] = [
    ("s", 256, None),
    ("m", 384, None),
    ("l", 640, None),
    ("xl", 1024, None),
    ("gpu", 256, Some([servers::pci::ALIAS_KEY, "gpu:1"])),
    ("pinned-s", 256, Some(["hw:cpu_policy", "dedicated"])),
    ("pinned-l", 640, Some(["hw:cpu_policy", "dedicated"])),
    ("ssd", 384, Some(["aggregate_instance_extra_specs:ssd", "true"])),
];

/// Runs `request` in a control process. It has to succeed.
pub(super) async fn ask<T, F>(cell: &Cell, request: impl FnOnce(Control, Cx) -> F + Send) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let id = format!("req-{}", cell.exec.now());
    let answer = cell.ask(move |control| {
        let cx = client::cx(&control, &id);
        Box::pin(request(control, cx))
    });
    match answer.await {
        Answer::Received(result) => result.map_err(|error| format!("a request has failed: {error}")),
        Answer::Down | Answer::Broken => Err("a request was not answered".to_owned()),
    }
}

/// Waits until the cell is idle, and its scheduler knows that all nodes are up.
pub(super) async fn settle(cell: &Cell) -> Result<(), String> {
    for _ in 0..SETTLE_SECONDS_MAX {
        cell.outside.sleep(Duration::from_secs(1)).await;
        let absent = ask(cell, |control, _| async move { Ok(control.directory.unavailable(Role::Agent).len()) }).await;
        if absent == Ok(0) && !churn::has_pending(cell) {
            return Ok(());
        }
    }
    Err(format!("a node is not alive, or this is still pending: {}", churn::pending(cell).join("; ")))
}

/// Starts all processes, and configures a pool.
pub(super) async fn start(cell: &Arc<Cell>) -> Result<(), String> {
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    settle(cell).await?;
    configure(cell, keys::POOLS.spec(), Scope::Cell, POOL).await
}

pub(super) async fn configure(cell: &Cell, key: &Spec, scope: Scope, value: &str) -> Result<(), String> {
    let request = ChangeRequest::Set(Slot { key: key.name.to_owned(), scope }, value.to_owned());
    ask(cell, |control, cx| async move {
        let changed = config::change(cx.world(), control.servers.view(), "operator", &request).await;
        changed.map(drop).map_err(|error| anyhow::anyhow!("{error}"))
    })
    .await
}

pub(super) async fn create(cell: &Cell, new: NewServer) -> Result<ServerId, String> {
    ask(cell, |control, cx| async move { Ok(control.servers.create(&cx, &caller(), &new).await?[0].id) }).await
}

/// Varies the nodes, and creates servers concurrently. Some of them find no host.
pub(super) async fn fill(cell: &Cell, rng: &mut Rng) -> Result<(), String> {
    vary_nodes(cell, rng).await?;
    let spare = rng.chance(1, 3).then(|| rng.pick(&cell.nodes()).clone());
    if let Some(spare) = spare.clone() {
        ask(cell, |control, cx| async move { Ok(control.migrations.set_spare(&cx, &spare, true).await?) }).await?;
    }
    let mut groups = Vec::new();
    for policy in POLICIES {
        let max_per_host = (policy == "anti-affinity" && rng.chance(1, 2)).then_some(2);
        let group = ask(cell, |control, cx| async move {
            Ok(control.servers.create_group(&cx, &caller(), policy, policy, max_per_host).await?)
        });
        groups.push(group.await?.id.to_string());
    }
    let with_local_disks = rng.below(4);
    let mut earlier = Vec::new();
    for number in 0..INSTANCES - rng.below(12) {
        if number == with_local_disks {
            configure(cell, keys::ROOT_DISK_POOL.spec(), Scope::Cell, POOL).await?;
        }
        let new = draw_server(rng, &groups, &earlier);
        earlier.push(create(cell, new).await?);
    }
    settle(cell).await?;
    match records::<Server>(cell).iter().find(|server| spare.is_some() && server.node == spare) {
        Some(server) => Err(format!("{} was created on the spare node", server.id)),
        None => Ok(()),
    }
}

fn draw_server(rng: &mut Rng, groups: &[String], earlier: &[ServerId]) -> NewServer {
    let (flavor, ..) = *rng.pick(&FLAVORS);
    let mut new = NewServer { flavor: flavor.to_owned(), ..plain_server(&format!("{flavor}-{}", earlier.len())) };
    match rng.below(12) {
        0..4 => new.group = Some(rng.pick(groups).clone()),
        4 => new.zone = Some(ZONE.to_owned()),
        5 if !earlier.is_empty() => new.hints.apart_from.push(*rng.pick(earlier)),
        6 if !earlier.is_empty() => new.hints.beside.push(*rng.pick(earlier)),
        _ => {}
    }
    if rng.chance(1, 4) {
        new.metadata.insert(HA_KEY.to_owned(), "true".to_owned());
    }
    new
}

async fn vary_nodes(cell: &Cell, rng: &mut Rng) -> Result<(), String> {
    let mut txn = Txn::new();
    for (name, ram_mib, spec) in FLAVORS {
        let mut flavor = Flavor::plain(name, name, 1, ram_mib, 1);
        flavor.extra_specs.extend(spec.map(|[key, value]| (key.to_owned(), value.to_owned())));
        txn.create(flavor.key(), flavor.encode());
    }
    for node in records::<Node>(cell).into_iter().take(1 + rng.index(3)) {
        txn.put(node.key(), Node { zone: ZONE.to_owned(), ..node }.encode());
    }
    let aggregate = Aggregate {
        id: 1,
        uuid: world::ids::random_uuid(&cell.outside),
        name: "ssd".to_owned(),
        zone: None,
        hosts: cell.nodes().into_iter().filter(|_| rng.chance(2, 3)).collect(),
        metadata: [("ssd".to_owned(), "true".to_owned())].into(),
        created: cell.outside.wall(),
        updated: None,
    };
    txn.create(aggregate.key(), aggregate.encode());
    ask(cell, |control, _| async move { Ok(control.servers.view().store().commit(txn).await?) }).await?;

    for (bus, node) in (1..).zip(cell.nodes()) {
        let numa_cells = (0..*rng.pick(&[0, 2, 2])).map(|number| Part {
            name: numa::part_name(number),
            resources: [(PCPU.to_owned(), 2), (SMALL_PAGES_MB.to_owned(), 768)].into(),
            ..Part::default()
        });
        let devices = (0..rng.below(3).max(u64::from(bus == 1))).map(|slot| Part {
            name: format!("pci_0000:{bus:02}:{slot:02}.0"),
            resources: [("CUSTOM_PCI_GPU".to_owned(), 1)].into(),
            ..Part::default()
        });
        cell.declare_parts(&node, numa_cells.chain(devices).collect());
    }
    if rng.chance(1, 3) {
        let without_pool = Scope::Node(rng.pick(&cell.nodes()).clone());
        configure(cell, keys::POOLS.spec(), without_pool, "other").await?;
    }
    settle(cell).await
}
