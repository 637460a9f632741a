//! A liveness instance: the shell around [`Core`].
//!
//! It holds the streams, reports their events to the core, and performs the core's effects. It stores nothing: a
//! starting instance knows no process, and learns of them from its peers and from reconnecting processes.

mod others;
mod probes;
mod service;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use names::{Listing, Observer};
use parking_lot::Mutex;
use pki::{Identity, Role};
use proto::liveness::v1::liveness_service_server::LivenessServiceServer;
use rpc::{Link, Peers, Prober, Target};
use telemetry::Ring;
use tokio::sync::{Notify, Semaphore};
use world::{Mono, World};

use crate::core::{Core, Effect, Now, ProcessKey, Settings, WatchFilter};
pub(crate) use probes::reach;
use stream::Stream;

/// The limit on concurrent probes.
const PROBES_MAX: usize = 256;
/// Sessions per second that are resumed after their instance has failed: their handshakes take only a part of a core.
const RESUMED_PER_SECOND: u64 = 1000;

/// The configuration of the cell, which instances pass on without reading it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigDocument {
    /// The store's revision of it.
    pub revision: u64,
    /// An encoded `mainstay.config.v1.Document`.
    pub document: Bytes,
}

/// Options of an instance.
pub struct Options {
    /// The process that it runs in.
    pub own: Identity,
    /// Its time limits.
    pub settings: Settings,
    /// How to call others.
    pub peers: Arc<dyn Peers>,
    /// The prober for connection probes.
    pub prober: Arc<dyn Prober>,
    /// The spans of the process.
    pub ring: Arc<Ring>,
    /// Addresses of other instances; its own may be among them.
    pub bootstrap: Vec<Target>,
}

/// A liveness instance.
pub struct Instance {
    world: World,
    options: Options,
    name: Observer,
    started: Mono,
    inside: Mutex<Inside>,
    /// Wakes the clock task.
    clock: Notify,
    /// Notified when there may be an instance that this one does not follow yet.
    follow: Notify,
    probes: Arc<Semaphore>,
}

struct Inside {
    core: Core,
    streams: BTreeMap<ProcessKey, Arc<Stream>>,
    watchers: Watchers,
    config: ConfigDocument,
    /// Pending probe requests that were sent to processes.
    asked: BTreeMap<u64, (ProcessKey, u64)>,
    questions: u64,
    /// The connections over which other instances call.
    incoming: BTreeMap<Observer, Link>,
    /// The addresses of the other instances that follow this one, by the number of their stream.
    callers: BTreeMap<u64, Target>,
    /// The endpoints of the other followers of each instance that this one follows, by that instance's endpoint.
    introduced: BTreeMap<String, Vec<String>>,
}

/// Tasks to wake, indexed by the changes that they watch.
#[derive(Default)]
struct Watchers {
    next: u64,
    all: BTreeMap<u64, Arc<Notify>>,
    by_role: BTreeMap<Role, BTreeMap<u64, Arc<Notify>>>,
    by_name: BTreeMap<ProcessKey, BTreeMap<u64, Arc<Notify>>>,
}

impl Watchers {
    /// Wakes for changes that match `wanted`. The returned number removes it again.
    fn add(&mut self, wanted: &WatchFilter, wake: &Arc<Notify>) -> u64 {
        self.next += 1;
        let put = |watchers: &mut BTreeMap<u64, Arc<Notify>>| watchers.insert(self.next, Arc::clone(wake));
        match wanted {
            WatchFilter::All => drop(put(&mut self.all)),
            WatchFilter::Roles(roles) => {
                roles.iter().for_each(|role| drop(put(self.by_role.entry(*role).or_default())));
            }
        }
        self.next
    }

    /// Like `add`, and also wakes for any change of `process`.
    fn add_for(&mut self, process: &ProcessKey, wanted: &WatchFilter, wake: &Arc<Notify>) -> u64 {
        let number = self.add(wanted, wake);
        self.by_name.entry(Arc::clone(process)).or_default().insert(number, Arc::clone(wake));
        number
    }

    fn remove(&mut self, number: u64) {
        self.all.remove(&number);
        self.by_role.values_mut().for_each(|of| drop(of.remove(&number)));
    }

    fn remove_for(&mut self, process: &ProcessKey, number: u64) {
        self.remove(number);
        if let Some(of) = self.by_name.get_mut(process) {
            of.remove(&number);
            if of.is_empty() {
                self.by_name.remove(process);
            }
        }
    }

    fn wake(&self, process: &ProcessKey, listing: Option<&Arc<Listing>>) {
        let roles = listing.iter().flat_map(|listing| listing.roles.iter().copied());
        let by_role = roles.chain([process.0]).filter_map(|role| self.by_role.get(&role));
        let woken = by_role.chain(self.by_name.get(process)).chain([&self.all]);
        woken.flat_map(BTreeMap::values).for_each(|wake| wake.notify_one());
    }

    fn wake_all(&self) {
        let woken = self.by_role.values().chain(self.by_name.values()).chain([&self.all]);
        woken.flat_map(BTreeMap::values).for_each(|wake| wake.notify_one());
    }
}

impl Instance {
    /// Starts an instance. It follows the other instances in `options` and those that have sessions.
    pub fn start(world: &World, options: Options) -> Arc<Instance> {
        let name = options.own.to_string();
        // Zero means none.
        let number = u64::from_le_bytes(world.random()) | 1;
        let inside = Inside {
            core: Core::new(name.clone(), number, options.settings),
            streams: BTreeMap::new(),
            watchers: Watchers::default(),
            config: ConfigDocument::default(),
            asked: BTreeMap::new(),
            questions: 0,
            incoming: BTreeMap::new(),
            callers: BTreeMap::new(),
            introduced: BTreeMap::new(),
        };
        let instance = Arc::new(Instance {
            world: world.clone(),
            options,
            name,
            started: world.now(),
            inside: Mutex::new(inside),
            clock: Notify::new(),
            follow: Notify::new(),
            probes: Arc::new(Semaphore::new(PROBES_MAX)),
        });
        world.spawn("liveness clock", Arc::clone(&instance).run_clock());
        world.spawn("liveness peers", Arc::clone(&instance).follow_others());
        instance
    }

    /// The service.
    pub fn service(self: &Arc<Self>) -> LivenessServiceServer<service::Service> {
        LivenessServiceServer::new(service::Service(Arc::clone(self)))
    }

    /// Sends this configuration to all processes from now on, unless a newer one is known.
    pub fn publish(&self, config: ConfigDocument) {
        let mut inside = self.inside.lock();
        if config.revision > inside.config.revision {
            inside.config = config;
            inside.watchers.wake_all();
        }
    }

    /// Sets new time limits.
    pub fn set(&self, settings: Settings) {
        self.inside.lock().core.set(settings);
    }

    /// The present time limits.
    pub fn settings(&self) -> Settings {
        *self.inside.lock().core.settings()
    }

    /// All processes that it knows.
    pub fn all(&self) -> Vec<Arc<Listing>> {
        self.inside.lock().core.all().cloned().collect()
    }

    /// The number of sessions that it holds.
    pub fn held(&self) -> usize {
        self.inside.lock().core.held()
    }

    fn now(&self) -> Now {
        Now { mono: self.world.now(), wall: self.world.wall() }
    }

    /// Runs `action` on the core, wakes the affected tasks, and performs the effects.
    fn with<T>(self: &Arc<Self>, action: impl FnOnce(&mut Core, Now) -> T) -> T {
        let (result, mut effects) = self.inside(action);
        while !effects.is_empty() {
            let mut looks = Vec::new();
            for effect in effects {
                self.perform(effect, &mut looks);
            }
            let heard = |core: &mut Core, now: Now| {
                for (process, attempt, ago) in looks {
                    core.heard(now, &process, attempt, ago);
                }
            };
            ((), effects) = self.inside(heard);
        }
        result
    }

    fn inside<T>(&self, action: impl FnOnce(&mut Core, Now) -> T) -> (T, Vec<Effect>) {
        let now = self.now();
        let mut inside = self.inside.lock();
        let (before, due) = (inside.core.version().number, inside.core.next());
        let result = action(&mut inside.core, now);
        let Inside { core, watchers, .. } = &mut *inside;
        match core.changed_after(before) {
            Some(changed) => changed.iter().for_each(|(process, listing)| watchers.wake(process, *listing)),
            None => watchers.wake_all(),
        }
        let changed = core.version().number != before;
        let earlier = core.next().is_some_and(|next| due.is_none_or(|due| next < due));
        let effects = core.effects();
        drop(inside);
        if earlier {
            self.clock.notify_one();
        }
        if changed {
            self.follow.notify_one();
        }
        (result, effects)
    }

    fn perform(self: &Arc<Self>, effect: Effect, looks: &mut Vec<(ProcessKey, u64, Option<Duration>)>) {
        let stream = |process: &ProcessKey| self.inside.lock().streams.get(process).cloned();
        match effect {
            Effect::Look(process, attempt) => {
                let ago = stream(&process).and_then(|stream| stream.link.as_ref()?.heard());
                looks.push((process, attempt, ago));
            }
            Effect::Nudge(process) => {
                if let Some(stream) = stream(&process) {
                    stream.nudge();
                }
            }
            Effect::Ask(process, number) => {
                if let Some(stream) = stream(&process) {
                    stream.ask(number, String::new());
                }
            }
            Effect::Try(process, endpoint, round) => self.try_to_reach(process, endpoint, round),
            Effect::Close(process, attempt) => {
                if let Some(stream) = stream(&process).filter(|stream| stream.attempt == attempt) {
                    stream.close();
                }
            }
        }
    }

    async fn run_clock(self: Arc<Self>) {
        loop {
            let next = self.inside.lock().core.next();
            let woken = std::pin::pin!(self.clock.notified());
            match next {
                Some(when) => {
                    let slept = self.world.sleep_until(when);
                    futures_util::future::select(woken, slept).await;
                    if self.world.now() >= when {
                        self.with(|core, now| core.tick(now));
                    }
                }
                None => woken.await,
            }
        }
    }

    /// How long it has been running.
    fn up(&self) -> Duration {
        self.world.now().since(self.started)
    }

    /// The time over which processes reconnect after losing this instance.
    fn spread(&self) -> Duration {
        let held = u64::try_from(self.held()).unwrap_or(u64::MAX);
        Duration::from_millis(held.saturating_mul(1000) / RESUMED_PER_SECOND)
    }
}
