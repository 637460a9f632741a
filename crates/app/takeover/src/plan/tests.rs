//! Plans of the mock source, with the real readers, translations and rehearsal.

use serde_json::json;

use super::*;
use crate::mock::sample::{BALANCER, LAB, LAN, OFFICE, SERVER, SHOP, USER, VOLUME, add_balancer, add_router};
use crate::mock::{Fault, MockSource, Response, State};
use crate::scratch::ScratchCell;
use crate::source::Access;

fn plan_with(mock: &MockSource, names: &[&str], options: &Options, cell: Option<&dyn Cell>) -> Plan {
    let source = mock.open(Access::ReadOnly);
    let planner = Planner { source: &source, cell, options };
    let mut inventory = read::read_shared(&source, options).unwrap();
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let named = find_projects(&inventory, &names).unwrap();
    let ids = planner.read_groups(&named, &mut inventory).unwrap();
    planner.analyse(&inventory, if ids.is_empty() { Projects::All } else { Projects::Only(&ids) }).unwrap()
}

fn plan_leaving(mock: &MockSource, names: &[&str], leave: &[&str]) -> Plan {
    let options = Options { leave: leave.iter().map(ToString::to_string).collect(), ..Options::default() };
    plan_with(mock, names, &options, None)
}

fn list_groups(plan: &Plan) -> Vec<Vec<&str>> {
    plan.groups.iter().map(|group| group.projects.iter().map(|project| project.name.as_str()).collect()).collect()
}

fn count_blockers(plan: &Plan, text: &str) -> usize {
    plan.list_blockers().iter().filter(|line| line.contains(text)).count()
}

#[test]
fn plan_has_groups_capacity_and_downtime() {
    let plan = plan_leaving(&MockSource::start(), &[], &[]);
    assert_eq!(list_groups(&plan), [["admin"], ["lab"], ["shop"]]);
    assert_eq!(plan.groups.iter().map(|group| group.is_ready).collect::<Vec<_>>(), [false, true, true], "{plan}");
    assert_eq!(plan.shared.list_refusals().count(), 0, "{plan}");
    let needed = Demand { running_servers: 1, vcpus: 2, memory_mib: 512, adopted_gib: 100, ..Demand::default() };
    assert_eq!(plan.needed, needed);
    assert_eq!(plan.groups[1].downtime, None);
    assert_eq!(json!(plan)["groups"][2]["downtime"], json!({ "seconds": 15, "copy_seconds": 0 }));
    assert!(plan.to_string().contains("Project shop: ready\n  Downtime: one reboot plus about 15 s\n"), "{plan}");
}

#[test]
fn faults_of_the_source_do_not_change_the_plan() {
    let mock = MockSource::start();
    let expected = plan_leaving(&mock, &[], &[]);
    mock.state().page_size = 1;
    mock.state().inject("ports marker", 1, Fault::Change(State::expire_tokens));
    mock.state().inject("servers marker", 2, Fault::Respond(Response::new(429, "")));
    mock.state().inject("volumes", 1, Fault::Cut);
    assert_eq!(plan_leaving(&mock, &[], &[]), expected);
    let state = mock.state();
    assert_eq!(state.count("POST auth/tokens"), 3);
    assert_eq!(state.count("GET"), state.requests.len() - 3);
}

#[test]
fn copied_disks_extend_the_downtime() {
    let plan = plan_with(&MockSource::start(), &["shop"], &Options { copy_disks: true, ..Options::default() }, None);
    assert_eq!(plan.groups[0].downtime, Some(Downtime { seconds: 3087, copy_seconds: 3072 }));
}

#[test]
fn only_an_overlay_network_joins_projects() {
    let mock = MockSource::start();
    mock.state().insert("network/ports", OFFICE.build_port(LAB, 20));
    assert_eq!(list_groups(&plan_leaving(&mock, &["lab"], &[])), [["lab"]]);
    mock.state().insert("network/ports", LAN.build_port(LAB, 20));
    for name in ["lab", "shop"] {
        let plan = plan_leaving(&mock, &[name], &[]);
        assert_eq!(list_groups(&plan), [["lab", "shop"]]);
        assert_eq!(plan.groups[0].reasons.len(), 1);
        assert_eq!(plan.needed.running_servers, 1);
    }
}

#[test]
fn refusal_of_the_rehearsal_blocks_until_it_is_left() {
    let mock = MockSource::start();
    let mut port = LAN.build_port(SHOP, 20);
    port["fixed_ips"][0]["ip_address"] = "192.0.2.1".into();
    port["name"] = "a\n\u{1b}[2J".into();
    mock.state().insert("network/ports", port);
    let plan = plan_leaving(&mock, &["shop"], &["typo"]);
    assert_eq!(count_blockers(&plan, &LAN.port_id(20)), 1, "{plan}");
    assert!(plan.to_string().contains(r"port a\n\u{1b}[2J ("), "{plan}");
    assert!(plan.warnings[0].starts_with("--leave typo "));
    let plan = plan_leaving(&mock, &["shop"], &[&LAN.port_id(20)]);
    assert!(plan.groups[0].is_ready, "{plan}");
    assert_eq!(plan.groups[0].section.resources["port"].left, 1);
}

#[test]
fn server_is_refused_without_its_volume() {
    let plan = plan_leaving(&MockSource::start(), &["shop"], &[VOLUME]);
    assert_eq!(
        count_blockers(&plan, &format!("({SERVER}): it needs volume {VOLUME}, which is not imported")),
        1,
        "{plan}"
    );
}

#[test]
fn cell_adds_its_conflicts_and_its_capacity() {
    let mock = MockSource::start();
    let scratch = ScratchCell::start().unwrap();
    let source = mock.open(Access::ReadOnly);
    let options = Options::default();
    // Another network occupies the VLAN of `office`.
    let mut shared = read::read_shared(&source, &options).unwrap();
    shared.body_mut(ItemKind::Network, &OFFICE.id()).unwrap()["id"] = SERVER.into();
    let rename = |document: &Document| Document { id: document.id.replace(&OFFICE.id(), SERVER), ..document.clone() };
    let shared: Inventory = shared.iter().filter(|document| document.kind != ItemKind::Subnet).map(rename).collect();
    let run = scratch.begin().unwrap();
    let failures = Manifest::new(&shared, &options).apply(scratch.cell(), &run, importer::Action::Create, &|_, _| {});
    assert_eq!(failures, Ok(Vec::new()));

    let plan = plan_with(&mock, &["shop", "lab"], &options, Some(scratch.cell()));
    assert_eq!(plan.shared.resources["network"].refused, 1, "{plan}");
    assert_eq!(
        count_blockers(
            &plan,
            &format!("port {}: it needs network {}, which is refused: ", OFFICE.port_id(10), OFFICE.id())
        ),
        1,
        "{plan}"
    );
    assert!(plan.groups[0].is_ready, "{plan}");
    assert!(plan.warnings[0].contains("need 2 vCPUs, but the cell has 0 free"), "{plan}");
}

#[test]
fn resources_of_other_services_are_named() {
    let mock = MockSource::start();
    mock.state().add_service("load-balancer", "octavia");
    mock.state().add_service("key-manager", "barbican");
    for (id, project) in [("one", LAB), ("two", SHOP)] {
        mock.state().insert("octavia/lbaas/loadbalancers", json!({ "id": id, "name": "www", "project_id": project }));
    }
    let plan = plan_leaving(&mock, &["lab"], &[]);
    assert_eq!([count_blockers(&plan, ""), count_blockers(&plan, "load balancer www (one)")], [1, 1], "{plan}");
    assert!(plan.warnings[0].contains("key-manager"));
    assert!(plan_leaving(&mock, &["lab"], &["one"]).groups[0].is_ready);
    mock.state().inject("lbaas", 8, Fault::Respond(Response::new(503, "")));
    assert_eq!(count_blockers(&plan_leaving(&mock, &["lab"], &[]), "--leave load-balancer"), 1);
    assert!(plan_leaving(&mock, &["lab"], &["load-balancer"]).groups[0].is_ready);
}

#[test]
fn load_balancer_is_refused_without_its_certificate() {
    let mock = MockSource::start();
    add_balancer(&mut mock.state(), "amphora");
    mock.state().add_service("key-manager", "barbican");
    let plan = plan_leaving(&mock, &["shop"], &[]);
    assert!(plan.groups[0].is_ready, "{plan}");

    let secret = format!("https://elsewhere.invalid/v1/secrets/{VOLUME}");
    let listener = json!({ "id": SERVER, "protocol": "TERMINATED_HTTPS", "protocol_port": 443, "default_tls_container_ref": secret });
    mock.state().insert("octavia/lbaas/listeners", listener);
    mock.state().find("octavia/lbaas/loadbalancers", BALANCER).unwrap()["listeners"] = json!([{ "id": SERVER }]);
    mock.state().inject("/barbican/ payload", 1, Fault::Respond(Response::new(403, "{}")));
    assert_eq!(count_blockers(&plan_leaving(&mock, &["shop"], &[]), "[service_auth]"), 1);
}

#[test]
fn exposed_amphora_blocks_until_its_failover_is_accepted() {
    const AMPHORA_SERVER: &str = "7b0c1d52-3f6e-4c1a-9d55-0a4e6f1b2c3d";
    for (network, blockers) in [(OFFICE, 1), (LAN, 0)] {
        let mock = MockSource::start();
        add_balancer(&mut mock.state(), "amphora");
        let amphora = json!({ "id": "1", "compute_id": AMPHORA_SERVER, "loadbalancer_id": BALANCER });
        mock.state().insert("octavia/octavia/amphorae", amphora);
        let mut port = network.build_port(LAB, 77);
        port["device_id"] = AMPHORA_SERVER.into();
        port["device_owner"] = "compute:nova".into();
        mock.state().insert("network/ports", port);
        let plan = plan_leaving(&mock, &["shop"], &[]);
        assert_eq!(count_blockers(&plan, "octavia-health-manager"), blockers, "{plan}");
        let plan = plan_leaving(&mock, &["shop"], &[AMPHORAE]);
        assert!(plan.groups[0].is_ready, "{plan}");
    }
}

#[test]
fn dns_records_and_bgp_block_until_they_are_accepted() {
    let mock = MockSource::start();
    add_router(&mut mock.state());
    mock.state().add_service("dns", "designate");
    mock.state().insert("network/extensions", json!({ "alias": "bgp" }));
    mock.state().insert("network/bgp-speakers", json!({ "id": "1", "name": "edge", "networks": [OFFICE.id()] }));
    mock.state().find("network/subnets", &LAN.subnet_id()).unwrap()["dns_publish_fixed_ip"] = true.into();
    mock.state().find("network/networks", &LAN.id()).unwrap()["dns_domain"] = "example.com.".into();
    mock.state().find("network/ports", &LAN.port_id(10)).unwrap()["dns_name"] = "web".into();
    let plan = plan_leaving(&mock, &["shop"], &[]);
    let texts = ["DNS record web.example.com.", "BGP announcement edge for gate"];
    assert_eq!(texts.map(|text| count_blockers(&plan, text)), [1, 1], "{plan}");
    let plan = plan_leaving(&mock, &["shop"], &[DNS_RECORDS, BGP]);
    assert!(plan.groups[0].is_ready, "{plan}");
}

#[test]
fn users_who_gain_or_lose_access_are_named() {
    let mock = MockSource::start();
    let scratch = ScratchCell::start().unwrap();
    let source = mock.open(Access::ReadOnly);
    let options = Options::default();
    let shared = read::read_shared(&source, &options).unwrap();
    let run = scratch.begin().unwrap();
    Manifest::new(&shared, &options).apply(scratch.cell(), &run, importer::Action::Create, &|_, _| {}).unwrap();
    let compare = || {
        let shared = read::read_shared(&source, &options).unwrap();
        let differences = logins::compare(&source, scratch.cell(), &shared, &[SHOP.to_owned()]).unwrap();
        Vec::from_iter(differences.into_iter().map(|it| it.text))
    };
    assert_eq!(compare(), [""; 0]);

    let bob = json!({ "id": "bob", "name": "Bob", "domain_id": "default", "enabled": true });
    mock.state().insert("identity/users", bob);
    mock.state().list("identity/role_assignments")[0]["user"]["id"] = "bob".into();
    let expected = [
        format!("alice ({USER}) has no role in the source, and member, reader here"),
        "Bob (bob) loses access: the cell has no user with that id".to_owned(),
    ];
    assert_eq!(compare(), expected);
}

#[test]
fn source_without_cinder_has_no_volumes() {
    let mock = MockSource::start();
    mock.state().token["catalog"]
        .as_array_mut()
        .unwrap()
        .retain(|service| !service["type"].to_string().contains("volume"));
    let plan = plan_leaving(&mock, &["lab", "shop"], &[]);
    assert!(plan.groups[0].is_ready, "{plan}");
    assert_eq!(count_blockers(&plan, &format!("({SERVER}): ")), 1, "{plan}");
    assert_eq!(mock.state().count("/volume/"), 0);
}

#[test]
fn vpn_service_blocks_its_project() {
    let mock = MockSource::start();
    mock.state().insert("network/extensions", json!({ "alias": "vpnaas" }));
    mock.state().insert("network/vpn/vpnservices", json!({ "id": "one", "project_id": LAB }));
    assert_eq!(count_blockers(&plan_leaving(&mock, &["lab"], &[]), "VPN service one"), 1);
}

#[test]
fn project_is_found_by_id_name_or_domain() {
    let document = |kind, id: &str, body| Document { kind, id: id.to_owned(), project: None, body };
    let inventory = Inventory::from_iter([
        document(ItemKind::Domain, "d", json!({ "name": "Corp" })),
        document(ItemKind::Project, "1", json!({ "name": "shop", "domain_id": "d" })),
        document(ItemKind::Project, "2", json!({ "name": "Shop", "domain_id": "default" })),
        document(ItemKind::Project, "3", json!({ "name": "1", "domain_id": "d" })),
        document(ItemKind::Project, "4", json!({ "name": "a/b", "domain_id": "d" })),
    ]);
    let find = |name: &str| find_projects(&inventory, &[name.to_owned()]);
    for (name, id) in [("1", "1"), ("corp/SHOP", "1"), ("Corp/1", "3"), ("a/b", "4")] {
        assert_eq!(find(name).unwrap(), [id]);
    }
    assert!(find("shop").unwrap_err().to_string().ends_with("Corp/shop, default/Shop"));
    assert_eq!(find("lab"), Err(ProjectError::Unknown("lab".to_owned())));
    assert_eq!(["3", "4", "5"].map(|id| name_project(&inventory, id)), ["Corp/1", "a/b", "5"]);
}

#[test]
fn server_has_exactly_the_nics_that_nova_has_plugged() {
    let mock = MockSource::start();
    let mut port = OFFICE.build_port(LAB, 20);
    port["device_id"] = SERVER.into();
    port["device_owner"] = "compute:nova".into();
    let listed = json!({ "interfaceAttachments": [{ "port_id": port["id"], "mac_addr": port["mac_address"] }] });
    mock.state().fixed.insert(format!("compute/servers/{SERVER}/os-interface"), listed);
    mock.state().insert("network/ports", port);
    mock.state().find("network/ports", &LAN.port_id(10)).unwrap()["device_owner"] = "changed".into();
    let source = mock.open(Access::ReadOnly);
    let options = Options::default();
    let shop = [SHOP.to_owned()];
    for projects in [Projects::All, Projects::Only(&shop)] {
        let mut inventory = read::read_shared(&source, &options).unwrap();
        read::read_projects(&source, &options, projects, &mut inventory).unwrap();
        let nics = inventory.get(ItemKind::Server, SERVER).unwrap().body["mainstay:nics"].as_array().unwrap();
        let ports = Vec::from_iter(nics.iter().map(|nic| nic["port"].as_str().unwrap().to_owned()));
        assert_eq!(ports, [LAN.port_id(10), OFFICE.port_id(10)]);
    }
}

#[test]
fn omissions_are_named_and_block_nothing() {
    let mock = MockSource::start();
    mock.state().fixed.insert("volume".to_owned(), json!({ "versions": [{ "version": "3.62" }] }));
    for project in [LAB, SHOP] {
        mock.state().insert("volume/default-types", json!({ "project_id": project, "volume_type_id": "fast" }));
    }
    let servers = json!({ "servers": [{ "id": "gone", "name": "old", "tenant_id": LAB, "status": "SOFT_DELETED" }] });
    mock.state().inject("deleted=true status=SOFT_DELETED", 1, Fault::Respond(Response::new(200, servers)));
    let plan = plan_leaving(&mock, &["lab"], &[]);
    for text in ["lab: ready", "soft-deleted server old (gone)", "default volume type fast", "console logs"] {
        assert_eq!(plan.to_string().matches(text).count(), 1, "{text}: {plan}");
    }
    assert_eq!(mock.state().count("/v3/default-types"), 1);

    mock.state().inject("default-types", 1, Fault::Respond(Response::new(403, "{}")));
    let plan = plan_leaving(&mock, &["lab"], &[]);
    assert!(plan.groups[0].is_ready && plan.warnings[0].starts_with("No default volume type"), "{plan}");
}
