//! Each load balancer is active or in error. An active one runs on its node with its present configuration and ports, and on
//! no other node. No stale instance and no port without a use is left, and no load balancer waits for a node, or stays on a
//! drained one, while another node could run it.

use std::collections::BTreeSet;

use balancer_workflows::{NO_NODE, NODE_UNREACHABLE, StaleInstance};
use balancers::{Balancer, BalancerTree, ProvisioningStatus};
use driver_fake::FakeMachine;
use placement::Node;
use store::Record;

use super::{Scene, all};
use crate::cell::Cell;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let reader = scene.reader;
    let (Ok(balancers), Ok(stale), Ok(nodes)) =
        (all::<Balancer>(reader), all::<StaleInstance>(reader), all::<Node>(reader))
    else {
        return vec!["load balancers cannot be read".to_owned()];
    };
    let mut complaints = unsettled(&balancers, &stale, &nodes, scene.machine);
    for node in scene.guests.keys() {
        let with_keys = scene.machine.list_tls_files(node).into_keys();
        for id in scene.machine.balancers(node).into_keys().chain(with_keys) {
            if !balancers.iter().any(|balancer| balancer.id == id && balancer.node.as_ref() == Some(node)) {
                complaints.push(format!("{node} has the load balancer {id} or its keys, and it is not placed there"));
            }
        }
    }
    for balancer in balancers.into_iter().filter(|it| it.provisioning_status() == ProvisioningStatus::Active) {
        let id = balancer.id;
        if runs_as_recorded(scene, balancer) != Some(true) {
            complaints.push(format!("the load balancer {id} has another configuration or other ports than it should"));
        }
    }
    complaints
}

fn runs_as_recorded(scene: &Scene<'_>, balancer: Balancer) -> Option<bool> {
    let (id, node) = (balancer.id, balancer.node.clone()?);
    let tree = BalancerTree::read(scene.reader, balancer).ok()?;
    let instance = scene.machine.balancers(&node).remove(&id)?;
    let ports = networks::balancer::ports_of(scene.reader, id).ok()?;
    let subnets: BTreeSet<_> = tree.required_subnets().into_values().flatten().collect();
    let files = scene.machine.list_tls_files(&node).remove(&id).unwrap_or_default();
    let mut certificates = tree.balancer.listeners.iter().flat_map(|listener| &listener.tls.sni);
    let has_keys = certificates.all(|it| files.get(&it.file) == Some(&format!("certificate {0} key {0}", it.text)));
    Some(
        has_keys
            && files.len() == tree.balancer.list_tls_files().len()
            && *instance.spec == tree.spec().ok()?
            && ports.len() == 1 + subnets.len()
            && ports.iter().all(|(port, _)| port.node() == Some(node.as_str()))
            && instance.nics.iter().map(|nic| nic.port).eq(ports.iter().map(|(port, _)| port.id)),
    )
}

/// The stored records of a table.
pub(crate) fn stored<R: Record>(cell: &Cell) -> Vec<R> {
    let entries = cell.store.durable().range(&R::all(), usize::MAX).entries;
    entries.iter().filter_map(|(_, entry)| Some(R::decode_entry(entry).ok()?.0)).collect()
}

/// The changes that coordinators and nodes have yet to make by themselves.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    let balancers = stored::<Balancer>(cell);
    let nodes = if balancers.is_empty() { Vec::new() } else { stored::<Node>(cell) };
    unsettled(&balancers, &stored::<StaleInstance>(cell), &nodes, &cell.machine)
}

fn unsettled(balancers: &[Balancer], stale: &[StaleInstance], nodes: &[Node], machine: &FakeMachine) -> Vec<String> {
    let has_enabled_node = nodes.iter().any(|node| node.disabled.is_none());
    let is_drained =
        |name: &str| nodes.iter().any(|it| it.name == name && it.disabled.as_deref() == Some(migration::DRAINED));
    let mut found: Vec<String> = stale.iter().map(|stale| format!("{} is left", stale.key())).collect();
    for balancer in balancers {
        let (status, node) = (balancer.provisioning_status(), balancer.node.as_deref().unwrap_or_default());
        let running = machine.balancers(node).remove(&balancer.id).map(|it| (it.placement.epoch, it.generation));
        let is_settled = match balancer.failure.as_deref() {
            _ if has_enabled_node && is_drained(node) => false,
            None => status == ProvisioningStatus::Active && running == Some((balancer.epoch, balancer.generation)),
            Some(NO_NODE) => !has_enabled_node,
            Some(failure) => failure != NODE_UNREACHABLE,
        };
        if !is_settled {
            let Balancer { id, epoch, generation, failure, .. } = balancer;
            found.push(format!(
                "the load balancer {id} is {status:?} ({failure:?}) on {node:?} in epoch {epoch} and generation \
                 {generation}, and there runs {running:?}"
            ));
        }
    }
    found
}
