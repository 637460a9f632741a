//! The scenario `churn`: servers are created, deleted, started, stopped and migrated, and their project's quota
//! changes, while processes die and disks, networks and drivers fail.
//!
//! Then all faults are healed and the requests stop: within bounded simulated time all operations must have ended, and
//! the [`invariants`] must hold. After that the cell is left idle, and must not write.

mod address_groups;
pub(crate) mod balancing;
pub(crate) mod client;
mod faults;
mod fencer;
mod migrator;
mod operator;
mod oracle;
mod planner;
mod qos;
pub mod requests;
mod sharing;
mod storage;
pub(crate) mod takeover;
pub(crate) mod trunking;
mod undoing;
mod unknown_guests;
pub(crate) mod uplinks;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use images::packs::PackPage;
use images::{Image, Object, Replica, Sha256};
use networks::Port;
use parking_lot::Mutex;
use store::engine::Engine;
use store::memory::NullJournal;
use store::{KeyRange, Record, View};

use crate::cell::{Cell, Daemon, INSTANCES, indexes};
use crate::invariants::{self, Files, Scene};
use crate::linear::quota::QuotaHistory;
use crate::linear::servers::Histories;
use crate::rng::Rng;
use crate::{content, recycling};

pub use oracle::{Acceptance, FaultScope, Oracle};

/// Concurrent clients.
const CLIENTS: usize = 4;
/// How long clients send requests and faults are injected.
const STORM: Duration = Duration::from_secs(15);
/// All operations must end within this time after the last fault: longer than any operation's time budget.
const HEALING_MAX: Duration = Duration::from_secs(1800);
/// How long a reservation may last after the storm: clocks are hours apart.
const CLOCKS_DIFFER_MAX: Duration = Duration::from_secs(6 * 3600);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for node reports that are still in transit to arrive.
const SETTLING: Duration = Duration::from_secs(30);
/// Afterwards nothing may be written for this long: longer than the delay of any message.
const IDLE: Duration = Duration::from_secs(4 * 24 * 3600);
/// The same on etcd, where idle time is costly to simulate: each quiet watch reads the head every five seconds.
const IDLE_ON_ETCD: Duration = Duration::from_secs(900);
/// Within this time the scrub records the replicas from before the upgrade was finished. It needs two searches
/// for a replica that the first one has replaced.
const FIRST_SCRUB: Duration = Duration::from_secs(1260);
/// The configured number of replicas of a blob, if there are enough locations.
const COPIES: usize = 2;
/// One in this many storms is slow, so that long-running activities finish within it.
const SLOW_STORMS: u64 = 4;
/// How many times slower it is.
const STRETCH: u64 = 120;

/// The clients of a storm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Those of most features. A deleted server never returns, so their histories can be checked.
    General,
    /// Deletion, expiry, pressure and undo race.
    Undo,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that were accepted.
    pub accepted: u64,
    /// Requests that were refused.
    pub refused: u64,
    /// Requests with an unknown outcome.
    pub unknown: u64,
    /// Processes killed.
    pub kills: u64,
    /// Processes paused.
    pub pauses: u64,
    /// Paused processes whose names were taken over.
    pub replaced: u64,
    /// Operations that were taken over from another coordinator.
    pub taken: u64,
    /// Other faults.
    pub faults: u64,
    /// Simulated seconds from the end of the storm until all operations had ended.
    pub healing: u64,
    /// The same moment, in simulated seconds from the start; nothing happens after it. `None`: the cell never healed.
    pub healed_at: Option<u64>,
    /// Commits.
    pub commits: u64,
}

/// The state that the tasks of the scenario share.
pub(crate) struct Storm {
    pub(crate) cell: Arc<Cell>,
    pub(crate) oracle: Mutex<Oracle>,
    /// The clients' call history for each server.
    pub(crate) histories: Mutex<Histories>,
    /// The clients' history of their project's quota.
    pub(crate) quota: Mutex<QuotaHistory>,
    pub(crate) counts: Mutex<Counts>,
    pub(crate) over: Mutex<bool>,
    /// The ids of the reservations that were created.
    pub(crate) reservations: Mutex<Vec<String>>,
    /// How many times longer all pauses are.
    pub(crate) stretch: u64,
}

impl Storm {
    pub(crate) fn is_over(&self) -> bool {
        *self.over.lock()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.counts.lock());
    }

    pub(crate) fn complain(&self, text: String) {
        self.cell.exec.note("oracle", "WRONG", &text);
        self.oracle.lock().complaints.push(text);
    }
}

/// Runs the scenario to its end, and returns the violations.
pub async fn run(
    cell: Arc<Cell>,
    mut exited: tokio::sync::mpsc::UnboundedReceiver<Daemon>,
    workload: Workload,
) -> (Vec<String>, Counts) {
    let world = cell.outside.clone();
    let storm = Arc::new(Storm {
        cell: Arc::clone(&cell),
        oracle: Mutex::default(),
        histories: Mutex::default(),
        quota: Mutex::new(QuotaHistory::new(INSTANCES)),
        counts: Mutex::default(),
        over: Mutex::new(false),
        reservations: Mutex::default(),
        stretch: if cell.exec.seed() % SLOW_STORMS == SLOW_STORMS - 1 { STRETCH } else { 1 },
    });
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    let supervisor = Arc::clone(&cell);
    world.spawn("supervisor", async move {
        while let Some(daemon) = exited.recv().await {
            supervisor.kill(daemon);
            supervisor.outside.sleep(Duration::from_millis(100)).await;
            supervisor.start(daemon);
        }
    });
    match workload {
        Workload::General => start_general_clients(&storm),
        Workload::Undo => start_undo_clients(&storm).await,
    }
    world.spawn("faults", faults::run(Arc::clone(&storm)));
    world.sleep(STORM * u32::try_from(storm.stretch).unwrap_or(1)).await;
    *storm.over.lock() = true;
    // Clients finish their requests, which are bounded by their deadlines.
    world.sleep(client::DEADLINE).await;
    cell.heal();
    cell.exec.note("scenario", "heal", "no more faults");
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));

    let healed = heal(&storm).await;
    let scene_complaints = judge_storm(&storm, false).await;
    let is_healed = healed.is_none();
    storm.oracle.lock().complaints.extend(healed);
    storm.oracle.lock().complaints.extend(scene_complaints);
    if !is_healed {
        // Idle days would only repeat the finding in a cell that does not settle.
        let complaints = storm.oracle.lock().complaints.clone();
        let counts = *storm.counts.lock();
        return (complaints, counts);
    }
    await_expiry(&storm).await;
    world.sleep(FIRST_SCRUB).await;
    let before = cell.store.revision();
    let idle = if cell.etcd.is_some() { IDLE_ON_ETCD } else { IDLE };
    world.sleep(idle).await;
    let after = cell.store.revision();
    if before != after {
        let text = format!("an idle cell wrote {} commits in {idle:?}", after.as_u64() - before.as_u64());
        storm.complain(text);
    }
    // All delayed messages have arrived, and must have changed nothing.
    let mut late_complaints = judge_storm(&storm, false).await;
    // A restart must also resolve everything that is deferred to the next start.
    cell.restart();
    late_complaints.extend(heal(&storm).await);
    late_complaints.extend(judge_storm(&storm, true).await);
    storm.oracle.lock().complaints.extend(late_complaints.into_iter().map(|text| format!("days later: {text}")));
    storm.count(|counts| (counts.commits, counts.taken) = (after.as_u64(), cell.store.taken_over()));
    let complaints = storm.oracle.lock().complaints.clone();
    let counts = *storm.counts.lock();
    (complaints, counts)
}

fn start_general_clients(storm: &Arc<Storm>) {
    let world = &storm.cell.outside;
    for number in 0..CLIENTS {
        world.spawn("client", client::run(Arc::clone(storm), number));
    }
    world.spawn("operator", operator::run(Arc::clone(storm)));
    world.spawn("mover", migrator::run(Arc::clone(storm)));
    world.spawn("storage", storage::run(Arc::clone(storm)));
    world.spawn("balancers", balancing::run(Arc::clone(storm)));
    world.spawn("address groups", address_groups::run(Arc::clone(storm)));
    world.spawn("sharing", sharing::run(Arc::clone(storm)));
    world.spawn("qos", qos::run(Arc::clone(storm)));
    world.spawn("trunks", trunking::run(Arc::clone(storm)));
    world.spawn("uplinks", uplinks::run(Arc::clone(storm)));
    world.spawn("takeover", takeover::run(Arc::clone(storm)));
    world.spawn("fencer", fencer::run(Arc::clone(storm)));
    world.spawn("planner", planner::run(Arc::clone(storm)));
    world.spawn("unknown guests", unknown_guests::run(Arc::clone(storm)));
    world.spawn("views", views::run(Arc::clone(storm)));
    // Otherwise the recycle bin has its default retention throughout.
    if rng_for(&storm.cell, "bin").chance(1, 2) {
        world.spawn("bin operator", undoing::run_operator(Arc::clone(storm)));
    }
}

async fn start_undo_clients(storm: &Arc<Storm>) {
    let world = &storm.cell.outside;
    while !storm.cell.absent().is_empty() || !recycling::set_retention(&storm.cell, undoing::RETENTION_LONG).await {
        world.sleep(POLL_INTERVAL).await;
    }
    let keeps_disks = rng_for(&storm.cell, "bin").chance(1, 2);
    for number in 0..CLIENTS {
        world.spawn("tenant", undoing::run_tenant(Arc::clone(storm), number, keeps_disks));
    }
    world.spawn("bin operator", undoing::run_operator(Arc::clone(storm)));
    world.spawn("storage", storage::run(Arc::clone(storm)));
    world.spawn("balancers", balancing::run(Arc::clone(storm)));
    if !keeps_disks {
        world.spawn("mover", migrator::run(Arc::clone(storm)));
        world.spawn("fencer", fencer::run(Arc::clone(storm)));
    }
}

/// Waits until the recycle bin has emptied by itself, apart from pinned entries and those with the default retention.
async fn await_expiry(storm: &Storm) {
    let mut lasting = content::records::<recycle_bin::BinEntry>(&storm.cell);
    // The default retention is a day, which takes too long on the model of etcd.
    lasting.retain(|entry| entry.is_pinned || entry.retention > undoing::RETENTION_LONG);
    recycling::purge(&storm.cell, lasting.iter().map(|entry| entry.id.clone()).collect()).await;
    let world = &storm.cell.outside;
    let deadline = world.now() + undoing::RETENTION_LONG + CLOCKS_DIFFER_MAX + storm.cell.guards.expiry_delay_max();
    while let Some(entry) = recycling::list_entries(&storm.cell).pop() {
        if world.now() > deadline {
            return storm.complain(format!("{entry} does not leave the recycle bin"));
        }
        world.sleep(FIRST_SCRUB).await;
    }
}

/// Waits until nothing is pending. On timeout, returns the pending items.
async fn heal(storm: &Storm) -> Option<String> {
    let cell = &storm.cell;
    let start = cell.outside.now();
    loop {
        let pending = pending(cell);
        if pending.is_empty() {
            let took = cell.outside.now().since(start);
            let at = cell.exec.now() / 1_000_000_000;
            // Only for the storm, not for the final restart.
            storm.count(|counts| {
                if counts.healed_at.is_none() {
                    (counts.healing, counts.healed_at) = (took.as_secs(), Some(at));
                }
            });
            cell.exec.note("scenario", "healed", &format!("after {} s", took.as_secs()));
            return release(cell).await;
        }
        if cell.outside.now().since(start) > HEALING_MAX {
            return Some(format!("{HEALING_MAX:?} after the last fault this is still pending: {}", pending.join("; ")));
        }
        if recycling::awaits_upgrade(cell) {
            operator::finish_upgrade(storm).await;
        }
        cell.outside.sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all reservations have expired, each by its creator's clock. On timeout, returns the remaining ones.
async fn release(cell: &Cell) -> Option<String> {
    let start = cell.outside.now();
    loop {
        let reservations = reservations(cell);
        if reservations.is_empty() {
            cell.outside.sleep(SETTLING).await;
            await_erasures(cell).await;
            return None;
        }
        if cell.outside.now().since(start) > CLOCKS_DIFFER_MAX {
            return Some(format!("{CLOCKS_DIFFER_MAX:?} after the last fault: {}", reservations.join("; ")));
        }
        cell.outside.sleep(POLL_INTERVAL).await;
    }
}

/// An entry of the recycle bin can expire at any moment, also in a healed cell. The checks report an erasure that does not end.
async fn await_erasures(cell: &Cell) {
    let deadline = cell.outside.now() + SETTLING;
    while !invariants::bin::pending(cell).is_empty() && cell.outside.now() < deadline {
        cell.outside.sleep(POLL_INTERVAL).await;
    }
}

pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    PENDING.iter().flat_map(|kind| kind(cell)).collect()
}

/// Whether [`pending`] has an entry. Sweeps poll this, so it stops at the first kind that has one.
pub(crate) fn has_pending(cell: &Cell) -> bool {
    let has_operation = !cell.store.durable().range(&operation_records(), 1).entries.is_empty();
    has_operation || PENDING.iter().any(|kind| !kind(cell).is_empty())
}

/// The kinds of unfinished work, the cheapest check first.
const PENDING: [fn(&Cell) -> Vec<String>; 12] = [
    invariants::restarts::pending,
    pending_operations,
    pending_nodes,
    Cell::absent,
    invariants::bin::pending,
    pending_replicas,
    pending_imports,
    pending_port_locations,
    invariants::group_members::pending,
    invariants::balancing::pending,
    invariants::uplinks::pending,
    invariants::qos::pending,
];

fn operation_records() -> KeyRange {
    KeyRange::prefix(coordinator::record::PREFIX.as_bytes())
}

fn pending_operations(cell: &Cell) -> Vec<String> {
    let page = cell.store.durable().range(&operation_records(), usize::MAX);
    let mut pending = Vec::new();
    for (key, entry) in &page.entries {
        match coordinator::Operation::decode_entry(entry) {
            Ok((operation, _)) if key.to_text().starts_with(coordinator::Operation::TABLE) => {
                pending.push(format!(
                    "{} of {} (epoch {}, abort {:?})",
                    operation.kind,
                    operation.subject,
                    operation.epoch.as_u64(),
                    operation.abort
                ));
            }
            Ok(_) | Err(_) => pending.push(key.to_string()),
        }
    }
    pending
}

fn pending_nodes(cell: &Cell) -> Vec<String> {
    let (running, mut pending) = (cell.running_nodes(), Vec::new());
    for name in cell.nodes() {
        match running.get(&name) {
            None => pending.push(format!("{name} does not run")),
            Some(node) if !node.is_idle() => pending.push(format!("{name} is busy")),
            Some(_) => {}
        }
    }
    pending
}

/// Ports whose location other nodes do not know yet, and subports that their node has not applied.
fn pending_port_locations(cell: &Cell) -> Vec<String> {
    let ports = cell.store.durable().range(&Port::all(), usize::MAX).entries;
    let ports: Vec<Port> = ports.iter().filter_map(|(_, entry)| Some(Port::decode_entry(entry).ok()?.0)).collect();
    let mut pending = invariants::remote_ports::wrong(&ports, &cell.machine);
    pending.extend(invariants::trunks::wrong(&ports, &cell.machine, cell.nodes().iter()));
    pending
}

/// Imports that have not ended.
fn pending_imports(cell: &Cell) -> Vec<String> {
    let images = cell.store.durable().range(&Image::all(), usize::MAX).entries;
    let images = images.into_iter().filter_map(|(_, entry)| Image::decode_entry(&entry).ok());
    let importing = images.filter(|(image, _)| image.importing().is_some());
    importing.map(|(image, _)| format!("image {} is {}", image.id, image.status.name())).collect()
}

/// Reservations that have not ended.
pub(crate) fn reservations(cell: &Cell) -> Vec<String> {
    let reservations = cell.store.durable().range(&servers::Reservation::all(), usize::MAX).entries;
    reservations.into_iter().map(|(key, _)| format!("{key} is still reserved")).collect()
}

/// Blobs with too few or too many recorded replicas, and replicas that belong to no image.
fn pending_replicas(cell: &Cell) -> Vec<String> {
    let durable = cell.store.durable();
    let all = |range: KeyRange| durable.range(&range, usize::MAX).entries;
    let images = all(Image::all()).into_iter().filter_map(|(_, entry)| Image::decode_entry(&entry).ok());
    let mut holders: BTreeMap<Sha256, usize> = BTreeMap::new();
    for (replica, _) in all(Replica::all()).iter().filter_map(|(_, entry)| Replica::decode_entry(entry).ok()) {
        *holders.entry(replica.hash).or_default() += 1;
    }
    for (object, _) in all(Object::all()).iter().filter_map(|(_, entry)| Object::decode_entry(entry).ok()) {
        *holders.entry(object.hash).or_default() += 1;
    }
    let locations = cell.size.control.players(pki::Role::Api).len() + usize::from(cell.size.bucket);
    let wanted = COPIES.min(locations);
    let mut pending = Vec::new();
    let images: Vec<Image> =
        images.map(|(image, _)| image).chain(content::list_deleted_images(&content::records(cell))).collect();
    let mut named: BTreeSet<Sha256> = images.iter().flat_map(Image::blobs).map(|blob| blob.hash).collect();
    for (page, _) in all(PackPage::all()).iter().filter_map(|(_, entry)| PackPage::decode_entry(entry).ok()) {
        let id = page.id();
        let needs = |image: &Image| {
            image.layout.page_ids().contains(&id) || (image.id == page.image && image.content().is_none())
        };
        if !images.iter().any(needs) {
            pending.push(format!("the page {id} is stored for no backup"));
        }
        named.extend(page.blobs().map(|blob| blob.hash));
    }
    for hash in &named {
        let have = holders.remove(hash).unwrap_or(0);
        if have != wanted && !cell.damage.lock().destroyed.contains(hash) {
            pending.push(format!("blob {hash} has {have} of {wanted} copies"));
        }
    }
    pending.extend(holders.into_keys().map(|hash| format!("blob {hash} is stored for no image")));
    pending
}

/// Checks the invariants against the durable state, read through a fresh view.
///
/// `restarted`: every process has been restarted since the last request.
pub(crate) async fn judge(cell: &Cell, oracle: &Mutex<Oracle>, restarted: bool) -> Vec<String> {
    let (engine, _no_commits) = Engine::new(cell.store.recover(), NullJournal);
    let view = match View::open(&cell.outside, Arc::new(engine), indexes()).await {
        Ok(view) => view,
        Err(error) => return vec![format!("the store cannot be read at the end: {error}")],
    };
    let (images, bucket) = (cell.blobs.content().await, cell.blobs.in_bucket().await);
    let files = Files { images, bucket, exports: cell.scratch.names(), restarted, damage: cell.damage.lock().clone() };
    let view = view.complete().await;
    let oracle = oracle.lock();
    view.peek(|reader| match Scene::new(reader, &cell.machine, cell.nodes(), &oracle, files) {
        Ok(scene) => invariants::check(&scene).into_iter().chain(cell.offers.violation(reader)).collect(),
        Err(error) => vec![format!("a record cannot be read at the end: {error}")],
    })
}

/// The same for a whole storm, and checks the clients' histories for linearizability.
async fn judge_storm(storm: &Storm, restarted: bool) -> Vec<String> {
    let mut complaints = judge(&storm.cell, &storm.oracle, restarted).await;
    complaints.extend(storm.histories.lock().complaints());
    complaints.extend(storm.quota.lock().complaints());
    complaints
}

/// A random stream for one part of the scenario.
pub(crate) fn rng_for(cell: &Cell, part: &str) -> Rng {
    Rng::new(cell.exec.seed(), &format!("churn {part}"))
}
