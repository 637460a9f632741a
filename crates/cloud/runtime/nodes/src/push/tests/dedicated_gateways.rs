//! Tests of routers whose servers are all on nodes without a bridge to the external network.

use config::{ChangeRequest, Document, Scope, Slot};
use networks::network::{self, NewNetwork};
use networks::router::{self, GatewayRequest, Interface, NewRouter};
use networks::{Provider, Subnet};
use proto::coordinator::v1::SessionRequest;

use super::differences::Cell;
use super::routers::{leave, pages};
use super::*;
use crate::enrol::enrol;

const PHYSNETS: &str = "outer:br-ex";

/// Nodes without bridges, and a router with a gateway. Only n0 has a server.
pub(super) async fn start_cell(nodes: usize, format: Format) -> Cell {
    let cell = Cell::start_empty(nodes, format).await;
    let slot = |key: &str| Slot { key: key.into(), scope: Scope::Cell };
    let request = ChangeRequest::Set(slot("network.physnets"), PHYSNETS.into());
    config::change(&cell.world, cell.cloud.view(), "me", &request).await.unwrap();
    let values = [("network.physnets", PHYSNETS), ("network.encryption", "off")]
        .map(|(key, text)| (slot(key), StoredValue { schema: 1, text: text.into() }));
    let revision = cell.settings.revision() + 1;
    cell.settings.take(Document { revision, format, values: values.into(), ..Document::default() });
    for node in 0..nodes {
        report_bridges(&cell, &format!("n{node}"), "").await;
    }
    cell.create(0..1).await;

    let subnet = cell.cloud.read(|reader| Ok(reader.all::<Subnet>().next().unwrap()?.0.id)).await.unwrap();
    let provider = Some(Provider { physical: "outer".into(), vlan: None });
    let new = NewNetwork { external: true, provider, ..NewNetwork::default() };
    let external = cell.cloud.decide(&cell.me, |plan| network::create(plan, new.clone())).await.unwrap().id;
    let gateway = Some(GatewayRequest::on(external));
    let new = NewRouter { gateway, ..NewRouter::default() };
    let id = cell.cloud.decide(&cell.me, |plan| router::create(plan, new.clone())).await.unwrap().id;
    cell.cloud.decide(&cell.me, |plan| router::add_interface(plan, id, Interface::Subnet(subnet))).await.unwrap();
    cell
}

pub(super) async fn report_bridges(cell: &Cell, node: &str, bridges: &str) {
    let request = SessionRequest {
        endpoint: format!("192.0.2.{}:5010", node.trim_start_matches('n')),
        facts: [("bridges".to_owned(), bridges.to_owned())].into(),
        ..SessionRequest::default()
    };
    enrol(&cell.world, cell.cloud.view(), &cell.settings, node, &request).await.unwrap();
}

/// The stored gateway node, once all changes are pushed.
async fn read_gateway_node(cell: &Cell) -> Option<String> {
    cell.requests().await;
    let (page, _) = pages(cell).await.pop()?;
    page.nodes.get(&page.gateway_node?).cloned()
}

#[test]
fn node_without_servers_becomes_the_gateway_node() {
    world_sim::run(async {
        let cell = start_cell(3, Format::V4).await;
        assert_eq!(read_gateway_node(&cell).await, None);
        report_bridges(&cell, "n1", "br-ex").await;
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n1"));
        assert_eq!(cell.list_dedicated_gateways(), ["n1"]);
        cell.connect_all_but(&["n1".to_owned()]);
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n1"), "no node can replace it");
        cell.connect_all_but(&[]);

        report_bridges(&cell, "n2", "br-ex").await;
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n1"));
        cell.connect_all_but(&["n1".to_owned()]);
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n2"));
        cell.connect_all_but(&[]);
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n2"));
        assert_eq!(cell.list_dedicated_gateways(), ["n2"], "n1 learns of the change that it has missed");

        leave(&cell, "n0").await;
        cell.requests().await;
        assert_eq!(pages(&cell).await, []);
        assert!(cell.list_dedicated_gateways().is_empty());
    });
}

#[test]
fn agent_restart_adds_no_dedicated_gateway() {
    world_sim::run(async {
        let cell = start_cell(3, Format::V4).await;
        report_bridges(&cell, "n0", "br-ex").await;
        report_bridges(&cell, "n1", "br-ex").await;
        assert_eq!(read_gateway_node(&cell).await.as_deref(), Some("n0"));
        cell.connect_all_but(&["n0".to_owned()]);
        cell.requests().await;
        assert!(cell.list_dedicated_gateways().is_empty());
    });
}
