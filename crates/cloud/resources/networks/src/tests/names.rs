//! Host names of server ports.

use super::*;

#[tokio::test]
async fn port_has_its_servers_name_while_it_has_the_server() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let (own, free) = (cell.port(&me, network).await.unwrap(), cell.port(&me, network).await.unwrap());
    let named = port::DhcpChange { host_name: Some("db".into()), ..port::DhcpChange::default() };
    let named = port::Change { dhcp: named, ..port::Change::default() };
    cell.cloud.decide(&me, |plan| port::update(plan, own.id, named.clone())).await.unwrap();
    let requests =
        [PortRequest::Port(own.id), PortRequest::Port(free.id), PortRequest::Network { network, fixed_ip: None }];
    let server = GuestId::random(&cell.world);
    let needs =
        ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
    cell.cloud
        .decide(&me, |plan| {
            let claimed = claim_ports(plan.reader, &me.project, 1)?;
            plan.txn.merge(claimed);
            server_ports(plan, &needs, usize::MAX)
        })
        .await
        .unwrap();
    let names = async || {
        let ports = cell.cloud.read(|reader| ports_of(reader, server)).await.unwrap();
        ports.into_iter().map(|(port, _)| port.dhcp.host_name).collect::<Vec<_>>()
    };
    assert_eq!(names().await, ["db", "web", "web"]);
    let commit = async |txn: Txn| cell.cloud.view().store().commit(txn).await.unwrap();
    let now = cell.world.wall();
    commit(cell.cloud.read(|reader| rename_ports(reader, server, ["web", "shop"], now)).await.unwrap()).await;
    assert_eq!(names().await, ["db", "shop", "shop"]);
    let (described, port) = cell.described(free.id).await;
    assert_eq!(
        (described.domain.as_str(), port.host_name.as_str(), port.project.as_str()),
        ("openstacklocal", "shop", "p1")
    );
    commit(cell.cloud.read(|reader| Ok(release_ports(reader, server, usize::MAX)?.txn)).await.unwrap()).await;
    let left = [own.id, free.id]
        .map(|id| cell.cloud.read(move |reader| Ok(reader.get::<Port>(&id)?.unwrap().0.dhcp.host_name)));
    let [own, free] = left;
    assert_eq!((own.await.unwrap().as_str(), free.await.unwrap().as_str()), ("db", ""));
}
