//! The stored health of a balancer. It is written only when it changes, so an idle cell writes nothing.

use std::collections::BTreeSet;

use store::{DecodeError, Reader, Record, Txn};

use crate::id::MemberId;
use crate::model::{Balancer, Health};
use crate::tree::BalancerTree;

/// The longest description of a problem that is stored.
const PROBLEM_CHARS_MAX: usize = 512;

/// The health that the balancer's present node has reported; `None`: it is healthy.
pub fn of(reader: &Reader<'_>, balancer: &Balancer) -> Result<Option<Health>, DecodeError> {
    let stored = reader.get::<Health>(&balancer.id)?.map(|(health, _)| health);
    Ok(stored.filter(|health| health.epoch == balancer.epoch))
}

/// Stores a node's report, if it differs from the stored one. It ignores reports from another placement epoch, and
/// members that the balancer does not have.
pub fn record(reader: &Reader<'_>, txn: &mut Txn, mut report: Health) -> Result<(), DecodeError> {
    let found = reader.get::<Balancer>(&report.balancer)?;
    let Some((balancer, revision)) = found.filter(|(balancer, _)| balancer.epoch == report.epoch) else {
        return Ok(());
    };
    if !report.failed_members.is_empty() {
        let members: BTreeSet<MemberId> =
            BalancerTree::read(reader, balancer)?.all_members().map(|member| member.id).collect();
        report.failed_members.retain(|member| members.contains(member));
    }
    report.problem = report.problem.map(|problem| problem.chars().take(PROBLEM_CHARS_MAX).collect());
    let is_healthy = report.failed_members.is_empty() && report.problem.is_none();
    match reader.get::<Health>(&report.balancer)? {
        None if is_healthy => return Ok(()),
        Some((stored, _)) if stored == report => return Ok(()),
        None => txn.create(report.key(), report.encode()),
        Some((_, stored)) if is_healthy => txn.remove(report.key(), stored),
        Some((_, stored)) => txn.replace(report.key(), stored, report.encode()),
    };
    txn.unchanged(Balancer::key_of(&report.balancer), revision);
    Ok(())
}
