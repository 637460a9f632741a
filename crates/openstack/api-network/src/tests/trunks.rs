//! Trunks and their subports.

use super::*;

impl Site {
    /// The id of a new port with these further attributes.
    pub(super) async fn free_port(&self, token: &str, network: &str, mut port: Value) -> String {
        port["network_id"] = json!(network);
        self.ok(token, "POST ports", json!({ "port": port })).await["port"]["id"].as_str().unwrap().to_owned()
    }

    async fn free_ports<const N: usize>(&self, network: &str) -> [String; N] {
        let mut ids = Vec::new();
        for _ in 0..N {
            ids.push(self.free_port(ME, network, json!({})).await);
        }
        ids.try_into().unwrap()
    }

    /// The path of a new trunk.
    async fn trunk(&self, parent: &str, subports: Value) -> String {
        let created =
            self.ok(ME, "POST trunks", json!({ "trunk": { "port_id": parent, "sub_ports": subports } })).await;
        format!("trunks/{}", created["trunk"]["id"].as_str().unwrap())
    }

    async fn shown_port(&self, id: &str) -> Value {
        self.ok(ME, &format!("GET ports/{id}"), Value::Null).await["port"].take()
    }
}

fn vlan(port: &str, id: usize) -> Value {
    json!({ "port_id": port, "segmentation_type": "vlan", "segmentation_id": id })
}

#[tokio::test]
async fn trunk_and_its_ports_show_each_other() {
    let site = site().await;
    let (network, other) = (site.network().await, site.network().await);
    let [parent, first] = site.free_ports(&network).await;
    let mac = site.shown_port(&parent).await["mac_address"].take();
    let second = site.free_port(ME, &other, json!({ "mac_address": mac, "device_owner": "compute:kuryr" })).await;
    assert_eq!(site.shown_port(&parent).await.get("trunk_details"), None);
    let body = json!({ "trunk": { "name": "t", "port_id": parent, "sub_ports": [vlan(&first, 4094)] } });
    let trunk = site.ok(ME, "POST trunks", body).await["trunk"].take();
    assert_eq!((&trunk["status"], &trunk["admin_state_up"]), (&json!("DOWN"), &json!(true)));
    let path = format!("trunks/{}", trunk["id"].as_str().unwrap());

    // The `openstack` client of some releases sends the id as text.
    let by_text = json!({ "port_id": second, "segmentation_type": "vlan", "segmentation_id": "1" });
    let added = site.ok(ME, &format!("PUT {path}/add_subports"), json!({ "sub_ports": [by_text] })).await;
    let both = json!([vlan(&second, 1), vlan(&first, 4094)]);
    assert_eq!((&added["id"], &added["sub_ports"], &added["revision_number"]), (&trunk["id"], &both, &json!(2)));
    assert_eq!(site.ok(READER, &format!("GET {path}/get_subports"), Value::Null).await, json!({ "sub_ports": both }));
    let details = site.shown_port(&parent).await["trunk_details"].take();
    assert_eq!((&details["trunk_id"], &details["sub_ports"][0]["mac_address"]), (&trunk["id"], &mac));
    let subport = site.shown_port(&second).await;
    assert_eq!((&subport["device_owner"], &subport["device_id"]), (&json!("trunk:subport"), &trunk["id"]));

    site.ok(ME, &format!("PUT {path}/tags/red"), Value::Null).await;
    for (token, filter, count) in [
        (ME, format!("port_id={parent}&status=DOWN"), 1),
        (ME, format!("port_id={first}"), 0),
        (ME, "name=t&tags=red".to_owned(), 1),
        (ADMIN, "project_id=p1".to_owned(), 1),
        (OTHER, format!("port_id={parent}"), 0),
        (OTHER, "name=t".to_owned(), 0),
    ] {
        let listed = site.ok(token, &format!("GET trunks?{filter}"), Value::Null).await;
        assert_eq!(listed["trunks"].as_array().map(Vec::len), Some(count), "{token} {filter}");
    }

    let left = site.ok(ME, &format!("PUT {path}/remove_subports"), json!({ "sub_ports": [vlan(&second, 1)] })).await;
    assert_eq!(left["sub_ports"], json!([vlan(&first, 4094)]));
    site.ok(ME, &format!("DELETE {path}"), Value::Null).await;
    assert_eq!(site.refused(ME, &format!("GET {path}"), Value::Null).await, "404 TrunkNotFound");
    for id in [parent, first, second] {
        let port = site.shown_port(&id).await;
        assert_eq!((&port["device_owner"], port.get("trunk_details")), (&json!(""), None));
        site.ok(ME, &format!("DELETE ports/{id}"), Value::Null).await;
    }
}

#[tokio::test]
async fn trunk_errors_match_neutron() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.1.0.0/24").await;
    let [parent, subport, free, spare] = site.free_ports(&network).await;
    let path = site.trunk(&parent, json!([vlan(&subport, 5)])).await;
    let used = site.free_port(ME, &network, json!({ "device_id": "appliance" })).await;
    let id_of = |created: Value, kind: &str| created[kind]["id"].as_str().unwrap().to_owned();
    let jumbo = id_of(site.ok(ME, "POST networks", json!({ "network": { "mtu": 8000 } })).await, "network");
    let jumbo = site.free_port(ME, &jumbo, json!({})).await;
    let foreign = id_of(site.ok(OTHER, "POST networks", json!({ "network": {} })).await, "network");
    let foreign = site.free_port(OTHER, &foreign, json!({})).await;
    let router = id_of(site.ok(ME, "POST routers", json!({ "router": {} })).await, "router");

    let (add, remove) = (format!("PUT {path}/add_subports"), format!("PUT {path}/remove_subports"));
    let list = |subports: Value| json!({ "sub_ports": subports });
    for (subports, refusal) in [
        (json!([vlan(&free, 5)]), "409 DuplicateSubPort"),
        (json!([vlan(&free, 6), vlan(&spare, 6)]), "400 InvalidInput"),
        (json!([vlan(&free, 6), vlan(&free, 7)]), "400 InvalidInput"),
        (json!([vlan(&free, 0)]), "400 InvalidInput"),
        (json!([vlan(&free, 4095)]), "400 InvalidInput"),
        (json!([{ "port_id": free }]), "400 InvalidInput"),
        (json!([{ "port_id": free, "segmentation_type": "inherit" }]), "400 InvalidInput"),
        (json!([vlan(&free, 6), vlan(&subport, 7)]), "409 TrunkPortInUse"),
        (json!([vlan(&parent, 6)]), "409 ParentPortInUse"),
        (json!([vlan(&used, 6)]), "409 PortInUse"),
        (json!([vlan(&jumbo, 6)]), "409 SubPortMtuGreaterThanTrunkPortMtu"),
        (json!([vlan(&foreign, 6)]), "404 PortNotFound"),
    ] {
        assert_eq!(site.refused(ME, &add, list(subports.clone())).await, refusal, "{subports}");
    }
    let on = |port: &str| json!({ "trunk": { "port_id": port } });
    let interface = format!("PUT routers/{router}/add_router_interface");
    for (token, line, body, refusal) in [
        (ME, "POST trunks", on(&parent), "409 ParentPortInUse"),
        (ME, "POST trunks", on(&subport), "409 TrunkPortInUse"),
        (ME, "POST trunks", on(&foreign), "404 PortNotFound"),
        (ME, remove.as_str(), list(json!([{ "port_id": subport }, { "port_id": free }])), "404 SubPortNotFound"),
        (ME, format!("PUT {path}").as_str(), on(&free), "400 HTTPBadRequest"),
        (ME, format!("DELETE ports/{parent}").as_str(), Value::Null, "409 PortInUseAsTrunkParent"),
        (ME, format!("DELETE ports/{subport}").as_str(), Value::Null, "409 PortInUseAsSubPort"),
        (ME, format!("PUT ports/{subport}").as_str(), json!({ "port": { "device_id": "" } }), "409 PortInUse"),
        (ME, interface.as_str(), json!({ "port_id": parent }), "409 PortInUseAsTrunkParent"),
        (ME, interface.as_str(), json!({ "port_id": subport }), "409 PortInUse"),
        (OTHER, add.as_str(), list(json!([vlan(&foreign, 6)])), "404 TrunkNotFound"),
        (OTHER, format!("GET {path}/get_subports").as_str(), Value::Null, "404 TrunkNotFound"),
    ] {
        assert_eq!(site.refused(token, line, body).await, refusal, "{line}");
    }
    assert_eq!(site.call(READER, &add, list(json!([]))).await.0, 403);

    site.ok(ME, &format!("PUT {path}"), json!({ "trunk": { "admin_state_up": false } })).await;
    for (line, body) in [
        (&add, list(json!([vlan(&free, 6)]))),
        (&remove, list(json!([vlan(&subport, 5)]))),
        (&format!("DELETE {path}"), Value::Null),
    ] {
        assert_eq!(site.refused(ME, line, body).await, "409 TrunkDisabled", "{line}");
    }
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "trunk": 1 } })).await;
    assert_eq!(site.refused(ME, "POST trunks", on(&free)).await, "409 OverQuota");
    let shown = site.ok(ME, &format!("GET {path}"), Value::Null).await;
    assert_eq!(shown["trunk"]["sub_ports"], json!([vlan(&subport, 5)]), "no refused request has changed it");
}
