//! Requests that need more than one transaction: servers with many NICs, and bulk requests.

use store::port::LIMITS;

use super::*;

/// The per-transaction operation limit of server workflows.
const MAX_OPERATIONS: usize = 70;

#[tokio::test]
async fn many_ports_are_created_and_released_in_batches() {
    let cell = cell().await;
    let me = requester("p1");
    // The maximum addresses per port, plus groups.
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    for number in 1..port::FIXED_IPS_MAX {
        cell.subnet(&me, network, &format!("fd00:{number}::/64")).await;
    }
    let mut groups = Vec::new();
    for number in 0..9 {
        let created = cell.cloud.decide(&me, |plan| group::create(plan, format!("g{number}"), String::new(), None));
        groups.push(created.await.unwrap().id);
    }
    let mut requests = vec![PortRequest::Network { network, fixed_ip: None }; 20];
    for at in [0, 7, 19] {
        requests[at] = PortRequest::Port(cell.port(&me, network).await.unwrap().id);
    }
    let before = cell.left().await;
    let server = GuestId::random(&cell.world);
    let needs = ServerNeeds {
        groups: &groups,
        host_name: "web",
        node: Some(NODE),
        zone: "nova",
        ..ServerNeeds::minimal(server, &requests)
    };
    let current = async || cell.cloud.read(|reader| ports_of(reader, server)).await.unwrap();
    let mut parts = 0;
    while current().await.len() < requests.len() {
        let part = cell.cloud.decide(&me, |plan| {
            let created = server_ports(plan, &needs, MAX_OPERATIONS)?;
            assert!(plan.txn.operations() <= MAX_OPERATIONS, "{} operations", plan.txn.operations());
            Ok(created.len())
        });
        assert!(part.await.unwrap() > 0);
        parts += 1;
    }
    assert!(parts > 1);
    let nics: Vec<u32> = current().await.iter().map(|(port, _)| port.nic()).collect();
    assert_eq!(nics, (0..20).collect::<Vec<_>>(), "each NIC once, in order");

    let (mut removed, mut left) = (0, requests.len());
    while left > 0 {
        let released = cell.cloud.read(|reader| release_ports(reader, server, MAX_OPERATIONS)).await.unwrap();
        assert!(released.txn.operations() <= MAX_OPERATIONS && released.left < left);
        (removed, left) = (removed + released.removed, released.left);
        cell.cloud.view().store().commit(released.txn).await.unwrap();
        assert_eq!(current().await.len(), left);
    }
    assert_eq!((removed, cell.left().await), (17, before));
}

#[tokio::test]
async fn bulk_too_large_for_one_transaction_says_how_many_fit() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let create = async |count: usize| {
        let all = vec![port::NewPort::on(network); count];
        cell.cloud.decide(&me, |plan| plan.each(&all, |plan, new| port::create(plan, new.clone()))).await
    };
    assert_eq!(create(12).await.unwrap().len(), 12);
    let refused = create(LIMITS.operations).await.unwrap_err().to_string();
    let fit: usize = refused.split_whitespace().find_map(|word| word.parse().ok().filter(|n| *n < 100)).unwrap();
    assert_eq!(create(fit).await.unwrap().len(), fit, "{refused}");
    assert!(create(fit + 1).await.is_err());
}
