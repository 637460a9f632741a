//! Pagination: the links traverse the whole list, and no entry is lost or repeated.

use serde_json::{Value, json};
use servers::{Server, ServerId};
use store::Record;
use world::Wall;

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

impl Cloud {
    /// Stores copies of a server, each changed by `vary` with its number from 1.
    pub(super) async fn add_copies(&self, id: &str, count: u64, vary: impl Fn(u64, &mut Server)) {
        let (original, _) = self.view.read(|reader| reader.get_by_text::<Server>(&id)).await.unwrap().unwrap().unwrap();
        for number in 1..=count {
            let id = ServerId::from_uuid(world::ids::uuid::Uuid::from_u64_pair(number * 37 % 127, 1));
            let mut server = Server { id, ..original.clone() };
            vary(number, &mut server);
            let mut txn = store::Txn::new();
            txn.create(server.key(), server.encode());
            self.view.store().commit(txn).await.unwrap();
        }
    }
}

/// The names in a list: all pages of it, or only the first.
async fn names(cloud: &Cloud, token: &str, path: &str, all: bool) -> Vec<String> {
    let kind = path.trim_start_matches("/os-").trim_start_matches('/').split(['?', '/']).next().unwrap();
    let (mut path, mut names) = (path.to_owned(), Vec::new());
    loop {
        let page = cloud.get(token, "2.53", &path).await.is(200);
        let name = |entry: &Value| {
            let named = [&entry["name"], &entry["keypair"]["name"], &entry["hypervisor_hostname"]];
            named.into_iter().find_map(Value::as_str).unwrap().to_owned()
        };
        names.extend(page[kind].as_array().unwrap().iter().map(name));
        match page[format!("{kind}_links")][0]["href"].as_str() {
            Some(next) if all => path = next.strip_prefix("https://cloud/compute/v2.1").unwrap().to_owned(),
            Some(_) | None => return names,
        }
    }
}

#[tokio::test]
async fn next_links_cover_every_list() {
    let cloud = Cloud::new().await;
    for name in ["b", "a b", "c/B", "d"] {
        cloud.server(BLUE, name, json!({})).await;
    }
    cloud.equalize_created_times().await;
    for name in ["b", "a b", "d"] {
        cloud.server(BLUE, name, json!({})).await;
        let pair = json!({ "keypair": { "name": name } });
        cloud.send(BLUE, "2.2", "POST", "/os-keypairs", pair).await.is(201);
    }
    cloud.nodes(&["node-3", "node-2"]).await;
    for (token, list, count) in [
        (BLUE, "/servers?", 7),
        (BLUE, "/servers/detail?name=B&", 5),
        (BLUE, "/servers?sort_key=display_name&sort_dir=asc&", 7),
        (ADMIN, "/servers?all_tenants=1&", 7),
        (BLUE, "/flavors?", 4),
        (BLUE, "/flavors/detail?sort_dir=desc&", 4),
        (BLUE, "/flavors?sort_key=name&", 4),
        (BLUE, "/os-keypairs?", 3),
        (ADMIN, "/os-hypervisors?", 3),
        (ADMIN, "/os-hypervisors/detail?hypervisor_hostname_pattern=node-&", 3),
    ] {
        let whole = names(&cloud, token, list, false).await;
        assert_eq!(whole.len(), count, "{list}: {whole:?}");
        for limit in 1..=count {
            let path = format!("{list}limit={limit}");
            assert_eq!(names(&cloud, token, &path, false).await, whole[..limit], "{path}");
            assert_eq!(names(&cloud, token, &path, true).await, whole, "{path}");
        }
        cloud.get(token, "2.53", &format!("{list}marker=none")).await.is(400);
    }
}

#[tokio::test]
async fn groups_hosts_and_usage_are_found_by_index() {
    let cloud = Cloud::new().await;
    let servers = [cloud.server(BLUE, "b", json!({})).await, cloud.server("red:member", "r", json!({})).await];
    for server in &servers {
        cloud.build(server).await;
    }
    for token in [BLUE, "red:member", BLUE] {
        let group = json!({ "server_group": { "name": "g", "policies": ["affinity"] } });
        cloud.send(token, "2.1", "POST", "/os-server-groups", group).await.is(200);
    }
    for (token, path, list, count) in [
        (BLUE, "/os-server-groups", "server_groups", 2),
        (BLUE, "/os-server-groups?limit=5&offset=1", "server_groups", 1),
        (ADMIN, "/os-server-groups", "server_groups", 0),
        (ADMIN, "/os-server-groups?all_projects=1", "server_groups", 3),
        (ADMIN, "/servers?all_tenants=1&host=node-1", "servers", 2),
        (ADMIN, "/servers?all_tenants=1&host=node-1&name=r", "servers", 1),
        (ADMIN, "/servers?all_tenants=1&node=node-2", "servers", 0),
        (ADMIN, "/os-services?host=node-1", "services", 1),
        (ADMIN, "/os-services?binary=nova-scheduler", "services", 0),
        (ADMIN, "/os-simple-tenant-usage", "tenant_usages", 2),
        (ADMIN, "/os-simple-tenant-usage?limit=1", "tenant_usages", 1),
    ] {
        let found = cloud.get(token, "2.40", path).await.is(200);
        assert_eq!(found[list].as_array().unwrap().len(), count, "{token} {path}: {found}");
    }
    let behind = format!("/os-simple-tenant-usage?limit=5&marker={}", servers[0]);
    let usage = cloud.get(ADMIN, "2.40", &behind).await.is(200);
    assert_eq!(usage["tenant_usages"][0]["tenant_id"], "red");
    assert_eq!(usage["tenant_usages"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn repeated_filters_count_once_and_patterns_are_few() {
    let cloud = Cloud::new().await;
    cloud.server(BLUE, "web", json!({})).await;
    let query = |count, pair: fn(usize) -> String| format!("/servers?{}", (0..count).map(pair).collect::<String>());
    for path in [
        query(1000, |_| "name=w&".to_owned()),
        query(1000, |_| "status=BUILD&".to_owned()),
        query(8, |number| format!("name=w%7C{number}&")),
    ] {
        assert_eq!(names(&cloud, BLUE, &path, false).await, ["web"]);
    }
    for (path, text) in [
        (query(9, |number| format!("name=w%7C{number}&")), "more than 8 regular expressions"),
        (query(201, |number| format!("not-tags={number}&")), "more than 200 filters"),
    ] {
        assert!(cloud.get(BLUE, "2.53", &path).await.is(400).to_string().contains(text), "{text}");
    }
}

#[tokio::test]
async fn search_among_many_servers_pages_like_a_scan() {
    let cloud = Cloud::new().await;
    let first = cloud.server(BLUE, "first", json!({})).await;
    let vary = |number: u64, server: &mut Server| {
        (server.name, server.created) = (format!("Web-{}", number % 30), Wall::from_micros(number % 2));
        if number > 90 {
            server.project = "red".parse().unwrap();
        }
    };
    cloud.add_copies(&first, 120, vary).await;
    for (token, list, copies) in [(BLUE, "/servers?", 3), (ADMIN, "/servers?all_tenants=1&", 4)] {
        for (pattern, distinct) in [("web-1", 11), ("%5Eweb-1$", 1), ("web-29", 1), ("web-30", 0)] {
            // A group has no literals to look up, so its search reads every name.
            let scanned = names(&cloud, token, &format!("{list}name=({pattern})"), false).await;
            assert_eq!(scanned.len(), copies * distinct, "{pattern}");
            assert_eq!(names(&cloud, token, &format!("{list}name={pattern}&limit=2"), true).await, scanned);
        }
    }
}

#[tokio::test]
async fn summaries_give_the_same_pages_as_records() {
    let cloud = Cloud::new().await;
    let first = cloud.server(BLUE, "first", json!({})).await;
    let vary = |number: u64, server: &mut Server| {
        (server.name, server.created) = (format!("Web-{}", number * 7 % 81), Wall::from_micros(number % 3));
        let states = [servers::State::Active(None), servers::State::Stopped, servers::State::Error(None)];
        (server.state, server.task) = (states[number as usize % 3].clone(), None);
        server.node = (!number.is_multiple_of(5)).then(|| format!("node-{}", number % 5));
        server.flavor.id = (number % 4).to_string();
        if number > 70 {
            server.project = "red".parse().unwrap();
        }
    };
    cloud.add_copies(&first, 80, vary).await;
    for (token, query, count) in [
        (BLUE, "sort_key=display_name&sort_dir=desc", 71),
        (BLUE, "sort_key=vm_state&sort_dir=asc", 71),
        (BLUE, "sort_key=instance_type_id&sort_key=created_at&sort_key=display_name", 71),
        (BLUE, "sort_key=created_at&sort_dir=asc&status=ACTIVE", 23),
        (BLUE, "sort_key=display_name&mainstay:search=wE", 70),
        (BLUE, "flavor=0&flavor=2&flavor=3", 52),
        (BLUE, "mainstay:search=00000000-0000", 70),
        (ADMIN, "all_tenants=1&sort_key=host&sort_dir=asc", 81),
        (ADMIN, "all_tenants=1&sort_key=project_id&host=&host=node-1", 33),
    ] {
        // Deleted servers have no summaries, so a list that may include them is read from the records.
        let expected =
            names(&cloud, token, &format!("/servers?{query}&changes-since=2000-01-01T00:00:00Z"), false).await;
        assert_eq!(expected.len(), count, "{query}");
        assert_eq!(names(&cloud, token, &format!("/servers?{query}&limit=30"), true).await, expected, "{query}");
    }
    for (query, expected) in
        [("/servers?mainstay:search=EB-77", "Web-77"), ("/flavors?mainstay:search=1.TIN", "m1.tiny")]
    {
        assert_eq!(names(&cloud, BLUE, query, true).await, [expected]);
    }
    assert!(names(&cloud, BLUE, "/servers?mainstay:search=(web.", true).await.is_empty());
}
