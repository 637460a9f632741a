//! Recovery after an agent start: reconciles the log with the guests found.
//!
//! Running guests are adopted. An action that had begun continues where possible and is undone otherwise, through the
//! usual stages. A guest that should run and does not is reported, or is restarted if the host has booted and guests
//! are to resume. After a boot nothing is started until a coordinator has listed the guests placed on other nodes,
//! because the node may have been fenced. Guests unknown to the log are left alone and reported.

use std::collections::{BTreeMap, BTreeSet};

use driver::{DriverError, Failure, FoundGuest, GuestId, MigrationState, ObservedState, Op, Run, StopCause, failure};
use planted::Bug;

use crate::action::rules::Stage;
use crate::core::{Core, Phase};
use crate::effect::{CallFor, Continuation, Effect, Timer};
use crate::entry::{ActionBegun, Entry};
use crate::ids::SubjectId;
use crate::running::{RunningAction, backoff};
use crate::status::{Outcome, PowerState, state_and_run};

const ELSEWHERE: &str = "its server has started on another node meanwhile";
const INTERRUPTED: &str = "a restart of the node has interrupted the command";

impl Core {
    pub(crate) fn found(&mut self, result: Result<Vec<FoundGuest>, DriverError>, out: &mut Vec<Effect>) {
        let Phase::Finding { tries, early } = &mut self.phase else { return };
        let found = match result {
            Ok(found) => found,
            Err(_) => {
                *tries += 1;
                let when = self.now + backoff(*tries);
                return self.wake(when, Timer::Find, out);
            }
        };
        let early = std::mem::take(early);
        let found: BTreeMap<GuestId, ObservedState> =
            found.into_iter().map(|found| (found.guest, found.observed)).collect();
        self.phase = Phase::Up { resuming: BTreeSet::new() };
        for observed in found.values() {
            // Never reuse a run number, even if the log was lost.
            self.state.run = self.state.run.max(state_and_run(*observed).1);
        }
        let leaves = |guest: &GuestId| {
            self.state.unfinished.get(&SubjectId::from(*guest)).is_some_and(|begun| begun.action.rules().plan().removes)
        };
        let known = |guest: &GuestId| self.state.guests.contains_key(guest) || leaves(guest);
        self.unknown_guests =
            found.iter().filter(|(guest, _)| !known(guest)).map(|(guest, seen)| (*guest, *seen)).collect();

        if planted::is(Bug::DestroysUnknownGuests) {
            for guest in self.unknown_guests.keys().copied().collect::<Vec<_>>() {
                self.call(CallFor::Action(guest.into()), Op::Absent(guest), out);
            }
        }
        for guest in self.state.guests.keys().copied().collect::<Vec<_>>() {
            self.adopt(guest, found.get(&guest).copied(), out);
            self.hand_over(guest, out);
        }
        for begun in self.state.unfinished.values().cloned().collect::<Vec<_>>() {
            self.roll_forward(begun, &found, out);
        }
        for balancer in self.state.balancers.placed.keys().copied().collect::<Vec<_>>() {
            self.restore_balancer(balancer, out);
        }
        self.boot_is_over(out);
        out.push(Effect::Ready);
        for input in early {
            self.on(self.now, input, out);
        }
    }

    /// A coordinator has listed the guests that were placed on other nodes.
    pub(crate) fn placement_received(&mut self, elsewhere: BTreeSet<GuestId>, out: &mut Vec<Effect>) {
        self.elsewhere.get_or_insert_with(|| elsewhere.into_iter().map(SubjectId::from).collect());
        if let Phase::Up { resuming } = &self.phase {
            resuming.clone().into_iter().for_each(|subject| self.record_placement(subject));
        }
        for subject in std::mem::take(&mut self.awaiting_placement) {
            self.resume(subject, out);
        }
    }

    /// Starts a guest stopped by a host boot, once it is known to still belong to this node.
    pub(crate) fn resume(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        match &self.elsewhere {
            _ if planted::is(Bug::ResumesUnasked) => self.advance(subject, out),
            None => drop(self.awaiting_placement.insert(subject)),
            Some(elsewhere) if elsewhere.contains(&subject) => self.give_up(subject, ELSEWHERE.into(), out),
            Some(_) => self.advance(subject, out),
        }
    }

    fn will_resume(&mut self, subject: SubjectId) {
        if let Phase::Up { resuming } = &mut self.phase {
            resuming.insert(subject);
        }
    }

    fn booted(&self) -> bool {
        self.state.boot != self.boot
    }

    pub(crate) fn adopt(&mut self, id: GuestId, observed: Option<ObservedState>, out: &mut Vec<Effect>) {
        let (booted, busy) = (self.booted(), self.state.unfinished.contains_key(&id.into()));
        let Some(guest) = self.state.guests.get_mut(&id) else { return };
        let (power_state, run) = observed.map_or((PowerState::Stopped, Run(0)), state_and_run);
        if power_state.is_up() {
            if !busy {
                guest.run = run;
            }
            guest.power_state = power_state;
            return;
        }
        if busy {
            return;
        }
        let run = guest.run;
        if !guest.power_state.is_up() {
            return self.report_end(id, out);
        }
        let is_resident = guest.spec.migration_state == MigrationState::Resident;
        self.record_recovery(id.into(), observed);
        if booted && self.resume_after_boot && is_resident {
            let run = self.state.next_run();
            self.will_resume(id.into());
            self.actions.insert(id.into(), RunningAction::after_boot(id, run));
            self.append(vec![Entry::RunRaised { guest: id, run }], Continuation::Raised(id.into()), out);
        } else if !planted::is(Bug::SilentAboutEnds) {
            self.append(
                vec![Entry::RunEnded { guest: id, run, cause: unobserved_end(booted) }],
                Continuation::RunEnded(id),
                out,
            );
        }
    }

    pub(crate) fn roll_forward(
        &mut self,
        begun: ActionBegun,
        found: &BTreeMap<GuestId, ObservedState>,
        out: &mut Vec<Effect>,
    ) {
        let subject = begun.subject.id();
        let logged_state = self.state.guest(subject).map(|guest| (guest.spec.id, guest.power_state, guest.run));
        let guest = logged_state.map(|(guest, ..)| guest).or(begun.subject.guest());
        let observed = guest.and_then(|guest| found.get(&guest).copied());
        self.record_recovery(subject, observed);
        let (power_state, run) = observed.map_or((PowerState::Stopped, Run(0)), state_and_run);
        let mut running = RunningAction::new(begun.clone(), Vec::new());
        if let Some(reason) = self.state.undoing.get(&subject) {
            running.undoing = Some(reason.clone());
            self.actions.insert(subject, running);
            return self.undo(subject, out);
        }
        if !running.plan.removes && self.restorations.is_unconfirmed(subject) {
            // The load balancer may have moved. If it has not, the sender repeats the command.
            self.actions.insert(subject, running);
            return self.record(subject, Outcome::Abandoned { reason: INTERRUPTED.into() }, Vec::new(), out);
        }
        let Some(guest) = guest.filter(|_| running.plan.starts()) else {
            if let Some((guest, logged_state, run)) = logged_state
                && logged_state.is_up()
                && !power_state.is_up()
            {
                let cause = unobserved_end(self.booted());
                running.pending_end = Some((guest, run, StopCause::Died(cause)));
            }
            self.actions.insert(subject, running);
            return self.advance(subject, out);
        };
        if power_state.is_up() && run == begun.run {
            // It was started; it only remains to ensure that all its resources exist.
            self.actions.insert(subject, running);
            return self.enter(subject, Stage::Networks, out);
        }
        // It is unknown whether it started and ended, or never started; so it starts under a new run number.
        running.halt_first = power_state.is_up();
        let run = if planted::is(Bug::StartsUnderTheOldNumber) { begun.run } else { self.state.next_run() };
        running.run = run;
        if self.booted() {
            self.will_resume(subject);
        }
        self.actions.insert(subject, running);
        self.append(vec![Entry::RunRaised { guest, run }], Continuation::Raised(subject), out);
    }

    /// Records the host boot once every guest has been handled.
    pub(crate) fn boot_is_over(&mut self, out: &mut Vec<Effect>) {
        let over = match &self.phase {
            Phase::Finding { .. } => false,
            Phase::Up { resuming } => resuming.is_empty(),
        };
        if over && self.booted() {
            self.append(vec![Entry::Boot(self.boot.clone())], Continuation::Nothing, out);
        }
    }
}

/// Why a run has ended while no agent watched it.
fn unobserved_end(has_booted: bool) -> Failure {
    if has_booted {
        failure!(HostRestarted, "the machine that it ran on was restarted")
    } else {
        failure!(GuestProcessEnded, "it ended while the agent of its node was down")
    }
}
