//! Deleted servers are listed on request for a while, and their hours count towards usage.

use serde_json::{Value, json};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

fn names(servers: &Value) -> String {
    let names: Vec<&str> =
        servers["servers"].as_array().unwrap().iter().map(|server| server["name"].as_str().unwrap()).collect();
    names.join(" ")
}

#[tokio::test]
async fn deleted_servers_are_listed_only_on_request() {
    let cloud = Cloud::new().await;
    let gone = cloud.server(BLUE, "gone", json!({})).await;
    let remaining = cloud.server(BLUE, "kept", json!({})).await;
    cloud.server("red:member", "other", json!({})).await;
    for id in [&gone, &remaining] {
        cloud.build(id).await;
    }
    cloud.mark_deleted(&gone, 60).await;
    cloud.get(BLUE, "2.1", &format!("/servers/{gone}")).await.is(404);
    for (token, query, want) in [
        (BLUE, "", "kept"),
        (BLUE, "?changes-since=2000-01-01T00:00:00Z", "kept gone"),
        (BLUE, "?changes-since=2999-01-01T00:00:00Z", ""),
        // As in Nova, only administrators have this filter.
        (BLUE, "?deleted=true", "kept"),
        (ADMIN, "?all_tenants=1&deleted=true", "gone"),
        (ADMIN, "?all_tenants=1&status=deleted", "gone"),
        (ADMIN, "?all_tenants=1&deleted=true&name=kept", ""),
        (ADMIN, "?all_tenants=1&deleted=false&changes-since=2000-01-01T00:00:00Z", "other kept"),
        (
            ADMIN,
            "?all_tenants=1&changes-since=2000-01-01T00:00:00Z&sort_key=display_name&sort_dir=asc",
            "gone kept other",
        ),
    ] {
        let found = cloud.get(token, "2.1", &format!("/servers{query}")).await.is(200);
        assert_eq!(names(&found), want, "{token} {query}");
    }
    cloud.get(BLUE, "2.1", "/servers?status=DELETED").await.is(403);
    let shown = cloud.get(BLUE, "2.1", "/servers/detail?changes-since=2000-01-01T00:00:00Z&name=gone").await.is(200);
    let shown = &shown["servers"][0];
    assert_eq!((&shown["status"], &shown["OS-EXT-STS:vm_state"]), (&json!("DELETED"), &json!("deleted")));
    assert_ne!(shown["OS-SRV-USG:terminated_at"], Value::Null);
    // Pagination continues after a marker that has since been deleted.
    let next = cloud.get(BLUE, "2.1", &format!("/servers?marker={remaining}")).await.is(200);
    assert_eq!(names(&next), "");
    cloud.mark_deleted(&remaining, 60).await;
    cloud.get(BLUE, "2.1", &format!("/servers?marker={remaining}")).await.is(200);
}

/// Fetches all pages of a project's usage as Horizon does: until one is empty.
async fn pages(cloud: &Cloud, limit: usize) -> Vec<Value> {
    let (mut pages, mut marker) = (Vec::new(), String::new());
    loop {
        let path = format!("/os-simple-tenant-usage/blue?start=2000-01-01&limit={limit}{marker}");
        let page = cloud.get(BLUE, "2.40", &path).await.is(200);
        let Some(servers) = page["tenant_usage"]["server_usages"].as_array() else {
            assert_eq!(page, json!({ "tenant_usage": {} }));
            return pages;
        };
        marker = format!("&marker={}", servers.last().unwrap()["instance_id"].as_str().unwrap());
        pages.push(page);
        assert!(pages.len() < 10, "pagination does not terminate");
    }
}

#[tokio::test]
async fn project_usage_pagination_terminates() {
    let cloud = Cloud::new().await;
    let mut ids = Vec::new();
    for name in ["a", "b", "c"] {
        ids.push(cloud.server(BLUE, name, json!({})).await);
        cloud.build(ids.last().unwrap()).await;
    }
    cloud.mark_deleted(&ids[1], 7200).await;
    let two = pages(&cloud, 2).await;
    let servers = |pages: &[Value]| -> Vec<Value> {
        let all = pages.iter().flat_map(|page| page["tenant_usage"]["server_usages"].as_array().unwrap());
        all.map(|server| json!([server["name"], server["state"]])).collect()
    };
    assert_eq!(servers(&two), [json!(["c", "active"]), json!(["b", "terminated"]), json!(["a", "active"])]);
    assert_eq!(servers(&pages(&cloud, 1000).await), servers(&two));
    let next = two[0]["tenant_usage_links"][0]["href"].as_str().unwrap();
    assert!(next.contains("/os-simple-tenant-usage/blue?") && next.contains(&ids[1]), "{next}");
    assert_eq!(two[1]["tenant_usage_links"], Value::Null);
    let all = cloud.get(ADMIN, "2.40", "/os-simple-tenant-usage?start=2000-01-01&detailed=1").await.is(200);
    assert_eq!(all["tenant_usages"][0]["server_usages"][1]["uptime"], 7200);
    cloud.get(BLUE, "2.40", "/os-simple-tenant-usage/blue?marker=none").await.is(400);
    cloud.get(BLUE, "2.75", "/os-simple-tenant-usage/blue?detailed=1").await.is(400);
}
