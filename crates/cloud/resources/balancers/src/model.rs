//! A load balancer and its objects, as plain data. [`crate::record`] stores them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use networks::{FixedIp, NetworkId, PortId, ProjectId, SubnetId};
use node_spec::balancer::Timeouts;
use world::Wall;

use crate::choice::{
    ActionType, Algorithm, Comparison, HttpMethod, HttpVersion, ListenerProtocol, MonitorType, PersistenceType,
    PoolProtocol, Provider, ProvisioningStatus, RuleType,
};
use crate::id::{BalancerId, ListenerId, MemberId, MonitorId, ObjectKind, PolicyId, PoolId, RuleId};
use crate::tls::{ListenerTls, PoolTls, TlsFileId};

/// The attributes that all objects have. The API shows no description of members and monitors, and no name of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Common {
    /// Display name. Need not be unique.
    pub name: String,
    /// Description.
    pub description: String,
    /// Tags, each once.
    pub tags: Vec<String>,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Creation time.
    pub created: Wall,
    /// Time of the last change.
    pub updated: Wall,
    /// The balancer's generation that created it.
    pub created_generation: u64,
    /// The balancer's generation that last changed it.
    pub generation: u64,
}

/// A load balancer with everything but its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Balancer {
    /// Its id.
    pub id: BalancerId,
    /// The project that owns it and all its objects.
    pub project: ProjectId,
    /// Name, tags, times.
    pub common: Common,
    /// The provider that the request named.
    pub provider: Provider,
    /// The network of its VIPs.
    pub vip_network: NetworkId,
    /// The port that has its VIPs.
    pub vip_port: PortId,
    /// Its primary VIP.
    pub vip: FixedIp,
    /// Its further VIPs, each on another subnet.
    pub additional_vips: Vec<FixedIp>,
    /// Its listeners, the oldest first.
    pub listeners: Vec<Listener>,
    /// Its pools, the oldest first.
    pub pools: Vec<Pool>,
    /// Incremented with each accepted change; 1 at its creation.
    pub generation: u64,
    /// The newest generation that its node has confirmed; 0: none.
    pub applied_generation: u64,
    /// Why the newest generation could not be applied; it is then in `ERROR`.
    pub failure: Option<String>,
    /// Whether its deletion was accepted. It then has no listeners and pools.
    pub deleting: bool,
    /// The node that it is placed on.
    pub node: Option<String>,
    /// The placement epoch, incremented with each change of node.
    pub epoch: u64,
}

impl Balancer {
    /// All its VIPs, the primary one first.
    pub fn vips(&self) -> impl Iterator<Item = &FixedIp> {
        std::iter::once(&self.vip).chain(&self.additional_vips)
    }

    /// The number of objects of one kind in this record, which has no members.
    pub(crate) fn count(&self, kind: ObjectKind) -> usize {
        match kind {
            ObjectKind::Balancer => 1,
            ObjectKind::Listener => self.listeners.len(),
            ObjectKind::Pool => self.pools.len(),
            ObjectKind::Member => 0,
            ObjectKind::Monitor => self.monitors().count(),
            ObjectKind::L7Policy => self.policies().count(),
            ObjectKind::L7Rule => self.policies().map(|(_, policy)| policy.rules.len()).sum(),
        }
    }

    /// Whether its node has applied its last change.
    pub fn provisioning_status(&self) -> ProvisioningStatus {
        if self.failure.is_some() {
            ProvisioningStatus::Error
        } else if self.deleting {
            ProvisioningStatus::PendingDelete
        } else if self.applied_generation == 0 {
            ProvisioningStatus::PendingCreate
        } else if self.applied_generation < self.generation {
            ProvisioningStatus::PendingUpdate
        } else {
            ProvisioningStatus::Active
        }
    }

    /// One of its listeners.
    pub fn listener(&self, id: ListenerId) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.id == id)
    }

    /// One of its pools.
    pub fn pool(&self, id: PoolId) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.id == id)
    }

    /// Its health monitors, each with its pool.
    pub fn monitors(&self) -> impl Iterator<Item = (&Pool, &Monitor)> {
        self.pools.iter().filter_map(|pool| Some((pool, pool.monitor.as_ref()?)))
    }

    /// One of its health monitors, with its pool.
    pub fn monitor(&self, id: MonitorId) -> Option<(&Pool, &Monitor)> {
        self.monitors().find(|(_, monitor)| monitor.id == id)
    }

    /// Its L7 policies, each with its listener.
    pub fn policies(&self) -> impl Iterator<Item = (&Listener, &L7Policy)> {
        self.listeners.iter().flat_map(|listener| listener.policies.iter().map(move |policy| (listener, policy)))
    }

    /// One of its L7 policies, with its listener.
    pub fn policy(&self, id: PolicyId) -> Option<(&Listener, &L7Policy)> {
        self.policies().find(|(_, policy)| policy.id == id)
    }

    /// The pools that a listener uses, by default or through a policy.
    pub fn pools_of<'a>(&'a self, listener: &'a Listener) -> impl Iterator<Item = &'a Pool> {
        self.pools.iter().filter(move |pool| listener.uses(pool.id))
    }

    /// The files that its listeners and pools refer to.
    pub fn list_tls_files(&self) -> BTreeSet<TlsFileId> {
        let of_listeners = self.listeners.iter().flat_map(|listener| listener.tls.list_references());
        let of_pools = self.pools.iter().flat_map(|pool| pool.tls.settings.list_references());
        of_listeners.chain(of_pools).map(|reference| reference.file).collect()
    }

    /// The listeners that use a pool.
    pub fn listeners_of(&self, pool: PoolId) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(move |listener| listener.uses(pool))
    }
}

/// A port on which a balancer accepts traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its id.
    pub id: ListenerId,
    /// Name, tags, times.
    pub common: Common,
    /// Its protocol.
    pub protocol: ListenerProtocol,
    /// Its port.
    pub port: u16,
    /// The most concurrent connections; `None` (-1 in the API): the node's default.
    pub connection_limit: Option<u32>,
    /// The pool for traffic that no L7 policy matches.
    pub default_pool: Option<PoolId>,
    /// Header names, each with `true` or `false` in any case.
    pub insert_headers: BTreeMap<String, String>,
    /// Its timeouts.
    pub timeouts: Timeouts,
    /// The permitted sources; empty: all.
    pub allowed_cidrs: Vec<IpNet>,
    /// Its L7 policies, by position.
    pub policies: Vec<L7Policy>,
    /// Its TLS attributes.
    pub tls: ListenerTls,
}

impl Listener {
    /// Whether it conflicts with a listener with this protocol and port.
    pub(crate) fn occupies(&self, protocol: ListenerProtocol, port: u16) -> bool {
        self.port == port && (self.protocol == ListenerProtocol::Udp) == (protocol == ListenerProtocol::Udp)
    }

    /// Whether it uses a pool, by default or through a policy.
    pub fn uses(&self, pool: PoolId) -> bool {
        self.default_pool == Some(pool) || self.policies.iter().any(|policy| policy.action.pool() == Some(pool))
    }

    /// The position of one of its policies, from 1.
    pub fn position(&self, policy: PolicyId) -> Option<usize> {
        self.policies.iter().position(|other| other.id == policy).map(|index| index + 1)
    }
}

/// An action for the HTTP requests that match all its rules. Without an enabled rule it matches none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct L7Policy {
    /// Its id.
    pub id: PolicyId,
    /// Name, tags, times.
    pub common: Common,
    /// Its action.
    pub action: Action,
    /// Its rules, the oldest first.
    pub rules: Vec<L7Rule>,
}

impl L7Policy {
    /// One of its rules.
    pub fn rule(&self, id: RuleId) -> Option<&L7Rule> {
        self.rules.iter().find(|rule| rule.id == id)
    }
}

/// The action of an L7 policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Responds with 403.
    Reject,
    /// Forwards to a pool.
    Pool(PoolId),
    /// Redirects to a URL.
    Url(Redirect),
    /// Redirects to a prefix, followed by the request's path.
    Prefix(Redirect),
}

/// An HTTP redirect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The URL or prefix.
    pub location: String,
    /// The status code.
    pub code: u16,
}

impl Action {
    /// Its `action` in the API.
    pub fn kind(&self) -> ActionType {
        match self {
            Action::Reject => ActionType::Reject,
            Action::Pool(_) => ActionType::RedirectToPool,
            Action::Url(_) => ActionType::RedirectToUrl,
            Action::Prefix(_) => ActionType::RedirectPrefix,
        }
    }

    /// The pool that it forwards to.
    pub fn pool(&self) -> Option<PoolId> {
        match self {
            Action::Pool(pool) => Some(*pool),
            Action::Reject | Action::Url(_) | Action::Prefix(_) => None,
        }
    }

    /// Its redirect, to a URL or a prefix.
    pub fn redirect(&self) -> Option<&Redirect> {
        match self {
            Action::Url(redirect) | Action::Prefix(redirect) => Some(redirect),
            Action::Reject | Action::Pool(_) => None,
        }
    }
}

/// A condition on an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct L7Rule {
    /// Its id.
    pub id: RuleId,
    /// Tags and times.
    pub common: Common,
    /// The part of the request that is compared.
    pub kind: RuleType,
    /// The comparison.
    pub comparison: Comparison,
    /// The name of the header or cookie.
    pub key: Option<String>,
    /// The value to compare with.
    pub value: String,
    /// Whether the result is negated.
    pub invert: bool,
}

/// A group of members. The members are in [`PoolMembers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// Its id.
    pub id: PoolId,
    /// Name, tags, times.
    pub common: Common,
    /// The protocol towards its members.
    pub protocol: PoolProtocol,
    /// How a member is chosen.
    pub algorithm: Algorithm,
    /// Its session persistence.
    pub persistence: Option<Persistence>,
    /// Its health monitor.
    pub monitor: Option<Monitor>,
    /// Its TLS attributes.
    pub tls: PoolTls,
}

impl Pool {
    /// Its health monitor, if that is enabled.
    pub fn enabled_monitor(&self) -> Option<&Monitor> {
        self.monitor.as_ref().filter(|monitor| monitor.common.admin_state_up)
    }
}

/// How a client stays with one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persistence {
    /// Its type.
    pub kind: PersistenceType,
    /// The cookie of `APP_COOKIE`.
    pub cookie_name: Option<String>,
    /// For UDP, the timeout in seconds.
    pub timeout: Option<u32>,
}

/// A health monitor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Monitor {
    /// Its id.
    pub id: MonitorId,
    /// Name, tags, times.
    pub common: Common,
    /// Its type.
    pub kind: MonitorType,
    /// The interval of checks, in seconds.
    pub delay: u32,
    /// The timeout of a check, in seconds.
    pub timeout: u32,
    /// The successful checks after which a member is online.
    pub max_retries: u32,
    /// The failed checks after which a member is in error.
    pub max_retries_down: u32,
    /// The request of the types `HTTP` and `HTTPS`.
    pub http: Option<HttpCheck>,
}

/// The request of a health monitor, and the response that it expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCheck {
    /// The method.
    pub method: HttpMethod,
    /// The path.
    pub url_path: String,
    /// The healthy status codes: `200`, `200, 202` or `200-204`.
    pub expected_codes: String,
    /// The HTTP version; `None`: 1.0.
    pub version: Option<HttpVersion>,
    /// The `Host` header.
    pub domain_name: Option<String>,
}

/// The members of a pool that has any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolMembers {
    /// The pool.
    pub pool: PoolId,
    /// Its balancer.
    pub balancer: BalancerId,
    /// The project of its balancer.
    pub project: ProjectId,
    /// The members, in the order of their ids.
    pub members: Vec<Member>,
}

/// A backend of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Name, tags, times.
    pub common: Common,
    /// Its address.
    pub address: IpAddr,
    /// Its port.
    pub port: u16,
    /// Its share of the traffic; 0: it gets no new connections.
    pub weight: u16,
    /// Whether it gets traffic only while all other members are down.
    pub backup: bool,
    /// The subnet from which the balancer reaches it; `None`: that of the VIP.
    pub subnet: Option<MemberSubnet>,
    /// The address for health checks; `None`: its own.
    pub monitor_address: Option<IpAddr>,
    /// The port for health checks; `None`: its own.
    pub monitor_port: Option<u16>,
    /// `address` as the client wrote it, unless that is the canonical notation. Clients compare it as text.
    pub address_text: Option<String>,
    /// The same for `monitor_address`.
    pub monitor_address_text: Option<String>,
}

/// A subnet on which a balancer reaches members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberSubnet {
    /// The subnet.
    pub id: SubnetId,
    /// Its network.
    pub network: NetworkId,
}

/// The health of a balancer, as its node last reported it. A balancer without this record is healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The balancer.
    pub balancer: BalancerId,
    /// The placement epoch of the reporting node. A report from another epoch is ignored.
    pub epoch: u64,
    /// The members that fail their health checks.
    pub failed_members: BTreeSet<MemberId>,
    /// Why the node cannot serve the balancer's traffic.
    pub problem: Option<String>,
}
