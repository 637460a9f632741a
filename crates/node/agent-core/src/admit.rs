//! Admission of commands: fencing, idempotence and queueing.

use driver::{Run, failure};
use planted::Bug;

use crate::action::rules::Decision;
use crate::action::{Action, GuestAction};
use crate::command::Command;
use crate::core::{Core, QUEUE_MAX, TICKETS_MAX};
use crate::effect::{Continuation, Effect, Ticket};
use crate::entry::{ActionBegun, Entry};
use crate::ids::{Epoch, Generation, Subject, SubjectId};
use crate::running::RunningAction;
use crate::state::State;
use crate::status::{Answer, GuestStatus, Outcome, PowerState, Refusal};

impl Core {
    pub(crate) fn command(&mut self, ticket: Ticket, command: Command, out: &mut Vec<Effect>) {
        if let Some(refusal) = self.check_generation(Generation::of(command.epoch.0)) {
            return self.reply(ticket, Err(refusal), out);
        }
        let generation_rose = self.state.served(command.epoch.0);
        let floor_rose = command.floor > self.state.floor;
        if floor_rose {
            self.state.floor = command.floor;
            self.forget();
        }
        let known = self.state.operations.get(&command.operation);
        if let Some(refusal) = fenced(known.map(|operation| operation.epoch), &command, &self.state) {
            return self.reply(ticket, Err(refusal), out);
        }
        let rose = known.is_some_and(|operation| command.epoch > operation.epoch);
        let begun_max = known.map(|operation| operation.step);
        let ended = known.and_then(|operation| operation.ended.get(&command.step)).cloned();
        if planted::is(Bug::ForgetsNoOpRemoval)
            && command.action.rules().plan().removes
            && self.state.guest(command.subject.id()).is_none()
        {
            return self.reply(ticket, Ok(GuestStatus { power_state: PowerState::Absent, run: Run(0) }), out);
        }
        self.state.operation(command.operation, command.created, command.epoch);

        let ended = ended.filter(|outcome| !(command.action.outlives_guest() && outcome.was_abandoned()));
        if let Some(outcome) = ended.filter(|_| !planted::is(Bug::ForgetsEndedSteps)) {
            return self.replay_answer(ticket, &command, outcome.answer(), rose || floor_rose || generation_rose, out);
        }
        if self.join(ticket, &command, out) {
            if rose || generation_rose {
                // The reply follows the end of the action in the log, and therefore this entry too.
                self.append(vec![seen_entry(&command)], Continuation::Nothing, out);
            }
            return;
        }
        if begun_max.is_some_and(|begun| command.step < begun) && !planted::is(Bug::AcceptsStaleCommands) {
            let reason = "a later step of this operation has begun on this node: this command is superseded";
            return self.reply(ticket, Err(Refusal::No(reason.into())), out);
        }
        self.enqueue(ticket, command, out);
    }

    /// Whether the answer to `command` follows from earlier ones: it is fenced or superseded, or its step has ended.
    pub fn is_stale(&self, command: &Command) -> bool {
        let known = self.state.operations.get(&command.operation);
        fenced(known.map(|operation| operation.epoch), command, &self.state).is_some()
            || known
                .is_some_and(|operation| command.step < operation.step || operation.ended.contains_key(&command.step))
    }

    /// The refusal for a sender of `generation`, if the cell has moved on to a later generation.
    pub(crate) fn check_generation(&self, generation: Generation) -> Option<Refusal> {
        let served = self.state.generation;
        (generation < served).then(|| {
            // Not "no": the command may have been executed before, and on "no" the sender might release its claims.
            Refusal::Unknown(failure!(
                CloudRestored,
                "this node has served generation {} of the cell, and this command is of generation {}: it \
                 comes from a control plane that the cell has left, or from one that was restored from a \
                 backup without knowing of that",
                served.0,
                generation.0
            ))
        })
    }

    fn replay_answer(&mut self, ticket: Ticket, command: &Command, answer: Answer, log: bool, out: &mut Vec<Effect>) {
        if log {
            self.append(vec![seen_entry(command)], Continuation::Answer(vec![ticket], answer), out);
        } else {
            self.reply(ticket, answer, out);
        }
    }

    /// Adds `ticket` to the running action or queued command for the same step, if there is one.
    fn join(&mut self, ticket: Ticket, command: &Command, out: &mut Vec<Effect>) -> bool {
        let tickets = match self.actions.get_mut(&command.subject.id()) {
            Some(running) if running.step() == Some((command.operation, command.step)) => &mut running.tickets,
            Some(_) | None => {
                let queue = self.queues.get_mut(&command.subject.id()).into_iter().flatten();
                let mut same =
                    queue.filter(|(other, _)| other.operation == command.operation && other.step == command.step);
                let Some((waiting, tickets)) = same.next() else { return false };
                waiting.epoch = waiting.epoch.max(command.epoch);
                tickets
            }
        };
        tickets.push(ticket);
        if tickets.len() > TICKETS_MAX {
            let oldest = tickets.remove(0);
            self.reply(oldest, Err(Refusal::Unknown("too many callers wait for this step".into())), out);
        }
        true
    }

    fn enqueue(&mut self, ticket: Ticket, command: Command, out: &mut Vec<Effect>) {
        let subject = command.subject.id();
        if !self.actions.contains_key(&subject) {
            let step = command.step;
            let operation = self.state.operation(command.operation, command.created, command.epoch);
            operation.step = operation.step.max(step);
            return self.begin(command, vec![ticket], out);
        }
        let queue = self.queues.entry(subject).or_default();
        if queue.len() >= QUEUE_MAX {
            let reason = "too many commands are queued for this guest";
            return self.reply(ticket, Err(Refusal::NotNow(reason.into())), out);
        }
        let removes = command.action.rules().plan().removes;
        if let (Action::Guest(GuestAction::Reboot(None)), Subject::Guest(guest)) = (&command.action, command.subject)
            && let Some(running) = self.actions.get_mut(&subject)
            && running.plan.grace.take().is_some()
        {
            // A hard reboot is the remedy for a guest that ignores its shutdown.
            out.push(Effect::EndShutdown(guest));
        }
        let operation = self.state.operation(command.operation, command.created, command.epoch);
        operation.step = operation.step.max(command.step);
        self.queues.entry(subject).or_default().push_back((command, vec![ticket]));
        if removes {
            self.yield_to_removal(subject, out);
        }
    }

    /// Begins the next queued command for `subject`.
    pub(crate) fn next_command(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        while !self.actions.contains_key(&subject) {
            let Some((command, tickets)) =
                self.queues.get_mut(&subject).and_then(std::collections::VecDeque::pop_front)
            else {
                self.queues.remove(&subject);
                return self.balancer_is_idle(subject, out);
            };
            let known = self.state.operations.get(&command.operation).map(|operation| operation.epoch);
            let fenced = || fenced(known, &command, &self.state);
            match self.check_generation(Generation::of(command.epoch.0)).or_else(fenced) {
                Some(refusal) => self.answer(tickets, &Err(refusal), out),
                None => self.begin(command, tickets, out),
            }
        }
    }

    fn begin(&mut self, command: Command, tickets: Vec<Ticket>, out: &mut Vec<Effect>) {
        let subject = command.subject.id();
        let guest = self.state.guest(subject);
        let command = Command { action: command.action.resolved(guest.map(|guest| &*guest.spec)), ..command };
        let (power_state, run) = (self.state.power_state(subject), guest.map_or(Run(0), |guest| guest.run));
        let conflicts = self.recorded_conflicts(subject, self.conflicts(&command));
        let run = match self.decide(&command, conflicts) {
            Decision::Done => {
                return self.conclude(&command, Outcome::Done(GuestStatus::new(power_state, run)), tickets, out);
            }
            Decision::Refused(reason) => {
                return self.conclude(&command, Outcome::Refused { reason, left: power_state }, tickets, out);
            }
            Decision::Later(reason) => return self.answer(tickets, &Err(Refusal::NotNow(reason)), out),
            Decision::Proceed if command.action.rules().plan().removes => Run(0),
            Decision::Proceed => run,
            Decision::Start => self.state.next_run(),
        };
        let begun = ActionBegun {
            operation: command.operation,
            epoch: command.epoch,
            step: command.step,
            created: command.created,
            floor: command.floor,
            subject: command.subject,
            action: command.action,
            run,
            networks: command.networks.into_iter().filter(|network| self.must_log(network)).collect(),
            ports: command.ports.into_iter().filter(|port| self.state.described.port_changed(port)).collect(),
        };
        self.actions.insert(subject, RunningAction::new(begun.without_descriptions(), tickets));
        self.append(vec![Entry::Begun(begun)], Continuation::Begun(subject), out);
    }

    /// Logs and sends the outcome of a command that needs no driver call.
    fn conclude(&mut self, command: &Command, outcome: Outcome, tickets: Vec<Ticket>, out: &mut Vec<Effect>) {
        let (Command { operation, created, epoch, step, .. }, answer) = (command, outcome.answer());
        // Not logged as the end of an action: an event of the guest may be on its way into the log, and this entry adds
        // nothing to its state.
        let ended = vec![(*step, outcome)];
        let ended = Entry::Operation { operation: *operation, created: *created, epoch: *epoch, step: *step, ended };
        self.append(vec![seen_entry(command), ended], Continuation::Answer(tickets, answer), out);
    }
}

fn seen_entry(command: &Command) -> Entry {
    Entry::Seen { operation: command.operation, epoch: command.epoch, created: command.created, floor: command.floor }
}

fn fenced(known: Option<Epoch>, command: &Command, state: &State) -> Option<Refusal> {
    let floor = state.floor;
    match known {
        None if command.created < floor => Some(Refusal::No(
            format!(
                "the operation has ended: it began at {}, and all operations before {floor} have ended",
                command.created
            )
            .into(),
        )),
        None if state.has_ended(command.created) => {
            Some(Refusal::No(format!("the operation has ended: it began at {}", command.created).into()))
        }
        Some(now) if command.epoch < now => {
            Some(Refusal::No(format!("stale epoch {}, now {}", command.epoch.0, now.0).into()))
        }
        Some(_) | None => None,
    }
}
