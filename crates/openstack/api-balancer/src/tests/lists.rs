//! Filters, sorting and pagination.

use super::*;

impl Cloud {
    /// The names in a page of load balancers, and the path that each of its links names.
    async fn page(&self, path: &str) -> (Vec<String>, Value) {
        let page = self.get(BLUE, path).await;
        let names = page["loadbalancers"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned());
        let links = page["loadbalancers_links"].as_array().unwrap().iter().map(|link| {
            let path = link["href"].as_str().unwrap().strip_prefix("https://cloud").unwrap();
            (link["rel"].as_str().unwrap().to_owned(), Value::from(path))
        });
        (names.collect(), links.collect())
    }
}

#[tokio::test]
async fn lists_are_filtered_and_sorted() {
    let cloud = Cloud::new().await;
    let listener = json!([{ "protocol": "TCP", "protocol_port": 80 }]);
    let first = cloud.balancer(BLUE, json!({ "name": "b", "tags": ["x", "y"], "listeners": listener })).await;
    cloud.balancer(BLUE, json!({ "name": "a", "tags": ["x"], "listeners": listener })).await;
    cloud.balancer(BLUE, json!({ "name": "c", "admin_state_up": false })).await;
    for (query, expected) in [
        ("", "bac"),
        ("sort=name", "abc"),
        ("sort=admin_state_up:desc,name:desc", "bac"),
        ("sort_key=name&sort_dir=desc", "cba"),
        ("name=a&name=c", "ac"),
        ("admin_state_up=False", "c"),
        (&format!("vip_address={}", first["vip_address"].as_str().unwrap()), "b"),
        (&format!("mainstay:search={}", first["vip_address"].as_str().unwrap()), "b"),
        (&format!("mainstay:search={}", &id(&first)[..13]), "b"),
        ("mainstay:search=A&sort=provider", "a"),
        ("sort=created_at:desc", "cab"),
        ("tags=x,y", "b"),
        ("tags=x&tags=y", "b"),
        ("tags-any=x,y", "ba"),
        ("not-tags=x,y", "ac"),
        ("not-tags-any=x,y", "c"),
    ] {
        assert_eq!(cloud.page(&format!("loadbalancers?{query}")).await.0.concat(), expected, "{query}");
    }
    for name in ["loadbalancer_id", "load_balancer_id"] {
        let found = cloud.get(BLUE, &format!("listeners?{name}={}&protocol_port=80&fields=id", id(&first))).await;
        assert_eq!(found["listeners"], json!([{ "id": id(&first["listeners"][0]) }]));
    }
    let marker = format!("marker={}", id(&first["listeners"][0]));
    for query in ["colour=red", "health_monitor_id=a", "sort=colour", "sort=name:up", "limit=many", "marker=a", &marker]
    {
        cloud.refused(BLUE, &format!("GET loadbalancers?{query}"), Value::Null, 400).await;
    }
}

#[tokio::test]
async fn links_lead_through_more_than_one_slice() {
    let cloud = Cloud::new().await;
    cloud.check(ADMIN, "PUT quotas/blue", json!({ "quota": { "loadbalancer": -1 } }), 202).await;
    let names: Vec<String> = (10..46).map(|number| number.to_string()).collect();
    for name in &names {
        cloud.balancer(BLUE, json!({ "name": name })).await;
    }
    let follow = async |links: &Value, relation: &str| cloud.page(links[relation].as_str().unwrap()).await;
    let first = cloud.page("loadbalancers?limit=15&sort=name&fields=name").await;
    let second = follow(&first.1, "next").await;
    let last = follow(&second.1, "next").await;
    assert_eq!([first.0.as_slice(), &second.0, &last.0].concat(), names);
    assert_eq!((&first.1["previous"], &last.1["next"]), (&Value::Null, &Value::Null));
    assert_eq!(follow(&last.1, "previous").await, second);
    assert_eq!(follow(&second.1, "previous").await, first);

    // The default order is read from the index, with the same result as a sort by the same key.
    let (all, _) = cloud.page("loadbalancers?sort=project_id").await;
    let first = cloud.page("loadbalancers?limit=2").await;
    let second = follow(&first.1, "next").await;
    assert_eq!([first.0.as_slice(), &second.0].concat(), all[..4]);
    assert_eq!(follow(&second.1, "previous").await, first);
    let long = cloud.page("loadbalancers?limit=32").await;
    assert_eq!([long.0.as_slice(), &follow(&long.1, "next").await.0].concat(), all);
    assert_eq!(cloud.page("loadbalancers?limit=2&page_reverse=true").await.0, all[34..]);
    assert_eq!(cloud.page("loadbalancers?name=45").await.0, ["45"]);
}
