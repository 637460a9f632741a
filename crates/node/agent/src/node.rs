//! One node: its core, and the execution of the core's effects.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use agent_core::recording::RawRecording;
use agent_core::{
    Answer, CallId, Command, Core, Descriptions, Effect, Entry, Input, NetworksApplied, OperationId, Refusal,
    RemoteSnapshot, State, StatusReport, Subject, SubjectId, Ticket,
};
use driver::balancer::TlsFile;
use driver::{
    BalancerId, Failure, GuestId, GuestSpec, NetworkId, Op, PortId, PostFuture, PostOutcome, Run, StopCause, Watcher,
};
use parking_lot::Mutex;
use proto::agent::v1::KnownNetworks;
use telemetry::{Cx, Span};
use tokio::sync::{Semaphore, oneshot};
use tracing::field::display;
use world::{Mono, World};

use crate::blobs::Blobs;
use crate::config::Config;
use crate::firmware_state::{self, BackgroundSaves, StateSync};
use crate::journal::Journal;
use crate::lease::LeaseSignals;
use crate::neighbours::{RemoteView, SavedUpdate};
use crate::offer::{Offer, OfferOverrides};
use crate::ops::{self, Caller};
use crate::outbox::{BalancerChanges, Outbox};
use crate::recordings::Source;
use crate::self_check::{SelfCheck, StartAttempt};
use crate::signatures::CommandVerifier;
use crate::tls_files::TlsFileTable;

/// A node of the cell. It lives until the process ends.
pub struct Node {
    pub(crate) config: Config,
    pub(crate) world: World,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) outbox: Outbox,
    pub(crate) balancer_changes: BalancerChanges,
    pub(crate) firmware_saves: BackgroundSaves,
    pub(crate) lease_signals: LeaseSignals,
    pub(crate) offer: Offer,
    pub(crate) self_check: SelfCheck,
    pub(crate) commands: CommandVerifier,
    /// The incarnation under which it connects; 0 until a coordinator has reported the previous one.
    pub(crate) incarnation: AtomicU64,
    /// Distinguishes this process from a predecessor that has requested the same incarnation. Never 0.
    pub(crate) process_nonce: u64,
    /// The incarnation of its latest accepted session, which the cell has therefore recorded; 0 before the first.
    pub(crate) recorded_incarnation: AtomicU64,
    /// The revision up to which this process has received the complete network state.
    known: AtomicU64,
    pub(crate) journal: Arc<Journal>,
    source: Arc<Source>,
    inner: Mutex<Inner>,
    /// Closed when the guests found at startup have been handled.
    ready: Semaphore,
}

struct Inner {
    core: Core,
    ticket: u64,
    commands: BTreeMap<Ticket, (SubjectId, oneshot::Sender<Answer>)>,
    networks: BTreeMap<Ticket, oneshot::Sender<Result<NetworksApplied, Refusal>>>,
    /// The request context of each subject's action, for tracing.
    contexts: BTreeMap<SubjectId, (Ticket, Cx)>,
    tls_files: TlsFileTable,
}

/// The fields of a command that identify it in a warning.
struct CommandSummary {
    subject: Subject,
    operation: OperationId,
    step: u32,
    action: &'static str,
    /// The guest of a build, which the undo removes from the node.
    built: Option<Arc<GuestSpec>>,
}

impl CommandSummary {
    fn of(command: &Command) -> CommandSummary {
        let Command { subject, operation, step, action, .. } = command;
        let built = action.builds().cloned();
        CommandSummary { subject: *subject, operation: *operation, step: step.0, action: action.name(), built }
    }
}

impl Node {
    /// Starts the node from its state in `journal`: applies its networks, adopts its guests, continues unfinished
    /// actions, and then connects to coordinators.
    pub fn start(world: &World, journal: &Arc<Journal>, config: Config) -> Arc<Node> {
        if let Err(error) = config.files.clear(&config.scratch) {
            tracing::warn!(node = config.name, %error, "the exports of an earlier run cannot be removed");
        }
        let state = journal.logged_state(&config.name);
        let is_new_boot = Core::needs_snapshot(&state, &config.boot_id);
        let snapshot = if is_new_boot { journal.neighbours.load(&config.name) } else { RemoteSnapshot::default() };
        let mut effects = Vec::new();
        let core = Core::open(world.now(), state, &snapshot, (&config.boot_id, config.resume_after_boot), &mut effects);
        let tls_files = TlsFileTable::open(&config.driver.network, &core);
        let inner = Inner {
            core,
            tls_files,
            ticket: 0,
            commands: BTreeMap::new(),
            networks: BTreeMap::new(),
            contexts: BTreeMap::new(),
        };
        let blobs = Blobs::new(&config.ring, &config.peers, &config.images, &config.directory, &config.files);
        let node = Arc::new(Node {
            world: world.clone(),
            blobs: Arc::new(blobs),
            outbox: Outbox::default(),
            balancer_changes: BalancerChanges::default(),
            firmware_saves: BackgroundSaves::default(),
            lease_signals: LeaseSignals::default(),
            offer: Offer::default(),
            self_check: SelfCheck::default(),
            commands: CommandVerifier::new(&config.name, &config.verifier),
            incarnation: AtomicU64::new(0),
            process_nonce: u64::from_le_bytes(world.random()).max(1),
            recorded_incarnation: AtomicU64::new(0),
            known: AtomicU64::new(0),
            journal: Arc::clone(journal),
            source: Arc::new(Source { node: config.name.clone(), release: config.release.clone() }),
            inner: Mutex::new(inner),
            ready: Semaphore::new(0),
            config,
        });
        journal.join(&node.config.name, &node);
        journal.neighbours.join(&node.config.name, Arc::<Node>::downgrade(&node));
        node.config.driver.hypervisor.watch(Arc::new(DriverEvents(Arc::downgrade(&node))));
        node.run(&mut node.inner.lock(), effects);
        node
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Sets the operator's additions to the driver's capacity, and sends the new offer to the cell.
    pub fn offers(&self, own: OfferOverrides) {
        self.offer.replace(own);
    }

    /// Offers the PCI devices that `rules` select, and sends the offer to the cell if that has changed it.
    pub fn offer_devices(&self, rules: Vec<driver::pci::DeviceRule>) {
        let hypervisor = &self.config.driver.hypervisor;
        let before = hypervisor.capacity().parts;
        hypervisor.offer_devices(rules);
        if hypervisor.capacity().parts != before {
            self.offer.raise();
        }
    }

    /// Why PCI devices that the operator has named are not offered.
    pub fn device_problems(&self) -> Vec<String> {
        self.config.driver.hypervisor.device_problems()
    }

    /// Completes when the guests found at startup have been handled: adopted, or being acted on.
    pub async fn ready(&self) {
        let _closed = self.ready.acquire().await;
    }

    /// The believed state of every guest on the node.
    pub fn reports(&self) -> Vec<StatusReport> {
        self.inner.lock().core.reports()
    }

    /// Whether nothing is in progress on it.
    pub fn is_idle(&self) -> bool {
        let is_core_idle = self.inner.lock().core.is_idle();
        is_core_idle && !self.self_check.is_failing() && self.offer.is_acknowledged() && self.firmware_saves.is_idle()
    }

    /// Executes `command`, and answers on completion. A caller that disconnects does not cancel it.
    pub fn perform(self: &Arc<Self>, cx: &Cx, command: Command) -> impl Future<Output = Answer> {
        self.perform_with_files(cx, command, &[])
    }

    /// The same, with the TLS files of the command's load balancer.
    pub(crate) async fn perform_with_files(self: &Arc<Self>, cx: &Cx, command: Command, files: &[TlsFile]) -> Answer {
        let summary = CommandSummary::of(&command);
        // A late or repeated command says nothing about the node's health.
        let attempt = StartAttempt::of(&command.action).filter(|_| !self.inner.lock().core.is_stale(&command));
        let (sender, answer) = oneshot::channel();
        {
            let inner = &mut *self.inner.lock();
            // Under the same lock, or the end of another command could prune them.
            if let Subject::Balancer(balancer) = command.subject
                && let Err(error) = inner.tls_files.store(balancer, files)
            {
                inner.prune_tls_files();
                tracing::warn!(node = self.name(), %balancer, %error, "a command must wait");
                // Not a final refusal: the core may have executed an earlier copy of the command.
                return Err(Refusal::NotNow(error.failure().clone()));
            }
            inner.ticket += 1;
            let ticket = Ticket(inner.ticket);
            inner.contexts.insert(command.subject.id(), (ticket, cx.clone()));
            inner.commands.insert(ticket, (command.subject.id(), sender));
            self.feed_locked(inner, Input::Command(ticket, command));
        }
        let answer = answer.await.unwrap_or_else(|_| Err(Refusal::Unknown("the agent is shutting down".into())));
        if let Err(refusal) = &answer {
            self.log_refusal(cx, &summary, refusal);
        }
        if let Some(attempt) = attempt {
            self.self_check.record(&self.offer, attempt, &answer, self.world.wall());
        }
        if let Some(guest) = summary.subject.guest().filter(|_| self.config.driver.lease.is_some()) {
            // The repeated command has the same outcome, and repeats this.
            Box::pin(self.guard_guest(guest)).await.map_err(|error| Refusal::Unknown(error.failure().clone()))?;
        }
        answer
    }

    fn log_refusal(&self, cx: &Cx, command: &CommandSummary, refusal: &Refusal) {
        let CommandSummary { subject, operation, step, action, built } = command;
        let (server, volume, balancer) = match subject {
            Subject::Guest(guest) => (Some(display(guest)), None, None),
            Subject::Volume(volume) => (None, Some(display(volume)), None),
            Subject::Balancer(balancer) => (None, None, Some(display(balancer))),
        };
        let spec = built.clone().or_else(|| self.described(subject.guest()?));
        let server_name = spec.as_ref().map(|spec| spec.name.as_str());
        let (node, request_id, error) = (self.name(), cx.request().map(|id| &**id), refusal.to_string());
        match refusal {
            Refusal::No(_) | Refusal::Unknown(_) => tracing::warn!(
                node, server, server_name, volume, balancer, request_id, %operation, step, action, error,
                "a command failed"
            ),
            Refusal::NotNow(_) => tracing::info!(
                node, server, server_name, volume, balancer, request_id, %operation, step, action, error,
                "a command must wait"
            ),
        }
    }

    /// Applies the described networks, and answers on completion. `saved` is their remote state, for the next boot.
    pub(crate) async fn apply_networks(
        self: &Arc<Self>,
        descriptions: Descriptions,
        saved: Option<SavedUpdate>,
    ) -> Result<NetworksApplied, Refusal> {
        let (sender, answer) = oneshot::channel();
        {
            let inner = &mut *self.inner.lock();
            inner.ticket += 1;
            let ticket = Ticket(inner.ticket);
            inner.networks.insert(ticket, sender);
            self.feed_locked(inner, Input::Networks(ticket, descriptions));
            if let Some(saved) = saved {
                self.journal.neighbours.save_soon(saved);
            }
        }
        answer.await.unwrap_or_else(|_| Err(Refusal::Unknown("the agent is shutting down".into())))
    }

    pub(crate) fn list_guestless_routers(&self) -> Vec<String> {
        self.inner.lock().core.list_guestless_routers()
    }

    /// The other node that has `port`, as far as this node knows.
    pub(crate) fn elsewhere(&self, network: NetworkId, port: PortId) -> Option<String> {
        self.inner.lock().core.elsewhere(network, port)
    }

    pub(crate) fn described(&self, guest: GuestId) -> Option<Arc<GuestSpec>> {
        self.inner.lock().core.described(guest)
    }

    pub(crate) fn activation_command(&self, guest: GuestId, key: &str) -> Option<Command> {
        self.inner.lock().core.activation_command(guest, key)
    }

    pub(crate) fn has_left(&self, guest: GuestId, placement_epoch: u64) -> bool {
        self.inner.lock().core.has_left(guest, placement_epoch)
    }

    /// The revision up to which the network state is complete, including `now` if it was meant for this incarnation.
    pub(crate) fn synced_revision(&self, now: Option<KnownNetworks>) -> u64 {
        let incarnation = self.incarnation.load(Ordering::Relaxed);
        let now = now.filter(|now| now.incarnation == incarnation).map_or(0, |now| now.revision);
        self.known.fetch_max(now, Ordering::Relaxed).max(now)
    }

    pub(crate) fn feed(self: &Arc<Self>, input: Input) {
        self.feed_locked(&mut self.inner.lock(), input);
    }

    /// The highest generation of the cell that this node has served.
    pub(crate) fn generation(&self) -> agent_core::Generation {
        self.inner.lock().core.state().generation()
    }

    /// The entries that a compacted log would have.
    pub fn live(&self) -> Vec<Entry> {
        self.inner.lock().core.state().live()
    }

    pub(crate) fn read_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(self.inner.lock().core.state())
    }

    pub(crate) fn read_core<T>(&self, read: impl FnOnce(&Core) -> T) -> T {
        read(&self.inner.lock().core)
    }

    pub(crate) fn lacks_tls_files(&self, balancer: BalancerId) -> bool {
        let inner = self.inner.lock();
        inner.tls_files.is_incomplete(&inner.core, balancer)
    }

    pub(crate) fn open_recordings(&self) -> Vec<RawRecording> {
        self.inner.lock().core.open_recordings().cloned().collect()
    }

    fn feed_locked(self: &Arc<Self>, inner: &mut Inner, input: Input) {
        let effects = self.decide(inner, input);
        self.run(inner, effects);
    }

    fn decide(&self, inner: &mut Inner, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        inner.core.on(self.world.now(), input, &mut effects);
        for recording in inner.core.take_recordings() {
            self.journal.recordings.add(&self.source, self.world.wall(), recording);
        }
        effects
    }

    /// Makes a driver call. If its result leads only to a call of an action, that is made in the same task.
    async fn call(self: Arc<Self>, mut id: CallId, mut caller: Caller, mut op: Op) {
        loop {
            let sent = if let Op::Send(spec, to) = &op { Some((Arc::clone(spec), to.clone())) } else { None };
            let result = match StateSync::for_call(&self, &op) {
                // Boxed, so that the task of every other call is small.
                Some(sync) => Box::pin(sync.call(caller, op)).await,
                None => ops::call(&self.config, &self.blobs, caller, op).await,
            };
            if let Some((spec, to)) = sent.filter(|_| result.is_ok()) {
                // Before the departure is logged, so the destination cannot have resumed the guest.
                Box::pin(self.send_connections(&spec, &to)).await;
            }
            let inner = &mut *self.inner.lock();
            let mut effects = self.decide(inner, Input::Called(id, result));
            let is_single = effects.len() == 1;
            let next = effects.pop_if(|effect| is_single && matches!(effect, Effect::Call(_, Some(_), _)));
            let Some(Effect::Call(next_id, subject, next_op)) = next else { return self.run(inner, effects) };
            (id, caller, op) = (next_id, inner.caller(subject), next_op);
        }
    }

    /// Starts every effect in order, without waiting for any.
    fn run(self: &Arc<Self>, inner: &mut Inner, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(id, entries) => {
                    let span = log_span(inner, &entries);
                    self.journal.append(self, id, &entries, span);
                }
                Effect::Call(id, subject, op) => {
                    self.world.spawn("agent driver call", Arc::clone(self).call(id, inner.caller(subject), op));
                }
                Effect::Find => {
                    let node = Arc::clone(self);
                    self.world.spawn("agent find", async move {
                        let found = node.config.driver.hypervisor.find().await;
                        if let Err(error) = &found {
                            tracing::warn!(node = node.name(), %error, "the guests on the node cannot be listed yet");
                        }
                        node.feed(Input::Found(found));
                    });
                }
                Effect::Observe(id, guest) => {
                    let node = Arc::clone(self);
                    self.world.spawn("agent observe", async move {
                        let found = node.config.driver.hypervisor.find().await;
                        let of = |all: Vec<driver::FoundGuest>| all.into_iter().find(|found| found.guest == guest);
                        node.feed(Input::Observed(id, found.map(|all| of(all).map(|found| found.observed))));
                    });
                }
                Effect::EndShutdown(guest) => {
                    let hypervisor = Arc::clone(&self.config.driver.hypervisor);
                    self.world.spawn("agent end shutdown", async move { hypervisor.end_shutdown(guest).await });
                }
                Effect::Reply(ticket, answer) => inner.reply(ticket, answer),
                Effect::ReplyNetworks(ticket, answer) => {
                    if let Some(sender) = inner.networks.remove(&ticket) {
                        let _caller_left = sender.send(answer);
                    }
                }
                Effect::Report(report) => self.outbox.put(report),
                Effect::BalancersChanged => {
                    inner.prune_tls_files();
                    self.balancer_changes.raise();
                }
                Effect::HandOver(guest, outgoing) => {
                    self.world.spawn("agent hand over", Arc::clone(self).notify_destination(guest, outgoing));
                }
                Effect::Ready => {
                    inner.prune_tls_files();
                    self.ready.close();
                    self.connect();
                    // Their state may have changed while no agent was running.
                    let guests =
                        inner.core.reports().into_iter().filter_map(|report| inner.core.described(report.guest));
                    for spec in guests.filter(|spec| driver::Security::of(&spec.hardware).has_state()) {
                        firmware_state::changed(self, spec.id);
                    }
                }
                Effect::WakeAt(when) => self.wake_at(when),
            }
        }
    }

    fn wake_at(self: &Arc<Self>, when: Mono) {
        let node = Arc::clone(self);
        self.world.spawn("agent timer", async move {
            node.world.sleep_until(when).await;
            node.feed(Input::Tick);
        });
    }
}

impl RemoteView for Node {
    fn snapshot(&self) -> RemoteSnapshot {
        self.inner.lock().core.remote_snapshot()
    }

    fn snapshot_bytes(&self) -> usize {
        self.inner.lock().core.remote_snapshot_bytes()
    }
}

impl Inner {
    fn caller(&self, subject: Option<SubjectId>) -> Caller {
        let cx = subject.and_then(|subject| self.contexts.get(&subject)).map(|(_, cx)| cx.clone());
        Caller { cx, subject, operation: subject.and_then(|subject| self.core.running_operation(subject)) }
    }

    fn reply(&mut self, ticket: Ticket, answer: Answer) {
        let Some((subject, sender)) = self.commands.remove(&ticket) else { return };
        if self.contexts.get(&subject).is_some_and(|(latest, _)| *latest == ticket) {
            self.contexts.remove(&subject);
        }
        // A stale command delivers files too, and changes no balancer.
        if self.tls_files.list_balancers().any(|balancer| SubjectId::from(balancer) == subject) {
            self.prune_tls_files();
        }
        let _caller_left = sender.send(answer);
    }

    fn prune_tls_files(&mut self) {
        let has_command =
            |balancer: BalancerId| self.commands.values().any(|(subject, _)| *subject == SubjectId::from(balancer));
        self.tls_files.prune(&self.core, has_command);
    }
}

/// A span for an append that belongs to an action with a waiting caller.
fn log_span(inner: &Inner, entries: &[Entry]) -> Option<Span> {
    let (subject, name) = entries.iter().find_map(|entry| {
        if let Entry::Begun(begun) = entry {
            Some((begun.subject.id(), "agent.log.begun"))
        } else if let Entry::Undoing { subject, .. } = entry {
            Some((*subject, "agent.log.undoing"))
        } else if let Entry::Ended { subject, .. } = entry {
            Some((*subject, "agent.log.ended"))
        } else {
            None
        }
    })?;
    inner.contexts.get(&subject).map(|(_, cx)| cx.span(name).1)
}

/// Receives the driver's unsolicited events.
struct DriverEvents(Weak<Node>);

impl Watcher for DriverEvents {
    fn ended(&self, guest: GuestId, run: Run, cause: StopCause) {
        if let Some(node) = self.0.upgrade() {
            node.feed(Input::Ended(guest, run, cause));
        }
    }

    fn stalled(&self, guest: GuestId, run: Run, why: Option<Failure>) {
        if let Some(node) = self.0.upgrade() {
            node.feed(Input::Stalled(guest, run, why));
        }
    }

    fn reset_by_watchdog(&self, guest: GuestId, run: Run) {
        let Some(node) = self.0.upgrade() else { return };
        let id = world::ids::random_uuid(&node.world);
        // Under the core's lock, so that it cannot replace a later report.
        node.read_core(|core| {
            if let Some(report) = core.describe_watchdog_reset(guest, run, id) {
                node.outbox.put(report);
            }
        });
    }

    fn changed(&self) {
        if let Some(node) = self.0.upgrade() {
            node.offer.raise();
        }
    }

    fn firmware_state_changed(&self, guest: GuestId) {
        if let Some(node) = self.0.upgrade() {
            firmware_state::changed(&node, guest);
        }
    }

    fn balancer_health_changed(&self, _balancer: BalancerId) {
        if let Some(node) = self.0.upgrade() {
            node.balancer_changes.raise();
        }
    }

    fn posted(&self, guest: GuestId, password: String) -> PostFuture {
        let node = self.0.upgrade();
        Box::pin(async move {
            match node {
                Some(node) => node.store_password(guest, password).await,
                None => PostOutcome::Retry,
            }
        })
    }
}
