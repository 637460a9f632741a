//! The requests about the recycle bin that storms and sweeps share.

use std::time::Duration;

use config::{ChangeRequest, Scope, Slot, keys};
use parking_lot::Mutex;
use recycle_bin::{BinEntry, EntryId};
use servers::{Migration, Server};
use undo::{Authority, Selection, UndoError, UndoRun};
use world::Wall;

use crate::cell::{Answer, Cell, PROJECT, caller};
use crate::churn::Oracle;
use crate::content::records;

/// Sets the cell's retention. Returns whether that is confirmed.
pub(crate) async fn set_retention(cell: &Cell, retention: Duration) -> bool {
    let slot = Slot { key: keys::BIN_RETENTION.spec().name.into(), scope: Scope::Cell };
    let set = ChangeRequest::Set(slot, retention.as_secs().to_string());
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            config::change(control.ring.world(), control.servers.view(), "operator", &set).await.map(drop)
        })
    });
    let answer = answer.await;
    cell.exec.note("operator", "retention", &format!("{retention:?}: {answer:?}"));
    matches!(answer, Answer::Received(Ok(())))
}

/// The ids of all entries.
pub(crate) fn list_entries(cell: &Cell) -> Vec<EntryId> {
    records::<BinEntry>(cell).into_iter().map(|entry| entry.id).collect()
}

/// Whether the disks of a stale copy may be waiting for `upgrade finish`.
pub(crate) fn awaits_upgrade(cell: &Cell) -> bool {
    !cell.is_upgraded() && records::<Migration>(cell).iter().any(|it| it.stage.is_over() && it.stale_copy.is_some())
}

/// Requests the tenant's undo of one entry, or of all.
pub(crate) async fn request_undo(
    cell: &Cell,
    oracle: &Mutex<Oracle>,
    only: Option<&EntryId>,
) -> Answer<Result<UndoRun, UndoError>> {
    oracle.lock().has_undo = true;
    let named = records::<BinEntry>(cell).into_iter().filter(|entry| Some(&entry.id) == only && entry.is_replaced());
    oracle.lock().copies.extend(named.map(|entry| entry.id.resource));
    let since = only.is_none().then(|| Wall::from_micros(0));
    let selection = Selection { since, resources: Vec::from_iter(only.map(ToString::to_string)) };
    let project = PROJECT.parse().expect("a plain word is an id");
    let authority = Authority { project, user: caller().user_id, is_admin: false, since, adapts: false };
    let answer =
        cell.ask(move |control| Box::pin(async move { control.undos().begin(&authority, &selection, None).await }));
    let answer = answer.await;
    let outcome = match &answer {
        Answer::Received(Ok(run)) => format!("{} items", run.total),
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    cell.exec.note("client", "undo", &outcome);
    answer
}

/// Requests the release of `entries` as the operator.
pub(crate) async fn purge(cell: &Cell, entries: Vec<EntryId>) {
    let answer = cell.ask(move |control| Box::pin(async move { control.releaser().await.purge(&entries).await })).await;
    cell.exec.note("operator", "purge", &format!("{answer:?}"));
}

/// Every running guest writes to its local disk, which must hold all of its earlier writes. Only for workloads that never
/// rebuild or shelve a server, or boot it from a volume.
pub(crate) fn write_root_disks(cell: &Cell, oracle: &Mutex<Oracle>) {
    let oracle = &mut *oracle.lock();
    // A boot may still discard its guest.
    for server in records::<Server>(cell).iter().filter(|server| server.node.is_some() && server.task.is_none()) {
        let Some(content) = cell.machine.write_disk(server.id.guest()) else { continue };
        let earlier = oracle.root_disks.insert(server.id.guest(), content).unwrap_or(0);
        if content != earlier + 1 {
            oracle.complaints.push(format!(
                "{} runs on a disk with {} of its {earlier} writes",
                server.name,
                content - 1
            ));
        }
    }
}
