//! Address groups and stateless groups: what nodes receive, races, and the reachability oracle.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::*;
use crate::address_group::NewAddressGroup;
use crate::group::{NewGroup, NewRule};
use crate::policy::{NewPolicy, Object, Target};
use crate::reach::{End, Obstacle, Reach, Traffic};

fn ranges(texts: &[&str]) -> Vec<IpNet> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// A rule for all IPv4 ingress from `remote`.
fn ingress(group: GroupId, remote: Remote) -> NewRule {
    let (direction, description) = (RuleDirection::Ingress, String::new());
    NewRule { group, direction, ipv6: false, protocol: None, port_min: None, port_max: None, remote, description }
}

impl Cell {
    async fn new_address_group(&self, owner: &Requester, addresses: &[&str]) -> AddressGroupId {
        let new = NewAddressGroup { addresses: ranges(addresses), ..NewAddressGroup::default() };
        self.cloud.decide(owner, |plan| address_group::create(plan, new.clone())).await.unwrap().id
    }

    async fn new_security_group(&self, owner: &Requester, is_stateless: bool) -> GroupId {
        let new = NewGroup { is_stateless, ..NewGroup::default() };
        self.cloud.decide(owner, |plan| group::create_from(plan, new.clone())).await.unwrap().id
    }

    async fn new_rule(&self, owner: &Requester, new: NewRule) {
        self.cloud.decide(owner, |plan| group::add_rules(plan, std::slice::from_ref(&new))).await.unwrap();
    }

    async fn set_only_group(&self, owner: &Requester, port: PortId, group: GroupId) -> Port {
        let change = port::Change { groups: Some(vec![group]), ..port::Change::default() };
        self.cloud.decide(owner, |plan| port::update(plan, port, change.clone())).await.unwrap()
    }

    /// Commits one of two transactions that were planned on the same state, and expects a conflict of the other.
    async fn assert_exclusive(&self, both: [Txn; 2], is_reversed: bool) {
        let [one, other] = both;
        let (first, second) = if is_reversed { (other, one) } else { (one, other) };
        let store = self.cloud.view().store();
        store.commit(first).await.unwrap();
        let refused = store.commit(second).await;
        assert!(matches!(refused, Err(CommitError::Conflict { .. })), "reversed: {is_reversed}, {refused:?}");
    }
}

#[tokio::test]
async fn address_changes_reach_only_nodes_with_a_rule() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let (_, port) = cell.server(&me, network, "a").await;
    cell.server(&me, network, "b").await;
    let group = cell.new_security_group(&me, false).await;
    cell.set_only_group(&me, port.id, group).await;
    let id = cell.new_address_group(&me, &["192.0.2.7/24", "fd00::/64"]).await;
    let (topic, mut follower) = (Topic::Group(id.on_nodes()), cell.follower().await);
    assert_eq!(follower.tracker.members(id.on_nodes()), ranges(&["192.0.2.0/24", "fd00::/64"]));

    cell.new_rule(&me, ingress(group, Remote::AddressGroup(id))).await;
    let changes = follower.next().await;
    assert!(changes.nodes.len() == 1 && changes.nodes["a"].complete.contains(&topic), "{changes:?}");
    let (_, described) = cell.described(port.id).await;
    assert!(described.rules.iter().any(|rule| rule.remote == node_spec::Remote::Group(id.on_nodes())));

    let known = follower.tracker.revision();
    let (added, removed) = (ranges(&["198.51.100.9/32"]), ranges(&["fd00::/64"]));
    cell.cloud.decide(&me, |plan| address_group::add_addresses(plan, id, &added)).await.unwrap();
    cell.cloud.decide(&me, |plan| address_group::remove_addresses(plan, id, &removed)).await.unwrap();
    let changes = follower.next().await;
    assert!(changes.nodes.is_empty(), "no port is described again: {changes:?}");
    assert_eq!(changes.topics[&topic].urgency, Urgency::Prompt);
    let subscribers: BTreeSet<&str> = follower.tracker.subscribers(topic).map(|node| &**node).collect();
    assert_eq!(subscribers, BTreeSet::from(["a"]));
    let update = follower.tracker.member_update(id.on_nodes(), follower.tracker.base(topic, known));
    let sent = [update.added, update.removed]
        .map(|set| node_spec::MemberSet::try_from(&set.unwrap()).unwrap().iter().collect::<Vec<_>>());
    assert_eq!(sent, [added, removed]);

    cell.cloud.decide(&me, |plan| address_group::update(plan, id, Some("new".into()), None)).await.unwrap();
    assert!(follower.next().await.is_empty());
}

#[tokio::test]
async fn removal_is_prompt_only_if_a_guest_could_pass_as_the_member() {
    let (cell, me) = (cell().await, requester("p1"));
    let (network, unrelated) = (cell.network(&me, "n").await.id, cell.network(&me, "m").await.id);
    cell.subnet(&me, network, "10.1.0.0/24").await;
    cell.subnet(&me, unrelated, "10.1.0.0/24").await;
    let other_group = cell.new_security_group(&me, false).await;
    let mut follower = cell.follower().await;
    let create = async |network: NetworkId, groups: Option<Vec<GroupId>>| {
        let fixed_ip = Some("10.1.0.77".parse().unwrap());
        let (server, requests) = (GuestId::random(&cell.world), [PortRequest::Network { network, fixed_ip }]);
        let groups = groups.unwrap_or_default();
        let needs = ServerNeeds { node: Some("a"), groups: &groups, ..ServerNeeds::minimal(server, &requests) };
        let mut ports = cell.cloud.decide(&me, |plan| server_ports(plan, &needs, usize::MAX)).await.unwrap();
        ports.remove(0)
    };
    let delete = async |port: &Port| {
        let server = port.server().unwrap();
        let released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
        cell.cloud.view().store().commit(released.txn).await.unwrap();
    };
    let member = create(network, None).await;
    let topic = Topic::Group(member.groups[0]);

    delete(&member).await;
    let successor = create(network, None).await;
    delete(&successor).await;
    create(unrelated, Some(vec![other_group])).await;
    assert_eq!(follower.next().await.topics[&topic].urgency, Urgency::Batched, "a member, and another network");

    let outsider = create(network, Some(vec![other_group])).await;
    assert_eq!(follower.next().await.topics[&topic].urgency, Urgency::Prompt);

    delete(&outsider).await;
    follower.next().await;
    follower.tracker.forget_changes(follower.tracker.revision());
    let member = create(network, None).await;
    assert!(!follower.next().await.topics.contains_key(&Topic::Group(other_group)), "all nodes have that removal");

    let pair = AllowedPair { address: "10.1.0.0/24".parse().unwrap(), mac: None, with_length: true };
    let change = port::Change { allowed_pairs: Some(vec![pair]), ..port::Change::default() };
    cell.cloud.decide(&me, |plan| port::update(plan, member.id, change.clone())).await.unwrap();
    follower.next().await;
    delete(&member).await;
    assert_eq!(follower.next().await.topics[&topic].urgency, Urgency::Prompt, "its range includes other guests");
}

#[tokio::test]
async fn new_rule_conflicts_with_deletion_and_unsharing() {
    let (cell, me, other) = (cell().await, requester("p1"), requester("p2"));
    let (mine, theirs) = (cell.new_security_group(&me, false).await, cell.new_security_group(&other, false).await);
    for is_reversed in [false, true] {
        for (user, group, is_deleted) in [(&me, mine, true), (&other, theirs, true), (&other, theirs, false)] {
            let id = cell.new_address_group(&me, &[]).await;
            let (object, target) = (Object::AddressGroup(id), Target::Project(other.project.clone()));
            let new = NewPolicy { project: None, object, target };
            let shared = cell.cloud.decide(&me, |plan| policy::create(plan, new.clone())).await.unwrap();
            let rules = [ingress(group, Remote::AddressGroup(id))];
            let rule = cell.planned(user, |plan| group::add_rules(plan, &rules)).await;
            let end = cell.planned(&me, |plan| {
                if is_deleted { address_group::delete(plan, id) } else { policy::delete(plan, shared.id) }
            });
            cell.assert_exclusive([rule, end.await], is_reversed).await;
        }
    }
}

#[tokio::test]
async fn server_port_conflicts_with_a_change_of_statefulness() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let requests = [PortRequest::Network { network, fixed_ip: None }];
    for is_reversed in [false, true] {
        let groups = [cell.new_security_group(&me, false).await, cell.new_security_group(&me, false).await];
        let server = GuestId::random(&cell.world);
        let needs =
            ServerNeeds { groups: &groups, host_name: "web", zone: "nova", ..ServerNeeds::minimal(server, &requests) };
        let port = cell.planned(&me, |plan| server_ports(plan, &needs, usize::MAX)).await;
        let change = cell.planned(&me, |plan| group::update(plan, groups[0], None, None, Some(true))).await;
        cell.assert_exclusive([port, change], is_reversed).await;
        let checked = cell.cloud.read(|reader| check_requests(reader, &me, &requests, &groups)).await;
        assert_eq!(matches!(checked, Err(NetError::Group(_))), is_reversed, "{checked:?}");
    }
}

#[tokio::test]
async fn oracle_needs_reply_rules_for_all_client_ports() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let ((_, from), (_, to)) = (cell.server(&me, network, NODE).await, cell.server(&me, network, NODE).await);
    let group = cell.new_security_group(&me, true).await;
    let from = cell.set_only_group(&me, from.id, group).await;
    assert!(cell.described(from.id).await.1.stateless && !cell.described(to.id).await.1.stateless);
    let verdict = async |traffic: Traffic| {
        let (source, target) = (from.fixed_ips[0].address, to.fixed_ips[0].address);
        cell.cloud
            .read(|reader| reach::ask(reader, (&from, source), (&to, target), traffic, |_, _| None))
            .await
            .unwrap()
    };
    assert_eq!(verdict(Traffic::Tcp(80)).await, Reach::No(Obstacle::NoRule(End::To)));
    let clients = cell.new_address_group(&me, &["10.1.0.0/16"]).await;
    cell.new_rule(&me, ingress(to.groups[0], Remote::AddressGroup(clients))).await;
    let no_replies = Reach::No(Obstacle::NoReplyRule(End::From));
    for (first, last) in [(1024, 40_000), (40_002, u16::MAX), (40_001, 40_001)] {
        assert_eq!(verdict(Traffic::Tcp(80)).await, no_replies, "before {first}");
        let (protocol, port_min, port_max) = (Some("tcp".to_owned()), Some(first), Some(last));
        cell.new_rule(&me, NewRule { protocol, port_min, port_max, ..ingress(group, Remote::Any) }).await;
    }
    assert!(matches!(verdict(Traffic::Tcp(80)).await, Reach::Yes { .. }));
    assert_eq!(verdict(Traffic::ping(false)).await, no_replies);
    let echo_reply = NewRule { protocol: Some("icmp".into()), port_min: Some(0), ..ingress(group, Remote::Any) };
    cell.new_rule(&me, echo_reply).await;
    assert!(matches!(verdict(Traffic::ping(false)).await, Reach::Yes { .. }));
}

#[tokio::test]
async fn node_receives_the_options_of_each_dhcp_version() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let (_, port) = cell.server(&me, network, NODE).await;
    let option = |value: &str| [("dns-server".to_owned(), Some(value.to_owned()))].into();
    let dhcp = port::DhcpChange { options: option("10.0.0.9"), options_v6: option("::9"), ..Default::default() };
    let change = port::Change { dhcp, ..port::Change::default() };
    cell.cloud.decide(&me, |plan| port::update(plan, port.id, change.clone())).await.unwrap();
    let (_, described) = cell.described(port.id).await;
    assert_eq!(described.dhcp_options.iter().map(|option| option.code).collect::<Vec<_>>(), [6]);
    assert_eq!(described.dhcpv6_options, [node_spec::Dhcpv6Option { code: 23, value: 9_u128.to_be_bytes().into() }]);
}
