//! Other cases, with flavors that have dedicated CPUs on nodes with two NUMA cells.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driver::Part;
use driver::numa::{self, PCPU, SMALL_PAGES_MB};
use parking_lot::Mutex;
use servers::{Flavor, Migration, Server};
use store::{Record, Txn};

use super::create::create;
use super::{Change, disks};
use crate::cell::{Cell, FLAVOR, LARGER};
use crate::churn::Oracle;

/// The time for the nodes' reports to be stored.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// A case with a server that has dedicated CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DedicatedCase {
    /// It is created.
    Boot,
    /// It is live-migrated.
    Live,
    /// It is resized on its host.
    Resize,
    /// That resize is reverted.
    Revert,
    /// It is resized, and its host has no CPUs left.
    ResizeElsewhere,
    /// That resize is reverted.
    RevertElsewhere,
    /// It is unshelved.
    Unshelve,
    /// It is evacuated from a fenced host.
    Fence,
}

impl DedicatedCase {
    pub(super) const ALL: [DedicatedCase; 8] = [
        DedicatedCase::Boot,
        DedicatedCase::Live,
        DedicatedCase::Resize,
        DedicatedCase::Revert,
        DedicatedCase::ResizeElsewhere,
        DedicatedCase::RevertElsewhere,
        DedicatedCase::Unshelve,
        DedicatedCase::Fence,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            DedicatedCase::Boot => "dedicated-boot",
            DedicatedCase::Live => "dedicated-live",
            DedicatedCase::Resize => "dedicated-resize",
            DedicatedCase::Revert => "dedicated-revert",
            DedicatedCase::ResizeElsewhere => "dedicated-resize-elsewhere",
            DedicatedCase::RevertElsewhere => "dedicated-revert-elsewhere",
            DedicatedCase::Unshelve => "dedicated-unshelve",
            DedicatedCase::Fence => "dedicated-fence",
        }
    }

    fn change(self) -> Option<Change> {
        match self {
            DedicatedCase::Boot => None,
            DedicatedCase::Live => Some(Change::Live),
            DedicatedCase::Resize | DedicatedCase::ResizeElsewhere => Some(Change::Resize),
            DedicatedCase::Revert | DedicatedCase::RevertElsewhere => Some(Change::RevertResize),
            DedicatedCase::Unshelve => Some(Change::Unshelve),
            DedicatedCase::Fence => Some(Change::Fence),
        }
    }

    fn stays(self) -> bool {
        matches!(self, DedicatedCase::Resize | DedicatedCase::Revert)
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        let resources = [(PCPU, if self.stays() { 2 } else { 1 }), (SMALL_PAGES_MB, 1024)];
        let part = |number| Part {
            name: numa::part_name(number),
            resources: resources.iter().map(|(class, amount)| ((*class).to_owned(), *amount)).collect(),
            traits: BTreeSet::new(),
        };
        for node in cell.nodes() {
            cell.declare_parts(&node, vec![part(0), part(1)]);
        }
        // Each vCPU is a NUMA node.
        let mut txn = Txn::new();
        for mut flavor in disks::all::<Flavor>(cell).into_iter().filter(|it| [FLAVOR, LARGER].contains(&&*it.id)) {
            flavor.extra_specs.insert("hw:cpu_policy".into(), "dedicated".into());
            flavor.extra_specs.insert("hw:numa_nodes".into(), flavor.vcpus.to_string());
            txn.put(flavor.key(), flavor.encode());
        }
        let marker = Flavor::plain("marker", "marker", 1, 1, 1);
        // A transaction needs a precondition that its success makes false.
        txn.create(marker.key(), marker.encode());
        let stored =
            cell.ask(move |control| Box::pin(async move { control.servers.view().store().commit(txn).await.is_ok() }));
        let _checked_at_the_end = stored.await;
        cell.outside.sleep(REPORT_TIME).await;
        if let Some(change) = self.change() {
            change.prepare(cell, oracle).await;
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self.change() {
            Some(change) => change.execute(cell, oracle).await,
            None => create(cell, oracle, "it").await,
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let server = disks::all::<Server>(cell).into_iter().find(|server| server.name == "it");
        let is_pinned = server.is_some_and(|server| {
            let held = cell.machine.parts_of(server.node.as_deref().unwrap_or_default(), server.id.guest());
            held.len() == server.flavor.vcpus as usize
        });
        let has_stayed = disks::all::<Migration>(cell).pop().is_some_and(|last| last.source == last.destination);
        let missed =
            (!is_pinned || has_stayed != self.stays()).then(|| format!("pinned: {is_pinned}, stayed: {has_stayed}"));
        missed.or_else(|| self.change()?.missed(cell))
    }
}
