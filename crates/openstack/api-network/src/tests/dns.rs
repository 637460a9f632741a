//! DNS names of ports, as in Neutron's DNS extensions.

use super::*;

impl Site {
    async fn names(&self, port: &Value) -> Vec<String> {
        let line = format!("GET ports/{}", port["id"].as_str().unwrap());
        let port = self.ok(ME, &line, Value::Null).await["port"].clone();
        let all = port["dns_assignment"].as_array().unwrap().iter();
        all.map(|it| ["ip_address", "hostname", "fqdn"].map(|name| it[name].as_str().unwrap()).join(" ")).collect()
    }
}

#[tokio::test]
async fn ports_are_named_below_the_nearest_domain() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.1.0.0/24").await;
    let new = |more: Value| {
        let mut port = json!({ "network_id": network });
        port.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "port": port })
    };
    let at = |last: u8| json!([{ "ip_address": format!("10.1.0.{last}") }]);
    let web = site.ok(ME, "POST ports", new(json!({ "dns_name": "Web", "fixed_ips": at(9) }))).await["port"].clone();
    let other = site.ok(ME, "POST ports", new(json!({ "fixed_ips": at(8) }))).await["port"].clone();
    assert_eq!(site.names(&web).await, ["10.1.0.9 web web.openstacklocal."]);
    assert_eq!(site.names(&other).await, ["10.1.0.8 host-10-1-0-8 host-10-1-0-8.openstacklocal."]);
    let line = format!("PUT networks/{network}");
    let domain = |domain: &str| json!({ "network": { "dns_domain": domain } });
    assert_eq!(site.ok(ME, &line, domain("Example.org.")).await["network"]["dns_domain"], "example.org.");
    assert_eq!(site.names(&web).await, ["10.1.0.9 web web.example.org."]);
    let line = format!("PUT ports/{}", web["id"].as_str().unwrap());
    let own = json!({ "port": { "dns_domain": "example.net." } });
    assert_eq!(site.ok(ME, &line, own).await["port"]["dns_domain"], "example.net.");
    assert_eq!(site.names(&web).await, ["10.1.0.9 web web.example.net."]);
    for domain in ["no domain", ".", "a..b", "-a.b"] {
        let body = json!({ "network": { "dns_domain": domain } });
        assert_eq!(site.refused(ME, "POST networks", body).await, "400 HTTPBadRequest", "{domain}");
        assert_eq!(site.refused(ME, "POST ports", new(json!({ "dns_domain": domain }))).await, "400 HTTPBadRequest");
    }
}
