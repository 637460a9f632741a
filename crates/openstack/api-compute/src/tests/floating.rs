//! Floating IPs of servers, through the legacy calls.

use std::net::IpAddr;

use config::{ChangeRequest, Scope, Slot};
use networks::network::{self, NewNetwork};
use networks::policy::{self, NewPolicy, Object, Target};
use networks::port;
use networks::router::{self, GatewayRequest, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{NetworkId, Provider, Requester, SubnetId};
use serde_json::json;

use super::BLUE;
use super::cloud::Cloud;

impl Cloud {
    async fn create_subnet(&self, requester: &Requester, network: NetworkId, cidr: &str) -> SubnetId {
        let new = NewSubnet { dhcp: false, ..NewSubnet::minimal(network, Range::Own(cidr.parse().unwrap())) };
        self.networks().decide(requester, |plan| subnet::create(plan, new.clone())).await.unwrap().id
    }

    /// Creates a server of `blue` behind a router with a gateway on the external network `public`. Returns the server's
    /// id and address.
    async fn behind_a_router(&self) -> (String, IpAddr) {
        let id = self.server(BLUE, "web", json!({})).await;
        self.build(&id).await;
        self.plug(&id).await;
        let slot = Slot { key: "network.physnets".into(), scope: Scope::Cell };
        config::change(&self.world, &self.view, "operator", &ChangeRequest::Set(slot, "outer:br-ex".into()))
            .await
            .unwrap();
        let networks = self.networks();
        let admin = Requester { project: "admin".parse().unwrap(), admin: true };
        let blue = Requester { project: "blue".parse().unwrap(), admin: false };
        let provider = Some(Provider { physical: "outer".into(), vlan: None });
        let public = NewNetwork { name: "public".into(), external: true, provider, ..NewNetwork::default() };
        let public = networks.decide(&admin, |plan| network::create(plan, public.clone())).await.unwrap().id;
        self.create_subnet(&admin, public, "203.0.113.0/24").await;
        let server = self
            .view
            .try_complete()
            .unwrap()
            .peek(|reader| reader.get_by_text::<::servers::Server>(&id).unwrap().unwrap().0);
        let nic = self
            .view
            .try_complete()
            .unwrap()
            .peek(|reader| ::networks::ports_of(reader, server.id.guest()).unwrap().remove(0).0);
        let inner = self.create_subnet(&blue, nic.network, "10.1.0.0/24").await;
        let wanted = port::IpRequest { subnet: Some(inner), address: None };
        let change = port::Change { fixed_ips: Some(vec![wanted]), ..Default::default() };
        let nic = networks.decide(&blue, |plan| port::update(plan, nic.id, change.clone())).await.unwrap();
        let gateway = Some(GatewayRequest::on(public));
        let new = NewRouter { gateway, ..NewRouter::default() };
        let router = networks.decide(&blue, |plan| router::create(plan, new.clone())).await.unwrap().id;
        let interface = networks.decide(&blue, |plan| router::add_interface(plan, router, Interface::Subnet(inner)));
        interface.await.unwrap();
        (id, nic.fixed_ips[0].address)
    }
}

#[tokio::test]
async fn legacy_network_lists_include_external_networks() {
    let cloud = Cloud::new().await;
    cloud.behind_a_router().await;
    for path in ["/os-networks", "/os-tenant-networks"] {
        // `admin` owns the external network, and `blue` another one.
        for (token, count) in [("red:member", 1), ("admin:member", 1), (BLUE, 2)] {
            let listed = cloud.get(token, "2.1", path).await.is(200);
            let networks = listed["networks"].as_array().unwrap();
            assert_eq!(networks.len(), count, "{token}: {listed}");
            assert_eq!(networks[count - 1]["label"], "public");
        }
    }
}

#[tokio::test]
async fn legacy_api_associates_floating_ips() {
    let cloud = Cloud::new().await;
    cloud.send(BLUE, "2.1", "POST", "/os-floating-ips", json!({ "pool": "public" })).await.is(404);
    let (id, fixed) = cloud.behind_a_router().await;
    let pools = cloud.get(BLUE, "2.1", "/os-floating-ip-pools").await.is(200);
    assert_eq!(pools, json!({ "floating_ip_pools": [{ "name": "public" }] }));
    let created = cloud.send(BLUE, "2.1", "POST", "/os-floating-ips", json!({ "pool": "public" })).await.is(200);
    let floating = created["floating_ip"].clone();
    let action = format!("/servers/{id}/action");
    let body = |verb: &str, more: serde_json::Value| {
        let mut inner = json!({ "address": floating["ip"] });
        inner.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ verb: inner })
    };
    let (add, remove) = (body("addFloatingIp", json!({})), body("removeFloatingIp", json!({})));
    cloud.send(BLUE, "2.43", "POST", &action, remove.clone()).await.is(409);
    let elsewhere = body("addFloatingIp", json!({ "fixed_address": "192.0.2.1" }));
    cloud.send(BLUE, "2.43", "POST", &action, elsewhere).await.is(400);
    cloud.send(BLUE, "2.44", "POST", &action, add.clone()).await.is(400);
    cloud.send(BLUE, "2.43", "POST", &action, add).await.is(202);

    let path = format!("/os-floating-ips/{}", floating["id"].as_str().unwrap());
    let associated = cloud.get(BLUE, "2.1", &path).await.is(200)["floating_ip"].clone();
    assert_eq!((&associated["instance_id"], &associated["fixed_ip"]), (&json!(id), &json!(fixed)));
    cloud.get(BLUE, "2.36", &path).await.is(404);
    let server = cloud.get(BLUE, "2.96", &format!("/servers/{id}")).await.is(200)["server"].clone();
    let addresses = server["addresses"].as_object().unwrap().values().next().unwrap().clone();
    let kinds: Vec<_> = addresses.as_array().unwrap().iter().map(|it| (&it["addr"], &it["OS-EXT-IPS:type"])).collect();
    assert_eq!(kinds, [(&json!(fixed), &json!("fixed")), (&floating["ip"], &json!("floating"))]);
    assert_eq!(addresses[0]["OS-EXT-IPS-MAC:mac_addr"], addresses[1]["OS-EXT-IPS-MAC:mac_addr"]);
    let listed = cloud.get(BLUE, "2.96", "/servers/detail").await.is(200)["servers"][0]["addresses"].clone();
    assert_eq!(listed, server["addresses"]);

    // A short list is searched in its records, and a long one in the indexes.
    let (mac, address) = (addresses[0]["OS-EXT-IPS-MAC:mac_addr"].as_str().unwrap(), floating["ip"].as_str().unwrap());
    let searches = [fixed.to_string().as_str(), "10.1.", mac, address].map(|text| format!("mainstay:search={text}"));
    for copies in [0, 70] {
        cloud.add_copies(&id, copies, |_, _| ()).await;
        for filter in searches.iter().map(String::as_str).chain(["ip=%5E10.1"]) {
            let found = cloud.get(BLUE, "2.96", &format!("/servers?{filter}")).await.is(200)["servers"].clone();
            assert_eq!((&found[0]["id"], found.as_array().unwrap().len()), (&json!(id), 1), "{filter}");
        }
    }

    cloud.send(BLUE, "2.43", "POST", &action, remove).await.is(202);
    let listed = cloud.get(BLUE, "2.1", "/os-floating-ips").await.is(200)["floating_ips"].clone();
    assert_eq!(listed[0]["instance_id"], json!(null));
    cloud.send(BLUE, "2.1", "DELETE", &path, json!(null)).await.is(202);
    cloud.get(BLUE, "2.1", &path).await.is(404);
}

#[tokio::test]
async fn tenants_external_network_displaces_no_pool() {
    let cloud = Cloud::new().await;
    cloud.behind_a_router().await;
    let networks = cloud.networks();
    let owner = Requester { project: "green".parse().unwrap(), admin: false };
    let new = NewNetwork { name: "public".into(), ..NewNetwork::default() };
    let offered = networks.decide(&owner, |plan| network::create(plan, new.clone())).await.unwrap().id;
    let target = Target::Project("blue".parse().unwrap());
    let new = NewPolicy { project: None, object: Object::ExternalNetwork(offered), target };
    networks.decide(&owner, |plan| policy::create(plan, new.clone())).await.unwrap();
    for (token, count) in [(BLUE, 2), ("red:member", 1)] {
        let pools = cloud.get(token, "2.1", "/os-floating-ip-pools").await.is(200);
        assert_eq!(pools["floating_ip_pools"].as_array().unwrap().len(), count, "{token}");
    }
    // The offered network has no subnet, so an allocation from it would fail.
    for body in [json!({}), json!({ "pool": "public" })] {
        cloud.send(BLUE, "2.1", "POST", "/os-floating-ips", body).await.is(200);
    }
}
