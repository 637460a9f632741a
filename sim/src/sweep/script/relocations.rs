//! Cases in which an attached volume migrates. They run in a cell whose upgrade is finished.

use std::sync::Arc;

use parking_lot::Mutex;
use servers::{Server, ServerAction};
use volumes::{Attachment, VolumeRecord};

use super::create::{create, create_anti_affine};
use super::disks::{self, POOL, VolumeAction};
use super::{ask, cx, outcome_of};
use crate::cell::Cell;
use crate::churn::Oracle;
use crate::sweep::trial;

/// A migration of an attached volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RelocationCase {
    /// It is retyped from its server's host to a pool.
    ToPool,
    /// It is retyped from a pool to its server's host.
    ToDisk,
    /// It is retyped to a pool while its server is stopped.
    Stopped,
    /// It is retyped from another host to a pool.
    ExportToPool,
    /// The host that exports it is drained.
    Drain,
}

impl RelocationCase {
    pub(super) const ALL: [RelocationCase; 5] = [
        RelocationCase::ToPool,
        RelocationCase::ToDisk,
        RelocationCase::Stopped,
        RelocationCase::ExportToPool,
        RelocationCase::Drain,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            RelocationCase::ToPool => "retype-attached-to-pool",
            RelocationCase::ToDisk => "retype-attached-to-disk",
            RelocationCase::Stopped => "retype-attached-stopped",
            RelocationCase::ExportToPool => "retype-exported-to-pool",
            RelocationCase::Drain => "drain-exported-volume",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        let is_exported = matches!(self, RelocationCase::ExportToPool | RelocationCase::Drain);
        if is_exported {
            create_anti_affine(cell, oracle).await;
        } else {
            create(cell, oracle, "it").await;
        }
        disks::create_for_retype(cell, self == RelocationCase::ToDisk).await;
        let earlier = [("first", VolumeAction::Attach), ("first", VolumeAction::Detach)];
        for (server, request) in earlier.into_iter().filter(|_| is_exported).chain([("it", VolumeAction::Attach)]) {
            let _checked_at_the_end = trial::wait_idle(cell).await;
            disks::ask_of(cell, oracle, server, request).await;
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        let finished = cell.ask(|control| {
            Box::pin(async move {
                upgrade::finish(control.ring.world(), control.servers.view(), &control.directory, &[]).await
            })
        });
        cell.exec.note("operator", "upgrade", &format!("{:?}", finished.await));
        if self == RelocationCase::Stopped {
            ask(cell, oracle, ServerAction::Stop).await;
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        if self != RelocationCase::Drain {
            return disks::ask(cell, oracle, VolumeAction::Retype).await;
        }
        let host = disks::all::<VolumeRecord>(cell).into_iter().find_map(|volume| volume.node).unwrap_or_default();
        let drain = cell.ask(|control| {
            Box::pin(async move { control.migrations.drain(&cx(&control, "req-drain"), &host, 2).await })
        });
        cell.exec.note("operator", "drain", &format!("{:?}", outcome_of(&drain.await)));
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let (volumes, attachments) = (disks::all::<VolumeRecord>(cell), disks::all::<Attachment>(cell));
        let host = disks::all::<Server>(cell).into_iter().find(|server| server.name == "it").and_then(|it| it.node);
        let pool = (!matches!(self, RelocationCase::ToDisk | RelocationCase::Drain)).then_some(POOL);
        let has_moved = matches!((&volumes[..], &attachments[..]), ([volume], [attachment])
            if volume.pool.as_deref() == pool && volume.node == host && attachment.export.is_none());
        let has_pool_copy = !cell.machine.pool(POOL).is_empty();
        (!has_moved || has_pool_copy != pool.is_some()).then(|| format!("the volume has not migrated: {volumes:?}"))
    }
}
