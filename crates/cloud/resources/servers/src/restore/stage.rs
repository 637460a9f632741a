//! The requests of a server's restore: one commit stages its records, and another begins its operation.

use auth::Caller;
use coordinator::record::busy_key;
use dispatch::OperationRequest;
use networks::{Port, PortId};
use placement::provider::used_key;
use placement::{Claim, Holder, Node, Provider, quota};
use proto::compute::state::v1::UndeleteOperation;
use recycle_bin::{BinEntry, EntryId, EntryKind, EntryState, StateError};
use store::{Key, Reader, Record, Txn};
use telemetry::Cx;
use volumes::VolumeRecord;
use world::Wall;

use super::reattach::{add_attachment, add_nic, check_port, check_volume, note_action};
use crate::accept::Servers;
use crate::accept::access::require_attachments_idle;
use crate::accept::charge::charge;
use crate::accept::error::AcceptError;
use crate::deleted::DeletedServer;
use crate::flavor::Flavor;
use crate::location::GroupPlacement;
use crate::operation::{UNDELETE, own_boot_budget};
use crate::recycle::replaced::is_unconfirmed;
use crate::recycle::retention::find_restoring;
use crate::recycle::saved::{SavedServer, find_data_node};
use crate::server::{Loss, Server, State, Task};
use crate::step::scheduling::claim_capacity;
use crate::user_data::UserData;

/// Nova's name of the action.
const ACTION: &str = "restore";
/// Bounds the record of a server that is restored again and again.
const BIN_PERIODS_MAX: usize = 32;

/// The restore of one server. Each of its requests may be repeated.
#[derive(Clone, Debug)]
pub struct ServerRestore {
    /// The server's entry.
    pub entry: EntryId,
    /// Its contents.
    pub saved: SavedServer,
    /// The requester.
    pub caller: Caller,
    /// The time to which the undo returns.
    pub since: Option<Wall>,
    /// Whether it returns without the NICs that it cannot have, and without a zone that its host has left.
    pub adapts: bool,
}

/// An amount that a server needs on the host with its disks: of a resource class, or of its group's places. A plan sums them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostDemand {
    /// Identifies the sum. For a resource class it is the host's counter.
    pub counter: Key,
    /// The amount.
    pub amount: u64,
    /// The host's unclaimed amount.
    pub free: u64,
    /// The conflict if the sum exceeds that. It names the host only to administrators.
    pub refusal: String,
}

impl ServerRestore {
    /// Rejects a retained server that cannot return. Its ports and its boot volume may still be deleted.
    pub fn check(&self, reader: &Reader<'_>) -> Result<(), AcceptError> {
        let server = &self.saved.server;
        if [server.key(), Claim::key_of(&server.id.consumer())].iter().any(|key| reader.entry(key).is_some()) {
            if reader.get::<BinEntry>(&self.entry)?.is_some_and(|(entry, _)| is_unconfirmed(&entry)) {
                return refuse(
                    "the host with its disks has not reported them yet. Repeat the undo when that host is back",
                );
            }
            return refuse("its deletion has not finished. Repeat the undo when its host has confirmed that");
        }
        if !self.caller.is_admin() {
            if server.locked.is_some() {
                // Only an administrator can have deleted it.
                return refuse("it was locked. Ask an administrator to restore it");
            }
            if reader.get::<Flavor>(&server.flavor.id)?.is_some_and(|(it, _)| !it.usable_by(Some(&server.project))) {
                return refuse("the project has no access to its flavor. Ask an administrator to restore it");
            }
        }
        for nic in self.saved.nics.iter().filter(|_| !self.adapts) {
            check_port(reader, &self.caller, nic.port)?;
        }
        if let Some(volume) = self.saved.boot_volume() {
            check_volume(reader, &server.project, volume)?;
        }
        find_data_node(server).map_or(Ok(()), |host| self.check_host(reader, host))
    }

    /// Whether `port` exists, and the requester cannot attach it.
    pub fn is_port_taken(&self, reader: &Reader<'_>, port: PortId) -> bool {
        matches!(check_port(reader, &self.caller, port), Err(AcceptError::Conflict(_)))
    }

    /// The host that has its disks, and so is the only choice.
    pub fn find_host(&self) -> Option<&str> {
        find_data_node(&self.saved.server)
    }

    /// The availability zone that it requires after its return.
    pub fn choose_zone(&self, reader: &Reader<'_>) -> Result<Option<String>, AcceptError> {
        let Some(zone) = &self.saved.server.zone else { return Ok(None) };
        let is_possible = match self.find_host() {
            Some(host) => reader.get::<Node>(host)?.is_some_and(|(node, _)| node.zone == *zone),
            None => placement::node::has_zone(reader, zone),
        };
        Ok((is_possible || !self.adapts).then(|| zone.clone()))
    }

    fn check_host(&self, reader: &Reader<'_>, host: &str) -> Result<(), AcceptError> {
        let server = &self.saved.server;
        let is_admin = self.caller.is_admin();
        // Tenants do not see hosts.
        let named = if is_admin { format!("the node {host} with its disks") } else { "the host with its disks".into() };
        let Some((node, _)) = reader.get::<Node>(host)?.filter(|(node, _)| !node.is_retired()) else {
            return refuse(&format!("{named} was removed. Create a server from a backup"));
        };
        // An administrator may try: the disk can have returned, as after a late mount of the host's file system.
        if !is_admin && has_lost_local_root(server) {
            return refuse("its host had lost its root disk before its deletion. Create a server from a backup");
        }
        if !is_admin && (node.disabled.is_some() || node.is_spare) {
            return refuse(&format!("{named} is out of service. Ask an operator to restore it"));
        }
        if GroupPlacement::of_server(reader, server).free_slots(host) == 0 {
            return refuse(&format!(
                "the policy of its server group excludes {named}. Delete or migrate the newer members"
            ));
        }
        match claim_capacity(reader, server, &node, &server.resources(), Holder::Consumer) {
            Ok(_) => Ok(()),
            Err(error) if is_admin => {
                refuse(&format!("{named} lacks capacity: {error}. Migrate other servers from it"))
            }
            Err(_) => refuse(&format!("{named} lacks capacity. Ask an operator to migrate other servers from it")),
        }
    }

    /// Its demands on the host with its disks. A server that can return to any host has none.
    pub fn list_host_demands(&self, reader: &Reader<'_>) -> Result<Vec<HostDemand>, AcceptError> {
        let mut demands = Vec::new();
        let Some(host) = find_data_node(&self.saved.server) else { return Ok(demands) };
        let Some((node, _)) = reader.get::<Node>(host)? else { return Ok(demands) };
        let Some((provider, _)) = reader.shared::<Provider>(&node.provider)? else { return Ok(demands) };
        for (class, amount) in self.saved.server.resources() {
            let Some(inventory) = provider.inventories.get(&class) else { continue };
            let counter = used_key(provider.id, &class);
            let free = inventory.capacity().saturating_sub(reader.counter(&counter));
            let refusal = if self.caller.is_admin() {
                format!(
                    "the node {host} with its disks lacks capacity for all servers of the undo: it has {free} {class} \
                     left. Migrate other servers from it"
                )
            } else {
                "the host with its disks lacks capacity for all servers of the undo. Ask an operator to migrate other \
                 servers from it"
                    .to_owned()
            };
            demands.push(HostDemand { counter, amount, free, refusal });
        }
        if let Some(group) = &self.saved.server.group {
            demands.push(HostDemand {
                counter: Key::from(format!("members of {group} on {host}")),
                amount: 1,
                free: GroupPlacement::of_server(reader, &self.saved.server).free_slots(host).into(),
                refusal: "the host with its disks has those of another member of its server group, whose policy \
                          excludes that. Restore one, migrate it, and repeat the undo"
                    .to_owned(),
            });
        }
        Ok(demands)
    }

    /// Creates the server's record with its quota, ports and root volume, and protects its entry from release.
    pub async fn stage(&self, servers: &Servers, cx: &Cx) -> Result<(), AcceptError> {
        servers.decide(cx, |reader, txn| self.add_records(cx, reader, txn)).await
    }

    fn add_records(&self, cx: &Cx, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), AcceptError> {
        let Some((entry, revision)) = reader.get::<BinEntry>(&self.entry)? else {
            let is_restored = reader.entry(&self.saved.server.key()).is_some();
            return if is_restored { Ok(()) } else { Err(StateError::Releasing(self.entry.clone()).into()) };
        };
        if entry.state == EntryState::Restoring {
            return Ok(());
        }
        recycle_bin::begin_restore(txn, &entry, revision)?;
        self.check(reader)?;
        let busy = busy_key(&self.entry.resource);
        if reader.entry(&busy).is_some() {
            return Err(AcceptError::Busy("its deletion is about to finish".to_owned()));
        }
        // A failed restore may have added NICs since the plan.
        let saved = SavedServer::decode(&entry)?;
        let mut server = Server {
            state: State::Restoring { has_ended: false, failure: None },
            task: Some(Task::Restoring),
            nics: Vec::new(),
            ports: Vec::new(),
            node: None,
            zone: self.choose_zone(reader)?,
            run: 0,
            outage: None,
            updated: cx.world().wall(),
            ..saved.server
        };
        server.bin_periods.insert(0, entry.deleted..server.updated);
        server.bin_periods.truncate(BIN_PERIODS_MAX);
        // Before it has NICs: each port was charged by its own restore.
        charge(reader, &quota::effective_limits(reader, server.project.as_str())?, &server, txn)?;
        for nic in &saved.nics {
            let exists = reader.entry(&Port::key_of(&nic.port)).is_some();
            if self.adapts && (!exists || self.is_port_taken(reader, nic.port)) {
                continue;
            }
            if exists {
                add_nic(cx, reader, &self.caller, &mut server, nic, txn)?;
            } else if recycle_bin::find_latest(reader, EntryKind::Port, nic.port)?
                .is_some_and(|(it, _)| it.is_retained())
            {
                return refuse(&format!("its port {} is deleted. Restore that first", nic.port));
            }
        }
        let own_volumes = entry.saved_all::<VolumeRecord>().collect::<Result<Vec<_>, _>>()?;
        for attachment in &saved.disks {
            match own_volumes.iter().find(|disk| disk.id == attachment.volume) {
                Some(disk) => drop(txn.create(disk.key(), disk.encode()).create(attachment.key(), attachment.encode())),
                None => add_attachment(cx, reader, &server, attachment, txn)?,
            }
        }
        images::deleted::reinstate(reader, txn, &entry)?;
        if let Some(data) = entry.saved_all::<UserData>().next().transpose()? {
            txn.put(UserData::key_of(&server.id), data.encode());
        }
        // Lists with deleted servers would show it twice.
        txn.delete(DeletedServer::key_of(&server.id));
        txn.absent(busy).create(server.key(), server.encode());
        Ok(())
    }

    /// Begins the operation that returns a staged server to a node, or completes the restore of a shelved one.
    pub async fn activate(&self, servers: &Servers, cx: &Cx) -> Result<(), AcceptError> {
        let original = &self.saved.server;
        let begun = servers.decide(cx, |reader, txn| {
            let staged = reader.get::<Server>(&original.id)?.filter(|(server, _)| server.task == Some(Task::Restoring));
            let Some((mut server, revision)) = staged else { return Ok(()) };
            let found = find_restoring(reader, &server)?.filter(|(entry, _)| entry.id == self.entry);
            let Some((entry, entry_revision)) = found else { return Ok(()) };
            if reader.entry(&busy_key(&self.entry.resource)).is_some() {
                return Ok(());
            }
            if let Some(node) = &original.node {
                require_attachments_idle(reader, &server, txn).map_err(|error| AcceptError::Busy(error.to_string()))?;
                let input = UndeleteOperation {
                    node: node.clone(),
                    has_local_data: find_data_node(original).is_some(),
                    desired: self.saved.choose_state(self.since).to_stored().into(),
                };
                let own = note_action(cx, &self.caller, &server, ACTION, txn);
                let budget = own_boot_budget(&server);
                let request = OperationRequest { budget, ..OperationRequest::new(UNDELETE, server.id, &input) };
                request.assign(&own, reader, &servers.owners)?.begin(&own, txn);
            } else {
                recycle_bin::consume(txn, &entry, entry_revision)?;
                server.task = None;
                crate::accept::note_done(cx, &self.caller, &server, ACTION, txn);
            }
            // Written in either case, so that no attachment joins from now on.
            txn.replace(server.key(), revision, server.encode());
            Ok(())
        });
        begun.await
    }
}

/// A server is also lost if only its guest is missing. Its restore builds a new guest on the retained disks.
fn has_lost_local_root(server: &Server) -> bool {
    server.has_local_root() && server.state.loss().is_some_and(Loss::includes_root)
}

fn refuse(text: &str) -> Result<(), AcceptError> {
    Err(AcceptError::Conflict(text.to_owned()))
}
