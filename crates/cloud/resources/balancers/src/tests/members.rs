//! Members: batch updates, addresses, subnets and sizes.

use super::*;

#[test]
fn batch_update_retains_unchanged_members() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Tcp, 3).await;
        let on_port = |tree: &BalancerTree, port: u16| tree.members(pool).iter().find(|it| it.port == port).cloned();
        let before = cell.tree(id).await;

        let mut heavier = new_member("192.0.2.1", 2);
        heavier.settings.weight = Some(Some(7));
        let members = vec![new_member("192.0.2.1", 1), heavier, new_member("2001:db8::1", 4)];
        let after = cell.send(Request::SetMembers { pool, members, additive_only: false }).await.tree;
        assert_eq!(on_port(&after, 1), on_port(&before, 1));
        let (old, new) = (on_port(&before, 2).unwrap(), on_port(&after, 2).unwrap());
        assert_eq!((new.id, new.weight, new.common.generation), (old.id, 7, 2));
        assert!(on_port(&after, 3).is_none() && on_port(&after, 4).is_some());

        let members = vec![new_member("192.0.2.1", 2), new_member("192.0.2.1", 5)];
        let added = cell.send(Request::SetMembers { pool, members, additive_only: true }).await.tree;
        assert_eq!((added.members(pool).len(), on_port(&added, 2).unwrap().weight), (4, 1));
        let twice = vec![new_member("192.0.2.1", 1); 2];
        assert_invalid(&cell.refusal(Request::SetMembers { pool, members: twice, additive_only: true }).await, "twice");

        cell.send(Request::SetMembers { pool, members: Vec::new(), additive_only: false }).await;
        assert_eq!(cell.read(|reader| reader.count(PoolMembers::all())).await, 0);
        assert_eq!(cell.usage().await, [1, 1, 1, 0, 0, 0, 0]);
    });
}

#[test]
fn pool_counts_once_per_set_of_member_timeouts() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Tcp, 1000).await;
        let create = |port: u16, timeout: u32| {
            let mut listener = new_listener(ListenerProtocol::Tcp, port);
            listener.settings.default_pool = Some(Some(PoolRef::Id(pool)));
            listener.settings.timeout_member_data = Some(Some(timeout));
            Request::CreateListener(id, listener)
        };
        for port in 1..=9 {
            cell.send(create(port, u32::from(port))).await;
        }
        let refused = cell.refusal(create(10, 10)).await;
        assert!(matches!(refused, BalancerError::Limit(_)), "{refused:?}");
        cell.send(create(10, 9)).await;
    });
}

#[test]
fn special_and_duplicate_addresses_are_refused() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Udp, 1).await;
        let vip = cell.tree(id).await.balancer.vip.address.to_string();
        for address in ["169.254.169.254", "127.0.0.1", "::1", "0.0.0.0", "224.0.0.1", "2001:db8::1", vip.as_str()] {
            assert_invalid(&cell.refusal(Request::CreateMember(pool, new_member(address, 53))).await, address);
        }
        let mut checked = new_member("192.0.2.2", 53);
        checked.settings.monitor_address = Some(Some("169.254.169.254".parse().unwrap()));
        assert_invalid(&cell.refusal(Request::CreateMember(pool, checked)).await, "169.254.169.254");
        let duplicate = cell.refusal(Request::CreateMember(pool, new_member("192.0.2.1", 1))).await;
        assert!(matches!(duplicate, BalancerError::Conflict(_)), "{duplicate:?}");
    });
}

#[test]
fn subnet_must_be_usable_and_must_not_overlap() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, _, pool) = cell.serving(ListenerProtocol::Tcp, 0).await;
        let create = |subnet: SubnetId, port: u16| {
            Request::CreateMember(pool, NewMember { subnet: Some(subnet), ..new_member("10.1.0.5", port) })
        };
        assert!(cell.send(create(cell.subnet, 1)).await.tree.required_subnets().is_empty());

        let (own, foreign) = (cell.add_network("blue").await, cell.add_network("red").await);
        let hidden = cell.add_subnet("red", foreign, "10.2.0.0/24").await;
        let refused = cell.refusal(create(hidden, 2)).await;
        assert!(matches!(refused, BalancerError::Network(networks::NetError::NotFound { .. })), "{refused:?}");
        let overlapping = cell.add_subnet("blue", own, "10.0.0.0/16").await;
        assert_invalid(&cell.refusal(create(overlapping, 2)).await, "overlap");

        let backend = cell.add_subnet("blue", own, "10.1.0.0/24").await;
        let created = cell.send(create(backend, 2)).await;
        assert_eq!(created.tree.required_subnets(), BTreeMap::from([(own, [backend].into())]));
        let deleted = cell.send(Request::DeleteMember(pool, MemberId::from_uuid(created.object))).await;
        assert!(deleted.tree.required_subnets().is_empty());
    });
}

#[test]
fn administrator_cannot_add_a_subnet_of_another_project() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, _, pool) = cell.serving(ListenerProtocol::Tcp, 0).await;
        let subnet = cell.add_subnet("red", cell.add_network("red").await, "10.2.0.0/24").await;
        let request = Request::CreateMember(pool, NewMember { subnet: Some(subnet), ..new_member("10.2.0.5", 80) });
        let (admin, picks) = (Requester { admin: true, ..requester("red") }, Picks::default());
        let decided = cell.read(|reader| {
            decide(&mut Plan::new(reader, &cell.world, &picks, &admin), &cell.world, &request, &Contents::new())
        });
        let refused = decided.await.unwrap_err();
        let BalancerError::Network(networks::NetError::Invalid(text)) = &refused else { panic!("{refused:?}") };
        assert!(text.contains("not shared with the project blue"), "{text}");
    });
}

#[test]
fn chosen_vip_is_not_the_address_of_a_nested_member() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let members = (2..=253).map(|last| new_member(&format!("10.0.0.{last}"), 80)).collect();
        let listener = listener_with(ListenerProtocol::Tcp, 80, NewPool { members, ..new_pool(PoolProtocol::Tcp, 0) });
        let created = cell.send(Request::CreateBalancer(cell.new_balancer(vec![listener]))).await;
        assert_eq!(created.tree.balancer.vip.address.to_string(), "10.0.0.254");
    });
}

#[test]
fn one_pool_holds_all_members_but_no_large_tags() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, _, pool) = cell.serving(ListenerProtocol::Tcp, 2000).await;
        let mut members = new_pool(PoolProtocol::Tcp, 1000).members;
        for member in &mut members {
            member.settings.attributes.tags = Some(vec!["t".repeat(255)]);
        }
        let refused = cell.refusal(Request::SetMembers { pool, members, additive_only: false }).await;
        assert!(matches!(&refused, BalancerError::Limit(text) if text.contains("bytes")), "{refused:?}");
    });
}

#[test]
fn id_of_an_idempotency_key_is_used_once() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let ((id, _, pool), key) = (cell.serving(ListenerProtocol::Tcp, 0).await, Uuid::from_u128(7));
        let member = |port: u16| {
            let mut new = new_member("192.0.2.1", port);
            new.settings.attributes.id = Some(key);
            Request::CreateMember(pool, new)
        };
        let listener = |port: u16| {
            let mut new = new_listener(ListenerProtocol::Tcp, port);
            new.settings.attributes.id = Some(key);
            Request::CreateListener(id, new)
        };
        for (first, second) in [(listener(1), listener(2)), (member(1), member(2))] {
            assert_eq!(cell.send(first).await.object, key);
            assert!(matches!(cell.refusal(second).await, BalancerError::Conflict(_)));
        }
    });
}
