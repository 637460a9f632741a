//! The stored record of a floating IP.

use std::net::Ipv4Addr;

use node_spec::forwarding::{PortMapping, Transport};
use proto::network::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, Record, Redaction, WrittenBy};

use crate::keys;
use crate::kind::Resource;
use crate::name::{FloatingIpId, ForwardingId, NetworkId, PortId, ProjectId, QosPolicyId, RouterId};
use crate::standard::{Standard, bits, events, optional_id, parsed, quota_limit, standard_in, standard_out, uuid};

/// The destination of an association or of a port forwarding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The port.
    pub port: PortId,
    /// The project of the port.
    pub project: ProjectId,
    /// The port's address.
    pub fixed: Ipv4Addr,
    /// The router that translates it.
    pub router: RouterId,
}

/// Forwards TCP or UDP ports of a floating IP to a fixed IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortForwarding {
    /// Its id.
    pub id: ForwardingId,
    /// The internal port and its address.
    pub target: Target,
    /// The protocol, and the external and internal ports.
    pub ports: PortMapping,
    /// Description.
    pub description: String,
}

/// An external address that can be associated with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingIp {
    /// Its id.
    pub id: FloatingIpId,
    /// Description, owner, times. It has no name.
    pub standard: Standard,
    /// The external network.
    pub network: NetworkId,
    /// The port that holds the address on that network, for the floating IP's lifetime.
    pub port: PortId,
    /// The address.
    pub address: Ipv4Addr,
    /// Its association.
    pub target: Option<Target>,
    /// Its port forwardings, oldest first. They share one router, and exclude an association.
    pub forwardings: Vec<PortForwarding>,
    /// The DNS name of the address.
    pub dns_name: String,
    /// The domain of that name.
    pub dns_domain: String,
    /// Its own QoS policy, which replaces that of the external network.
    pub qos_policy: Option<QosPolicyId>,
}

impl FloatingIp {
    /// Its association, if nodes may implement that.
    pub fn live_target(&self) -> Option<&Target> {
        self.target.as_ref().filter(|_| !self.standard.is_staged())
    }

    /// The router that translates its association or its port forwardings.
    pub fn router(&self) -> Option<RouterId> {
        self.target.as_ref().map(|target| target.router).or_else(|| self.forwarding_router())
    }

    /// The router that translates its port forwardings.
    pub fn forwarding_router(&self) -> Option<RouterId> {
        self.forwardings.first().map(|forwarding| forwarding.target.router)
    }
}

fn target_out(target: &Target) -> pb::FloatingTarget {
    pb::FloatingTarget {
        port: bits(target.port.as_uuid()),
        project: target.project.to_string(),
        fixed_address: target.fixed.to_string(),
        router: bits(target.router.as_uuid()),
    }
}

fn forwarding_out(forwarding: &PortForwarding) -> pb::PortForwarding {
    let PortMapping { protocol, external, internal } = forwarding.ports;
    pb::PortForwarding {
        id: bits(forwarding.id.as_uuid()),
        target: Some(target_out(&forwarding.target)),
        udp: protocol == Transport::Udp,
        external_first: external.first().into(),
        external_last: external.last().into(),
        internal_first: internal.first().into(),
        internal_last: internal.last().into(),
        description: forwarding.description.clone(),
    }
}

fn forwarding_in(stored: pb::PortForwarding) -> Result<PortForwarding, String> {
    let external = (stored.external_first, stored.external_last);
    let ports = PortMapping::decode(stored.udp, external, (stored.internal_first, stored.internal_last));
    Ok(PortForwarding {
        id: ForwardingId::from_uuid(uuid(&stored.id)?),
        target: target_in(stored.target.ok_or("a port forwarding has no target")?)?,
        ports: ports.map_err(|error| error.to_string())?,
        description: stored.description,
    })
}

fn target_in(stored: pb::FloatingTarget) -> Result<Target, String> {
    Ok(Target {
        port: PortId::from_uuid(uuid(&stored.port)?),
        project: parsed(&stored.project)?,
        fixed: parsed(&stored.fixed_address)?,
        router: RouterId::from_uuid(uuid(&stored.router)?),
    })
}

impl Record for FloatingIp {
    const TABLE: &'static str = "floatingip/";
    const ABOUT: About<FloatingIp> =
        About::<Self>::new("floating IP", WrittenBy::Both, quota_limit(Resource::FloatingIp))
            .with_events(events("floatingip"))
            .counted(|it| {
                let router_uses = it.router().map(|router| (keys::floating_use(router), 1));
                [(Resource::FloatingIp.use_key(&it.standard.project), 1)].into_iter().chain(router_uses).collect()
            })
            .with_redaction(Redaction::Included)
            .audited(AuditRank(40), |stored| AuditSummary {
                name: stored.address,
                ..super::summarize(stored.standard)
            });
    type Stored = pb::FloatingIp;
    type Id = FloatingIpId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::FloatingIp {
        pb::FloatingIp {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            network: bits(self.network.as_uuid()),
            port: bits(self.port.as_uuid()),
            address: self.address.to_string(),
            target: self.target.as_ref().map(target_out),
            forwardings: self.forwardings.iter().map(forwarding_out).collect(),
            dns_name: self.dns_name.clone(),
            dns_domain: self.dns_domain.clone(),
            qos_policy: self.qos_policy.map(|id| bits(id.as_uuid())).unwrap_or_default(),
        }
    }

    fn from_stored(stored: pb::FloatingIp) -> Result<FloatingIp, String> {
        Ok(FloatingIp {
            id: FloatingIpId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            network: NetworkId::from_uuid(uuid(&stored.network)?),
            port: PortId::from_uuid(uuid(&stored.port)?),
            address: parsed(&stored.address)?,
            target: stored.target.map(target_in).transpose()?,
            forwardings: stored.forwardings.into_iter().map(forwarding_in).collect::<Result<_, _>>()?,
            dns_name: stored.dns_name,
            dns_domain: stored.dns_domain,
            qos_policy: optional_id(&stored.qos_policy)?.map(QosPolicyId::from_uuid),
        })
    }
}
