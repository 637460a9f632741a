//! The scenario `merging`: three processes with only the etcd engine and a view, under more load than a simulated cell has.
//!
//! Clients claim and release slots under a shared quota. Uniform load would never reach the shortcuts of a sole writer, so
//! each round has three phases: the processes race, one builds a streak, and then it receives a burst. Meanwhile etcd fails,
//! watches lag, and restarted processes serve reads while their views load.

mod checker;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use pki::{Identity, Role};
use rpc::Server;
use store::{CommitError, Entry, Key, KeyRange, Txn, View};
use store_remote::forward::RemoteWriters;
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tokio::sync::oneshot;
use tonic::service::Routes;
use world::World;

use crate::cell::Cell;
use crate::churn::Counts;
use crate::disk::SimDisk;
use crate::exec::Process;
use crate::net::Quirk;
use crate::rng::Rng;
use crate::store::etcd::{EtcdFault, SimEtcd};
use crate::store::slow_load::SlowLoad;
use crate::store::unsure::Doubt;
use checker::{Checker, Listing};

const NAMES: [&str; 3] = ["control0", "control1", "control2"];
const ROUNDS: usize = 8;
const SLOTS: u64 = 64;
/// The limit of claimed slots, which clients reach now and then.
const QUOTA: u64 = 38;
/// The further keys of a wide transaction. A few of those need nested etcd transactions.
const WIDE_KEYS: usize = 20;
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(40);
/// The time within a phase at which a fault, a read or a competing write begins, in microseconds.
const OFFSET_US: (u64, u64) = (0, 40_000);
/// The delay of a late write, which races with the commit that resolves its outcome.
const LATE_US: (u64, u64) = (100, 100_000);
/// The delay of a late or repeated batch of forwarded transactions: up to more than its sender waits.
const FORWARD_DELAY_US: (u64, u64) = (100_000, 2_000_000);
/// All faults end within this time.
const HEALING: Duration = Duration::from_secs(10);

/// The load on one process during a phase.
#[derive(Clone, Copy)]
struct Load {
    clients: usize,
    /// Of each client.
    transactions: usize,
    /// The share of transactions that claim a slot without knowing whether it is free.
    blind_percent: u64,
    /// The share of wide transactions.
    wide_percent: u64,
}

const RACE: Load = Load { clients: 3, transactions: 3, blind_percent: 10, wide_percent: 5 };
/// More than the 16 consecutive commits that make a sole writer.
const STREAK: Load = Load { clients: 1, transactions: 24, blind_percent: 0, wide_percent: 0 };
/// More than the 16 waiting transactions from which a sole writer trusts its view.
const BURST: Load = Load { clients: 36, transactions: 2, blind_percent: 40, wide_percent: 30 };
const SINGLE: Load = Load { clients: 1, transactions: 1, blind_percent: 0, wide_percent: 0 };

/// A running process.
#[derive(Clone)]
struct Host {
    process: Process,
    world: World,
    view: Arc<View>,
    /// The markers of its transactions with an unknown outcome. None may be applied after a later one was answered.
    abandoned: Arc<Mutex<Vec<Key>>>,
}

/// The state that the tasks of the scenario share.
struct Scene {
    /// Provides the executor and the network. None of its own processes runs.
    cell: Arc<Cell>,
    etcd: Arc<SimEtcd>,
    checker: Arc<Mutex<Checker>>,
    counts: Mutex<Counts>,
}

/// Runs the scenario to its end or its first violations, and returns them.
pub(crate) async fn run(cell: Arc<Cell>) -> (Vec<String>, Counts) {
    let mut rng = Rng::new(cell.exec.seed(), "merging");
    let checker = Arc::new(Mutex::new(Checker::default()));
    let follower = Arc::clone(&checker);
    let etcd = SimEtcd::new(&cell.exec, &cell.net, &cell.doubts, Box::new(move |batch| follower.lock().follow(batch)));
    let scene = Arc::new(Scene { cell, etcd, checker, counts: Mutex::default() });
    let mut hosts = NAMES.map(|name| scene.start(name, &mut rng));
    for _ in 0..ROUNDS {
        if scene.checker.lock().violations.is_empty() {
            scene.run_round(&mut hosts, &mut rng).await;
        }
    }
    scene.check_recovery(&hosts).await;
    let checker = scene.checker.lock();
    let counts = Counts { commits: checker.revision.as_u64(), ..*scene.counts.lock() };
    (checker.violations.clone(), counts)
}

impl Scene {
    fn start(&self, name: &str, rng: &mut Rng) -> Host {
        let Cell { exec, paths, net, .. } = &*self.cell;
        exec.note(name, "start", "");
        let (process, world) = exec.process(name, &SimDisk::new(exec.seed(), name));
        let engine = self.etcd.open(process, &world, paths);
        let store = SlowLoad::new(&world, Arc::new(engine.clone()), PAGE_PAUSE_MAX, paths);
        let view = View::opening(&world, Arc::new(store), Vec::new());
        engine.attach(&view);
        // The others stand for the previous release.
        if rng.chance(3, 4) {
            let ring = Ring::new(&world, name);
            let routes = Routes::new(store_remote::forward::service(&world, Arc::new(engine.clone())));
            net.listen(name, process, Server::new(&ring, &Metrics::default(), rpc::Limits::default(), routes));
            let identity = Identity { cell: "sim".into(), role: Role::Control, name: name.into() };
            engine.share_writer(name, RemoteWriters::new(&net.peers(process, identity), &ring));
        }
        let loading = Arc::clone(&view);
        world.spawn("load", async move {
            loading.complete().await;
        });
        Host { process, world, view, abandoned: Arc::default() }
    }

    async fn run_round(self: &Arc<Self>, hosts: &mut [Host], rng: &mut Rng) {
        let writer = rng.index(hosts.len());
        let rival = (writer + 1) % hosts.len();
        // Its view then lacks the writes of the race, possibly until after the burst.
        if rng.chance(1, 2) {
            self.etcd.inject(EtcdFault::WatchLags, NAMES[writer], rng);
        }
        // The writer often stays out: after a back-off it would not trust a lagging view anyway.
        let racers = Vec::from_iter((0..hosts.len()).filter(|host| *host != writer || rng.chance(1, 3)));
        let race = Vec::from_iter(racers.into_iter().flat_map(|host| self.spawn_clients(&hosts[host], RACE, rng)));
        self.disturb(hosts, rng).await;
        if rng.chance(1, 2) {
            let victim = rng.index(hosts.len());
            self.cell.exec.kill(hosts[victim].process);
            self.cell.net.died(hosts[victim].process);
            self.counts.lock().kills += 1;
            hosts[victim] = self.start(NAMES[victim], rng);
            self.spawn_reads(&hosts[victim], rng);
        }
        join_all(race).await;

        join_all(self.spawn_clients(&hosts[writer], STREAK, rng)).await;

        let mut burst = self.spawn_clients(&hosts[writer], BURST, rng);
        self.disturb(hosts, rng).await;
        burst.extend(self.spawn_clients(&hosts[rival], SINGLE, rng));
        join_all(burst).await;
        // Otherwise the faults of this round reach into the next.
        if rng.chance(2, 3) {
            self.cell.outside.sleep(HEALING).await;
        }
    }

    /// Starts reads in all processes, and injects a fault a moment later.
    async fn disturb(self: &Arc<Self>, hosts: &[Host], rng: &mut Rng) {
        hosts.iter().for_each(|host| self.spawn_reads(host, rng));
        self.cell.outside.sleep(draw_offset(rng)).await;
        self.counts.lock().faults += 1;
        let delay = rng.span_nanos(FORWARD_DELAY_US.0, FORWARD_DELAY_US.1);
        let quirk = *rng.pick(&[Quirk::LoseRequest, Quirk::LoseAnswer, Quirk::Late(delay), Quirk::Again(delay)]);
        self.cell.net.quirk(NAMES[rng.index(NAMES.len())], quirk);
        if rng.chance(1, 2) {
            let fault = *rng.pick(&EtcdFault::ALL);
            let client = *rng.pick(&NAMES);
            self.etcd.inject(fault, client, rng);
        } else {
            let late = Doubt::Late(rng.span_nanos(LATE_US.0, LATE_US.1));
            let doubt = *rng.pick(&[Doubt::Happened, Doubt::Lost, late]);
            self.cell.exec.note("etcd", "fault", &format!("the response to the next write is lost: {doubt:?}"));
            self.cell.doubts.next(doubt);
        }
    }

    /// Each result completes when its client has ended or was killed.
    fn spawn_clients(self: &Arc<Self>, host: &Host, load: Load, rng: &mut Rng) -> Vec<oneshot::Receiver<()>> {
        let spawn = |_| {
            let scene = Arc::clone(self);
            let sender = host.clone();
            let mut rng = Rng::new(rng.draw(), "client");
            let (running, ended) = oneshot::channel();
            host.world.spawn("client", async move {
                for _ in 0..load.transactions {
                    let txn = draw_txn(&scene.checker.lock(), load, &mut rng);
                    scene.commit(&sender, txn).await;
                }
                drop(running);
            });
            ended
        };
        (0..load.clients).map(spawn).collect()
    }

    /// Returns whether `txn` was acknowledged.
    async fn commit(&self, host: &Host, mut txn: Txn) -> bool {
        let marker = self.checker.lock().submit(&mut txn);
        let abandoned = host.abandoned.lock().clone();
        let response = host.view.store().commit(txn).await;
        match response {
            Err(CommitError::Unknown { .. }) => host.abandoned.lock().push(marker.clone()),
            Err(CommitError::NotNow { .. }) => {}
            Ok(_) | Err(_) => self.checker.lock().forbid(&abandoned),
        }
        self.cell.exec.note("client", "commit", &format!("{marker}: {response:?}"));
        self.checker.lock().check_response(&marker, &response);
        let mut counts = self.counts.lock();
        match response {
            Ok(_) => counts.accepted += 1,
            Err(CommitError::Unknown { .. }) => counts.unknown += 1,
            Err(_) => counts.refused += 1,
        }
        response.is_ok()
    }

    /// Reads one slot, some of them, and all.
    fn spawn_reads(self: &Arc<Self>, host: &Host, rng: &mut Rng) {
        for range in [KeyRange::one(&draw_slot(rng)), KeyRange::prefix(b"slot/3"), KeyRange::prefix(b"slot/")] {
            let scene = Arc::clone(self);
            let view = Arc::clone(&host.view);
            let offset = host.world.sleep(draw_offset(rng));
            host.world.spawn("reader", async move {
                offset.await;
                scene.read(&view, &range).await;
            });
        }
    }

    /// Returns whether the read was answered.
    async fn read(&self, view: &View, range: &KeyRange) -> bool {
        let begun = self.checker.lock().revision;
        let listing = view.read(|reader| {
            let entries = reader.range(range.clone()).map(|(key, entry)| (key.clone(), entry.clone())).collect();
            Listing { revision: reader.revision(), entries }
        });
        let Ok(listing) = listing.await else { return false };
        self.cell.paths.note_answer(view);
        self.checker.lock().check_read(range, begun, listing);
        true
    }

    /// Without faults, every process must commit again, and have the whole state.
    async fn check_recovery(&self, hosts: &[Host]) {
        self.cell.heal();
        self.cell.net.set_lossless(true);
        self.etcd.heal();
        self.cell.outside.sleep(HEALING).await;
        for (name, host) in NAMES.iter().zip(hosts) {
            let view = &host.view;
            if !(view.is_complete() && self.commit(host, Txn::new()).await && self.read(view, &KeyRange::all()).await) {
                self.checker.lock().violations.push(format!("{name} has not recovered"));
            }
        }
    }
}

fn draw_offset(rng: &mut Rng) -> Duration {
    Duration::from_nanos(rng.span_nanos(OFFSET_US.0, OFFSET_US.1))
}

fn draw_slot(rng: &mut Rng) -> Key {
    Key::from(format!("slot/{:02}", rng.below(SLOTS)))
}

/// Decides on the checker's state: a read would wait for the view, which could then never lag behind the committer.
fn draw_txn(checker: &Checker, load: Load, rng: &mut Rng) -> Txn {
    let mut txn = Txn::new();
    let used = Key::from("quota/used");
    let slot = draw_slot(rng);
    let value = rng.draw().to_string();
    if rng.chance(load.wide_percent, 100) {
        let is_put = rng.chance(1, 6);
        for key in (0..WIDE_KEYS).map(|part| Key::from(format!("wide/{slot}/{part}"))) {
            txn.ops.push(if is_put { store::Op::Put(key, value.clone().into()) } else { store::Op::Delete(key) });
        }
    }
    match checker.get(&slot).filter(|_| !rng.chance(load.blind_percent, 100)) {
        None => txn.create(slot, value).add(used.clone(), 1, Some(QUOTA)),
        Some(entry) if rng.chance(1, 3) => txn.replace(slot, entry.modified, value),
        Some(entry) => txn.remove(slot, entry.modified).add(used.clone(), -1, None),
    };
    // Some also require a key that they need not change.
    let other = draw_slot(rng);
    match (rng.below(16), checker.get(&other)) {
        (0..4, None) => txn.absent(other),
        (0..2, Some(_)) => txn.exists(other),
        (2..4, Some(entry)) => txn.unchanged(other, entry.modified),
        (4, _) => txn.counter_is(used.clone(), checker.get(&used).map_or(0, Entry::counter)),
        _ => &mut txn,
    };
    txn
}

#[cfg(test)]
mod tests {
    use planted::Bug;
    use store_etcd::EngineEvent;

    use crate::run::{self, Scenario};
    use crate::store::paths::{ANSWERED_WHILE_LOADING, FETCHED_WHILE_LOADING};

    /// The tests end at the first seed that suffices, so they survive a change in the order of tasks.
    const SEEDS: std::ops::Range<u64> = 1..30;

    #[test]
    fn every_shortcut_is_reached_without_a_violation() {
        let mut unreached = Vec::from(EngineEvent::ALL.map(EngineEvent::name));
        unreached.extend([ANSWERED_WHILE_LOADING, FETCHED_WHILE_LOADING]);
        for seed in SEEDS {
            let report = run::scenario(Scenario::Merging, seed, None, false);
            assert_eq!(report.complaints, Vec::<String>::new(), "seed {seed}");
            unreached.retain(|path| report.paths.get(path).is_none_or(|count| *count == 0));
            if unreached.is_empty() {
                return;
            }
        }
        panic!("no seed has reached {unreached:?}");
    }

    #[test]
    fn bugs_in_merging_and_loading_are_found() {
        let bugs = [
            (Bug::TrustsLaggingView, "does not hold"),
            (Bug::LoadRevivesDeleted, "a view differs"),
            (Bug::ForwardedCommitIsUnfenced, "was refused or abandoned"),
        ];
        for (bug, symptom) in bugs {
            let mut complaints =
                SEEDS.flat_map(|seed| run::scenario(Scenario::Merging, seed, Some(bug), false).complaints);
            assert!(complaints.any(|complaint| complaint.contains(symptom)), "{} survives", bug.name());
        }
    }
}
