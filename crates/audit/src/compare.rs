//! What a node says is on it, beside what is placed there.
//!
//! A node and the store are looked at one after the other, and a work changes first the one and then the other: whatever a
//! work has in hand is told apart as under way. Who wants to be sure of the rest looks twice.

use std::collections::BTreeSet;

use coordinator::record::{busy_key, id_in, next_key};
use networks::{Holder as Behind, Network, Port};
use node_spec::{GuestId, Observed, PortId, Stock, VolumeId};
use placement::{Claim, Holder as HeldBy};
use servers::migration::Remains;
use servers::{Migration, Server};
use store::{DecodeError, Reader, Record};
use volumes::{Attachment, Volume};

use crate::account::{Finding, Kind};

/// How one node compares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// What differs, and nobody is at it.
    pub findings: Vec<Finding>,
    /// What differs because a work has it in hand.
    pub under_way: Vec<String>,
}

struct Compare<'a> {
    reader: &'a Reader<'a>,
    node: &'a str,
    out: Comparison,
}

/// Sets the stock of `node` beside the records.
///
/// # Errors
/// If a record cannot be read, which [`crate::balance`] names.
pub fn compare(reader: &Reader<'_>, node: &str, stock: &Stock) -> Result<Comparison, DecodeError> {
    let mut compare = Compare { reader, node, out: Comparison::default() };
    let there: BTreeSet<GuestId> = stock.guests.iter().map(|found| found.guest).collect();
    let disks: BTreeSet<GuestId> = stock.disks.iter().copied().collect();
    for guest in there.union(&disks) {
        compare.is_placed(*guest)?;
    }
    let taps: Option<BTreeSet<PortId>> = stock.taps.as_ref().map(|taps| taps.iter().copied().collect());
    for port in taps.iter().flatten() {
        compare.is_bound(*port)?;
    }
    for network in &stock.networks {
        if reader.entry(&Network::key_of(network)).is_none() {
            compare.finding(Kind::Leftover, format!("network {network}"), "it is made here and does not exist", vec![]);
        }
    }
    compare.volumes(&stock.volumes, |volume| volume.host() == Some(node))?;
    // Every server and every port, since an auditor may have no index.
    for found in reader.all::<Server>() {
        let (server, _) = found?;
        if server.node.as_deref() == Some(node) {
            let guest = server.id.guest();
            compare.has(guest, there.contains(&guest), "guest");
            compare.has(guest, disks.contains(&guest), "disk");
        }
    }
    let up = |guest: GuestId| {
        let found = stock.guests.iter().find(|found| found.guest == guest);
        found.is_some_and(|found| matches!(found.observed, Observed::Running(_) | Observed::Paused(_)))
    };
    for found in reader.all::<Port>() {
        let (port, _) = found?;
        // A guest that does not run has its taps only until its machine is booted.
        let here = port.server().filter(|guest| port.node() == Some(node) && up(*guest));
        if let (Some(guest), Some(taps)) = (here, &taps) {
            compare.has_tap(guest, port.id, taps.contains(&port.id));
        }
    }
    Ok(compare.out)
}

/// Sets the volumes that are `there` in a pool beside the records.
///
/// # Errors
/// If a record cannot be read, which [`crate::balance`] names.
pub fn compare_pool(reader: &Reader<'_>, pool: &str, there: &[VolumeId]) -> Result<Comparison, DecodeError> {
    let name = format!("pool {pool}");
    let mut compare = Compare { reader, node: &name, out: Comparison::default() };
    compare.volumes(there, |volume| volume.node.is_some() && volume.pool.as_deref() == Some(pool))?;
    Ok(compare.out)
}

impl Compare<'_> {
    /// Whether exactly those volumes are `there` that belong here.
    fn volumes(&mut self, there: &[VolumeId], belongs: impl Fn(&Volume) -> bool) -> Result<(), DecodeError> {
        let there: BTreeSet<VolumeId> = there.iter().copied().collect();
        for volume in &there {
            let text = match self.reader.get::<Volume>(volume)? {
                Some((volume, _)) if belongs(&volume) => continue,
                Some(_) => "its data is here, and the volume is placed elsewhere",
                None => "its data is here, and there is no such volume",
            };
            self.volume(*volume, Kind::Leftover, text);
        }
        for found in self.reader.all::<Volume>() {
            let (volume, _) = found?;
            if belongs(&volume) && !there.contains(&volume.id) {
                let named = crate::content::describe_volume(self.reader, &volume);
                self.volume(volume.id, Kind::Missing, &format!("its data is placed here, and is not there: {named}"));
            }
        }
        Ok(())
    }

    /// Whether a guest of which something is here is placed here.
    fn is_placed(&mut self, guest: GuestId) -> Result<(), DecodeError> {
        let server = self.reader.get::<Server>(&guest)?.map(|(server, _)| server);
        let place = server.as_ref().and_then(|server| server.node.as_deref());
        if place == Some(self.node) {
            return Ok(());
        }
        let text = match (place, &server) {
            (Some(other), _) => format!("it is here, and its server is placed on {other}"),
            (None, Some(_)) => "it is here, and its server is placed nowhere".to_owned(),
            (None, None) => "it is here, and there is no such server".to_owned(),
        };
        self.differs(guest, Kind::Leftover, format!("guest {guest}"), text);
        Ok(())
    }

    /// Whether a port that has a tap here is bound here.
    fn is_bound(&mut self, id: PortId) -> Result<(), DecodeError> {
        let port = self.reader.get::<Port>(&id)?.map(|(port, _)| port);
        let about = format!("tap of the port {id}");
        match &port {
            Some(port) if port.node() == Some(self.node) => {}
            Some(Port { holder: Behind::Server { server, node, .. }, .. }) => {
                let text = format!("it is here, and the port is bound to {}", node.as_deref().unwrap_or("no node"));
                self.differs(*server, Kind::Leftover, about, text);
            }
            Some(_) => self.finding(Kind::Leftover, about, "it is here, and the port is no server's", vec![]),
            None => self.finding(Kind::Leftover, about, "it is here, and there is no such port", vec![]),
        }
        Ok(())
    }

    fn has(&mut self, guest: GuestId, has: bool, what: &str) {
        if !has {
            let text = format!("it is placed here, and there is no {what} of it");
            self.differs(guest, Kind::Missing, format!("server {guest}"), text);
        }
    }

    /// Something of a guest differs: a finding, unless a work has the guest in hand.
    fn differs(&mut self, guest: GuestId, kind: Kind, about: String, text: String) {
        let subjects = self.clearing(|migration, _| migration.server.guest() == guest, vec![guest.to_string()]);
        if !self.is_in_hand(&subjects, &about, &text) {
            let behind = vec![self.holder(guest)];
            self.finding(kind, about, &text, behind);
        }
    }

    /// Whether the port of a guest has its tap. One that comes or goes is in the hands of a work of its own.
    fn has_tap(&mut self, guest: GuestId, port: PortId, has: bool) {
        let (about, text) = (format!("tap of the port {port}"), "it is bound here, and there is no tap of it");
        if !has && !self.is_in_hand(&[port.to_string(), guest.to_string()], &about, text) {
            let behind = vec![self.holder(guest)];
            self.finding(Kind::Missing, about, text, behind);
        }
    }

    /// The same of a volume, which goes with its server if its owner wants that.
    fn volume(&mut self, volume: VolumeId, kind: Kind, text: &str) {
        let about = format!("volume {volume}");
        let attachment = self.reader.get::<Attachment>(&volume).ok().flatten();
        let server = attachment.map(|(attachment, _)| attachment.server.to_string());
        let subjects = [volume.to_string()].into_iter().chain(server).collect();
        let subjects = self.clearing(|_, remains| remains.volumes.contains(&volume), subjects);
        if !self.is_in_hand(&subjects, &about, text) {
            self.finding(kind, about, text, vec![]);
        }
    }

    /// `subjects`, and those of the operations that remove what these migrations have left here.
    fn clearing(&self, is_it: impl Fn(&Migration, &Remains) -> bool, mut subjects: Vec<String>) -> Vec<String> {
        let has_left =
            |it: &Migration| it.remains.as_ref().is_some_and(|left| left.node == self.node && is_it(it, left));
        let all = self.reader.all::<Migration>().filter_map(Result::ok).map(|(migration, _)| migration);
        subjects.extend(all.filter(has_left).map(|migration| migration.id.to_string()));
        subjects
    }

    /// Whether a work has one of these in hand; then it is noted so.
    fn is_in_hand(&mut self, subjects: &[String], about: &str, text: &str) -> bool {
        let works = subjects.iter().flat_map(|subject| [busy_key(subject), next_key(subject)]);
        let work = works.into_iter().find_map(|key| self.reader.entry(&key).and_then(id_in));
        if let Some(work) = work {
            self.out.under_way.push(format!("{}: {about}: {text}; the work {work} has it in hand", self.node));
        }
        work.is_some()
    }

    /// Who holds what is taken for a guest, and where.
    fn holder(&self, guest: GuestId) -> String {
        let Ok(Some((claim, _))) = self.reader.get::<Claim>(&guest) else {
            return format!("nothing is taken for the server {guest}");
        };
        let node = claim.node(self.reader).ok().flatten().map_or_else(|| "no node".to_owned(), |node| node.name);
        match claim.holder {
            HeldBy::Work(work) => format!("the work {work} holds its claim on {node}"),
            HeldBy::Consumer => format!("the server {guest} holds its claim on {node}"),
        }
    }

    fn finding(&mut self, kind: Kind, about: String, text: &str, behind: Vec<String>) {
        let about = format!("{}: {about}", self.node);
        self.out.findings.push(Finding { kind, about, text: text.to_owned(), behind });
    }
}
