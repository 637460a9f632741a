//! Tests of wrong clocks, and of the return after a long absence.

use store::Record;
use store_format::Mark;
use world::clock_guard::ClockGuard;

use super::*;
use crate::ApprovalRequest;
use crate::renewal::{Rejoin, Selection};

impl Cell {
    fn set_day(&self, day: u64) {
        self.clock.1.store(day * 86_400, Ordering::Relaxed);
    }

    async fn finish_upgrade(&self) {
        let marked = self.view.decide(|_, txn| {
            txn.create(Mark::KEY, Mark::of_new_cell(store::Generation::FIRST, self.world.wall()).encode());
            Ok::<_, Error>(())
        });
        marked.await.unwrap();
    }

    /// Joins a node, and returns the request that it would make with its certificate.
    async fn add_node(&self, name: &str, key: u8) -> Rejoin {
        self.join(self.token(Role::Agent, None).await, Role::Agent, name, key).await.unwrap();
        let renewal = self.renewal(name, key);
        let request = ApprovalRequest {
            address: "192.0.2.1".into(),
            certificate_expires: renewal.certificate.expires,
            missed_rotation: false,
            approved: None,
        };
        Rejoin { renewal, request, is_connected: false }
    }

    async fn rejoin(&self, node: &Rejoin) -> Result<(), Refusal> {
        let mut rejoin = node.clone();
        rejoin.renewal.certificate.expires = self.certificate().expires;
        self.registry.rejoin(&rejoin).await.map_err(why)
    }

    async fn assert_waits(&self, node: &Rejoin) {
        assert_eq!(self.rejoin(node).await, Err(Refusal::NotApproved(node.renewal.member.clone())));
    }

    async fn approve_all(&self) -> usize {
        self.registry.approve(&Selection::All).await.unwrap().len()
    }
}

#[test]
fn one_approval_admits_all_waiting_nodes_once() {
    world_sim::run(async {
        let cell = cell().await;
        cell.finish_upgrade().await;
        let mut nodes = Vec::new();
        for key in 0..120 {
            nodes.push(cell.add_node(&format!("n{key}"), key).await);
        }
        let still_off = cell.add_node("off", 200).await;
        cell.set_day(365);
        for node in &nodes {
            cell.assert_waits(node).await;
        }
        let revision = cell.view.revision();
        cell.assert_waits(&nodes[0]).await;
        let refused = cell.registry.approve(&Selection::Named(vec!["n0".into(), "off".into()])).await;
        assert_eq!(refused.map_err(why), Err(Refusal::NotWaiting("agent/off".into())));
        assert_eq!(cell.view.revision(), revision);

        assert_eq!(cell.approve_all().await, 120);
        for node in &nodes[1..] {
            assert_eq!(cell.rejoin(node).await, Ok(()));
        }
        assert_eq!(cell.rejoin(&nodes[1]).await, Ok(()), "the response was lost");
        cell.assert_waits(&still_off).await;
        // An unused approval lapses, and a used one does not cover the next absence.
        cell.set_day(367);
        cell.assert_waits(&nodes[0]).await;
        cell.set_day(730);
        cell.assert_waits(&nodes[1]).await;
    });
}

#[test]
fn removed_or_replaced_node_never_returns() {
    world_sim::run(async {
        let cell = cell().await;
        cell.finish_upgrade().await;
        let node = cell.add_node("n1", 1).await;
        cell.set_day(365);
        cell.assert_waits(&node).await;
        assert_eq!(cell.approve_all().await, 1);
        cell.remove("n1", &[], false).await.unwrap();
        assert_eq!(cell.rejoin(&node).await, Err(Refusal::NoMember("agent/n1".into())));
        cell.add_node("n1", 2).await;
        for day in [365, 0] {
            cell.set_day(day);
            assert_eq!(cell.rejoin(&node).await, Err(Refusal::OtherKey("agent/n1".into())));
        }
    });
}

#[test]
fn wrong_clock_needs_no_approval_and_leaves_no_request() {
    world_sim::run(async {
        let cell = cell().await;
        cell.finish_upgrade().await;
        let starting = cell.add_node("n1", 1).await;
        let running = Rejoin { is_connected: true, ..cell.add_node("n2", 2).await };
        cell.set_day(365);
        cell.assert_waits(&starting).await;
        assert_eq!(cell.rejoin(&running).await, Ok(()));
        let postdated = cell.add_node("n3", 3).await;
        cell.set_day(0);
        assert_eq!(cell.rejoin(&postdated).await, Ok(()));
        assert_eq!(cell.approve_all().await, 0);
    });
}

#[test]
fn jump_neither_revives_prolongs_nor_deletes_a_token() {
    world_sim::run(async {
        let mut cell = cell().await;
        let expired = cell.token(Role::Agent, None).await;
        cell.set_day(1);
        let guard = ClockGuard::new(&cell.world);
        cell.registry = MemberRegistry::new(&guard.world(), &cell.view);
        let valid = cell.token(Role::Agent, None).await;
        cell.set_day(0);
        assert!(matches!(cell.join(expired, Role::Agent, "n1", 1).await, Err(Refusal::Expired { .. })));
        cell.set_day(365);
        let postdated = cell.token(Role::Agent, None).await;
        cell.set_day(1);
        assert_eq!(cell.join(postdated, Role::Agent, "n1", 1).await, Err(Refusal::Postdated));
        assert_eq!(cell.join(valid, Role::Agent, "n1", 1).await, Ok(()));
    });
}
