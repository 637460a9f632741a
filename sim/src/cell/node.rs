//! An agent process with its nodes, as the binary puts it together.

use std::sync::Arc;

use agent::{Config, Journal, Node};
use liveness::core::WatchFilter;
use pki::Role;
use proto::release::Format;
use rpc::{Server, Target};
use store::{KeyRange, Record};
use store_format::Mark;
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use world::World;

use super::Cell;
use super::faulty_driver::FaultyDriver;
use super::layout::identity;
use super::member;
use super::scratch::{ProcessFiles, Scratch};
use crate::exec::Process;

/// A node's capacity: so small that the cell is occasionally full.
const VCPUS: u32 = 4;
const MEMORY_MIB: u64 = 2048;
const DISK_GIB: u64 = 100;
/// How many times more a node of a large cell has.
const LARGE: u32 = 4096;
/// Longer than on a real node, so that idle days cost little. A failed start still runs the check at once.
const SELF_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(6 * 3600);

/// Runs until the process must end, and says why.
pub(super) async fn run(cell: Arc<Cell>, process: Process, world: World, nodes: Vec<String>, boot: String) -> String {
    let journal = match Journal::open(&world).await {
        Ok(journal) => journal,
        Err(error) => return error.to_string(),
    };
    // Simulated agents receive no configuration, so they learn the format level when they start.
    let is_upgraded = cell.size.upgraded || cell.is_upgraded();
    journal.raise_format(if is_upgraded { Format::CURRENT } else { Format::PREVIOUS });
    let scale = if cell.size.large { LARGE } else { 1 };
    for name in &nodes {
        let ring = Ring::new(&world, name.clone());
        let own = identity(Role::Agent, name);
        let watch = WatchFilter::Roles([Role::Coordinator, Role::Api].into());
        let member = member::join(&cell, process, &world, &ring, own, [Role::Agent].into(), watch);
        let resume_after_boot =
            cell.machines.lock().iter().any(|machine| machine.resumes && machine.nodes.contains(name));
        let fake = cell
            .machine
            .driver(name)
            .with_capacity(VCPUS * scale, MEMORY_MIB * u64::from(scale), DISK_GIB * u64::from(scale))
            .with_hook(Arc::new(FaultyDriver::new(&cell.exec, process, name, &cell.start_times)));
        let config = Config {
            name: name.clone(),
            endpoint: name.clone(),
            boot_id: boot.clone(),
            resume_after_boot,
            release: "sim".into(),
            driver: driver::Driver { lease: cell.machine.lease(name), ..driver::Driver::new(fake) },
            self_check_interval: SELF_CHECK_INTERVAL,
            peers: Arc::clone(&member.peers),
            directory: Arc::clone(&member.directory),
            named: Arc::new(|| Box::pin(std::future::ready(()))),
            images: vec![Target::any(Role::Api)],
            scratch: Scratch::dir(name),
            files: Arc::new(ProcessFiles { scratch: Arc::clone(&cell.scratch), exec: cell.exec.clone(), process }),
            verifier: signing::simulated::verifier(),
            refusals: signing::Refusals::new(&world, &Metrics::default()),
            ring: Arc::clone(&ring),
        };
        let node = Node::start(&world, &journal, config);
        let routes = Routes::new(agent::service(&node));
        let server = Server::new(&ring, &Metrics::default(), rpc::Limits::default(), routes.prepare());
        cell.net.listen(name, process, server);
        member.serving();
        cell.node_runs(name, &node);
        cell.table.lock().node_rings.insert(name.clone(), ring);
    }
    format!("the log failed: {}", journal.failed().await)
}

impl Cell {
    /// Whether the upgrade is finished.
    pub(crate) fn is_upgraded(&self) -> bool {
        let marks = self.store.durable().range(&KeyRange::prefix(Mark::KEY.as_bytes()), 1).entries;
        marks.iter().flat_map(|(_, entry)| Mark::decode_entry(entry)).any(|(mark, _)| mark.format >= Format::CURRENT)
    }
}
