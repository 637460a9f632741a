//! Decides which operation a load balancer needs because of its nodes.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use balancers::{Balancer, BalancerId};
use migration::balancer_plan::find_required_uplinks;
use nodes::uplinks::select_disconnected_nodes;
use store::{DecodeError, Reader};

use crate::choice::{self, Context};
use crate::index;
use crate::operation::{self, Intent};
use crate::stale::StaleInstance;

/// A coordinator's conclusions that are not in the store.
#[derive(Default)]
pub(super) struct Evidence {
    /// The nodes with load balancers whose host is unreachable, or whose agent has been down for too long.
    pub(super) lost: BTreeSet<String>,
    /// The load balancers that their node lacked, or that were in error, when it connected; each with its generation then.
    pub(super) unconfirmed: BTreeMap<BalancerId, u64>,
}

/// An operation that is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Repair {
    pub(super) intent: Intent,
    pub(super) reason: &'static str,
    /// Whether its own node may be about to return, as when a partition heals.
    pub(super) is_patient: bool,
}

/// Finds the repairs in one state.
pub(super) struct Inspector<'a> {
    reader: &'a Reader<'a>,
    context: &'a Context,
    evidence: &'a Evidence,
    has_candidate: OnceCell<bool>,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(reader: &'a Reader<'a>, context: &'a Context, evidence: &'a Evidence) -> Inspector<'a> {
        Inspector { reader, context, evidence, has_candidate: OnceCell::new() }
    }

    /// All repairs. Only the load balancers of nodes that have a problem are read.
    pub(super) fn all(&self) -> BTreeMap<BalancerId, Repair> {
        let reader = self.reader;
        let mut suspects: BTreeSet<BalancerId> = index::waiting(reader).into_iter().collect();
        suspects.extend(self.evidence.unconfirmed.keys().copied());
        let placed: Vec<&str> = index::nodes(reader, index::PLACED).collect();
        let disconnected = select_disconnected_nodes(reader, &placed);
        for node in placed {
            if disconnected.contains(node)
                || self.is_lost(node).unwrap_or(false)
                || choice::is_drained(reader, node).unwrap_or(false)
            {
                suspects.extend(index::on_node(reader, index::PLACED, node));
            }
        }
        for node in index::nodes(reader, index::STALE).filter(|node| self.can_clean(node)) {
            suspects.extend(index::on_node(reader, index::STALE, node));
        }
        suspects.into_iter().filter_map(|id| Some((id, self.repair(id).ok()??))).collect()
    }

    /// The repair of one load balancer, even if it is in progress.
    pub(super) fn repair(&self, id: BalancerId) -> Result<Option<Repair>, DecodeError> {
        if let Some((balancer, _)) = self.reader.shared::<Balancer>(&id)?.filter(|(it, _)| !it.deleting)
            && let Some(repair) = self.placement(&balancer)?
        {
            return Ok(Some(repair));
        }
        let is_due = StaleInstance::of(self.reader, id)?.iter().any(|(stale, _)| self.can_clean(&stale.node));
        let reason = "a previous node is connected, fenced or removed";
        Ok(is_due.then_some(Repair { intent: Intent::Cleanup, reason, is_patient: false }))
    }

    fn placement(&self, balancer: &Balancer) -> Result<Option<Repair>, DecodeError> {
        let waits = operation::waits_for_node(balancer);
        let apply = |reason| Repair { intent: Intent::Apply, reason, is_patient: false };
        let intent = Intent::Failover { epoch: balancer.epoch, recreates: false };
        let Some(node) = balancer.node.as_deref() else {
            return Ok((waits && self.has_candidate(balancer)).then(|| apply("a node is available")));
        };
        if self.is_lost(node)? {
            // Without a candidate, the operation records the error.
            let is_due = balancer.failure.is_none() || self.has_candidate(balancer);
            return Ok(is_due.then_some(Repair { intent, reason: "its node has failed", is_patient: waits }));
        }
        if choice::is_drained(self.reader, node)? && self.has_candidate(balancer) {
            return Ok(Some(Repair { intent, reason: "its node is drained", is_patient: false }));
        }
        if self.is_disconnected(balancer, node) && self.has_candidate(balancer) {
            return Ok(Some(Repair { intent, reason: "its node has lost a physical network", is_patient: false }));
        }
        let is_unconfirmed = waits || self.evidence.unconfirmed.get(&balancer.id) == Some(&balancer.generation);
        Ok((is_unconfirmed && self.context.is_connected(node)).then(|| apply("its node has connected")))
    }

    fn is_lost(&self, node: &str) -> Result<bool, DecodeError> {
        Ok(self.evidence.lost.contains(node) || choice::is_off(self.reader, node)?)
    }

    fn is_disconnected(&self, balancer: &Balancer, node: &str) -> bool {
        find_required_uplinks(self.reader, balancer).check_named(self.reader, node).is_err()
    }

    fn can_clean(&self, node: &str) -> bool {
        self.context.is_connected(node) || choice::is_off(self.reader, node).unwrap_or(false)
    }

    fn has_candidate(&self, balancer: &Balancer) -> bool {
        let uplinks = find_required_uplinks(self.reader, balancer);
        if !uplinks.is_empty() {
            return self.context.candidates(self.reader).any(|node| uplinks.check(self.reader, &node).is_ok());
        }
        *self.has_candidate.get_or_init(|| self.context.candidates(self.reader).next().is_some())
    }
}
