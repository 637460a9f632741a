//! Failures of a server's host, as tenants and administrators see them.

use std::sync::Arc;

use names::{Listing, Status, Version};
use node_spec::Failure;
use pki::{Identity, Role};
use servers::{Action, ActionStep, Server};
use store::{Record, Txn};
use world::Wall;

use super::*;

const RAW: &str = "QEMU did not start: /usr/bin/qemu on node-1: error while loading shared libraries";

fn list_agent(cloud: &Cloud, status: Status) {
    let identity = Identity { cell: "c".to_owned(), role: Role::Agent, name: "node-1".to_owned() };
    let listing = Listing { status, ..Listing::new(identity, [Role::Agent], "127.0.0.1:1") };
    cloud.directory.replace(Version { instance: 1, number: 1 }, [Arc::new(listing)]);
}

#[tokio::test]
async fn unreachable_host_is_shown_and_refuses_actions() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    let host_status = async |token: &str, version: &str| {
        let shown = cloud.get(token, version, &format!("/servers/{id}")).await.is(200)["server"].clone();
        let listed = cloud.get(token, version, "/servers/detail?all_tenants=0").await.is(200)["servers"][0].clone();
        assert!(token == ADMIN || listed.get("host_status") == shown.get("host_status"), "{listed}");
        shown["host_status"].as_str().unwrap_or("absent").to_owned()
    };
    let (path, reboot) = (format!("/servers/{id}/action"), json!({ "reboot": { "type": "HARD" } }));

    list_agent(&cloud, Status::Left { since: Wall::from_micros(1) });
    let shown = [host_status(BLUE, "2.16").await, host_status(BLUE, "2.15").await, host_status(ADMIN, "2.16").await];
    assert_eq!(shown, ["UNKNOWN", "absent", "DOWN"]);
    let refused = cloud.send(BLUE, "2.1", "POST", &path, reboot.clone()).await.is(409).to_string();
    assert!(refused.contains("The host is unreachable") && !refused.contains("node-1"), "{refused}");
    cloud.send("blue:reader", "2.1", "POST", &path, reboot.clone()).await.is(403);
    assert_eq!(cloud.operations(), 0);

    list_agent(&cloud, Status::Alive);
    assert_eq!([host_status(BLUE, "2.16").await, host_status(ADMIN, "2.16").await], ["absent", "UP"]);
    cloud.send(BLUE, "2.1", "POST", &path, reboot).await.is(202);
}

#[tokio::test]
async fn only_administrators_see_the_error_of_a_host() {
    assert_shown_as(&node_spec::failure!(NetworkSetupFailed, "{RAW}"), "The host could not set up").await;
}

#[tokio::test]
async fn fault_without_a_code_is_explained_by_its_text() {
    assert_shown_as(&Failure::from_fields(RAW.into(), None), "The hypervisor on the host could not start").await;
}

async fn assert_shown_as(failure: &Failure, cause: &str) {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    let failed = cloud.view.read(|reader| {
        let (mut server, revision) = reader.get_by_text::<Server>(&id).unwrap().unwrap();
        let (mut action, _) = Action::decode_entry(reader.range(Action::of(server.id)).next().unwrap().1).unwrap();
        let at = server.created;
        server.state = servers::State::Error(Some(servers::Fault::internal(failure.clone(), at)));
        action.message = Some(failure.clone());
        action.steps =
            vec![ActionStep { name: "build".into(), start: at, took_us: 1, error: Some(failure.clone()), undo: false }];
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode()).put(action.key(), action.encode());
        (txn, action.request_id)
    });
    let (txn, request) = failed.await.unwrap();
    cloud.view.store().commit(txn).await.unwrap();

    let (server, actions) = (format!("/servers/{id}"), format!("/servers/{id}/os-instance-actions"));
    let action = format!("{actions}/{request}");
    for path in [server.as_str(), "/servers/detail", actions.as_str(), action.as_str()] {
        let shown = cloud.get(BLUE, "2.96", path).await.is(200).to_string();
        assert!(shown.contains(cause), "{shown}");
        assert!(!shown.contains("QEMU") && !shown.contains("node-1"), "{shown}");
        assert!(shown.contains(&format!("contact your operator. Request ID: {request}")), "{shown}");
    }
    assert_eq!(cloud.get(ADMIN, "2.96", &server).await.is(200)["server"]["fault"]["details"], RAW);
    let event = cloud.get(ADMIN, "2.96", &action).await.is(200)["instanceAction"]["events"][0].clone();
    assert_eq!([&event["traceback"], &event["details"]], [RAW, RAW]);
}
