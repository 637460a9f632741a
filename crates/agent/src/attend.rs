//! Being there for the coordinators: attending each, and telling them what guests do by themselves.
//!
//! A broken stream is opened again after a pause that grows and is never the same on two nodes; the guests know nothing
//! of it. A report goes to one coordinator after the other until one has taken note.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_core::{Generation, Input, Note};
use bytes::Bytes;
use driver::{GuestId, Posted};
use node_spec::orders;
use parking_lot::Mutex;
use pki::Role;
use proto::coordinator::v1::nodes_service_client::NodesServiceClient;
use proto::coordinator::v1::{AttendRequest, KeepPasswordRequest, OfferRequest, ReportRequest};
use rpc::{Target, Verdict};
use telemetry::Cx;
use tokio::sync::{Notify, oneshot};
use world::World;

use crate::node::Node;
use crate::wire;

const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// An answer that takes longer is not waited for.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Guests in one report.
const REPORT_GUESTS_MAX: usize = 500;

/// News that no coordinator has taken note of.
#[derive(Default)]
pub(crate) struct Outbox {
    notes: Mutex<BTreeMap<GuestId, Note>>,
    wake: Notify,
}

impl Outbox {
    /// Replaces what was to be told of the guest.
    pub(crate) fn put(&self, note: Note) {
        self.notes.lock().insert(note.guest, note);
        self.wake.notify_one();
    }

    fn next(&self) -> Vec<Note> {
        self.notes.lock().values().take(REPORT_GUESTS_MAX).cloned().collect()
    }

    fn told(&self, told: &Note) {
        let mut notes = self.notes.lock();
        if notes.get(&told.guest) == Some(told) {
            notes.remove(&told.guest);
        }
    }
}

/// A pause that doubles up to a bound; what is slept is between half of it and all.
struct Pauses {
    next: Duration,
}

impl Pauses {
    fn new() -> Pauses {
        Pauses { next: PAUSE_FIRST }
    }

    /// The next one is as good as none.
    fn at_once() -> Pauses {
        Pauses { next: Duration::from_millis(2) }
    }

    async fn rest(&mut self, world: &World) {
        let half = self.next / 2;
        let more = world.random_below(u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1));
        self.next = (self.next * 2).min(PAUSE_MAX);
        world.sleep(half + Duration::from_micros(more)).await;
    }
}

impl Node {
    /// Begins to attend every coordinator that there is or will be, and to report.
    pub(crate) fn attend(self: &Arc<Self>) {
        self.world.spawn("agent coordinators", Arc::clone(self).attend_all());
        self.world.spawn("agent report", Arc::clone(self).report());
        self.world.spawn("agent offer", Arc::clone(self).offer_anew());
    }

    async fn attend_all(self: Arc<Self>) {
        (self.config.named)().await;
        let attending: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let mut seen = 0;
        loop {
            for target in self.coordinators() {
                if attending.lock().insert(target.name.clone()) {
                    let (node, attending) = (Arc::clone(&self), Arc::clone(&attending));
                    self.world.spawn("agent attend", async move {
                        let named = || node.coordinators().iter().any(|other| other.name == target.name);
                        loop {
                            node.attend_one(&target.name).await;
                            attending.lock().remove(&target.name);
                            // It may have come back in the same moment.
                            if !named() || !attending.lock().insert(target.name.clone()) {
                                return;
                            }
                        }
                    });
                }
            }
            seen = self.config.directory.changed(seen).await;
        }
    }

    /// The coordinators, as they are to be called now: all but those that will not come back.
    fn coordinators(&self) -> Vec<Target> {
        let listed = self.config.directory.of(Role::Coordinator);
        let lasting = listed.iter().filter(|listing| !listing.status.is_final());
        lasting.filter_map(|listing| listing.target()).collect()
    }

    /// Attends the coordinator `name`, wherever it is, until it is not named any more.
    async fn attend_one(self: &Arc<Self>, name: &str) {
        let mut pauses = Pauses::new();
        while let Some(target) = self.coordinators().into_iter().find(|target| target.name == *name) {
            match self.attend_once(&target, &mut pauses).await {
                Ok(()) => tracing::info!(node = self.name(), %target, "the coordinator has gone"),
                Err(error) if rpc::Error::from(error.clone()).verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, error = error.message(), "this coordinator is not attended");
                }
                Err(error) => tracing::debug!(node = self.name(), %target, %error, "not attending"),
            }
            pauses.rest(&self.world).await;
        }
    }

    /// Attends until the stream ends.
    async fn attend_once(self: &Arc<Self>, target: &Target, pauses: &mut Pauses) -> Result<(), tonic::Status> {
        let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
        let mut stream = client.attend(self.attendance()).await?.into_inner();
        while let Some(welcome) = stream.message().await? {
            self.goes_on(welcome.generation)?;
            if let Some(known) = welcome.known_life {
                // Nothing was taken: it was asked for, or an earlier process of this node came further than this one knew.
                self.lives_after(known);
                *pauses = Pauses::at_once();
                continue;
            }
            *pauses = Pauses::new();
            self.feed(Input::Seated(welcome.elsewhere.iter().filter_map(|guest| wire::guest(guest).ok()).collect()));
            tracing::info!(node = self.name(), coordinator = welcome.coordinator, "attending");
        }
        Ok(())
    }

    /// Takes note of the generation of the cell that welcomed this node, unless the cell has left that one: then nothing of
    /// what it will ask is done here, and it is not attended either.
    fn goes_on(self: &Arc<Self>, generation: u64) -> Result<(), tonic::Status> {
        let served = self.generation().0;
        if generation < served {
            let reason = format!(
                "this node has served generation {served} of the cell; this control plane is of generation {generation}, \
                 which the cell has left"
            );
            return Err(rpc::Error::no(reason).into());
        }
        self.feed(Input::Served(Generation(generation)));
        Ok(())
    }

    fn attendance(&self) -> AttendRequest {
        let guests = self.notes().iter().map(wire::report).collect();
        AttendRequest { guests, ..self.offered() }
    }

    /// All that the node says of itself, but for its guests.
    fn offered(&self) -> AttendRequest {
        let (offer, capacity) = self.offer.whole(|| self.config.driver.capacity());
        AttendRequest {
            endpoint: self.config.endpoint.clone(),
            boot_id: self.config.boot_id.clone(),
            vcpus: capacity.vcpus,
            memory_mib: capacity.memory_mib,
            disk_gib: capacity.disk_gib,
            hypervisor: capacity.hypervisor,
            hypervisor_version: capacity.hypervisor_version,
            facts: capacity.facts.into_iter().chain(orders::own_facts()).collect(),
            guests: Vec::new(),
            release: self.config.release.clone(),
            life: Some(self.life.load(Ordering::Relaxed)),
            generation: self.generation().0,
            traits: capacity.traits.into_iter().collect(),
            offer,
            parts: capacity.parts.into_iter().map(wire::part).collect(),
        }
    }

    /// Tells the cell of each change of what the node can hold or do. Who attends anew says it anyway.
    async fn offer_anew(self: Arc<Self>) {
        let (mut told, mut turn, mut named) = (0, 0, 0);
        let mut pauses = Pauses::new();
        loop {
            self.offer.changed(told).await;
            let coordinators = self.coordinators();
            let Some(target) = coordinators.get(turn % coordinators.len().max(1)) else {
                named = self.config.directory.changed(named).await;
                continue;
            };
            let node = self.offered();
            let number = node.offer;
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
            match client.offer(OfferRequest { node: Some(node) }).await.map_err(rpc::Error::from) {
                Ok(_) => (told, pauses) = (number, Pauses::new()),
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "what the node offers was not taken");
                    turn += 1;
                    pauses.rest(&self.world).await;
                }
            }
        }
    }

    /// The cell knows of a life `known` of this node: this process's is a later one.
    fn lives_after(&self, known: u64) {
        let later = |life: u64| (life == 0 || life < known).then_some(known + 1);
        let _unless_it_is_so_already = self.life.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
    }

    async fn report(self: Arc<Self>) {
        let mut pauses = Pauses::new();
        let (mut turn, mut named) = (0, 0);
        loop {
            let notes = self.outbox.next();
            if notes.is_empty() {
                self.outbox.wake.notified().await;
                continue;
            }
            let coordinators = self.coordinators();
            let Some(target) = coordinators.get(turn % coordinators.len().max(1)) else {
                named = self.config.directory.changed(named).await;
                continue;
            };
            match self.report_once(target, &notes).await {
                Ok(()) => pauses = Pauses::new(),
                Err(error) if error.verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, %error, "a report was refused, and is not sent again");
                }
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "a report was not taken");
                    turn += 1;
                    pauses.rest(&self.world).await;
                    continue;
                }
            }
            for note in notes {
                self.outbox.told(&note);
                if !note.life.is_up() {
                    self.feed(Input::Reported(note.guest, note.run));
                }
            }
        }
    }

    /// Has a coordinator keep the password that a guest has posted. Nothing is kept here: the guest waits, and asks again if
    /// it gets no answer.
    pub(crate) async fn keep_password(self: Arc<Self>, guest: GuestId, password: String) -> Posted {
        let (answer, answered) = oneshot::channel();
        // On this process's own runtime: connections stay with the one that opened them.
        self.world.clone().spawn("agent password", async move {
            let _guest_has_gone = answer.send(self.try_to_keep(guest, password).await);
        });
        answered.await.unwrap_or(Posted::NotNow)
    }

    async fn try_to_keep(&self, guest: GuestId, password: String) -> Posted {
        let guest = Bytes::copy_from_slice(guest.as_uuid().as_bytes());
        for target in self.coordinators() {
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = NodesServiceClient::new(self.config.peers.channel(&target, &cx));
            let (guest, password) = (guest.clone(), password.clone());
            let request = KeepPasswordRequest { guest, password, generation: self.generation().0 };
            match client.keep_password(request).await.map_err(rpc::Error::from) {
                Ok(kept) if kept.get_ref().taken => return Posted::Taken,
                Ok(_) => return Posted::Kept,
                Err(error) if error.verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, %error, "a guest's password is not kept");
                    return Posted::Refused;
                }
                // Another may be asked, also if this one has kept it: it is kept once.
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "a guest's password is not kept yet")
                }
            }
        }
        Posted::NotNow
    }

    async fn report_once(&self, target: &Target, notes: &[Note]) -> Result<(), rpc::Error> {
        let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let (cx, mut span) = cx.span("agent.report");
        let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
        let guests = notes.iter().map(wire::report).collect();
        let request = ReportRequest { guests, generation: self.generation().0 };
        span.note(client.report(request).await.map(|_| ()).map_err(rpc::Error::from))
    }
}
