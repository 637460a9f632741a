//! Explains the placement of a load balancer, and lists the nodes that prevent the release of its ports.

use balancer_workflows::StaleInstance;
use balancers::{Balancer, BalancerError, BalancerId, health};
use networks::Port;
use proto::operator::v1 as wire;
use store::Reader;
use tonic::Status;

use crate::lookup::{balancer, missing};

/// Explains the load balancer with this id or name. A deleted one is known by its id while it has ports.
pub(crate) fn explain(reader: &Reader<'_>, name_or_id: &str) -> Result<wire::ExplainBalancerResponse, Status> {
    let unknown = || missing("load balancer", name_or_id);
    let found = balancer(reader, name_or_id)?;
    let id = found.as_ref().map(|found| found.id).or_else(|| name_or_id.parse().ok()).ok_or_else(unknown)?;
    let described = describe(reader, id, found).map_err(|error| Status::failed_precondition(error.to_string()))?;
    described.ok_or_else(unknown)
}

fn describe(
    reader: &Reader<'_>,
    id: BalancerId,
    found: Option<Balancer>,
) -> Result<Option<wire::ExplainBalancerResponse>, BalancerError> {
    let ports: Vec<Port> = networks::balancer::ports_of(reader, id)?.into_iter().map(|(port, _)| port).collect();
    let operation = coordinator::record::running(reader, &id.to_string());
    let common = wire::ExplainBalancerResponse {
        id: id.to_string(),
        ports: ports.iter().map(port_to_wire).collect(),
        operation: operation.map(|(operation, _)| operation.kind).unwrap_or_default(),
        stale_nodes: StaleInstance::of(reader, id)?.into_iter().map(|(stale, _)| stale.node).collect(),
        ..wire::ExplainBalancerResponse::default()
    };
    let Some(found) = found else {
        let project = ports.first().map(|port| port.standard.project.to_string());
        return Ok(project.map(|project| wire::ExplainBalancerResponse {
            status: "DELETED".into(),
            project,
            ..common
        }));
    };
    let problem = health::of(reader, &found)?.and_then(|health| health.problem);
    Ok(Some(wire::ExplainBalancerResponse {
        status: found.provisioning_status().to_string(),
        project: found.project.to_string(),
        name: found.common.name,
        node: found.node.unwrap_or_default(),
        fault: found.failure.or(problem).unwrap_or_default(),
        ..common
    }))
}

fn port_to_wire(port: &Port) -> wire::ServerPort {
    let addresses = port.fixed_ips.iter().map(|fixed| fixed.address.to_string()).collect();
    wire::ServerPort { id: port.id.to_string(), mac: port.mac.to_string(), addresses }
}
