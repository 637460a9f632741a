//! The state that results from replaying the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::{Failure, GuestId, GuestSpec, NetworkId, Nic, PortState, Run, VersionedState};
use world::ids::uuid::Uuid;

use crate::action::{Action, BalancerAction, GuestAction};
use crate::balancer_table::BalancerTable;
use crate::described::{NetworkStore, parents_first};
use crate::entry::{ActionBegun, Entry};
use crate::ids::{Epoch, Generation, OperationId, Step, SubjectId};
use crate::status::{Outcome, PowerState};
use crate::watermarks::Watermarks;

/// The usual size of a guest with its port in a compacted log.
const GUEST_BYTES_USUAL: u64 = 2048;

/// A guest of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guest {
    pub(crate) spec: Arc<GuestSpec>,
    /// Its newest run.
    pub(crate) run: Run,
    pub(crate) power_state: PowerState,
    /// The end of a run that the cell has not acknowledged yet.
    pub(crate) unreported_end: Option<(Run, Failure)>,
}

impl Guest {
    /// The entry that reproduces it.
    pub(crate) fn entry(&self) -> Entry {
        let Guest { spec, run, power_state, unreported_end } = self.clone();
        Entry::Guest { spec, run, power_state, unreported_end }
    }
}

/// An operation that has sent commands to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) created: u64,
    pub(crate) epoch: Epoch,
    /// The highest step accepted.
    pub(crate) step: Step,
    pub(crate) ended: BTreeMap<Step, Outcome>,
}

/// A node's logged state. Replaying the entries of [`State::live`] yields an equal state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub(crate) boot: String,
    pub(crate) floor: u64,
    pub(crate) watermarks: Watermarks,
    /// The highest cell generation served; commands of earlier generations are stale.
    pub(crate) generation: Generation,
    /// The highest run number assigned. One counter for the node, so a guest's numbers increase even if it is removed
    /// and built here again.
    pub(crate) run: Run,
    pub(crate) described: NetworkStore,
    pub(crate) operations: BTreeMap<OperationId, Operation>,
    /// The operations by age, so that the floor passes them in order.
    ages: BTreeSet<(u64, OperationId)>,
    pub(crate) guests: BTreeMap<GuestId, Guest>,
    /// The networks and volumes in the guests' specifications, each with its guest.
    users: BTreeSet<(Uuid, GuestId)>,
    pub(crate) balancers: BalancerTable,
    pub(crate) unfinished: BTreeMap<SubjectId, ActionBegun>,
    /// The reasons of the unfinished actions that are being undone.
    pub(crate) undoing: BTreeMap<SubjectId, Failure>,
}

impl State {
    /// Applies one durable entry.
    pub fn apply(&mut self, entry: &Entry) {
        match entry {
            Entry::Boot(boot) => self.boot.clone_from(boot),
            Entry::Format(_) | Entry::SignedCommand(_) | Entry::SigningKey(_) => {}
            Entry::Counters { floor, run, generation, watermarks } => {
                self.watermarks.merge(watermarks);
                self.counters(*floor, *run);
                self.generation = self.generation.max(*generation);
            }
            Entry::Network(network) => {
                self.served(network.revision);
                self.described.network(network);
            }
            Entry::Port(port) => {
                self.served(port.revision);
                self.port(port);
            }
            Entry::Group(group) => {
                self.served(group.revision);
                self.described.group(group);
            }
            Entry::GroupChange(change) => {
                self.served(change.revision);
                self.described.change_group(change);
            }
            Entry::Router(router) => {
                self.served(router.revision);
                self.described.router(router);
            }
            Entry::GroupGone(group) => self.described.group_gone(*group),
            Entry::Begun(begun) => self.change_guest(guest_key(begun.subject.id()), |state| state.begun(begun)),
            Entry::Undoing { subject, reason } => drop(self.undoing.insert(*subject, reason.clone())),
            Entry::Ended { operation, step, subject, outcome, networks_gone } => {
                networks_gone.iter().for_each(|network| self.described.network_gone(*network));
                self.change_guest(guest_key(*subject), |state| state.ended(*operation, *step, *subject, outcome));
            }
            Entry::Seen { operation, epoch, created, floor } => {
                self.counters(*floor, Run(0));
                self.operation(*operation, *created, *epoch);
            }
            Entry::RunRaised { guest, run } => {
                self.counters(0, *run);
                if let Some(guest) = self.guests.get_mut(guest) {
                    guest.run = *run;
                }
                if let Some(begun) = self.unfinished.get_mut(&SubjectId::from(*guest)) {
                    begun.run = *run;
                }
            }
            Entry::RunEnded { guest, run, cause } => {
                if let Some(guest) = self.guests.get_mut(guest)
                    && guest.run == *run
                {
                    guest.power_state = PowerState::Stopped;
                    guest.unreported_end = Some((*run, cause.clone()));
                }
            }
            Entry::Reported { guest, run } => {
                if let Some(guest) = self.guests.get_mut(guest) {
                    guest.unreported_end.take_if(|(ended_run, _)| *ended_run <= *run);
                }
            }
            Entry::Guest { spec, run, power_state, unreported_end } => {
                self.counters(0, *run);
                let guest = Guest {
                    spec: Arc::clone(spec),
                    run: *run,
                    power_state: *power_state,
                    unreported_end: unreported_end.clone(),
                };
                self.change_guest(spec.id, |state| drop(state.guests.insert(spec.id, guest)));
            }
            Entry::Balancer(balancer) => drop(self.balancers.placed.insert(balancer.id, balancer.clone())),
            Entry::BalancerConfirmed { balancer, boot } => {
                if let Some(balancer) = self.balancers.placed.get_mut(balancer) {
                    balancer.boot.clone_from(boot);
                }
            }
            Entry::BalancerRemoved(balancer, ended) => self.balancers.end_placement(*balancer, *ended),
            Entry::Operation { operation, created, epoch, step, ended } => {
                let known = self.operation(*operation, *created, *epoch);
                known.step = known.step.max(*step);
                known.ended.extend(ended.iter().cloned());
            }
        }
    }

    /// Runs `change`, which may add, remove or respecify the guest `id`.
    fn change_guest(&mut self, id: GuestId, change: impl FnOnce(&mut State)) {
        // While this reference exists, a changed specification is a new allocation.
        let before = self.guests.get(&id).map(|guest| Arc::clone(&guest.spec));
        change(self);
        let after = self.guests.get(&id).map(|guest| &guest.spec);
        if before.as_ref().map(Arc::as_ptr) == after.map(Arc::as_ptr) {
            return;
        }
        if let Some(spec) = after {
            self.described.limit_nics(spec);
        }
        for resource in before.iter().flat_map(|spec| resources(spec)) {
            self.users.remove(&(resource, id));
        }
        self.users.extend(after.into_iter().flat_map(|spec| resources(spec)).map(|resource| (resource, id)));
    }

    /// The guests whose specification has the network or volume with this id.
    pub(crate) fn users_of(&self, resource: Uuid) -> impl Iterator<Item = (GuestId, &Guest)> {
        let all = (resource, GuestId::from_uuid(Uuid::nil()))..=(resource, GuestId::from_uuid(Uuid::max()));
        self.users.range(all).filter_map(|(_, id)| Some((*id, self.guests.get(id)?)))
    }

    /// A port described just as its guest or NIC was removed stays forgotten.
    fn port(&mut self, port: &VersionedState<PortState>) {
        if port.value.parent().is_some() || self.is_balancer_port(&port.value) {
            return self.described.port(port);
        }
        let Some(Guest { spec, .. }) = self.guests.get(&port.value.guest) else { return };
        if !spec.nics.iter().any(|nic| nic.port == port.value.id) {
            return;
        }
        if port.value.metadata.is_sharing(spec) {
            self.described.port(port);
        } else {
            let metadata = port.value.metadata.sharing(spec);
            self.described.port(&VersionedState::new(port.revision, PortState { metadata, ..(*port.value).clone() }));
        }
    }

    /// Whether the guest or load balancer of `port` is on this node and has that port.
    pub(crate) fn has_nic(&self, port: &PortState) -> bool {
        self.guests.get(&port.guest).is_some_and(|guest| guest.spec.nics.iter().any(|nic| nic.port == port.id))
            || self.is_balancer_port(port)
    }

    fn is_balancer_port(&self, port: &PortState) -> bool {
        let balancer = self.balancers.get(port.guest.into());
        balancer.is_some_and(|balancer| balancer.nics.iter().any(|nic| nic.port == port.id))
    }

    /// The guest with the id `subject`, if the log has one.
    pub(crate) fn guest(&self, subject: SubjectId) -> Option<&Guest> {
        self.guests.get(&guest_key(subject))
    }

    /// The logged power state of `subject`. A volume counts as absent.
    pub(crate) fn power_state(&self, subject: SubjectId) -> PowerState {
        self.guest(subject).map_or(PowerState::Absent, |guest| guest.power_state)
    }

    fn counters(&mut self, floor: u64, run: Run) {
        self.floor = self.floor.max(floor);
        self.run = self.run.max(run);
    }

    /// Records the generation of `number`, an epoch or a revision. Returns whether it is a later one.
    pub(crate) fn served(&mut self, number: u64) -> bool {
        let generation = Generation::of(number);
        let later = generation > self.generation;
        self.generation = self.generation.max(generation);
        later
    }

    /// The operation, created or raised to `epoch`.
    pub(crate) fn operation(&mut self, operation: OperationId, created: u64, epoch: Epoch) -> &mut Operation {
        self.served(epoch.0);
        let mut is_new = false;
        let known = self.operations.entry(operation).or_insert_with(|| {
            is_new = true;
            Operation { created, epoch, step: Step(0), ended: BTreeMap::new() }
        });
        if is_new || known.created != created {
            self.ages.insert((created, operation));
        }
        known.epoch = known.epoch.max(epoch);
        known
    }

    fn begun(&mut self, begun: &ActionBegun) {
        self.counters(begun.floor, begun.run);
        let operation = self.operation(begun.operation, begun.created, begun.epoch);
        operation.step = operation.step.max(begun.step);
        if let Some(id) = begun.subject.guest() {
            if let Some(spec) = begun.action.builds() {
                let (spec, power_state) = (Arc::clone(spec), PowerState::Stopped);
                self.guests.entry(id).or_insert(Guest { spec, run: begun.run, power_state, unreported_end: None });
            }
            if let Some(guest) = self.guests.get_mut(&id) {
                let rules = begun.action.rules();
                rules.begin(&mut guest.spec);
                if rules.plan().prepares() {
                    guest.run = begun.run;
                }
            }
        }
        if let Action::Balancer(action) = &begun.action {
            self.balancers.begin(begun.subject.id().as_balancer(), action);
        }
        begun.networks.iter().for_each(|network| self.described.network(network));
        parents_first(begun.ports.iter()).for_each(|port| self.port(port));
        self.unfinished.insert(begun.subject.id(), begun.without_descriptions());
    }

    fn ended(&mut self, operation: OperationId, step: Step, subject: SubjectId, outcome: &Outcome) {
        let begun = self.unfinished.remove(&subject);
        self.undoing.remove(&subject);
        if let Some(operation) = self.operations.get_mut(&operation) {
            operation.ended.insert(step, outcome.clone());
        }
        let left = match outcome {
            Outcome::Done(reached) => reached.power_state,
            Outcome::Refused { left, .. } => *left,
            // The removal that follows, or the next agent start, determines the state.
            Outcome::Abandoned { .. } => return,
        };
        if let Some(ActionBegun { action: Action::Balancer(action), .. }) = &begun {
            return self.balancer_action_ended(subject, action, matches!(outcome, Outcome::Done(_)));
        }
        if left == PowerState::Absent {
            if let Some(gone) = self.guests.remove(&guest_key(subject)) {
                self.described.guest_gone(&gone.spec);
            }
        } else if let Some(guest) = self.guests.get_mut(&guest_key(subject)) {
            if let Some(begun) = &begun {
                let done = matches!(outcome, Outcome::Done(_));
                let rules = begun.action.rules();
                rules.end(&mut guest.spec, done);
                let gone =
                    rules.removed_port(done).and_then(|port| guest.spec.nics.iter().position(|nic| nic.port == port));
                if let Some(index) = gone {
                    self.described.nic_gone(&Arc::make_mut(&mut guest.spec).nics.remove(index));
                }
            }
            if let Outcome::Refused { reason, .. } = outcome
                && guest.power_state.is_up()
                && !left.is_up()
            {
                // A reboot stopped the guest and could not start it; the refusal alone would imply that nothing
                // changed.
                guest.unreported_end = Some((guest.run, reason.clone()));
            }
            guest.power_state = left;
            if left.is_up() {
                // A pending report on an earlier run is obsolete.
                guest.unreported_end = None;
            }
        }
    }

    fn balancer_action_ended(&mut self, subject: SubjectId, action: &BalancerAction, done: bool) {
        let id = subject.as_balancer();
        self.balancers.released(id, action, done).iter().for_each(|nic| self.described.nic_gone(nic));
        self.balancers.end(id, action, done);
    }

    /// The local networks that `entry`, which is about to be applied, changes.
    pub(crate) fn touched(&self, entry: &Entry) -> BTreeSet<NetworkId> {
        match entry {
            Entry::Network(network) => BTreeSet::from([network.value.id]),
            Entry::Port(port) => self.described.networks_changed_by(&port.value).collect(),
            Entry::Group(group) => self.described.networks_naming(group.value.id),
            Entry::GroupChange(change) => self.described.networks_naming(change.group),
            Entry::Router(router) => {
                let mut networks = self.described.joined_by(&router.value.id);
                // It may become unused, and may have lost its interface already.
                networks.extend(self.described.gateway_networks.get(&router.value.id));
                networks
            }
            Entry::Begun(begun) => {
                let ports = begun.ports.iter().flat_map(|port| self.described.networks_changed_by(&port.value));
                let mut networks: BTreeSet<_> =
                    begun.networks.iter().map(|network| network.value.id).chain(ports).collect();
                if let Action::Guest(GuestAction::Reconfigure(to)) = &begun.action {
                    networks.extend(self.described.networks_limited_by(&to.spec));
                }
                networks
            }
            Entry::Ended { subject, outcome, networks_gone, .. } => {
                let (left, done) = match outcome {
                    Outcome::Done(reached) => (reached.power_state, true),
                    Outcome::Refused { left, .. } => (*left, false),
                    Outcome::Abandoned { .. } => return BTreeSet::new(),
                };
                if let Some(ActionBegun { action: Action::Balancer(action), .. }) = self.unfinished.get(subject) {
                    let released = self.balancers.released(subject.as_balancer(), action, done).into_iter();
                    return released
                        .map(|nic| nic.network)
                        .filter(|network| !networks_gone.contains(network))
                        .collect();
                }
                let gone = self.unfinished.get(subject).and_then(|begun| begun.action.rules().removed_port(done));
                let leaves = |nic: &&Nic| left == PowerState::Absent || gone == Some(nic.port);
                let nics = self.guest(*subject).into_iter().flat_map(|guest| &guest.spec.nics).filter(leaves);
                let networks = nics.flat_map(|nic| self.described.networks_of(nic));
                networks.filter(|network| !networks_gone.contains(network)).collect()
            }
            Entry::Boot(_)
            | Entry::Format(_)
            | Entry::SignedCommand(_)
            | Entry::SigningKey(_)
            | Entry::GroupGone(_)
            | Entry::Counters { .. }
            | Entry::Undoing { .. }
            | Entry::Seen { .. }
            | Entry::RunRaised { .. }
            | Entry::RunEnded { .. }
            | Entry::Reported { .. }
            | Entry::Guest { .. }
            | Entry::Balancer(_)
            | Entry::BalancerConfirmed { .. }
            | Entry::BalancerRemoved(..)
            | Entry::Operation { .. } => BTreeSet::new(),
        }
    }

    /// The next run number.
    pub(crate) fn next_run(&mut self) -> Run {
        self.run = Run(self.run.0 + 1);
        self.run
    }

    /// Whether the operations that were created at this revision are known to have ended.
    pub(crate) fn has_ended(&self, created: u64) -> bool {
        created < self.floor || self.watermarks.ended().iter().any(|range| range.contains(&created))
    }

    /// The creation revision for a command of the node itself: not ended yet, and not held by a stuck operation.
    pub(crate) fn own_command_revision(&self) -> u64 {
        self.watermarks.ended().last().map_or(0, |range| range.end).max(self.floor)
    }

    /// The entry that reproduces the counters.
    pub(crate) fn counters_entry(&self) -> Entry {
        Entry::Counters {
            floor: self.floor,
            run: self.run,
            generation: self.generation,
            watermarks: self.watermarks.clone(),
        }
    }

    /// Forgets ended operations, except those that `busy` still needs.
    pub(crate) fn forget_ended(&mut self, busy: impl Fn(OperationId) -> bool) {
        self.watermarks.drop_below(self.floor);
        let first_at = |revision: u64| (revision, OperationId::from_uuid(Uuid::nil()));
        let ranges = self.watermarks.ended().iter();
        let above = ranges.flat_map(|range| self.ages.range(first_at(range.start)..first_at(range.end)));
        let ended: Vec<_> = self.ages.range(..first_at(self.floor)).chain(above).copied().collect();
        for (created, operation) in ended {
            if !busy(operation) {
                self.ages.remove(&(created, operation));
                self.operations.remove(&operation);
            }
        }
    }

    /// The highest cell generation that this node has served.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The entry that reproduces `operation`, if it is known.
    pub(crate) fn operation_entry(&self, operation: OperationId) -> Option<Entry> {
        let Operation { created, epoch, step, ended } = self.operations.get(&operation)?;
        let ended = ended.iter().map(|(step, outcome)| (*step, outcome.clone())).collect();
        Some(Entry::Operation { operation, created: *created, epoch: *epoch, step: *step, ended })
    }

    /// An estimate of the size that its guests have in a compacted log.
    pub fn estimated_bytes(&self) -> u64 {
        self.guests.len() as u64 * GUEST_BYTES_USUAL
    }

    /// The entries that a compacted log needs to reproduce this state.
    pub fn live(&self) -> Vec<Entry> {
        let mut entries = vec![Entry::Boot(self.boot.clone()), self.counters_entry()];
        entries.extend(self.described.live_networks());
        entries.extend(self.operations.keys().filter_map(|operation| self.operation_entry(*operation)));
        entries.extend(self.guests.values().map(Guest::entry));
        entries.extend(self.balancers.placed.values().cloned().map(Entry::Balancer));
        entries.extend(self.balancers.removed.iter().map(|(id, ended)| Entry::BalancerRemoved(*id, *ended)));
        entries.extend(self.described.live_ports());
        entries.extend(self.unfinished.values().cloned().map(Entry::Begun));
        let undoing = self.undoing.clone().into_iter();
        entries.extend(undoing.map(|(subject, reason)| Entry::Undoing { subject, reason }));
        entries
    }
}

/// The ids of a guest's networks and volumes.
fn resources(spec: &GuestSpec) -> impl Iterator<Item = Uuid> {
    let networks = spec.nics.iter().map(|nic| *nic.network.as_uuid());
    networks.chain(spec.volumes.iter().map(|volume| *volume.id.as_uuid()))
}

/// The key under which `subject` is among the guests, if it is one.
fn guest_key(subject: SubjectId) -> GuestId {
    GuestId::from_uuid(*subject.as_uuid())
}
