//! Fences, allocation pools and deletions in the mock source.

use super::*;
use crate::document::{Inventory, Projects};
use crate::mock::sample::{LAN, OFFICE, SERVER, SHOP};
use crate::mock::{Fault, MockSource, Response, State};
use crate::neutron::{format_pools, parse_pools};
use crate::options::Options;
use crate::read;
use crate::source::Access;

fn read_all(source: &Source, options: &Options) -> Inventory {
    let mut inventory = read::read_shared(source, options).unwrap();
    read::read_projects(source, options, Projects::All, &mut inventory).unwrap();
    inventory
}

fn find_subnet(state: &mut State) -> &mut Value {
    state.find("network/subnets", &OFFICE.subnet_id()).unwrap()
}

fn list_pools(mock: &MockSource) -> Vec<String> {
    parse_pools(&find_subnet(&mut mock.state())["allocation_pools"]).unwrap().iter().map(ToString::to_string).collect()
}

#[test]
fn restored_port_has_its_original_state() {
    let mock = MockSource::start();
    let mut disabled = OFFICE.build_port(SHOP, 11);
    disabled["admin_state_up"] = false.into();
    mock.state().insert("network/ports", disabled);
    let source = mock.open(Access::ReadWrite);
    let originals = read_all(&source, &Options::default());
    let list_states =
        || Vec::from_iter(mock.state().list("network/ports").iter().map(|port| port["admin_state_up"] == true));
    let count_breaches = || originals.of_kind(ItemKind::Port).filter(|port| verify(&source, port).is_err()).count();

    originals.iter().try_for_each(|original| fence(&source, original)).unwrap();
    assert_eq!(list_states(), [false; 3]);
    assert_eq!(count_breaches(), 0);
    assert_eq!(mock.state().count("PUT /networks"), 0, "the shared network stays enabled");
    originals.iter().try_for_each(|original| restore(&source, original)).unwrap();
    assert_eq!(list_states(), [true, true, false]);
    assert_eq!(count_breaches(), 2);
}

#[test]
fn firewall_flows_of_a_shared_segment_are_removed() {
    let mock = MockSource::start();
    for port in mock.state().list("network/ports") {
        port["binding:vif_details"] = json!({ "ovs_hybrid_plug": false });
        port["port_security_enabled"] = true.into();
        port["security_groups"] = json!(["a", "b"]);
    }
    let source = mock.open(Access::ReadWrite);
    let originals = read_all(&source, &Options::default());
    let describe = |port: &Value| json!([port["port_security_enabled"], port["security_groups"]]);
    let list_filters = || Vec::from_iter(mock.state().list("network/ports").iter().map(describe));
    let filtered = json!([true, ["a", "b"]]);

    originals.iter().try_for_each(|original| fence(&source, original)).unwrap();
    assert_eq!(list_filters(), [filtered.clone(), json!([false, []])]);
    originals.iter().try_for_each(|original| restore(&source, original)).unwrap();
    assert_eq!(list_filters(), [filtered.clone(), filtered]);
    mock.state().list("network/ports")[1]["security_groups"] = json!(["b", "a"]);
    originals.iter().try_for_each(|original| confirm(&source, original)).unwrap();
}

#[test]
fn concurrent_changes_of_pools_both_survive() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadWrite);
    let originals = read_all(&source, &Options::default());
    // The first request is acknowledged and overwritten. The second finds another revision.
    mock.state().inject(
        "PUT /subnets",
        1,
        Fault::Respond(Response::new(200, json!({ "subnet": { "allocation_pools": [] } }))),
    );
    let shrink = |state: &mut State| {
        find_subnet(state)["allocation_pools"] = format_pools(&["10.2.0.2-10.2.0.99".parse().unwrap()]);
        find_subnet(state)["revision_number"] = 7.into();
    };
    mock.state().inject("PUT /subnets", 1, Fault::Change(shrink));
    reserve_addresses(&source, &originals).unwrap();
    assert_eq!(list_pools(&mock), ["10.2.0.2-10.2.0.9", "10.2.0.11-10.2.0.99"]);
    assert_eq!(mock.state().count("PUT /subnets"), 3);

    let used = hand_over_range(&source, &originals, "10.2.0.8/29".parse().unwrap()).unwrap_err();
    assert!(used.to_string().contains("has 10.2.0.10"), "{used}");
    hand_over_range(&source, &originals, "10.2.0.50-10.2.0.99".parse().unwrap()).unwrap();
    return_addresses(&source, &originals).unwrap();
    assert_eq!(list_pools(&mock), ["10.2.0.2-10.2.0.49"]);
}

#[test]
fn server_that_stays_retains_its_ports_and_network() {
    let mock = MockSource::start();
    mock.state().insert("network/ports", LAN.build_port(SHOP, 11));
    let source = mock.open(Access::ReadWrite);
    let originals = read_all(&source, &Options { leave: [SERVER.to_owned()].into(), ..Options::default() });
    for original in originals.iter() {
        fence(&source, original).unwrap();
        delete(&source, original).unwrap();
    }
    let state = mock.state();
    assert_eq!([state.count("PUT"), state.count("DELETE")], [0, 1]);
    assert_eq!(state.count(&format!("DELETE {}", LAN.port_id(11))), 1);
}
