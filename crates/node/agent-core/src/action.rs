//! Actions on guests: entering their stages, handling failures, and ending them. [`RunningAction`] defines the stage
//! order.
//!
//! Removals and undo are retried forever with backoff; everything else is retried a few times.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, GuestSpec, NetworkId, Nic, ObservedState};
use planted::Bug;

use crate::command::{Action, Outcome, PowerState, Refusal};
use crate::core::{CallFor, Continuation, Core, Effect, Op, Phase, Timer, state_and_run};
use crate::entry::Entry;
use crate::nets::Waiter;
use crate::running::{Stage, Trigger};

/// Attempts of a stage with transient failures before it counts as failed.
pub(crate) const TRIES_MAX: u32 = 3;
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The backoff after the `tries`-th failure.
pub(crate) fn backoff(tries: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(BACKOFF_MAX)
}

impl Core {
    /// The start of the action on `guest` is durable in the log.
    pub(crate) fn begun(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        // Detaching a volume from a guest that the log does not know does not make the guest known.
        if self.actions.get(&guest).is_some_and(|running| running.removes() || running.builds().is_some()) {
            self.unknown_guests.remove(&guest);
        }
        if planted::is(Bug::AnswersWhenBegun)
            && let Some(running) = self.actions.get_mut(&guest)
        {
            let logged_state = self.state.guests.get(&guest).map_or(PowerState::Absent, |guest| guest.power_state);
            let (tickets, answer) = (std::mem::take(&mut running.tickets), running.outcome(logged_state).answer());
            self.answer(tickets, &answer, out);
        }
        self.advance(guest, out);
    }

    /// The number of the run that the action starts is durable in the log.
    pub(crate) fn raised(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        match &self.phase {
            Phase::Up { resuming } if resuming.contains(&guest) => self.resume(guest, out),
            Phase::Up { .. } | Phase::Finding { .. } => self.advance(guest, out),
        }
    }

    /// The log was too full to record the start. Nothing has happened, and a duplicate of the command that arrives
    /// after space is freed must not run either. So the refusal is remembered, and logged with the next append. An
    /// action that insists is retried under the same step number, and is never refused permanently.
    pub(crate) fn not_begun(&mut self, guest: GuestId, full: &str, out: &mut Vec<Effect>) {
        if let Some(running) = self.actions.remove(&guest) {
            if let Trigger::Command(begun) = &running.cause
                && !begun.action.insists()
            {
                let (operation, created, epoch, step) = (begun.operation, begun.created, begun.epoch, begun.step);
                let left = self.state.guests.get(&guest).map_or(PowerState::Absent, |guest| guest.power_state);
                let refused = Outcome::Refused { reason: full.into(), left };
                let ended = Entry::Operation { operation, created, epoch, step, ended: vec![(step, refused)] };
                self.state.apply(&ended);
                self.unlogged.push(ended);
            }
            self.answer(running.tickets, &Err(Refusal::No(full.into())), out);
        }
        self.next_command(guest, out);
    }

    /// The log was too full to record something that has happened or must happen; the append is retried.
    pub(crate) fn not_recorded(
        &mut self,
        guest: GuestId,
        entries: Vec<Entry>,
        then: Continuation,
        full: &str,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        running.pending_append = Some((entries, then));
        running.tries += 1;
        let when = self.now + backoff(running.tries);
        let tickets = std::mem::take(&mut running.tickets);
        self.answer(tickets, &Err(Refusal::Unknown(full.into())), out);
        self.wake(when, Timer::Action(guest), out);
    }

    pub(crate) fn advance(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let next = running.next_stage();
        self.enter(guest, next, out);
    }

    pub(crate) fn enter(&mut self, guest: GuestId, stage: Stage, out: &mut Vec<Effect>) {
        let removal_waits = self.removal_waits(guest);
        let Some(running) = self.actions.get_mut(&guest) else { return };
        if running.stage != stage {
            running.tries = 0;
        }
        running.stage = stage;
        running.in_backoff = false;
        let (run, undoing) = (running.run(), running.undoing.is_some());
        if removal_waits && !running.removes() && stage != Stage::Recording {
            return self.abandon(guest, out);
        }
        let op = match stage {
            Stage::Logging => return,
            Stage::Recording => return self.finish(guest, out),
            Stage::Networks => return self.await_own_networks(guest, out),
            Stage::RemoveNetworks => return self.remove_unused_networks(guest, out),
            Stage::Observe => return self.observe(guest, out),
            Stage::Detach => return self.detach_volume(guest, out),
            Stage::Erase => return self.erase_next(guest, out),
            Stage::DetachNic => return self.detach_nic(guest, out),
            Stage::Halt => Some(Op::Stop(guest, if undoing { None } else { running.grace() })),
            Stage::Prepare => self.spec(guest).map(Op::Prepare),
            Stage::Run => self.spec(guest).map(|spec| Op::Run(spec, run)),
            Stage::Pause => Some(Op::Pause(guest, running.pauses())),
            Stage::Suspend => Some(Op::Suspend(guest)),
            Stage::Reconfigure => self.reconfigure_op(guest),
            Stage::Migrate => self.migration_op(guest),
            Stage::Snapshot => running.image().map(|image| Op::Snapshot(guest, image)),
            Stage::Attach => self.attach_op(guest),
            Stage::Grow => self.grow_op(guest),
            Stage::Copy => self.copy_op(guest),
            Stage::Export => self.export_op(guest),
            Stage::Plug => self.plug_op(guest),
            Stage::Absent => Some(Op::Absent(guest)),
        };
        match op {
            Some(op) => self.call(CallFor::Action(guest), op, out),
            None => self.action_called(guest, Err(DriverError::Refused("this node has no such guest".into())), out),
        }
    }

    pub(crate) fn spec(&self, guest: GuestId) -> Option<Arc<GuestSpec>> {
        self.state.guests.get(&guest).map(|guest| Arc::clone(&guest.spec))
    }

    /// A stage has finished.
    pub(crate) fn action_called(&mut self, guest: GuestId, result: Result<(), DriverError>, out: &mut Vec<Effect>) {
        let error = match result {
            Ok(()) if self.has_erased(guest) => return self.enter(guest, Stage::Erase, out),
            Ok(()) => return self.advance(guest, out),
            Err(error) => error,
        };
        let Some(running) = self.actions.get_mut(&guest) else { return };
        running.tries += 1;
        let reason = error.to_string();
        // Networks are removed last: their users are already gone.
        let retries_forever = running.insists() || running.undoing.is_some() || running.stage == Stage::RemoveNetworks;
        let is_transient = match error {
            DriverError::Failed(_) => running.tries < TRIES_MAX,
            DriverError::Refused(_) => false,
        };
        if !retries_forever && !is_transient {
            return self.give_up(guest, reason, out);
        }
        let tickets = if running.tries >= TRIES_MAX { std::mem::take(&mut running.tickets) } else { Vec::new() };
        let message = match &running.undoing {
            Some(first) => format!("{first}; and it could not be undone yet: {reason}"),
            None if matches!(running.action(), Some(Action::Migrate(_))) => {
                format!("the migration cannot continue yet: {reason}")
            }
            None => format!("it could not be removed yet: {reason}"),
        };
        running.in_backoff = true;
        let when = self.now + backoff(running.tries);
        self.answer(tickets, &Err(Refusal::Unknown(message)), out);
        if self.removal_waits(guest) && self.actions.get(&guest).is_some_and(|running| !running.removes()) {
            return self.abandon(guest, out);
        }
        self.wake(when, Timer::Action(guest), out);
    }

    /// The action has failed permanently, and is undone.
    pub(crate) fn give_up(&mut self, guest: GuestId, reason: String, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        running.undoing = Some(reason.clone());
        if !running.logs_undo() {
            return self.undo(guest, out);
        }
        running.stage = Stage::Logging;
        self.append(vec![Entry::Undoing { guest, reason }], Continuation::Undoing(guest), out);
    }

    /// Starts the undo, or continues one that an earlier process started.
    pub(crate) fn undo(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let undo = running.undo();
        self.enter(guest, undo, out);
    }

    /// Handles the observed state of a guest whose action failed: the failed call may have taken effect anyway.
    pub(crate) fn observed(
        &mut self,
        guest: GuestId,
        result: Result<Option<ObservedState>, DriverError>,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        match result {
            Ok(observed) => {
                running.observed = Some(observed.map_or(PowerState::Stopped, |observed| state_and_run(observed).0));
                self.advance(guest, out);
            }
            Err(error) => self.action_called(guest, Err(error), out),
        }
    }

    /// The backoff after a failure has elapsed.
    pub(crate) fn backoff_elapsed(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        if let Some((mut entries, then)) = running.pending_append.take() {
            for entry in &mut entries {
                if let Entry::Ended { networks_gone, .. } = entry {
                    // Another guest may have joined one of them meanwhile.
                    *networks_gone = self.gone_networks(std::mem::take(networks_gone));
                }
            }
            return self.append(entries, then, out);
        }
        if running.in_backoff {
            let stage = running.stage;
            self.enter(guest, stage, out);
        }
    }

    /// A removal is queued for `guest`: an action in backoff yields at once, any other at its next stage boundary.
    pub(crate) fn yield_to_removal(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        if self.actions.get(&guest).is_some_and(|running| running.in_backoff && !running.removes()) {
            self.abandon(guest, out);
        }
    }

    fn removal_waits(&self, guest: GuestId) -> bool {
        self.queues.get(&guest).is_some_and(|queue| queue.iter().any(|(command, _)| command.action.removes()))
    }

    fn abandon(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        // Clear the undo: an abandoned action is not undone, and its guest is still on its networks.
        let reason = match running.undoing.take() {
            Some(reason) => format!("{reason}; the guest is being removed"),
            None => "given up, because the guest is to be removed".to_owned(),
        };
        self.record(guest, Outcome::Abandoned { reason }, Vec::new(), out);
    }

    fn finish(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let logged_state = self.state.guests.get(&guest).map_or(PowerState::Absent, |guest| guest.power_state);
        let outcome = running.outcome(logged_state);
        let leaves = running.leaves() || running.leaving_nic().is_some();
        let gone = if leaves { self.orphaned_networks(guest) } else { Vec::new() };
        let gone = self.gone_networks(gone);
        self.record(guest, outcome, gone, out);
    }

    fn record(&mut self, guest: GuestId, outcome: Outcome, gone: Vec<NetworkId>, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&guest) else { return };
        running.stage = Stage::Recording;
        running.in_backoff = false;
        running.tries = 0;
        match &running.cause {
            Trigger::Command(begun) => {
                let (operation, step) = (begun.operation, begun.step);
                let ended = Entry::Ended { operation, step, guest, outcome, networks_gone: gone };
                self.append(vec![ended], Continuation::Ended(guest), out);
            }
            Trigger::Boot { run } => {
                let run = *run;
                let entries = match outcome {
                    // The log already has it as running under this number.
                    Outcome::Done(_) => Vec::new(),
                    Outcome::Refused { reason: cause, .. } | Outcome::Abandoned { reason: cause } => {
                        vec![Entry::RunEnded { guest, run, cause }]
                    }
                };
                self.append(entries, Continuation::Resumed(guest), out);
            }
        }
    }

    /// The outcome of the action on `guest` is durable in the log.
    pub(crate) fn recorded(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.remove(&guest) else { return };
        match &running.cause {
            Trigger::Command(begun) => {
                let ended =
                    self.state.operations.get(&begun.operation).and_then(|operation| operation.ended.get(&begun.step));
                if let Some(outcome) = ended.cloned() {
                    self.answer(running.tickets, &outcome.answer(), out);
                }
                if begun.created < self.state.floor {
                    self.forget();
                }
                self.hand_over(guest, out);
            }
            Trigger::Boot { .. } => {}
        }
        self.report_end(guest, out);
        self.resumed(guest, out);
        if let Some((run, cause)) = running.pending_end {
            self.ended(guest, run, &cause, out);
        }
        self.next_command(guest, out);
    }

    /// Waits until the networks of `guest` are in their desired state.
    fn await_own_networks(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let known = self.state.guests.get(&guest);
        let nics = known.map(|guest| guest.spec.nics.as_slice()).unwrap_or_default();
        let wanted = nics.iter().filter(|nic| self.state.described.networks.contains_key(&nic.network));
        let wanted: Vec<_> = wanted.map(|nic| (nic.network, self.version_of(nic.network))).collect();
        let Some(running) = self.actions.get_mut(&guest) else { return };
        for (network, version) in wanted {
            running.needs.entry(network).or_insert(version);
        }
        let mut pending: Vec<_> = running.needs.iter().map(|(network, version)| (*network, *version)).collect();
        pending.retain(|(network, version)| !self.is_applied(*network, *version));
        if pending.is_empty() {
            return self.advance(guest, out);
        }
        for (network, _) in pending {
            self.await_network(network, Waiter::Action(guest), out);
        }
    }

    /// Whether a NIC, other than those being removed, is on `network` or about to be.
    pub(crate) fn is_used(&self, network: NetworkId) -> bool {
        let leaves = |guest: &GuestId, nic: &Nic| {
            self.actions.get(guest).is_some_and(|running| {
                matches!(running.stage, Stage::RemoveNetworks | Stage::Recording) && running.releases(nic)
            })
        };
        let mut all_nics =
            self.state.guests.iter().flat_map(|(id, guest)| guest.spec.nics.iter().map(move |nic| (id, nic)));
        all_nics.any(|(id, nic)| nic.network == network && !leaves(id, nic))
            || self.actions.values().any(|running| running.stage == Stage::Logging && running.joins(network))
    }

    /// Networks that may be left without a guest when the action on `guest` ends. A guest may have joined more networks
    /// than the remove command lists.
    fn orphaned_networks(&self, guest: GuestId) -> Vec<NetworkId> {
        let Some(running) = self.actions.get(&guest) else { return Vec::new() };
        let had = self.state.guests.get(&guest).filter(|_| running.leaves());
        let had = had.into_iter().flat_map(|known| &known.spec.nics).map(|nic| nic.network);
        let all: BTreeSet<NetworkId> = running.released_networks().into_iter().chain(had).collect();
        all.into_iter().collect()
    }

    fn remove_unused_networks(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let mut pending = self.orphaned_networks(guest);
        pending.retain(|network| !self.is_used(*network) && !self.is_gone(*network));
        if pending.is_empty() {
            return self.advance(guest, out);
        }
        for network in pending {
            self.remove_network(network, Waiter::Action(guest), out);
        }
    }

    /// A network that the action waits for has changed.
    pub(crate) fn networks_changed(&mut self, guest: GuestId, result: Result<(), DriverError>, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        match (running.stage, running.in_backoff) {
            (Stage::Networks | Stage::RemoveNetworks, false) => match result {
                Ok(()) => {
                    let stage = running.stage;
                    self.enter(guest, stage, out);
                }
                Err(error) => self.action_called(guest, Err(error), out),
            },
            (Stage::Networks | Stage::RemoveNetworks, true)
            | (
                Stage::Logging
                | Stage::Halt
                | Stage::Prepare
                | Stage::Run
                | Stage::Pause
                | Stage::Suspend
                | Stage::Reconfigure
                | Stage::Migrate
                | Stage::Observe
                | Stage::Snapshot
                | Stage::Attach
                | Stage::Detach
                | Stage::Grow
                | Stage::Copy
                | Stage::Export
                | Stage::Plug
                | Stage::DetachNic
                | Stage::Absent
                | Stage::Erase
                | Stage::Recording,
                _,
            ) => {}
        }
    }

    /// A guest stopped by a host boot has been restarted, or will not be.
    fn resumed(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        if let Phase::Up { resuming } = &mut self.phase
            && resuming.remove(&guest)
        {
            self.boot_is_over(out);
        }
    }
}
