//! Which nodes reach a pool in which volumes are, and which understand an order.

use config::{Place, pools};
use node_spec::CEPH;
use node_spec::orders::Level;
use pki::Role;
use placement::Node;
use store::{DecodeError, Reader};

/// Why `node` cannot have volumes that are in `pool`, if it cannot.
pub(crate) fn lacking(reader: &Reader<'_>, node: &Node, pool: &str) -> Option<String> {
    let place = Place { zone: Some(node.zone.clone()), roles: [Role::Agent].into(), node: Some(node.name.clone()) };
    if !pools::at(reader, &place).has(pool) {
        return Some(format!("{} does not reach the pool {pool}, as volume.pools says", node.name));
    }
    let has_programs = node.facts.contains_key(CEPH);
    (!has_programs).then(|| {
        format!("{} cannot have volumes in pools: it needs the packages ceph-common and qemu-block-extra", node.name)
    })
}

/// The nodes that can have volumes in `pool`.
pub(crate) fn nodes(reader: &Reader<'_>, pool: &str) -> Result<Vec<String>, DecodeError> {
    let mut able = Vec::new();
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if !node.is_retired() && lacking(reader, &node, pool).is_none() {
            able.push(node.name);
        }
    }
    Ok(able)
}

/// All pools, each with these nodes.
pub fn pools(reader: &Reader<'_>) -> Vec<(String, Vec<String>)> {
    let with_nodes = |pool: String| (pool.clone(), nodes(reader, &pool).unwrap_or_default());
    pools::known(reader).into_iter().map(with_nodes).collect()
}

/// Refuses a node whose agent would misunderstand orders of this level.
pub(crate) fn understands(reader: &Reader<'_>, node: &str, level: Level) -> Result<(), String> {
    let found = reader.get::<Node>(&node).map_err(|error| error.to_string())?;
    match found.is_some_and(|(node, _)| level.is_in(&node.facts)) {
        true => Ok(()),
        false => Err(format!("the agent of {node} is of an earlier release, which cannot do that")),
    }
}
