//! Plans for small cells whose hosts have only memory. All servers leave the host `n0`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Demand, GroupRule, Plan};
use crate::{ClassInventory, GroupPolicy, Hosts, Node, Provider, Request, decide, mix};

const MEMORY: &str = "MEMORY_MB";
const SIZE: u64 = 100;

/// The full host `n0`, and hosts from `n1` on with this much memory free.
fn plan_with(free: &[u64], spare: Option<u8>) -> Plan {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for (number, free) in (0..).zip([0].iter().chain(free)) {
            let provider = [number; 16];
            let node = Node { provider, is_spare: spare == Some(number), ..Node::default() };
            let inventories = vec![(MEMORY.to_owned(), ClassInventory::plain(SIZE))];
            changes.node(&format!("n{number}"), Some(node));
            changes.provider(provider, Some(Provider { inventories, ..Provider::default() }));
            changes.used(provider, MEMORY, SIZE - free);
        }
    });
    Plan::new(hosts)
}

fn demands(plan: &Plan, sizes: &[u64]) -> Vec<Demand> {
    let demand = |(number, size): (u8, &u64)| Demand {
        id: [number; 16],
        source: plan.hosts().find("n0").unwrap(),
        request: Request { resources: [(MEMORY.to_owned(), *size)].into(), may_use_spare: true, ..Request::default() },
        policy: Arc::default(),
        has_priority: false,
        group: None,
        apart_from: Vec::new(),
        beside: Vec::new(),
        obstacles: Vec::new(),
    };
    (0..).zip(sizes).map(demand).collect()
}

fn assign(mut plan: Plan, sizes: &[u64], adjust: impl FnOnce(&mut [Demand])) -> Vec<String> {
    let mut demands = demands(&plan, sizes);
    adjust(&mut demands);
    let demands: Vec<_> = demands.into_iter().map(Arc::new).collect();
    plan.assign(&demands).into_iter().map(|to| to.map_or("-".to_owned(), |to| to.host.to_string())).collect()
}

#[test]
fn small_server_leaves_the_only_large_gap() {
    assert_eq!(assign(plan_with(&[9, 4], None), &[2, 8], |_| {}), ["n2", "n1"]);
}

/// The most servers that fit, by trying every assignment.
fn count_optimum(free: &mut [u64], sizes: &[u64]) -> usize {
    let Some((size, rest)) = sizes.split_first() else { return 0 };
    let mut most = count_optimum(free, rest);
    for host in 0..free.len() {
        if free[host] >= *size {
            free[host] -= size;
            most = most.max(1 + count_optimum(free, rest));
            free[host] += size;
        }
    }
    most
}

#[test]
fn small_plans_equal_an_exhaustive_search() {
    for seed in 0..100 {
        let mut free: Vec<u64> = (0..3).map(|at| 6 + mix(seed * 16 + at) % 9).collect();
        let sizes: Vec<u64> = (3..10).map(|at| 2 + mix(seed * 16 + at) % 6).collect();
        let hosts = assign(plan_with(&free, None), &sizes, |_| {});
        let placed = hosts.iter().filter(|host| *host != "-").count();
        assert_eq!(placed, count_optimum(&mut free, &sizes), "{sizes:?} into {free:?}");
    }
}

#[test]
fn priority_outweighs_several_other_servers() {
    assert_eq!(assign(plan_with(&[8], None), &[4, 4, 8], |_| {}), ["n1", "n1", "-"]);
    assert_eq!(assign(plan_with(&[8], None), &[4, 4, 8], |all| all[2].has_priority = true), ["-", "-", "n1"]);
}

#[test]
fn anti_affinity_counts_present_and_planned_members() {
    let members = [("n0".to_owned(), 2), ("n1".to_owned(), 1)].into();
    let group = Arc::new(GroupRule { policy: GroupPolicy::AntiAffinity, max_per_host: 2, members });
    let join = |all: &mut [Demand]| all.iter_mut().for_each(|it| it.group = Some(Arc::clone(&group)));
    assert_eq!(assign(plan_with(&[90, 9], None), &[1, 1], join), ["n1", "n2"]);
}

#[test]
fn hints_follow_the_planned_hosts() {
    let hosts = assign(plan_with(&[90, 9], None), &[2, 3, 20], |all| {
        all[1].apart_from = vec![all[0].id];
        all[2].beside = vec![all[0].id];
        all[2].request.same_host = Some(vec!["n0".to_owned()]);
    });
    assert_eq!(hosts, ["n1", "n2", "n1"]);
}

#[test]
fn hint_of_another_server_strands_none() {
    assert_eq!(assign(plan_with(&[9], None), &[2, 3], |all| all[1].apart_from = vec![all[0].id]), ["n1", "n1"]);
}

#[test]
fn spare_is_used_last_and_never_for_new_servers() {
    let plan = plan_with(&[5, SIZE], Some(2));
    let new = demands(&plan, &[6]).remove(0);
    let request = Request { may_use_spare: false, limit: 1, ..new.request };
    assert_eq!(decide(plan.hosts(), &new.policy, &request).choices, []);
    assert_eq!(assign(plan, &[5, 6], |_| {}), ["n1", "n2"]);
}

#[test]
fn relieving_ends_when_the_hosts_are_even() {
    let mut plan = plan_with(&[SIZE], None);
    let mut left: Vec<_> = demands(&plan, &[20; 5]).into_iter().map(Arc::new).collect();
    assert_eq!(plan.find_overloaded(&BTreeSet::new()), plan.hosts().find("n0"));
    while let Some((at, _)) = plan.relieve(&left) {
        left.remove(at);
    }
    assert_eq!(left.len(), 3);
}
