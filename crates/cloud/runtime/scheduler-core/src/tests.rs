//! Checks decisions against a scan of all hosts, and tables against others built in a different order.

use std::collections::BTreeMap;

use ipnet::IpNet;
use proptest::prelude::*;

use super::*;

fn id(number: u64) -> Id {
    let mut id = Id::default();
    id[8..].copy_from_slice(&number.to_be_bytes());
    id
}

fn provider(inventories: &[(&str, u64)]) -> Provider {
    let inventories =
        inventories.iter().map(|(class, capacity)| ((*class).to_owned(), ClassInventory::plain(*capacity)));
    Provider { inventories: inventories.collect(), ..Provider::default() }
}

fn node(number: u64) -> Node {
    let address = Some([10, 0, 0, u8::try_from(number % 256).unwrap()].into());
    Node { provider: id(number), zone: "nova".into(), address, ..Node::default() }
}

/// Three hosts with 4 VCPU each, of which n1 has used 3 and n3 is disabled.
fn three() -> Hosts {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for (number, name) in [(1, "n1"), (2, "n2"), (3, "n3")] {
            changes.provider(id(number), Some(provider(&[("VCPU", 4)])));
            let disabled = (name == "n3").then(|| "broken fan".into());
            changes.node(name, Some(Node { disabled, ..node(number) }));
        }
        changes.used(id(1), "VCPU", 3);
    });
    hosts
}

fn vcpus(count: u64) -> Request {
    Request { resources: BTreeMap::from([("VCPU".into(), count)]), limit: 9, ..Request::default() }
}

fn names(decision: &Decision) -> Vec<&str> {
    decision.choices.iter().map(|choice| &*choice.host).collect()
}

#[track_caller]
fn check_in(hosts: &Hosts, change: impl FnOnce(&mut Request), chosen: &[&str], reasons: &[&str]) {
    let (policy, mut request) = (Policy::default(), vcpus(1));
    change(&mut request);
    assert_eq!(names(&decide(hosts, &policy, &request)), chosen, "{request:?}");
    let refusals = explain(hosts, &policy, &request);
    assert_eq!(refusals.by_reason.keys().collect::<Vec<_>>(), reasons, "{request:?}");
}

#[track_caller]
fn check(change: impl FnOnce(&mut Request), chosen: &[&str], reasons: &[&str]) {
    check_in(&three(), change, chosen, reasons);
}

fn want(count: u64) -> impl FnOnce(&mut Request) {
    move |request| request.resources = vcpus(count).resources
}

#[test]
fn host_needs_the_physical_networks_and_vlans() {
    let mut hosts = three();
    let connect = |number, has_vlans| Some(Node { physical_networks: vec!["lan".into()], has_vlans, ..node(number) });
    hosts.change(|changes| {
        changes.node("n1", connect(1, true));
        changes.node("n2", connect(2, false));
    });
    let flat = |request: &mut Request| request.physical_networks.push("lan".into());
    let tagged = |request: &mut Request| {
        flat(request);
        request.needs_vlans = true;
    };
    let unmapped = "it lacks the physical network lan: check its network.physnets and its bridge";
    check(flat, &[], &[unmapped]);
    check_in(&hosts, flat, &["n2", "n1"], &[unmapped]);
    check_in(&hosts, tagged, &["n1"], &["it lacks the kernel module 8021q, which a VLAN network needs", unmapped]);
    hosts.change(|changes| changes.node("n2", Some(node(2))));
    check_in(&hosts, flat, &["n1"], &[unmapped]);
}

#[test]
fn emptiest_host_is_first_and_refusals_have_reasons() {
    check(|_| {}, &["n2", "n1"], &["disabled: broken fan"]);
    check(|request| request.limit = 1, &["n2"], &["disabled: broken fan"]);
    check(want(2), &["n2"], &["disabled: broken fan", "too little VCPU"]);
    check(want(5), &[], &["disabled: broken fan", "too little VCPU"]);
    check(|request| request.excluded.push("n2".into()), &["n1"], &["disabled: broken fan", "it was tried already"]);
    check(|request| request.zone = Some("elsewhere".into()), &[], &["the request names another availability zone"]);
    check(|request| request.host = Some("n1".into()), &["n1"], &["the request names another host"]);
    let one_more = |request: &mut Request| request.resources.extend([("CUSTOM_FPGA".into(), 1)]);
    check(one_more, &[], &["disabled: broken fan", "too little CUSTOM_FPGA"]);
}

#[test]
fn retained_disks_are_displaced_only_as_a_last_resort() {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for number in 0..500 {
            changes.retained(&format!("n{number}"), 95);
            changes.provider(id(number), Some(provider(&[("DISK_GB", 100)])));
            changes.node(&format!("n{number}"), Some(node(number)));
        }
        // The weighers rank this host last.
        changes.used(id(7), "DISK_GB", 80);
        changes.retained("n7", 10);
    });
    let policy = Policy::default();
    for subject in 0..20 {
        let disk = |gib| Request { resources: [("DISK_GB".into(), gib)].into(), subject, ..vcpus(0) };
        let decision = decide(&hosts, &policy, &disk(10));
        assert_eq!((names(&decision)[0], decision.choices.len()), ("n7", 9));
        assert_eq!(offer(&hosts, &policy, &disk(10)).hosts.len(), 1);
        // One size displaces nothing, and the others displace on every host.
        for gib in [5, 11, 100] {
            assert_ne!(names(&decide(&hosts, &policy, &disk(gib)))[0], "n7");
            assert_eq!(offer(&hosts, &policy, &disk(gib)).hosts.len(), policy.sample);
        }
    }
}

#[test]
fn spreading_counts_free_capacity_not_the_largest_claim() {
    let mut hosts = three();
    hosts.change(|changes| {
        let often = ClassInventory { max_unit: 4, ..ClassInventory::plain(64) };
        for number in [1, 2] {
            let inventories = vec![("VCPU".to_owned(), often)];
            changes.provider(id(number), Some(Provider { inventories, ..Provider::default() }));
        }
    });
    check_in(&hosts, |_| {}, &["n2", "n1"], &["disabled: broken fan"]);
    check_in(&hosts, want(5), &[], &["disabled: broken fan", "too little VCPU"]);
    hosts.change(|changes| changes.used(id(2), "VCPU", 4));
    check_in(&hosts, |_| {}, &["n1", "n2"], &["disabled: broken fan"]);
}

#[test]
fn uncertain_absence_is_counted_separately() {
    let absence = |reason: &str, doubtful| Absence { reason: reason.into(), doubtful };
    let absent = [("n1", absence("unreachable", true)), ("n2", absence("dead", false))];
    let absent = absent.into_iter().map(|(name, absence)| (name.to_owned(), absence)).collect();
    let mut hosts = three();
    hosts.change(|changes| changes.absent(&absent));
    assert!(decide(&hosts, &Policy::default(), &vcpus(1)).choices.is_empty());
    assert_eq!(explain(&hosts, &Policy::default(), &vcpus(1)).doubted, 1);
    hosts.change(|changes| changes.absent(&BTreeMap::new()));
    assert_eq!(names(&decide(&hosts, &Policy::default(), &vcpus(1))), ["n2", "n1"]);
}

#[test]
fn group_policies_bind_or_prefer() {
    let group = |policy: &str| {
        let group = GroupPolicy::named(policy).map(|policy| Group { policy, hosts: vec!["n1".into()] });
        move |request: &mut Request| request.group = group
    };
    check(group("anti-affinity"), &["n2"], &["disabled: broken fan", "its server group allows no other member there"]);
    check(group("affinity"), &["n1"], &["disabled: broken fan", "its server group is elsewhere"]);
    check(group("soft-affinity"), &["n1", "n2"], &["disabled: broken fan"]);
    check(group("soft-anti-affinity"), &["n2", "n1"], &["disabled: broken fan"]);
}

#[test]
fn hints_bind_and_are_named_in_refusals() {
    let hosts = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    let (apart, beside) =
        ("a server is there that the hint different_host names", "no server is there that the hint same_host names");
    check(|request| request.different_host = hosts(&["n1", "gone"]), &["n2"], &[apart, "disabled: broken fan"]);
    check(|request| request.same_host = Some(hosts(&["n1", "n3"])), &["n1"], &["disabled: broken fan", beside]);
    check(|request| request.same_host = Some(Vec::new()), &[], &["disabled: broken fan", beside]);
    let both = |request: &mut Request| {
        (request.same_host, request.different_host) = (Some(hosts(&["n1", "n2"])), hosts(&["n1"]))
    };
    check(both, &["n2"], &[apart, "disabled: broken fan"]);
    let far = "its address is not in 10.0.0.2/31, as the hint build_near_host_ip requires";
    check(|request| request.near = "10.0.0.2/31".parse().ok(), &["n2"], &["disabled: broken fan", far]);
    let mut unknown = three();
    unknown.change(|changes| changes.node("n2", Some(Node { address: None, ..node(2) })));
    check_in(
        &unknown,
        |request| request.near = "0.0.0.0/0".parse().ok(),
        &["n1"],
        &["disabled: broken fan", "its address is not in 0.0.0.0/0, as the hint build_near_host_ip requires"],
    );
}

#[test]
fn claim_takes_each_class_from_one_part_of_a_host() {
    let mut hosts = three();
    hosts.change(|changes| {
        // A GPU under a NUMA cell, applied before its parent.
        let below =
            |parent, inventories: &[(&str, u64)]| Provider { parent: Some(id(parent)), ..provider(inventories) };
        changes.provider(id(12), Some(Provider { traits: vec!["CUSTOM_FAST".into()], ..below(11, &[("VGPU", 2)]) }));
        changes.provider(id(11), Some(below(2, &[("VCPU", 6)])));
    });
    let gpu = |request: &mut Request| request.resources.extend([("VGPU".into(), 2)]);
    let others = &["disabled: broken fan", "too little VGPU"];
    check_in(&hosts, gpu, &["n2"], others);
    check_in(&hosts, want(6), &["n2"], &["disabled: broken fan", "too little VCPU"]);
    check_in(&hosts, want(7), &[], &["disabled: broken fan", "too little VCPU"]);
    let fast = |request: &mut Request| request.required.push("CUSTOM_FAST".into());
    check_in(&hosts, fast, &["n2"], &["disabled: broken fan", "it lacks the trait CUSTOM_FAST"]);
    let slow = |request: &mut Request| request.forbidden.push("CUSTOM_FAST".into());
    let reason = "it has the forbidden trait CUSTOM_FAST";
    check_in(&hosts, slow, &["n1"], &["disabled: broken fan", reason]);
    // The GPU moves to the other host.
    hosts
        .change(|changes| changes.provider(id(12), Some(Provider { parent: Some(id(1)), ..provider(&[("VGPU", 2)]) })));
    check_in(&hosts, gpu, &["n1"], others);
    let amounts = hosts.amounts(&BTreeMap::from([("VGPU".into(), 2)])).unwrap();
    let taken = hosts.allocate(hosts.find("n1").unwrap(), &amounts).unwrap();
    check_in(&hosts, gpu, &[], others);
    hosts.release(&taken);
    check_in(&hosts, gpu, &["n1"], others);
    hosts.change(|changes| changes.provider(id(12), None));
    check_in(&hosts, gpu, &[], others);
}

#[test]
fn aggregate_metadata_filters_hosts() {
    let mut hosts = three();
    let metadata = BTreeMap::from([("disk".into(), "ssd, nvme".into()), ("filter_tenant_id_2".into(), "p1".into())]);
    let fast = Aggregate { id: id(90), hosts: vec!["n2".into()], metadata };
    hosts.change(|changes| changes.aggregate(1, Some(fast.clone())));
    let of = |project: &'static str| move |request: &mut Request| request.project = project.into();
    check_in(&hosts, of("p1"), &["n2", "n1"], &["disabled: broken fan"]);
    check_in(&hosts, of("p2"), &["n1"], &["disabled: broken fan", "it is reserved for other projects"]);
    let disk = |disk: &'static str| {
        move |request: &mut Request| {
            of("p1")(request);
            request.aggregate_specs.insert("disk".into(), disk.into());
        }
    };
    let reasons = ["disabled: broken fan", "none of its aggregates has the disk that the flavor requires"];
    check_in(&hosts, disk("nvme"), &["n2"], &reasons);
    check_in(&hosts, disk("hdd"), &[], &reasons);
    let member = |request: &mut Request| {
        of("p1")(request);
        request.member_of.push(vec![id(90), id(91)]);
    };
    let reason = "it is in none of the requested aggregates";
    check_in(&hosts, member, &["n2"], &["disabled: broken fan", reason]);
    hosts.change(|changes| changes.aggregate(1, Some(Aggregate { hosts: vec!["n1".into()], ..fast })));
    check_in(&hosts, member, &["n1"], &["disabled: broken fan", reason]);
    hosts.change(|changes| changes.aggregate(1, None));
    check_in(&hosts, of("p2"), &["n2", "n1"], &["disabled: broken fan"]);
}

#[test]
fn rare_matches_are_found_among_many_hosts() {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for number in 0..5000 {
            changes.provider(id(number), Some(provider(&[("VCPU", 8)])));
            changes.node(&format!("n{number}"), Some(node(number)));
            // All but one are full.
            changes.used(id(number), "VCPU", if number == 4321 { 3 } else { 8 });
        }
        let image = "ab".repeat(32);
        let server = Server { node: "n77".into(), project: "p".into(), image };
        changes.server(id(1), Some(&server));
    });
    let one = || names_of(&decide(&hosts, &Policy::default(), &vcpus(5)));
    assert_eq!(one(), ["n4321"]);
    let mut known = hosts.clone();
    known.add_shape(&known.amounts(&vcpus(5).resources).unwrap());
    assert_eq!(names_of(&decide(&known, &Policy::default(), &vcpus(5))), ["n4321"]);
    // Once all have capacity, the only host with the image is found.
    hosts.change(|changes| (0..5000).for_each(|number| changes.used(id(number), "VCPU", 0)));
    let request = Request { image: "ab".repeat(32), limit: 1, ..vcpus(1) };
    let policy = Policy::weighing(&[(Weigher::Images, 1.0)]);
    assert_eq!(names_of(&decide(&hosts, &policy, &request)), ["n77"]);
}

fn names_of(decision: &Decision) -> Vec<String> {
    names(decision).into_iter().map(str::to_owned).collect()
}

#[test]
fn racing_requests_look_at_different_hosts() {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for number in 0..1000 {
            changes.provider(id(number), Some(provider(&[("VCPU", 8)])));
            changes.node(&format!("n{number}"), Some(node(number)));
        }
    });
    let chosen = |subject| names_of(&decide(&hosts, &Policy::default(), &Request { subject, limit: 1, ..vcpus(1) }));
    let different: std::collections::BTreeSet<_> = (0..500).map(chosen).collect();
    assert!(different.len() > 300, "{}", different.len());
}

#[test]
fn simulation_stops_at_capacity() {
    let hosts = three();
    let fit = Simulation::new(hosts.clone(), &Policy::default(), &vcpus(1), 9).resume(9).unwrap();
    assert_eq!(fit.placed, BTreeMap::from([("n1".into(), 1), ("n2".into(), 4)]));
    let reasons = fit.refusals.unwrap().by_reason;
    assert_eq!(reasons.keys().collect::<Vec<_>>(), ["disabled: broken fan", "too little VCPU"]);
    let apart = Request { group: Some(Group { policy: GroupPolicy::AntiAffinity, hosts: Vec::new() }), ..vcpus(1) };
    let mut simulation = Simulation::new(hosts.clone(), &Policy::default(), &apart, 2);
    assert_eq!(simulation.resume(1), None);
    let fit = simulation.resume(1).unwrap();
    assert_eq!((fit.count(), fit.refusals), (2, None));
    assert_eq!(decide(&hosts, &Policy::default(), &vcpus(4)).choices.len(), 1, "it was a copy");
}

/// A fact, which a later one may replace.
#[derive(Clone, Debug)]
enum Fact {
    Node(u8, Option<(u8, bool)>),
    Provider(u8, Option<(u8, u8, u8)>),
    Part(u8, Option<(u8, u8)>),
    Used(u8, u8),
    Aggregate(u8, Option<Vec<u8>>),
    Server(u8, Option<u8>),
    Absent(Vec<u8>),
}

const CLASSES: [&str; 4] = ["VCPU", "MEMORY_MB", "DISK_GB", "CUSTOM_FPGA"];

fn fact() -> impl Strategy<Value = Fact> {
    let host = 0..24_u8;
    prop_oneof![
        3 => (host.clone(), prop::option::weighted(0.9, (0..3_u8, prop::bool::weighted(0.1)))).prop_map(|(host, node)| Fact::Node(host, node)),
        3 => (host.clone(), prop::option::weighted(0.9, (0..9_u8, 0..9_u8, any::<u8>()))).prop_map(|(host, has)| Fact::Provider(host, has)),
        1 => (host.clone(), prop::option::weighted(0.7, (host.clone(), 0..9_u8))).prop_map(|(part, has)| Fact::Part(part, has)),
        4 => (host.clone(), 0..9_u8).prop_map(|(host, used)| Fact::Used(host, used)),
        1 => (0..3_u8, prop::option::weighted(0.8, prop::collection::vec(host.clone(), 0..6))).prop_map(|(number, hosts)| Fact::Aggregate(number, hosts)),
        2 => (any::<u8>(), prop::option::of(host.clone())).prop_map(|(server, host)| Fact::Server(server, host)),
        1 => prop::collection::vec(host, 0..4).prop_map(Fact::Absent),
    ]
}

fn apply_fact(changes: &mut hosts::Changes<'_>, fact: &Fact) {
    let name = |host: &u8| format!("n{host}");
    match fact {
        Fact::Node(host, node) => changes.node(
            &name(host),
            node.map(|(zone, disabled)| Node {
                provider: id(u64::from(*host)),
                zone: format!("z{zone}"),
                disabled: disabled.then(|| "off".into()),
                address: Some([10, 0, 0, *host].into()),
                ..Node::default()
            }),
        ),
        Fact::Provider(host, has) => {
            let has = has.map(|(vcpus, disk, traits)| {
                // Some are overcommitted, and some have unit constraints.
                let memory = ClassInventory {
                    max_unit: 1 + u64::from(traits % 7),
                    min_unit: 1 + u64::from(traits % 2),
                    step_size: 1 + u64::from(disk % 3 / 2),
                    ..ClassInventory::plain(8)
                };
                let mut has = provider(&[("VCPU", vcpus.into()), ("DISK_GB", disk.into())]);
                has.inventories.push(("MEMORY_MB".into(), memory));
                has.traits = (0..8).filter(|bit| traits >> bit & 1 == 1).map(|bit| format!("T{bit}")).collect();
                has
            });
            changes.provider(id(u64::from(*host)), has);
        }
        Fact::Part(part, has) => {
            let parent = |(host, count): &(u8, u8)| Provider {
                parent: Some(id(u64::from(*host))),
                ..provider(&[("CUSTOM_FPGA", u64::from(*count)), ("VCPU", u64::from(*count / 2))])
            };
            changes.provider(id(1000 + u64::from(*part)), has.as_ref().map(parent));
        }
        Fact::Used(host, used) => changes.used(id(u64::from(*host)), "VCPU", u64::from(*used)),
        Fact::Aggregate(number, hosts) => {
            let metadata = match number {
                0 => BTreeMap::from([("filter_tenant_id".to_owned(), "p0".to_owned())]),
                _ => BTreeMap::from([("disk".to_owned(), format!("d{number}"))]),
            };
            let hosts = hosts.as_ref().map(|hosts| hosts.iter().map(name).collect());
            let value = hosts.map(|hosts| Aggregate { id: id(2000 + u64::from(*number)), hosts, metadata });
            changes.aggregate(u64::from(*number), value);
        }
        Fact::Server(server, host) => {
            let image = format!("{:064x}", server % 5);
            let value = host.map(|host| Server { node: name(&host), project: format!("p{}", server % 3), image });
            changes.server(id(u64::from(*server)), value.as_ref());
        }
        Fact::Absent(hosts) => {
            let absence = Absence { reason: "unreachable".into(), doubtful: false };
            changes.absent(&hosts.iter().map(|host| (name(host), absence.clone())).collect());
        }
    }
}

/// The subject of a fact: the last fact about it wins.
fn about(fact: &Fact) -> (u8, u8) {
    match fact {
        Fact::Node(host, _) => (0, *host),
        Fact::Provider(host, _) => (1, *host),
        Fact::Part(part, _) => (2, *part),
        Fact::Used(host, _) => (3, *host),
        Fact::Aggregate(number, _) => (4, *number),
        Fact::Server(server, _) => (5, *server),
        Fact::Absent(_) => (6, 0),
    }
}

fn request() -> impl Strategy<Value = Request> {
    let amounts = prop::collection::btree_map(prop::sample::select(CLASSES.to_vec()), 1..5_u64, 0..4);
    let traits = || prop::collection::vec((0..9_u8).prop_map(|bit| format!("T{bit}")), 0..2);
    let hosts = || prop::collection::vec((0..24_u8).prop_map(|host| format!("n{host}")), 0..3);
    let policies = ["affinity", "anti-affinity", "soft-affinity", "soft-anti-affinity"];
    let group = prop::option::weighted(0.3, (prop::sample::select(policies.to_vec()), hosts()));
    let hints = (hosts(), prop::option::weighted(0.2, hosts()), prop::option::weighted(0.2, 27..32_u8));
    let rest =
        (prop::option::weighted(0.2, 0..3_u8), prop::option::weighted(0.2, 1..3_u8), 0..3_u8, any::<u64>(), 1..5_usize);
    (amounts, traits(), traits(), hosts(), group, hints, rest).prop_map(
        |(
            amounts,
            required,
            forbidden,
            excluded,
            group,
            (apart, beside, near),
            (zone, disk, project, subject, limit),
        )| Request {
            resources: amounts.into_iter().map(|(class, amount)| (class.to_owned(), amount)).collect(),
            required,
            forbidden,
            excluded,
            different_host: apart,
            same_host: beside,
            near: near.and_then(|length| IpNet::new([10, 0, 0, 9].into(), length).ok()),
            group: group.and_then(|(policy, hosts)| Some(Group { policy: GroupPolicy::named(policy)?, hosts })),
            zone: zone.map(|zone| format!("z{zone}")),
            aggregate_specs: disk.map(|disk| ("disk".to_owned(), format!("d{disk}"))).into_iter().collect(),
            project: format!("p{project}"),
            image: format!("{:064x}", 1),
            subject,
            limit,
            ..Request::default()
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn same_facts_give_the_same_choice_and_it_fits(
        facts in prop::collection::vec(fact(), 1..250),
        cuts in prop::collection::vec(1..9_usize, 250),
        requests in prop::collection::vec(request(), 1..12),
        sample in 1..30_usize,
    ) {
        // One table receives every change in order, the other only the final state, in reverse order.
        let (mut grown, mut listed) = (Hosts::default(), Hosts::default());
        let mut rest = &facts[..];
        for cut in cuts {
            let (now, later) = rest.split_at(cut.min(rest.len()));
            grown.change(|update| now.iter().for_each(|fact| apply_fact(update, fact)));
            rest = later;
        }
        let last: BTreeMap<_, _> = facts.iter().map(|fact| (about(fact), fact)).collect();
        listed.change(|update| last.values().rev().for_each(|fact| apply_fact(update, fact)));
        prop_assert_eq!(grown.len(), listed.len());
        let weighers = Weigher::ALL.map(|weigher| (weigher, 1.0));
        // The maximum trait count depends on history, so it differs between the tables.
        let weighers: Vec<_> = weighers.into_iter().filter(|(weigher, _)| *weigher != Weigher::Traits).collect();
        let policy = Policy { sample, ..Policy::weighing(&weighers) };
        for request in requests {
            let decision = decide(&grown, &policy, &request);
            let other = decide(&listed, &policy, &request);
            let ranking = |decision: &Decision| decision.choices.iter().map(|one| (one.host.clone(), one.total)).collect::<Vec<_>>();
            prop_assert_eq!(ranking(&decision), ranking(&other));
            let refusals = explain(&grown, &policy, &request);
            let refused: u32 = refusals.by_reason.values().map(|(count, _)| count).sum();
            let fitting = grown.len() - refused as usize;
            prop_assert_eq!(decision.choices.len(), fitting.min(request.limit).min(decision.weighed));
            prop_assert_eq!(decision.choices.is_empty(), fitting == 0, "{:?}", refusals);
            for choice in &decision.choices {
                let judgement = judge(&grown, &policy, &request, &choice.host).unwrap();
                prop_assert_eq!((judgement.against, judgement.total), (Vec::new(), choice.total));
            }
            // Marking a size changes no decision.
            if let Ok(amounts) = listed.amounts(&request.resources) {
                listed.add_shape(&amounts);
                prop_assert_eq!(ranking(&decision), ranking(&decide(&listed, &policy, &request)));
            }
        }
    }
}
