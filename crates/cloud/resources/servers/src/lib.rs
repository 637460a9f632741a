//! Servers: their records, the requests on them, and the workflows that execute those requests.
//!
//! The layers, in order; a module uses only those before it:
//!
//! 1. Records, each with its stored form: [`flavor`], [`server`], `user_data`, [`action`], [`group`], [`reservation`],
//!    [`migration`], [`fence`], [`backup_manifest`].
//! 2. Rules over them. [`location`]: where servers are; [`bounds`]: where one may be placed. [`hardware`], [`needs`]: a
//!    server's host requirements; [`extra_specs`]: validation of flavor extra specs. [`list`]: sorted listings.
//!    [`deleted`]: tombstones. [`metadata`]: the documents that a guest reads about itself. [`guest`]: a server's
//!    specification for its node. [`operation`]: names, versions and time budgets of operations.
//! 3. [`accept`]: a tenant's request becomes a record, a quota charge and an operation, in one commit. [`step`]: the
//!    code that workflows share.
//! 4. Features, each with its requests and its workflows: `volume` and `port` (attach, detach), `boot`, `power` (and
//!    snapshots), `change` (rebuild, rescue, suspend, shelve), `delete`, [`backup`] (all disks), [`import`],
//!    [`recycle`] and [`restore`] (the recycle bin). [`workflow`] lists them for the coordinator.
//! 5. For nodes: [`password`]: passwords that guests post. [`reports`]: guest state reports. [`blobs`]: image content
//!    for the nodes of servers. [`reconcile`]: correcting records from a node's inventory. For the API: [`console`]:
//!    guest consoles. For identity: [`ComputeQuotas`]: quotas as limits. For operators: [`failing_nodes`]: nodes
//!    on which builds fail. [`firmware_state`] stores the TPM state and UEFI variables that nodes send.
//!    [`recovery`] returns servers to the state that their tenants asked for.
//!
//! Out of scope: HTTP and its error formats; migrating servers (`migration`); node membership (`nodes`);
//! running guests.

pub mod accept;
pub mod action;
pub mod backup;
pub mod backup_manifest;
pub mod blobs;
mod boot;
pub mod bounds;
mod change;
pub mod console;
pub mod cpu;
mod delete;
pub mod deleted;
mod device_names;
pub mod disk_changes;
pub mod extra_specs;
pub mod failing_nodes;
pub mod fence;
pub mod firmware_state;
pub mod flavor;
pub mod group;
pub mod guest;
pub mod hardware;
pub mod host_capabilities;
pub mod import;
mod ledger;
pub mod list;
pub mod local_disks;
pub mod location;
mod lookup;
pub mod metadata;
mod metadata_refresh;
pub mod migration;
pub mod name_filter;
pub mod needs;
pub mod numa;
pub mod operation;
pub mod outage;
pub mod own_disks;
pub mod password;
pub mod pci;
mod pci_alias;
pub mod placement_summary;
mod port;
mod power;
pub mod reconcile;
pub mod recovery;
pub mod recycle;
mod refusal;
pub mod refused_properties;
pub mod reports;
pub mod request_groups;
mod rescue_device;
pub mod reservation;
mod resource_specs;
pub mod restart_policy;
pub mod restore;
pub mod server;
pub mod site_loss;
pub mod step;
pub mod summary;
mod ticket;
pub mod transition;
pub mod trunk_changes;
pub mod trunks;
pub mod uplinks;
mod user_data;
mod volume;
pub mod workflow;

pub use accept::Servers;
pub use accept::access::visible;
pub use accept::charge::GROUP_MEMBERS;
pub use accept::error::AcceptError;
pub use accept::flavors::bootstrap;
pub use accept::reservations::{NewReservation, Scheduler, spawn_expiry};
pub use action::{Action, ActionStep, BY_REQUEST};
pub use boot::nics::NICS_MAX;
pub use boot::request::{DiskRequest, NewServer, NicRequest, VolumeRequest, VolumeSource};
pub use change::accept::{Rebuild, ServerChange};
pub use delete::accept::DeletionSource;
pub use deleted::{DeletedServer, visible_tombstone};
pub use fence::Fence;
pub use flavor::Flavor;
pub use group::{ServerGroup, ServerGroupId};
pub use ledger::ComputeQuotas;
pub use local_disks::BlankDiskRequest;
pub use location::{BY_GROUP, BY_NODE};
pub use lookup::ServerRecords;
pub use migration::Migration;
pub use needs::Needs;
pub use port::accept::{NewNic, is_attaching, is_releasing};
pub use power::accept::ServerAction;
pub use reservation::{Reservation, ReservationId, ReservationState};
pub use server::{Access, Content, Fault, Hints, Nic, Server, ServerId, Stall, State, Task, VmState, ports_of};
pub use ticket::{ConsoleTicket, ConsoleType};
pub use user_data::{File, UserData};
pub use volume::accept::{NewAttachment, attached_to, visible_attachments};
pub use volume::bus::root_device;
pub use volume::cdrom::is_cd_device;

use bytes::Bytes;
use store::{Index, Key, Record};

/// The indexes that a view needs for this crate and for `nodes`.
pub fn indexes() -> Vec<Index> {
    fn project(_: &Key, bytes: &Bytes) -> Vec<String> {
        let project = ServerGroup::decode(bytes).map(|group| group.project.to_string());
        project.map_or_else(|_| Vec::new(), |project| vec![project, list::ALL.to_owned()])
    }
    fn request(key: &Key, _: &Bytes) -> Vec<String> {
        key.to_text().rsplit_once('/').map(|(_, request)| request.to_owned()).into_iter().collect()
    }
    let present = [
        Index::of::<Server>(images::needed::NEEDED, |server, terms| terms.extend(server.shelved_image)),
        Index::new(migration::BY_STALE_COPY, Migration::TABLE, migration::stale_copy_terms),
        Index::new(migration::BY_SOURCE, Migration::TABLE, migration::sources),
        Index::of::<Server>(reports::BY_STALL, |server, terms| {
            // A pause by the watchdog is the tenant's choice, and no problem for the operator.
            terms.extend(server.stall().filter(|stall| !stall.is_by_watchdog).map(|stall| &stall.reason));
        }),
        Index::of::<Server>(outage::BY_OUTAGE, |server, terms| {
            terms.extend(
                (server.outage.is_some() || server.is_lost()).then(|| server.node.as_deref().unwrap_or_default()),
            )
        }),
        Index::of::<Server>(restart_policy::BY_START_ORDER, |server, terms| {
            if server.metadata.contains_key(restart_policy::ORDER_KEY) {
                terms.add(&server.project);
            }
        }),
        Index::of(needs::BY_TRAIT, needs::trait_terms),
        refused_properties::build_image_index(),
        refused_properties::build_flavor_index(),
        Index::of(list::BY_AGE, list::terms),
        Index::of(list::BY_STATUS, list::status_terms),
        Index::of::<Server>(summary::INDEX, |server, terms| terms.add(summary::term(server))),
        Index::of::<Server>(BY_NODE, |server, terms| terms.extend(&server.node)),
        Index::of(location::INACTIVE_BY_NODE, location::inactive_terms),
        Index::of(location::BUSY_BY_NODE, location::busy_terms),
        nodes::BY_ID,
        firmware_state::index(),
        Index::of::<Server>(BY_GROUP, |server, terms| terms.extend(&server.group)),
        Index::new(group::BY_PROJECT, ServerGroup::TABLE, project),
        Index::new(BY_REQUEST, Action::TABLE, request),
    ];
    present.into_iter().chain(deleted::indexes()).collect()
}

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["srv/first-flavors", "srv/flavor-name/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES:
        action::Action, reservation::Reservation, flavor::Flavor, group::ServerGroup, user_data::UserData,
        server::Server, deleted::DeletedServer, ticket::ConsoleTicket, migration::Migration, fence::Fence,
        firmware_state::FirmwareStateRecord, backup_manifest::BackupManifest
}
