//! The rights of a network's owner, and of the projects that it is shared with.

use super::*;
use crate::tests::extensions::subnet_on;

#[tokio::test]
async fn owner_sees_and_deletes_but_cannot_use_foreign_port() {
    let site = site().await;
    let network = site.add(ME, "network", json!({})).await;
    site.share("network", &network.id, "p2").await;
    site.share("network", &network.id, "p3").await;
    let new = json!({ "network_id": network.id, "name": "theirs", "device_owner": "compute:nova", "tags": ["old"] });
    let port = site.add(OTHER, "port", new).await;
    assert_eq!(site.look_at(READER, &port).await["project_id"], "p2");
    assert!(site.look_at(THIRD, &port).await.is_null());
    for (query, count) in [("name=theirs", 1), ("project_id=p2", 1), ("project_id=p1", 0)] {
        assert_eq!(site.column(ME, &format!("ports?{query}"), "ports", "id").await.len(), count, "{query}");
    }
    assert_eq!(site.try_set(ME, &port, json!({ "name": "mine" })).await, 403);
    assert_eq!(site.try_add(ME, "trunk", json!({ "port_id": port.id })).await, 403);
    assert_eq!(site.call(ME, &format!("PUT {}/tags/new", port.path), Value::Null).await.0, 403);
    site.ok(ME, &format!("DELETE {}/tags/old", port.path), Value::Null).await;
    assert_eq!(site.try_delete(ME, &port).await, 403);
    assert_eq!(site.try_set(OTHER, &port, json!({ "device_owner": "" })).await, 200);
    for (token, status) in [(THIRD, 404), (READER, 403), (ME, 204)] {
        assert_eq!(site.try_delete(token, &port).await, status, "{token}");
    }
    assert_eq!(site.ok(OTHER, "GET quotas/p2/details", Value::Null).await["quota"]["port"]["used"], 0);
}

#[tokio::test]
async fn owner_changes_and_deletes_foreign_subnet() {
    let site = site().await;
    let network = site.add(ME, "network", json!({})).await;
    site.share("network", &network.id, "p2").await;
    let subnet = site.add(ADMIN, "subnet", subnet_on(&network, "10.1.0.0/24")).await;
    for (token, statuses) in [(THIRD, [404, 404]), (OTHER, [403, 403]), (ME, [200, 204])] {
        let renamed = site.try_set(token, &subnet, json!({ "name": "x" })).await;
        assert_eq!([renamed, site.try_delete(token, &subnet).await], statuses, "{token}");
    }
}

#[tokio::test]
async fn router_needs_a_policy_that_names_its_project() {
    let site = site().await;
    let network = site.add(ADMIN, "network", json!({ "project_id": "p1", "shared": true })).await;
    let subnet = site.add(ME, "subnet", subnet_on(&network, "10.1.0.0/24")).await;
    let router = site.add(OTHER, "router", json!({})).await;
    let port = site.add(OTHER, "port", json!({ "network_id": network.id })).await;
    let line = format!("PUT {}/add_router_interface", router.path);
    for interface in [json!({ "subnet_id": subnet.id }), json!({ "port_id": port.id })] {
        assert_eq!(site.refused(OTHER, &line, interface).await, "400 BadRequest");
    }
    site.share("network", &network.id, "p2").await;
    site.ok(OTHER, &line, json!({ "port_id": port.id })).await;
    assert_eq!(site.refused(ME, &format!("DELETE {}", port.path), Value::Null).await, "409 ServicePortInUse");
}
