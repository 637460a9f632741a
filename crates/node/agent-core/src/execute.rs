//! Execution of actions: entering their stages, handling failures, and ending them.
//!
//! Removals and undo are retried forever with backoff; everything else is retried a few times.

use std::collections::BTreeSet;

use driver::{DriverError, Failure, GuestId, NetworkId, Nic, ObservedState, Op};
use planted::Bug;

use crate::action::Action;
use crate::action::rules::Stage;
use crate::core::{Core, Phase};
use crate::effect::{CallFor, Continuation, Effect, Timer};
use crate::entry::Entry;
use crate::ids::{Subject, SubjectId};
use crate::nets::Waiter;
use crate::running::{Trigger, backoff};
use crate::status::{Outcome, PowerState, Refusal, state_and_run};

/// Attempts of a stage with transient failures before it counts as failed.
pub(crate) const TRIES_MAX: u32 = 3;

impl Core {
    /// The start of the action on `subject` is durable in the log.
    pub(crate) fn begun(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        // Detaching a volume from a guest that the log does not know does not make the guest known.
        if let Some(running) = self.actions.get(&subject)
            && let Subject::Guest(guest) = running.subject
            && (running.plan.removes || running.action.builds().is_some())
        {
            self.unknown_guests.remove(&guest);
        }
        if let Some(running) = self.actions.get(&subject)
            && let Subject::Balancer(balancer) = running.subject
        {
            let removes = running.plan.removes;
            self.balancer_action_begun(balancer, removes, out);
        }
        if planted::is(Bug::AnswersWhenBegun)
            && let Some(running) = self.actions.get_mut(&subject)
        {
            let logged_state = self.state.power_state(subject);
            let (tickets, answer) = (std::mem::take(&mut running.tickets), running.outcome(logged_state).answer());
            self.answer(tickets, &answer, out);
        }
        self.advance(subject, out);
    }

    /// The number of the run that the action starts is durable in the log.
    pub(crate) fn raised(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        match &self.phase {
            Phase::Up { resuming } if resuming.contains(&subject) => self.resume(subject, out),
            Phase::Up { .. } | Phase::Finding { .. } => self.advance(subject, out),
        }
    }

    /// The log was too full to record the start. Nothing has happened, and a duplicate of the command that arrives
    /// after space is freed must not run either. So the refusal is remembered, and logged with the next append. An
    /// action that insists is retried under the same step number, and is never refused permanently.
    pub(crate) fn not_begun(&mut self, subject: SubjectId, full: &Failure, out: &mut Vec<Effect>) {
        if let Some(running) = self.actions.remove(&subject) {
            if let Trigger::Command { operation, created, epoch, step } = running.trigger
                && !running.plan.insists
            {
                let left = self.state.power_state(subject);
                let refused = Outcome::Refused { reason: full.clone(), left };
                let ended = Entry::Operation { operation, created, epoch, step, ended: vec![(step, refused)] };
                self.state.apply(&ended);
                self.unlogged.push(ended);
            }
            self.answer(running.tickets, &Err(Refusal::No(full.clone())), out);
        }
        self.next_command(subject, out);
    }

    /// The log was too full to record something that has happened or must happen; the append is retried.
    pub(crate) fn not_recorded(
        &mut self,
        subject: SubjectId,
        entries: Vec<Entry>,
        then: Continuation,
        full: &Failure,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        running.pending_append = Some((entries, then));
        running.tries += 1;
        let when = self.now + backoff(running.tries);
        let tickets = std::mem::take(&mut running.tickets);
        self.answer(tickets, &Err(Refusal::Unknown(full.clone())), out);
        self.wake(when, Timer::Action(subject), out);
    }

    pub(crate) fn advance(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&subject) else { return };
        let next = running.next_stage();
        self.enter(subject, next, out);
    }

    pub(crate) fn enter(&mut self, subject: SubjectId, stage: Stage, out: &mut Vec<Effect>) {
        let removal_waits = self.removal_waits(subject);
        let Some(running) = self.actions.get_mut(&subject) else { return };
        if running.stage != stage {
            running.tries = 0;
        }
        running.stage = stage;
        running.in_backoff = false;
        if removal_waits && !running.plan.removes && stage != Stage::Recording {
            return self.abandon(subject, out);
        }
        let running = &self.actions[&subject];
        let (context, rules, undoing) =
            (self.context(running.subject), running.action.rules(), running.undoing.is_some());
        let op = match stage {
            Stage::Logging => return,
            Stage::Recording => return self.finish(subject, out),
            Stage::Networks => return self.await_own_networks(subject, out),
            Stage::RemoveNetworks => return self.remove_unused_networks(subject, out),
            Stage::Observe => match context.guest() {
                Ok(guest) => return self.observe(guest, out),
                Err(error) => Err(error),
            },
            Stage::Halt => context.guest().map(|guest| Some(Op::Stop(guest, running.plan.grace.filter(|_| !undoing)))),
            Stage::Prepare => context.spec().map(|spec| Some(Op::Prepare(spec, running.plan.missing_disks))),
            Stage::Run => context.spec().map(|spec| Some(Op::Run(spec, running.run))),
            Stage::Apply => rules.call(&context, undoing),
            Stage::Erase => {
                Ok(BTreeSet::from_iter(rules.erased_volumes(&context)).into_iter().nth(running.erased).map(Op::Erase))
            }
        };
        match op {
            Ok(Some(op)) => self.call(CallFor::Action(subject), op, out),
            Ok(None) => self.advance(subject, out),
            Err(error) => self.action_called(subject, Err(error), out),
        }
    }

    /// A stage has finished.
    pub(crate) fn action_called(&mut self, subject: SubjectId, result: Result<(), DriverError>, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        let error = match result {
            // There may be more volumes to delete.
            Ok(()) if running.stage == Stage::Erase => {
                (running.erased, running.tries) = (running.erased + 1, 0);
                return self.enter(subject, Stage::Erase, out);
            }
            Ok(()) => return self.advance(subject, out),
            Err(error) => error,
        };
        running.tries += 1;
        let reason = error.failure().clone();
        // Networks are removed last: their users are already gone.
        let retries_forever =
            running.plan.insists || running.undoing.is_some() || running.stage == Stage::RemoveNetworks;
        let is_transient = match error {
            DriverError::Failed(_) if running.plan.persists => true,
            DriverError::Failed(_) => running.tries < TRIES_MAX,
            DriverError::Refused(_) => false,
        };
        if !retries_forever && !is_transient {
            return self.give_up(subject, reason, out);
        }
        let tickets = if running.tries >= TRIES_MAX { std::mem::take(&mut running.tickets) } else { Vec::new() };
        let message = match &running.undoing {
            Some(first) => format!("{first}; and it could not be undone yet: {reason}"),
            None if matches!(running.action, Action::Migration(_)) => {
                format!("the migration cannot continue yet: {reason}")
            }
            None if running.plan.resumes => format!("it was interrupted, and resumes: {reason}"),
            None => format!("it could not be removed yet: {reason}"),
        };
        // The first failure is the one that the tenant's request ran into.
        let message = running.undoing.as_ref().unwrap_or(&reason).reworded(message);
        running.in_backoff = true;
        let when = self.now + backoff(running.tries);
        self.answer(tickets, &Err(Refusal::Unknown(message)), out);
        if self.removal_waits(subject) && self.actions.get(&subject).is_some_and(|running| !running.plan.removes) {
            return self.abandon(subject, out);
        }
        self.wake(when, Timer::Action(subject), out);
    }

    /// The action has failed permanently, and is undone.
    pub(crate) fn give_up(&mut self, subject: SubjectId, reason: Failure, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        running.undoing = Some(reason.clone());
        if !running.logs_undo() {
            return self.undo(subject, out);
        }
        running.stage = Stage::Logging;
        self.append(vec![Entry::Undoing { subject, reason }], Continuation::Undoing(subject), out);
    }

    /// Starts the undo, or continues one that an earlier process started.
    pub(crate) fn undo(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&subject) else { return };
        let undo = running.undo();
        self.enter(subject, undo, out);
    }

    /// Handles the observed state of a guest whose action failed: the failed call may have taken effect anyway.
    pub(crate) fn observed(
        &mut self,
        subject: SubjectId,
        result: Result<Option<ObservedState>, DriverError>,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        match result {
            Ok(observed) => {
                running.observed = Some(observed.map_or(PowerState::Stopped, |observed| state_and_run(observed).0));
                self.advance(subject, out);
            }
            Err(error) => self.action_called(subject, Err(error), out),
        }
    }

    /// The backoff after a failure has elapsed.
    pub(crate) fn backoff_elapsed(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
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
            self.enter(subject, stage, out);
        }
    }

    /// A removal is queued for `subject`: an action in backoff yields at once, any other at its next stage boundary.
    pub(crate) fn yield_to_removal(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        if self.actions.get(&subject).is_some_and(|running| running.in_backoff && !running.plan.removes) {
            self.abandon(subject, out);
        }
    }

    fn removal_waits(&self, subject: SubjectId) -> bool {
        self.queues
            .get(&subject)
            .is_some_and(|queue| queue.iter().any(|(command, _)| command.action.rules().plan().removes))
    }

    fn abandon(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        // Clear the undo: an abandoned action is not undone, and its guest is still on its networks.
        let noun = running.subject.noun();
        let reason = match running.undoing.take() {
            Some(reason) => reason.reworded(format!("{reason}; the {noun} is being removed")),
            None => format!("given up, because the {noun} is to be removed").into(),
        };
        self.record(subject, Outcome::Abandoned { reason }, Vec::new(), out);
    }

    fn finish(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&subject) else { return };
        let logged_state = self.state.power_state(subject);
        let outcome = running.outcome(logged_state);
        let leaves = running.leaves() || running.leaving_nic().is_some() || running.subject.balancer().is_some();
        let gone = if leaves { self.orphaned_networks(subject) } else { Vec::new() };
        let gone = self.gone_networks(gone);
        self.record(subject, outcome, gone, out);
    }

    pub(crate) fn record(&mut self, subject: SubjectId, outcome: Outcome, gone: Vec<NetworkId>, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get_mut(&subject) else { return };
        running.stage = Stage::Recording;
        running.in_backoff = false;
        running.tries = 0;
        let (trigger, run) = (running.trigger, running.run);
        if let Some(balancer) = running.subject.balancer() {
            self.balancer_action_ended(balancer, &outcome, trigger == Trigger::Restoration);
        }
        match trigger {
            Trigger::Restoration => self.recorded(subject, out),
            Trigger::Command { operation, step, .. } => {
                let ended = Entry::Ended { operation, step, subject, outcome, networks_gone: gone };
                self.append(vec![ended], Continuation::Ended(subject), out);
            }
            Trigger::Boot(guest) => {
                let entries = match outcome {
                    // The log already has it as running under this number.
                    Outcome::Done(_) => Vec::new(),
                    Outcome::Refused { reason: cause, .. } | Outcome::Abandoned { reason: cause } => {
                        vec![Entry::RunEnded { guest, run, cause }]
                    }
                };
                self.append(entries, Continuation::Resumed(subject), out);
            }
        }
    }

    /// The outcome of the action on `subject` is durable in the log.
    pub(crate) fn recorded(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.remove(&subject) else { return };
        let guest = self.state.guest(subject).map(|guest| guest.spec.id);
        if let Trigger::Command { operation, created, step, .. } = running.trigger {
            let ended = self.state.operations.get(&operation).and_then(|operation| operation.ended.get(&step));
            if let Some(answer) = ended.map(Outcome::answer) {
                self.answer(running.tickets, &answer, out);
            }
            if self.state.has_ended(created) {
                self.forget();
            }
            if let Some(guest) = guest {
                self.hand_over(guest, out);
            }
        }
        if let Some(guest) = guest {
            self.report_end(guest, out);
        }
        if running.subject.balancer().is_some() {
            out.push(Effect::BalancersChanged);
        }
        self.resumed(subject, out);
        if let Some((guest, run, cause)) = running.pending_end {
            self.ended(guest, run, &cause, out);
        }
        self.next_command(subject, out);
    }

    /// Waits until the networks of `subject` are in their desired state.
    fn await_own_networks(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let known = self.state.guest(subject);
        let of_balancer = || self.actions.get(&subject).filter(|running| running.subject.balancer().is_some());
        let nics = known.map(|guest| guest.spec.nics.as_slice());
        let nics = nics.or_else(|| of_balancer().map(|running| running.action.rules().new_nics())).unwrap_or_default();
        let described = &self.state.described;
        let wanted = nics.iter().flat_map(|nic| described.networks_of(nic));
        let wanted = wanted.filter(|network| described.networks.contains_key(network));
        let wanted: Vec<_> = wanted.map(|network| (network, self.version_of(network))).collect();
        let Some(running) = self.actions.get_mut(&subject) else { return };
        for (network, version) in wanted {
            running.needs.entry(network).or_insert(version);
        }
        let mut pending: Vec<_> = running.needs.iter().map(|(network, version)| (*network, *version)).collect();
        pending.retain(|(network, version)| !self.is_applied(*network, *version));
        let pending = self.recorded_networks(subject, pending.into_iter().map(|(network, _)| network).collect());
        if pending.is_empty() {
            return self.advance(subject, out);
        }
        for network in pending {
            self.await_network(network, Waiter::Action(subject), out);
        }
    }

    /// Whether a subport, or a NIC other than those being removed, is on `network` or about to be.
    pub(crate) fn is_used(&self, network: NetworkId) -> bool {
        let leaves = |guest: &GuestId, nic: &Nic| {
            self.actions.get(&SubjectId::from(*guest)).is_some_and(|running| {
                matches!(running.stage, Stage::RemoveNetworks | Stage::Recording) && running.releases(nic)
            })
        };
        let mut users = self.state.users_of(*network.as_uuid());
        users.any(|(id, guest)| guest.spec.nics.iter().any(|nic| nic.network == network && !leaves(&id, nic)))
            || self.actions.values().any(|running| running.stage == Stage::Logging && running.joins(network))
            || self.has_balancer_on(network)
            || self.has_subport_on(network)
            || self.is_gateway_for(network)
    }

    /// Networks that may be left without a guest when the action on `subject` ends. A guest may have joined more
    /// networks than the remove command lists.
    fn orphaned_networks(&self, subject: SubjectId) -> Vec<NetworkId> {
        let Some(running) = self.actions.get(&subject) else { return Vec::new() };
        let leaving = self.state.guest(subject).filter(|_| running.leaves());
        let attached = leaving.into_iter().flat_map(|known| &known.spec.nics);
        let of_balancer = self.state.balancers.get(subject).into_iter().flat_map(|balancer| &balancer.nics);
        let attached = attached.chain(of_balancer).map(|nic| nic.network);
        let all: BTreeSet<NetworkId> = running.released_networks().chain(attached).collect();
        all.into_iter().collect()
    }

    fn remove_unused_networks(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let mut pending = self.orphaned_networks(subject);
        pending.retain(|network| !self.is_used(*network) && !self.is_gone(*network));
        let pending = self.recorded_networks(subject, pending);
        if pending.is_empty() {
            return self.advance(subject, out);
        }
        for network in pending {
            self.remove_network(network, Waiter::Action(subject), out);
        }
    }

    /// A network that the action waits for has changed.
    pub(crate) fn networks_changed(
        &mut self,
        subject: SubjectId,
        result: Result<(), DriverError>,
        out: &mut Vec<Effect>,
    ) {
        let Some(running) = self.actions.get(&subject) else { return };
        let stage = running.stage;
        if matches!(stage, Stage::Networks | Stage::RemoveNetworks) && !running.in_backoff {
            match result {
                Ok(()) => self.enter(subject, stage, out),
                Err(error) => self.action_called(subject, Err(error), out),
            }
        }
    }

    /// A guest stopped by a host boot has been restarted, or will not be.
    fn resumed(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        if let Phase::Up { resuming } = &mut self.phase
            && resuming.remove(&subject)
        {
            self.boot_is_over(out);
        }
    }
}
