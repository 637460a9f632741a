//! Cases with a volume in an NFS pool, which does not fence a guest that still runs.

use std::sync::Arc;

use config::{ChangeRequest, Scope, Slot, keys};
use parking_lot::Mutex;
use servers::Server;
use volumes::Attachment;

use super::create::{create, create_anti_affine};
use super::disks::{self, VolumeAction};
use super::{Change, FREED, changes, cx, delete};
use crate::cell::Cell;
use crate::churn::Oracle;
use crate::sweep::trial;

const POOL: &str = "nfs:filer";

/// A case with a server that has a volume in an NFS pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NfsCase {
    /// Its host is unreachable. The volume is force-detached, and another server requests it.
    DetachUnfenced,
    /// The same, but the server is deleted.
    DeleteUnfenced,
    /// Its host is fenced. The volume is force-detached and attached elsewhere, and the host returns and resumes its guests.
    DetachFenced,
    /// The same, but the server is deleted.
    DeleteFenced,
    /// It is evacuated.
    Evacuate,
    /// It is migrated live.
    Live,
    /// A snapshot of the volume is taken.
    Snapshot,
}

impl NfsCase {
    pub(super) const ALL: [NfsCase; 7] = [
        NfsCase::DetachUnfenced,
        NfsCase::DeleteUnfenced,
        NfsCase::DetachFenced,
        NfsCase::DeleteFenced,
        NfsCase::Evacuate,
        NfsCase::Live,
        NfsCase::Snapshot,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            NfsCase::DetachUnfenced => "nfs-detach-unfenced",
            NfsCase::DeleteUnfenced => "nfs-delete-unfenced",
            NfsCase::DetachFenced => "nfs-detach-fenced",
            NfsCase::DeleteFenced => "nfs-delete-fenced",
            NfsCase::Evacuate => "nfs-evacuate",
            NfsCase::Live => "nfs-migrate-live",
            NfsCase::Snapshot => "nfs-snapshot",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        if matches!(self, NfsCase::Evacuate | NfsCase::Live | NfsCase::Snapshot) {
            create(cell, oracle, "it").await;
        } else {
            create_anti_affine(cell, oracle).await;
        }
        let answer = cell.ask(|control| {
            Box::pin(async move {
                let slot = Slot { key: keys::NFS_POOLS.spec().name.to_owned(), scope: Scope::Cell };
                let request = ChangeRequest::Set(slot, "filer:/mnt/filer".to_owned());
                let set = config::change(control.ring.world(), control.servers.view(), "operator", &request).await;
                set.map(drop).map_err(|error| error.to_string())
            })
        });
        cell.exec.note("operator", "configure an NFS pool", &format!("{:?}", answer.await));
        disks::create_in(cell, Some(POOL)).await;
        let _checked_at_the_end = trial::wait_idle(cell).await;
        disks::ask(cell, oracle, VolumeAction::Attach).await;
        let _checked_at_the_end = trial::wait_idle(cell).await;
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            NfsCase::Evacuate => return Change::Fence.execute(cell, oracle).await,
            NfsCase::Live => return Change::Live.execute(cell, oracle).await,
            NfsCase::Snapshot => return disks::ask(cell, oracle, VolumeAction::Snapshot).await,
            NfsCase::DetachUnfenced | NfsCase::DeleteUnfenced => disks::make_unreachable(cell, Some("it")),
            NfsCase::DetachFenced | NfsCase::DeleteFenced => fence(cell, oracle).await,
        }
        if matches!(self, NfsCase::DeleteUnfenced | NfsCase::DeleteFenced) {
            delete(cell, oracle).await;
        } else {
            disks::ask(cell, oracle, VolumeAction::ForceDetach).await;
        }
        cell.outside.sleep(FREED).await;
        disks::ask_of(cell, oracle, "first", VolumeAction::Attach).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let expected = match self {
            NfsCase::DetachUnfenced | NfsCase::DeleteUnfenced => None,
            NfsCase::DetachFenced | NfsCase::DeleteFenced => Some("first"),
            NfsCase::Evacuate | NfsCase::Live | NfsCase::Snapshot => Some("it"),
        };
        let attached = disks::all::<Attachment>(cell).pop().map(|attachment| attachment.server);
        let server = disks::all::<Server>(cell).into_iter().find(|server| Some(server.id.guest()) == attached);
        let holder = server.map(|server| server.name);
        if holder.as_deref() != expected || cell.machine.pool(POOL).is_empty() {
            return Some(format!("the volume is attached to {holder:?} instead of {expected:?}, or has no data"));
        }
        match self {
            NfsCase::Evacuate => Change::Fence.missed(cell),
            NfsCase::Live => Change::Live.missed(cell),
            NfsCase::Snapshot => {
                (!disks::has_expected_result(cell, VolumeAction::Snapshot)).then(|| "there is no snapshot".to_owned())
            }
            NfsCase::DetachUnfenced | NfsCase::DeleteUnfenced | NfsCase::DetachFenced | NfsCase::DeleteFenced => None,
        }
    }
}

/// Powers off the server's host for a while, and fences it. Its servers stay there.
async fn fence(cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
    let Some(node) = changes::test_server(cell).and_then(|server| server.node) else { return };
    oracle.lock().resumes = true;
    changes::switch_off(cell);
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let fenced =
                control.migrations.fence(&cx(&control, "req-fence"), &node, Some("an operator"), (false, 1)).await;
            fenced.map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "fence", &format!("{:?}", answer.await));
}
