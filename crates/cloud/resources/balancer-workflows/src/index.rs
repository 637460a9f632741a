//! The indexes by which the reconciler finds load balancers, at a cost that depends on the number of their nodes.

use balancers::{Balancer, BalancerId};
use store::{Index, Key, Reader, Terms};

use crate::operation;
use crate::stale::StaleInstance;

/// Load balancers by node.
pub(crate) const PLACED: &str = "balancer-workflows.placed";
/// Stale instances by node.
pub(crate) const STALE: &str = "balancer-workflows.stale";
/// The load balancers that are in error for lack of a node, under [`ALL`].
const WAITING: &str = "balancer-workflows.waiting";
const ALL: &str = "all";

/// The indexes that this crate reads. Pass them when opening a view.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of(PLACED, |balancer: &Balancer, terms: &mut Terms| terms.extend(balancer.node.as_deref())),
        Index::of(STALE, |stale: &StaleInstance, terms: &mut Terms| terms.add(&stale.node)),
        Index::of(WAITING, |balancer: &Balancer, terms: &mut Terms| {
            terms.extend(operation::waits_for_node(balancer).then_some(ALL));
        }),
    ]
}

/// The nodes that are in `index`.
pub(crate) fn nodes<'r>(reader: &'r Reader<'_>, index: &'static str) -> impl Iterator<Item = &'r str> {
    let next = move |after: Option<&str>| reader.terms_under(index, "", (after, None)).next().map(|(node, _)| node);
    std::iter::successors(next(None), move |node| next(Some(*node)))
}

/// The load balancers that `index` has for a node.
pub(crate) fn on_node(reader: &Reader<'_>, index: &'static str, node: &str) -> Vec<BalancerId> {
    reader.keys_by(index, node).filter_map(balancer_in).collect()
}

/// The load balancers that wait for a node.
pub(crate) fn waiting(reader: &Reader<'_>) -> Vec<BalancerId> {
    reader.keys_by(WAITING, ALL).filter_map(balancer_in).collect()
}

/// In both tables, the load balancer's id is the third part of a key.
fn balancer_in(key: &Key) -> Option<BalancerId> {
    key.to_text().split('/').nth(2)?.parse().ok()
}
