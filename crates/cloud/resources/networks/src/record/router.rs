//! The stored record of a router.

use std::net::IpAddr;

use ipnet::IpNet;
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, Redaction, WrittenBy};

use crate::keys;
use crate::kind::Resource;
use crate::name::{NetworkId, QosPolicyId, RouterId};
use crate::standard::{Standard, bits, events, optional_id, parsed, quota_limit, standard_in, standard_out, uuid};

/// Maximum routes per router, as in Neutron.
pub const ROUTES_MAX: usize = 30;

/// A router's external gateway. Its addresses are those of its port: see [`gateway_port`](crate::router::gateway_port).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// The external network.
    pub network: NetworkId,
    /// Whether SNAT is enabled for servers without a floating IP.
    pub snat: bool,
    /// Its own QoS policy, which replaces that of the external network.
    pub qos_policy: Option<QosPolicyId>,
}

/// A router. Its interfaces are the ports attached to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Router {
    /// Its id.
    pub id: RouterId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Availability zone hints. They have no effect, since a router exists wherever its networks are.
    pub zone_hints: Vec<String>,
    /// Its external gateway.
    pub gateway: Option<Gateway>,
    /// Static routes: (destination, next hop).
    pub routes: Vec<(IpNet, IpAddr)>,
}

impl Router {
    /// The QoS policy that its gateway has itself.
    pub fn qos_policy(&self) -> Option<QosPolicyId> {
        self.gateway?.qos_policy
    }
}

impl Record for Router {
    const TABLE: &'static str = "router/";
    const ABOUT: About<Router> = About::<Self>::new("router", WrittenBy::Both, quota_limit(Resource::Router))
        .with_events(events("router"))
        // It adds 0 to its own counter, so that a counter at 0 still has an owner.
        .counted(|it| vec![(Resource::Router.use_key(&it.standard.project), 1), (keys::floating_use(it.id), 0)])
        .with_redaction(Redaction::Included)
        .audited(AuditRank(50), |stored| super::summarize(stored.standard));
    const VERSION: u8 = 2;
    type Stored = pb::Router;
    type Id = RouterId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Router {
        pb::Router {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            admin_state_up: self.admin_state_up,
            zone_hints: self.zone_hints.clone(),
            gateway: self.gateway.map(|it| pb::Gateway {
                network: bits(it.network.as_uuid()),
                snat: it.snat,
                qos_policy: it.qos_policy.map(|id| bits(id.as_uuid())).unwrap_or_default(),
            }),
            routes: self
                .routes
                .iter()
                .map(|(to, by)| pb::Route { destination: to.to_string(), next_hop: by.to_string() })
                .collect(),
        }
    }

    fn from_stored(stored: pb::Router) -> Result<Router, String> {
        let gateway = |it: pb::Gateway| {
            Ok::<_, String>(Gateway {
                network: NetworkId::from_uuid(uuid(&it.network)?),
                snat: it.snat,
                qos_policy: optional_id(&it.qos_policy)?.map(QosPolicyId::from_uuid),
            })
        };
        let route = |route: &pb::Route| Ok::<_, String>((parsed(&route.destination)?, parsed(&route.next_hop)?));
        Ok(Router {
            id: RouterId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            admin_state_up: stored.admin_state_up,
            zone_hints: stored.zone_hints,
            gateway: stored.gateway.map(gateway).transpose()?,
            routes: stored.routes.iter().map(route).collect::<Result<_, _>>()?,
        })
    }
}
