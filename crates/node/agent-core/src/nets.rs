//! The node's networks: one driver call at a time for each, and their waiters.
//!
//! The desired state is in [`crate::State`]; this module tracks the applied state. Each change to any part of a network
//! increments its version. Changes that arrive while an older version is being applied are applied next, in one call.

use std::collections::BTreeSet;
use std::sync::Arc;

use driver::{DriverError, GroupId, NetworkId, NetworkSpec, Op, PortId, PortState, failure};
use node_spec::VersionedState;

use crate::core::Core;
use crate::described::{Descriptions, GroupDecision, parents_first};
use crate::effect::{CallFor, Continuation, Effect, NetworksApplied, Ticket, Timer};
use crate::entry::Entry;
use crate::ids::SubjectId;
use crate::recording::RawEvent;
use crate::remote::RemoteUpdate;
use crate::running::backoff;
use crate::status::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AppliedState {
    /// Unknown: before the first call, and after a failed one.
    Unknown,
    /// Applied at this version.
    At(u64),
    /// Removed.
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Waiter {
    Action(SubjectId),
    Call(Ticket),
}

/// A pending network call.
#[derive(Clone, Debug)]
pub(crate) struct NetworkCall {
    /// The network versions that it still waits for.
    pending: Vec<(NetworkId, u64)>,
    skipped: NetworksApplied,
}

/// One network on this node.
#[derive(Clone, Debug)]
pub(crate) struct Net {
    /// Counts changes of its desired state in this process.
    version: u64,
    applied: AppliedState,
    /// The call in progress, identified by its target state.
    busy: Option<AppliedState>,
    /// Whether it is to be removed. [`Core::network_wanted`] cancels that.
    leaving: bool,
    /// Whether that removal belongs to no action.
    is_collected: bool,
    tries: u32,
    waiting: BTreeSet<Waiter>,
}

impl Net {
    fn fresh() -> Net {
        Net {
            version: 0,
            applied: AppliedState::Unknown,
            busy: None,
            leaving: false,
            is_collected: false,
            tries: 0,
            waiting: BTreeSet::new(),
        }
    }
}

impl Core {
    /// Whether a description sent with a command must be logged: it is newer, or its network may be about to leave the
    /// log.
    pub(crate) fn must_log(&mut self, network: &VersionedState<NetworkSpec>) -> bool {
        let newer = self.state.described.network_changed(network);
        newer || self.nets.get(&network.value.id).is_some_and(|net| net.leaving)
    }

    /// Reapplies the logged networks, because the host may have booted since the agent last ran.
    pub(crate) fn apply_known_networks(&mut self, out: &mut Vec<Effect>) {
        let known: Vec<_> = self.state.described.networks.keys().copied().collect();
        for network in known {
            if !self.collect_if_unused(network, out) {
                self.drive(network, out);
            }
        }
    }

    /// Reacts to an entry that became durable and changed the networks `touched`.
    pub(crate) fn networks_follow(&mut self, entry: &Entry, touched: BTreeSet<NetworkId>, out: &mut Vec<Effect>) {
        if let Entry::Network(network) = entry {
            self.network_wanted(network.value.id);
        } else if let Entry::Begun(begun) = entry {
            begun.networks.iter().for_each(|network| self.network_wanted(network.value.id));
        } else if let Entry::Ended { networks_gone, .. } = entry {
            for network in networks_gone {
                // Keep the entry while a call is in progress: two calls for one network must not overlap.
                if self.nets.get(network).is_some_and(|net| net.busy.is_none() && net.waiting.is_empty()) {
                    self.nets.remove(network);
                }
                self.forget_remote_ports(*network);
            }
        }
        self.networks_touched(&touched, out);
    }

    /// The desired state of these networks has changed.
    pub(crate) fn networks_touched(&mut self, touched: &BTreeSet<NetworkId>, out: &mut Vec<Effect>) {
        for network in touched {
            if let Some(net) = self.nets.get_mut(network) {
                net.version += 1;
                if !net.leaving {
                    self.drive(*network, out);
                }
            }
        }
    }

    /// Forgets the remote ports of a removed network, and of the networks routed to it, unless other local networks
    /// need them.
    pub(crate) fn forget_remote_ports(&mut self, gone: NetworkId) {
        let described = &self.state.described;
        let needed = |network| described.needs_locations_of(network);
        for network in described.behind_routers_of(gone).into_iter().filter(|network| !needed(*network)) {
            self.remote.leave(network, needed);
        }
    }

    /// Cancels a removal of `network`, unless its completion is already being logged.
    pub(crate) fn network_wanted(&mut self, network: NetworkId) {
        // That entry makes the node forget the network, so a copy that the driver created now would never be removed.
        // A new user of the network logs its description after that entry (`must_log`).
        let forgets_it =
            |entry: &Entry| matches!(entry, Entry::Ended { networks_gone, .. } if networks_gone.contains(&network));
        if self.appends.values().flat_map(|(entries, _)| entries).any(forgets_it) {
            return;
        }
        let net = self.nets.entry(network).or_insert_with(Net::fresh);
        (net.leaving, net.is_collected) = (false, false);
    }

    /// The version of the desired state of `network`.
    pub(crate) fn version_of(&self, network: NetworkId) -> u64 {
        self.nets.get(&network).map_or(0, |net| net.version)
    }

    /// Handles network descriptions sent without a guest command.
    pub(crate) fn describe(&mut self, ticket: Ticket, mut update: Descriptions, out: &mut Vec<Effect>) {
        if let Some(refusal) = update.generation().and_then(|generation| self.check_generation(generation)) {
            return out.push(Effect::ReplyNetworks(ticket, Err(refusal)));
        }
        let mismatches = self.state.described.expand_summaries(&mut update);
        let of_ports = update.ports.iter().map(|port| port.value.network);
        let (touched, networks_behind) = self.apply_remote_update(update.remote, out);
        let mut networks: BTreeSet<_> =
            update.networks.iter().map(|network| network.value.id).chain(of_ports).collect();
        let (ports, ports_unknown) = self.accepted_ports(&update.ports, &update.networks);
        networks.extend(ports.iter().flat_map(|port| self.state.described.networks_changed_by(&port.value)));
        let mut skipped = NetworksApplied {
            ports_unknown,
            networks_behind,
            groups_behind: mismatches.groups,
            ports_behind: mismatches.ports,
        };

        // A network without guests would never be removed again: the description may have overtaken a removal.
        let mut joined: BTreeSet<_> =
            ports.iter().filter_map(|port| port.value.parent().map(|_| port.value.network)).collect();
        joined.extend(update.routers.iter().filter_map(|router| router.value.gateway_network));
        let is_needed =
            |one: &VersionedState<NetworkSpec>| joined.contains(&one.value.id) || self.is_used(one.value.id);
        let used: Vec<_> = update.networks.into_iter().filter(is_needed).collect();
        let mut entries: Vec<_> = used.into_iter().filter(|one| self.must_log(one)).map(Entry::Network).collect();
        let (being_logged, changing) = (self.groups_being_logged(), self.ports_being_logged());
        let described = &mut self.state.described;
        let mut groups = update.groups;
        groups.retain(|group| being_logged.contains(&group.value.id) || described.group_changed(group));
        networks.extend(groups.iter().flat_map(|group| described.networks_naming(group.value.id)));
        entries.extend(groups.into_iter().map(Entry::Group));
        for change in update.group_changes {
            match described.decide_group_change(&change, being_logged.contains(&change.group)) {
                GroupDecision::Known => {}
                GroupDecision::Behind => skipped.groups_behind.push(change.group),
                GroupDecision::Log => {
                    networks.extend(described.networks_naming(change.group));
                    entries.push(Entry::GroupChange(change));
                }
            }
        }
        // An entry of its parent that is not durable yet may remove a subport, so even an unchanged one is logged.
        let may_leave = |port: &PortState| port.parent().is_some_and(|parent| changing.contains(&parent.port));
        let ports = ports.into_iter().filter(|port| may_leave(&port.value) || described.port_changed(port));
        entries.extend(ports.map(Entry::Port));
        let routers = update.routers.into_iter().filter(|router| described.router_changed(router)).collect::<Vec<_>>();
        networks.extend(routers.iter().flat_map(|router| described.joined_by(&router.value.id)));
        // A release may precede the removal of the last local network, which then no longer finds the router's others.
        for network in routers.iter().flat_map(|router| described.list_detached_networks(&router.value)) {
            self.remote.leave(network, |network| described.needs_locations_of(network));
        }
        entries.extend(routers.into_iter().map(Entry::Router));
        let gone =
            update.groups_gone.into_iter().filter(|(group, revision)| described.group_is_removable(*group, *revision));
        entries.extend(gone.map(|(group, _)| Entry::GroupGone(group)));
        networks.extend(touched);
        if entries.is_empty() {
            self.networks_logged(ticket, networks, skipped, out);
        } else {
            self.append(entries, Continuation::Networks(ticket, networks, skipped), out);
        }
    }

    /// The ports of an update that belong to this node, parents first, and the ids of the ports to send again: the
    /// other ones, and the subports that a parent lists and the node lacks.
    fn accepted_ports(
        &self,
        ports: &[VersionedState<PortState>],
        networks: &[VersionedState<NetworkSpec>],
    ) -> (Vec<VersionedState<PortState>>, Vec<PortId>) {
        let described = &self.state.described;
        let has_network = |id: NetworkId| {
            let stays = described.networks.contains_key(&id) && self.nets.get(&id).is_none_or(|net| !net.leaving);
            stays || networks.iter().any(|network| network.value.id == id)
        };
        let (mut accepted, mut unknown, mut parents) = (Vec::new(), Vec::new(), Vec::<&PortState>::new());
        for update in parents_first(ports.iter()) {
            let port = &*update.value;
            let is_known = match port.parent() {
                None => self.state.has_nic(port),
                Some(_) => {
                    let is_listed = described.has_parent_of(port) || parents.iter().any(|it| it.is_parent_of(port));
                    is_listed && has_network(port.network)
                }
            };
            if is_known {
                accepted.push(update.clone());
                parents.extend(Some(port).filter(|port| !port.subports().is_empty()));
            } else {
                unknown.push(port.id);
            }
        }
        for parent in parents {
            let missing = described.missing_subports(parent).map(|subport| subport.port);
            unknown.extend(missing.filter(|id| ports.iter().all(|port| port.value.id != *id)));
        }
        (accepted, unknown)
    }

    /// The groups with entries that are not durable yet. An update that equals their current members must still be
    /// logged, because it may revert such an entry.
    fn groups_being_logged(&self) -> BTreeSet<GroupId> {
        let mut groups = BTreeSet::new();
        for entry in self.appends.values().flat_map(|(entries, _)| entries) {
            if let Entry::Group(group) = entry {
                groups.insert(group.value.id);
            } else if let Entry::GroupChange(change) = entry {
                groups.insert(change.group);
            } else if let Entry::GroupGone(group) = entry {
                groups.insert(*group);
            }
        }
        groups
    }

    /// The ports with entries that are not durable yet.
    fn ports_being_logged(&self) -> BTreeSet<PortId> {
        let mut ports = BTreeSet::new();
        for entry in self.appends.values().flat_map(|(entries, _)| entries) {
            if let Entry::Port(port) = entry {
                ports.insert(port.value.id);
            } else if let Entry::Begun(begun) = entry {
                ports.extend(begun.ports.iter().map(|port| port.value.id));
            }
        }
        ports
    }

    /// Applies an update about other nodes. Returns the local networks that it changes, and the networks that need a
    /// complete update.
    fn apply_remote_update(
        &mut self,
        update: RemoteUpdate,
        out: &mut Vec<Effect>,
    ) -> (BTreeSet<NetworkId>, Vec<NetworkId>) {
        let described = &self.state.described;
        let changes = self.remote.apply(update.underlay, &update.locations);
        let is_completed = self.remote.note_completion(described.located_networks());
        let mut touched: BTreeSet<NetworkId> =
            changes.changed.iter().flat_map(|network| described.concerned_by(*network)).collect();
        if changes.peers.transport || !changes.peers.endpoints.is_empty() {
            touched.extend(described.networks.keys().copied());
        } else if touched.is_empty() && (changes.peers.membership || is_completed) {
            // Any network carries the peers to the tunnel.
            let stays = |network: &NetworkId| self.nets.get(network).is_some_and(|net| !net.leaving);
            touched.extend(described.networks.keys().copied().find(stays));
        }
        self.networks_touched(&touched, out);
        (touched, changes.behind)
    }

    /// The descriptions of a call are durable in the log.
    pub(crate) fn networks_logged(
        &mut self,
        ticket: Ticket,
        networks: BTreeSet<NetworkId>,
        skipped: NetworksApplied,
        out: &mut Vec<Effect>,
    ) {
        let pending = networks.into_iter().map(|network| (network, self.version_of(network))).collect();
        self.await_networks(ticket, NetworkCall { pending, skipped }, out);
    }

    /// Answers `ticket` once all its networks are applied, or with the first failure.
    fn await_networks(&mut self, ticket: Ticket, mut call: NetworkCall, out: &mut Vec<Effect>) {
        call.pending.retain(|(network, version)| !self.is_applied(*network, *version));
        let Some((first, _)) = call.pending.first().copied() else {
            return out.push(Effect::ReplyNetworks(ticket, Ok(call.skipped)));
        };
        // All are applied concurrently; the answer waits for them one by one.
        call.pending.iter().for_each(|(network, _)| self.drive(*network, out));
        self.network_calls.insert(ticket, call);
        self.await_network(first, Waiter::Call(ticket), out);
    }

    /// Whether `network` is applied at `version` or later. A network that is no longer wanted blocks no waiter.
    pub(crate) fn is_applied(&self, network: NetworkId, version: u64) -> bool {
        match self.nets.get(&network).map(|net| (net.applied, net.leaving)) {
            // The versions start again if the network was removed meanwhile.
            Some((AppliedState::At(applied), _)) => applied >= version.min(self.version_of(network)),
            // It stays in the log until its action ends, but no further call would notify a waiter.
            Some((AppliedState::Gone, true)) => true,
            Some((AppliedState::Unknown | AppliedState::Gone, _)) | None => {
                !self.state.described.networks.contains_key(&network)
            }
        }
    }

    pub(crate) fn is_gone(&self, network: NetworkId) -> bool {
        self.nets.get(&network).is_some_and(|net| net.applied == AppliedState::Gone && net.busy.is_none())
    }

    /// Those of `networks` that are removed and unused. From here on, a description of one of them counts as a change.
    pub(crate) fn gone_networks(&mut self, mut networks: Vec<NetworkId>) -> Vec<NetworkId> {
        networks.retain(|network| self.is_gone(*network) && !self.is_used(*network));
        for network in &networks {
            if let Some(net) = self.nets.get_mut(network) {
                net.leaving = true;
            }
        }
        networks
    }

    /// Notifies `waiter` when the state of `network` changes.
    pub(crate) fn await_network(&mut self, network: NetworkId, waiter: Waiter, out: &mut Vec<Effect>) {
        self.nets.entry(network).or_insert_with(Net::fresh).waiting.insert(waiter);
        self.drive(network, out);
    }

    /// Removes `network`, and notifies `waiter` when that is done.
    pub(crate) fn remove_network(&mut self, network: NetworkId, waiter: Waiter, out: &mut Vec<Effect>) {
        self.nets.entry(network).or_insert_with(Net::fresh).leaving = true;
        self.await_network(network, waiter, out);
    }

    /// Removes `network` without a waiter.
    pub(crate) fn collect_network(&mut self, network: NetworkId, out: &mut Vec<Effect>) {
        let net = self.nets.entry(network).or_insert_with(Net::fresh);
        (net.leaving, net.is_collected) = (true, true);
        self.drive(network, out);
    }

    /// Whether `network` needs calls without a waiter. A removal is retried by the action that needs it, if any.
    fn is_self_driven(&self, network: NetworkId) -> bool {
        self.nets.get(&network).is_some_and(|net| !net.leaving || net.is_collected)
    }

    /// Starts the next call for `network`, if it needs one and none is in progress.
    fn drive(&mut self, network: NetworkId, out: &mut Vec<Effect>) {
        let net = self.nets.entry(network).or_insert_with(Net::fresh);
        if net.busy.is_some() {
            return;
        }
        let op = if net.leaving {
            if net.applied == AppliedState::Gone && !net.is_collected {
                return;
            }
            net.busy = Some(AppliedState::Gone);
            net.applied = AppliedState::Unknown;
            Op::NoNetwork(network)
        } else {
            if net.applied == AppliedState::At(net.version) {
                return;
            }
            let Some(mut wanted) = self.state.described.assemble(network, net.version, &self.remote) else { return };
            self.restorations.withhold_ports(&mut wanted);
            net.busy = Some(AppliedState::At(net.version));
            Op::Network(Arc::new(wanted))
        };
        self.call(CallFor::Network(network), op, out);
    }

    pub(crate) fn network_called(
        &mut self,
        network: NetworkId,
        result: Result<(), DriverError>,
        out: &mut Vec<Effect>,
    ) {
        let Some(net) = self.nets.get_mut(&network) else { return };
        let Some(to) = net.busy.take() else { return };
        let is_collected = result.is_ok() && to == AppliedState::Gone && std::mem::take(&mut net.is_collected);
        if result.is_ok() {
            net.applied = to;
            net.tries = 0;
        } else {
            net.applied = AppliedState::Unknown;
            net.tries += 1;
            let when = self.now + backoff(net.tries);
            if self.is_self_driven(network) {
                self.wake(when, Timer::Network(network), out);
            }
        }
        if is_collected {
            self.network_collected(network);
        }
        let waiting = self.nets.get_mut(&network).map(|net| std::mem::take(&mut net.waiting)).unwrap_or_default();
        for waiter in waiting {
            match waiter {
                Waiter::Action(subject) => {
                    self.record_event(subject, RawEvent::NetworkCalled(result.clone()));
                    self.networks_changed(subject, result.clone(), out);
                }
                Waiter::Call(ticket) => {
                    let Some(call) = self.network_calls.remove(&ticket) else { continue };
                    match &result {
                        Ok(()) => self.await_networks(ticket, call, out),
                        Err(error) => {
                            let refusal = Refusal::Unknown(failure!(
                                NetworkSetupFailed,
                                "network {network} is not set up yet: {error}"
                            ));
                            out.push(Effect::ReplyNetworks(ticket, Err(refusal)));
                        }
                    }
                }
            }
        }
        // Changes that arrived meanwhile may have no waiter.
        if result.is_ok() && self.is_self_driven(network) {
            self.drive(network, out);
        } else if is_collected && self.nets.get(&network).is_some_and(|net| net.waiting.is_empty()) {
            self.nets.remove(&network);
        }
    }

    pub(crate) fn network_backoff_elapsed(&mut self, network: NetworkId, out: &mut Vec<Effect>) {
        if self.is_self_driven(network) {
            self.drive(network, out);
        }
    }
}
