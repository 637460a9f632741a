//! Accepting requests: one commit turns a tenant's request into a record, a quota claim and an operation. The commit's
//! outcome is the response.
//!
//! [`Servers`] plans on the latest state and commits. A request that starts a workflow is beside that workflow, in the
//! module `accept` of its feature. The others are here:
//!
//! - `update`: a server's attributes. `consoles`: console tickets. `reservations`: capacity for future servers.
//! - [`flavors`], [`groups`]: resources that servers reference. [`limits`]: project limits.
//! - [`access`]: authorisation and state checks. `charge`: a server's quota usage. `error`: why requests are rejected.

pub mod access;
pub(crate) mod charge;
mod consoles;
pub(crate) mod error;
pub mod flavors;
pub mod groups;
pub mod limits;
pub(crate) mod lost;
pub(crate) mod reservations;
pub(crate) mod update;

use std::sync::Arc;

use auth::Caller;
use dispatch::backlog::Backlog;
use dispatch::{AssignedOperation, OperationRequest, Owners};
use proto::compute::state::v1::ServerOperation;
use store::{CommitHook, Hookable, Reader, Record, Txn, View, Writer};
use telemetry::Cx;

use self::error::AcceptError;
use self::reservations::{ReservationLocks, Scheduler};
use crate::action::{Action, requested_action};
use crate::server::Server;

/// Accepts requests about servers. Cloning is cheap.
#[derive(Clone)]
pub struct Servers {
    view: Writer,
    pub(crate) owners: Owners,
    scheduler: Option<Scheduler>,
    pub(crate) backlog: Option<Arc<Backlog>>,
    reservation_locks: Arc<ReservationLocks>,
}

impl Servers {
    /// Requests are accepted against `view`; operations are assigned to `owners`.
    pub fn new(view: &Arc<View>, owners: &Owners) -> Servers {
        let (view, owners) = (Writer::new(view), owners.clone());
        Servers { view, owners, scheduler: None, backlog: None, reservation_locks: Arc::default() }
    }

    /// Sets the scheduler that proposes nodes when several servers are placed together.
    #[must_use]
    pub fn scheduled_by(self, scheduler: Scheduler) -> Servers {
        Servers { scheduler: Some(scheduler), ..self }
    }

    /// Counts the servers of a multi-create in `backlog` from the start of the request.
    #[must_use]
    pub fn bounded_by(self, backlog: &Arc<Backlog>) -> Servers {
        Servers { backlog: Some(Arc::clone(backlog)), ..self }
    }

    /// The view that this reads.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Assigns an operation on `server`.
    pub(crate) fn new_operation(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        kind: &'static str,
        input: &ServerOperation,
    ) -> Result<AssignedOperation, AcceptError> {
        let mut request = OperationRequest::new(kind, server.id, input);
        request.related.extend(input.replaced_volumes.iter().map(|replaced| replaced.copy.clone()));
        if kind == crate::operation::CHANGE
            && let Some(root) = input.replaced_volumes.first()
        {
            request.version = crate::operation::CHANGE_RETAINING_ROOT;
            request.related.push(root.volume.clone());
        }
        if kind == crate::operation::RESTORE {
            // The verification takes as long as the backup is large.
            request.budget = dispatch::FOREVER;
            let attachments = input.volumes.iter().filter_map(|volume| volume.attachment.as_ref());
            request.related.extend(attachments.map(|attachment| attachment.volume.clone()));
            request.related.extend(input.volumes.iter().map(|volume| volume.backup.clone()));
            // The rebuild of a lost server erases its root volume.
            let attached = reader
                .by::<volumes::Attachment>(volumes::attachment::BY_SERVER, &server.id.to_string())
                .flatten()
                .find(|(it, _)| it.is_root);
            if let Some((root, _)) = attached.filter(|_| input.image.is_empty()) {
                request = request.covering(root.volume.as_uuid());
            }
        }
        if kind == crate::operation::SNAPSHOT {
            // The snapshot of a volume-backed server uploads its root volume.
            let roots = reader.by::<volumes::Attachment>(volumes::attachment::BY_SERVER, &request.subject);
            for (root, _) in roots.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|(it, _)| it.is_root) {
                request = request.covering(root.volume.as_uuid());
            }
        }
        if [crate::operation::SHELVE, crate::operation::RESTORE].contains(&kind) {
            // They upload and erase the volumes of the server's own disks.
            for disk in crate::own_disks::list_volumes(reader, server)? {
                request = request.covering(disk.volume.id.as_uuid());
            }
        }
        Ok(request.assign(cx, reader, &self.owners)?)
    }

    /// Plans on the latest state and commits, retrying if that state has changed.
    pub(crate) async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, AcceptError>,
    ) -> Result<T, AcceptError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }
}

impl Hookable for Servers {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Servers {
        Servers { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

/// Adds to `txn` the record of an action that the caller has requested.
pub fn note_action(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = requested_action(cx, caller, server, action);
    txn.put(action.key(), action.encode());
}

/// The same for an action that completes with this commit.
pub fn note_done(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = Action { finish: Some(cx.world().wall()), ..requested_action(cx, caller, server, action) };
    txn.put(action.key(), action.encode());
}
