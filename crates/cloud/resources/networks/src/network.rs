//! Creating, updating and deleting networks.

pub(crate) mod mtu;
mod provider;

use store::{Record, Txn};

use crate::domain;
use crate::error::NetError;
use crate::floating;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, ProjectId, QosPolicyId};
use crate::plan::{self, Plan};
use crate::policy::{self, Object};
use crate::pool;
use crate::qos;
use crate::quota::{self, Resource};
use crate::record::port::{Holder, Port};
use crate::record::subnet::Subnet;
use crate::segment;
use crate::standard::Standard;

pub use crate::record::network::{Network, Provider};
pub use mtu::MTU_MAX;
pub use provider::SegmentChange;

/// The MTU of a guest NIC without encapsulation overhead.
pub const MTU_DEFAULT: u16 = 1500;

/// A network to create.
#[derive(Clone, Debug)]
pub struct NewNetwork {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Whether every project may use it.
    pub shared: bool,
    /// MTU in bytes.
    pub mtu: Option<u16>,
    /// Default port security of its ports.
    pub port_security: bool,
    /// Availability zone hints.
    pub zone_hints: Vec<String>,
    /// The DNS domain of its ports.
    pub dns_domain: String,
    /// Whether it is an external network.
    pub external: bool,
    /// Whether it is the default external network.
    pub is_default: bool,
    /// Its provider segment.
    pub provider: Option<Provider>,
    /// The QoS policy of its ports. `None` selects the default policy of its project, if there is one.
    pub qos_policy: Option<QosPolicyId>,
}

impl Default for NewNetwork {
    fn default() -> NewNetwork {
        NewNetwork {
            name: String::new(),
            description: String::new(),
            project: None,
            admin_state_up: true,
            shared: false,
            mtu: None,
            port_security: true,
            zone_hints: Vec::new(),
            dns_domain: String::new(),
            external: false,
            is_default: false,
            provider: None,
            qos_policy: None,
        }
    }
}

/// Changes to a network.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Administrative state.
    pub admin_state_up: Option<bool>,
    /// Whether every project may use it.
    pub shared: Option<bool>,
    /// MTU in bytes.
    pub mtu: Option<u16>,
    /// Default port security of new ports.
    pub port_security: Option<bool>,
    /// The DNS domain of its ports.
    pub dns_domain: Option<String>,
    /// Whether it is an external network.
    pub external: Option<bool>,
    /// Whether it is the default external network.
    pub is_default: Option<bool>,
    /// The QoS policy of its ports. `Some(None)` removes it.
    pub qos_policy: Option<Option<QosPolicyId>>,
    /// Its provider attributes.
    pub segment: SegmentChange,
}

/// Creates a network.
pub fn create(plan: &mut Plan<'_>, new: NewNetwork) -> Result<Network, NetError> {
    if new.shared && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may share a network".into()));
    }
    if (new.external || new.is_default || new.provider.is_some()) && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may create provider or external networks".into()));
    }
    let project = plan.requester.owner_of_new(new.project)?;
    // An imported network without a policy is older than the default, or has opted out.
    let qos_policy = new.qos_policy.or_else(|| qos::default_of(plan.reader, &project).filter(|_| !plan.is_import()));
    let mut network = Network {
        id: NetworkId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        admin_state_up: new.admin_state_up,
        shared: new.shared,
        mtu: mtu::check_range(new.mtu.unwrap_or(MTU_DEFAULT))?,
        port_security: new.port_security,
        host_address: None,
        zone_hints: new.zone_hints,
        dns_domain: new.dns_domain,
        external: new.external,
        is_restricted: false,
        is_default: new.is_default,
        provider: new.provider,
        qos_policy: None,
    };
    qos::set_on_network(plan, &mut network, qos_policy)?;
    provider::check(&network)?;
    if let Some(provider) = &network.provider {
        provider::claim(plan, &network, provider)?;
    }
    if network.is_default {
        provider::make_default(plan, &network)?;
    }
    domain::check(&network.dns_domain)?;
    quota::claim(plan.reader, &mut plan.txn, &network.standard.project, Resource::Network, 1)?;
    segment::allocate(plan, *network.id.as_uuid())?;
    plan.txn.create(network.key(), network.encode());
    Ok(network)
}

/// Changes a network.
pub fn update(plan: &mut Plan<'_>, id: NetworkId, change: Change) -> Result<Network, NetError> {
    let (mut network, revision) = plan::owned::<Network>(plan.reader, plan.requester, &id)?;
    if let Some(shared) = change.shared
        && shared != network.shared
    {
        if !plan.requester.admin {
            return Err(NetError::Forbidden("only an administrator may share or unshare a network".into()));
        }
        match policy::wildcard::follow(plan, Object::Network(id), shared) {
            Err(NetError::InUse { .. }) => return Err(NetError::SharingNeeded(id)),
            other => other?,
        }
        network.shared = shared;
    }
    set_external(plan, &mut network, change.external, change.is_default)?;
    if let Some(qos_policy) = change.qos_policy {
        qos::set_on_network(plan, &mut network, qos_policy)?;
    }
    network.standard.name = change.name.unwrap_or(network.standard.name);
    network.standard.description = change.description.unwrap_or(network.standard.description);
    network.admin_state_up = change.admin_state_up.unwrap_or(network.admin_state_up);
    if let Some(mtu) = change.mtu.filter(|mtu| *mtu != network.mtu) {
        mtu::set(plan, &mut network, mtu)?;
    }
    provider::change(plan, &mut network, &change.segment)?;
    network.port_security = change.port_security.unwrap_or(network.port_security);
    if let Some(domain) = change.dns_domain {
        domain::check(&domain)?;
        network.dns_domain = domain;
    }
    plan.save(&mut network, revision);
    Ok(network)
}

/// Sets or clears a network's external and default flags.
fn set_external(
    plan: &mut Plan<'_>,
    network: &mut Network,
    external: Option<bool>,
    is_default: Option<bool>,
) -> Result<(), NetError> {
    let external = external.unwrap_or(network.external);
    // A network that is no longer external cannot remain the default.
    let is_default = is_default.unwrap_or(network.is_default && external);
    if (external, is_default) == (network.external, network.is_default) {
        return Ok(());
    }
    if !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may change whether a network is external".into()));
    }
    if network.external && !external {
        policy::check_no_external_ports(plan, network.id)?;
        policy::delete_external(plan, network.id)?;
        network.is_restricted = false;
    }
    let was_default = std::mem::replace(&mut network.is_default, is_default);
    network.external = external;
    provider::check(network)?;
    if is_default && !was_default {
        provider::make_default(plan, network)?;
    } else if was_default && !is_default {
        plan.txn.delete(keys::default_external());
    }
    Ok(())
}

/// Deletes a network with its subnets; no port may be on it.
pub fn delete(plan: &mut Plan<'_>, id: NetworkId) -> Result<(), NetError> {
    let (network, revision) = plan::owned::<Network>(plan.reader, plan.requester, &id)?;
    let uses = keys::network_use(id);
    let ports = plan.reader.counter(&uses);
    if ports > 0 {
        let first = plan.reader.by::<Port>(keys::PORTS, &PortTerm::Network(id).text()).next().transpose()?;
        let hint = first.map(|(port, _)| port.release_hint()).unwrap_or_default();
        let by = format!("There are one or more ports still in use on the network ({ports} of them){hint}");
        return Err(NetError::in_use(NetResourceKind::Network, &id, by));
    }
    plan.remove_counter(uses);
    policy::delete_with_object(plan, Object::Network(id))?;
    for (subnet, _) in plan.subnets(id)? {
        remove_subnet(plan, &subnet);
    }
    if let Some(provider) = &network.provider {
        plan.txn.delete(keys::physical(provider));
    }
    if network.is_default {
        plan.txn.delete(keys::default_external());
    }
    quota::release(&mut plan.txn, &network.standard.project, Resource::Network, 1);
    segment::release(plan, id.as_uuid())?;
    plan.txn.remove(network.key(), revision);
    Ok(())
}

/// Deletes some floating IPs of a network that is to be deleted, if unassociated ones are its only users, as in Neutron.
/// Returns true when there are no more to delete.
pub fn delete_floating_ip_batch(plan: &mut Plan<'_>, id: NetworkId) -> Result<bool, NetError> {
    /// The operations that delete one floating IP with its port.
    const FLOATING_IP_OPERATIONS: usize = 10;
    plan::owned::<Network>(plan.reader, plan.requester, &id)?;
    let reader = plan.reader;
    let term = PortTerm::Network(id).text();
    let mut unused = Vec::new();
    for found in reader.shared_by::<Port>(keys::PORTS, &term) {
        // An association needs a router, whose gateway port ends this search.
        let Holder::Floating(ip) = found?.0.holder else { return Ok(true) };
        unused.push(ip);
    }
    for ip in unused {
        if !plan.has_capacity(FLOATING_IP_OPERATIONS) {
            break;
        }
        if let Some((ip, revision)) = reader.get::<floating::FloatingIp>(&ip)? {
            // A concurrent gateway changes this counter.
            plan.require_unchanged(keys::network_use(id));
            floating::remove(plan, ip, revision)?;
        }
    }
    Ok(plan.txn.ops.is_empty())
}

/// Deletes some subnets and policies of a network that [`delete`] accepts, but cannot delete in one transaction. Returns
/// true once it can. The revision number stays, so a conditional deletion still applies afterwards.
pub fn delete_part_batch(plan: &mut Plan<'_>, id: NetworkId) -> Result<bool, NetError> {
    if plan.fits(|plan| delete(plan, id))? {
        return Ok(true);
    }
    let (network, revision) = plan::owned::<Network>(plan.reader, plan.requester, &id)?;
    plan.txn.replace(network.key(), revision, network.encode());
    plan.txn.counter_is(keys::network_use(id), 0);
    policy::delete_batch(plan, Object::Network(id))?;
    for (subnet, _) in plan.subnets(id)? {
        // The record, its pool's counter, and its project's quota.
        if !plan.has_capacity(3) {
            break;
        }
        remove_subnet(plan, &subnet);
    }
    Ok(false)
}

fn remove_subnet(plan: &mut Plan<'_>, subnet: &Subnet) {
    // Its existence follows from the network's record, which is written whenever a subnet is created or deleted.
    plan.txn.delete(subnet.key());
    pool::release(&mut plan.txn, subnet);
    quota::release(&mut plan.txn, &subnet.standard.project, Resource::Subnet, 1);
}

/// Writes the network's record when its subnets change, so that two such changes conflict.
pub(crate) fn touch(plan: &mut Plan<'_>, id: NetworkId) -> Result<(), NetError> {
    let found = plan.reader.get::<Network>(&id)?;
    let (mut network, revision) = found.ok_or_else(|| NetError::missing(NetResourceKind::Network, &id))?;
    network.standard.touch(plan.now());
    let key = network.key();
    // A bulk create touches a network once.
    if !changes(&plan.txn, &key) {
        plan.txn.replace(key, revision, network.encode());
    }
    Ok(())
}

fn changes(txn: &Txn, key: &store::Key) -> bool {
    txn.ops.iter().any(|op| op.key() == key)
}
