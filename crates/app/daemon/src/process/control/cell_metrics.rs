//! Supplies a coordinator's view of the cell to its metrics and to service discovery.

use std::sync::Arc;

use monitoring::cell::{CellState, NodeState};
use monitoring::discovery;
use names::{Directory, Status};
use operator::Operator;
use pki::Role;
use placement::provider::used_key;
use placement::{Node, Provider};
use proto::operator::v1::Amount;
use store::{CompleteView, Reader, Record};
use telemetry::metrics::table;

use super::base::Base;

/// The file in the home with the time of the last scheduled backup, in seconds since 1970.
const LAST_BACKUP: &str = "run/last-backup";

/// Publishes the metrics of the whole cell, and serves discovery. Neither needs the store to respond.
pub(super) fn start(base: &Base, view: &CompleteView, operator: &Operator) {
    let surveyor = operator.clone();
    let view = view.clone();
    let directory = Arc::clone(&base.membership.directory);
    monitoring::cell::publish(&base.world, &base.metrics, move || {
        Box::pin(survey(surveyor.clone(), view.clone(), Arc::clone(&directory)))
    });

    let file = base.plan.home.path(LAST_BACKUP);
    base.metrics.read(&table::LAST_BACKUP, move || {
        let seconds = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<u64>().ok());
        Vec::from_iter(seconds.map(|seconds| (Vec::new(), seconds as f64)))
    });

    let (world, membership, operator) = (base.world.clone(), base.membership.clone(), operator.clone());
    let address = base.metrics_tls.address;
    base.metrics_tls.endpoint.serve_discovery(move || {
        let is_complete = membership.directory.complete_from().is_some_and(|from| from <= world.now());
        is_complete.then(|| {
            discovery::document(&membership.own, address, &membership.directory.all(), &operator.expected_processes())
        })
    });
}

async fn survey(operator: Operator, view: CompleteView, directory: Arc<Directory>) -> CellState {
    let survey = operator.survey().await;
    let nodes: Vec<Node> = view.peek(|reader| reader.all::<Node>().flatten().map(|(node, _)| node).collect());
    // One read for each node, so that a large cell does not delay updates of the view.
    let nodes = nodes.iter().filter(|node| !node.is_retired());
    let nodes = nodes.map(|node| view.peek(|reader| node_state(reader, &directory, node))).collect();
    CellState {
        problems: survey.problems,
        etcd_members: survey.etcd_members,
        certificates: survey.certificates,
        clock_skews: survey.clock_skews,
        images_lacking: survey.images_lacking,
        failing_operations: survey.failing_operations,
        servers: view.peek(|reader| reader.count(servers::Server::all())),
        nodes,
    }
}

fn node_state(reader: &Reader<'_>, directory: &Directory, node: &Node) -> NodeState {
    let provider = reader.get::<Provider>(&node.provider).ok().flatten();
    let inventories = provider.iter().flat_map(|(provider, _)| &provider.inventories);
    let amounts = inventories.map(|(class, inventory)| Amount {
        class: class.clone(),
        used: reader.counter(&used_key(node.provider, class)),
        capacity: inventory.capacity(),
    });
    NodeState {
        name: node.name.clone(),
        zone: node.zone.clone(),
        is_up: directory.get(Role::Agent, &node.name).is_some_and(|listing| listing.status == Status::Alive),
        is_disabled: node.disabled.is_some(),
        fails_self_check: node.health().self_check_failure.is_some(),
        servers: reader.count_by(servers::BY_NODE, &node.name),
        amounts: amounts.collect(),
    }
}
