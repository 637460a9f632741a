//! A source that refuses requests, fails after it has applied them, or answers for disabled resources.

use serde_json::json;

use super::assert_fails;
use super::lab::Lab;
use crate::mock::sample::{BALANCER, LAN, OFFICE, ROUTER, add_balancer, add_router};
use crate::mock::{Fault, Response};

fn refuse() -> Fault {
    Fault::Respond(Response::new(403, "{}"))
}

#[test]
fn write_that_the_source_refuses_stops_no_guest() {
    let lab = Lab::start_with(add_router);
    for pattern in ["PUT /ports/", "PUT /routers/", "lock"] {
        lab.mock.state().inject(pattern, 1, refuse());
        assert_fails(lab.cut_over(), "403");
        lab.assert_in_source();
    }
    assert_eq!(lab.mock.state().count("os-stop"), 0);
}

#[test]
fn cutover_that_fails_in_the_downtime_restarts_the_guests() {
    let lab = Lab::start_with(add_router);
    lab.on_line("cutover: fence:", |lab| lab.mock.state().inject("PUT /routers/", 1, refuse()));
    assert_fails(lab.cut_over(), ROUTER);
    lab.assert_in_source();
    assert_eq!(lab.read("network/ports", &OFFICE.port_id(2))["admin_state_up"], true);
    assert_eq!(["os-stop", "os-start"].map(|action| lab.mock.state().count(action)), [1, 1]);
}

#[test]
fn requests_that_fail_after_their_effect_are_reversed() {
    let lab = Lab::start_with(add_router);
    let inject = || {
        for pattern in ["PUT /ports/", "PUT /routers/", "PUT /subnets/", "PATCH /projects/", "POST /action"] {
            lab.mock.state().inject(pattern, 1, Fault::FailAfterwards);
        }
    };
    let is_router_up = || lab.read("network/routers", ROUTER)["admin_state_up"] == true;
    inject();
    lab.cut_over().unwrap();
    lab.assert_in_cell();
    assert!(!is_router_up());
    inject();
    lab.roll_back().unwrap();
    lab.assert_in_source();
    assert!(is_router_up());
}

#[test]
fn rollback_is_not_done_while_a_router_is_down() {
    let lab = Lab::start_with(add_router);
    lab.cut_over().unwrap();
    lab.on_line("rollback: start:", |lab| {
        lab.edit("network/routers", ROUTER, |it| it["admin_state_up"] = json!(false))
    });
    assert_fails(lab.roll_back(), "its admin_state_up is not the original one");
    lab.roll_back().unwrap();
    assert_eq!(lab.read("network/routers", ROUTER)["admin_state_up"], true);
}

#[test]
fn ovn_loses_shared_addresses_until_the_rollback() {
    let lab = Lab::start_with(|state| {
        state.insert("network/extensions", json!({ "alias": "agent" }));
        state.insert("network/agents", json!({ "id": "1", "agent_type": "OVN Controller agent" }));
    });
    lab.edit("network/ports", &OFFICE.port_id(10), |port| {
        port["binding:host_id"] = json!("old-1");
        // The mock binds nothing.
        port["binding:vif_type"] = json!("unbound");
    });
    let read_addresses = |id: String| {
        let port = lab.read("network/ports", &id);
        ["mac_address", "fixed_ips", "binding:host_id"].map(|name| port[name].clone())
    };
    let before = [LAN, OFFICE].map(|network| read_addresses(network.port_id(10)));
    lab.cut_over().unwrap();
    let [mac, addresses, _] = read_addresses(OFFICE.port_id(10));
    assert_ne!(mac, before[1][0]);
    assert_eq!(addresses, json!([]));
    assert_eq!(read_addresses(LAN.port_id(10)), before[0]);
    lab.roll_back().unwrap();
    assert_eq!(read_addresses(OFFICE.port_id(10)), before[1]);
}

#[test]
fn load_balancer_of_ovn_is_disabled_restored_and_deleted() {
    let lab = Lab::start_with(|state| add_balancer(state, "ovn"));
    let read_state = || lab.read("octavia/lbaas/loadbalancers", BALANCER)["admin_state_up"].clone();
    lab.cut_over().unwrap();
    assert_eq!(read_state(), false);
    lab.roll_back().unwrap();
    assert_eq!(read_state(), true);
    lab.cut_over().unwrap();
    lab.commit().unwrap();
    assert_eq!(read_state(), json!(null));
}
