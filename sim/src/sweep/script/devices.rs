//! Other cases, with flavors that have a PCI device.

use std::sync::Arc;
use std::time::Duration;

use driver::Part;
use parking_lot::Mutex;
use servers::{Flavor, Server};
use store::{Record, Txn};

use super::create::create;
use super::{Change, delete, disks};
use crate::cell::{Cell, FLAVOR, LARGER};
use crate::churn::Oracle;

/// The time for the nodes' reports to be stored.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// A case with a server that has a PCI device. Each node has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeviceCase {
    /// It is created.
    Boot,
    /// It is deleted.
    Delete,
    /// It is migrated cold.
    Cold,
    /// That migration is confirmed.
    Confirm,
}

impl DeviceCase {
    pub(super) const ALL: [DeviceCase; 4] =
        [DeviceCase::Boot, DeviceCase::Delete, DeviceCase::Cold, DeviceCase::Confirm];

    pub(super) const fn name(self) -> &'static str {
        match self {
            DeviceCase::Boot => "device-boot",
            DeviceCase::Delete => "device-delete",
            DeviceCase::Cold => "device-cold",
            DeviceCase::Confirm => "device-confirm",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        // The addresses differ, so that a guest cannot keep its assignment across a migration.
        for (node, bus) in cell.nodes().iter().zip(1..) {
            let (name, resources) = (format!("pci_0000:{bus:02}:00.0"), [("CUSTOM_PCI_GPU".to_owned(), 1)].into());
            cell.declare_parts(node, vec![Part { name, resources, ..Part::default() }]);
        }
        let mut txn = Txn::new();
        for mut flavor in disks::all::<Flavor>(cell).into_iter().filter(|it| [FLAVOR, LARGER].contains(&&*it.id)) {
            flavor.extra_specs.insert(servers::pci::ALIAS_KEY.into(), "gpu:1".into());
            txn.put(flavor.key(), flavor.encode());
        }
        // A transaction needs a precondition that its success makes false.
        let marker = Flavor::plain("marker", "marker", 1, 1, 1);
        txn.create(marker.key(), marker.encode());
        let stored =
            cell.ask(move |control| Box::pin(async move { control.servers.view().store().commit(txn).await.is_ok() }));
        let _checked_at_the_end = stored.await;
        cell.outside.sleep(REPORT_TIME).await;
        match self {
            DeviceCase::Boot => {}
            DeviceCase::Delete => create(cell, oracle, "it").await,
            DeviceCase::Cold => Change::Cold.prepare(cell, oracle).await,
            DeviceCase::Confirm => Change::Confirm.prepare(cell, oracle).await,
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            DeviceCase::Boot => create(cell, oracle, "it").await,
            DeviceCase::Delete => delete(cell, oracle).await,
            DeviceCase::Cold => Change::Cold.execute(cell, oracle).await,
            DeviceCase::Confirm => Change::Confirm.execute(cell, oracle).await,
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let (expected, change) = match self {
            DeviceCase::Boot => (1, None),
            DeviceCase::Delete => (0, None),
            // The source's guest is removed; only its claim remains for a revert.
            DeviceCase::Cold => (1, Some(Change::Cold)),
            DeviceCase::Confirm => (1, Some(Change::Confirm)),
        };
        let (held, servers) = (cell.machine.device_holders().len(), disks::all::<Server>(cell).len());
        let missed = (held != expected).then(|| format!("{servers} servers hold {held} devices instead of {expected}"));
        missed.or_else(|| change?.missed(cell))
    }
}
