//! Creates a balancer of another cloud with its ids, in one commit and under the rules of a creation.

use std::collections::BTreeMap;
use std::net::IpAddr;

use networks::balancer::attach_imported_vip;
use networks::{Plan, PortId, ProjectId};
use world::{Wall, World};

use super::edit::{Edit, Stamp, new_id};
use super::{Draft, listener, pool, validate};
use crate::choice::Provider;
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::model::Balancer;
use crate::request::{Attributes, NewListener, NewPool};
use crate::tls::Contents;
use crate::tree::BalancerTree;

/// A balancer to import. The attributes of each object have its id, by which listeners and policies refer to pools.
#[derive(Clone, Debug)]
pub struct ImportedBalancer {
    /// Its id.
    pub id: BalancerId,
    /// Its owner.
    pub project: ProjectId,
    /// Name, description, tags, state.
    pub attributes: Attributes,
    /// Its creation time.
    pub created: Wall,
    /// Its provider.
    pub provider: Provider,
    /// The imported port that has its VIPs.
    pub vip_port: PortId,
    /// Its primary VIP.
    pub vip: IpAddr,
    /// Its further VIPs.
    pub additional_vips: Vec<IpAddr>,
    /// Its listeners.
    pub listeners: Vec<NewListener>,
    /// Its pools.
    pub pools: Vec<NewPool>,
    /// The contents of its references.
    pub contents: Contents,
}

/// The first generation of `imported`, whose VIP port is claimed in `plan`.
pub fn decide(plan: &mut Plan<'_>, world: &World, imported: &ImportedBalancer) -> Result<Draft, BalancerError> {
    let object = new_id(plan, world, ObjectKind::Balancer, &imported.attributes)?;
    let port = attach_imported_vip(plan, imported.id, imported.vip_port)?;
    let find_vip = |address: &IpAddr| {
        let found = port.fixed_ips.iter().copied().find(|fixed| fixed.address == *address);
        found.ok_or_else(|| BalancerError::Invalid(format!("Its VIP {address} is not on its port {}.", port.id)))
    };
    let balancer = Balancer {
        id: imported.id,
        project: imported.project.clone(),
        common: Stamp { now: imported.created, generation: 1 }.create(&imported.attributes)?,
        provider: imported.provider,
        vip_network: port.network,
        vip_port: port.id,
        vip: find_vip(&imported.vip)?,
        additional_vips: imported.additional_vips.iter().map(find_vip).collect::<Result<_, _>>()?,
        listeners: Vec::new(),
        pools: Vec::new(),
        generation: 0,
        applied_generation: 0,
        failure: None,
        deleting: false,
        node: None,
        epoch: 0,
    };
    let mut edit = Edit::begin(plan, world, BalancerTree { balancer, members: BTreeMap::new() }, &imported.contents);
    for new in &imported.pools {
        pool::create_for(&mut edit, None, new)?;
    }
    for new in &imported.listeners {
        listener::create(&mut edit, new)?;
    }
    let tree = edit.tree;
    validate::check(&tree)?;
    validate::check_subnets(plan.reader(), &tree, None)?;
    let files = edit.references.collect_contents(plan.reader(), &tree.balancer)?;
    Ok(Draft { tree, object, before: None, is_removal: false, may_exceed_quota: true, files })
}
