//! Three members of etcd on the simulated network, under the product's whole engine: committer, reads, watches and failover.
//!
//! The members share one [`EtcdModel`], so a write is durable and visible everywhere at one instant. Its request and its response
//! can be delayed or lost.

mod link;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use store::Batch;
use store_etcd::model::{EtcdModel, Quota};
use store_etcd::{EtcdStore, Settings};
use tokio::sync::Notify;
use tonic::Status;
use world::World;

use super::paths::PathCounts;
use super::unsure::Doubts;
use crate::exec::{Exec, Process};
use crate::net::Net;
use crate::rng::Rng;

const MEMBERS: [&str; 3] = ["etcd0", "etcd1", "etcd2"];
const PREFIX: &str = "/sim/";
/// The duration of a fault, in microseconds: up to more than the engine's timeouts.
const FAULT_US: (u64, u64) = (20_000, 9_000_000);
/// The same for faults that stop all writes.
const OUTAGE_US: (u64, u64) = (5_000, 500_000);

/// A fault of etcd. [`Doubts`] adds the loss of a single write or its response.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EtcdFault {
    /// A member breaks its connections, and refuses new ones.
    MemberDown,
    /// A member does not answer.
    MemberHangs,
    /// No member has a leader.
    Election,
    /// A client reaches no member.
    Partition,
    /// The whole history is compacted.
    Compaction,
    /// The next write exhausts the quota.
    NoSpace,
    /// A client's watches send nothing, while its calls succeed.
    WatchLags,
    /// A watch silently skips a response.
    WatchSkips,
}

impl EtcdFault {
    pub(crate) const ALL: [EtcdFault; 8] = [
        EtcdFault::MemberDown,
        EtcdFault::MemberHangs,
        EtcdFault::Election,
        EtcdFault::Partition,
        EtcdFault::Compaction,
        EtcdFault::NoSpace,
        EtcdFault::WatchLags,
        EtcdFault::WatchSkips,
    ];
}

/// The active faults. Times are simulated nanoseconds.
#[derive(Default)]
struct Faults {
    /// By member.
    down_until: BTreeMap<&'static str, u64>,
    /// By client.
    lagging_until: BTreeMap<String, u64>,
    leaderless_until: u64,
    full_until: u64,
    skips_response: bool,
}

/// Receives each commit at the instant at which etcd applies it.
type Observer = Box<dyn Fn(&Batch) + Send + Sync>;

/// The cluster.
pub(crate) struct SimEtcd {
    exec: Exec,
    net: Arc<Net>,
    doubts: Arc<Doubts>,
    observer: Observer,
    model: Mutex<EtcdModel>,
    faults: Mutex<Faults>,
    rng: Mutex<Rng>,
    /// Wakes the watches after a commit, and when a connection breaks.
    changed: Notify,
}

impl SimEtcd {
    /// An empty one.
    pub(crate) fn new(exec: &Exec, net: &Arc<Net>, doubts: &Arc<Doubts>, observer: Observer) -> Arc<SimEtcd> {
        Arc::new(SimEtcd {
            exec: exec.clone(),
            net: Arc::clone(net),
            doubts: Arc::clone(doubts),
            observer,
            model: Mutex::default(),
            faults: Mutex::default(),
            rng: Mutex::new(Rng::new(exec.seed(), "etcd")),
            changed: Notify::new(),
        })
    }

    /// Opens the product's engine in `process`, as for the role `control`.
    pub(crate) fn open(self: &Arc<Self>, process: Process, world: &World, paths: &PathCounts) -> EtcdStore {
        let endpoints = MEMBERS.map(|member| format!("http://{member}:2379")).into();
        let settings = Settings { endpoints, tls: None, prefix: PREFIX.into(), generation: 0, user: None };
        let client =
            link::Client { etcd: Arc::clone(self), process, name: self.exec.name(process).unwrap_or_default() };
        let store = store_etcd::open_with(world, settings, Arc::new(client)).expect("the settings are valid");
        store.allow_nesting();
        paths.add_engine(store.events());
        let guarded = store.clone();
        world.spawn("history of etcd", async move {
            // The model is never set back, and retains all fences.
            let fault = guarded.wait_for_history_break().await;
            panic!("the engine has raised a false alarm: {fault}");
        });
        store
    }

    /// Starts `fault`, which ends by itself. A fault of a single client hits the process named `client`.
    pub(crate) fn inject(&self, fault: EtcdFault, client: &str, rng: &mut Rng) {
        let is_outage = matches!(fault, EtcdFault::Election | EtcdFault::NoSpace);
        let (least, most) = if is_outage { OUTAGE_US } else { FAULT_US };
        // Only a long partition outlasts a commit's deadline, which leaves its outcome unknown.
        let is_longest = matches!(fault, EtcdFault::Partition) && rng.chance(1, 2);
        let span = rng.span_nanos(if is_longest { most } else { least }, most);
        let until = self.exec.now() + span;
        let member = *rng.pick(&MEMBERS);
        self.exec.note(member, "fault", &format!("{fault:?}, client {client}, {} ms", span / 1_000_000));
        let mut faults = self.faults.lock();
        match fault {
            EtcdFault::MemberDown => {
                faults.down_until.insert(member, until);
                self.changed.notify_waiters();
            }
            EtcdFault::MemberHangs => self.net.stall(member, span),
            EtcdFault::Election => faults.leaderless_until = until,
            EtcdFault::Partition => {
                for member in MEMBERS {
                    self.net.cut(client, member, span);
                    self.net.cut(member, client, span);
                }
            }
            EtcdFault::Compaction => self.model.lock().compact(),
            EtcdFault::NoSpace => {
                faults.full_until = until;
                self.model.lock().quota = Quota::AlmostFull;
            }
            EtcdFault::WatchLags => {
                faults.lagging_until.insert(client.to_owned(), until);
            }
            EtcdFault::WatchSkips => faults.skips_response = true,
        }
    }

    /// Clears all faults.
    pub(crate) fn heal(&self) {
        *self.faults.lock() = Faults::default();
    }

    /// Whether `member` has been running ever since the time `since`.
    fn is_up(&self, member: &str, since: u64) -> bool {
        self.faults.lock().down_until.get(member).is_none_or(|until| *until <= since)
    }

    /// Serves a unary call that has arrived.
    fn serve(&self, method: &str, message: Bytes) -> Result<Vec<u8>, Status> {
        let now = self.exec.now();
        if now < self.faults.lock().leaderless_until {
            return Err(Status::unavailable("etcdserver: no leader"));
        }
        let mut model = self.model.lock();
        if now >= self.faults.lock().full_until {
            model.quota = Quota::Free;
        }
        let before = model.revision();
        let response = model.call(method, message);
        if model.revision() > before
            && let Some(batch) = model.last_batch(PREFIX)
        {
            (self.observer)(&batch);
            self.changed.notify_waiters();
        }
        response
    }
}
