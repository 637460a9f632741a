//! Explains whether a balancer serves traffic that has reached its VIP, for `mainstay explain`.

use std::net::IpAddr;

use networks::reach::Traffic;
use store::{DecodeError, Reader};

use crate::choice::{ListenerProtocol, OperatingStatus};
use crate::model::{Listener, Member, Pool};
use crate::status::Statuses;
use crate::tree::BalancerTree;

/// Whether a balancer serves some traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether it does.
    pub is_served: bool,
    /// The listener and the pool that serve it, or the obstacle.
    pub reason: String,
}

/// The verdict of the records and the stored health for `traffic` from `source`. `None`: no listener is involved, as
/// with a ping.
pub fn verdict(
    reader: &Reader<'_>,
    tree: &BalancerTree,
    source: IpAddr,
    traffic: Traffic,
) -> Result<Option<Verdict>, DecodeError> {
    let (port, is_udp) = match traffic {
        Traffic::Tcp(port) => (port, false),
        Traffic::Udp(port) => (port, true),
        Traffic::Icmp(..) | Traffic::Other(_) => return Ok(None),
    };
    let matches =
        |listener: &&Listener| listener.port == port && (listener.protocol == ListenerProtocol::Udp) == is_udp;
    let outcome = match tree.balancer.listeners.iter().find(matches) {
        Some(listener) => follow(tree, &Statuses::read(reader, tree, true)?, listener, source),
        None => Err(format!("the load balancer has no listener on {traffic}")),
    };
    Ok(Some(Verdict { is_served: outcome.is_ok(), reason: outcome.unwrap_or_else(|obstacle| obstacle) }))
}

/// The way from `listener` to the members, or the obstacle.
fn follow(tree: &BalancerTree, statuses: &Statuses<'_>, listener: &Listener, source: IpAddr) -> Result<String, String> {
    let (id, status) = (listener.id, statuses.listener(listener));
    if status.operating == OperatingStatus::Offline {
        let provisioning = status.provisioning;
        return Err(format!("listener {id} is OFFLINE and {provisioning}: it is disabled, or does not run on a node"));
    }
    if !listener.allowed_cidrs.is_empty() && !listener.allowed_cidrs.iter().any(|cidr| cidr.contains(&source)) {
        return Err(format!("the allowed_cidrs of listener {id} exclude {source}"));
    }
    let has_policies = listener.policies.iter().any(|policy| policy.common.admin_state_up);
    let policies = if has_policies { ", unless an L7 policy matches" } else { "" };
    let Some(pool) = listener.default_pool.and_then(|pool| tree.balancer.pool(pool)) else {
        return Err(format!("listener {id} has no pool to forward to{policies}"));
    };
    let members = tree.members(pool.id);
    let available = members.iter().filter(|member| is_available(statuses, pool, member)).count();
    let text = format!(
        "listener {id} forwards to pool {}{policies}; {available} of its {} members are available",
        pool.id,
        members.len()
    );
    if available > 0 { Ok(text) } else { Err(text) }
}

fn is_available(statuses: &Statuses<'_>, pool: &Pool, member: &Member) -> bool {
    let operating = statuses.member(pool, member).operating;
    pool.common.admin_state_up
        && member.weight > 0
        && [OperatingStatus::Online, OperatingStatus::NoMonitor].contains(&operating)
}
