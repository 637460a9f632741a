//! Commits the restore of an entry of the recycle bin, with the operation that applies it.

use balancers::BalancerError;
use balancers::deleted::{DeletedObjects, list_objects};
use balancers::restore::{self, RestoreStage};
use balancers::tls_file::FileWriter;
use networks::{Plan, Requester};
use recycle_bin::{BinEntry, EntryId, StateError};
use store::Reader;
use telemetry::Cx;

use super::Balancers;
use crate::operation::{self, Intent};

impl Balancers {
    /// Restores the entry `id`, whose content is `deleted`. A repetition changes nothing.
    pub async fn restore(
        &self,
        cx: &Cx,
        requester: &Requester,
        id: &EntryId,
        deleted: &DeletedObjects,
    ) -> Result<(), BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        let _exclusive = self.restores.lock().await;
        loop {
            let decided = self.view.decide_until(cx.deadline(), |reader, txn| {
                let Some((entry, revision)) = reader.get::<BinEntry>(id)?.filter(|(entry, _)| entry.is_retained())
                else {
                    return check_restored(reader, id, deleted).map(|()| RestoreStage::Objects);
                };
                let mut plan = Plan::new(reader, cx.world(), &self.picks, requester);
                let stage = restore::write_next(&mut plan, writer, deleted, &entry, revision)?;
                *txn = plan.finish().0;
                if stage != RestoreStage::Files {
                    operation::begin(cx, reader, txn, &self.owners, (deleted.tree.balancer.id, Intent::Apply))?;
                }
                Ok(stage)
            });
            if Box::pin(decided).await?.value == RestoreStage::Objects {
                return Ok(());
            }
        }
    }
}

/// Distinguishes an entry that an earlier attempt has consumed from one that was released.
fn check_restored(reader: &Reader<'_>, id: &EntryId, deleted: &DeletedObjects) -> Result<(), BalancerError> {
    let tree = balancers::query::load(reader, deleted.tree.balancer.id)?;
    if tree.is_some_and(|tree| !list_objects(&tree).is_disjoint(&deleted.objects)) {
        return Ok(());
    }
    Err(BalancerError::Conflict(StateError::Releasing(id.clone()).to_string()))
}
