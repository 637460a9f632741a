//! Finds balancers by their objects, their project, their node and their state.
//!
//! Members and L7 rules are not indexed: the API addresses them through their pool and their policy.

use std::collections::BTreeMap;
use std::sync::Arc;

use networks::{ProjectId, Requester};
use store::list_index::{Column, Marker, Search, SortOrder, Summary, summaries, summary_term};
use store::{DecodeError, Index, Key, Reader, Terms};
use world::ids::uuid::Uuid;

use crate::choice::ProvisioningStatus;
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::model::{Balancer, Common, Health};
use crate::tree::BalancerTree;

/// Balancers by the kinds and ids of their objects.
const OBJECTS: &str = "balancer objects";
/// Balancers by the [`Position`] of each of their objects in every [`Scope`] that has it.
const LISTS: &str = "balancer lists";
/// Balancers by node. The empty term has those without one.
const NODES: &str = "balancers by node";
/// Balancers by provisioning status.
const STATUSES: &str = "balancers by status";
/// Balancers by name, unless that is empty.
const NAMES: &str = "balancers by name";
/// The [summaries](store::list_index) of balancers.
const SUMMARIES: &str = "balancer summaries";
/// The column of a balancer's VIP in its summary.
pub const VIP_COLUMN: Column = Column::DETAILS[0];
/// The column of its additional VIPs, separated by spaces.
const ADDITIONAL_VIPS_COLUMN: Column = Column::DETAILS[1];
/// Health records that name a problem, under the empty term.
const PROBLEMS: &str = "balancer problems";

/// The indexes that this crate reads. Pass them when opening a view.
pub fn indexes() -> Vec<Index> {
    let own = [
        Index::of::<Balancer>(OBJECTS, |balancer, terms| {
            terms.extend(objects(balancer).map(|(kind, id, _)| object_term(kind, id)));
        }),
        Index::of(LISTS, list_terms),
        Index::of(SUMMARIES, summary_terms),
        Index::of::<Balancer>(NODES, |balancer, terms| terms.add(balancer.node.as_deref().unwrap_or_default())),
        Index::of::<Balancer>(STATUSES, |balancer, terms| terms.add(balancer.provisioning_status())),
        Index::of::<Balancer>(NAMES, |balancer, terms| {
            terms.extend(Some(&balancer.common.name).filter(|name| !name.is_empty()));
        }),
        Index::of::<Health>(PROBLEMS, |health, terms| terms.extend(health.problem.as_ref().map(|_| ""))),
    ];
    own.into_iter().chain(crate::tls_file::indexes()).collect()
}

/// The objects that a list has.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'s> {
    /// Their kind.
    pub kind: ObjectKind,
    /// Their project; `None`: any.
    pub project: Option<&'s ProjectId>,
    /// Their name; empty: any.
    pub name: &'s str,
}

impl Scope<'_> {
    /// The start of its terms. The name may contain any character, so its length precedes it.
    fn prefix(self) -> String {
        let project = self.project.map_or("", ProjectId::as_str);
        format!("{}/{project}/{}/{}/", self.kind.name(), self.name.len(), self.name)
    }
}

/// The position of an object in lists: the sort key of its creation time, and its id.
pub type Position = (u64, Uuid);

fn list_term(prefix: &str, (created, id): Position) -> String {
    format!("{prefix}{created:016x}/{id}")
}

fn object_term(kind: ObjectKind, id: &Uuid) -> String {
    format!("{}/{id}", kind.name())
}

/// The indexed objects of a balancer, including itself.
fn objects(balancer: &Balancer) -> impl Iterator<Item = (ObjectKind, &Uuid, &Common)> {
    let listeners = balancer.listeners.iter().map(|it| (ObjectKind::Listener, it.id.as_uuid(), &it.common));
    let pools = balancer.pools.iter().map(|it| (ObjectKind::Pool, it.id.as_uuid(), &it.common));
    let monitors = balancer.monitors().map(|(_, it)| (ObjectKind::Monitor, it.id.as_uuid(), &it.common));
    let policies = balancer.policies().map(|(_, it)| (ObjectKind::L7Policy, it.id.as_uuid(), &it.common));
    let itself = (ObjectKind::Balancer, balancer.id.as_uuid(), &balancer.common);
    std::iter::once(itself).chain(listeners).chain(pools).chain(monitors).chain(policies)
}

fn list_terms(balancer: &Balancer, terms: &mut Terms) {
    for (kind, id, common) in objects(balancer) {
        for name in Some(common.name.as_str()).filter(|name| !name.is_empty()).into_iter().chain([""]) {
            let scopes = [None, Some(&balancer.project)].map(|project| Scope { kind, project, name });
            terms.extend(scopes.map(|scope| list_term(&scope.prefix(), (common.created.sort_key(), *id))));
        }
    }
}

fn summary_terms(balancer: &Balancer, terms: &mut Terms) {
    let additional: Vec<String> = balancer.additional_vips.iter().map(|vip| vip.address.to_string()).collect();
    let (vip, additional) = (balancer.vip.address.to_string(), additional.join(" "));
    let details = [vip.as_str(), additional.as_str(), "", ""];
    terms.add(summary_term(balancer.project.as_str(), balancer.common.created, details, &balancer.common.name));
}

/// The balancers of one project, or of all, that `search` finds. With an order, they are sorted and follow its marker.
/// None is decoded.
pub fn scan(
    reader: &Reader<'_>,
    project: Option<&ProjectId>,
    search: Option<&Search>,
    order: Option<(SortOrder, Option<Marker>)>,
) -> Vec<BalancerId> {
    let all = move || {
        let all = summaries(reader, SUMMARIES, project.map(ProjectId::as_str));
        all.filter(move |summary| search.is_none_or(|search| is_found(search, *summary)))
    };
    match order {
        Some((order, marker)) => order.sorted(marker, all).filter_map(|summary| id_of(summary.key)).collect(),
        None => all().filter_map(|summary| id_of(summary.key)).collect(),
    }
}

fn is_found(search: &Search, summary: Summary<'_>) -> bool {
    let mut vips = summary.get(ADDITIONAL_VIPS_COLUMN).split(' ').chain([summary.get(VIP_COLUMN)]);
    search.matches_summary(summary) || vips.any(|vip| search.matches_ip(vip))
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
    let term = object_term(kind, id);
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

/// The ids of the objects in `scope`, each with its balancer. They are in the order of their creation, after `from`; `back`
/// reverses the direction. Each balancer is read once, when it is first needed.
pub fn list<'r, 'a>(
    reader: &'r Reader<'a>,
    scope: Scope<'_>,
    from: Option<Position>,
    back: bool,
) -> impl Iterator<Item = Result<(Arc<BalancerTree>, Uuid), DecodeError>> + use<'r, 'a> {
    let prefix = scope.prefix();
    let from = from.map(|position| list_term(&prefix, position));
    let bounds = if back { (None, from.as_deref()) } else { (from.as_deref(), None) };
    let mut terms = reader.terms_under(LISTS, &prefix, bounds);
    let listed = std::iter::from_fn(move || if back { terms.next_back() } else { terms.next() });
    let mut trees: BTreeMap<BalancerId, Arc<BalancerTree>> = BTreeMap::new();
    listed.filter_map(move |(term, key)| {
        let (object, balancer) = (Uuid::try_parse(term.rsplit_once('/')?.1).ok()?, id_of(key)?);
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

/// The balancers of all projects that have this name, unless it is empty.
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
