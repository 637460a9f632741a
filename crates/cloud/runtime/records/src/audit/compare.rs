//! Compares a node's inventory with the resources that are placed on it.
//!
//! The node and the store are read one after the other, and an operation changes them one after the other. So
//! differences on a resource with a running operation are reported as in progress. To confirm the rest, compare twice.

use std::collections::BTreeSet;

use balancer_workflows::StaleInstance;
use balancers::Balancer;
use coordinator::record::{busy_key, id_in, next_key};
use networks::{Holder as PortHolder, Network, Port};
use node_spec::{GuestId, Inventory, ObservedState, PortId, VolumeId};
use placement::{Claim, Holder as ClaimHolder};
use recycle_bin::Location;
use servers::migration::StaleCopy;
use servers::recycle::replaced::is_being_retained;
use servers::{Migration, Server};
use store::{DecodeError, Reader, Record};
use volumes::{Attachment, VolumeRecord};

use crate::audit::account::{Finding, FindingKind};
use crate::audit::bin::RetainedDisks;

const MISSING_FROM_BIN: &str = "it is in the recycle bin, and its data is not retained here: see `mainstay bin list`";

/// The result of comparing one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Differences that no operation explains.
    pub findings: Vec<Finding>,
    /// Differences that are due to a running operation.
    pub under_way: Vec<String>,
}

struct Comparer<'a> {
    reader: &'a Reader<'a>,
    node: &'a str,
    retained: &'a RetainedDisks,
    out: Comparison,
}

/// Compares the inventory of `node` with the records.
///
/// # Errors
/// If a record cannot be read, which [`crate::audit::balance`] names.
pub fn compare(reader: &Reader<'_>, node: &str, inventory: &Inventory) -> Result<Comparison, DecodeError> {
    let retained = RetainedDisks::read(reader, &Location::Node(node.to_owned()))?;
    let mut compare = Comparer { reader, node, retained: &retained, out: Comparison::default() };
    compare.check_retained(&inventory.retained);
    let present: BTreeSet<GuestId> = inventory.guests.iter().map(|found| found.guest).collect();
    let disks: BTreeSet<GuestId> = inventory.disks.iter().copied().collect();
    for guest in present.union(&disks) {
        compare.check_placed(*guest)?;
    }
    let taps: Option<BTreeSet<PortId>> = inventory.taps.as_ref().map(|taps| taps.iter().copied().collect());
    for port in taps.iter().flatten() {
        compare.check_bound(*port)?;
    }
    for network in &inventory.networks {
        if reader.entry(&Network::key_of(network)).is_none() {
            compare.finding(
                FindingKind::Leftover,
                format!("network {network}"),
                "it is set up here and does not exist",
                vec![],
            );
        }
    }
    compare.volumes(&inventory.volumes, |volume| volume.host() == Some(node))?;
    // Scan all servers and ports, because the reader may have no indexes.
    for found in reader.all::<Server>() {
        let (server, _) = found?;
        if server.node.as_deref() == Some(node) {
            let guest = server.id.guest();
            compare.check_present(guest, present.contains(&guest), "guest");
            compare.check_present(guest, disks.contains(&guest), "disk");
        }
    }
    let up = |guest: GuestId| {
        let found = inventory.guests.iter().find(|found| found.guest == guest);
        found.is_some_and(|found| matches!(found.observed, ObservedState::Running(_) | ObservedState::Paused(_)))
    };
    for found in reader.all::<Port>() {
        let (port, _) = found?;
        // A stopped guest has its taps only until the host reboots.
        let here = port.server().filter(|guest| port.tap_node() == Some(node) && up(*guest));
        if let (Some(guest), Some(taps)) = (here, &taps) {
            compare.check_tap(guest, port.id, taps.contains(&port.id));
        }
    }
    Ok(compare.out)
}

/// Compares the volumes that are `present` in a pool with the records.
///
/// # Errors
/// If a record cannot be read, which [`crate::audit::balance`] names.
pub fn compare_pool(reader: &Reader<'_>, pool: &str, present: &[VolumeId]) -> Result<Comparison, DecodeError> {
    let name = format!("pool {pool}");
    let retained = RetainedDisks::read(reader, &Location::Pool(pool.to_owned()))?;
    let mut compare = Comparer { reader, node: &name, retained: &retained, out: Comparison::default() };
    compare.volumes(present, |volume| volume.node.is_some() && volume.pool.as_deref() == Some(pool))?;
    Ok(compare.out)
}

impl Comparer<'_> {
    /// Checks that exactly the volumes that belong here are `present`.
    fn volumes(&mut self, present: &[VolumeId], belongs: impl Fn(&VolumeRecord) -> bool) -> Result<(), DecodeError> {
        let present: BTreeSet<VolumeId> = present.iter().copied().collect();
        for volume in &present {
            let text = match self.reader.get::<VolumeRecord>(volume)? {
                // The data of an unfinished import may be on either side.
                Some((volume, _)) if belongs(&volume) || volume.is_staged() => continue,
                Some(_) => "its data is here, and the volume is placed elsewhere",
                None if self.retained.volumes.contains_key(volume) => continue,
                None => "its data is here, and there is no such volume",
            };
            self.volume(*volume, FindingKind::Leftover, text);
        }
        for (volume, is_required) in &self.retained.volumes {
            if *is_required && !present.contains(volume) {
                self.volume(*volume, FindingKind::Missing, MISSING_FROM_BIN);
            }
        }
        for found in self.reader.all::<VolumeRecord>() {
            let (volume, _) = found?;
            if belongs(&volume) && !volume.is_staged() && !present.contains(&volume.id) {
                let named = crate::audit::content::describe_volume(self.reader, &volume);
                self.volume(
                    volume.id,
                    FindingKind::Missing,
                    &format!("its data is placed here, and is not there: {named}"),
                );
            }
        }
        Ok(())
    }

    /// Checks that exactly the deleted guests that the recycle bin has here are `present`.
    fn check_retained(&mut self, present: &[GuestId]) {
        for guest in present {
            if !self.retained.guests.contains_key(guest) && !is_being_retained(self.reader, (*guest).into()) {
                let text = "its disks are retained here, and it is not in the recycle bin".to_owned();
                self.differs(*guest, FindingKind::Leftover, format!("guest {guest}"), text);
            }
        }
        for (guest, is_required) in &self.retained.guests {
            if *is_required && !present.contains(guest) {
                self.finding(FindingKind::Missing, format!("server {guest}"), MISSING_FROM_BIN, Vec::new());
            }
        }
    }

    /// Checks that a guest with a process or a disk here is placed here.
    fn check_placed(&mut self, guest: GuestId) -> Result<(), DecodeError> {
        let server = self.reader.get::<Server>(&guest.into())?.map(|(server, _)| server);
        let placed_on = server.as_ref().and_then(|server| server.node.as_deref());
        if placed_on == Some(self.node) {
            return Ok(());
        }
        let text = match (placed_on, &server) {
            (Some(other), _) => format!("it is here, and its server is placed on {other}"),
            (None, Some(_)) => "it is here, and its server is placed nowhere".to_owned(),
            (None, None) => "it is here, and there is no such server".to_owned(),
        };
        self.differs(guest, FindingKind::Leftover, format!("guest {guest}"), text);
        Ok(())
    }

    /// Checks that a port with a tap here is bound here.
    fn check_bound(&mut self, id: PortId) -> Result<(), DecodeError> {
        let port = self.reader.get::<Port>(&id)?.map(|(port, _)| port);
        // A subport is wherever its parent is bound.
        let parent = port.as_ref().and_then(Port::subport).map(|subport| self.reader.get::<Port>(&subport.parent));
        let port = parent.transpose()?.flatten().map(|(parent, _)| parent).or(port);
        let about = format!("tap of the port {id}");
        match &port {
            Some(port) if port.node() == Some(self.node) => {}
            Some(Port { holder: PortHolder::Server { server, node, .. }, .. }) => {
                let text = format!("it is here, and the port is bound to {}", node.as_deref().unwrap_or("no node"));
                self.differs(*server, FindingKind::Leftover, about, text);
            }
            Some(Port { holder: PortHolder::Balancer { balancer, .. }, .. }) => {
                // The node may have ports that it has not confirmed, or those of an instance that it is about to remove.
                let placed = self.reader.get::<Balancer>(balancer)?.and_then(|(balancer, _)| balancer.node);
                let stale = StaleInstance::of(self.reader, *balancer)?.into_iter().map(|(stale, _)| stale.node);
                if !stale.chain(placed).any(|node| node == self.node) {
                    let behind = vec![format!("the load balancer {balancer}")];
                    self.finding(FindingKind::Leftover, about, "it is here, and its load balancer is not", behind);
                }
            }
            Some(_) => self.finding(FindingKind::Leftover, about, "it is here, and the port is no server's", vec![]),
            None => self.finding(FindingKind::Leftover, about, "it is here, and there is no such port", vec![]),
        }
        Ok(())
    }

    fn check_present(&mut self, guest: GuestId, has: bool, resource: &str) {
        if !has {
            let text = format!("it is placed here, and there is no {resource} of it");
            self.differs(guest, FindingKind::Missing, format!("server {guest}"), text);
        }
    }

    /// Reports a difference on a guest: as a finding, unless an operation is running on the guest.
    fn differs(&mut self, guest: GuestId, kind: FindingKind, about: String, text: String) {
        let subjects =
            self.with_cleanup_subjects(|migration, _| migration.server.guest() == guest, vec![guest.to_string()]);
        if !self.note_if_in_progress(&subjects, &about, &text) {
            let behind = vec![self.holder(guest)];
            self.finding(kind, about, &text, behind);
        }
    }

    /// Checks that a guest's port has its tap. A port that is attaching or detaching has its own operation.
    fn check_tap(&mut self, guest: GuestId, port: PortId, has: bool) {
        let (about, text) = (format!("tap of the port {port}"), "it is bound here, and there is no tap of it");
        if !has && !self.note_if_in_progress(&[port.to_string(), guest.to_string()], &about, text) {
            let behind = vec![self.holder(guest)];
            self.finding(FindingKind::Missing, about, text, behind);
        }
    }

    /// Reports a difference on a volume, which may be deleted together with its server.
    fn volume(&mut self, volume: VolumeId, kind: FindingKind, text: &str) {
        let about = format!("volume {volume}");
        let attachment = self.reader.get::<Attachment>(&volume).ok().flatten();
        let server = attachment.map(|(attachment, _)| attachment.server.to_string());
        let subjects = [volume.to_string()].into_iter().chain(server).collect();
        let subjects = self.with_cleanup_subjects(|_, stale| stale.volumes.contains(&volume), subjects);
        if !self.note_if_in_progress(&subjects, &about, text) {
            self.finding(kind, about, text, vec![]);
        }
    }

    /// `subjects`, plus those of the operations that clean up after these migrations here.
    fn with_cleanup_subjects(
        &self,
        matches: impl Fn(&Migration, &StaleCopy) -> bool,
        mut subjects: Vec<String>,
    ) -> Vec<String> {
        let has_stale_copy =
            |it: &Migration| it.stale_copy.as_ref().is_some_and(|stale| stale.node == self.node && matches(it, stale));
        let all = self.reader.all::<Migration>().filter_map(Result::ok).map(|(migration, _)| migration);
        subjects.extend(all.filter(has_stale_copy).map(|migration| migration.id.to_string()));
        subjects
    }

    /// Whether an operation is running on one of `subjects`; if so, records the difference as in progress.
    fn note_if_in_progress(&mut self, subjects: &[String], about: &str, text: &str) -> bool {
        let operations = subjects.iter().flat_map(|subject| [busy_key(subject), next_key(subject)]);
        let operation = operations.into_iter().find_map(|key| self.reader.entry(&key).and_then(id_in));
        if let Some(operation) = operation {
            self.out
                .under_way
                .push(format!("{}: {about}: {text}; the operation {operation} is changing it", self.node));
        }
        operation.is_some()
    }

    /// Describes the holder and the node of a guest's claim.
    fn holder(&self, guest: GuestId) -> String {
        let Ok(Some((claim, _))) = self.reader.get::<Claim>(&servers::ServerId::from(guest).consumer()) else {
            return format!("there is no claim for the server {guest}");
        };
        let node = claim.node(self.reader).ok().flatten().map_or_else(|| "no node".to_owned(), |node| node.name);
        match claim.holder {
            ClaimHolder::Operation(operation) => format!("the operation {operation} holds its claim on {node}"),
            ClaimHolder::Consumer => format!("the server {guest} holds its claim on {node}"),
        }
    }

    fn finding(&mut self, kind: FindingKind, about: String, text: &str, behind: Vec<String>) {
        let about = format!("{}: {about}", self.node);
        self.out.findings.push(Finding { kind, about, text: text.to_owned(), behind });
    }
}
