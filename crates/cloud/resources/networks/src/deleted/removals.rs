//! Finds the resources and connections that a transaction removes, by comparing its writes with the stored records.
//!
//! Most connections store no creation time. One that can have rivals, such as an association, gets the time of its
//! record's last change, when it surely existed. The others get their record's creation time.

use std::collections::BTreeSet;
use std::net::IpAddr;

use recycle_bin::{EntryKind, SavedRecord};
use store::list_index::id_in;
use store::{DecodeError, Op, Precondition, Reader, Record, Txn};
use world::Wall;

use super::connection::Connection;
use crate::error::NetError;
use crate::keys::PortTerm;
use crate::name::{ProjectId, RouterId};
use crate::record::address_group::AddressGroup;
use crate::record::floating::{FloatingIp, Target};
use crate::record::group::SecurityGroup;
use crate::record::network::Network;
use crate::record::policy::Policy;
use crate::record::pool::SubnetPool;
use crate::record::port::{BalancerPortRole, Holder, Port};
use crate::record::qos::QosPolicy;
use crate::record::router::Router;
use crate::record::scope::AddressScope;
use crate::record::subnet::Subnet;
use crate::record::trunk::Trunk;
use crate::reservation::Reservation;
use crate::segment::Segment;
use crate::standard::{OwnedResource, Standard};
use crate::{plan, policy, router};

/// The content of an entry for one resource or connection.
pub(super) struct Removal {
    pub(super) project: ProjectId,
    pub(super) kind: EntryKind,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) created: Wall,
    pub(super) records: Vec<SavedRecord>,
    pub(super) reservation: Reservation,
}

/// A write of an existing record.
struct Change<R> {
    before: R,
    /// `None` if it is deleted.
    after: Option<R>,
}

struct Finder<'a> {
    reader: &'a Reader<'a>,
    txn: &'a Txn,
    found: Vec<Removal>,
}

pub(super) fn list(reader: &Reader<'_>, txn: &Txn) -> Result<Vec<Removal>, NetError> {
    let mut finder = Finder { reader, txn, found: Vec::new() };
    finder.add_deleted::<AddressScope>(EntryKind::AddressScope)?;
    finder.add_deleted::<SubnetPool>(EntryKind::SubnetPool)?;
    finder.add_deleted::<AddressGroup>(EntryKind::AddressGroup)?;
    finder.add_deleted::<Trunk>(EntryKind::Trunk)?;
    finder.compare_each(Finder::compare_network)?;
    finder.compare_each(Finder::compare_subnet)?;
    finder.compare_each(Finder::compare_qos_policy)?;
    finder.compare_each(Finder::compare_group)?;
    finder.compare_each(Finder::compare_port)?;
    finder.compare_each(Finder::compare_router)?;
    finder.compare_each(Finder::compare_floating_ip)?;
    finder.add_policies()?;
    Ok(finder.found)
}

fn save<R: Record>(record: &R) -> SavedRecord {
    SavedRecord { key: record.key(), value: record.encode() }
}

/// The attributes without their large parts, since each connection of a record saves them.
fn trim(standard: &Standard) -> Standard {
    Standard { description: String::new(), tags: BTreeSet::new(), ..standard.clone() }
}

fn trim_port(port: &Port) -> Port {
    Port { holder: port.holder.clone(), ..Port::minimal(port.id, trim(&port.standard), port.network, port.mac) }
}

fn trim_router(router: &Router) -> Router {
    Router { standard: trim(&router.standard), routes: Vec::new(), ..router.clone() }
}

/// The values that a list has lost. A list that has also gained one was edited, and restoring would mix both versions.
fn list_removed<T: PartialEq + Copy>(before: &[T], after: &[T]) -> Vec<T> {
    if after.iter().any(|value| !before.contains(value)) {
        return Vec::new();
    }
    before.iter().copied().filter(|value| !after.contains(value)).collect()
}

impl Finder<'_> {
    fn list_changes<R: Record>(&self) -> Result<Vec<Change<R>>, DecodeError> {
        let mut changes = Vec::new();
        for op in self.txn.ops.iter().filter(|op| op.key().as_bytes().starts_with(R::TABLE.as_bytes())) {
            let Some(stored) = self.reader.entry(op.key()) else { continue };
            let after = if let Op::Put(_, value) = op { Some(R::decode(value)?) } else { None };
            changes.push(Change { before: R::decode_entry(stored)?.0, after });
        }
        Ok(changes)
    }

    fn compare_each<R: OwnedResource>(
        &mut self,
        compare: impl Fn(&mut Self, Change<R>) -> Result<(), NetError>,
    ) -> Result<(), NetError> {
        // The original of a staged record is still in another cloud.
        let mut live = self.list_changes::<R>()?.into_iter().filter(|change| !change.before.standard().is_staged());
        live.try_for_each(|change| compare(self, change))
    }

    fn add_deleted<R: OwnedResource>(&mut self, kind: EntryKind) -> Result<(), NetError> {
        self.compare_each(|finder, change: Change<R>| {
            if change.after.is_none() {
                finder.add_resource(kind, &change.before);
            }
            Ok(())
        })
    }

    fn add(&mut self, removal: Removal) -> &mut Removal {
        self.found.push(removal);
        self.found.last_mut().expect("it has just been added")
    }

    fn add_resource<R: OwnedResource>(&mut self, kind: EntryKind, record: &R) -> &mut Removal {
        let standard = record.standard();
        self.add(Removal {
            project: standard.project.clone(),
            kind,
            id: Record::id(record),
            name: standard.name.clone(),
            created: standard.created,
            records: vec![save(record)],
            reservation: Reservation::default(),
        })
    }

    fn add_connection(
        &mut self,
        kind: EntryKind,
        project: &ProjectId,
        created: Wall,
        records: Vec<SavedRecord>,
    ) -> Result<&mut Removal, DecodeError> {
        let connection = Connection::decode_all(kind, &records)?.pop().expect("callers pass a connection's records");
        Ok(self.add(Removal {
            project: project.clone(),
            kind,
            id: connection.link.id(),
            name: connection.name,
            created,
            records,
            reservation: Reservation::default(),
        }))
    }

    /// Adds the one part that is left in `record`.
    fn add_part<R: OwnedResource>(&mut self, kind: EntryKind, record: &R) -> Result<&mut Removal, DecodeError> {
        self.add_connection(kind, record.owner(), record.standard().created, vec![save(record)])
    }

    fn add_with_segment<R: OwnedResource>(&mut self, kind: EntryKind, record: &R) -> Result<(), NetError> {
        let segment = self.reader.get_by_text::<Segment>(&Record::id(record))?;
        self.add_resource(kind, record).records.extend(segment.map(|(segment, _)| save(&segment)));
        Ok(())
    }

    fn compare_network(&mut self, Change { before, after }: Change<Network>) -> Result<(), NetError> {
        if after.is_none() { self.add_with_segment(EntryKind::Network, &before) } else { Ok(()) }
    }

    fn compare_subnet(&mut self, Change { before, after }: Change<Subnet>) -> Result<(), NetError> {
        let Some(after) = after else {
            self.add_resource(EntryKind::Subnet, &before);
            return Ok(());
        };
        for route in list_removed(&before.routes, &after.routes) {
            let bare = Subnet::minimal(before.id, trim(&before.standard), before.network, before.cidr);
            self.add_part(EntryKind::HostRoute, &Subnet { routes: vec![route], ..bare })?;
        }
        Ok(())
    }

    fn compare_qos_policy(&mut self, Change { before, after }: Change<QosPolicy>) -> Result<(), NetError> {
        let Some(after) = after else {
            self.add_resource(EntryKind::QosPolicy, &before);
            return Ok(());
        };
        for rule in list_removed(&before.rules, &after.rules) {
            let part = QosPolicy { standard: trim(&before.standard), rules: vec![rule], ..before };
            self.add_part(EntryKind::QosRule, &part)?;
        }
        Ok(())
    }

    fn compare_group(&mut self, Change { before, after }: Change<SecurityGroup>) -> Result<(), NetError> {
        let Some(after) = after else {
            self.add_resource(EntryKind::SecurityGroup, &before);
            return Ok(());
        };
        let remaining: BTreeSet<_> = after.rules.iter().map(|rule| rule.id).collect();
        for rule in before.rules.iter().filter(|rule| !remaining.contains(&rule.id)) {
            let part = SecurityGroup { standard: trim(&before.standard), rules: vec![rule.clone()], ..before };
            self.add_part(EntryKind::SecurityGroupRule, &part)?.created = rule.created;
        }
        Ok(())
    }

    fn compare_port(&mut self, Change { before, after }: Change<Port>) -> Result<(), NetError> {
        match (&before.holder, after) {
            // A floating IP's port is saved with it, and a load balancer creates the ports for its members again.
            (Holder::Floating(_) | Holder::Balancer { role: BalancerPortRole::Members, .. }, _)
            | (Holder::Gateway(_), Some(_)) => {}
            (Holder::Gateway(router), None) => self.add_router_port(EntryKind::RouterGateway, *router, &before)?,
            (Holder::Router(router), None) => self.add_router_port(EntryKind::RouterInterface, *router, &before)?,
            (Holder::Router(router), Some(after)) => {
                let removed = Port { fixed_ips: list_removed(&before.fixed_ips, &after.fixed_ips), ..after };
                if !removed.fixed_ips.is_empty() {
                    self.add_router_port(EntryKind::RouterInterface, *router, &removed)?;
                }
            }
            (Holder::Free { .. } | Holder::Server { .. } | Holder::Balancer { .. } | Holder::Subport(_), after) => {
                match after {
                    Some(after) => self.add_port_parts(&before, &after)?,
                    None => self.add_resource(EntryKind::Port, &before).reservation = Reservation::of(&before),
                }
            }
        }
        Ok(())
    }

    fn add_port_parts(&mut self, before: &Port, after: &Port) -> Result<(), NetError> {
        if before.subport().is_some() && after.subport().is_none() {
            self.add_part(EntryKind::Subport, &trim_port(before))?.created = before.standard.updated;
        }
        // Groups that were removed to disable port security cannot return.
        if after.port_security {
            for group in list_removed(&before.groups, &after.groups) {
                self.add_part(EntryKind::PortSecurityGroup, &Port { groups: vec![group], ..trim_port(before) })?;
            }
        }
        for fixed in list_removed(&before.fixed_ips, &after.fixed_ips) {
            // A SLAAC address returns with its subnet, but only to a port that has another address.
            let subnet = self.reader.shared::<Subnet>(&fixed.subnet)?;
            if subnet.is_some_and(|(subnet, _)| !subnet.derives_addresses() || after.fixed_ips.is_empty()) {
                let part = Port { fixed_ips: vec![fixed], ..trim_port(before) };
                let removal = self.add_part(EntryKind::PortAddress, &part)?;
                removal.created = before.standard.updated;
                removal.reservation = Reservation::of(&part);
            }
        }
        Ok(())
    }

    fn add_router_port(&mut self, kind: EntryKind, router: RouterId, port: &Port) -> Result<(), NetError> {
        let live = self.reader.get::<Router>(&router)?.filter(|(router, _)| !router.standard.is_staged());
        let Some((router, _)) = live else { return Ok(()) };
        let records = vec![save(&trim_router(&router)), save(port)];
        self.add_connection(kind, router.owner(), port.standard.created, records)?.reservation = Reservation::of(port);
        Ok(())
    }

    fn compare_router(&mut self, Change { before, after }: Change<Router>) -> Result<(), NetError> {
        if after.is_none() {
            self.add_with_segment(EntryKind::Router, &Router { gateway: None, routes: Vec::new(), ..before.clone() })?;
        }
        for route in list_removed(&before.routes, &after.map(|after| after.routes).unwrap_or_default()) {
            let Some(port) = self.find_port_to(before.id, route.1)? else { continue };
            let records = vec![save(&Router { routes: vec![route], ..trim_router(&before) }), save(&port)];
            self.add_connection(EntryKind::RouterRoute, before.owner(), before.standard.updated, records)?;
        }
        Ok(())
    }

    /// The router's port that reaches `next_hop`. An interface has only its address in that subnet.
    fn find_port_to(&self, router: RouterId, next_hop: IpAddr) -> Result<Option<Port>, NetError> {
        for (port, _) in plan::ports(self.reader, PortTerm::Router(router))? {
            for fixed in &port.fixed_ips {
                if self.reader.shared::<Subnet>(&fixed.subnet)?.is_some_and(|(it, _)| it.cidr.contains(&next_hop)) {
                    return Ok(Some(Port { fixed_ips: vec![*fixed], ..trim_port(&port) }));
                }
            }
        }
        Ok(router::gateway_port(self.reader, router)?.as_ref().map(trim_port))
    }

    fn compare_floating_ip(&mut self, Change { mut before, after }: Change<FloatingIp>) -> Result<(), NetError> {
        let target = before.target.take();
        let forwardings = std::mem::take(&mut before.forwardings);
        if after.is_none()
            && let Some((port, _)) = self.reader.get::<Port>(&before.port)?
        {
            let removal = self.add_resource(EntryKind::FloatingIp, &before);
            removal.name = before.address.to_string();
            removal.records.push(save(&port));
            removal.reservation = Reservation::of(&port);
        }
        let bare = FloatingIp { standard: trim(&before.standard), ..before };
        if let Some(target) = target
            && after.as_ref().and_then(|after| after.target.as_ref()) != Some(&target)
        {
            let part = FloatingIp { target: Some(target.clone()), ..bare.clone() };
            self.add_mapping(EntryKind::FloatingIpAssociation, &part, &target)?;
        }
        let remaining: BTreeSet<_> = after.iter().flat_map(|after| &after.forwardings).map(|it| it.id).collect();
        for forwarding in forwardings.iter().filter(|forwarding| !remaining.contains(&forwarding.id)) {
            let part = FloatingIp { forwardings: vec![forwarding.clone()], ..bare.clone() };
            self.add_mapping(EntryKind::PortForwarding, &part, &forwarding.target)?;
        }
        Ok(())
    }

    fn add_mapping(&mut self, kind: EntryKind, ip: &FloatingIp, target: &Target) -> Result<(), NetError> {
        let Some((port, _)) = self.reader.shared::<Port>(&target.port)? else { return Ok(()) };
        let port = Port { fixed_ips: port.fixed_ips.clone(), ..trim_port(&port) };
        self.add_connection(kind, ip.owner(), ip.standard.updated, vec![save(ip), save(&port)])?;
        Ok(())
    }

    fn add_policies(&mut self) -> Result<(), NetError> {
        let deleted = self.list_changes::<Policy>()?.into_iter().filter(|change| change.after.is_none());
        let mut policies: Vec<Policy> = deleted.map(|change| change.before).collect();
        // An implicit policy has no record. Only its deletion requires the absence of one without writing it.
        for precondition in &self.txn.preconditions {
            if let Precondition::Absent(key) = precondition
                && key.as_bytes().starts_with(Policy::TABLE.as_bytes())
                && self.txn.ops.iter().all(|op| op.key() != key)
                && let Ok(id) = id_in(key).parse()
            {
                policies.extend(policy::wildcard::find_by_id(self.reader, id)?);
            }
        }
        for policy in policies {
            self.add_connection(EntryKind::RbacPolicy, &policy.project, policy.created, vec![save(&policy)])?;
        }
        Ok(())
    }
}
