//! Servers: what they are, what may be asked of them, and the workflows that do it.
//!
//! In this order; a module uses only those before it:
//!
//! 1. Records, each with its stored form: [`flavor`], [`server`], `user_data`, [`action`], [`keypair`], [`group`],
//!    [`reservation`], [`migration`], [`fence`].
//! 2. Rules over them. [`location`]: where servers are; [`bounds`]: where one may be. [`hardware`], [`needs`]: what a server
//!    needs of its host; [`extra_specs`]: what its flavor can say of that. [`list`]: servers in the order of lists.
//!    [`deleted`]: what is remembered of those that were deleted. [`metadata`]: the documents that a guest reads about
//!    itself. [`guest`]: a server as its node must see it. [`operation`]: names, versions and budgets of what is done to
//!    servers.
//! 3. [`accept`]: what a tenant asks becomes a record, a claim on quota and an operation, in one commit.
//!    [`emptying`]: the same for all servers of a node; [`drain`]: for its volumes. [`content`]: whether data still exists.
//! 4. [`workflow`]: boot, delete, power, snapshot, changes and moves: lists of steps for the coordinator.
//! 5. For nodes: [`password`]: what a guest posts. [`reports`]: what nodes tell of guests. [`blobs`]: image content for the
//!    nodes of servers. [`reconcile`]: records that follow a node's inventory. For the API: [`console`]: what a guest prints; [`VolumeStatus`]. For identity: [`ComputeQuotas`]: quotas as limits.
//!
//! Deliberately absent: HTTP and its words for errors; which nodes there are (`nodes`); how a guest is run.

pub mod accept;
pub mod action;
pub mod blobs;
pub mod bounds;
pub mod console;
pub mod content;
pub mod deleted;
pub mod drain;
pub mod emptying;
pub mod extra_specs;
pub mod fence;
mod fields;
pub mod flavor;
pub mod group;
pub mod guest;
pub mod hardware;
pub mod keypair;
mod ledger;
pub mod list;
pub mod location;
pub mod metadata;
pub mod migration;
pub mod needs;
pub mod operation;
pub mod password;
pub mod reach;
pub mod reconcile;
pub mod reports;
pub mod reservation;
mod room;
pub mod server;
mod ticket;
mod user_data;
mod volume_status;
pub mod workflow;

pub use accept::flavors::bootstrap;
pub use accept::{AcceptError, Hold, NewServer, Owners, Servers};
pub use action::{Action, ActionStep, BY_REQUEST};
pub use deleted::DeletedServer;
pub use fence::Fence;
pub use flavor::Flavor;
pub use group::{ServerGroup, ServerGroupId};
pub use keypair::{KeyKind, KeyPair};
pub use ledger::ComputeQuotas;
pub use location::{BY_GROUP, BY_NODE};
pub use migration::Migration;
pub use needs::Needs;
pub use reservation::{Reservation, ReservationId};
pub use server::{Access, Card, Content, Fault, Hints, Server, ServerId, Stall, Task, VmState, ports_of};
pub use ticket::{ConsoleTicket, Seat};
pub use user_data::{File, UserData};
pub use volume_status::VolumeStatus;

use bytes::Bytes;
use store::{Index, Key, Record};

/// The indexes that a view needs for this crate and for `nodes`.
pub fn indexes() -> Vec<Index> {
    fn server(bytes: &Bytes, term: impl Fn(Server) -> Option<String>) -> Vec<String> {
        Server::decode(bytes).ok().and_then(term).into_iter().collect()
    }
    fn node(_: &Key, bytes: &Bytes) -> Vec<String> {
        server(bytes, |server| server.node)
    }
    fn group(_: &Key, bytes: &Bytes) -> Vec<String> {
        server(bytes, |server| server.group)
    }
    fn project(_: &Key, bytes: &Bytes) -> Vec<String> {
        let project = ServerGroup::decode(bytes).map(|group| group.project.to_string());
        project.map_or_else(|_| Vec::new(), |project| vec![project, list::ALL.to_owned()])
    }
    fn request(key: &Key, _: &Bytes) -> Vec<String> {
        key.to_text().rsplit_once('/').map(|(_, request)| request.to_owned()).into_iter().collect()
    }
    fn traits(_: &Key, bytes: &Bytes) -> Vec<String> {
        Server::decode(bytes).map(|server| server.needs().required.into_iter().collect()).unwrap_or_default()
    }
    fn stall(_: &Key, bytes: &Bytes) -> Vec<String> {
        server(bytes, |server| server.stall().map(str::to_owned))
    }
    fn shelf(_: &Key, bytes: &Bytes) -> Vec<String> {
        server(bytes, |server| server.shelf.map(|image| image.to_string()))
    }
    let present = [
        Index::new(images::needed::NEEDED, Server::TABLE, shelf),
        Index::new(migration::BY_REMAINS, Migration::TABLE, migration::remains),
        Index::new(migration::BY_SOURCE, Migration::TABLE, migration::sources),
        Index::new(reports::BY_STALL, Server::TABLE, stall),
        Index::new(needs::BY_TRAIT, Server::TABLE, traits),
        Index::new(list::BY_AGE, Server::TABLE, list::terms),
        Index::new(list::BY_STATUS, Server::TABLE, list::status_terms),
        Index::new(BY_NODE, Server::TABLE, node),
        nodes::BY_ID,
        content::index(),
        Index::new(BY_GROUP, Server::TABLE, group),
        Index::new(group::BY_PROJECT, ServerGroup::TABLE, project).numbered(),
        Index::new(BY_REQUEST, Action::TABLE, request),
    ];
    present.into_iter().chain(deleted::indexes()).collect()
}

store::tables! {
    /// All tables of this crate.
    pub TABLES:
        action::Action, reservation::Reservation, flavor::Flavor, group::ServerGroup, keypair::KeyPair, user_data::UserData,
        server::Server, deleted::DeletedServer, ticket::ConsoleTicket, migration::Migration, fence::Fence
}
