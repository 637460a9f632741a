//! Records the release of each control process that the directory lists. Every coordinator does so, and writes only differences.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator::name::Owner;
use futures_util::future::{select, select_all};
use images::Holder;
use names::{Directory, Listing};
use pki::Role;
use proto::release::Format;
use store::{CompleteView, DecodeError, Reader, Record, Revision, Txn};
use world::World;

use crate::record::{ProcessRelease, incarnation, removed};

/// Changes within this time are recorded together.
const BATCH_DELAY: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the records up to date as long as the process runs.
pub fn follow(world: &World, view: &CompleteView, directory: &Arc<Directory>) {
    let own = world.clone();
    let view = view.clone();
    let directory = Arc::clone(directory);
    world.spawn("releases of processes", async move {
        loop {
            let (listed, revision) = (directory.control_changes(), view.revision());
            match record(&view, &directory).await {
                Ok(true) => continue,
                Ok(false) => {
                    select(pin!(directory.control_changed(listed)), pin!(process_started(&view, revision))).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot record the releases of processes yet; retrying");
                    own.sleep(RETRY_PAUSE).await;
                }
            }
            own.sleep(BATCH_DELAY).await;
        }
    });
}

/// Writes one difference, and returns whether there was one.
pub(crate) async fn record(view: &CompleteView, directory: &Directory) -> Result<bool, String> {
    // Most changes of a listing, such as its load, must not cause reads of the store.
    if view.peek(|reader| plan(reader, directory).is_ok_and(|txn| txn.ops.is_empty())) {
        return Ok(false);
    }
    let decided = view.decide(|reader, txn| {
        *txn = plan(reader, directory).map_err(|error| error.to_string())?;
        Ok::<_, String>(())
    });
    Ok(decided.await?.revision.is_some())
}

fn plan(reader: &Reader<'_>, directory: &Directory) -> Result<Txn, DecodeError> {
    let mut txn = Txn::new();
    let listed = Role::PARTS.into_iter().flat_map(|role| directory.of(role));
    let alive = listed.filter(|listing| listing.status == names::Status::Alive);
    let mut alive: BTreeMap<String, Arc<Listing>> =
        alive.map(|listing| (listing.identity.to_string(), listing)).collect();
    for identity in removed(reader)? {
        alive.remove(&identity);
        let key = ProcessRelease::key_of(&identity);
        if let Some(entry) = reader.entry(&key) {
            txn.remove(key, entry.modified);
            return Ok(txn);
        }
    }
    for (identity, listing) in alive {
        let (release, format) = (listing.release.clone(), Format::new(listing.speaks.most));
        let wanted = ProcessRelease { incarnation: incarnation(reader, &identity)?, identity, release, format };
        match reader.get::<ProcessRelease>(&wanted.identity)? {
            Some((stored, _)) if stored == wanted => continue,
            Some((_, revision)) => txn.replace(wanted.key(), revision, wanted.encode()),
            None => txn.create(wanted.key(), wanted.encode()),
        };
        break;
    }
    Ok(txn)
}

/// Completes when a coordinator or an image service has stored a start after `revision`, or may have.
async fn process_started(view: &CompleteView, revision: Revision) {
    let changed = [Owner::all(), Holder::all()].map(|table| {
        Box::pin(async move {
            if let Ok(mut watch) = view.store().watch(&table, revision).await {
                let _changed_or_ended = watch.next().await;
            }
        })
    });
    select_all(changed).await;
}
