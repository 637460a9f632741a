//! The attributes of each kind of object, updates, and refusals.

use super::*;

/// The attributes of each kind in Octavia 2.30, apart from the common ones.
const ATTRIBUTES: [&str; 7] = [
    "name description provider vip_address vip_port_id vip_subnet_id vip_network_id vip_sg_ids vip_qos_policy_id \
     vip_vnic_type additional_vips listeners pools flavor_id availability_zone",
    "name description protocol protocol_port connection_limit default_tls_container_ref sni_container_refs \
     default_pool_id l7policies insert_headers loadbalancers timeout_client_data timeout_member_connect \
     timeout_member_data timeout_tcp_inspect client_ca_tls_container_ref client_authentication client_crl_container_ref \
     allowed_cidrs tls_ciphers tls_versions alpn_protocols hsts_max_age hsts_include_subdomains hsts_preload",
    "name description protocol lb_algorithm session_persistence loadbalancers listeners healthmonitor_id members \
     tls_container_ref ca_tls_container_ref crl_container_ref tls_enabled tls_ciphers tls_versions alpn_protocols",
    "name address protocol_port weight backup subnet_id monitor_address monitor_port vnic_type",
    "name type delay timeout max_retries max_retries_down http_method url_path expected_codes pools http_version domain_name",
    "name description action listener_id redirect_pool_id redirect_url redirect_prefix position rules redirect_http_code",
    "type compare_type key value invert",
];
const COMMON: &str = "id project_id admin_state_up provisioning_status operating_status created_at updated_at tags";

#[tokio::test]
async fn objects_have_octavias_attributes() {
    let cloud = Cloud::new().await;
    let paths = cloud.one_of_each().await;
    for ((path, name), own) in paths.iter().zip(NAMES).zip(ATTRIBUTES) {
        let shown = cloud.get(BLUE, path).await[name].take();
        let mut expected: Vec<&str> = own.split_whitespace().chain(COMMON.split(' ')).collect();
        let mut found: Vec<&str> = shown.as_object().unwrap().keys().map(String::as_str).collect();
        expected.sort_unstable();
        found.sort_unstable();
        assert_eq!(found, expected, "{name}");
        assert_eq!(shown["provisioning_status"], "PENDING_CREATE", "{name}");
        assert_eq!(shown["created_at"].as_str().unwrap().len(), "2026-11-22T12:00:00".len());
    }
    let [balancer, listener, pool, member, monitor, ..] = &paths;
    let tree = cloud.get(BLUE, &format!("{balancer}/status")).await;
    assert_eq!(tree, cloud.get(BLUE, &format!("{balancer}/statuses")).await);
    let shown = &tree["statuses"]["loadbalancer"]["listeners"][0];
    let of_pool = &shown["pools"][0];
    let ids = [shown, of_pool, &of_pool["members"][0], &of_pool["health_monitor"]].map(id);
    assert_eq!(ids, [listener, pool, member, monitor].map(|path| id_in(path)));
    assert_eq!(cloud.get(BLUE, &format!("{listener}/stats")).await["stats"]["bytes_in"], 0);

    cloud.refused(BLUE, &format!("DELETE {balancer}"), Value::Null, 400).await;
    cloud.check(BLUE, &format!("DELETE {balancer}?cascade=True"), Value::Null, 204).await;
    assert_eq!(cloud.get(BLUE, balancer).await["loadbalancer"]["provisioning_status"], "PENDING_DELETE");
    cloud.refused(BLUE, &format!("GET {member}"), Value::Null, 404).await;
}

#[tokio::test]
async fn updates_set_attributes_and_null_resets_them() {
    let cloud = Cloud::new().await;
    let paths = cloud.one_of_each().await;
    let persistence = json!({ "type": "APP_COOKIE", "cookie_name": "s", "persistence_timeout": null, "persistence_granularity": null });
    let changes = [
        json!({ "name": "a", "description": "b", "tags": ["c"] }),
        json!({
            "name": "a", "connection_limit": 9, "default_pool_id": id_in(&paths[2]), "timeout_client_data": 1,
            "timeout_member_connect": 2, "timeout_member_data": 3, "timeout_tcp_inspect": 4,
            "insert_headers": { "X-Forwarded-For": "true" }, "allowed_cidrs": ["192.0.2.0/24"],
        }),
        json!({ "description": "b", "session_persistence": persistence }),
        json!({ "name": "a", "weight": 7, "backup": true, "monitor_address": "192.0.2.9", "monitor_port": 81 }),
        json!({
            "max_retries_down": 9, "http_method": "HEAD", "url_path": "/up", "expected_codes": "200-204",
            "http_version": 1.1, "domain_name": "shop.example",
        }),
        json!({ "name": "a", "description": "b" }),
        json!({ "invert": true, "tags": ["c"] }),
    ];
    for ((path, name), changed) in paths.iter().zip(NAMES).zip(changes) {
        let before = cloud.get(BLUE, path).await[name].take();
        let nulls: Value = changed.as_object().unwrap().keys().map(|key| (key.clone(), Value::Null)).collect();
        for (sent, expected) in [(&changed, &changed), (&nulls, &before)] {
            let after = cloud.check(BLUE, &format!("PUT {path}"), json!({ name: sent }), 200).await[name].take();
            assert_eq!(after, cloud.get(BLUE, path).await[name]);
            for key in changed.as_object().unwrap().keys() {
                assert_eq!(after[key], expected[key], "{name}: {key}");
            }
        }
    }
    let version = json!({ "healthmonitor": { "http_version": "1.0" } });
    let monitor = cloud.check(BLUE, &format!("PUT {}", paths[4]), version, 200).await;
    assert_eq!(monitor["healthmonitor"]["http_version"], 1.0);
    let redirect = json!({ "l7policy": { "action": "REDIRECT_PREFIX", "redirect_prefix": "https://shop.example" } });
    let policy = cloud.check(BLUE, &format!("PUT {}", paths[5]), redirect, 200).await["l7policy"].take();
    let shown = ["redirect_pool_id", "redirect_url", "redirect_prefix", "redirect_http_code"].map(|key| &policy[key]);
    assert_eq!(json!(shown), json!([null, null, "https://shop.example", 302]));
}

#[tokio::test]
async fn batch_update_replaces_or_adds_members() {
    let cloud = Cloud::new().await;
    let [_, _, pool, member, ..] = cloud.one_of_each().await;
    let at = |host: u8| json!({ "address": format!("192.0.2.{host}"), "protocol_port": 8080, "weight": host });
    for (query, members, expected) in [
        ("?additive_only=True", json!([at(2)]), json!([{ "weight": 1 }, { "weight": 2 }])),
        ("", json!([at(3), at(1)]), json!([{ "weight": 1 }, { "weight": 3 }])),
    ] {
        cloud.check(BLUE, &format!("PUT {pool}/members{query}"), json!({ "members": members }), 202).await;
        assert_eq!(cloud.get(BLUE, &format!("{pool}/members?fields=weight")).await["members"], expected);
        assert_eq!(cloud.get(BLUE, &member).await["member"]["address"], "192.0.2.1");
    }
    cloud.refused(BLUE, &format!("POST {pool}/members"), json!({ "member": at(3) }), 409).await;
    cloud.check(BLUE, &format!("PUT {pool}/members"), json!({ "members": [] }), 202).await;
    assert_eq!(cloud.get(BLUE, &pool).await["pool"]["members"], json!([]));
}

#[tokio::test]
async fn member_addresses_retain_their_notation() {
    let cloud = Cloud::new().await;
    let [_, _, pool, ..] = cloud.one_of_each().await;
    let (long, monitor) = ("2001:db8:0:0:0:0:0:1", "2001:DB8::2");
    let at =
        |address: &str| json!({ "member": { "address": address, "protocol_port": 80, "monitor_address": monitor } });
    let created = cloud.check(BLUE, &format!("POST {pool}/members"), at(long), 201).await;
    cloud.refused(BLUE, &format!("POST {pool}/members"), at("2001:db8::1"), 409).await;
    let change = format!("PUT {pool}/members/{}", id(&created["member"]));
    let list = format!("{pool}/members?address=2001:db8::1&fields=address,monitor_address");
    for (changed, expected) in
        [(json!({ "weight": 2 }), monitor), (json!({ "monitor_address": "2001:db8::3" }), "2001:db8::3")]
    {
        cloud.check(BLUE, &change, json!({ "member": changed }), 200).await;
        assert_eq!(cloud.get(BLUE, &list).await["members"], json!([{ "address": long, "monitor_address": expected }]));
    }
}

#[tokio::test]
async fn udp_pool_in_use_needs_the_ip_version_of_a_vip() {
    let cloud = Cloud::new().await;
    let members = json!([{ "address": "2001:db8::1", "protocol_port": 53 }]);
    let pool = json!({ "protocol": "UDP", "lb_algorithm": "ROUND_ROBIN", "members": members });
    let balancer = cloud.balancer(BLUE, json!({ "pools": [pool] })).await;
    let listener = json!({ "listener": {
        "loadbalancer_id": id(&balancer), "protocol": "UDP", "protocol_port": 53,
        "default_pool_id": id(&balancer["pools"][0]),
    }});
    assert!(cloud.refused(BLUE, "POST listeners", listener, 400).await.contains("IP version"));
}

#[tokio::test]
async fn unsupported_features_are_refused_by_name() {
    let cloud = Cloud::new().await;
    let [balancer, listener, ..] = cloud.one_of_each().await;
    let metrics = json!({ "loadbalancer_id": id_in(&balancer), "protocol": "PROMETHEUS", "protocol_port": 443 });
    let udp = json!({ "loadbalancer_id": id_in(&balancer), "protocol": "UDP", "lb_algorithm": "LEAST_CONNECTIONS" });
    let flavor = json!({ "vip_subnet_id": cloud.subnet, "flavor_id": "large" });
    for (line, body, name) in [
        ("POST listeners".to_owned(), json!({ "listener": metrics }), "PROMETHEUS"),
        ("POST loadbalancers".to_owned(), json!({ "loadbalancer": flavor }), "flavor_id"),
        ("PUT /load-balancer/v2/octavia/amphorae/a/failover".to_owned(), Value::Null, "amphorae"),
        ("POST pools".to_owned(), json!({ "pool": udp }), "LEAST_CONNECTIONS"),
    ] {
        let message = cloud.refused(ADMIN, &line, body, 501).await;
        assert!(message.contains(name), "{line}: {message}");
    }
    let harmless =
        json!({ "listener": { "sni_container_refs": [], "client_authentication": "NONE", "hsts_preload": false } });
    cloud.check(BLUE, &format!("PUT {listener}"), harmless, 200).await;
    let immutable = json!({ "listener": { "protocol_port": 81 } });
    assert!(cloud.refused(BLUE, &format!("PUT {listener}"), immutable, 400).await.contains("protocol_port"));
}

#[tokio::test]
async fn qos_policy_of_the_vip_is_set_and_removed() {
    let cloud = Cloud::new().await;
    let admin = networks::Requester { project: "blue".parse().unwrap(), admin: true };
    let policy = cloud.networks.decide(&admin, |plan| networks::qos::create(plan, None, <_>::default())).await;
    let policy = json!(policy.unwrap().id.to_string());
    let created = cloud.balancer(BLUE, json!({ "vip_qos_policy_id": policy })).await;
    assert_eq!(created["vip_qos_policy_id"], policy);
    let line = format!("PUT loadbalancers/{}", id(&created));
    for value in [&Value::Null, &policy] {
        let changed = cloud.check(BLUE, &line, json!({ "loadbalancer": { "vip_qos_policy_id": value } }), 200).await;
        assert_eq!(&changed["loadbalancer"]["vip_qos_policy_id"], value);
    }
    let foreign = json!({ "loadbalancer": { "vip_subnet_id": cloud.subnet, "vip_qos_policy_id": policy } });
    assert!(cloud.refused(RED, "POST loadbalancers", foreign, 400).await.starts_with("qos_policy "));
}
