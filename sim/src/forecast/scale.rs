//! A large cell for measuring the forecast. Its records are copies of those that a small simulated cell has written.
//!
//! Every server has a port and a root disk in a pool, so every one needs a destination. They have four sizes, and a
//! fifth of them are in anti-affinity groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::{Scope, keys};
use networks::{Holder, Port, PortId};
use node_spec::VolumeId;
use placement::provider::{MEMORY_MB, VCPU, used_key};
use placement::{Inventory, Node, Provider, ProviderId};
use servers::{Server, ServerGroup, ServerGroupId, ServerId};
use store::{CompleteView, KeyRange, Record, Store, Txn, View};
use volumes::{Attachment, VolumeRecord};
use world::World;
use world::ids::uuid::Uuid;

use super::population::{self, POOL};
use crate::cell::{Cell, Shape, Size, indexes};
use crate::churn::requests::plain_server;
use crate::content::records;
use crate::exec::{Exec, Limits};

const GROUP_MEMBERS: u64 = 10;

/// The dimensions of the cell.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of servers on each.
    pub servers_per_node: u64,
    /// The allocated share of each node's memory, in percent.
    pub full_percent: u64,
}

/// A loaded view of such a cell.
pub struct LargeCell {
    /// The simulated world.
    pub world: World,
    /// The view.
    pub view: CompleteView,
    /// The names of the nodes.
    pub nodes: BTreeSet<String>,
}

/// Builds a cell, and runs `measure` on it.
pub fn run<T, F>(scale: Scale, measure: impl FnOnce(LargeCell) -> F + Send + 'static) -> anyhow::Result<T>
where
    T: Send + 'static,
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let exec = Exec::new(1, false);
    let size = Size { control: Shape::Together, agents: 1, nodes: 1, bucket: false, upgraded: true, large: false };
    let (cell, _exited) = Cell::new(&exec, size);
    let small = Arc::clone(&cell);
    let measured = exec.block_on(cell.outside_process, Limits { steps: u64::MAX, nanos: u64::MAX }, async move {
        let template = Template::record(&small).await.map_err(anyhow::Error::msg)?;
        measure(build(&small, &template, scale).await?).await
    });
    cell.end();
    measured.map_err(|stuck| anyhow::anyhow!("{stuck}"))?
}

async fn build(small: &Cell, template: &Template, scale: Scale) -> anyhow::Result<LargeCell> {
    let world = small.outside.clone();
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
    let originals = small.store.durable().range(&KeyRange::all(), usize::MAX).entries;
    for (key, entry) in originals {
        let Some(record) = entry.record().cloned() else { continue };
        let mut txn = Txn::new();
        txn.create(key, record);
        store.commit(txn).await?;
    }
    let mut nodes = BTreeSet::new();
    for number in 0..scale.nodes {
        let node =
            Node { name: format!("node-{number}"), provider: ProviderId::random(&world), ..template.node.clone() };
        let mut used_mib = 0;
        for slot in 0..scale.servers_per_node {
            let mut server = Server { node: Some(node.name.clone()), ..template.server.clone() };
            server.flavor.ram_mib = 1024 << world.random_below(4);
            used_mib += server.flavor.ram_mib;
            let group = slot.is_multiple_of(5).then(|| Uuid::from_u64_pair(number / GROUP_MEMBERS, slot));
            store.commit(template.copy(&world, server, group.map(ServerGroupId::from_uuid))).await?;
        }
        let mut provider = Provider::new(node.provider, &node.name);
        let mut txn = Txn::new();
        for (class, used, percent) in [(VCPU, scale.servers_per_node, 25), (MEMORY_MB, used_mib, scale.full_percent)] {
            provider.inventories.insert(class.to_owned(), Inventory::plain(used * 100 / percent, 1000));
            txn.add(used_key(provider.id, class), used.cast_signed(), None);
        }
        txn.create(provider.key(), provider.encode());
        txn.create(node.key(), node.encode());
        store.commit(txn).await?;
        nodes.insert(node.name);
    }
    Ok(LargeCell { view: View::open(&world, store, indexes()).await?.complete().await, world, nodes })
}

/// The records of one server and its node.
struct Template {
    node: Node,
    server: Server,
    port: Port,
    volume: VolumeRecord,
    attachment: Attachment,
}

impl Template {
    async fn record(cell: &Arc<Cell>) -> Result<Template, String> {
        population::start(cell).await?;
        population::configure(cell, keys::ROOT_DISK_POOL.spec(), Scope::Cell, POOL).await?;
        population::create(cell, plain_server("template")).await?;
        population::settle(cell).await?;
        // Its processes would run during the measurement.
        for daemon in cell.daemons() {
            cell.kill(daemon);
        }
        let missing = "the template server was not built";
        Ok(Template {
            node: records(cell).pop().ok_or(missing)?,
            server: records(cell).pop().ok_or(missing)?,
            port: records::<Port>(cell).into_iter().find(|port| port.server().is_some()).ok_or(missing)?,
            volume: records(cell).pop().ok_or(missing)?,
            attachment: records(cell).pop().ok_or(missing)?,
        })
    }

    /// The transaction that stores `server` under a new id, with its port, its root disk and its group.
    fn copy(&self, world: &World, mut server: Server, group: Option<ServerGroupId>) -> Txn {
        let mut txn = Txn::new();
        let mut port = Port { id: PortId::random(world), ..self.port.clone() };
        server.id = ServerId::random(world);
        server.ports = vec![port.id];
        if let Holder::Server { server: holder, node, .. } = &mut port.holder {
            *holder = server.id.guest();
            node.clone_from(&server.node);
        }
        if let Some(id) = group {
            let group = ServerGroup {
                id,
                project: server.project.clone(),
                user: server.user.clone(),
                name: "apart".to_owned(),
                policy: "anti-affinity".to_owned(),
                max_per_host: None,
                home: String::new(),
            };
            server.group = Some(id.to_string());
            txn.put(group.key(), group.encode());
        }
        let volume = VolumeRecord { id: VolumeId::random(world), node: server.node.clone(), ..self.volume.clone() };
        let attachment = Attachment { volume: volume.id, server: server.id.guest(), ..self.attachment.clone() };
        txn.create(server.key(), server.encode());
        txn.create(port.key(), port.encode());
        txn.create(volume.key(), volume.encode());
        txn.create(attachment.key(), attachment.encode());
        txn
    }
}
