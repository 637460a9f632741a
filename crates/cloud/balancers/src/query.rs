//! Finds balancers by their objects, their project, their node and their state.
//!
//! Members and L7 rules are not indexed: the API addresses them through their pool and their policy.

use std::collections::BTreeMap;
use std::sync::Arc;

use networks::{ProjectId, Requester};
use store::{DecodeError, Index, Key, Reader, Terms};
use world::ids::uuid::Uuid;

use crate::choice::ProvisioningStatus;
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::model::{Balancer, Health};
use crate::tree::BalancerTree;

/// Balancers by the ids of their objects, after a [`prefix`].
const OBJECTS: &str = "balancer objects";
/// Balancers by node. The empty term has those without one.
const NODES: &str = "balancers by node";
/// Balancers by provisioning status.
const STATUSES: &str = "balancers by status";
/// Balancers by name, unless that is empty.
const NAMES: &str = "balancers by name";
/// Health records that name a problem, under the empty term.
const PROBLEMS: &str = "balancer problems";

/// The indexes that this crate reads. Pass them when opening a view.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of(OBJECTS, object_terms),
        Index::of::<Balancer>(NODES, |balancer, terms| terms.add(balancer.node.as_deref().unwrap_or_default())),
        Index::of::<Balancer>(STATUSES, |balancer, terms| terms.add(balancer.provisioning_status())),
        Index::of::<Balancer>(NAMES, |balancer, terms| {
            terms.extend(Some(&balancer.common.name).filter(|name| !name.is_empty()));
        }),
        Index::of::<Health>(PROBLEMS, |health, terms| terms.extend(health.problem.as_ref().map(|_| ""))),
    ]
}

/// The start of the terms of a project's objects of one kind, or of all projects'.
fn prefix(kind: ObjectKind, project: Option<&ProjectId>) -> String {
    format!("{}/{}/", kind.name(), project.map_or("", ProjectId::as_str))
}

fn object_terms(balancer: &Balancer, terms: &mut Terms) {
    let mut add = |kind: ObjectKind, id: &Uuid| {
        terms.extend([None, Some(&balancer.project)].map(|project| format!("{}{id}", prefix(kind, project))));
    };
    add(ObjectKind::Balancer, balancer.id.as_uuid());
    for listener in &balancer.listeners {
        add(ObjectKind::Listener, listener.id.as_uuid());
    }
    for pool in &balancer.pools {
        add(ObjectKind::Pool, pool.id.as_uuid());
    }
    for (_, monitor) in balancer.monitors() {
        add(ObjectKind::Monitor, monitor.id.as_uuid());
    }
    for (_, policy) in balancer.policies() {
        add(ObjectKind::L7Policy, policy.id.as_uuid());
    }
}

fn id_of(key: &Key) -> Option<BalancerId> {
    key.to_text().rsplit_once('/')?.1.parse().ok()
}

/// The balancer with this id, of any project.
pub fn load(reader: &Reader<'_>, id: BalancerId) -> Result<Option<BalancerTree>, DecodeError> {
    reader.get::<Balancer>(&id)?.map(|(balancer, _)| BalancerTree::read(reader, balancer)).transpose()
}

/// The balancer, of any project, that is or contains the object with this id.
pub fn containing(reader: &Reader<'_>, kind: ObjectKind, id: &Uuid) -> Option<BalancerId> {
    let term = format!("{}{id}", prefix(kind, None));
    reader.keys_by(OBJECTS, &term).find_map(id_of)
}

/// The balancer that is or contains an object of the requester. As in Octavia, another project's is forbidden.
pub fn find(
    reader: &Reader<'_>,
    requester: &Requester,
    kind: ObjectKind,
    id: &Uuid,
) -> Result<BalancerTree, BalancerError> {
    let balancer =
        if kind == ObjectKind::Balancer { Some(BalancerId::from_uuid(*id)) } else { containing(reader, kind, id) };
    let tree = balancer.map(|balancer| load(reader, balancer)).transpose()?.flatten();
    let tree = tree.ok_or_else(|| BalancerError::missing(kind, id))?;
    if !requester.owns(&tree.balancer.project) {
        let text = format!("{kind} {id} belongs to another project. Use a token for that project.");
        return Err(BalancerError::Forbidden(text));
    }
    Ok(tree)
}

/// The ids of a project's objects of one kind, or of all projects', each with its balancer. They are in id order, after
/// the id `from`; `back` reverses the direction. Each balancer is read once, when it is first needed.
pub fn list<'r, 'a>(
    reader: &'r Reader<'a>,
    kind: ObjectKind,
    project: Option<&ProjectId>,
    from: Option<&str>,
    back: bool,
) -> impl Iterator<Item = Result<(Arc<BalancerTree>, Uuid), DecodeError>> + use<'r, 'a> {
    let prefix = prefix(kind, project);
    let from = from.map(|id| format!("{prefix}{id}"));
    let bounds = if back { (None, from.as_deref()) } else { (from.as_deref(), None) };
    let mut terms = reader.terms_under(OBJECTS, &prefix, bounds);
    let objects = std::iter::from_fn(move || if back { terms.next_back() } else { terms.next() });
    let mut trees: BTreeMap<BalancerId, Arc<BalancerTree>> = BTreeMap::new();
    objects.filter_map(move |(term, key)| {
        let (object, balancer) = (Uuid::try_parse(term.get(prefix.len()..)?).ok()?, id_of(key)?);
        if let Some(tree) = trees.get(&balancer) {
            return Some(Ok((Arc::clone(tree), object)));
        }
        Some(load(reader, balancer).transpose()?.map(|tree| {
            let tree = Arc::new(tree);
            trees.insert(balancer, Arc::clone(&tree));
            (tree, object)
        }))
    })
}

/// The balancers of all projects that have this name.
pub fn named(reader: &Reader<'_>, name: &str) -> impl Iterator<Item = Result<Balancer, DecodeError>> {
    reader.by::<Balancer>(NAMES, name).map(|found| found.map(|(balancer, _)| balancer))
}

/// The balancers that are placed on `node`.
pub fn on_node(reader: &Reader<'_>, node: &str) -> Vec<BalancerId> {
    reader.keys_by(NODES, node).filter_map(id_of).collect()
}

/// The balancers without a node.
pub fn unplaced(reader: &Reader<'_>) -> Vec<BalancerId> {
    on_node(reader, "")
}

/// The balancers in `ERROR`.
pub fn failed(reader: &Reader<'_>) -> Vec<BalancerId> {
    reader.keys_by(STATUSES, ProvisioningStatus::Error.name()).filter_map(id_of).collect()
}

/// The balancers for which a node has reported a problem, possibly in an earlier placement epoch.
pub fn not_running(reader: &Reader<'_>) -> Vec<BalancerId> {
    reader.keys_by(PROBLEMS, "").filter_map(id_of).collect()
}
