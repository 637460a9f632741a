//! Restores network resources and their connections from the recycle bin, through [`networks::restore`].

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use networks::deleted::{Connection, DeletedResource, Link, describe_rule};
use networks::import::Blueprint;
use networks::quota::{self, Resource};
use networks::restore::{self, AdaptedSubject, RestoreSubject};
use networks::trunk::NewSubport;
use networks::{
    AddressGroup, AddressScope, FloatingIp, GroupId, NetError, Network, Picks, Plan, Port, QosPolicy, Requester,
    Router, RoutingError, SecurityGroup, Subnet, SubnetId, SubnetPool, Trunk, subnet,
};
use recycle_bin::{BinEntry, EntryId, EntryKind};
use store::{Reader, Record};
use telemetry::Cx;
use world::{Wall, World};

use super::{dependencies, relations};
use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Authority, Demand, Effects, Exposure};
use crate::services::Services;

/// The table of each kind that an item can need.
const TABLES: [(ItemKind, &str); 11] = [
    (ItemKind::AddressScope, AddressScope::TABLE),
    (ItemKind::SubnetPool, SubnetPool::TABLE),
    (ItemKind::QosPolicy, QosPolicy::TABLE),
    (ItemKind::AddressGroup, AddressGroup::TABLE),
    (ItemKind::SecurityGroup, SecurityGroup::TABLE),
    (ItemKind::Network, Network::TABLE),
    (ItemKind::Subnet, Subnet::TABLE),
    (ItemKind::Port, Port::TABLE),
    (ItemKind::Trunk, Trunk::TABLE),
    (ItemKind::Router, Router::TABLE),
    (ItemKind::FloatingIp, FloatingIp::TABLE),
];

#[derive(Debug)]
struct DeletedItem {
    entry: EntryId,
    deleted_at: Wall,
    subject: RestoreSubject,
    requester: Requester,
    adapts: bool,
}

pub(crate) fn list_restorable(
    entry: &BinEntry,
    authority: &Authority,
) -> Result<Vec<Arc<dyn ManifestItem>>, ImportError> {
    let to_item = |subject| -> Arc<dyn ManifestItem> {
        let requester = Requester { project: authority.project.clone(), admin: authority.is_admin };
        Arc::new(DeletedItem {
            entry: entry.id.clone(),
            deleted_at: entry.deleted,
            subject,
            requester,
            adapts: authority.adapts,
        })
    };
    Ok(RestoreSubject::decode_all(entry)?.into_iter().map(to_item).collect())
}

fn exists(reader: &Reader<'_>, key: &Key) -> bool {
    let table = TABLES.iter().find(|(kind, _)| *kind == key.kind);
    table.is_some_and(|(_, table)| reader.entry(&format!("{table}{}", key.id).into()).is_some())
}

/// Adds the fix to the errors that lack one, because a request can simply choose other values.
fn explain(error: NetError) -> ImportError {
    if matches!(error, NetError::AddressInUse(_) | NetError::MacInUse(_)) {
        ImportError::Conflict(format!("{error}. Delete or change the port that has it, and repeat the undo"))
    } else if let NetError::OverQuota(resource) = error {
        ImportError::Refused(format!("the quota for {} is exceeded. Raise it, and repeat the undo", resource.name()))
    } else {
        error.into()
    }
}

impl DeletedItem {
    /// Its subject, in the form in which it returns.
    fn adapt(&self, world: &World, reader: &Reader<'_>) -> AdaptedSubject {
        if self.adapts {
            restore::adapt(world, reader, &self.requester, &self.subject)
        } else {
            AdaptedSubject { subject: self.subject.clone(), notes: Vec::new() }
        }
    }

    fn restore(&self, world: &World, plan: &mut Plan<'_>) -> Result<(), NetError> {
        if let RestoreSubject::Resource(resource) = &self.subject {
            super::refuse_returned(plan, &resource.blueprint)?;
        }
        let subject = self.adapt(world, plan.reader()).subject;
        restore::restore(plan, &self.entry, &subject)?;
        if let RestoreSubject::Connection(connection) = &self.subject
            && let Link::Subport(port, subport) = connection.link
        {
            servers::trunks::require_support(
                plan.reader(),
                subport.parent,
                &[NewSubport { port, vlan: subport.vlan }],
            )?;
        }
        Ok(())
    }

    /// Its needs that do not exist, without the optional ones that are gone for good.
    fn list_absent(&self, reader: &Reader<'_>) -> Vec<Key> {
        let relations = match &self.subject {
            RestoreSubject::Resource(resource) => {
                let blueprint = restore::adjust(reader, &resource.blueprint).blueprint;
                relations::relate_resource(&DeletedResource { blueprint, vni: None, port: resource.port.clone() })
            }
            RestoreSubject::Connection(connection) => relations::relate_link(&connection.link),
        };
        relations.needs.into_iter().filter(|key| !exists(reader, key)).collect()
    }

    /// Whether restoring the `planned` items removes the cause of `error`.
    fn is_resolved_by(&self, error: &NetError, planned: &BTreeSet<Key>) -> bool {
        let relations = self.relations();
        let follows = |kind| relations.follows.iter().any(|key| key.kind == kind && planned.contains(key));
        let needs = |kind| relations.needs.iter().any(|key| key.kind == kind && planned.contains(key));
        if let NetError::NotFound { id, .. } = error {
            relations.needs.iter().any(|key| key.id == *id && planned.contains(key))
        } else if matches!(
            error,
            NetError::Input(_) | NetError::Routing(RoutingError::NoRouter { .. } | RoutingError::Route { .. })
        ) {
            // A missing path, fixed IP or subnet is reported as invalid input.
            [ItemKind::RouterGateway, ItemKind::RouterInterface, ItemKind::PortAddress].into_iter().any(follows)
                || needs(ItemKind::Subnet)
        } else {
            false
        }
    }
}

#[async_trait]
impl ManifestItem for DeletedItem {
    fn key(&self) -> Key {
        match &self.subject {
            RestoreSubject::Resource(resource) => dependencies::to_key(&resource.blueprint),
            RestoreSubject::Connection(connection) => relations::to_link_key(&connection.link),
        }
    }

    fn relations(&self) -> Relations {
        let connection = match &self.subject {
            RestoreSubject::Resource(resource) => return relations::relate_resource(resource),
            RestoreSubject::Connection(connection) => connection,
        };
        let mut relations = relations::relate_link(&connection.link);
        relations.is_transient = connection.setup_end.is_some_and(|end| self.deleted_at.is_before(end));
        // Of equivalent rules and policies, the one with the id of the chosen time must return.
        if let Link::Rule(group, _) = &connection.link {
            relations.claims.push(format!("the rule of {} ({group})", connection.name));
        } else if let Link::Policy(_) = &connection.link {
            relations.claims.push(format!("the sharing of {}", connection.name));
        }
        relations
    }

    fn check(
        &self,
        services: &Services,
        reader: &Reader<'_>,
        planned: &BTreeSet<Key>,
    ) -> Result<Presence, ImportError> {
        if self.subject.exists(reader)? {
            return Ok(Presence::Present);
        }
        if let Some(lost) = self.list_absent(reader).iter().find(|key| !planned.contains(key)) {
            return Ok(Presence::Conflict(format!(
                "it needs {lost}, which neither exists nor is in the project's bin"
            )));
        }
        let mut plan = Plan::new(reader, &services.world, &Picks::default(), &self.requester);
        let obstacle =
            self.restore(&services.world, &mut plan).err().filter(|error| !self.is_resolved_by(error, planned));
        Ok(obstacle.map_or(Presence::Absent, |error| Presence::Conflict(explain(error).to_string())))
    }

    fn describe(&self, services: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let AdaptedSubject { subject, notes } = self.adapt(&services.world, reader);
        let mut forecast =
            Forecast { reader, requester: &self.requester, effects: Effects { notes, ..Effects::default() } };
        match &subject {
            RestoreSubject::Resource(resource) => forecast.add_resource(&resource.blueprint)?,
            RestoreSubject::Connection(connection) => forecast.add_connection(connection)?,
        }
        if reader
            .get::<BinEntry>(&self.entry)?
            .is_some_and(|(it, _)| it.notes.contains_key(networks::deleted::FOREIGN_RULES))
        {
            let note = "its deletion has removed rules of other projects, which those projects can then restore";
            forecast.effects.notes.push(note.to_owned());
        }
        // An administrator should know about the rights that the project could not take by itself.
        let tenant = Requester { admin: false, ..self.requester.clone() };
        forecast.effects.notes.extend(subject.permit(reader, &tenant).err().map(|error| error.to_string()));
        Ok(forecast.effects)
    }

    async fn create(&self, services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        let _guard = services.networks.restore_queues().enter(&self.subject).await;
        services.networks.decide(&self.requester, |plan| self.restore(&services.world, plan)).await.map_err(explain)?;
        if let RestoreSubject::Resource(resource) = &self.subject
            && let Blueprint::Subnet(restored) = &resource.blueprint
            && restored.derives_addresses()
        {
            let assign = |plan: &mut Plan<'_>| subnet::assign_slaac_batch(plan, restored.id);
            while !services.networks.decide(&self.requester, &assign).await? {}
        }
        Ok(())
    }
}

/// Collects the effects of one item.
struct Forecast<'a> {
    reader: &'a Reader<'a>,
    requester: &'a Requester,
    effects: Effects,
}

impl Forecast<'_> {
    fn demand(&mut self, resource: Resource, amount: usize) -> Result<(), NetError> {
        let project = &self.requester.project;
        self.effects.demands.push(Demand {
            quota: resource.name().to_owned(),
            amount: amount as u64,
            used: quota::used(self.reader, project, resource),
            limit: quota::of(self.reader, project)?.limit(resource),
        });
        Ok(())
    }

    fn expose(&mut self, exposure: Exposure) {
        self.effects.exposures.push(exposure);
    }

    fn add_resource(&mut self, original: &Blueprint) -> Result<(), NetError> {
        let adjusted = restore::adjust(self.reader, original);
        self.effects.notes.extend(adjusted.notes);
        let mut is_shared = false;
        match &adjusted.blueprint {
            Blueprint::AddressGroup(_) | Blueprint::Routes(_) => {}
            Blueprint::AddressScope(scope) => {
                is_shared = scope.shared;
                self.demand(Resource::AddressScope, 1)?;
            }
            Blueprint::SubnetPool(pool) => {
                is_shared = pool.shared;
                self.demand(Resource::SubnetPool, 1)?;
            }
            Blueprint::QosPolicy(policy) => is_shared = policy.shared,
            Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => {
                self.expose_rules(group);
                self.demand(Resource::SecurityGroup, 1)?;
                self.demand(Resource::SecurityRule, group.rules.len())?;
            }
            Blueprint::Network(network) => {
                is_shared = network.shared || network.is_external_for_all();
                self.demand(Resource::Network, 1)?;
            }
            Blueprint::Subnet(_) => self.demand(Resource::Subnet, 1)?,
            Blueprint::Port(port) => self.add_port(port)?,
            Blueprint::Trunk { .. } => self.demand(Resource::Trunk, 1)?,
            Blueprint::Router { .. } => self.demand(Resource::Router, 1)?,
            Blueprint::FloatingIp(ip) => {
                self.expose(Exposure::PublicAddress(format!("{} (floating IP)", ip.address)));
                self.demand(Resource::FloatingIp, 1)?;
            }
        }
        if is_shared {
            self.expose(Exposure::Sharing(format!("{} with every project", dependencies::to_key(original))));
        }
        Ok(())
    }

    fn expose_rules(&mut self, group: &SecurityGroup) {
        self.effects
            .exposures
            .extend(group.rules.iter().map(|rule| Exposure::FirewallRule(describe_rule(group, rule))));
    }

    /// Lists the rules of an existing group that a port joins again. A deleted group lists its own.
    fn expose_group(&mut self, id: &GroupId) -> Result<(), NetError> {
        if let Some((group, _)) = self.reader.shared::<SecurityGroup>(id)? {
            self.expose_rules(&group);
        }
        Ok(())
    }

    /// Whether the addresses of a subnet can be reached from outside the cell.
    fn is_public(&self, id: &SubnetId) -> Result<bool, NetError> {
        let Some(subnet) = self.find_record::<Subnet>(EntryKind::Subnet, &id.to_string())? else { return Ok(false) };
        let network = self.find_record::<Network>(EntryKind::Network, &subnet.network.to_string())?;
        Ok(network.is_some_and(|network| network.external || network.provider.is_some()))
    }

    /// The record of a need, which may still be in the bin.
    fn find_record<R: Record>(&self, kind: EntryKind, id: &str) -> Result<Option<R>, NetError> {
        if let Some((record, _)) = self.reader.get_by_text::<R>(id)? {
            return Ok(Some(record));
        }
        Ok(recycle_bin::find_latest(self.reader, kind, id)?.map(|(entry, _)| entry.saved()).transpose()?)
    }

    fn add_port(&mut self, port: &Port) -> Result<(), NetError> {
        port.groups.iter().try_for_each(|id| self.expose_group(id))?;
        if !port.port_security {
            self.expose(Exposure::FirewallRule(format!("port {}: all traffic, since port security is off", port.id)));
        }
        for fixed in &port.fixed_ips {
            if self.is_public(&fixed.subnet)? {
                self.expose(Exposure::PublicAddress(format!("{} of port {}", fixed.address, port.id)));
            }
        }
        self.demand(Resource::Port, 1)
    }

    fn add_connection(&mut self, connection: &Connection) -> Result<(), NetError> {
        let name = connection.name.clone();
        match &connection.link {
            Link::Rule(..) => {
                self.expose(Exposure::FirewallRule(name));
                self.demand(Resource::SecurityRule, 1)?;
            }
            Link::Policy(_) => {
                self.expose(Exposure::Sharing(name));
                self.demand(Resource::RbacPolicy, 1)?;
            }
            Link::PortGroup(_, group) => {
                self.expose(Exposure::FirewallRule(name));
                self.expose_group(group)?;
            }
            Link::Interface(_, port) if self.reader.entry_of::<Port>(&port.id).is_none() => {
                self.demand(Resource::Port, 1)?;
            }
            Link::PortAddress(_, fixed) if self.is_public(&fixed.subnet)? => self.expose(Exposure::PublicAddress(name)),
            Link::Gateway(..) | Link::Association(_) | Link::Forwarding(..) => {
                self.expose(Exposure::PublicAddress(name))
            }
            Link::QosRule(..)
            | Link::HostRoute(..)
            | Link::PortAddress(..)
            | Link::Subport(..)
            | Link::Interface(..)
            | Link::Route(..) => {}
        }
        Ok(())
    }
}
