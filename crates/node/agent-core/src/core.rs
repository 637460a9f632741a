//! The state machine of one node: its data, and the dispatch of each input.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use driver::{Failure, GuestId, GuestSpec, NetworkId, ObservedState, Op, PortId, Run, failure};
use world::Mono;

use crate::action::rules::Context;
use crate::command::Command;
use crate::effect::{AppendId, CallFor, CallId, Continuation, Effect, Input, Ticket, Timer};
use crate::entry::Entry;
use crate::ids::{Generation, OperationId, Subject, SubjectId};
use crate::nets::{Net, NetworkCall};
use crate::recording::{Decision, RawEvent, Recorder};
use crate::remote::{RemoteCache, RemoteSnapshot};
use crate::restorations::Restorations;
use crate::running::RunningAction;
use crate::state::{Guest, State};
use crate::status::{Answer, PowerState, Refusal, StatusReport, state_and_run};

/// The maximum number of commands queued for one subject.
pub(crate) const QUEUE_MAX: usize = 8;
/// The maximum number of commands queued during initial discovery.
pub(crate) const EARLY_MAX: usize = 1024;
/// The maximum number of callers waiting for one action. A caller that gives up is not visible here, so the oldest are
/// dropped.
pub(crate) const TICKETS_MAX: usize = 64;

/// The removals of load balancers that are retained while a stuck operation holds the floor.
pub(crate) const REMOVALS_MAX: usize = 64;

pub(crate) enum Phase {
    /// The driver is listing its guests; inputs received meanwhile are queued.
    Finding { tries: u32, early: Vec<Input> },
    /// Guests are being restarted after a host boot; the boot is recorded when none is left.
    Up { resuming: BTreeSet<SubjectId> },
}

/// The decision logic of one node.
pub struct Core {
    pub(crate) now: Mono,
    pub(crate) boot: String,
    /// Whether guests that were running are restarted after a host boot.
    pub(crate) resume_after_boot: bool,
    /// Guests that must not be started after the boot; `None`: no coordinator has sent the list yet.
    pub(crate) elsewhere: Option<BTreeSet<SubjectId>>,
    /// Guests whose start waits for that list.
    pub(crate) awaiting_placement: BTreeSet<SubjectId>,
    pub(crate) state: State,
    pub(crate) phase: Phase,
    pub(crate) actions: BTreeMap<SubjectId, RunningAction>,
    pub(crate) queues: BTreeMap<SubjectId, VecDeque<(Command, Vec<Ticket>)>>,
    pub(crate) nets: BTreeMap<NetworkId, Net>,
    pub(crate) remote: RemoteCache,
    pub(crate) restorations: Restorations,
    /// Pending network calls, with the networks that each still waits for.
    pub(crate) network_calls: BTreeMap<Ticket, NetworkCall>,
    pub(crate) unknown_guests: BTreeMap<GuestId, ObservedState>,
    /// Stalled guests, with the reasons. The driver reports them again after each agent start.
    pub(crate) stalled: BTreeMap<GuestId, (Run, Failure)>,
    pub(crate) appends: BTreeMap<AppendId, (Vec<Entry>, Continuation)>,
    /// Refusals that did not fit into the log; they are added to the next append.
    pub(crate) unlogged: Vec<Entry>,
    /// Those that were added to an append in progress.
    piggybacked: BTreeMap<AppendId, Vec<Entry>>,
    pub(crate) calls: BTreeMap<CallId, CallFor>,
    timers: BTreeSet<(Mono, Timer)>,
    next: u64,
    pub(crate) recorder: Recorder,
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
        let remote = if state.boot == boot {
            RemoteCache::default()
        } else {
            RemoteCache::from_snapshot(snapshot, |network| state.described.needs_locations_of(network))
        };
        let mut core = Core {
            now,
            boot: boot.to_owned(),
            resume_after_boot,
            elsewhere: None,
            awaiting_placement: BTreeSet::new(),
            restorations: Restorations::open(&state, boot),
            state,
            phase: Phase::Finding { tries: 0, early: Vec::new() },
            actions: BTreeMap::new(),
            queues: BTreeMap::new(),
            nets: BTreeMap::new(),
            remote,
            network_calls: BTreeMap::new(),
            unknown_guests: BTreeMap::new(),
            stalled: BTreeMap::new(),
            appends: BTreeMap::new(),
            unlogged: Vec::new(),
            piggybacked: BTreeMap::new(),
            calls: BTreeMap::new(),
            timers: BTreeSet::new(),
            next: 0,
            recorder: Recorder::default(),
        };
        core.apply_known_networks(out);
        out.push(Effect::Find);
        core
    }

    /// Whether [`Core::open`] uses a snapshot for this state and boot.
    pub fn needs_snapshot(state: &State, boot: &str) -> bool {
        state.boot != boot
    }

    /// Feeds one input, and appends the resulting effects to `out`.
    pub fn on(&mut self, now: Mono, input: Input, out: &mut Vec<Effect>) {
        self.now = now;
        self.record_input(&input);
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
                Some(CallFor::Action(subject)) => self.action_called(subject, result, out),
                Some(CallFor::Network(network)) => self.network_called(network, result, out),
                None => {}
            },
            Input::Observed(id, result) => match self.calls.remove(&id) {
                Some(CallFor::Action(subject)) => self.observed(subject, result, out),
                Some(CallFor::Network(_)) | None => {}
            },
            Input::Found(result) => self.found(result, out),
            Input::Reported(guest, run) => self.reported(guest, run, out),
            Input::Served(generation) => self.serve(generation, out),
            Input::OperationsEnded(generation, ranges) => self.forget_operations(generation, &ranges),
            Input::PlacedElsewhere(elsewhere) => self.placement_received(elsewhere, out),
            Input::BalancerCurrent(balancer, reported) => self.balancer_is_current(balancer, reported, out),
            Input::Tick => self.tick(out),
        }
        self.finish_recordings();
    }

    /// Pins a later cell generation: commands of earlier generations are refused from here on.
    fn serve(&mut self, generation: Generation, out: &mut Vec<Effect>) {
        if generation > self.state.generation {
            self.state.generation = generation;
            self.append(vec![self.state.counters_entry()], Continuation::Nothing, out);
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
        self.state.guests.get(&guest).map(|guest| Arc::clone(&guest.spec))
    }

    /// The operation whose action is running on `subject`.
    pub fn running_operation(&self, subject: SubjectId) -> Option<OperationId> {
        self.actions.get(&subject)?.step().map(|(operation, _)| operation)
    }

    /// The state of `subject`, as the rules of an action see it.
    pub(crate) fn context(&self, subject: Subject) -> Context<'_> {
        Context {
            subject,
            spec: self.state.guest(subject.id()).map(|guest| &guest.spec),
            power_state: self.state.power_state(subject.id()),
            is_unknown_guest: subject.guest().is_some_and(|guest| self.unknown_guests.contains_key(&guest)),
            balancer: subject.balancer().and_then(|id| self.state.balancers.placed.get(&id)),
            removed_balancer: subject.balancer().and_then(|id| self.state.balancers.removed.get(&id).copied()),
        }
    }

    /// A snapshot of the state of other nodes, to be saved for the next boot.
    pub fn remote_snapshot(&self) -> RemoteSnapshot {
        self.remote.snapshot()
    }

    /// An estimate of the saved size of that snapshot.
    pub fn remote_snapshot_bytes(&self) -> usize {
        self.remote.snapshot_bytes()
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

            StatusReport {
                guest: *id,
                power_state,
                run,
                cause: Failure::default(),
                stalled: Failure::default(),
                watchdog_reset: None,
                known: false,
                name: String::new(),
            }
        });
        known.chain(unknown_guests).collect()
    }

    /// The believed state of a guest in the log.
    pub(crate) fn report_of(&self, id: GuestId, guest: &Guest) -> StatusReport {
        // A cause belongs to the run that it ended. The next run may already have a number without having started.
        let (run, cause) = match &guest.unreported_end {
            Some((ended, cause)) if !guest.power_state.is_up() => (*ended, cause.clone()),
            Some(_) | None => (guest.run, Failure::default()),
        };
        let stalled = self.stalled.get(&id).filter(|(of, _)| *of == run && guest.power_state == PowerState::Running);
        let stalled = stalled.map(|(_, why)| why.clone()).unwrap_or_default();
        StatusReport {
            guest: id,
            power_state: guest.power_state,
            run,
            cause,
            stalled,
            watchdog_reset: None,
            known: true,
            name: guest.spec.name.clone(),
        }
    }

    pub(crate) fn append(&mut self, entries: Vec<Entry>, then: Continuation, out: &mut Vec<Effect>) {
        self.next += 1;
        let id = AppendId(self.next);
        self.record_append(&entries, &then);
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
        let subject = if let CallFor::Action(subject) = purpose { Some(subject) } else { None };
        if let Some(subject) = subject {
            self.record_decision(subject, Decision::Call(op.clone()));
        }
        out.push(Effect::Call(id, subject, op));
    }

    pub(crate) fn observe(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        self.next += 1;
        let id = CallId(self.next);
        self.calls.insert(id, CallFor::Action(guest.into()));
        self.record_decision(guest.into(), Decision::Observe);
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
                Timer::Action(subject) => {
                    self.record_event(subject, RawEvent::BackoffElapsed);
                    self.backoff_elapsed(subject, out);
                }
                Timer::Network(network) => self.network_backoff_elapsed(network, out),
                Timer::Balancer(balancer) => self.restoration_timer_elapsed(balancer, out),
                Timer::Find => out.push(Effect::Find),
            }
        }
    }

    fn appended(&mut self, id: AppendId, out: &mut Vec<Effect>) {
        let Some((entries, then)) = self.appends.remove(&id) else { return };
        self.piggybacked.remove(&id);
        let mut all_touched = BTreeSet::<NetworkId>::new();
        for entry in &entries {
            let touched = self.state.touched(entry);
            all_touched.extend(&touched);
            self.state.apply(entry);
            self.networks_follow(entry, touched, out);
            self.balancers_follow(entry, out);
        }
        self.state.described.forget_left_routers();
        for network in all_touched {
            self.collect_if_unused(network, out);
        }
        match then {
            Continuation::Nothing => {}
            Continuation::Begun(subject) => self.begun(subject, out),
            Continuation::Raised(subject) => self.raised(subject, out),
            Continuation::Undoing(subject) => self.undo(subject, out),
            Continuation::Ended(subject) | Continuation::Resumed(subject) => self.recorded(subject, out),
            Continuation::RunEnded(guest) => self.report_end(guest, out),
            Continuation::Answer(tickets, answer) => self.answer(tickets, &answer, out),
            Continuation::Networks(ticket, networks, skipped) => self.networks_logged(ticket, networks, skipped, out),
        }
    }

    fn append_full(&mut self, id: AppendId, out: &mut Vec<Effect>) {
        let Some((entries, then)) = self.appends.remove(&id) else { return };
        self.unlogged.extend(self.piggybacked.remove(&id).unwrap_or_default());
        let full = &failure!(NoSpace, "the node's disk is full: its log cannot be written");
        match then {
            Continuation::Nothing => {}
            Continuation::Begun(subject) => self.not_begun(subject, full, out),
            // The action stays unfinished; the same append is retried.
            Continuation::Raised(subject)
            | Continuation::Undoing(subject)
            | Continuation::Ended(subject)
            | Continuation::Resumed(subject) => {
                self.not_recorded(subject, entries, then, full, out);
            }
            // It can be reported anyway: after a restart the guest is not found running, which leads to the same
            // report.
            Continuation::RunEnded(guest) => {
                entries.iter().for_each(|entry| self.state.apply(entry));
                self.report_end(guest, out);
            }
            Continuation::Answer(tickets, _) => self.answer(tickets, &Err(Refusal::NotNow(full.clone())), out),
            Continuation::Networks(ticket, ..) => {
                out.push(Effect::ReplyNetworks(ticket, Err(Refusal::NotNow(full.clone()))));
            }
        }
    }

    pub(crate) fn answer(&mut self, tickets: Vec<Ticket>, answer: &Answer, out: &mut Vec<Effect>) {
        tickets.into_iter().for_each(|ticket| self.reply(ticket, answer.clone(), out));
    }

    pub(crate) fn reply(&mut self, ticket: Ticket, answer: Answer, out: &mut Vec<Effect>) {
        self.record_reply(ticket, &answer);
        out.push(Effect::Reply(ticket, answer));
    }

    fn forget_operations(&mut self, generation: Generation, ranges: &[Range<u64>]) {
        // During discovery, unfinished actions do not count as running yet. Later commands repeat the ranges.
        let is_usable = matches!(self.phase, Phase::Up { .. }) && generation >= self.state.generation;
        if !is_usable || !self.state.watermarks.add_ended(ranges) {
            return;
        }
        // A stuck operation may concern any load balancer, so removals are limited by number instead.
        let mut removals: Vec<u64> = self.state.balancers.removed.values().map(|ended| ended.revision).collect();
        removals.sort_unstable();
        if let Some(newest_surplus) = removals.iter().rev().nth(REMOVALS_MAX) {
            let removals_floor = &mut self.state.watermarks.removals_floor;
            *removals_floor = newest_surplus.saturating_add(1).max(*removals_floor);
        }
        self.forget();
    }

    /// Forgets ended operations and old removals of load balancers that are not in progress.
    pub(crate) fn forget(&mut self) {
        let Core { state, actions: running, queues, .. } = self;
        state.forget_ended(|operation: OperationId| {
            running.values().any(|running| running.step().is_some_and(|(of, _)| of == operation))
                || queues.values().flatten().any(|(command, _)| command.operation == operation)
        });
        let floor = state.floor.max(state.watermarks.removals_floor);
        state
            .balancers
            .removed
            .retain(|id, ended| ended.revision >= floor || running.contains_key(&SubjectId::from(*id)));
    }
}

/// Not "nothing happened": the same command may have arrived before a crash.
fn too_early() -> Refusal {
    Refusal::Unknown("the node is still discovering its guests".into())
}
