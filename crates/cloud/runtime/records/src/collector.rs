//! Deletes the keys that no request deletes: surplus tombstones, and the bookkeeping of deleted owners.
//!
//! A pass decides from the state alone. So it also covers projects that are emptied after their deletion, and those that an
//! earlier release deleted. Every coordinator runs passes, at its start and after changes; an idle cell has none.
//!
//! Out of scope: tenants' resources, which outlive their project as they do in OpenStack. Secrets are the exception:
//! only a token of their project lists them.

pub(crate) mod rules;
#[cfg(test)]
mod tests;

use std::time::Duration;

use identity::record::{Project, User};
use key_manager::cleanup::EXPIRY_REASON;
use servers::DeletedServer;
use store::{CompleteView, DecideError, Reader, Record};
use world::World;
use world::origin::{self, Origin};

use crate::collector::rules::{NETWORK_COUNTERS, QUOTA_COUNTERS, Rule};

/// The pause after a pass grows with the owners that it visited, so that its share of the CPU does not grow with the cell.
const PAUSE_PER_VISIT: Duration = Duration::from_millis(1);
/// A pass yields to other tasks after this many visits.
const VISITS_PER_TURN: u32 = 256;

/// Rules that run together.
struct Pass {
    /// The prefixes whose changes start it.
    triggers: &'static [&'static str],
    /// The time from a change to the pass, so that one pass serves many changes.
    delay: Duration,
    rules: &'static [Rule],
}

const TOMBSTONES: Pass = Pass {
    triggers: &[DeletedServer::TABLE],
    delay: Duration::from_secs(2),
    // In this order, so that one project's surplus does not displace the tombstones of others.
    rules: &[Rule::ProjectTombstones, Rule::CellTombstones],
};

const DELETED_OWNERS: Pass = Pass {
    triggers: &[
        Project::TABLE,
        User::TABLE,
        images::Image::TABLE,
        NETWORK_COUNTERS,
        QUOTA_COUNTERS,
        idempotency::COUNTERS,
        key_manager::quota::USAGE,
    ],
    delay: Duration::from_secs(30),
    // The secrets and then the group are first, because their deletion empties the project.
    rules: &[
        Rule::ProjectSecrets,
        Rule::ExpiredSecrets,
        Rule::DefaultGroup,
        Rule::Counters(NETWORK_COUNTERS),
        Rule::Counters(QUOTA_COUNTERS),
        Rule::Counters(balancers::keys::USAGE),
        Rule::Counters(key_manager::quota::USAGE),
        Rule::Counters(idempotency::COUNTERS),
        Rule::ImageIds,
        Rule::BinRetention,
    ],
};

/// Collects for as long as the process runs. The view must be complete, and have all [indexes](crate::indexes).
pub fn start(world: &World, view: &CompleteView) {
    for pass in [TOMBSTONES, DELETED_OWNERS] {
        world.spawn("record collector", pass.repeat(world.clone(), view.clone()));
    }
}

impl Pass {
    async fn repeat(self, world: World, view: CompleteView) {
        loop {
            world.sleep(self.delay).await;
            let seen = view.revision();
            match self.run(&world, &view).await {
                Ok(visits) => {
                    world.sleep(PAUSE_PER_VISIT * visits).await;
                    view.changed(self.triggers, seen).await;
                }
                Err(error) => tracing::debug!(%error, "the collection of unused keys is retried"),
            }
        }
    }

    /// Returns the number of visits.
    async fn run(&self, world: &World, view: &CompleteView) -> Result<u32, DecideError> {
        let mut visits: u32 = 0;
        for rule in self.rules {
            let mut cursor = String::new();
            // Most owners need nothing, and a peek sends no request to the store.
            while let Some(visit) = view.peek(|reader| rule.visit_next(reader, world, &cursor)) {
                // After a commit the same owner may have more to delete.
                if visit.txn.ops.is_empty() || !commit_visit(world, view, *rule, &cursor).await? {
                    cursor = visit.cursor;
                }
                visits += 1;
                if visits.is_multiple_of(VISITS_PER_TURN) {
                    world.sleep(PAUSE_PER_VISIT).await;
                }
            }
        }
        Ok(visits)
    }
}

/// Decides the visit again on the newest state. Returns whether it has deleted anything.
async fn commit_visit(world: &World, view: &CompleteView, rule: Rule, cursor: &str) -> Result<bool, DecideError> {
    let decided = view.decide(|reader: &Reader<'_>, txn| {
        if let Some(visit) = rule.visit_next(reader, world, cursor) {
            *txn = visit.txn;
        }
        Ok::<(), DecideError>(())
    });
    let is_expiry = matches!(rule, Rule::ExpiredSecrets);
    let origin = Origin::background("cleanup", if is_expiry { EXPIRY_REASON } else { "the project was deleted" });
    let Some(revision) = origin::scope(origin, decided).await?.revision else { return Ok(false) };
    view.reach(revision).await?;
    Ok(true)
}
