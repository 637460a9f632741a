//! API views of the cell itself: agents, zones and IP availability.

use names::{Listing, Status, Version};
use networks::{Holder, Port};
use pki::{Identity, Role};
use placement::{Node, ProviderId};
use store::{Record, Txn};

use super::*;

impl Site {
    /// Nodes by name and zone; the first is alive.
    async fn nodes(&self, nodes: &[(&str, &str)]) {
        let mut txn = Txn::new();
        for (name, zone) in nodes {
            let id = networks::NetworkId::random(&self.world);
            let node = Node {
                id: *id.as_uuid(),
                zone: (*zone).to_owned(),
                endpoint: "192.0.2.7:9000".to_owned(),
                created: Some(Wall::from_micros(1_795_348_800_000_000)),
                ..Node::new(*name, ProviderId::random(&self.world))
            };
            txn.create(node.key(), node.encode());
        }
        self.cloud.view().store().commit(txn).await.unwrap();
        let listing = |(number, (name, _)): (usize, &(&str, &str))| {
            let requester = Identity { cell: "c".to_owned(), role: Role::Agent, name: (*name).to_owned() };
            let left = Status::Left { since: Wall::from_micros(1_795_348_800_000_000) };
            let status = if number == 0 { Status::Alive } else { left };
            Arc::new(Listing { status, ..Listing::new(requester, [Role::Agent], "192.0.2.7:9000") })
        };
        self.directory.replace(Version { instance: 1, number: 1 }, nodes.iter().enumerate().map(listing));
    }
}

#[tokio::test]
async fn agents_are_the_nodes_as_liveness_sees_them() {
    let site = site().await;
    site.nodes(&[("n1", "nova"), ("n2", "west")]).await;
    let agents = site.ok(ADMIN, "GET agents?sort_key=host", Value::Null).await["agents"].clone();
    assert_eq!(
        (agents.as_array().unwrap().len(), &agents[0]["host"], &agents[1]["host"]),
        (2, &json!("n1"), &json!("n2"))
    );
    assert_eq!((&agents[0]["alive"], &agents[1]["alive"]), (&json!(true), &json!(false)));
    assert_eq!(agents[1]["heartbeat_timestamp"], "2026-11-22 12:00:00");
    assert_eq!(
        (&agents[1]["availability_zone"], &agents[1]["created_at"]),
        (&json!("west"), &json!("2026-11-22 12:00:00"))
    );
    let one = format!("GET agents/{}", agents[0]["id"].as_str().unwrap());
    assert_eq!(site.ok(ADMIN, &one, Value::Null).await["agent"]["host"], "n1");
    let alive = site.ok(ADMIN, "GET agents?alive=true&fields=host", Value::Null).await;
    assert_eq!(alive["agents"], json!([{ "host": "n1" }]));
    assert_eq!(site.ok(ADMIN, "GET agents?binary=ovn-controller", Value::Null).await["agents"], json!([]));
    assert_eq!(site.ok(ME, "GET agents", Value::Null).await["agents"], json!([]));
    assert_eq!(site.refused(ME, &one, Value::Null).await, "404 AgentNotFound");
    assert_eq!(site.refused(ADMIN, &one.replace("GET", "DELETE"), Value::Null).await, "501 HTTPNotImplemented");
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await;
    let of_router = format!("GET routers/{}/l3-agents", router["router"]["id"].as_str().unwrap());
    assert_eq!(site.ok(ADMIN, &of_router, Value::Null).await["agents"], json!([]));
}

#[tokio::test]
async fn agents_host_the_networks_and_routers_of_their_servers() {
    let site = site().await;
    site.nodes(&[("n1", "nova"), ("n2", "nova")]).await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    let router = router.as_str().unwrap();
    site.ok(ME, &format!("PUT routers/{router}/add_router_interface"), json!({ "subnet_id": subnet["id"] })).await;
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"]["id"].clone();
    let on_first = site.cloud.read(|reader| {
        let (port, revision) = reader.get_by_text::<Port>(&port.as_str().unwrap())?.unwrap();
        let server = port.id.to_string().parse().unwrap();
        let (node, zone) = (Some("n1".to_owned()), "nova".to_owned());
        let holder = Holder::Server { server, created_for_server: false, node, zone, nic: 0 };
        let mut txn = Txn::new();
        txn.replace(port.key(), revision, Port { holder, ..port }.encode());
        Ok(txn)
    });
    site.cloud.view().store().commit(on_first.await.unwrap()).await.unwrap();

    let agents = site.ok(ADMIN, "GET agents?sort_key=host&fields=id", Value::Null).await["agents"].clone();
    let [first, second] = [0, 1].map(|at| agents[at]["id"].as_str().unwrap());
    for (of_agent, many, id, of_thing) in [
        ("dhcp-networks", "networks", network.as_str(), format!("networks/{network}/dhcp-agents")),
        ("l3-routers", "routers", router, format!("routers/{router}/l3-agents")),
    ] {
        let hosted = async |agent: &str| {
            let line = format!("GET agents/{agent}/{of_agent}?fields=id");
            site.ok(ADMIN, &line, Value::Null).await[many].clone()
        };
        assert_eq!((hosted(first).await, hosted(second).await), (json!([{ "id": id }]), json!([])));
        let agents = site.ok(ADMIN, &format!("GET {of_thing}?fields=host"), Value::Null).await;
        assert_eq!(agents["agents"], json!([{ "host": "n1" }]));
        let line = format!("agents/{first}/{of_agent}");
        assert_eq!(site.refused(ME, &format!("GET {line}"), Value::Null).await, "404 AgentNotFound");
        assert_eq!(site.refused(ADMIN, &format!("GET {line}?name=n"), Value::Null).await, "400 HTTPBadRequest");
        assert_eq!(site.refused(ADMIN, &format!("POST {line}"), json!({})).await, "501 HTTPNotImplemented");
    }
}

#[tokio::test]
async fn zones_are_those_of_nodes_and_may_be_named() {
    let site = site().await;
    site.nodes(&[("n1", "nova"), ("n2", "west"), ("n3", "nova")]).await;
    let zones = site.ok(ME, "GET availability_zones", Value::Null).await["availability_zones"].clone();
    let zone = |name: &str, resource: &str| json!({ "name": name, "resource": resource, "state": "available" });
    let all = [("nova", "network"), ("nova", "router"), ("west", "network"), ("west", "router")];
    assert_eq!(zones, json!(all.map(|(name, resource)| zone(name, resource))));
    let some = site.ok(ME, "GET availability_zones?resource=router&name=west", Value::Null).await;
    assert_eq!(some["availability_zones"], json!([zone("west", "router")]));
    let mut pages = vec![site.ok(ME, "GET availability_zones?sort_key=resource&limit=3", Value::Null).await];
    let next = pages[0]["availability_zones_links"][0]["href"].as_str().unwrap().rsplit_once('/').unwrap().1.to_owned();
    pages.push(site.ok(ME, &format!("GET {next}"), Value::Null).await);
    let shown: Vec<_> = pages.iter().flat_map(|page| page["availability_zones"].as_array().unwrap()).collect();
    let by_resource = [all[0], all[2], all[1], all[3]];
    assert_eq!(json!(shown), json!(by_resource.map(|(name, resource)| zone(name, resource))));
    for (one, path) in [("network", "networks"), ("router", "routers")] {
        let hints = |hints: Value| json!({ one: { "availability_zone_hints": hints } });
        let created = site.ok(ME, &format!("POST {path}"), hints(json!(["west"]))).await[one].clone();
        let shown = site.ok(ME, &format!("GET {path}/{}", created["id"].as_str().unwrap()), Value::Null).await;
        assert_eq!(shown[one]["availability_zone_hints"], json!(["west"]));
        let refused = site.refused(ME, &format!("POST {path}"), hints(json!(["east"]))).await;
        assert_eq!(refused, "404 AvailabilityZoneNotFound");
    }
}

#[tokio::test]
async fn addresses_are_counted_for_each_subnet() {
    let site = site().await;
    let network = site.network().await;
    let v4 = site.subnet(&network, "10.1.0.0/24").await;
    let slaac = json!({ "subnet": { "network_id": network, "cidr": "fd00:1::/64", "ip_version": 6,
                                    "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac" } });
    let v6 = site.ok(ME, "POST subnets", slaac).await["subnet"].clone();
    for _ in 0..3 {
        site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await;
    }
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    for subnet in [&v4, &v6] {
        let line = format!("PUT routers/{}/add_router_interface", router.as_str().unwrap());
        site.ok(ME, &line, json!({ "subnet_id": subnet["id"] })).await;
    }
    site.ok(OTHER, "POST networks", json!({ "network": { "name": "empty" } })).await;
    let all = site.ok(ADMIN, "GET network-ip-availabilities", Value::Null).await["network_ip_availabilities"].clone();
    assert_eq!(all.as_array().unwrap().len(), 2);
    let one = site.ok(ADMIN, &format!("GET network-ip-availabilities/{network}"), Value::Null).await;
    let one = &one["network_ip_availability"];
    assert_eq!((&one["network_name"], &one["project_id"], &one["used_ips"]), (&json!("n"), &json!("p1"), &json!(8)));
    let of_v4 = json!({ "subnet_id": v4["id"], "subnet_name": "", "ip_version": 4, "cidr": "10.1.0.0/24",
                        "total_ips": 100, "used_ips": 4 });
    assert_eq!(one["subnet_ip_availability"][0], of_v4);
    assert_eq!(
        one["subnet_ip_availability"][1]["total_ips"],
        json!(u64::MAX - 1),
        "all but the anycast address and the gateway"
    );
    let filtered = |filter: &str| format!("GET network-ip-availabilities?{filter}");
    for filter in [format!("ip_version=4&network_id={network}"), "ip_version=4&project_id=p1".to_owned()] {
        let found = site.ok(ADMIN, &filtered(&filter), Value::Null).await["network_ip_availabilities"].clone();
        assert_eq!((found.as_array().unwrap().len(), &found[0]["total_ips"]), (1, &json!(100)), "{filter}");
    }
    let named = site.ok(ADMIN, &filtered("network_name=empty"), Value::Null).await["network_ip_availabilities"].clone();
    assert_eq!((&named[0]["total_ips"], &named[0]["subnet_ip_availability"]), (&json!(0), &json!([])));
    let first = site.ok(ADMIN, &filtered("sort_key=network_name&limit=1"), Value::Null).await;
    let marker = first["network_ip_availabilities"][0]["network_id"].as_str().unwrap();
    let second = filtered(&format!("sort_key=network_name&limit=1&marker={marker}"));
    let second = site.ok(ADMIN, &second, Value::Null).await["network_ip_availabilities"][0]["network_name"].clone();
    assert_eq!((&first["network_ip_availabilities"][0]["network_name"], second), (&json!("empty"), json!("n")));
    assert_eq!(site.ok(ME, &filtered(""), Value::Null).await["network_ip_availabilities"], json!([]));
}
