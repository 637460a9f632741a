//! The reconciler's state, and its transitions: commits, sessions and answers turn into pending changes, and those into
//! pushes. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use networks::affected::{ChangeMark, ChangeSet, NodeChanges, NodeName, Tracker, Urgency};
use networks::{GroupId, PortId, RouterId};
use node_spec::message::bytes;
use proto::agent::v1 as wire;
use store::{Batch, Revision};
use world::Mono;

use super::call::{Answer, PreparedPush, SkippedParts};
use super::feed::changes_physnets;
use super::progress::Progress;
use super::updates::Updates;
use crate::confirmation::Confirmations;
use crate::description::PushedPort;
use crate::push_schedule::{Backlog, PushSchedule};
use crate::sessions::SessionId;
use crate::underlay::Endpoints;

/// The pause before a port is pushed again whose guest the node did not know.
const UNKNOWN_PORT_PAUSE: Duration = Duration::from_millis(500);
/// The number of pushes after which the pause is [`UNKNOWN_PORT_LONG_PAUSE`].
const UNKNOWN_PORT_QUICK_TRIES: u32 = 20;
const UNKNOWN_PORT_LONG_PAUSE: Duration = Duration::from_secs(5);
/// The number of all such pushes, which last ten minutes. A command that brings the port will be rebuilt and include the
/// change, or it predates the change: then it is in flight, or queued on the node behind other actions of its guest.
const UNKNOWN_PORT_TRIES: u32 = 140;

/// A port whose guest the node did not know.
struct UnknownPort {
    /// The time of the next push; `None`: it is scheduled.
    retry: Option<Mono>,
    tries: u32,
}

/// The changes of the commits that were applied since the last round.
#[derive(Default)]
pub(super) struct NewChanges {
    pub(super) changes: ChangeSet,
    /// The newest revision that changed the endpoint of a node.
    pub(super) endpoints: Option<u64>,
    /// Whether the bridges of a node have changed.
    pub(super) has_new_bridges: bool,
    /// The nodes whose mapping of physical networks may have changed.
    pub(super) remapped: BTreeSet<NodeName>,
}

pub(super) struct PushState {
    pub(super) tracker: Tracker,
    pub(super) endpoints: Endpoints,
    /// The revision that the tracker is current to.
    pub(super) seen: Revision,
    /// Connected nodes, whose full state has been pushed or scheduled for this session.
    pub(super) connected: BTreeMap<NodeName, SessionId>,
    pub(super) schedule: PushSchedule,
    /// Routers whose node assignment must be checked.
    pub(super) router_nodes: BTreeSet<RouterId>,
    unknown_ports: BTreeMap<NodeName, BTreeMap<PortId, UnknownPort>>,
    progress: Progress,
}

impl PushState {
    /// The state of the coordinator `own`, without sessions.
    pub(super) fn new(own: &str, tracker: Tracker, endpoints: Endpoints, seen: Revision) -> PushState {
        PushState {
            tracker,
            endpoints,
            seen,
            connected: BTreeMap::new(),
            schedule: PushSchedule::new(own),
            router_nodes: BTreeSet::new(),
            unknown_ports: BTreeMap::new(),
            progress: Progress::default(),
        }
    }

    /// Whether no push is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.schedule.is_empty() && self.unknown_ports.is_empty()
    }

    /// Applies one commit.
    pub(super) fn apply(&mut self, batch: &Batch, new: &mut NewChanges) {
        self.seen = batch.revision;
        self.tracker.apply(batch, &mut new.changes);
        self.progress.activated(batch.revision.as_u64(), self.tracker.take_activated());
        let nodes = self.endpoints.apply(batch);
        new.has_new_bridges |= !nodes.bridges.is_empty();
        new.remapped.extend(nodes.bridges.iter().map(|node| NodeName::from(node.as_str())));
        if batch.events.iter().any(changes_physnets) {
            new.remapped.extend(self.connected.keys().cloned());
        }
        for node in &nodes.endpoints {
            new.endpoints = Some(batch.revision.as_u64());
            self.tracker.endpoint_changed(node, &mut new.changes);
            self.router_nodes.extend(self.tracker.routers_on(node));
        }
        for node in nodes.own {
            new.changes.on(&NodeName::from(node), Urgency::Prompt).underlay = true;
        }
        for router in nodes.bridges.iter().flat_map(|node| self.tracker.routers_on(node)) {
            new.changes.router(router, Urgency::Prompt);
            self.router_nodes.insert(router);
        }
    }

    /// Schedules changes after revision `after` for the nodes that need them.
    pub(super) fn distribute(&mut self, changes: ChangeSet, after: u64, now: Mono) {
        self.router_nodes.extend(changes.router_nodes);
        for (node, later) in changes.nodes {
            self.schedule.add(&node, now, after, |parts| parts.merge(later));
            // A new guest needs its router and its peers, although that change is batched.
            self.schedule.expedite(&node, now);
        }
        for (topic, mark) in changes.topics {
            for node in self.tracker.subscribers(topic) {
                self.schedule.add(node, now, after, |parts| {
                    parts.differences.insert(topic);
                    parts.mark.merge(mark);
                });
            }
        }
        for (router, mark) in changes.routers {
            for node in self.tracker.nodes_running(router) {
                self.schedule.add(node, now, after, |parts| {
                    parts.routers.insert(router);
                    parts.mark.merge(mark);
                });
            }
        }
    }

    /// Schedules the underlay description for every node, with its complete state if `is_complete`.
    pub(super) fn schedule_all(&mut self, mark: ChangeMark, is_complete: bool, now: Mono) {
        for node in self.connected.keys() {
            let parts = if is_complete { self.tracker.all_on(node) } else { NodeChanges::default() };
            let later = NodeChanges { underlay: true, mark, ..parts };
            self.schedule.add(node, now, self.seen.as_u64(), |parts| parts.merge(later));
        }
    }

    /// Starts or ends a session. The first push covers the node's whole state, since it may have missed any change.
    pub(super) fn set_session(&mut self, node: &NodeName, session: Option<SessionId>, now: Mono) {
        self.unknown_ports.remove(node);
        let Some(session) = session else {
            self.connected.remove(node);
            self.schedule.disconnect(node);
            return self.progress.disconnected(node);
        };
        self.connected.insert(Arc::clone(node), session);
        self.progress.connected(node);
        self.schedule.connect(node);
        let mark = ChangeMark { revision: self.seen.as_u64(), urgency: Urgency::Prompt };
        let mut all = NodeChanges { underlay: true, mark, ..self.tracker.all_on(node) };
        // A restarted agent lacks its remote state, and after a restore no summary would match.
        let has_state = session.synced_revision > 0
            && Revision::from_u64(session.synced_revision).generation() == self.seen.generation();
        if !has_state {
            return self.schedule.add(node, now, self.seen.as_u64(), |parts| *parts = all);
        }
        all.summarized = std::mem::take(&mut all.complete);
        all.summarized_ports = std::mem::take(&mut all.ports);
        self.schedule.add_resync(node, now, self.seen.as_u64(), all);
        // A removed rule, route or external address must not wait, although it predates this session.
        if self.tracker.has_own_changes(node, session.synced_revision) {
            self.schedule.expedite(node, now);
        }
    }

    /// Schedules the unknown ports whose retry is due.
    pub(super) fn retry_unknown_ports(&mut self, now: Mono) {
        for (node, ports) in &mut self.unknown_ports {
            for (port, unknown) in ports {
                if unknown.retry.take_if(|retry| *retry <= now).is_some() {
                    self.schedule.force(node, now, self.seen.as_u64(), |parts| parts.ports.extend([*port]));
                }
            }
        }
    }

    /// The push of a backlog. `configured` is the revision of `settings`.
    pub(super) fn prepare(
        &self,
        node: &str,
        backlog: &Backlog,
        updates: &mut Updates,
        (settings, configured): (&Settings, u64),
    ) -> PreparedPush {
        let (parts, revision) = (&backlog.parts, self.seen.as_u64());
        let mut request = updates.request((&self.tracker, &self.endpoints), node, parts, backlog.after);
        let gone = |group: &GroupId| wire::GroupGone { id: bytes(group.as_uuid()), revision };
        request.groups_gone = parts.unreferenced.iter().map(gone).collect();
        request.underlay =
            parts.underlay.then(|| (&self.endpoints.underlay_for(node, settings, revision.max(configured))).into());
        let is_all = !backlog.is_member_check
            && self.unknown_ports.get(node).is_none_or(|ports| ports.keys().all(|it| parts.ports.contains(it)));
        // The agent may have restarted since, and the new process lacks the state pushed to this one.
        let incarnation = self.connected.get(node).and_then(|session| session.incarnation).filter(|_| is_all);
        let mut routers = parts.routers.clone();
        for router in &parts.released {
            if self.tracker.runs(node, *router) {
                routers.insert(*router);
            } else {
                // An empty description also works for a deleted router, and reveals nothing about one that the agent has named.
                request.routers.push(wire::RouterState { id: router.to_string(), revision, ..Default::default() });
            }
        }
        // An agent waits for the networks that a push names or changes. A router that it has logged already changes none,
        // even if applying it has failed.
        let joined = routers.iter().flat_map(|router| self.tracker.joined_by(*router));
        let mut networks = parts.networks.clone();
        networks.extend(joined.filter(|network| self.tracker.has_network(node, *network)));
        let list = |router: RouterId| self.tracker.known_index(router, node);
        // A node drops a network whose first guest has not arrived, and that guest's command may predate the change. It
        // reports only unknown ports, so each changed network is sent with one.
        let mut ports = self.tracker.pick_nics(node, parts.networks.clone());
        ports.extend(parts.ports.union(&parts.summarized_ports).copied());
        let to_pushed = |id: PortId| PushedPort {
            id,
            allows_summary: parts.summarized_ports.contains(&id) && !parts.ports.contains(&id),
            was_unknown: self.unknown_ports.get(node).is_some_and(|unknown| unknown.contains_key(&id)),
        };
        PreparedPush {
            request,
            routers: routers.iter().map(|router| (*router, list(*router))).collect(),
            networks,
            ports: ports.into_iter().map(to_pushed).collect(),
            known: incarnation.map(|incarnation| wire::KnownNetworks { incarnation, revision }),
        }
    }

    /// Ends a call whose backlog had all changes up to revision `through`.
    pub(super) fn answered(&mut self, node: &NodeName, backlog: Backlog, through: u64, answer: Answer, now: Mono) {
        let skipped = match answer {
            Answer::Known(known) if known < backlog.parts.mark.revision => {
                if known > backlog.after {
                    self.progress.applied(node, known);
                }
                return self.schedule.behind(node, backlog, now, known);
            }
            Answer::Known(_) => SkippedParts::default(),
            Answer::Applied { skipped, mut dedicated } => {
                // Those of this push are not repeated, so that a faulty agent cannot cause a loop.
                dedicated.retain(|router| !backlog.parts.released.contains(router));
                self.release_outdated_gateways(node, dedicated, now);
                skipped
            }
        };
        self.schedule.succeeded(node);
        let sent = &backlog.parts;
        // Only summaries and differences are repeated, so that a faulty agent cannot cause a loop.
        let ports = &skipped.ports & &sent.summarized_ports;
        let mut topics = skipped.topics;
        topics.retain(|topic| sent.differences.contains(topic) || sent.summarized.contains(topic));
        topics.retain(|topic| self.tracker.is_subscriber(*topic, node));
        if backlog.is_member_check {
            if !topics.is_empty() {
                self.schedule.add_outdated_groups(node, now, topics);
            }
            return;
        }
        self.note_unknown_ports(node, &(&sent.ports | &sent.summarized_ports), &skipped.unknown, now);
        // After a mismatch, the next push completes the node's state and confirms it.
        if ports.is_empty() && topics.is_disjoint(&sent.summarized) {
            self.progress.applied(node, through);
        }
        if !ports.is_empty() || !topics.is_empty() {
            self.schedule.force(node, now, self.seen.as_u64(), |parts| {
                // The node has dropped the networks of guests that it did not know, and those may have arrived since.
                parts.networks.extend(ports.iter().filter_map(|port| self.tracker.find_network(*port)));
                parts.ports.extend(ports);
                parts.complete.extend(topics);
            });
        }
    }

    /// Corrects a node that has missed the end of its role as a dedicated gateway node, or the loss of its index. It would
    /// answer for the addresses of those routers.
    fn release_outdated_gateways(&mut self, node: &NodeName, mut routers: BTreeSet<RouterId>, now: Mono) {
        routers.retain(|router| self.tracker.dedicated_gateway(*router).is_none_or(|gateway| *gateway.node != **node));
        if !routers.is_empty() {
            self.schedule.force(node, now, self.seen.as_u64(), |parts| parts.released.extend(routers));
        }
    }

    /// Ends a call that has failed.
    pub(super) fn failed(&mut self, node: &NodeName, backlog: Backlog, through: u64, now: Mono, retry: Mono) {
        self.progress.failed(node, &backlog.parts, through);
        self.schedule.failed(node, backlog, now, retry);
    }

    fn note_unknown_ports(&mut self, node: &NodeName, sent: &BTreeSet<PortId>, unknown: &BTreeSet<PortId>, now: Mono) {
        let mut ports = self.unknown_ports.remove(node).unwrap_or_default();
        // A node also reports the subports that a parent lists and that it lacks, and ports that accompany a network.
        let lacking = unknown.difference(sent).filter(|port| self.tracker.is_port_on(**port, node));
        let lacking: Vec<&PortId> = lacking.filter(|port| !ports.contains_key(*port)).collect();
        for port in sent.iter().chain(lacking) {
            let tries = ports.remove(port).map_or(0, |earlier| earlier.tries) + 1;
            if unknown.contains(port) && tries < UNKNOWN_PORT_TRIES {
                let pause = if tries < UNKNOWN_PORT_QUICK_TRIES { UNKNOWN_PORT_PAUSE } else { UNKNOWN_PORT_LONG_PAUSE };
                ports.insert(*port, UnknownPort { retry: Some(now + pause), tries });
            }
        }
        if !ports.is_empty() {
            self.unknown_ports.insert(Arc::clone(node), ports);
        }
    }

    /// Publishes the confirmations that have changed.
    pub(super) fn publish(&mut self, confirmations: &Confirmations) {
        let changed = self.progress.take_changed();
        let confirmation = |node: &NodeName| {
            let mut confirmation = self.progress.confirmation(node)?;
            confirmation.gateways.extend(self.tracker.gateways_on(node));
            // Disabled ports are listed, so that one is not active before this process has seen it enabled.
            confirmation.unconfirmed.extend(self.tracker.disabled_on(node));
            for port in self.unknown_ports.get(node).into_iter().flat_map(BTreeMap::keys) {
                confirmation.unconfirmed.extend(self.tracker.floating_ips_of(*port).map(|id| *id.as_uuid()));
                // The command that creates a guest confirms only its NICs.
                if let Some(trunk) = self.tracker.trunk_of(*port) {
                    confirmation.unconfirmed.extend([*port.as_uuid(), *trunk.as_uuid()]);
                }
            }
            Some(confirmation)
        };
        confirmations.publish(self.seen.as_u64(), changed.iter().map(|node| (Arc::clone(node), confirmation(node))));
    }
}
