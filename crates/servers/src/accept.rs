//! What a tenant asks becomes a record, a claim on quota and an operation, in one commit: its answer is the commit's.
//!
//! [`Servers`] decides on the newest state and commits. What can be asked of it stands in a file for each subject:
//!
//! - `create`, with `request`, `resolve`, `cards`, `disks` and `files` for what it names; `power`, `delete`, `update`: servers.
//! - `changes`: servers that become others. `moves`: servers that go to other hosts. `nodes`: hosts that all leave.
//! - [`flavors`], [`keypairs`], [`groups`]: what servers refer to. [`limits`]: what a project may have. [`reservations`]:
//!   capacity that is held for servers to come. `volumes`, `ports`: disks and network cards that come to servers and leave them.
//!   `copies`: what is made of volumes; `revert`: the way back. `transfers`: volumes that go to other projects. `consoles`: tickets for them.
//! - `access`: who may see and change what. `charge`: what a server costs its project. `error`: why a request is refused.

mod access;
pub(crate) mod backups;
mod cards;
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
pub(crate) mod moves;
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

use coordinator::{Accept, WorkId, rendezvous};
use identity::Caller;
use prost::Message;
use proto::compute::state::v1::ServerWork;
use store::{Reader, Record, Rider, Rides, Txn, View, Writer};
use telemetry::Cx;

pub(crate) use access::changeable;
pub use access::visible;
pub use cards::CARDS_MAX;
pub use changes::{Rebuild, ServerChange};
pub use charge::GROUP_MEMBERS;
pub use copies::{NewCopy, NewSnapshot};
pub use error::AcceptError;
pub use moves::NewMove;
pub use nodes::DRAINED;
pub use ports::{NewCard, is_coming};
pub use power::ServerAction;
pub use request::{CardRequest, DiskRequest, NewServer, VolumeRequest, VolumeSource};
pub use reservations::{Hold, Scheduler};
pub use volumes::{NewAttachment, attached_to};

use crate::action::Action;
use crate::group::ServerGroup;
use crate::operation;
use crate::server::Server;

/// The coordinators that are there, as far as this process knows; none, if it does not know.
pub type Owners = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Accepts requests about servers. Cloning is cheap.
#[derive(Clone)]
pub struct Servers {
    view: Writer,
    owners: Owners,
    scheduler: Option<Scheduler>,
    maker: keypairs::Maker,
}

impl Servers {
    /// Requests are accepted against `view`; works are given to `owners`.
    pub fn new(view: &Arc<View>, owners: &Owners) -> Servers {
        Servers {
            view: Writer::new(view),
            owners: Arc::clone(owners),
            scheduler: None,
            maker: keypairs::Maker::default(),
        }
    }

    /// The same, with the scheduler that proposes nodes where several servers are placed together.
    #[must_use]
    pub fn scheduled_by(self, scheduler: Scheduler) -> Servers {
        Servers { scheduler: Some(scheduler), ..self }
    }

    /// The view that this reads.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The coordinator for a new work of this kind and version: rendezvous hashing, so that every process names the same one.
    ///
    /// During an upgrade, one of an earlier release would leave the work alone, or could not read what it is about: those who
    /// say that they can run it come first. Where none is known to be there, one that has been: its work waits for it, or for
    /// whoever takes over from it.
    fn owner_of(&self, reader: &Reader<'_>, work: WorkId, kind: &str, version: u32) -> Result<String, AcceptError> {
        let here = (self.owners)();
        let able = here.iter().filter(|name| coordinator::name::runs(reader, name, kind, version)).cloned();
        let here = rendezvous::choice(work, able).or_else(|| rendezvous::choice(work, here.iter().cloned()));
        let ever = || rendezvous::choice(work, coordinator::name::all(reader));
        let never = "no coordinator has run in this cell yet; try again when one does";
        here.or_else(ever).ok_or_else(|| AcceptError::Busy(never.into()))
    }

    fn work(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        kind: &'static str,
        budget: Duration,
        input: &ServerWork,
    ) -> Result<Accept, AcceptError> {
        let group = server.group.as_ref().map(|group| reader.get::<ServerGroup>(group)).transpose()?.flatten();
        let version = operation::version(kind, server, group.as_ref().map(|(group, _)| group));
        self.work_of(cx, reader, server, (kind, version), budget, input)
    }

    fn work_of(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        (kind, version): (&'static str, u32),
        budget: Duration,
        input: &ServerWork,
    ) -> Result<Accept, AcceptError> {
        let id = WorkId::random(cx.world());
        let owner = self.owner_of(reader, id, kind, version)?;
        Ok(Accept {
            id,
            kind,
            version,
            subject: server.id.to_string(),
            input: input.encode_to_vec().into(),
            budget,
            life: coordinator::name::present(reader, &owner),
            generation: reader.revision().generation(),
            owner,
        })
    }

    /// Decides on the newest state and commits; decides anew when that has changed meanwhile.
    pub(crate) async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, AcceptError>,
    ) -> Result<T, AcceptError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }
}

impl Rides for Servers {
    fn riding(&self, rider: Option<&Arc<dyn Rider>>) -> Servers {
        Servers { view: self.view.riding(rider), ..self.clone() }
    }
}

/// An operation of the first version that is never given up, with this id and this owner.
pub(crate) fn accept_for(
    reader: &Reader<'_>,
    (id, owner): (WorkId, String),
    (kind, subject): (&'static str, String),
    input: &[u8],
) -> Accept {
    Accept {
        id,
        kind,
        version: operation::VERSION,
        subject,
        input: input.to_vec().into(),
        budget: operation::FOR_EVER,
        life: coordinator::name::present(reader, &owner),
        generation: reader.revision().generation(),
        owner,
    }
}

fn note_action(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = asked_by(cx, caller, server, action);
    txn.put(action.key(), action.encode());
}

/// The same for what is done with this commit.
fn note_done(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) {
    let action = Action { finish: Some(cx.world().wall()), ..asked_by(cx, caller, server, action) };
    txn.put(action.key(), action.encode());
}

fn asked_by(cx: &Cx, caller: &Caller, server: &Server, action: &str) -> Action {
    let project = caller.project.as_ref().map(|project| project.id.to_string()).unwrap_or_default();
    Action { user: caller.user_id.to_string(), project, ..Action::begun(cx, server, action) }
}

#[cfg(test)]
mod tests {
    use coordinator::name::Owner;

    use super::*;
    use crate::operation::{BOOT, BOOT_BOUND, VERSION};

    #[test]
    fn operation_goes_to_a_coordinator_that_knows_it() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let mut txn = Txn::new();
            for (name, runs) in
                [("old", vec![]), ("new", vec![format!("{BOOT}/{VERSION}"), format!("{BOOT}/{BOOT_BOUND}")])]
            {
                let owner = Owner { name: name.into(), life: world.random(), runs };
                txn.create(owner.key(), owner.encode());
            }
            view.store().commit(txn).await.unwrap();
            let chosen = async |there: &[&str], version: u32| {
                let there: Vec<String> = there.iter().map(|&name| name.to_owned()).collect();
                let servers = Servers::new(&view, &(Arc::new(move || there.clone()) as Owners));
                let choose = |reader: &Reader<'_>| {
                    let works = (0..64).map(|_| WorkId::random(&world));
                    let owners = works.map(|work| servers.owner_of(reader, work, BOOT, version).unwrap());
                    owners.collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
                };
                view.read(choose).await.unwrap()
            };
            assert_eq!(chosen(&["new", "old"], BOOT_BOUND).await, ["new"]);
            assert_eq!(chosen(&["old"], BOOT_BOUND).await, ["old"], "it waits there for the upgrade");
            assert_eq!(chosen(&["new", "old"], BOOT_BOUND + 1).await, ["new", "old"]);
        });
    }
}
