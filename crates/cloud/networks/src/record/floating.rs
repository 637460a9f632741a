//! The stored record of a floating IP.

use std::net::Ipv4Addr;

use proto::network::state::v1 as pb;
use store::{About, Record, WrittenBy};

use crate::keys;
use crate::kind::Resource;
use crate::name::{FloatingIpId, NetworkId, PortId, ProjectId, RouterId};
use crate::standard::{Standard, bits, events, parsed, quota_limit, standard_in, standard_out, uuid};

/// The association of a floating IP.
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
    /// The DNS name of the address.
    pub dns_name: String,
    /// The domain of that name.
    pub dns_domain: String,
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
    const ABOUT: About<FloatingIp> = About::new("floating IP", WrittenBy::Both, quota_limit(Resource::FloatingIp))
        .with_events(events("floatingip"))
        .counted(|it| {
            let router_uses = it.target.iter().map(|target| (keys::floating_use(target.router), 1));
            [(Resource::FloatingIp.use_key(&it.standard.project), 1)].into_iter().chain(router_uses).collect()
        });
    type Stored = pb::FloatingIp;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::FloatingIp {
        let target = |it: &Target| pb::FloatingTarget {
            port: bits(it.port.as_uuid()),
            project: it.project.to_string(),
            fixed_address: it.fixed.to_string(),
            router: bits(it.router.as_uuid()),
        };
        pb::FloatingIp {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            network: bits(self.network.as_uuid()),
            port: bits(self.port.as_uuid()),
            address: self.address.to_string(),
            target: self.target.as_ref().map(target),
            dns_name: self.dns_name.clone(),
            dns_domain: self.dns_domain.clone(),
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
            dns_name: stored.dns_name,
            dns_domain: stored.dns_domain,
        })
    }
}
