//! Which nodes can reach a volume pool.

use auth::Caller;
use config::{ConfigLocation, pools};
use node_spec::pool::{PoolKind, PoolReport, SIMULATED, display_name, is_shared_with_openstack};
use node_spec::{CEPH, Failure, failure};
use pki::Role;
use placement::Node;
use store::{DecodeError, Reader};

/// Whether the configuration gives `node` access to `pool`.
pub(crate) fn is_configured(reader: &Reader<'_>, node: &Node, pool: &str) -> bool {
    let scope =
        ConfigLocation { zone: Some(node.zone.clone()), roles: [Role::Agent].into(), node: Some(node.name.clone()) };
    pools::at(reader, &scope).contains(pool)
}

/// Why `node` cannot use volumes in `pool`, if it cannot.
pub fn pool_obstacle(reader: &Reader<'_>, node: &Node, pool: &str) -> Option<Failure> {
    let unreachable =
        |why: &str| failure!(PoolInaccessible, "{} does not reach the pool {}{why}", node.name, display_name(pool));
    let kind = PoolKind::of(pool);
    if !is_configured(reader, node, pool) {
        let key = match kind {
            PoolKind::Nfs => "volume.nfs_pools",
            PoolKind::Ceph if is_shared_with_openstack(pool) => "volume.openstack_pools",
            PoolKind::Ceph | PoolKind::Unknown => "volume.pools",
        };
        return Some(unreachable(&format!(", according to {key}")));
    }
    match kind {
        PoolKind::Nfs => {
            let fault = match PoolReport::of(&node.facts, pool) {
                Some(report) => crate::pool::fault(report, crate::pool::marker(reader, pool).as_deref()),
                None => (!node.facts.contains_key(SIMULATED)).then(|| "it has not checked the share yet".to_owned()),
            };
            fault.map(|fault| unreachable(&format!(": {fault}")))
        }
        PoolKind::Ceph if node.facts.contains_key(CEPH) => None,
        PoolKind::Ceph => Some(failure!(
            PoolInaccessible,
            "{} cannot use volumes in pools: it needs the packages ceph-common and qemu-block-extra",
            node.name
        )),
        PoolKind::Unknown => Some(unreachable(": its kind is unknown")),
    }
}

/// Whether the node with this name can use volumes in `pool`.
pub(crate) fn has_access(reader: &Reader<'_>, node: &str, pool: &str) -> Result<bool, DecodeError> {
    Ok(reader.get::<Node>(node)?.is_some_and(|(node, _)| pool_obstacle(reader, &node, pool).is_none()))
}

/// The nodes that can use volumes in `pool`.
pub fn nodes(reader: &Reader<'_>, pool: &str) -> Result<Vec<String>, DecodeError> {
    let mut capable = Vec::new();
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if !node.is_retired() && pool_obstacle(reader, &node, pool).is_none() {
            capable.push(node.name);
        }
    }
    Ok(capable)
}

/// All pools, each with these nodes.
pub fn pools(reader: &Reader<'_>) -> Vec<(String, Vec<String>)> {
    let with_nodes = |pool: String| (pool.clone(), nodes(reader, &pool).unwrap_or_default());
    pools::known(reader).into_iter().map(with_nodes).collect()
}

/// The text of a refusal that names a node, as `caller` may see it.
pub fn refusal_for(caller: &Caller, reason: &Failure) -> String {
    if caller.is_admin() { reason.to_string() } else { user_error::explain(reason).to_string() }
}
