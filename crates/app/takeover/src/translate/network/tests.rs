//! Imports of Neutron's lists into a scratch cell.

use std::collections::BTreeSet;
use std::time::Duration;

use importer::{Action, ImportError, Presence};
use networks::floating::NewFloatingIp;
use networks::node::Describer;
use networks::port::NewPort;
use networks::{FINISHED_TAG, NetError, Network, Plan, Policy, Port, Requester, SecurityGroup, Subnet};
use placement::{Node, ProviderId};
use serde_json::{Value, json};
use store::{Reader, Record};
use telemetry::{Cx, Ring};

use crate::cell::Run;
use crate::document::{Document, Inventory, ItemKind};
use crate::findings::Verdict;
use crate::manifest::{Failure, Manifest};
use crate::neutron::{FORWARDINGS, IS_NEEDED, find_project};
use crate::options::Options;
use crate::read::network::topology;
use crate::scratch::ScratchCell;

/// The id of the resource with this name, which has at most 16 bytes.
fn id(name: &str) -> String {
    uuid::Uuid::from_u128(name.bytes().fold(0, |bits, byte| (bits << 8) | u128::from(byte))).to_string()
}

/// The lists of a Neutron.
#[derive(Default)]
struct Neutron {
    documents: Vec<Document>,
    policies: Vec<Value>,
    left: BTreeSet<String>,
}

impl Neutron {
    fn add(&mut self, kind: ItemKind, name: &str, project: &str, mut body: Value) -> &mut Value {
        body["id"] = id(name).into();
        body["name"] = name.into();
        body["project_id"] = project.into();
        body["created_at"] = "2020-05-13T08:00:00Z".into();
        self.documents.push(Document { kind, id: id(name), project: find_project(&body).map(str::to_owned), body });
        self.edit(name)
    }

    fn edit(&mut self, name: &str) -> &mut Value {
        &mut self.documents.iter_mut().find(|document| document.id == id(name)).unwrap().body
    }

    /// Adds a network, and its subnet `NAME-v4` with the first three bytes `prefix`.
    fn add_network(&mut self, name: &str, project: &str, segment: &str, prefix: &str) -> &mut Value {
        let subnet = format!("{name}-v4");
        let body = json!({
            "network_id": id(name),
            "cidr": format!("{prefix}.0/24"),
            "gateway_ip": format!("{prefix}.1"),
            "allocation_pools": [{ "start": format!("{prefix}.2"), "end": format!("{prefix}.200") }],
        });
        self.add(ItemKind::Subnet, &subnet, project, body);
        let body = json!({
            "provider:network_type": segment,
            "provider:physical_network": (segment == "flat").then_some(name),
            "subnets": [id(&subnet)],
        });
        self.add(ItemKind::Network, name, project, body)
    }

    fn add_port(&mut self, name: &str, project: &str, network: &str, address: &str) {
        let body = json!({
            "network_id": id(network),
            "mac_address": format!("fa:16:3e:00:00:{:02x}", self.documents.len()),
            "fixed_ips": [{ "subnet_id": id(&format!("{network}-v4")), "ip_address": address }],
            "security_groups": [],
        });
        self.add(ItemKind::Port, name, project, body);
    }

    fn attach(&mut self, port: &str, owner: &str, device: &str) {
        self.edit(port)["device_owner"] = owner.into();
        self.edit(port)["device_id"] = id(device).into();
    }

    fn add_floating_ip(&mut self, name: &str, address: &str, mut body: Value) {
        let port = format!("{name}-port");
        self.add_port(&port, "", "public", address);
        self.attach(&port, "network:floatingip", name);
        body["floating_network_id"] = id("public").into();
        body["floating_ip_address"] = address.into();
        body["router_id"] = id("router").into();
        self.add(ItemKind::FloatingIp, name, "shop", body);
    }

    fn add_group(&mut self, name: &str, remotes: &[String]) {
        let describe = |remote: &String| json!({ "id": id(&format!("{name}{remote}")), "direction": "ingress", "ethertype": "IPv4", "remote_group_id": id(remote) });
        let rules: Vec<Value> = remotes.iter().map(describe).collect();
        self.add(ItemKind::SecurityGroup, name, "shop", json!({ "security_group_rules": rules }));
    }

    fn share(&mut self, name: &str, action: &str, target: &str) {
        let policy = id(&format!("{name}{target}"));
        self.policies.push(json!({ "id": policy, "object_id": id(name), "action": action, "target_tenant": target }));
    }

    fn read(&self) -> Inventory {
        let is_exclusive = |it: &Document| {
            matches!(it.kind, ItemKind::Port | ItemKind::Trunk | ItemKind::Router | ItemKind::FloatingIp)
        };
        let (exclusive, sharable) = self.documents.iter().cloned().partition(is_exclusive);
        let mut all = topology::classify(sharable, &self.policies, "admin");
        topology::add_exclusive(&mut all, exclusive, &self.left);
        all
    }

    /// A project behind a distributed router, with an association, a port forwarding and cyclic security groups.
    fn with_shop() -> Neutron {
        let mut neutron = Neutron::default();
        neutron.add_network("public", "admin", "flat", "203.0.113")["router:external"] = true.into();
        neutron.share("public", "access_as_external", "*");
        neutron.add_network("lan", "shop", "geneve", "10.0.0");
        neutron.add_group("default", &["www".into()]);
        neutron.add_group("www", &["default".into()]);
        let routes = json!([{ "destination": "10.9.0.0/16", "nexthop": "10.0.0.9" }]);
        neutron.add(
            ItemKind::Router,
            "router",
            "shop",
            json!({ "external_gateway_info": { "network_id": id("public") }, "routes": routes }),
        );
        neutron.add_port("gateway", "", "public", "203.0.113.10");
        neutron.attach("gateway", "network:router_gateway", "router");
        neutron.add_port("interface", "shop", "lan", "10.0.0.1");
        neutron.attach("interface", "network:router_interface_distributed", "router");
        neutron.add_port("snat", "", "lan", "10.0.0.2");
        neutron.attach("snat", "network:router_centralized_snat", "router");
        neutron.add_port("web", "shop", "lan", "10.0.0.10");
        neutron.edit("web")["security_groups"] = json!([id("www"), id("default")]);
        neutron.add_port("db", "shop", "lan", "10.0.0.11");
        neutron.add_floating_ip(
            "front",
            "203.0.113.11",
            json!({ "port_id": id("web"), "fixed_ip_address": "10.0.0.10" }),
        );
        let forwarding = json!({
            "id": id("ssh"),
            "protocol": "tcp",
            "external_port": 2222,
            "internal_port": 22,
            "internal_port_id": id("db"),
            "internal_ip_address": "10.0.0.11",
        });
        // It is outside the allocation pools.
        neutron.add_floating_ip("back", "203.0.113.250", json!({ FORWARDINGS: [forwarding] }));
        neutron
    }
}

struct TestCell {
    scratch: ScratchCell,
    run: Run,
}

impl TestCell {
    fn start() -> TestCell {
        let scratch = ScratchCell::start().unwrap();
        TestCell { run: scratch.begin().unwrap(), scratch }
    }

    fn try_apply(&self, neutron: &Neutron, action: Action) -> Vec<Failure> {
        let inventory = neutron.read();
        let options = Options::default();
        let manifest = Manifest::new(&inventory, &options);
        assert_eq!(manifest.findings.refusals().next(), None);
        manifest.apply(self.scratch.cell(), &self.run, action, &|_, _| {}).unwrap()
    }

    /// Also checks the counters, and that a repetition writes nothing.
    fn apply(&self, neutron: &Neutron, action: Action) {
        assert_eq!(self.try_apply(neutron, action), [], "{action:?}");
        let revision = self.read(|reader| reader.revision());
        assert_eq!(self.try_apply(neutron, action), [], "{action:?}");
        assert_eq!(self.read(|reader| reader.revision()), revision, "{action:?}");
        assert_eq!(self.read(|reader| format!("{:?}", records::audit::balance(reader))), "[]");
    }

    fn list_deviations(&self, neutron: &Neutron) -> Vec<Presence> {
        let inventory = neutron.read();
        let options = Options::default();
        let manifest = Manifest::new(&inventory, &options);
        let checked = manifest.check(self.scratch.cell()).unwrap();
        checked.into_iter().map(|(_, presence)| presence).filter(|presence| *presence != Presence::Present).collect()
    }

    fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> T {
        self.scratch.block_on(self.scratch.services().view.read(read)).unwrap()
    }

    fn get<R: Record>(&self, name: &str) -> R {
        self.read(|reader| reader.get_by_text::<R>(&id(name))).unwrap().unwrap().0
    }

    fn insert(&self, record: &impl Record) {
        let mut txn = store::Txn::new();
        txn.create(record.key(), record.encode());
        self.scratch.block_on(self.scratch.services().view.store().commit(txn)).unwrap();
    }

    fn count<R: Record>(&self) -> usize {
        self.read(|reader| reader.all::<R>().count())
    }

    /// Commits an administrator's ordinary request.
    fn request<T>(&self, decide: impl Fn(&mut Plan<'_>) -> Result<T, NetError>) -> Result<T, NetError> {
        let requester = Requester { project: "shop".parse().unwrap(), admin: true };
        self.scratch.block_on(self.scratch.services().networks.decide(&requester, decide))
    }

    /// The addresses that a node of the router would answer for.
    fn list_live_addresses(&self) -> Vec<String> {
        let described = self.read(|reader| {
            Describer::new(reader)
                .router(id("router").parse().unwrap(), "node", <_>::default(), |_, _| Some("br-ex".into()))
        });
        let Some(gateway) = described.unwrap().unwrap().gateway else { return Vec::new() };
        let own = gateway.addresses.iter().map(|address| address.addr().to_string());
        let floating = gateway.floating.iter().map(|ip| ip.address.to_string());
        own.chain(floating).chain(gateway.forwardings.iter().map(|it| it.address.to_string())).collect()
    }

    fn list_pools(&self, subnet: &str) -> Vec<String> {
        self.get::<Subnet>(subnet).pools.iter().map(ToString::to_string).collect()
    }
}

#[test]
fn addresses_are_live_only_while_active() {
    let neutron = Neutron::with_shop();
    let cell = TestCell::start();
    // The second round has the ids of withdrawn records.
    for _ in 0..2 {
        cell.apply(&neutron, Action::Create);
        assert_eq!(cell.list_deviations(&neutron), []);
        assert_eq!(cell.get::<Port>("gateway").mac.to_string(), "fa:16:3e:00:00:07");
        assert!(cell.list_live_addresses().is_empty());
        let on_staged = cell.request(|plan| networks::port::create(plan, NewPort::on(id("lan").parse().unwrap())));
        assert!(on_staged.unwrap_err().to_string().contains("being imported"));
        cell.apply(&neutron, Action::Activate);
        assert_eq!(cell.list_live_addresses(), ["203.0.113.10", "203.0.113.11", "203.0.113.250"]);
        cell.request(|plan| networks::group::delete_rule(plan, id("wwwdefault").parse().unwrap(), None)).unwrap();
        assert_eq!(cell.list_deviations(&neutron), [Presence::Changed(vec!["rules".into()])]);
        cell.apply(&neutron, Action::Deactivate);
        assert!(cell.list_live_addresses().is_empty());
        cell.apply(&neutron, Action::Withdraw);
        assert_eq!([cell.count::<Network>(), cell.count::<Port>(), cell.count::<SecurityGroup>()], [1, 0, 0]);
    }
}

#[test]
fn cell_allocates_shared_addresses_only_after_commit() {
    let neutron = Neutron::with_shop();
    let cell = TestCell::start();
    let subnet = id("public-v4").parse().unwrap();
    let allocate = |address: &str| {
        let new = NewFloatingIp { address: address.parse().ok(), ..NewFloatingIp::of(id("public").parse().unwrap()) };
        cell.request(|plan| networks::floating::create(plan, new.clone())).map(|ip| ip.address.to_string())
    };
    let extend = || {
        let change =
            networks::subnet::Change { pools: Some(vec!["203.0.113.64/28".parse().unwrap()]), ..<_>::default() };
        cell.request(|plan| networks::subnet::update(plan, subnet, change.clone()))
    };
    cell.apply(&neutron, Action::Create);
    cell.apply(&neutron, Action::Activate);
    assert!(matches!(allocate("any"), Err(NetError::NoAddress(_))));
    assert!(matches!(allocate("203.0.113.99"), Err(NetError::InUse { .. })));
    assert!(matches!(extend(), Err(NetError::InUse { .. })));
    cell.apply(&neutron, Action::Commit);
    assert_eq!(cell.list_pools("public-v4"), ["203.0.113.10-203.0.113.11"]);
    cell.request(|plan| networks::floating::delete(plan, id("front").parse().unwrap())).unwrap();
    assert_eq!(allocate("any").unwrap(), "203.0.113.11");
    cell.request(|plan| {
        networks::plan::set_tags::<Subnet>(plan, &subnet, |tags| tags.extend([FINISHED_TAG.to_owned()]))
    })
    .unwrap();
    allocate("203.0.113.99").unwrap();
    extend().unwrap();

    // Committed records are the cell's own.
    cell.apply(&neutron, Action::Withdraw);
    assert_eq!(cell.count::<Network>(), 2);
    assert!(matches!(cell.try_apply(&neutron, Action::Create)[0].error, ImportError::Conflict(_)));
}

#[test]
fn parts_may_exceed_quota_and_transaction() {
    let mut neutron = Neutron::with_shop();
    let names: Vec<String> = (0..110).map(|number| format!("g{number}")).collect();
    for name in &names {
        neutron.add_group(name, &[]);
        neutron.share("lan", "access_as_shared", name);
    }
    neutron.add_group("hub", &names);
    let mut subports = Vec::new();
    for vlan in 100..160 {
        let name = format!("sub{vlan}");
        neutron.add_port(&name, "shop", "lan", &format!("10.0.0.{vlan}"));
        neutron.attach(&name, "trunk:subport", "trunk");
        subports.push(json!({ "port_id": id(&name), "segmentation_type": "vlan", "segmentation_id": vlan }));
    }
    neutron.add(
        ItemKind::Trunk,
        "trunk",
        "shop",
        json!({ "port_id": id("web"), "admin_state_up": false, "sub_ports": subports }),
    );
    let cell = TestCell::start();
    // The source's default group replaces this one.
    cell.request(|plan| plan.default_group(&"shop".parse().unwrap())).unwrap();
    cell.apply(&neutron, Action::Create);
    assert_eq!(cell.list_deviations(&neutron), []);
    assert_eq!([cell.count::<SecurityGroup>(), cell.count::<Policy>()], [113, 111]);
    let further = cell.request(|plan| networks::group::create(plan, "further".into(), String::new(), None));
    assert!(matches!(further, Err(NetError::OverQuota(_))));
    cell.apply(&neutron, Action::Withdraw);
    assert_eq!([cell.count::<SecurityGroup>(), cell.count::<Policy>(), cell.count::<Port>()], [0, 1, 0]);
}

#[test]
fn shared_network_follows_the_source() {
    let mut neutron = Neutron::default();
    // Neutron sets this flag if the reader's own project has access.
    neutron.add_network("office", "admin", "flat", "192.0.2")["shared"] = true.into();
    neutron.share("office", "access_as_shared", "admin");
    neutron.share("office", "access_as_shared", "revoked");
    let cell = TestCell::start();
    cell.apply(&neutron, Action::Create);
    assert!(!cell.get::<Network>("office").shared);
    let object = cell.get::<Policy>("officeadmin").object;
    let own = networks::policy::NewPolicy { project: None, object, target: "local".parse().unwrap() };
    cell.request(|plan| networks::policy::create(plan, own.clone())).unwrap();

    neutron.policies.pop();
    neutron.edit("office")["mtu"] = 1400.into();
    cell.apply(&neutron, Action::Create);
    assert_eq!(cell.get::<Network>("office").mtu, 1400);
    let targets: BTreeSet<String> =
        cell.read(|reader| reader.all::<Policy>().map(|it| it.unwrap().0.target.to_string()).collect());
    assert_eq!(Vec::from_iter(targets), ["admin", "local"]);
}

#[test]
fn overlays_link_their_users_in_both_directions() {
    let mut neutron = Neutron::with_shop();
    neutron.add_port("guest", "blog", "lan", "10.0.0.30");
    neutron.add_port("direct", "wiki", "public", "203.0.113.30");
    neutron.add_network("common", "admin", "vxlan", "10.1.0");
    neutron.share("common", "access_as_shared", "*");
    neutron.add_port("first", "wiki", "common", "10.1.0.5");
    neutron.add_port("second", "mail", "common", "10.1.0.6");
    for [project, other] in [["shop", "blog"], ["blog", "shop"], ["wiki", "mail"], ["mail", "wiki"]] {
        let own = neutron.read().select(|document| document.project.as_deref() == Some(project));
        let links = Manifest::new(&own, &Options::default()).findings.links;
        assert_eq!(Vec::from_iter(links.into_iter().map(|link| link.other)), [other]);
    }
}

#[test]
fn port_that_stays_retains_its_address_and_network() {
    let mut neutron = Neutron::default();
    neutron.add_network("rack", "shop", "flat", "192.0.2")["vendor:mode"] = "fast".into();
    neutron.add_port("share", "shop", "rack", "192.0.2.7");
    neutron.attach("share", "manila:share", "filer");
    let findings = Manifest::new(&neutron.read(), &Options::default()).findings;
    assert_eq!(Vec::from_iter(findings.refusals().map(|finding| finding.name.as_str())), ["share"]);
    assert!(findings.entries.iter().any(|it| it.verdict == Verdict::Left && it.text.contains("vendor:mode")));

    neutron.left.insert(id("filer"));
    let cell = TestCell::start();
    cell.apply(&neutron, Action::Create);
    assert_eq!(cell.count::<Port>(), 0);
    assert_eq!(cell.list_pools("rack-v4"), ["192.0.2.2-192.0.2.6", "192.0.2.8-192.0.2.200"]);
    assert!(neutron.read().iter().all(|document| document.body[IS_NEEDED] == true));
}

#[test]
fn ipv6_gateway_may_be_the_anycast_address() {
    let mut neutron = Neutron::with_shop();
    let subnet =
        json!({ "network_id": id("lan"), "cidr": "fd00::/64", "gateway_ip": "fd00::", "allocation_pools": [] });
    neutron.add(ItemKind::Subnet, "lan-v6", "shop", subnet);
    neutron.add_port("second", "shop", "lan", "fd00::");
    neutron.edit("second")["fixed_ips"][0]["subnet_id"] = id("lan-v6").into();
    let cell = TestCell::start();
    assert_eq!(cell.try_apply(&neutron, Action::Create).len(), 1, "only a router may have it");
    neutron.attach("second", "network:ha_router_replicated_interface", "router");
    cell.apply(&neutron, Action::Create);
    assert_eq!(cell.get::<Port>("second").device_id(), id("router"));
}

#[test]
fn address_is_released_only_when_silent_node_is_fenced() {
    let neutron = Neutron::with_shop();
    let cell = TestCell::start();
    let services = cell.scratch.services();
    let world = &services.world;
    let slot = config::Slot { key: "network.physnets".into(), scope: config::Scope::Cell };
    let values = [(slot, config::StoredValue { schema: 1, text: "public:br-ex".into() })].into();
    services.settings.take(config::Document { revision: services.settings.revision() + 1, values, ..<_>::default() });
    let node = Node { endpoint: "127.0.0.1:1".into(), ..Node::new("silent", ProviderId::random(world)) };
    cell.insert(&node);
    cell.apply(&neutron, Action::Create);
    // No node has received a staged address.
    cell.apply(&neutron, Action::Deactivate);
    cell.apply(&neutron, Action::Activate);

    let inventory = neutron.read().select(|document| document.id == id("front"));
    let item = Manifest::new(&inventory, &Options::default()).entries()[0].item.clone();
    let waited = cell.scratch.block_on(async {
        let cx = Cx::root(&Ring::new(world, "test"), None, world.now() + Duration::from_secs(60));
        world.timeout(Duration::from_millis(500), item.apply(services, &cx, Action::Withdraw)).await
    });
    assert!(!matches!(waited, Ok(Ok(()))));
    assert_eq!(cell.count::<networks::FloatingIp>(), 2);

    cell.insert(&servers::Fence {
        node: node.name,
        incarnation: node.incarnation,
        by: "test".into(),
        at: world.wall(),
        is_isolation: false,
    });
    cell.apply(&neutron, Action::Withdraw);
    assert_eq!(cell.count::<networks::FloatingIp>(), 0);
}

#[test]
fn foreign_port_is_no_gateway_or_floating_ip() {
    let mut neutron = Neutron::with_shop();
    let read_shop = |neutron: &Neutron| neutron.read().select(|it| it.project.as_deref() == Some("shop"));
    let expected = read_shop(&neutron);
    neutron.add_network("own", "blog", "vxlan", "10.5.0");
    neutron.add_port("first", "blog", "own", "10.5.0.5");
    neutron.attach("first", "network:router_gateway", "router");
    neutron.add_port("second", "blog", "own", "10.5.0.6");
    neutron.attach("second", "network:floatingip", "front");
    assert_eq!(read_shop(&neutron), expected);
}

#[test]
fn empty_id_leaves_nothing_behind() {
    let mut neutron = Neutron::with_shop();
    let expected = neutron.read();
    neutron.left.insert(String::new());
    assert_eq!(neutron.read(), expected);
}
