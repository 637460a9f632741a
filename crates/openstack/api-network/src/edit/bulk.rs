//! Bulk creates that exceed one transaction.
//!
//! Such a request is validated as a whole, and then committed in batches. If a batch is refused after all, the earlier
//! ones are deleted, as in Neutron's emulated bulk. An interruption leaves the first items as complete resources, and
//! the client without a definite response; a retry with its idempotency key creates the others.

use api::Fault;
use networks::{NetError, Networks, Requester};
use store::{Hookable, Record};

use super::{Editable, Planner, commit};
use crate::common::id_of;
use crate::fault::fault;

/// Creates `all`, in one transaction if they fit.
pub(super) async fn create<R: Editable>(
    cloud: &Networks,
    requester: &Requester,
    all: &[R::New],
) -> Result<Vec<R>, Fault> {
    let planner: Planner<'_, Vec<R>> = &|plan| R::create(plan, all);
    let created = cloud.decide(requester, planner).await;
    if !matches!(created, Err(NetError::BulkTooLarge { .. })) {
        return created.map_err(fault);
    }
    cloud.dry_run(requester, planner).await.map_err(fault)?;
    Box::pin(create_in_batches::<R>(cloud, requester, all)).await
}

/// Creates `all` in as many transactions as they need.
pub(crate) async fn create_in_batches<R: Editable>(
    cloud: &Networks,
    requester: &Requester,
    all: &[R::New],
) -> Result<Vec<R>, Fault> {
    let mut created = Vec::new();
    let mut batch_size = all.len();
    while created.len() < all.len() {
        let batch = &all[created.len()..all.len().min(created.len() + batch_size)];
        let planner: Planner<'_, Vec<R>> = &|plan| R::create(plan, batch);
        let error = match cloud.decide(requester, planner).await {
            Ok(more) => {
                created.extend(more);
                continue;
            }
            Err(NetError::BulkTooLarge { fit, .. }) => {
                batch_size = fit;
                continue;
            }
            Err(NetError::Item { number, error, .. }) => {
                NetError::Item { number: created.len() + number, count: all.len(), error }
            }
            Err(error) => error,
        };
        // After a transient failure the batch may be committed, or a retry may be continuing the request.
        if !matches!(error, NetError::Busy(_)) {
            roll_back(cloud, requester, &mut created).await;
        } else if !created.is_empty() {
            return Err(Fault::incomplete(format!(
                "The cell cannot finish this request now. At least the first {} items were created.",
                created.len()
            )));
        }
        let mut refusal = fault(error);
        if !created.is_empty() {
            refusal.message = format!("{} (The first {} items were created.)", refusal.message, created.len());
        }
        return Err(refusal);
    }
    Ok(created)
}

/// Deletes `created` from its end, until one cannot be deleted.
async fn roll_back<R: Editable>(cloud: &Networks, requester: &Requester, created: &mut Vec<R>) {
    let cloud = cloud.with_commit_hook(None);
    while let Some(id) = created.last().and_then(|record| id_of::<R::Id>(&Record::id(record), R::KIND).ok()) {
        let delete: Planner<'_, ()> = &|plan| {
            plan.bypass_bin();
            R::delete(plan, id)
        };
        if commit(&cloud, requester, delete).await.is_err() {
            return;
        }
        created.pop();
    }
}
