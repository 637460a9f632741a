//! Allocations written through the placement API: one or many consumers in one commit.
//!
//! A request replaces all allocations of a consumer; any that it omits are released. A consumer may shrink even on an
//! overcommitted provider.
//!
//! Clients cannot change consumers that the cell manages (servers): the operations that build and delete them claim and
//! release their capacity.

use std::collections::BTreeSet;

use store::{Key, Reader, Record, Txn};
use world::Wall;

use crate::catalog::CatalogKind;
use crate::claim::{self, Allocations, Claim, ConsumerId, Holder};
use crate::draft::Draft;
use crate::refusal::Refusal;

/// The consumer type if no client has set one.
pub const UNKNOWN: &str = "unknown";

/// The complete allocations requested for a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllocationRequest {
    /// The consumer.
    pub consumer: ConsumerId,
    /// Its allocations; empty deletes the consumer.
    pub allocations: Allocations,
    /// Its project.
    pub project: String,
    /// Its user.
    pub user: String,
    /// The consumer type; `None`: unchanged, or [`UNKNOWN`].
    pub consumer_type: Option<String>,
    /// The consumer generation that the client expects.
    pub expected: ExpectedGeneration,
}

/// The consumer generation that a client expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedGeneration {
    /// Not specified.
    Unspecified,
    /// The consumer has no allocations yet.
    Absent,
    /// Its generation.
    Generation(i128),
}

/// The tables whose record ids name consumers that the cell manages.
pub type ManagedTables<'a> = &'a [&'static str];

/// Adds to `txn` the replacement of these consumers' allocations.
///
/// # Errors
/// If a consumer's generation is stale or the cell manages it, or a provider or class is missing or lacks capacity.
pub fn allocate(
    reader: &Reader<'_>,
    managed: ManagedTables<'_>,
    all: &[AllocationRequest],
    now: Wall,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    let mut draft = Draft::new(reader, now);
    apply_to_draft(&mut draft, managed, all, now, txn)?;
    draft.write(txn)
}

/// Like [`allocate`], on a draft.
pub(crate) fn apply_to_draft(
    draft: &mut Draft<'_, '_>,
    managed: ManagedTables<'_>,
    all: &[AllocationRequest],
    now: Wall,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    let reader = draft.reader;
    let mut before = Vec::with_capacity(all.len());
    for request in all {
        let found = reader.get::<Claim>(&request.consumer)?;
        check_unmanaged(reader, managed, request.consumer, found.as_ref().map(|(claim, _)| claim))?;
        check_generation(request.expected, found.as_ref().map(|(claim, _)| generation(claim)))?;
        before.push(found);
    }
    // Check names first: an unknown provider or class is a bad request, not a conflict.
    for request in all {
        for provider in request.allocations.keys() {
            draft.find(*provider)?.ok_or_else(|| Refusal::UnknownAllocationProvider(provider.to_string()))?;
        }
    }
    let classes: BTreeSet<&String> =
        all.iter().flat_map(|request| request.allocations.values().flat_map(|of| of.keys())).collect();
    if let Some(unknown) = classes.into_iter().find(|class| !CatalogKind::Class.is_known(reader, class)) {
        return Err(Refusal::NoClass(unknown.clone()));
    }
    for (request, found) in all.iter().zip(before) {
        change(draft, request, found, now, txn)?;
    }
    Ok(())
}

fn change(
    draft: &mut Draft<'_, '_>,
    request: &AllocationRequest,
    found: Option<(Claim, store::Revision)>,
    now: Wall,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    for (provider, resources) in found.iter().flat_map(|(claim, _)| &claim.allocations) {
        for (class, amount) in resources {
            draft.release(*provider, class, *amount);
        }
        if request.allocations.is_empty() {
            draft.touch(*provider);
        }
    }
    for (provider, resources) in &request.allocations {
        for (class, amount) in resources {
            draft.take(*provider, class, *amount)?;
        }
    }
    let kind = |found: Option<&Claim>| {
        let before = found.map(|claim| claim.consumer_type.clone());
        request.consumer_type.clone().or(before).unwrap_or_else(|| UNKNOWN.to_owned())
    };
    let claim = |found: Option<&Claim>| Claim {
        consumer: request.consumer,
        holder: Holder::Consumer,
        allocations: request.allocations.clone(),
        groups: Vec::new(),
        project: request.project.clone(),
        user: request.user.clone(),
        consumer_type: kind(found),
        changes: found.map_or(0, |claim| claim.changes + 1),
        client_updated: Some(now),
    };
    match found {
        Some((found, revision)) if request.allocations.is_empty() => txn.remove(found.key(), revision),
        Some((found, revision)) => txn.replace(found.key(), revision, claim(Some(&found)).encode()),
        None if request.allocations.is_empty() => return Ok(()),
        None => txn.create(Claim::key_of(&request.consumer), claim(None).encode()),
    };
    Ok(())
}

/// Adds to `txn` the release of all allocations of a consumer. Increments no generation.
///
/// # Errors
/// If the consumer has no allocations, or the cell manages it.
pub fn release(
    reader: &Reader<'_>,
    managed: ManagedTables<'_>,
    consumer: ConsumerId,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    let claim = claim::release(reader, consumer, txn)?.ok_or(Refusal::NoAllocations(consumer))?;
    check_unmanaged(reader, managed, consumer, Some(&claim))
}

/// A consumer's generation as clients see it: 1 after its first allocation.
pub fn generation(claim: &Claim) -> u64 {
    claim.changes.saturating_add(1)
}

fn check_generation(expected: ExpectedGeneration, actual: Option<u64>) -> Result<(), Refusal> {
    let given = match expected {
        ExpectedGeneration::Unspecified => return Ok(()),
        ExpectedGeneration::Absent => None,
        ExpectedGeneration::Generation(given) => Some(given),
    };
    let actual = actual.map(i128::from);
    if given == actual { Ok(()) } else { Err(Refusal::StaleConsumer { actual, given }) }
}

fn check_unmanaged(
    reader: &Reader<'_>,
    managed: ManagedTables<'_>,
    consumer: ConsumerId,
    claim: Option<&Claim>,
) -> Result<(), Refusal> {
    let is_managed = |table: &&str| reader.entry(&Key::from(format!("{table}{consumer}"))).is_some();
    if claim.is_none_or(|claim| claim.client_updated.is_some()) && !managed.iter().any(is_managed) {
        return Ok(());
    }
    let text = format!(
        "The allocations of {consumer} are managed by the cell itself, with their server: change or delete the \
         server."
    );
    Err(Refusal::ManagedByCell(text))
}
