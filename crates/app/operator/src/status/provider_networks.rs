//! Ports on provider networks that do not reach the site.

use networks::keys::PortTerm;
use networks::{NetError, Port, plan, trunk};
use nodes::uplinks::{DisconnectedNetwork, find_disconnected_networks};
use servers::Server;
use servers::recovery::impact::DESCRIBED_MAX;
use store::Reader;
use telemetry::problems::{Fix, Impact, ProblemKind};

/// The enabled ports whose node lacks their physical network.
pub(super) fn find_disconnected_ports(reader: &Reader<'_>) -> Result<Vec<Impact>, NetError> {
    let mut impacts = Vec::new();
    for DisconnectedNetwork { network, nodes } in find_disconnected_networks(reader)? {
        let physical = network.provider.as_ref().map(|provider| provider.physical.as_str()).unwrap_or_default();
        for (port, _) in plan::ports(reader, PortTerm::Network(network.id))? {
            let is_expected = port.admin_state_up && network.admin_state_up && !port.is_direct;
            let node = trunk::node_of(reader, &port)?.filter(|_| is_expected);
            let Some((node, error)) = node.and_then(|node| nodes.get_key_value(&node)) else { continue };
            if impacts.len() == DESCRIBED_MAX {
                return Ok(impacts);
            }
            let device = describe_device(reader, &port)?;
            impacts.push(Impact {
                kind: ProblemKind::PortDown,
                resource: "port",
                id: port.id.to_string(),
                name: if port.standard.name.is_empty() { port.mac.to_string() } else { port.standard.name },
                project: port.standard.project.to_string(),
                since: None,
                cause: format!("{device} is disconnected from the network {:?}: {node} {error}", network.standard.name),
                fix: Fix::RestoreBridge { physnet: &physical }.to_string(),
            });
        }
    }
    Ok(impacts)
}

fn describe_device(reader: &Reader<'_>, port: &Port) -> Result<String, NetError> {
    if let Some((balancer, _)) = port.balancer() {
        return Ok(format!("its load balancer {balancer}"));
    }
    let parent = trunk::parent_of(reader, port)?;
    let id = parent.as_deref().unwrap_or(port).server();
    let server = id.map(|id| reader.shared::<Server>(&id.into())).transpose()?.flatten();
    Ok(server.map_or_else(|| "it".to_owned(), |(server, _)| format!("its server {:?} ({})", server.name, server.id)))
}
