//! Subnet pools and address scopes, as the command line, Terraform and Tempest use them.

use super::*;

impl Site {
    async fn pool(&self, requester: &str, pool: Value) -> Value {
        let mut body = json!({ "subnetpool": { "name": "p" } });
        body["subnetpool"].as_object_mut().unwrap().extend(pool.as_object().unwrap().clone());
        self.ok(requester, "POST subnetpools", body).await["subnetpool"].clone()
    }

    async fn scope(&self, requester: &str, version: u8, shared: bool) -> Value {
        let body = json!({ "address_scope": { "name": "s", "ip_version": version, "shared": shared } });
        self.ok(requester, "POST address-scopes", body).await["address_scope"]["id"].clone()
    }

    /// Creates a subnet on a new network. Returns its CIDR, or the error.
    async fn range(&self, requester: &str, subnet: Value) -> String {
        let network = self.ok(requester, "POST networks", json!({ "network": {} })).await["network"]["id"].clone();
        let mut body = json!({ "subnet": { "network_id": network, "ip_version": 4 } });
        body["subnet"].as_object_mut().unwrap().extend(subnet.as_object().unwrap().clone());
        let (status, answer) = self.call(requester, "POST subnets", body).await;
        if status == 201 {
            answer["subnet"]["cidr"].as_str().unwrap().to_owned()
        } else {
            format!("{status} {}", answer["NeutronError"]["type"].as_str().unwrap())
        }
    }
}

fn path(collection: &str, id: &Value) -> String {
    format!("{collection}/{}", id.as_str().unwrap())
}

#[tokio::test]
async fn subnets_get_free_ranges_of_their_pool() {
    let site = site().await;
    let pool = site.pool(ME, json!({ "prefixes": ["10.0.0.0/8"], "default_prefixlen": "24", "tenant_id": "p1" })).await;
    let lengths = ["min_prefixlen", "default_prefixlen", "max_prefixlen"].map(|name| pool[name].clone());
    assert_eq!(lengths, ["8", "24", "32"]);
    assert_eq!(
        (&pool["ip_version"], &pool["default_quota"], &pool["shared"]),
        (&json!(4), &Value::Null, &json!(false))
    );
    let id = &pool["id"];
    for (request, range) in [
        (json!({}), "10.0.0.0/24"),
        (json!({ "prefixlen": "26" }), "10.0.1.0/26"),
        (json!({ "cidr": "10.0.2.0/23" }), "10.0.2.0/23"),
        (json!({ "prefixlen": 16 }), "10.1.0.0/16"),
        (json!({}), "10.0.4.0/24"),
        (json!({ "cidr": "10.0.3.0/24" }), "409 SubnetAllocationError"),
        (json!({ "cidr": "192.168.0.0/24" }), "409 SubnetAllocationError"),
        (json!({ "prefixlen": 7 }), "400 MinPrefixSubnetAllocationError"),
        (json!({ "prefixlen": 24, "cidr": "10.9.0.0/24" }), "400 BadRequest"),
        (json!({ "use_default_subnetpool": true }), "400 BadRequest"),
        (json!({ "ip_version": 6 }), "400 BadRequest"),
        (json!({ "subnetpool_id": null }), "400 BadRequest"),
        (json!({ "subnetpool_id": ids_like(&site.world) }), "404 SubnetPoolNotFound"),
    ] {
        let mut subnet = json!({ "subnetpool_id": id });
        subnet.as_object_mut().unwrap().extend(request.as_object().unwrap().clone());
        assert_eq!(site.range(ME, subnet).await, range, "{request}");
    }
    assert_eq!(site.range(OTHER, json!({ "subnetpool_id": id })).await, "404 SubnetPoolNotFound");
    site.range(ME, json!({ "cidr": "10.0.0.0/24" })).await;
    let found = site.ok(ME, &format!("GET subnets?subnetpool_id={}", id.as_str().unwrap()), Value::Null).await;
    assert_eq!(found["subnets"].as_array().unwrap().len(), 5);
    let line = format!("DELETE {}", path("subnetpools", id));
    assert_eq!(site.refused(ME, &line, Value::Null).await, "400 SubnetPoolDeleteError");
    for subnet in found["subnets"].as_array().unwrap() {
        assert_eq!(&subnet["subnetpool_id"], id);
        site.ok(ME, &format!("DELETE {}", path("subnets", &subnet["id"])), Value::Null).await;
    }
    site.ok(ME, &line, Value::Null).await;
}

#[tokio::test]
async fn bulk_create_allocates_from_pool() {
    let site = site().await;
    let pool = site.pool(ME, json!({ "prefixes": ["10.0.0.0/23"], "min_prefixlen": 24 })).await;
    let network = site.network().await;
    let subnet = json!({ "network_id": network, "subnetpool_id": pool["id"] });
    let three = json!({ "subnets": [subnet, subnet, subnet] });
    assert_eq!(site.refused(ME, "POST subnets", three).await, "409 SubnetAllocationError");
    let created = site.ok(ME, "POST subnets", json!({ "subnets": [subnet, subnet] })).await;
    assert_eq!([&created["subnets"][0]["cidr"], &created["subnets"][1]["cidr"]], ["10.0.0.0/24", "10.0.1.0/24"]);
}

#[tokio::test]
async fn projects_have_no_more_of_a_pool_than_its_quota() {
    let site = site().await;
    let pool = json!({ "prefixes": ["10.0.0.0/16"], "default_prefixlen": 25, "default_quota": 256, "shared": true });
    let shared = json!({ "subnetpool": { "name": "p", "prefixes": pool["prefixes"], "shared": true } });
    assert_eq!(site.refused(ME, "POST subnetpools", shared).await, "403 PolicyNotAuthorized");
    let pool = site.pool(ADMIN, pool).await;
    let from = json!({ "subnetpool_id": pool["id"] });
    for requester in [ME, OTHER] {
        site.range(requester, from.clone()).await;
        assert!(site.range(requester, from.clone()).await.ends_with("/25"));
        assert_eq!(site.range(requester, from.clone()).await, "409 SubnetPoolQuotaExceeded");
    }
    let change = json!({ "subnetpool": { "default_quota": null } });
    assert_eq!(
        site.refused(ME, &format!("PUT {}", path("subnetpools", &pool["id"])), change.clone()).await,
        "403 PolicyNotAuthorized"
    );
    site.ok(ADMIN, &format!("PUT {}", path("subnetpools", &pool["id"])), change).await;
    assert_eq!(site.range(ME, from).await, "10.0.2.0/25");

    let wide = json!({ "prefixes": ["fd00::/48"], "default_quota": 2 });
    let wide = site.pool(ME, wide).await;
    let from = json!({ "subnetpool_id": wide["id"], "ip_version": 6 });
    assert_eq!(site.range(ME, from.clone()).await, "fd00::/64");
    assert_eq!(site.range(ME, from.clone()).await, "fd00:0:0:1::/64");
    assert_eq!(site.range(ME, from).await, "409 SubnetPoolQuotaExceeded");

    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "subnetpool": 1 } })).await;
    let one_more = json!({ "subnetpool": { "name": "p", "prefixes": ["10.0.0.0/8"] } });
    assert_eq!(site.refused(ME, "POST subnetpools", one_more).await, "409 OverQuota");
}

#[tokio::test]
async fn prefixes_of_a_pool_grow_and_shrink_only_where_they_are_free() {
    let site = site().await;
    let pool = site.pool(ME, json!({ "prefixes": ["10.11.12.0/24", "10.11.13.7/24"], "min_prefixlen": "29" })).await;
    assert_eq!(pool["prefixes"], json!(["10.11.12.0/23"]));
    let one = path("subnetpools", &pool["id"]);
    let change = async |name: &str, value: Value| {
        let (status, answer) = site.call(ME, &format!("PUT {one}"), json!({ "subnetpool": { name: value } })).await;
        if status == 200 { answer["subnetpool"][name].clone() } else { answer["NeutronError"]["type"].clone() }
    };
    for (name, value, answer) in [
        ("prefixes", json!(["10.11.12.0/24"]), json!("IllegalSubnetPoolPrefixUpdate")),
        ("prefixes", json!([]), json!("EmptySubnetPoolPrefixList")),
        ("prefixes", json!(["10.11.12.0/23", "fd00::/64"]), json!("PrefixVersionMismatch")),
        ("prefixes", json!(["10.11.0.0/16", "10.20.0.0/24"]), json!(["10.11.0.0/16", "10.20.0.0/24"])),
        ("min_prefixlen", json!(33), json!("IllegalSubnetPoolPrefixBounds")),
        ("max_prefixlen", json!("28"), json!("IllegalSubnetPoolPrefixBounds")),
        ("default_prefixlen", json!(28), json!("IllegalSubnetPoolPrefixBounds")),
        ("max_prefixlen", json!(30), json!("30")),
        ("name", json!(""), json!("HTTPBadRequest")),
        ("shared", json!(true), json!("HTTPBadRequest")),
        ("project_id", json!("p1"), json!("HTTPBadRequest")),
        ("is_default", json!(true), json!("PolicyNotAuthorized")),
    ] {
        assert_eq!(change(name, value.clone()).await, answer, "{name} {value}");
    }
    assert_eq!(site.range(ME, json!({ "subnetpool_id": pool["id"], "cidr": "10.20.0.0/29" })).await, "10.20.0.0/29");
    let prefixes = |prefixes: &[&str]| json!({ "prefixes": prefixes });
    let (add, remove) = (format!("PUT {one}/add_prefixes"), format!("PUT {one}/remove_prefixes"));
    let now = site.ok(ME, &add, prefixes(&["10.10.0.0/16"])).await;
    assert_eq!(now, prefixes(&["10.10.0.0/15", "10.20.0.0/24"]));
    assert_eq!(site.refused(ME, &remove, prefixes(&["10.20.0.0/25"])).await, "400 IllegalSubnetPoolPrefixUpdate");
    let now = site.ok(ME, &remove, prefixes(&["10.11.0.0/16", "10.20.0.128/25"])).await;
    assert_eq!(now, prefixes(&["10.10.0.0/16", "10.20.0.0/25"]));
    assert_eq!(site.ok(ME, &remove, prefixes(&["192.168.0.0/16"])).await, now);
    site.ok(ME, &format!("PUT {one}/tags/red"), Value::Null).await;
    assert_eq!(site.ok(ME, "GET subnetpools?tags=red", Value::Null).await["subnetpools"][0]["id"], pool["id"]);
    assert_eq!(site.call(OTHER, &format!("GET {one}"), Value::Null).await.0, 404);
}

#[tokio::test]
async fn one_pool_is_the_default_of_an_ip_version() {
    let site = site().await;
    let pool =
        |prefix: &str| json!({ "prefixes": [prefix], "default_prefixlen": 64, "shared": true, "is_default": true });
    assert_eq!(site.range(ME, json!({ "use_default_subnetpool": true })).await, "400 BadRequest");
    let first = site.pool(ADMIN, pool("fd00::/48")).await;
    let mut second = pool("fd01::/48");
    second["name"] = json!("second");
    let body = json!({ "subnetpool": second });
    assert_eq!(site.refused(ADMIN, "POST subnetpools", body.clone()).await, "400 InvalidInput");
    let wanted = json!({ "use_default_subnetpool": true, "ip_version": 6 });
    assert_eq!(site.range(ME, wanted.clone()).await, "fd00::/64");
    let end = json!({ "subnetpool": { "is_default": false } });
    site.ok(ADMIN, &format!("PUT {}", path("subnetpools", &first["id"])), end).await;
    site.ok(ADMIN, "POST subnetpools", body).await;
    assert_eq!(site.range(ME, wanted).await, "fd01::/64");
    let found = site.ok(ME, "GET subnetpools?is_default=true&fields=name", Value::Null).await;
    assert_eq!(found["subnetpools"], json!([{ "name": "second" }]));
}

#[tokio::test]
async fn subnets_of_a_network_are_from_one_pool_or_one_scope() {
    let site = site().await;
    let scope = site.scope(ME, 4, false).await;
    let pool = async |prefix: &str, scope: &Value| {
        let pool = json!({ "prefixes": [prefix], "default_prefixlen": 24, "address_scope_id": scope });
        site.pool(ME, pool).await["id"].clone()
    };
    let (alone, one, two) =
        (pool("10.0.0.0/16", &Value::Null).await, pool("10.1.0.0/16", &scope).await, pool("10.2.0.0/16", &scope).await);
    let network = site.network().await;
    let from = |pool: &Value| json!({ "subnet": { "network_id": network, "ip_version": 4, "subnetpool_id": pool } });
    site.ok(ME, "POST subnets", from(&one)).await;
    site.ok(ME, "POST subnets", from(&two)).await;
    assert_eq!(site.refused(ME, "POST subnets", from(&alone)).await, "400 NetworkSubnetPoolAffinityError");
    let own = json!({ "subnet": { "network_id": network, "ip_version": 4, "cidr": "192.168.0.0/24" } });
    assert_eq!(site.refused(ME, "POST subnets", own).await, "400 NetworkSubnetPoolAffinityError");
    site.subnet(&network, "fd00::/64").await;
    let seen = site.ok(ME, &format!("GET networks/{network}"), Value::Null).await["network"].clone();
    assert_eq!((&seen["ipv4_address_scope"], &seen["ipv6_address_scope"]), (&scope, &Value::Null));
    let leave = json!({ "subnetpool": { "address_scope_id": null } });
    let line = format!("PUT {}", path("subnetpools", &one));
    assert_eq!(site.refused(ME, &line, leave).await, "400 NetworkAddressScopeAffinityError");
}

#[tokio::test]
async fn pools_of_an_address_scope_have_no_addresses_in_common() {
    let site = site().await;
    let (mine, wide) = (site.scope(ME, 4, false).await, site.scope(ME, 6, false).await);
    let (hidden, shared) = (site.scope(ADMIN, 4, false).await, site.scope(ADMIN, 4, true).await);
    let body = |prefix: &str, scope: &Value| json!({ "subnetpool": { "name": "p", "prefixes": [prefix], "address_scope_id": scope } });
    let pool = site.ok(ME, "POST subnetpools", body("20.0.0.0/18", &mine)).await["subnetpool"]["id"].clone();
    for (prefix, scope, answer) in [
        ("20.0.0.0/12", &mine, "409 AddressScopePrefixConflict"),
        ("20.0.0.0/12", &wide, "400 IllegalSubnetPoolIpVersionAssociationToAddressScope"),
        ("20.0.0.0/12", &hidden, "404 AddressScopeNotFound"),
        ("20.0.0.0/12", &json!("foo"), "400 HTTPBadRequest"),
    ] {
        assert_eq!(site.refused(ME, "POST subnetpools", body(prefix, scope)).await, answer);
    }
    site.ok(ME, "POST subnetpools", body("30.0.0.0/24", &shared)).await;
    site.ok(ME, "POST subnetpools", body("20.10.0.0/24", &mine)).await;
    let line = format!("PUT {}", path("subnetpools", &pool));
    let grow = json!({ "subnetpool": { "prefixes": ["20.0.0.0/12"] } });
    assert_eq!(site.refused(ME, &line, grow.clone()).await, "409 AddressScopePrefixConflict");
    let delete = format!("DELETE {}", path("address-scopes", &mine));
    assert_eq!(site.refused(ME, &delete, Value::Null).await, "409 AddressScopeInUse");
    site.ok(ADMIN, &line, json!({ "subnetpool": { "address_scope_id": shared } })).await;
    assert_eq!(site.refused(ME, &line, grow.clone()).await, "400 IllegalSubnetPoolUpdate");
    site.ok(ADMIN, &line, grow).await;

    let line = format!("PUT {}", path("address-scopes", &shared));
    assert_eq!(site.refused(ME, &line, json!({ "address_scope": { "name": "x" } })).await, "403 PolicyNotAuthorized");
    let end = json!({ "address_scope": { "shared": false } });
    assert_eq!(site.refused(ADMIN, &line, end).await, "400 AddressScopeUpdateError");
    let renamed = site.ok(ADMIN, &line, json!({ "address_scope": { "name": "x" } })).await["address_scope"].clone();
    let expected = json!({ "id": shared, "name": "x", "ip_version": 4, "shared": true, "tenant_id": "admin", "project_id": "admin" });
    assert_eq!(renamed, expected);
    let seen = site.ok(ME, "GET address-scopes?ip_version=4", Value::Null).await;
    assert_eq!(seen["address_scopes"].as_array().unwrap().len(), 2);
    site.ok(ME, &format!("DELETE {}", path("address-scopes", &wide)), Value::Null).await;
}
