//! Large lists and large requests.

use super::*;

#[tokio::test]
async fn long_list_is_complete_across_slices() {
    let site = site().await;
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "port": -1 } })).await;
    let port = json!({ "network_id": site.network().await, "port_security_enabled": false });
    for _ in 0..26 {
        site.ok(ME, "POST ports", json!({ "ports": vec![&port; 10] })).await;
    }
    let list = async |query: &str| {
        let page = site.ok(ME, &format!("GET ports?fields=id&{query}"), Value::Null).await;
        let ids = page["ports"].as_array().unwrap().iter().map(|port| port["id"].as_str().unwrap().to_owned());
        (ids.collect::<Vec<_>>(), page["ports_links"][0]["rel"] == "next")
    };
    let (all, _) = list("").await;
    assert!(all.len() == 260 && all.is_sorted_by(|one, next| one < next));
    for limit in [249, 250, 251, 260, 261] {
        assert_eq!(list(&format!("limit={limit}")).await, (all[..limit.min(260)].to_vec(), limit <= 260));
    }
    assert_eq!(list(&format!("marker={}", all[4])).await.0, all[5..]);
    assert_eq!(list("limit=255&page_reverse=True").await.0, all[5..]);
    let ids: String = all[3..].iter().map(|id| format!("id={id}&")).collect();
    assert_eq!(list(&ids).await.0, all[3..]);
    assert_eq!(list(&"sort_key=name&".repeat(1000)).await.0, all);
    assert_eq!(site.ok(ME, "GET ports?fields=unknown&limit=1", Value::Null).await["ports"], json!([{}]));
}

#[tokio::test]
async fn summaries_give_the_same_pages_as_records() {
    let site = site().await;
    for first in (0..80).step_by(10) {
        let networks: Vec<_> = (first..first + 10).map(|it| json!({ "name": format!("Net-{}", it % 9) })).collect();
        site.ok(if first < 70 { ME } else { OTHER }, "POST networks", json!({ "networks": networks })).await;
    }
    let list = async |token: &str, query: &str| {
        let (mut path, mut ids) = (format!("networks?fields=id&{query}"), Vec::new());
        loop {
            let page = site.ok(token, &format!("GET {path}"), Value::Null).await;
            ids.extend(page["networks"].as_array().unwrap().iter().map(|it| it["id"].clone()));
            let link = &page["networks_links"][0];
            let Some(next) = link["href"].as_str().filter(|_| link["rel"] == "next") else { return ids };
            path = next.strip_prefix("https://cloud/network/v2.0/").unwrap().to_owned();
        }
    };
    for (token, query, count) in [
        (ME, "sort_key=name&sort_dir=desc", 70),
        (ME, "sort_key=created_at&sort_dir=asc&mainstay:search=nET", 70),
        (ME, "sort_key=name&sort_dir=asc&mainstay:search=t-8", 7),
        (ADMIN, "sort_key=project_id&sort_dir=desc&sort_key=name&sort_dir=asc", 80),
        (ADMIN, "sort_key=name&sort_dir=asc&project_id=p1", 70),
    ] {
        // All have the same MTU, and the summaries lack that attribute.
        let expected = list(token, &format!("{query}&sort_key=mtu&sort_dir=asc")).await;
        assert_eq!(expected.len(), count, "{query}");
        assert_eq!(list(token, &format!("{query}&limit=30")).await, expected, "{query}");
    }
    let foreign = list(OTHER, "").await;
    let line = format!("GET networks?sort_key=name&marker={}", foreign[0].as_str().unwrap());
    assert_eq!(site.refused(ME, &line, Value::Null).await, "400 HTTPBadRequest");
}

#[tokio::test]
async fn oversized_lists_are_refused_before_the_work() {
    let site = site().await;
    let route = |number: usize| json!({ "destination": format!("10.{}.{}.0/24", number / 256, number % 256), "nexthop": "10.0.0.1" });
    let body = json!({ "router": { "routes": (0..1025).map(route).collect::<Vec<_>>() } });
    let (status, answer) = site.call(ME, &format!("PUT routers/{}/add_extraroutes", ids_like(&site.world)), body).await;
    assert!(status == 400 && answer.to_string().contains("at most 1024"), "{status} {answer}");
    let times: String = (2100..2301).map(|year| format!("created_at={year}-01-01T00:00:00Z&")).collect();
    assert_eq!(site.refused(ME, &format!("GET ports?{times}"), Value::Null).await, "400 HTTPBadRequest");
}
