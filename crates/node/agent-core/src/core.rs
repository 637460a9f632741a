//! The state machine of one node: its inputs, its effects, and the dispatch of each input.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use driver::{
    DiskChange, DriverError, FoundGuest, GuestId, GuestSpec, ImageFormat, NetworkId, NetworkState, Nic, ObservedState,
    OutgoingMigration, PortId, Power, Run, StopCause, Volume, VolumeExport, VolumeId, VolumeLocation,
};
use world::Mono;

use crate::command::{Answer, Command, Generation, ImageId, OperationId, PowerState, Refusal, StatusReport};
use crate::described::Descriptions;
use crate::entry::Entry;
use crate::nets::{Net, NetworkCall};
use crate::remote::{RemoteCache, RemoteSnapshot};
use crate::running::RunningAction;
use crate::state::{Guest, State};

/// The maximum number of commands queued for one guest.
pub(crate) const QUEUE_MAX: usize = 8;
/// The maximum number of commands queued during initial discovery.
pub(crate) const EARLY_MAX: usize = 1024;
/// The maximum number of callers waiting for one action. A caller that gives up is not visible here, so the oldest are
/// dropped.
pub(crate) const TICKETS_MAX: usize = 64;

/// Identifies an append; [`Input::Appended`] reports that it is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppendId(pub u64);

/// Identifies a driver call; [`Input::Called`] reports its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// Identifies a waiting caller; assigned by the shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An input of the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// A command was received.
    Command(Ticket, Command),
    /// Network descriptions were received.
    Networks(Ticket, Descriptions),
    /// An append is durable. Reported in the order in which the appends were requested.
    Appended(AppendId),
    /// An append was refused for lack of space; none of it will be read back.
    AppendFull(AppendId),
    /// A driver call has returned.
    Called(CallId, Result<(), DriverError>),
    /// A guest's observed state ([`Effect::Observe`]); `None`: it does not exist.
    Observed(CallId, Result<Option<ObservedState>, DriverError>),
    /// The guests found on the node.
    Found(Result<Vec<FoundGuest>, DriverError>),
    /// A guest ended by itself.
    Ended(GuestId, Run, StopCause),
    /// A guest has stalled without a command, for this reason; `None`: it has resumed.
    Stalled(GuestId, Run, Option<String>),
    /// The cell has acknowledged the end of a run.
    Reported(GuestId, Run),
    /// The node has connected to a coordinator of this cell generation.
    Served(Generation),
    /// A coordinator lists the guests of this node whose servers have been placed on other nodes.
    PlacedElsewhere(BTreeSet<GuestId>),
    /// The time requested by [`Effect::WakeAt`] has come.
    Tick,
}

/// A driver call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// `Driver::ensure_network`.
    Network(Arc<NetworkState>),
    /// `Driver::ensure_no_network`.
    NoNetwork(NetworkId),
    /// `Driver::ensure_prepared`.
    Prepare(Arc<GuestSpec>),
    /// `Driver::ensure_running`.
    Run(Arc<GuestSpec>, Run),
    /// `Driver::ensure_stopped`.
    Stop(GuestId, Option<std::time::Duration>),
    /// `Driver::ensure_paused`.
    Pause(GuestId, bool),
    /// `Driver::ensure_suspended`.
    Suspend(GuestId),
    /// `Driver::ensure_reconfigured`.
    Reconfigure(Arc<GuestSpec>, DiskChange),
    /// `Driver::ensure_confirmed`.
    Confirm(GuestId),
    /// `Driver::ensure_sent`.
    Send(Arc<GuestSpec>, Box<OutgoingMigration>),
    /// `Driver::ensure_rolled_back`.
    RollBack(GuestId, Power),
    /// `Driver::ensure_activated`.
    Activate(Arc<GuestSpec>, Power),
    /// `Driver::ensure_absent`.
    Absent(GuestId),
    /// `Driver::export_disk`, then an upload of the file as the image's content.
    Snapshot(GuestId, ImageId),
    /// `Driver::ensure_attached`.
    Attach(Arc<GuestSpec>, Arc<Volume>),
    /// `Driver::ensure_detached`.
    Detach(GuestId, VolumeId, Option<std::time::Duration>),
    /// `Driver::ensure_size`, with the guest that the volume is attached to.
    Grow(Option<GuestId>, VolumeLocation, u64),
    /// `Driver::ensure_copied`, with the guest that the source volume is attached to.
    Copy(Option<GuestId>, VolumeLocation, Arc<Volume>),
    /// `Driver::export_volume`, with the guest that the volume is attached to, then an upload of the file as the
    /// image's content.
    Upload(Option<GuestId>, VolumeLocation, (ImageId, ImageFormat)),
    /// The same with `Driver::export_unallocated`.
    UploadUnallocated(Arc<Volume>, (ImageId, ImageFormat)),
    /// `Driver::ensure_exported`.
    Export(VolumeId, VolumeExport),
    /// `Driver::ensure_no_volume`, as part of the action on this guest.
    Erase(GuestId, VolumeLocation),
    /// `Driver::ensure_nic`.
    Plug(Arc<GuestSpec>, Arc<Nic>),
    /// `Driver::ensure_no_nic`.
    Unplug(GuestId, Arc<Nic>, Option<std::time::Duration>),
}

/// An effect that the core requests. Effects are started in the order given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append these entries. A crash may preserve any prefix of them.
    Append(AppendId, Vec<Entry>),
    /// Call the driver.
    Call(CallId, Op),
    /// List the driver's guests ([`Input::Found`]).
    Find,
    /// Query the driver for a guest's state ([`Input::ObservedState`]).
    Observe(CallId, GuestId),
    /// Answer a command.
    Reply(Ticket, Answer),
    /// Answer a network call, with the ports that were skipped because their guest is not known here.
    ReplyNetworks(Ticket, Result<Vec<PortId>, Refusal>),
    /// Report to the cell until it acknowledges ([`Input::Reported`]). Replaces any pending report on the guest.
    Report(StatusReport),
    /// Notify the destination that a guest has departed, until it answers or [`Core::has_left`] becomes false.
    HandOver(GuestId, Box<OutgoingMigration>),
    /// The guests found at startup have been handled: the node may connect to coordinators.
    Ready,
    /// Feed [`Input::Tick`] at this moment.
    WakeAt(Mono),
}

/// The next step once an append is durable.
#[derive(Clone, Debug)]
pub(crate) enum Continuation {
    Nothing,
    Begun(GuestId),
    Raised(GuestId),
    Undoing(GuestId),
    Ended(GuestId),
    Resumed(GuestId),
    RunEnded(GuestId),
    Answer(Vec<Ticket>, Answer),
    Networks(Ticket, BTreeSet<NetworkId>, Vec<PortId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Action(GuestId),
    Network(NetworkId),
    Find,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFor {
    Action(GuestId),
    Network(NetworkId),
}

pub(crate) enum Phase {
    /// The driver is listing its guests; inputs received meanwhile are queued.
    Finding { tries: u32, early: Vec<Input> },
    /// Guests are being restarted after a host boot; the boot is recorded when none is left.
    Up { resuming: BTreeSet<GuestId> },
}

/// The decision logic of one node.
pub struct Core {
    pub(crate) now: Mono,
    pub(crate) boot: String,
    /// Whether guests that were running are restarted after a host boot.
    pub(crate) resume_after_boot: bool,
    /// Guests that must not be started after the boot; `None`: no coordinator has sent the list yet.
    pub(crate) elsewhere: Option<BTreeSet<GuestId>>,
    /// Guests whose start waits for that list.
    pub(crate) awaiting_placement: BTreeSet<GuestId>,
    pub(crate) state: State,
    pub(crate) phase: Phase,
    pub(crate) actions: BTreeMap<GuestId, RunningAction>,
    pub(crate) queues: BTreeMap<GuestId, VecDeque<(Command, Vec<Ticket>)>>,
    pub(crate) nets: BTreeMap<NetworkId, Net>,
    pub(crate) remote: RemoteCache,
    /// Pending network calls, with the networks that each still waits for.
    pub(crate) network_calls: BTreeMap<Ticket, NetworkCall>,
    pub(crate) unknown_guests: BTreeMap<GuestId, ObservedState>,
    /// Stalled guests, with the reasons. The driver reports them again after each agent start.
    pub(crate) stalled: BTreeMap<GuestId, (Run, String)>,
    pub(crate) appends: BTreeMap<AppendId, (Vec<Entry>, Continuation)>,
    /// Refusals that did not fit into the log; they are added to the next append.
    pub(crate) unlogged: Vec<Entry>,
    /// Those that were added to an append in progress.
    piggybacked: BTreeMap<AppendId, Vec<Entry>>,
    pub(crate) calls: BTreeMap<CallId, CallFor>,
    timers: BTreeSet<(Mono, Timer)>,
    next: u64,
}

impl Core {
    /// Opens a node with the logged `state`, on a host in the boot `boot`. Networks are applied and the driver is
    /// queried at once. `resume_after_boot`: guests that ran in the previous boot are restarted; otherwise they are
    /// reported as stopped. `snapshot`: the state of other nodes saved in an earlier boot.
    pub fn open(
        now: Mono,
        mut state: State,
        snapshot: &RemoteSnapshot,
        (boot, resume_after_boot): (&str, bool),
        out: &mut Vec<Effect>,
    ) -> Core {
        let unfinished: BTreeSet<_> = state.unfinished.values().map(|begun| begun.operation).collect();
        state.forget_ended(|operation| unfinished.contains(&operation));
        state.described.forget_unnamed();
        // Within one boot, the driver's setup may be newer than the saved snapshot.
        let is_new_boot = state.boot != boot;
        let mut core = Core {
            now,
            boot: boot.to_owned(),
            resume_after_boot,
            elsewhere: None,
            awaiting_placement: BTreeSet::new(),
            state,
            phase: Phase::Finding { tries: 0, early: Vec::new() },
            actions: BTreeMap::new(),
            queues: BTreeMap::new(),
            nets: BTreeMap::new(),
            remote: if is_new_boot { RemoteCache::from_snapshot(snapshot) } else { RemoteCache::default() },
            network_calls: BTreeMap::new(),
            unknown_guests: BTreeMap::new(),
            stalled: BTreeMap::new(),
            appends: BTreeMap::new(),
            unlogged: Vec::new(),
            piggybacked: BTreeMap::new(),
            calls: BTreeMap::new(),
            timers: BTreeSet::new(),
            next: 0,
        };
        core.apply_known_networks(out);
        out.push(Effect::Find);
        core
    }

    /// Feeds one input, and appends the resulting effects to `out`.
    pub fn on(&mut self, now: Mono, input: Input, out: &mut Vec<Effect>) {
        self.now = now;
        match input {
            Input::Command(ticket, _) if self.early_is_full() => out.push(Effect::Reply(ticket, Err(too_early()))),
            Input::Networks(ticket, _) if self.early_is_full() => {
                out.push(Effect::ReplyNetworks(ticket, Err(too_early())));
            }
            Input::Command(ticket, command) => match &mut self.phase {
                Phase::Finding { early, .. } => early.push(Input::Command(ticket, command)),
                Phase::Up { .. } => self.command(ticket, command, out),
            },
            Input::Networks(ticket, networks) => match &mut self.phase {
                Phase::Finding { early, .. } => early.push(Input::Networks(ticket, networks)),
                Phase::Up { .. } => self.describe(ticket, networks, out),
            },
            Input::Ended(guest, run, cause) => match &mut self.phase {
                Phase::Finding { early, .. } => early.push(Input::Ended(guest, run, cause)),
                Phase::Up { .. } => self.ended(guest, run, &cause, out),
            },
            Input::Stalled(guest, run, why) => self.stalled(guest, run, why, out),
            Input::Appended(id) => self.appended(id, out),
            Input::AppendFull(id) => self.append_full(id, out),
            Input::Called(id, result) => match self.calls.remove(&id) {
                Some(CallFor::Action(guest)) => self.action_called(guest, result, out),
                Some(CallFor::Network(network)) => self.network_called(network, result, out),
                None => {}
            },
            Input::Observed(id, result) => match self.calls.remove(&id) {
                Some(CallFor::Action(guest)) => self.observed(guest, result, out),
                Some(CallFor::Network(_)) | None => {}
            },
            Input::Found(result) => self.found(result, out),
            Input::Reported(guest, run) => self.reported(guest, run, out),
            Input::Served(generation) => self.serve(generation, out),
            Input::PlacedElsewhere(elsewhere) => self.placement_received(elsewhere, out),
            Input::Tick => self.tick(out),
        }
    }

    /// Pins a later cell generation: commands of earlier generations are refused from here on.
    fn serve(&mut self, generation: Generation, out: &mut Vec<Effect>) {
        if generation > self.state.generation {
            self.state.generation = generation;
            let counters = Entry::Counters { floor: self.state.floor, run: self.state.run, generation };
            self.append(vec![counters], Continuation::Nothing, out);
        }
    }

    fn early_is_full(&self) -> bool {
        match &self.phase {
            Phase::Finding { early, .. } => early.len() >= EARLY_MAX,
            Phase::Up { .. } => false,
        }
    }

    /// The logged state; for compaction and for tests.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The specification of a guest of this node.
    pub fn described(&self, guest: GuestId) -> Option<Arc<GuestSpec>> {
        self.spec(guest)
    }

    /// A snapshot of the state of other nodes, to be saved for the next boot.
    pub fn remote_snapshot(&self) -> RemoteSnapshot {
        self.remote.snapshot()
    }

    /// The other node that has `port` of `network`, as far as this node knows.
    pub fn elsewhere(&self, network: NetworkId, port: PortId) -> Option<String> {
        self.remote.location(network, port).map(|location| location.node.to_string())
    }

    /// Whether nothing is in progress.
    pub fn is_idle(&self) -> bool {
        self.actions.is_empty() && self.appends.is_empty() && self.calls.is_empty() && self.timers.is_empty()
    }

    /// The believed state of every guest on this node.
    pub fn reports(&self) -> Vec<StatusReport> {
        let known = self.state.guests.iter().map(|(id, guest)| self.report_of(*id, guest));
        let unknown_guests = self.unknown_guests.iter().map(|(id, observed)| {
            let (power_state, run) = state_and_run(*observed);
            let (cause, stalled, name) = (String::new(), String::new(), String::new());
            StatusReport { guest: *id, power_state, run, cause, stalled, known: false, name }
        });
        known.chain(unknown_guests).collect()
    }

    /// The believed state of a guest in the log.
    pub(crate) fn report_of(&self, id: GuestId, guest: &Guest) -> StatusReport {
        // A cause belongs to the run that it ended. The next run may already have a number without having started.
        let (run, cause) = match &guest.unreported_end {
            Some((ended, cause)) if !guest.power_state.is_up() => (*ended, cause.clone()),
            Some(_) | None => (guest.run, String::new()),
        };
        let stalled = self.stalled.get(&id).filter(|(of, _)| *of == run && guest.power_state == PowerState::Running);
        let stalled = stalled.map(|(_, why)| why.clone()).unwrap_or_default();
        StatusReport {
            guest: id,
            power_state: guest.power_state,
            run,
            cause,
            stalled,
            known: true,
            name: guest.spec.name.clone(),
        }
    }

    pub(crate) fn append(&mut self, entries: Vec<Entry>, then: Continuation, out: &mut Vec<Effect>) {
        self.next += 1;
        let id = AppendId(self.next);
        self.appends.insert(id, (entries.clone(), then));
        if self.unlogged.is_empty() {
            return out.push(Effect::Append(id, entries));
        }
        let piggybacked = std::mem::take(&mut self.unlogged);
        out.push(Effect::Append(id, piggybacked.iter().cloned().chain(entries).collect()));
        self.piggybacked.insert(id, piggybacked);
    }

    pub(crate) fn call(&mut self, purpose: CallFor, op: Op, out: &mut Vec<Effect>) {
        self.next += 1;
        let id = CallId(self.next);
        self.calls.insert(id, purpose);
        out.push(Effect::Call(id, op));
    }

    pub(crate) fn observe(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        self.next += 1;
        let id = CallId(self.next);
        self.calls.insert(id, CallFor::Action(guest));
        out.push(Effect::Observe(id, guest));
    }

    pub(crate) fn wake(&mut self, when: Mono, timer: Timer, out: &mut Vec<Effect>) {
        let sooner = self.timers.first().is_none_or(|(first, _)| when < *first);
        self.timers.insert((when, timer));
        if sooner {
            out.push(Effect::WakeAt(when));
        }
    }

    fn tick(&mut self, out: &mut Vec<Effect>) {
        while let Some((when, timer)) = self.timers.first().copied() {
            if when > self.now {
                out.push(Effect::WakeAt(when));
                return;
            }
            self.timers.remove(&(when, timer));
            match timer {
                Timer::Action(guest) => self.backoff_elapsed(guest, out),
                Timer::Network(network) => self.network_backoff_elapsed(network, out),
                Timer::Find => out.push(Effect::Find),
            }
        }
    }

    fn appended(&mut self, id: AppendId, out: &mut Vec<Effect>) {
        let Some((entries, then)) = self.appends.remove(&id) else { return };
        self.piggybacked.remove(&id);
        for entry in &entries {
            let touched = self.state.touched(entry);
            self.state.apply(entry);
            self.networks_follow(entry, touched, out);
        }
        match then {
            Continuation::Nothing => {}
            Continuation::Begun(guest) => self.begun(guest, out),
            Continuation::Raised(guest) => self.raised(guest, out),
            Continuation::Undoing(guest) => self.undo(guest, out),
            Continuation::Ended(guest) | Continuation::Resumed(guest) => self.recorded(guest, out),
            Continuation::RunEnded(guest) => self.end_recorded(guest, out),
            Continuation::Answer(tickets, answer) => self.answer(tickets, &answer, out),
            Continuation::Networks(ticket, networks, unknown) => self.networks_logged(ticket, networks, unknown, out),
        }
    }

    fn append_full(&mut self, id: AppendId, out: &mut Vec<Effect>) {
        let Some((entries, then)) = self.appends.remove(&id) else { return };
        self.unlogged.extend(self.piggybacked.remove(&id).unwrap_or_default());
        let full = "the node's disk is full: its log cannot be written";
        match then {
            Continuation::Nothing => {}
            Continuation::Begun(guest) => self.not_begun(guest, full, out),
            // The action stays unfinished; the same append is retried.
            Continuation::Raised(guest)
            | Continuation::Undoing(guest)
            | Continuation::Ended(guest)
            | Continuation::Resumed(guest) => {
                self.not_recorded(guest, entries, then, full, out);
            }
            // It can be reported anyway: after a restart the guest is not found running, which leads to the same
            // report.
            Continuation::RunEnded(guest) => {
                entries.iter().for_each(|entry| self.state.apply(entry));
                self.end_recorded(guest, out);
            }
            Continuation::Answer(tickets, _) => self.answer(tickets, &Err(Refusal::NotNow(full.into())), out),
            Continuation::Networks(ticket, ..) => {
                out.push(Effect::ReplyNetworks(ticket, Err(Refusal::NotNow(full.into()))));
            }
        }
    }

    pub(crate) fn answer(&self, tickets: Vec<Ticket>, answer: &Answer, out: &mut Vec<Effect>) {
        out.extend(tickets.into_iter().map(|ticket| Effect::Reply(ticket, answer.clone())));
    }

    /// Forgets operations below the floor that are not in progress.
    pub(crate) fn forget(&mut self) {
        let Core { state, actions: running, queues, .. } = self;
        state.forget_ended(|operation: OperationId| {
            running.values().any(|running| running.is_of(operation))
                || queues.values().flatten().any(|(command, _)| command.operation == operation)
        });
    }
}

/// Not "nothing happened": the same command may have arrived before a crash.
fn too_early() -> Refusal {
    Refusal::Unknown("the node is still discovering its guests".into())
}

/// The power state and run of an observation.
pub(crate) fn state_and_run(observed: ObservedState) -> (PowerState, Run) {
    match observed {
        ObservedState::Running(run) => (PowerState::Running, run),
        ObservedState::Paused(run) => (PowerState::Paused, run),
        ObservedState::Stopped => (PowerState::Stopped, Run(0)),
    }
}
