//! Admission of commands: fencing, idempotence, and decisions that need no driver call.

use driver::{GuestId, Run};
use planted::Bug;

use crate::command::{Action, Answer, Command, Generation, GuestStatus, Outcome, PowerState, Refusal};
use crate::core::{Continuation, Core, Effect, QUEUE_MAX, TICKETS_MAX, Ticket};
use crate::entry::{ActionBegun, Entry};
use crate::running::RunningAction;

impl Core {
    pub(crate) fn command(&mut self, ticket: Ticket, command: Command, out: &mut Vec<Effect>) {
        if let Some(refusal) = self.check_generation(Generation::of(command.epoch.0)) {
            return out.push(Effect::Reply(ticket, Err(refusal)));
        }
        let generation_rose = self.state.served(command.epoch.0);
        let floor_rose = command.floor > self.state.floor;
        if floor_rose {
            self.state.floor = command.floor;
            self.forget();
        }
        let known = self.state.operations.get(&command.operation);
        if let Some(refusal) = fenced(known.map(|operation| operation.epoch), &command, self.state.floor) {
            return out.push(Effect::Reply(ticket, Err(refusal)));
        }
        let rose = known.is_some_and(|operation| command.epoch > operation.epoch);
        let begun_max = known.map(|operation| operation.step);
        let ended = known.and_then(|operation| operation.ended.get(&command.step)).cloned();
        if planted::is(Bug::ForgetsNoOpRemoval)
            && command.action.removes()
            && !self.state.guests.contains_key(&command.guest)
        {
            return out.push(Effect::Reply(ticket, Ok(GuestStatus { power_state: PowerState::Absent, run: Run(0) })));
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
            return out.push(Effect::Reply(ticket, Err(Refusal::No(reason.into()))));
        }
        self.enqueue(ticket, command, out);
    }

    /// The refusal for a sender of `generation`, if the cell has moved on to a later generation.
    pub(crate) fn check_generation(&self, generation: Generation) -> Option<Refusal> {
        let served = self.state.generation;
        (generation < served).then(|| {
            // Not "no": the command may have been executed before, and on "no" the sender might release its claims.
            Refusal::Unknown(format!(
                "this node has served generation {} of the cell, and this command is of generation {}: it \
                 comes from a control plane that the cell has left, or from one that was restored from a \
                 backup without knowing of that",
                served.0, generation.0
            ))
        })
    }

    fn replay_answer(&mut self, ticket: Ticket, command: &Command, answer: Answer, log: bool, out: &mut Vec<Effect>) {
        if log {
            self.append(vec![seen_entry(command)], Continuation::Answer(vec![ticket], answer), out);
        } else {
            out.push(Effect::Reply(ticket, answer));
        }
    }

    /// Adds `ticket` to the running action or queued command for the same step, if there is one.
    fn join(&mut self, ticket: Ticket, command: &Command, out: &mut Vec<Effect>) -> bool {
        let tickets = match self.actions.get_mut(&command.guest) {
            Some(running) if running.is_step(command.operation, command.step) => &mut running.tickets,
            Some(_) | None => {
                let queue = self.queues.get_mut(&command.guest).into_iter().flatten();
                let mut same =
                    queue.filter(|(other, _)| other.operation == command.operation && other.step == command.step);
                let Some((waiting, tickets)) = same.next() else { return false };
                waiting.epoch = waiting.epoch.max(command.epoch);
                tickets
            }
        };
        if tickets.len() >= TICKETS_MAX {
            let refusal = Refusal::Unknown("too many callers wait for this step".into());
            out.push(Effect::Reply(tickets.remove(0), Err(refusal)));
        }
        tickets.push(ticket);
        true
    }

    fn enqueue(&mut self, ticket: Ticket, command: Command, out: &mut Vec<Effect>) {
        let guest = command.guest;
        if !self.actions.contains_key(&guest) {
            let step = command.step;
            let operation = self.state.operation(command.operation, command.created, command.epoch);
            operation.step = operation.step.max(step);
            return self.begin(command, vec![ticket], out);
        }
        let queue = self.queues.entry(guest).or_default();
        if queue.len() >= QUEUE_MAX {
            let reason = "too many commands are queued for this guest";
            return out.push(Effect::Reply(ticket, Err(Refusal::NotNow(reason.into()))));
        }
        let removes = command.action.removes();
        let operation = self.state.operation(command.operation, command.created, command.epoch);
        operation.step = operation.step.max(command.step);
        self.queues.entry(guest).or_default().push_back((command, vec![ticket]));
        if removes {
            self.yield_to_removal(guest, out);
        }
    }

    /// Begins the next queued command for `guest`.
    pub(crate) fn next_command(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        while !self.actions.contains_key(&guest) {
            let Some((command, tickets)) = self.queues.get_mut(&guest).and_then(std::collections::VecDeque::pop_front)
            else {
                self.queues.remove(&guest);
                return;
            };
            let known = self.state.operations.get(&command.operation).map(|operation| operation.epoch);
            let fenced = || fenced(known, &command, self.state.floor);
            match self.check_generation(Generation::of(command.epoch.0)).or_else(fenced) {
                Some(refusal) => self.answer(tickets, &Err(refusal), out),
                None => self.begin(command, tickets, out),
            }
        }
    }

    fn begin(&mut self, command: Command, tickets: Vec<Ticket>, out: &mut Vec<Effect>) {
        let command = self.resolved(command);
        match self.decide(&command) {
            Decision::Now(outcome) => {
                let answer = outcome.answer();
                // Not logged as the end of an action: an event of the guest may be on its way into the log, and this
                // entry adds nothing to its state.
                let ended = Entry::Operation {
                    operation: command.operation,
                    created: command.created,
                    epoch: command.epoch,
                    step: command.step,
                    ended: vec![(command.step, outcome)],
                };
                self.append(vec![seen_entry(&command), ended], Continuation::Answer(tickets, answer), out);
            }
            Decision::Later(reason) => self.answer(tickets, &Err(Refusal::NotNow(reason)), out),
            Decision::Action(run) => {
                let begun = ActionBegun {
                    operation: command.operation,
                    epoch: command.epoch,
                    step: command.step,
                    created: command.created,
                    floor: command.floor,
                    guest: command.guest,
                    action: command.action,
                    run,
                    networks: command.networks.into_iter().filter(|network| self.must_log(network)).collect(),
                    ports: command.ports.into_iter().filter(|port| self.state.described.port_changed(port)).collect(),
                };
                let entry = Entry::Begun(begun.clone());
                self.actions.insert(command.guest, RunningAction::new(begun, tickets));
                self.append(vec![entry], Continuation::Begun(command.guest), out);
            }
        }
    }

    /// Decides a command, as far as possible without the driver.
    fn decide(&mut self, command: &Command) -> Decision {
        let decided = self.decide_migration(command).or_else(|| self.decide_volumes(command));
        if let Some(decision) = decided.or_else(|| self.decide_nics(command)) {
            return decision;
        }
        let guest = self.state.guests.get(&command.guest);
        let (power_state, run) = guest.map_or((PowerState::Absent, Run(0)), |guest| (guest.power_state, guest.run));
        let done = |power_state| {
            Decision::Now(Outcome::Done(GuestStatus {
                power_state,
                run: if power_state.is_up() { run } else { Run(0) },
            }))
        };
        let refused = |reason: &str| Decision::Now(Outcome::Refused { reason: reason.into(), left: power_state });
        match (&command.action, power_state) {
            (Action::Build(spec), power_state) => {
                // An incoming guest's ports arrive when it is activated; until then they belong to the source.
                let nics = if spec.incoming_migration().is_some() { &[] } else { spec.nics.as_slice() };
                if let Some(reason) = self.address_conflict(command).filter(|_| !power_state.is_up()) {
                    refused(&reason)
                } else if spec.id != command.guest {
                    refused("the command names one guest and describes another")
                } else if let Some(reason) = self.misdescribed(command, nics) {
                    refused(&reason)
                } else if power_state.is_up() {
                    Decision::Action(run)
                } else {
                    Decision::Action(self.state.next_run())
                }
            }
            (Action::Destroy { .. } | Action::Erase { .. }, _) => Decision::Action(Run(0)),
            (
                Action::Start
                | Action::Stop(_)
                | Action::Reboot(_)
                | Action::Pause
                | Action::Unpause
                | Action::Snapshot(_)
                | Action::Attach(_)
                | Action::Reconfigure(_)
                | Action::Suspend
                | Action::Plug(_),
                PowerState::Absent,
            ) => refused("this node has no such guest"),
            (Action::Reconfigure(reconfigure), _) => match self.misdescribed(command, &reconfigure.spec.nics) {
                _ if reconfigure.spec.id != command.guest => {
                    refused("the command names one guest and describes another")
                }
                Some(reason) => refused(&reason),
                None if reconfigure.starts => Decision::Action(self.state.next_run()),
                None => Decision::Action(run),
            },
            (Action::Start, PowerState::Running | PowerState::Paused) => done(power_state),
            (Action::Start, PowerState::Stopped)
            | (Action::Reboot(_), PowerState::Stopped | PowerState::Running | PowerState::Paused) => {
                Decision::Action(self.state.next_run())
            }
            (Action::Stop(_), PowerState::Stopped) => done(PowerState::Stopped),
            (Action::Pause, PowerState::Paused) | (Action::Unpause, PowerState::Running) => done(power_state),
            (Action::Pause | Action::Unpause | Action::Suspend, PowerState::Stopped) => {
                refused("the guest does not run")
            }
            (Action::Stop(_) | Action::Suspend, PowerState::Running | PowerState::Paused)
            | (Action::Pause, PowerState::Running)
            | (Action::Unpause, PowerState::Paused)
            | (
                Action::Snapshot(_) | Action::Attach(_) | Action::Plug(_),
                PowerState::Stopped | PowerState::Running | PowerState::Paused,
            )
            | (
                Action::Detach { .. }
                | Action::Grow { .. }
                | Action::Unplug { .. }
                | Action::Copy { .. }
                | Action::Upload { .. }
                | Action::Migrate(_)
                | Action::Export(_),
                _,
            ) => Decision::Action(run),
        }
    }
}

pub(crate) enum Decision {
    /// The command is already satisfied, or never can be.
    Now(Outcome),
    /// It cannot be done in the current state, for this reason. A retry may succeed.
    Later(String),
    /// It needs the driver; holds the run that it starts or refers to.
    Action(Run),
}

fn seen_entry(command: &Command) -> Entry {
    Entry::Seen { operation: command.operation, epoch: command.epoch, created: command.created, floor: command.floor }
}

fn fenced(known: Option<crate::command::Epoch>, command: &Command, floor: u64) -> Option<Refusal> {
    match known {
        None if command.created < floor => Some(Refusal::No(format!(
            "the operation has ended: it began at {}, and all operations before {floor} have ended",
            command.created
        ))),
        Some(now) if command.epoch < now => {
            Some(Refusal::No(format!("stale epoch {}, now {}", command.epoch.0, now.0)))
        }
        Some(_) | None => None,
    }
}
