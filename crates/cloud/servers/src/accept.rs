//! Accepting requests: one commit turns a tenant's request into a record, a quota claim and an operation. The commit's
//! outcome is the response.
//!
//! [`Servers`] plans on the latest state and commits. Its requests are grouped by subject:
//!
//! - `create` (with `request`, `resolve`, `nics`, `disks` and `files` for the resources that it names), `power`,
//!   `delete`, `update`: servers.
//! - `changes`: rebuild, rescue, suspend and shelve. `migrations`: migrations to other hosts. `nodes`: draining hosts.
//! - [`flavors`], [`keypairs`], [`groups`]: resources that servers reference. [`limits`]: project limits.
//!   [`reservations`]: capacity reserved for future servers. `volumes`, `ports`: attaching and detaching disks and
//!   NICs. `copies`: snapshots and clones of volumes; `revert`: reverting to a snapshot. `transfers`: volume transfers
//!   to other projects. `consoles`: console tickets.
//! - `access`: authorisation. `charge`: a server's quota usage. `error`: the reasons for rejecting a request.

mod access;
pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod charge;
mod consoles;
mod copies;
mod create;
mod delete;
mod disks;
mod error;
mod files;
pub mod flavors;
pub mod groups;
pub mod keypairs;
pub mod limits;
pub(crate) mod migrations;
mod nics;
mod nodes;
mod ports;
mod power;
mod request;
pub mod reservations;
mod resolve;
mod retype;
mod revert;
mod transfers;
mod update;
pub(crate) mod volumes;

use std::sync::Arc;
use std::time::Duration;

use auth::Caller;
use coordinator::{NewOperation, OperationId, rendezvous};
use prost::Message;
use proto::compute::state::v1::ServerOperation;
use store::{CommitHook, Hookable, Reader, Record, Txn, View, Writer};
use telemetry::Cx;

pub(crate) use access::changeable;
pub use access::visible;
pub use changes::{Rebuild, ServerChange};
pub use charge::GROUP_MEMBERS;
pub use copies::{NewCopy, NewSnapshot};
pub use error::AcceptError;
pub use migrations::NewMigration;
pub use nics::NICS_MAX;
pub use nodes::DRAINED;
pub use ports::{NewNic, is_attaching};
pub use power::ServerAction;
pub use request::{DiskRequest, NewServer, NicRequest, VolumeRequest, VolumeSource};
pub use reservations::{NewReservation, Scheduler};
pub use volumes::{NewAttachment, attached_to};

use crate::action::Action;
use crate::group::ServerGroup;
use crate::operation;
use crate::server::Server;

/// Returns the live coordinators known to this process, or none if it has no information.
pub type Owners = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Accepts requests about servers. Cloning is cheap.
#[derive(Clone)]
pub struct Servers {
    view: Writer,
    owners: Owners,
    scheduler: Option<Scheduler>,
    maker: keypairs::KeyGenerator,
}

impl Servers {
    /// Requests are accepted against `view`; operations are assigned to `owners`.
    pub fn new(view: &Arc<View>, owners: &Owners) -> Servers {
        Servers {
            view: Writer::new(view),
            owners: Arc::clone(owners),
            scheduler: None,
            maker: keypairs::KeyGenerator::default(),
        }
    }

    /// Sets the scheduler that proposes nodes when several servers are placed together.
    #[must_use]
    pub fn scheduled_by(self, scheduler: Scheduler) -> Servers {
        Servers { scheduler: Some(scheduler), ..self }
    }

    /// The view that this reads.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The coordinator for a new operation of this kind and version, by rendezvous hashing so that every process picks
    /// the same one.
    ///
    /// During an upgrade, a coordinator of an earlier release might skip the operation or fail to read its records, so
    /// those that advertise support are preferred. If no coordinator is known to be live, picks one that has run
    /// before: the operation waits for it or for its successor.
    fn owner_of(
        &self,
        reader: &Reader<'_>,
        operation: OperationId,
        kind: &str,
        version: u32,
    ) -> Result<String, AcceptError> {
        let live = (self.owners)();
        let capable = live.iter().filter(|name| coordinator::name::runs(reader, name, kind, version)).cloned();
        let live =
            rendezvous::choice(operation, capable).or_else(|| rendezvous::choice(operation, live.iter().cloned()));
        let ever = || rendezvous::choice(operation, coordinator::name::all(reader));
        let never = "no coordinator has run in this cell yet; try again when one is running";
        live.or_else(ever).ok_or_else(|| AcceptError::Busy(never.into()))
    }

    fn new_operation(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        kind: &'static str,
        budget: Duration,
        input: &ServerOperation,
    ) -> Result<NewOperation, AcceptError> {
        let group = server.group.as_ref().map(|group| reader.get::<ServerGroup>(group)).transpose()?.flatten();
        let version = operation::version(kind, server, group.as_ref().map(|(group, _)| group));
        self.new_versioned_operation(cx, reader, server, (kind, version), budget, input)
    }

    fn new_versioned_operation(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        (kind, version): (&'static str, u32),
        budget: Duration,
        input: &ServerOperation,
    ) -> Result<NewOperation, AcceptError> {
        let id = OperationId::random(cx.world());
        let owner = self.owner_of(reader, id, kind, version)?;
        Ok(NewOperation {
            id,
            kind,
            version,
            subject: server.id.to_string(),
            input: input.encode_to_vec().into(),
            budget,
            incarnation: coordinator::name::present(reader, &owner),
            generation: reader.revision().generation(),
            owner,
        })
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

/// An operation of the first version without a deadline, with this id and owner.
pub(crate) fn accept_for(
    reader: &Reader<'_>,
    (id, owner): (OperationId, String),
    (kind, subject): (&'static str, String),
    input: &[u8],
) -> NewOperation {
    NewOperation {
        id,
        kind,
        version: operation::VERSION,
        subject,
        input: input.to_vec().into(),
        budget: operation::FOREVER,
        incarnation: coordinator::name::present(reader, &owner),
        generation: reader.revision().generation(),
        owner,
    }
}

fn note_action(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = requested_action(cx, caller, server, action);
    txn.put(action.key(), action.encode());
}

/// The same for an action that completes with this commit.
fn note_done(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = Action { finish: Some(cx.world().wall()), ..requested_action(cx, caller, server, action) };
    txn.put(action.key(), action.encode());
}

fn requested_action(cx: &Cx, caller: &Caller, server: &Server, action: &str) -> Action {
    let project = caller.project.as_ref().map(|project| project.id.to_string()).unwrap_or_default();
    Action { user: caller.user_id.to_string(), project, ..Action::begun(cx, server, action) }
}

#[cfg(test)]
mod tests {
    use coordinator::name::Owner;

    use super::*;
    use crate::operation::{BOOT, BOOT_WITH_HINTS, VERSION};

    #[test]
    fn operation_is_assigned_to_capable_coordinator() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let mut txn = Txn::new();
            for (name, runs) in
                [("old", vec![]), ("new", vec![format!("{BOOT}/{VERSION}"), format!("{BOOT}/{BOOT_WITH_HINTS}")])]
            {
                let owner = Owner { name: name.into(), incarnation: world.random(), runs };
                txn.create(owner.key(), owner.encode());
            }
            view.store().commit(txn).await.unwrap();
            let chosen = async |live_names: &[&str], version: u32| {
                let live_names: Vec<String> = live_names.iter().map(|&name| name.to_owned()).collect();
                let servers = Servers::new(&view, &(Arc::new(move || live_names.clone()) as Owners));
                let choose = |reader: &Reader<'_>| {
                    let operations = (0..64).map(|_| OperationId::random(&world));
                    let owners =
                        operations.map(|operation| servers.owner_of(reader, operation, BOOT, version).unwrap());
                    owners.collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
                };
                view.read(choose).await.unwrap()
            };
            assert_eq!(chosen(&["new", "old"], BOOT_WITH_HINTS).await, ["new"]);
            assert_eq!(chosen(&["old"], BOOT_WITH_HINTS).await, ["old"], "the operation waits there for the upgrade");
            assert_eq!(chosen(&["new", "old"], BOOT_WITH_HINTS + 1).await, ["new", "old"]);
        });
    }
}
