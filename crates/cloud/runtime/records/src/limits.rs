//! Enforces the [limit](store::RecordLimit) that each table declares, for every transaction of [`View::decide`].
//!
//! The usage comes from the view's [tally](store::tally), and the maximums from the configuration keys `limits.*`. No
//! counter is stored, so concurrent requests can exceed a limit by their own size. No limit applies until the view is
//! loaded.
//!
//! Counts and bytes are checked only for the `POST`, `PUT` and `PATCH` requests of API clients. Deletions, logins,
//! accepted operations and operator commands always pass, except for an import into a nearly full store.
//!
//! Out of scope: OpenStack's quotas, and the measurement of the store's free space ([`SpaceCheck`]).

mod check;
mod refusal;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use recycle_bin::{Account, Ledger};
use store::port::LIMITS;
use store::tally::Usage;
use store::{Limiter, OwnerKind, Reader, Txn, View};
use throttle::{Report, Subject};
use world::World;
use world::origin::{ApiCaller, Origin};

use crate::limits::check::Check;
use crate::limits::refusal::Refusal;

/// The operations of a transaction that trimming leaves to a commit hook.
const HOOK_OPERATIONS: usize = 6;

/// Refuses growth when the store nears its size limit.
pub trait SpaceCheck: Send + Sync {
    /// The text for the tenant, if a request that creates or enlarges a resource must be refused. `stored` is the usage
    /// of the whole store. It runs under the view's lock, so it must be short and must not use the view.
    fn refusal(&self, stored: Usage) -> Option<String>;
}

/// The limiter of one process.
pub struct RecordLimits {
    world: World,
    report: Report,
    space: OnceLock<Arc<dyn SpaceCheck>>,
}

impl RecordLimits {
    /// Limits all later decisions of `view`, and counts their refusals in `report`.
    pub fn install(world: &World, view: &View, report: Report) -> Arc<RecordLimits> {
        let limits = Arc::new(RecordLimits { world: world.clone(), report, space: OnceLock::new() });
        view.set_limiter(Arc::clone(&limits) as Arc<dyn Limiter>);
        limits
    }

    /// Applies `check` from now on. Only the first check is accepted.
    pub fn set_space_check(&self, check: Arc<dyn SpaceCheck>) {
        let _first_stays = self.space.set(check);
    }

    fn report(&self, refusal: &Refusal<'_>, origin: Option<&Origin>) {
        let subject = match refusal.kind {
            OwnerKind::Project => Subject::Project(refusal.owner.to_owned()),
            OwnerKind::User => Subject::User(refusal.owner.to_owned()),
            OwnerKind::Domain => {
                let actor = origin.and_then(|origin| origin.actor.get());
                Subject::User(actor.map(|actor| actor.id.clone()).unwrap_or_default())
            }
        };
        self.report.refused(self.world.now(), refusal.setting, subject);
    }
}

impl Limiter for RecordLimits {
    fn enforce(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), String> {
        recycle_bin::shed_entries(txn, LIMITS.operations - HOOK_OPERATIONS);
        let origin = world::origin::current();
        let caller = origin.as_deref().and_then(limited_caller);
        // An import can be larger than the store.
        let is_import = origin.as_deref().is_some_and(|origin| origin.action == importer::Action::Create.audit_name());
        let is_limited = caller.is_some() || is_import;
        let changes = reader.usage_changes(txn);
        let Some(tally) = reader.tally() else {
            // The usage is unknown during the load, so a decision that a limit could refuse is made again afterwards.
            if changes.iter().any(|change| check::may_exceed_limit(change, is_limited)) {
                reader.require_complete();
            }
            return Ok(());
        };
        let check = Check { reader, tally, changes, caller };
        if let Some(refusal) = check.refusal() {
            self.report(&refusal, origin.as_deref());
            return Err(refusal.to_string());
        }
        if is_limited
            && check.enlarges_resources()
            && let Some(text) = self.space.get().and_then(|space| space.refusal(subtract_bin(reader, tally.total())))
        {
            return Err(text);
        }
        let surplus = check.surplus();
        for key in surplus {
            if txn.operations() + HOOK_OPERATIONS < LIMITS.operations && txn.ops.iter().all(|op| *op.key() != key) {
                txn.delete(key);
            }
        }
        Ok(())
    }
}

/// The usage without the recycle bin, which must not make a create fail. Its reconciler frees that space.
fn subtract_bin(reader: &Reader<'_>, mut stored: Usage) -> Usage {
    // Reading the ledger fails the decision if an entry is unreadable.
    if !reader.has_unreadable() {
        let bin = Ledger::of(reader).usage(&Account::Store);
        stored.records = stored.records.saturating_sub(bin.entries);
        stored.bytes = stored.bytes.saturating_sub(bin.retained + bin.releasing);
    }
    stored
}

/// The caller of a request whose counts and bytes are limited.
fn limited_caller(origin: &Origin) -> Option<ApiCaller> {
    let caller = *origin.api_caller.get()?;
    let writes = ["POST ", "PUT ", "PATCH "].iter().any(|method| origin.action.starts_with(method));
    (writes && !origin.is_removal()).then_some(caller)
}
