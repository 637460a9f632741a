//! Attaching and detaching NICs.

use networks::port::NewPort;
use networks::{NetworkId, Requester};
use serde_json::{Value, json};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

impl Cloud {
    /// Creates a port of `blue` on this network. Returns its id.
    async fn port(&self, network: NetworkId) -> String {
        let blue = Requester { project: "blue".parse().unwrap(), admin: false };
        let networks = self.networks();
        let created = networks.decide(&blue, |plan| networks::port::create(plan, NewPort::on(network)));
        created.await.unwrap().id.to_string()
    }

    /// Attaches a NIC and completes its operation. Returns the interface list during the attach, and the response.
    async fn attach(&self, id: &str, version: &str, request: Value) -> (Value, Value) {
        let path = format!("/servers/{id}/os-interface");
        let node = async {
            while self.operations() == 0 {
                tokio::task::yield_now().await;
            }
            let meanwhile = self.get(BLUE, version, &path).await.is(200)["interfaceAttachments"].clone();
            self.build(id).await;
            meanwhile
        };
        let body = json!({ "interfaceAttachment": request });
        let (meanwhile, answer) = tokio::join!(node, self.send(BLUE, version, "POST", &path, body));
        (meanwhile, answer.is(200)["interfaceAttachment"].clone())
    }
}

#[tokio::test]
async fn nic_is_listed_as_soon_as_attach_is_accepted() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    let path = format!("/servers/{id}/os-interface");
    let request = |more: Value| json!({ "interfaceAttachment": more });
    cloud.send(BLUE, "2.1", "POST", &path, request(json!({}))).await.is(409);
    cloud.build(&id).await;
    let network = cloud.shared_network().await;
    let port = cloud.port(network).await;

    let both = json!({ "port_id": port, "net_id": network.to_string() });
    cloud.send(BLUE, "2.1", "POST", &path, request(both)).await.is(400);
    let address = json!([{ "ip_address": "10.0.0.9" }]);
    cloud.send(BLUE, "2.1", "POST", &path, request(json!({ "fixed_ips": address }))).await.is(400);
    let nowhere = json!({ "net_id": "00000000-0000-4000-8000-000000000001" });
    cloud.send(BLUE, "2.1", "POST", &path, request(nowhere)).await.is(404);
    cloud.send("red:member", "2.1", "POST", &path, request(json!({}))).await.is(404);

    let (meanwhile, created) = cloud.attach(&id, "2.70", json!({ "port_id": port, "tag": "dmz" })).await;
    assert_eq!(meanwhile[0]["port_state"], "BUILD");
    assert_eq!(
        (&created["port_id"], &created["port_state"], &created["tag"]),
        (&json!(port), &json!("ACTIVE"), &json!("dmz"))
    );
    cloud.send(BLUE, "2.1", "POST", &path, request(json!({ "port_id": port }))).await.is(409);
    let taken = json!({ "net_id": network.to_string(), "fixed_ips": [{ "ip_address": created["fixed_ips"][0]["ip_address"] }] });
    cloud.send(ADMIN, "2.1", "POST", &path, request(taken)).await.is(409);

    let shown = cloud.get(BLUE, "2.1", &format!("{path}/{port}")).await.is(200);
    assert_eq!(shown["interfaceAttachment"]["port_state"], "ACTIVE");
    for _ in 0..2 {
        cloud.send(BLUE, "2.1", "DELETE", &format!("{path}/{port}"), Value::Null).await.is(202);
    }
    cloud.send(BLUE, "2.1", "DELETE", &format!("{path}/none"), Value::Null).await.is(404);
}

#[tokio::test]
async fn legacy_api_adds_and_removes_fixed_ips() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    let network = cloud.shared_network().await.to_string();
    let (path, action) = (format!("/servers/{id}/os-interface"), format!("/servers/{id}/action"));
    let add = json!({ "addFixedIp": { "networkId": network } });
    cloud.send(BLUE, "2.1", "POST", &action, add.clone()).await.is(400);
    cloud.attach(&id, "2.1", json!({ "net_id": network })).await;
    let addresses = async || {
        let all = cloud.get(BLUE, "2.1", &path).await.is(200);
        let fixed = all["interfaceAttachments"][0]["fixed_ips"].as_array().unwrap().clone();
        fixed.iter().map(|fixed| fixed["ip_address"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let before = addresses().await;
    cloud.send(BLUE, "2.1", "POST", &action, add.clone()).await.is(202);
    let after = addresses().await;
    assert_eq!(after.len(), before.len() + 1);
    let remove = json!({ "removeFixedIp": { "address": before[0] } });
    cloud.send(BLUE, "2.1", "POST", &action, remove.clone()).await.is(202);
    assert!(!addresses().await.contains(&before[0]));
    cloud.send(BLUE, "2.1", "POST", &action, remove).await.is(400);
    cloud.send(BLUE, "2.44", "POST", &action, add).await.is(400);
}

#[tokio::test]
async fn update_shows_plain_addresses_before_2_75() {
    let cloud = Cloud::new().await;
    let server = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&server).await;
    cloud.attach(&server, "2.1", json!({ "net_id": cloud.shared_network().await.to_string() })).await;
    for (version, is_extended) in [("2.74", false), ("2.75", true)] {
        let change = json!({ "server": { "name": "other" } });
        let updated = cloud.send(BLUE, version, "PUT", &format!("/servers/{server}"), change).await.is(200);
        let addresses = updated["server"]["addresses"].to_string();
        assert!(addresses.contains("addr"), "{addresses}");
        assert_eq!(addresses.contains("OS-EXT-IPS:type"), is_extended, "{version}");
    }
}
