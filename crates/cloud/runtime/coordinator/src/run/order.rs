//! The lane in which an operation waits, and the order in which a backlog is resumed. Pure.

use std::collections::BTreeMap;

use crate::queue::{Class, Lane};
use crate::record::Operation;
use crate::workflow::Workflow;

/// Whether the operation is urgent from its first step. A delete is: it has no step before its point of no return.
pub(super) fn is_urgent(class: &Class, operation: &Operation, workflow: Option<&Workflow>) -> bool {
    class.is_internal || operation.abort.is_some() || workflow.is_some_and(|workflow| workflow.no_return == 0)
}

pub(super) fn lane(is_urgent: bool, has_started: bool) -> Lane {
    match (is_urgent, has_started) {
        (true, _) => Lane::Urgent,
        (false, true) => Lane::Started,
        (false, false) => Lane::Normal,
    }
}

/// Returns the items of urgent operations first. Flows alternate, each with its oldest operation first.
pub(super) fn fair_order<'a, T>(
    mut operations: Vec<(Operation, T)>,
    workflow: impl Fn(&Operation) -> Option<&'a Workflow>,
) -> Vec<T> {
    operations.sort_by_key(|(operation, _)| operation.accepted.sort_key());
    let mut counts = BTreeMap::new();
    let ranked = operations.into_iter().map(|(operation, item)| {
        let class = Class::of(&operation);
        let is_normal = !is_urgent(&class, &operation, workflow(&operation));
        let count = counts.entry((is_normal, class.flow)).or_insert(0_usize);
        *count += 1;
        ((is_normal, *count), item)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}
