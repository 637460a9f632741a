//! The limits of a tenant's restore: it must not return access that has ended, or that only an administrator can give.
//!
//! An absent resource passes, since a plan precedes the restore of its needs. The create functions refuse it, and require
//! that another project's resource keeps its sharing until the commit.

use store::Reader;

use crate::deleted::{DeletedResource, Link};
use crate::error::NetError;
use crate::import::Blueprint;
use crate::name::{NetworkId, QosPolicyId};
use crate::plan::{self, Requester};
use crate::record::address_group::AddressGroup;
use crate::record::group::{Remote, SecurityGroup, SecurityRule};
use crate::record::network::Network;
use crate::record::policy::{Object, Policy, Target};
use crate::record::pool::SubnetPool;
use crate::record::port::{FixedIp, Port};
use crate::record::qos::QosPolicy;
use crate::record::scope::AddressScope;
use crate::record::subnet::Subnet;
use crate::record::trunk::Trunk;
use crate::standard::OwnedResource;
use crate::{router, sharing};

/// The rights of a requester that is not an administrator.
pub(super) struct TenantRights<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) requester: &'a Requester,
}

fn refuse_if(is_refused: bool, cause: &str) -> Result<(), NetError> {
    if is_refused {
        Err(NetError::Forbidden(format!("{cause}, so only an administrator may restore it")))
    } else {
        Ok(())
    }
}

impl TenantRights<'_> {
    pub(super) fn permit_resource(&self, resource: &DeletedResource) -> Result<(), NetError> {
        match &resource.blueprint {
            Blueprint::AddressGroup(_) | Blueprint::Router { .. } | Blueprint::Routes(_) => Ok(()),
            Blueprint::AddressScope(scope) => refuse_if(scope.shared, "it was shared with every project"),
            Blueprint::SubnetPool(pool) => {
                refuse_if(pool.shared || pool.is_default, "it was a shared or default subnet pool")?;
                pool.scope.iter().try_for_each(|id| self.require_visible::<AddressScope>(id))
            }
            Blueprint::QosPolicy(_) => refuse_if(true, "it is a QoS policy"),
            Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => {
                group.rules.iter().try_for_each(|rule| self.permit_rule(rule))
            }
            Blueprint::Network(network) => {
                refuse_if(network.shared || network.is_external_for_all(), "it was open to every project")?;
                refuse_if(network.provider.is_some(), "it is a provider network")?;
                refuse_if(network.host_address.is_some(), "it was connected to the hosts")?;
                refuse_if(network.is_default, "it was the default external network")?;
                self.permit_qos(network.qos_policy)
            }
            Blueprint::Subnet(subnet) => {
                self.require_owned::<Network>(&subnet.network)?;
                subnet.subnet_pool.iter().try_for_each(|id| self.require_visible::<SubnetPool>(id))
            }
            Blueprint::Port(port) => self.permit_port(port),
            Blueprint::Trunk { trunk, .. } => self.require_owned::<Port>(&trunk.parent),
            Blueprint::FloatingIp(ip) => {
                self.permit_qos(ip.qos_policy)?;
                resource.port.iter().try_for_each(|port| self.permit_addresses(port.network, &port.fixed_ips))
            }
        }
    }

    /// The entry is in the bin of the project that owns the link's first end, so only the other end is in question.
    pub(super) fn permit_link(&self, link: &Link) -> Result<(), NetError> {
        match link {
            Link::HostRoute(..) | Link::Route(..) => Ok(()),
            Link::Rule(_, rule) => self.permit_rule(rule),
            Link::QosRule(..) => refuse_if(true, "it is a QoS rule"),
            Link::Policy(policy) => self.permit_policy(policy),
            Link::PortGroup(_, group) => self.require_visible::<SecurityGroup>(group),
            Link::PortAddress(_, fixed) => match self.reader.get::<Subnet>(&fixed.subnet)? {
                Some((subnet, _)) => self.permit_addresses(subnet.network, &[*fixed]),
                None => Ok(()),
            },
            Link::Subport(_, subport) => self.require_owned::<Trunk>(&subport.trunk),
            Link::Interface(_, port) => self.permit_interface(port),
            Link::Gateway(_, gateway, port) => {
                refuse_if(!gateway.snat, "it had SNAT disabled")?;
                self.permit_qos(gateway.qos_policy)?;
                self.permit_addresses(port.network, &port.fixed_ips)
            }
            Link::Association(mapping) | Link::Forwarding(mapping, _) => {
                self.require_owned::<Port>(&mapping.target.port)
            }
        }
    }

    /// The record with `id`, if it belongs to another project.
    fn find_foreign<R: OwnedResource>(&self, id: &R::Id) -> Result<Option<R>, NetError> {
        Ok(self.reader.get::<R>(id)?.map(|(record, _)| record).filter(|record| !self.requester.owns(record.owner())))
    }

    fn require_owned<R: OwnedResource>(&self, id: &R::Id) -> Result<(), NetError> {
        refuse_if(self.find_foreign::<R>(id)?.is_some(), &format!("the {} {id} belongs to another project", R::KIND))
    }

    pub(super) fn require_visible<R: OwnedResource>(&self, id: &R::Id) -> Result<(), NetError> {
        let is_hidden =
            self.find_foreign::<R>(id)?.is_some() && plan::visible::<R>(self.reader, self.requester, id).is_err();
        refuse_if(is_hidden, &format!("the {} {id} is not shared with the project", R::KIND))
    }

    fn permit_qos(&self, policy: Option<QosPolicyId>) -> Result<(), NetError> {
        policy.map_or(Ok(()), |id| self.require_visible::<QosPolicy>(&id))
    }

    pub(super) fn permit_rule(&self, rule: &SecurityRule) -> Result<(), NetError> {
        match &rule.remote {
            Remote::Any | Remote::Prefix(_) => Ok(()),
            Remote::Group(id) => self.require_visible::<SecurityGroup>(id),
            Remote::AddressGroup(id) => self.require_visible::<AddressGroup>(id),
        }
    }

    fn permit_policy(&self, policy: &Policy) -> Result<(), NetError> {
        refuse_if(policy.target == Target::All, "it shares with every project")?;
        match &policy.object {
            Object::Network(id) | Object::ExternalNetwork(id) => self.require_owned::<Network>(id),
            Object::SecurityGroup(id) => self.require_owned::<SecurityGroup>(id),
            Object::AddressGroup(id) => self.require_owned::<AddressGroup>(id),
            Object::QosPolicy(_) => refuse_if(true, "it shares a QoS policy"),
            Object::SubnetPool(id) => self.require_owned::<SubnetPool>(id),
            Object::AddressScope(id) => self.require_owned::<AddressScope>(id),
        }
    }

    /// On another project's network, a tenant gets only the addresses that an allocation could choose.
    pub(super) fn permit_addresses(&self, network: NetworkId, addresses: &[FixedIp]) -> Result<(), NetError> {
        if self.find_foreign::<Network>(&network)?.is_none() {
            return Ok(());
        }
        self.require_visible::<Network>(&network)?;
        for fixed in addresses {
            let Some((subnet, _)) = self.reader.get::<Subnet>(&fixed.subnet)? else { continue };
            let is_offered = subnet.derives_addresses() || subnet.pools.iter().any(|pool| pool.contains(fixed.address));
            refuse_if(!is_offered, &format!("its address {} is outside the allocation pools", fixed.address))?;
        }
        Ok(())
    }

    fn permit_port(&self, port: &Port) -> Result<(), NetError> {
        refuse_if(!port.requested_node.is_empty() || !port.binding_profile.is_empty(), "it has binding attributes")?;
        self.permit_qos(port.qos_policy)?;
        port.groups.iter().try_for_each(|id| self.require_visible::<SecurityGroup>(id))?;
        let Some(network) = self.find_foreign::<Network>(&port.network)? else { return Ok(()) };
        let is_shared = sharing::is_network_shared(self.reader, &network, &self.requester.project);
        refuse_if(!is_shared, &format!("the network {} is not shared with the project", network.id))?;
        let can_spoof = !port.allowed_pairs.is_empty() || (network.port_security && !port.port_security);
        refuse_if(can_spoof, "it has allowed address pairs or no port security, on another project's network")?;
        refuse_if(port.device_owner().starts_with("network:"), "its device_owner is reserved for the network's owner")?;
        self.permit_addresses(network.id, &port.fixed_ips)
    }

    fn permit_interface(&self, port: &Port) -> Result<(), NetError> {
        refuse_if(!self.requester.owns(port.owner()), "its port belongs to another project")?;
        let Some(network) = self.find_foreign::<Network>(&port.network)? else { return Ok(()) };
        for fixed in &port.fixed_ips {
            let Some((subnet, _)) = self.reader.get::<Subnet>(&fixed.subnet)? else { continue };
            let may_route = router::may_route_foreign(self.reader, &self.requester.project, &network, &subnet);
            refuse_if(!may_route, &format!("no RBAC policy of the network {} names the project", network.id))?;
            if subnet.gateway != Some(fixed.address) {
                self.permit_addresses(network.id, &[*fixed])?;
            }
        }
        Ok(())
    }
}
