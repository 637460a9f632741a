//! The requests that change a balancer, as plain data.
//!
//! In an update, `None` leaves an attribute unchanged, and `Some(None)` (`null` in the API) resets it to its default.
//! Numbers are validated here, so the API need only fit them into their types.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use networks::{NetworkId, PortId, ProjectId, QosPolicyId, SubnetId};
use world::ids::uuid::Uuid;

use crate::choice::{
    ActionType, Algorithm, Comparison, HttpMethod, HttpVersion, ListenerProtocol, MonitorType, PoolProtocol, Provider,
    RuleType,
};
use crate::id::{BalancerId, ListenerId, MemberId, MonitorId, PolicyId, PoolId, RuleId};
use crate::model::Persistence;
use crate::tls::{ListenerTlsUpdate, PoolTlsUpdate};

/// A change of one balancer.
#[derive(Clone, Debug)]
pub enum Request {
    /// Creates a balancer, with any nested objects.
    CreateBalancer(NewBalancer),
    /// Updates a balancer.
    UpdateBalancer(BalancerId, BalancerUpdate),
    /// Deletes a balancer.
    DeleteBalancer {
        /// The balancer.
        id: BalancerId,
        /// Whether its listeners and pools are deleted too. Otherwise it must have none.
        cascade: bool,
    },
    /// Starts a generation without other changes, for which the workflow chooses a node again.
    Failover(BalancerId),
    /// Creates a listener, with any nested objects.
    CreateListener(BalancerId, NewListener),
    /// Updates a listener.
    UpdateListener(ListenerId, ListenerUpdate),
    /// Deletes a listener with its policies. Its pools remain.
    DeleteListener(ListenerId),
    /// Creates a pool, with any nested objects. One of the balancer and the listener is required.
    CreatePool {
        /// Its balancer.
        balancer: Option<BalancerId>,
        /// The listener whose default pool it becomes.
        listener: Option<ListenerId>,
        /// The pool.
        pool: Box<NewPool>,
    },
    /// Updates a pool.
    UpdatePool(PoolId, PoolUpdate),
    /// Deletes a pool with its members and its monitor.
    DeletePool(PoolId),
    /// Creates a member.
    CreateMember(PoolId, NewMember),
    /// Updates a member.
    UpdateMember(PoolId, MemberId, MemberUpdate),
    /// Deletes a member.
    DeleteMember(PoolId, MemberId),
    /// Sets the members of a pool. Those with the address and port of an existing member update it.
    SetMembers {
        /// The pool.
        pool: PoolId,
        /// The members.
        members: Vec<NewMember>,
        /// Whether existing members that are not listed remain.
        additive_only: bool,
    },
    /// Creates a health monitor.
    CreateMonitor(PoolId, NewMonitor),
    /// Updates a health monitor.
    UpdateMonitor(MonitorId, MonitorUpdate),
    /// Deletes a health monitor.
    DeleteMonitor(MonitorId),
    /// Creates an L7 policy, with any nested rules.
    CreatePolicy(ListenerId, NewPolicy),
    /// Updates an L7 policy.
    UpdatePolicy(PolicyId, PolicyUpdate),
    /// Deletes an L7 policy with its rules.
    DeletePolicy(PolicyId),
    /// Creates an L7 rule.
    CreateRule(PolicyId, NewRule),
    /// Updates an L7 rule.
    UpdateRule(PolicyId, RuleId, RuleUpdate),
    /// Deletes an L7 rule.
    DeleteRule(PolicyId, RuleId),
}

/// The attributes that all objects have. `None`: the default in a creation, and unchanged in an update.
#[derive(Clone, Debug, Default)]
pub struct Attributes {
    /// The id of a new object, if it is derived from an idempotency key. `None`: a random one.
    pub id: Option<Uuid>,
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Tags.
    pub tags: Option<Vec<String>>,
    /// Administrative state.
    pub admin_state_up: Option<bool>,
}

/// A balancer to create. One of the VIP's port, subnet and network is required.
#[derive(Clone, Debug, Default)]
pub struct NewBalancer {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Its provider; `None`: `amphora`.
    pub provider: Option<Provider>,
    /// An existing port for the VIP.
    pub vip_port: Option<PortId>,
    /// The VIP's subnet.
    pub vip_subnet: Option<SubnetId>,
    /// The VIP's network.
    pub vip_network: Option<NetworkId>,
    /// The VIP.
    pub vip_address: Option<IpAddr>,
    /// The QoS policy of the VIP port.
    pub vip_qos_policy: Option<QosPolicyId>,
    /// Further VIPs.
    pub additional_vips: Vec<NewVip>,
    /// Nested listeners.
    pub listeners: Vec<NewListener>,
    /// Nested pools.
    pub pools: Vec<NewPool>,
}

/// The changeable attributes of a balancer.
#[derive(Clone, Debug, Default)]
pub struct BalancerUpdate {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// The QoS policy of the VIP port.
    pub vip_qos_policy: Option<Option<QosPolicyId>>,
}

/// An additional VIP to allocate.
#[derive(Clone, Copy, Debug)]
pub struct NewVip {
    /// Its subnet.
    pub subnet: SubnetId,
    /// Its address; `None`: any.
    pub address: Option<IpAddr>,
}

/// The pool of a listener or an L7 policy.
#[derive(Clone, Debug)]
pub enum PoolRef {
    /// An existing pool.
    Id(PoolId),
    /// A pool that the same request defines elsewhere: a nested pool that has only a name.
    Named(String),
    /// A pool to create.
    New(Box<NewPool>),
}

/// A listener to create.
#[derive(Clone, Debug)]
pub struct NewListener {
    /// Its protocol.
    pub protocol: ListenerProtocol,
    /// Its port.
    pub port: u16,
    /// Its other attributes; those that are `None` get their defaults.
    pub settings: ListenerUpdate,
    /// Nested L7 policies.
    pub policies: Vec<NewPolicy>,
}

/// The changeable attributes of a listener.
#[derive(Clone, Debug, Default)]
pub struct ListenerUpdate {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// The most concurrent connections; `Some(None)` is also -1 in the API.
    pub connection_limit: Option<Option<u32>>,
    /// Its default pool.
    pub default_pool: Option<Option<PoolRef>>,
    /// The headers to insert.
    pub insert_headers: Option<BTreeMap<String, String>>,
    /// The inactivity timeout of clients, in milliseconds.
    pub timeout_client_data: Option<Option<u32>>,
    /// The timeout for connecting to a member.
    pub timeout_member_connect: Option<Option<u32>>,
    /// The inactivity timeout of members.
    pub timeout_member_data: Option<Option<u32>>,
    /// The time to wait for content to inspect.
    pub timeout_tcp_inspect: Option<Option<u32>>,
    /// The permitted sources; empty: all.
    pub allowed_cidrs: Option<Vec<IpNet>>,
    /// Its TLS attributes.
    pub tls: ListenerTlsUpdate,
}

/// A pool to create.
#[derive(Clone, Debug)]
pub struct NewPool {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// The protocol towards its members.
    pub protocol: PoolProtocol,
    /// How a member is chosen.
    pub algorithm: Algorithm,
    /// Its session persistence.
    pub persistence: Option<Persistence>,
    /// A nested health monitor.
    pub monitor: Option<NewMonitor>,
    /// Nested members.
    pub members: Vec<NewMember>,
    /// Its TLS attributes.
    pub tls: PoolTlsUpdate,
}

/// The changeable attributes of a pool.
#[derive(Clone, Debug, Default)]
pub struct PoolUpdate {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// How a member is chosen.
    pub algorithm: Option<Algorithm>,
    /// Its session persistence.
    pub persistence: Option<Option<Persistence>>,
    /// Its TLS attributes.
    pub tls: PoolTlsUpdate,
}

/// A member to create.
#[derive(Clone, Debug)]
pub struct NewMember {
    /// Its address.
    pub address: IpAddr,
    /// `address` as the client wrote it, unless that is the canonical notation.
    pub address_text: Option<String>,
    /// Its port.
    pub port: u16,
    /// The subnet from which the balancer reaches it.
    pub subnet: Option<SubnetId>,
    /// Its other attributes; those that are `None` get their defaults.
    pub settings: MemberUpdate,
}

/// The changeable attributes of a member.
#[derive(Clone, Debug, Default)]
pub struct MemberUpdate {
    /// Name, tags, state.
    pub attributes: Attributes,
    /// Its share of the traffic.
    pub weight: Option<Option<u16>>,
    /// Whether it gets traffic only while all other members are down.
    pub backup: Option<bool>,
    /// The address for health checks.
    pub monitor_address: Option<Option<IpAddr>>,
    /// `monitor_address` as the client wrote it, unless that is the canonical notation.
    pub monitor_address_text: Option<String>,
    /// The port for health checks.
    pub monitor_port: Option<Option<u16>>,
}

/// A health monitor to create.
#[derive(Clone, Debug)]
pub struct NewMonitor {
    /// Its type.
    pub kind: MonitorType,
    /// Its other attributes. `delay`, `timeout` and `max_retries` are required.
    pub settings: MonitorUpdate,
}

/// The changeable attributes of a health monitor.
#[derive(Clone, Debug, Default)]
pub struct MonitorUpdate {
    /// Name, tags, state.
    pub attributes: Attributes,
    /// The interval of checks, in seconds.
    pub delay: Option<u32>,
    /// The timeout of a check, in seconds.
    pub timeout: Option<u32>,
    /// The successful checks after which a member is online.
    pub max_retries: Option<u32>,
    /// The failed checks after which a member is in error.
    pub max_retries_down: Option<Option<u32>>,
    /// The method of an HTTP check.
    pub http_method: Option<Option<HttpMethod>>,
    /// Its path.
    pub url_path: Option<Option<String>>,
    /// The healthy status codes.
    pub expected_codes: Option<Option<String>>,
    /// Its HTTP version.
    pub http_version: Option<Option<HttpVersion>>,
    /// Its `Host` header.
    pub domain_name: Option<Option<String>>,
}

/// An L7 policy to create.
#[derive(Clone, Debug)]
pub struct NewPolicy {
    /// Its attributes. `action` is required.
    pub settings: PolicyUpdate,
    /// Nested rules.
    pub rules: Vec<NewRule>,
}

/// The changeable attributes of an L7 policy. As in Octavia, a pool, URL or prefix implies its action, and `null`
/// equals an absent attribute.
#[derive(Clone, Debug, Default)]
pub struct PolicyUpdate {
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// Its action.
    pub action: Option<ActionType>,
    /// The pool of `REDIRECT_TO_POOL`.
    pub redirect_pool: Option<PoolRef>,
    /// The URL of `REDIRECT_TO_URL`.
    pub redirect_url: Option<String>,
    /// The prefix of `REDIRECT_PREFIX`.
    pub redirect_prefix: Option<String>,
    /// The status code of both; `Some(None)`: 302.
    pub redirect_http_code: Option<Option<u16>>,
    /// Its position, from 1. A position beyond the last one means the last.
    pub position: Option<u32>,
}

/// An L7 rule to create.
#[derive(Clone, Debug)]
pub struct NewRule {
    /// Tags and state.
    pub attributes: Attributes,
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

/// The changeable attributes of an L7 rule.
#[derive(Clone, Debug, Default)]
pub struct RuleUpdate {
    /// Tags and state.
    pub attributes: Attributes,
    /// The part of the request that is compared.
    pub kind: Option<RuleType>,
    /// The comparison.
    pub comparison: Option<Comparison>,
    /// The name of the header or cookie.
    pub key: Option<Option<String>>,
    /// The value to compare with.
    pub value: Option<String>,
    /// Whether the result is negated.
    pub invert: Option<bool>,
}

impl NewListener {
    /// The pools that it and its policies define.
    pub(crate) fn nested_pools(&self) -> impl Iterator<Item = &NewPool> {
        let redirected = self.policies.iter().filter_map(|policy| policy.settings.redirect_pool.as_ref());
        self.settings.default_pool.iter().flatten().chain(redirected).filter_map(|pool| match pool {
            PoolRef::New(new) => Some(&**new),
            PoolRef::Id(_) | PoolRef::Named(_) => None,
        })
    }
}
