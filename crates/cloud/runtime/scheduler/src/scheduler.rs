//! A scheduler: a table that follows the store, and decisions on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{Settings, keys};
use names::Directory;
use parking_lot::{Mutex, RwLock};
use placement::Node;
use scheduler_core::{Absence, Amounts, Decision, Hosts, Offer, Policy, Refusals, Request};
use scheduler_core::{decide, explain, offer};
use store::{CompleteView, Entry, Key, KeyRange, Record, Revision, WatchError};
use telemetry::Cx;
use world::World;
use world::permits::Permits;

use crate::absence::AbsenceTracker;
use crate::feed::{self, Feed};
use crate::policies::{Policies, weighers};
use crate::program::{Program, ProgramConnector};
use crate::recent::{DecisionRecord, RecentDecisions};
use crate::shadow::{Shadow, ShadowTarget};

/// With this many nodes, changes of their liveness that follow another are applied in batches, so that the pass over all
/// nodes takes a small share of the time.
const NODES_MANY: u32 = 100;
const PAUSE_PER_NODE: Duration = Duration::from_micros(40);
/// The pause before retrying the store after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Entries that are read at once, while the view is locked.
const PAGE_ENTRIES: usize = 1000;
/// The number of sizes, each requested once, that are remembered to detect a repeat.
const SIZES_MAX: usize = 64;

/// The dependencies of a scheduler.
pub struct Context {
    /// The runtime environment.
    pub world: World,
    /// A fully loaded view of the store.
    pub view: CompleteView,
    /// The processes of the cell.
    pub directory: Arc<Directory>,
    /// The configuration.
    pub settings: Arc<Settings>,
    /// Connects to policy programs; without it, none is used.
    pub connector: Option<ProgramConnector>,
}

/// A scheduler.
pub struct Scheduler {
    pub(crate) table: RwLock<Table>,
    /// Has no permits until the table is loaded.
    loaded: Permits,
    absent: Mutex<Arc<BTreeMap<String, Absence>>>,
    pub(crate) policies: RwLock<Policies>,
    sizes: Mutex<VecDeque<Amounts>>,
    pub(crate) recent: RecentDecisions,
    pub(crate) program: Arc<Program>,
    pub(crate) shadow: Arc<Shadow>,
    pub(crate) shadow_program: Arc<Program>,
}

/// The hosts, as of a revision.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) hosts: Hosts,
    pub(crate) revision: Revision,
    feed: Feed,
}

/// The results of evaluating a request on the table.
struct Evaluation {
    decision: Decision,
    refusals: Option<Refusals>,
    /// Empty if no program is called.
    offer: Offer,
    revision: Revision,
    tries_program: bool,
}

impl Scheduler {
    /// Loads the hosts in the background, then follows the store, the directory and the settings until the process
    /// ends. Requests wait for the load.
    pub fn start(context: Context) -> Arc<Scheduler> {
        let Context { world, view, directory, settings, connector } = context;
        let scheduler = Arc::new(Scheduler {
            table: RwLock::default(),
            loaded: Permits::new(0),
            absent: Mutex::default(),
            policies: RwLock::new(Policies::of(&settings)),
            sizes: Mutex::default(),
            recent: RecentDecisions::default(),
            program: Arc::default(),
            shadow: Arc::default(),
            shadow_program: Arc::default(),
        });
        let (configured, own) = (Arc::clone(&scheduler), world.clone());
        settings.follow(&world, move |settings| configured.configure(&own, settings, connector.as_ref()));
        let liveness = Arc::clone(&scheduler).follow_liveness(world.clone(), view.clone(), directory);
        world.spawn("scheduler liveness", liveness);
        let (follower, own) = (Arc::clone(&scheduler), world.clone());
        world.spawn("scheduler", async move {
            loop {
                let seen = world::blocking::call(|| follower.list(&view));
                follower.loaded.resize(usize::MAX);
                let error = follower.follow(&view, seen).await;
                tracing::info!(%error, "the scheduler missed changes; listing the hosts again");
                own.sleep(RETRY_PAUSE).await;
            }
        });
        scheduler
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.most() > 0
    }

    /// Must precede each use of the table: an empty one would report that no host fits.
    pub(crate) async fn wait_for_load(&self) {
        if !self.is_loaded() {
            Box::pin(self.loaded.acquire()).await;
        }
    }

    fn configure(&self, world: &World, settings: &Settings, connector: Option<&ProgramConnector>) {
        let policies = Policies::of(settings);
        let wait = settings.get(&keys::POLICY_PROGRAM_WAIT);
        let tried = weighers(&settings.get(&keys::SHADOW_WEIGHERS));
        let tried = (!tried.is_empty()).then(|| Policy { weighers: tried, ..policies.get(None).policy.clone() });
        let address = settings.get(&keys::SHADOW_PROGRAM);
        self.program.configure(connector, &settings.get(&keys::POLICY_PROGRAM), wait);
        self.shadow_program.configure(connector, &address, wait);
        self.shadow.configure(tried, &address, world.wall());
        *self.policies.write() = policies;
    }

    /// A node has a listing before it has a record, so a new record needs no pass.
    async fn follow_liveness(self: Arc<Self>, world: World, view: CompleteView, directory: Arc<Directory>) {
        let mut tracker = AbsenceTracker::default();
        loop {
            let seen = directory.changes();
            let nodes: Vec<String> = view.peek(|reader| {
                reader.range(Node::all()).map(|(key, _)| key.to_text()[Node::TABLE.len()..].to_owned()).collect()
            });
            self.set_absent(tracker.update(world.now(), &directory, &nodes));
            let count = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
            if count >= NODES_MANY {
                world.sleep(PAUSE_PER_NODE.saturating_mul(count)).await;
            }
            let changed = directory.changed(seen);
            let _changed_or_due = match tracker.next_change() {
                Some(due) => world.timeout_at(due, changed).await,
                None => Ok(changed.await),
            };
        }
    }

    fn set_absent(&self, absent: BTreeMap<String, Absence>) {
        let mut known = self.absent.lock();
        if **known != absent {
            *known = Arc::new(absent);
            self.table.write().hosts.change(|changes| changes.absent(&known));
        }
    }

    async fn follow(&self, view: &CompleteView, mut seen: Revision) -> WatchError {
        loop {
            let mut watch = match view.store().watch(&KeyRange::all(), seen).await {
                Ok(watch) => watch,
                Err(error) => return error,
            };
            loop {
                match watch.next().await {
                    Ok(batches) => {
                        let mut table = self.table.write();
                        let events = batches.iter().flat_map(|batch| &batch.events);
                        let Table { hosts, feed, .. } = &mut *table;
                        hosts.change(|changes| {
                            events.for_each(|event| feed.apply(changes, &event.key, event.entry.as_ref()));
                        });
                        seen = batches.last().map_or(seen, |last| last.revision);
                        table.revision = seen;
                    }
                    Err(WatchError::Closed { .. }) => break,
                    Err(error @ WatchError::Compacted { .. }) => return error,
                }
            }
        }
    }

    /// Reads all relevant records; returns the revision to watch from.
    fn list(&self, view: &CompleteView) -> Revision {
        let mut hosts = Hosts::default();
        let mut feed = Feed::default();
        let mut oldest = None;
        for table in feed::TABLES {
            let mut range = KeyRange::prefix(table.as_bytes());
            loop {
                let (revision, page) = view.peek(|reader| {
                    let entries = reader.range(range.clone()).take(PAGE_ENTRIES);
                    let page: Vec<(Key, Entry)> = entries.map(|(key, entry)| (key.clone(), entry.clone())).collect();
                    (reader.revision(), page)
                });
                // Pages may have different revisions: watching from the first replays changes that later pages already
                // contain.
                oldest.get_or_insert(revision);
                hosts.change(|changes| page.iter().for_each(|(key, entry)| feed.apply(changes, key, Some(entry))));
                match page.last() {
                    Some((key, _)) if page.len() == PAGE_ENTRIES => range = range.after(key),
                    Some(_) | None => break,
                }
            }
        }
        let revision = oldest.unwrap_or_default();
        let absent = self.absent.lock();
        hosts.change(|changes| changes.absent(&absent));
        *self.table.write() = Table { hosts, revision, feed };
        revision
    }

    /// Chooses up to `request.limit` hosts for `subject`. Explains rejections if there are none, or if `explains`.
    pub async fn choose(&self, cx: &Cx, subject: &Bytes, request: &Request, explains: bool) -> Arc<DecisionRecord> {
        let (cx, mut span) = cx.span("choose a host");
        self.wait_for_load().await;
        let named = Arc::clone(self.policies.read().get(request.zone.as_deref()));
        let evaluation = self.evaluate(&cx, &named.policy, subject, request, explains);
        let (choices, program) = match self.program.choose(&cx, subject, request, &evaluation.offer).await {
            Some((choices, address)) => (choices, Some(address)),
            None => (evaluation.decision.choices, None),
        };
        let decided = Arc::new(DecisionRecord {
            choices,
            refusals: evaluation.refusals,
            revision: evaluation.revision.as_u64(),
            at: cx.world().wall(),
            trace: cx.trace(),
            subject: subject.clone(),
            policy: named,
            program,
            weighed: evaluation.decision.weighed,
        });
        if evaluation.tries_program {
            self.try_program(&cx, request, evaluation.offer, &decided);
        }
        self.recent.note(&decided);
        span.set_attribute("policy", &decided.policy.text);
        span.set_attribute("revision", &decided.revision);
        match decided.choices.first() {
            Some(choice) => span.set_attribute("host", &choice.host),
            None => span.failed(&"no host fits"),
        }
        decided
    }

    /// Reads everything that a decision needs from the table, at one revision.
    fn evaluate(&self, cx: &Cx, policy: &Policy, subject: &Bytes, request: &Request, explains: bool) -> Evaluation {
        let tried = self.shadow.next_target(cx.world().now());
        let tries_program = matches!(tried, Some(ShadowTarget::Program));
        let table = self.table.read();
        let hosts = &table.hosts;
        let decision = decide(hosts, policy, request);
        if let Some(ShadowTarget::Policy(other)) = tried {
            self.shadow.note(subject, &decision.choices, &decide(hosts, &other.policy, request).choices);
        }
        let offers = tries_program || self.program.is_configured();
        let offer = if offers { offer(hosts, policy, request) } else { Offer::default() };
        let refusals = (explains || decision.choices.is_empty()).then(|| explain(hosts, policy, request));
        let revision = table.revision;
        let unknown = hosts.amounts(&request.resources).ok().filter(|size| !hosts.has_shape(size));
        drop(table);
        if let Some(size) = unknown.filter(|size| self.is_repeated_size(size)) {
            self.table.write().hosts.add_shape(&size);
        }
        Evaluation { decision, refusals, offer, revision, tries_program }
    }

    /// Whether this size was requested before; if not, remembers it.
    fn is_repeated_size(&self, size: &Amounts) -> bool {
        let mut sizes = self.sizes.lock();
        if let Some(at) = sizes.iter().position(|known| known == size) {
            sizes.remove(at);
            return true;
        }
        if sizes.len() == SIZES_MAX {
            sizes.pop_front();
        }
        sizes.push_back(size.clone());
        false
    }

    /// Calls the shadow program in the background.
    fn try_program(&self, cx: &Cx, request: &Request, offered: Offer, decided: &Arc<DecisionRecord>) {
        let (program, shadow) = (Arc::clone(&self.shadow_program), Arc::clone(&self.shadow));
        let (own, request, decided) = (cx.clone(), request.clone(), Arc::clone(decided));
        cx.world().spawn("shadow program", async move {
            match program.choose(&own, &decided.subject, &request, &offered).await {
                Some((preferred, _)) => shadow.note(&decided.subject, &decided.choices, &preferred),
                None => shadow.skip(),
            }
        });
    }

    /// Current problems, for operators.
    pub fn problems(&self, world: &World) -> Vec<String> {
        let now = world.now();
        let of = |program: &Program, key| program.problem(now, key);
        let real = of(&self.program, keys::POLICY_PROGRAM.spec().name);
        real.into_iter().chain(of(&self.shadow_program, keys::SHADOW_PROGRAM.spec().name)).collect()
    }
}
