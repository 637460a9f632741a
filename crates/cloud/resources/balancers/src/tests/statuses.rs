//! Statuses from generations and health, and the explanation of traffic.

use networks::reach::Traffic;

use super::*;

impl Cell {
    /// Confirms the newest generation, on a node.
    async fn confirm(&self, id: BalancerId) {
        let confirm = |balancer: &mut Balancer| {
            (balancer.applied_generation, balancer.node) = (balancer.generation, Some("n1".into()));
        };
        self.rewrite(id, confirm).await;
    }

    /// The statuses of the balancer, its first listener, its first pool and that pool's members by port.
    async fn statuses(&self, id: BalancerId, is_reachable: bool) -> Vec<Status> {
        let tree = self.tree(id).await;
        let (listener, pool) = (&tree.balancer.listeners[0], &tree.balancer.pools[0]);
        let mut members = tree.members(pool.id).to_vec();
        members.sort_by_key(|member| member.port);
        let read = self.read(|reader| {
            let of = Statuses::read(reader, &tree, is_reachable).unwrap();
            let members = members.iter().map(|member| of.member(pool, member));
            [of.balancer(), of.listener(listener), of.pool(pool)].into_iter().chain(members).collect::<Vec<_>>()
        });
        read.await
    }

    async fn provisioning(&self, id: BalancerId) -> String {
        self.statuses(id, true).await.iter().map(|it| it.provisioning.name()).collect::<Vec<_>>().join(" ")
    }

    async fn operating(&self, id: BalancerId, is_reachable: bool) -> String {
        self.statuses(id, is_reachable).await.iter().map(|it| it.operating.name()).collect::<Vec<_>>().join(" ")
    }

    /// Reports the members on these ports as failed. Returns whether that was written.
    async fn report(&self, id: BalancerId, epoch: u64, ports: &[u16]) -> bool {
        let tree = self.tree(id).await;
        let failed = tree.all_members().filter(|member| ports.contains(&member.port)).map(|member| member.id);
        let unknown = MemberId::random(&self.world);
        let report = Health { balancer: id, epoch, failed_members: failed.chain([unknown]).collect(), problem: None };
        self.commit(|reader, txn| health::record(reader, txn, report.clone()).unwrap()).await
    }
}

#[test]
fn only_changed_objects_are_pending_or_failed() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Tcp, 1).await;
        assert_eq!(cell.provisioning(id).await, ["PENDING_CREATE"; 4].join(" "));
        assert_eq!(cell.read(query::unplaced).await, [id]);
        cell.confirm(id).await;
        assert_eq!(cell.read(|reader| query::on_node(reader, "n1")).await, [id]);

        cell.send(Request::CreateMember(pool, new_member("192.0.2.1", 2))).await;
        let pending = "PENDING_UPDATE ACTIVE PENDING_UPDATE ACTIVE PENDING_CREATE";
        assert_eq!(cell.provisioning(id).await, pending);
        cell.rewrite(id, |balancer| balancer.failure = Some("no free address".into())).await;
        assert_eq!(cell.provisioning(id).await, "ERROR ACTIVE ERROR ACTIVE ERROR");
        assert_eq!(cell.read(query::failed).await, [id]);
        cell.send(Request::Failover(id)).await;
        assert_eq!(cell.provisioning(id).await, pending);
        cell.confirm(id).await;
        assert_eq!(cell.provisioning(id).await, ["ACTIVE"; 5].join(" "));
    });
}

#[test]
fn health_of_members_affects_pool_and_balancer() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Tcp, 2).await;
        assert_eq!(cell.operating(id, true).await, "OFFLINE OFFLINE OFFLINE NO_MONITOR NO_MONITOR");
        cell.send(Request::CreateMonitor(pool, new_monitor(MonitorType::Tcp))).await;
        cell.confirm(id).await;
        assert!(!cell.report(id, 0, &[]).await, "a healthy balancer needs no record");
        assert_eq!(cell.operating(id, true).await, ["ONLINE"; 5].join(" "));
        assert_eq!(cell.operating(id, false).await, "ERROR OFFLINE OFFLINE OFFLINE OFFLINE");

        assert!(cell.report(id, 0, &[1]).await && !cell.report(id, 0, &[1]).await);
        assert_eq!(cell.operating(id, true).await, "DEGRADED ONLINE DEGRADED ERROR ONLINE");
        assert!(cell.report(id, 0, &[1, 2]).await);
        assert_eq!(cell.operating(id, true).await, "ERROR ONLINE ERROR ERROR ERROR");

        cell.rewrite(id, |balancer| balancer.epoch = 1).await;
        assert!(!cell.report(id, 0, &[2]).await, "the former node is ignored");
        assert_eq!(cell.operating(id, true).await, ["ONLINE"; 5].join(" "));
        let update = BalancerUpdate { attributes: disabled(), ..BalancerUpdate::default() };
        let spec = cell.send(Request::UpdateBalancer(id, update)).await.tree.spec().unwrap();
        assert!(!spec.listeners[0].is_enabled && !spec.pools[0].is_enabled);
        assert_eq!(cell.operating(id, true).await, ["OFFLINE"; 5].join(" "));
    });
}

#[test]
fn explanation_names_the_obstacle() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, listener, pool) = cell.serving(ListenerProtocol::Tcp, 1).await;
        let allowed =
            ListenerUpdate { allowed_cidrs: Some(vec!["10.0.0.0/24".parse().unwrap()]), ..ListenerUpdate::default() };
        cell.send(Request::UpdateListener(listener, allowed)).await;
        cell.send(Request::CreateMonitor(pool, new_monitor(MonitorType::Tcp))).await;
        cell.confirm(id).await;
        let tree = cell.tree(id).await;
        let check = |source: &str, traffic: Traffic, is_served: bool, words: &str| {
            let found = cell
                .view
                .try_complete()
                .unwrap()
                .peek(|reader| reach::verdict(reader, &tree, source.parse().unwrap(), traffic));
            let verdict = found.unwrap().unwrap();
            assert!(verdict.is_served == is_served && verdict.reason.contains(words), "{words}: {verdict:?}");
        };
        check("10.0.0.9", Traffic::Tcp(80), true, "1 of its 1");
        check("10.0.0.9", Traffic::Udp(80), false, "no listener on UDP port 80");
        check("10.9.0.9", Traffic::Tcp(80), false, "allowed_cidrs");
        assert!(cell.report(id, 0, &[1]).await);
        assert_eq!(cell.operating(id, true).await, "ERROR ONLINE ERROR ERROR");
        check("10.0.0.9", Traffic::Tcp(80), false, "0 of its 1");
    });
}
