//! Other cases, with a server whose root disk is in a pool, and whose flavors have ephemeral and swap disks.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot, keys};
use driver_fake::{DriverCall, Latency};
use parking_lot::Mutex;
use servers::{Flavor, Server};
use store::{Record, Txn};
use volumes::VolumeRecord;

use super::create::create;
use super::{Change, delete, disks};
use crate::cell::{Cell, FLAVOR, LARGER};
use crate::churn::Oracle;

const SLOW_COPY: Latency = Latency { min: Duration::from_secs(4), spread: Duration::ZERO };

/// A case with such a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RootDiskCase {
    /// It is created.
    Boot,
    /// It is deleted.
    Delete,
    /// It is resized.
    Resize,
    /// It is rebuilt.
    Rebuild,
    /// It is deleted while its rebuild copies the root disk for the recycle bin.
    DeleteDuringRebuild,
    /// It is evacuated from a fenced host.
    Fence,
}

impl RootDiskCase {
    pub(super) const ALL: [RootDiskCase; 6] = [
        RootDiskCase::Boot,
        RootDiskCase::Delete,
        RootDiskCase::Resize,
        RootDiskCase::Rebuild,
        RootDiskCase::DeleteDuringRebuild,
        RootDiskCase::Fence,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            RootDiskCase::Boot => "pool-root-boot",
            RootDiskCase::Delete => "pool-root-delete",
            RootDiskCase::Resize => "pool-root-resize",
            RootDiskCase::Rebuild => "pool-root-rebuild",
            RootDiskCase::DeleteDuringRebuild => "pool-root-delete-during-rebuild",
            RootDiskCase::Fence => "pool-root-fence",
        }
    }

    const fn change(self) -> Option<Change> {
        match self {
            RootDiskCase::Boot | RootDiskCase::Delete | RootDiskCase::DeleteDuringRebuild => None,
            RootDiskCase::Resize => Some(Change::Resize),
            RootDiskCase::Rebuild => Some(Change::Rebuild),
            RootDiskCase::Fence => Some(Change::Fence),
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        disks::configure_pool(cell).await;
        let mut txn = Txn::new();
        for flavor in disks::all::<Flavor>(cell).into_iter().filter(|it| [FLAVOR, LARGER].contains(&&*it.id)) {
            let flavor = Flavor { ephemeral_gib: flavor.disk_gib, swap_mib: flavor.ram_mib, ..flavor };
            txn.put(flavor.key(), flavor.encode());
        }
        // A transaction needs a precondition that its success makes false.
        let marker = Flavor::plain("marker", "marker", 1, 1, 1);
        txn.create(marker.key(), marker.encode());
        let configured = cell.ask(move |control| {
            Box::pin(async move {
                let slot = Slot { key: keys::ROOT_DISK_POOL.spec().name.to_owned(), scope: Scope::Cell };
                let (request, view) = (ChangeRequest::Set(slot, disks::POOL.to_owned()), control.servers.view());
                let is_set = config::change(control.ring.world(), view, "operator", &request).await.is_ok();
                is_set && view.store().commit(txn).await.is_ok()
            })
        });
        let _checked_at_the_end = configured.await;
        match self.change() {
            Some(change) => change.prepare(cell, oracle).await,
            None if self == RootDiskCase::Delete => create(cell, oracle, "it").await,
            None if self == RootDiskCase::DeleteDuringRebuild => Change::Rebuild.prepare(cell, oracle).await,
            None => {}
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self.change() {
            Some(change) => change.execute(cell, oracle).await,
            None if self == RootDiskCase::Delete => delete(cell, oracle).await,
            None if self == RootDiskCase::DeleteDuringRebuild => {
                cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Copy, SLOW_COPY)]));
                Change::Rebuild.execute(cell, oracle).await;
                cell.outside.sleep(SLOW_COPY.min / 2).await;
                delete(cell, oracle).await;
            }
            None => create(cell, oracle, "it").await,
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let servers = disks::all::<Server>(cell);
        let expected: Vec<_> = servers.iter().map(|server| (server.node.clone(), server.flavor.disk_gib)).collect();
        let roots = disks::all::<VolumeRecord>(cell).into_iter().filter(VolumeRecord::is_server_disk);
        let roots: Vec<_> = roots.map(|root| (root.node, root.gib)).collect();
        let has_disks = servers.iter().all(|server| server.flavor.local_disks.len() == 2);
        let is_deleted = matches!(self, RootDiskCase::Delete | RootDiskCase::DeleteDuringRebuild);
        let retained = disks::count_deleted(cell);
        if retained != usize::from(self == RootDiskCase::Rebuild) {
            return Some(format!("the recycle bin has {retained} volumes"));
        }
        let is_expected = roots == expected && has_disks && servers.is_empty() == is_deleted;
        let missed = (!is_expected).then(|| format!("the root disks are {roots:?}, and the servers {expected:?}"));
        missed.or_else(|| self.change()?.missed(cell))
    }
}
