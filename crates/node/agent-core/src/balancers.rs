//! Load balancers between commands: their confirmation after a host boot, and their restoration.
//!
//! A balancer moves without fencing its node. So after a host boot it is *unconfirmed*: it is not started, and its ports
//! are left out of their networks, so that the node answers for neither its VIP nor its floating IPs. A coordinator's
//! answer to a report, or a new command, confirms it. Within one boot it serves until the cell names it as obsolete.
//!
//! A *restoration* applies the last applied instance again, without a log entry: after an agent start, after a failed
//! update, and when one of the balancer's networks or ports has changed. It is retried with backoff, but commands run
//! between the attempts.

use std::collections::BTreeSet;
use std::time::Duration;

use driver::balancer::TlsFileId;
use driver::{BalancerId, BalancerPlacement, NetworkId};
use world::ids::uuid::Uuid;

use crate::action::rules::Stage;
use crate::action::{Action, BalancerAction};
use crate::balancer_table::LoggedBalancer;
use crate::command::Command;
use crate::core::{Core, Phase};
use crate::effect::{Continuation, Effect, Timer};
use crate::entry::Entry;
use crate::ids::{Epoch, Generation, OperationId, Step, Subject, SubjectId, placement_order};
use crate::recording::RawEvent;
use crate::restorations::Restorations;
use crate::running::{RunningAction, backoff};
use crate::status::{BalancerStatus, Outcome};

impl Core {
    /// The status of every balancer in the log.
    pub fn balancer_statuses(&self) -> Vec<BalancerStatus> {
        let status = |balancer: &LoggedBalancer| BalancerStatus {
            balancer: balancer.id,
            placement: balancer.placement,
            generation: balancer.applied.as_ref().map_or(0, |instance| instance.generation),
            error: self.restorations.failures.get(&balancer.id).map(|(_, reason)| reason.clone()),
        };
        self.state.balancers.placed.values().map(status).collect()
    }

    /// The TLS files of a balancer's applied instance, and of one that it is applying.
    pub fn list_needed_tls_files(&self, id: BalancerId) -> BTreeSet<TlsFileId> {
        let subject = SubjectId::from(id);
        let running = self.actions.get(&subject).map(|running| &running.action);
        // After a start of the agent, it is not running yet.
        let unfinished = self.state.unfinished.get(&subject).map(|begun| &begun.action);
        let applying = running.into_iter().chain(unfinished).filter_map(|action| {
            let Action::Balancer(BalancerAction::Apply(instance)) = action else { return None };
            Some(instance)
        });
        let applied = self.state.balancers.get(subject).and_then(|balancer| balancer.applied.as_ref());
        applying.chain(applied).flat_map(|instance| instance.spec.list_tls_files()).collect()
    }

    /// The logged state of a balancer.
    pub fn find_balancer(&self, id: BalancerId) -> Option<&LoggedBalancer> {
        self.state.balancers.placed.get(&id)
    }

    /// The command that removes a balancer whose `reported` placement had ended at `revision`, according to a
    /// coordinator. `None`: the node no longer has that placement.
    pub fn obsolete_balancer_command(
        &self,
        id: BalancerId,
        reported: BalancerPlacement,
        revision: u64,
    ) -> Option<Command> {
        self.placement_of(id, reported)?;
        // The epochs of another cell generation are unrelated to the reported one.
        let is_comparable = Generation::of(revision) == Generation::of(reported.revision);
        let ended = if is_comparable { BalancerPlacement { revision, ..reported } } else { reported };
        // It belongs to no operation of the cell.
        let number = id.as_uuid().as_u128() ^ ((u128::from(ended.revision) << 64) | u128::from(ended.epoch));
        Some(Command {
            operation: OperationId::from_uuid(Uuid::from_u128(number)),
            epoch: Epoch(self.state.generation.first()),
            step: Step(0),
            floor: self.state.floor,
            created: self.state.own_command_revision(),
            subject: Subject::Balancer(id),
            action: Action::Balancer(BalancerAction::Remove(ended)),
            networks: Vec::new(),
            ports: Vec::new(),
        })
    }

    fn placement_of(&self, id: BalancerId, placement: BalancerPlacement) -> Option<&LoggedBalancer> {
        let balancer = self.state.balancers.placed.get(&id);
        balancer.filter(|balancer| placement_order(balancer.placement) == placement_order(placement))
    }

    /// A coordinator has confirmed a reported placement.
    pub(crate) fn balancer_is_current(&mut self, id: BalancerId, reported: BalancerPlacement, out: &mut Vec<Effect>) {
        if self.placement_of(id, reported).is_some() && self.restorations.unconfirmed.contains(&id) {
            self.confirm_balancer(id, out);
            self.restore_soon(id, out);
        }
    }

    fn confirm_balancer(&mut self, id: BalancerId, out: &mut Vec<Effect>) {
        let Some(balancer) = self.state.balancers.placed.get(&id) else { return };
        let networks: BTreeSet<NetworkId> = balancer.nics.iter().map(|nic| nic.network).collect();
        if balancer.boot != self.boot {
            let confirmed = Entry::BalancerConfirmed { balancer: id, boot: self.boot.clone() };
            self.append(vec![confirmed], Continuation::Nothing, out);
        }
        if self.restorations.unconfirmed.remove(&id) {
            self.networks_touched(&networks, out);
        }
    }

    /// The start of an action on a balancer is durable in the log.
    pub(crate) fn balancer_action_begun(&mut self, id: BalancerId, removes: bool, out: &mut Vec<Effect>) {
        self.restorations.due.remove(&id);
        if !removes {
            self.confirm_balancer(id, out);
        }
        out.push(Effect::BalancersChanged);
    }

    /// An action on a balancer has this outcome. `is_restoration`: no command has started it.
    pub(crate) fn balancer_action_ended(&mut self, id: BalancerId, outcome: &Outcome, is_restoration: bool) {
        let Restorations { due, failures, .. } = &mut self.restorations;
        match outcome {
            Outcome::Done(_) => drop(failures.remove(&id)),
            Outcome::Refused { reason, .. } if is_restoration => {
                let tries = failures.get(&id).map_or(0, |(tries, _)| *tries);
                failures.insert(id, (tries.saturating_add(1), reason.to_string()));
                due.insert(id);
            }
            Outcome::Refused { .. } | Outcome::Abandoned { .. } => {
                due.insert(id);
            }
        }
    }

    /// `subject` has neither an action nor a queued command.
    pub(crate) fn balancer_is_idle(&mut self, subject: SubjectId, out: &mut Vec<Effect>) {
        let id = subject.as_balancer();
        if !self.state.balancers.placed.contains_key(&id) {
            self.restorations.unconfirmed.remove(&id);
            self.restorations.due.remove(&id);
            self.restorations.failures.remove(&id);
        } else if self.restorations.due.contains(&id) {
            self.restore_soon(id, out);
        }
    }

    /// Reacts to a durable entry that may have changed the addresses, routes or MTU of balancers.
    pub(crate) fn balancers_follow(&mut self, entry: &Entry, out: &mut Vec<Effect>) {
        let table = &self.state.balancers;
        if table.placed.is_empty() {
            return;
        }
        let affected: Vec<BalancerId> = if let Entry::Port(port) = entry {
            table.get(port.value.guest.into()).map(|balancer| balancer.id).into_iter().collect()
        } else if let Entry::Network(network) = entry {
            table.on_network(network.value.id).map(|balancer| balancer.id).collect()
        } else if let Entry::Begun(begun) = entry {
            let users = begun.networks.iter().flat_map(|network| table.on_network(network.value.id));
            users.map(|balancer| balancer.id).collect()
        } else {
            Vec::new()
        };
        affected.into_iter().for_each(|id| self.restore_soon(id, out));
    }

    fn restore_soon(&mut self, id: BalancerId, out: &mut Vec<Effect>) {
        self.restorations.due.insert(id);
        if !self.actions.contains_key(&SubjectId::from(id)) {
            let pause = self.restorations.failures.get(&id).map_or(Duration::ZERO, |(tries, _)| backoff(*tries));
            self.wake(self.now + pause, Timer::Balancer(id), out);
        }
    }

    pub(crate) fn restoration_timer_elapsed(&mut self, id: BalancerId, out: &mut Vec<Effect>) {
        if self.restorations.due.contains(&id) && matches!(self.phase, Phase::Up { .. }) {
            self.restore_balancer(id, out);
        }
    }

    /// Starts a restoration, unless the balancer is busy or unconfirmed, or was never applied.
    pub(crate) fn restore_balancer(&mut self, id: BalancerId, out: &mut Vec<Effect>) {
        let subject = SubjectId::from(id);
        if self.actions.contains_key(&subject) || self.restorations.unconfirmed.contains(&id) {
            return;
        }
        self.restorations.due.remove(&id);
        let Some(instance) = self.state.balancers.get(subject).and_then(|it| it.applied.clone()) else { return };
        self.open_recording(subject);
        self.record_event(subject, RawEvent::Restoration);
        for nic in &instance.nics {
            // An abandoned update may have begun to remove it.
            if self.state.described.networks.contains_key(&nic.network) {
                self.network_wanted(nic.network);
            }
        }
        self.actions.insert(subject, RunningAction::restoration(instance));
        self.advance(subject, out);
    }

    /// Whether a balancer holds a port on `network` that it is not releasing.
    pub(crate) fn has_balancer_on(&self, network: NetworkId) -> bool {
        self.state.balancers.on_network(network).any(|balancer| {
            let running = self.actions.get(&SubjectId::from(balancer.id));
            let ending = running.filter(|it| it.step().is_some());
            let ending = ending.filter(|it| matches!(it.stage, Stage::RemoveNetworks | Stage::Recording));
            let Some(RunningAction { action: Action::Balancer(action), undoing, .. }) = ending else { return true };
            balancer.nics.iter().any(|nic| nic.network == network && !balancer.releases(action, undoing.is_none(), nic))
        })
    }
}
