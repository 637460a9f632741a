//! Conditional updates with `If-Match`.

use super::*;

impl Site {
    /// Sends a change conditional on `revision`. Returns the status and error type.
    async fn since(&self, revision: &Value, line: &str, body: Value) -> (u16, String) {
        let (method, path) = line.split_once(' ').unwrap();
        let seen = revision.as_str().map_or_else(|| format!("revision_number={revision}"), str::to_owned);
        let request = Request::builder().method(method).uri(format!("/network/v2.0/{path}"));
        let request = request.header("content-type", "application/json").header("if-match", seen);
        let (status, answer) = self.send(ME, request, (!body.is_null()).then(|| body.to_string())).await;
        (status.as_u16(), answer["NeutronError"]["type"].as_str().unwrap_or_default().to_owned())
    }
}

#[tokio::test]
async fn changes_of_an_older_revision_are_refused() {
    let site = site().await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"].clone();
    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "g" } })).await;
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"].clone();
    let pool = json!({ "subnetpool": { "name": "p", "prefixes": ["10.0.0.0/8"] } });
    let pool = site.ok(ME, "POST subnetpools", pool).await["subnetpool"].clone();
    let rule = group["security_group"]["security_group_rules"][0].clone();
    let changed = (412, "RevisionNumberConstraintFailed".to_owned());
    for (one, path, id) in [
        ("port", "ports", &port["id"]),
        ("subnet", "subnets", &subnet["id"]),
        ("network", "networks", &json!(network)),
        ("security_group", "security-groups", &group["security_group"]["id"]),
        ("router", "routers", &router["id"]),
        ("subnetpool", "subnetpools", &pool["id"]),
    ] {
        let line = format!("{path}/{}", id.as_str().unwrap());
        let now = async || site.ok(ME, &format!("GET {line}"), Value::Null).await[one].clone();
        let seen = now().await["revision_number"].clone();
        let rename = |name: &str| json!({ one: { "name": name } });
        assert_eq!(site.since(&seen, &format!("PUT {line}"), rename("first")).await.0, 200, "{line}");
        assert_eq!(site.since(&seen, &format!("PUT {line}"), rename("second")).await, changed, "{line}");
        assert_eq!(site.since(&seen, &format!("PUT {line}/tags/red"), Value::Null).await, changed, "{line}");
        assert_eq!(site.since(&seen, &format!("PUT {line}/tags"), json!({ "tags": ["red"] })).await, changed);
        assert_eq!(site.since(&seen, &format!("DELETE {line}/tags"), Value::Null).await, changed, "{line}");
        assert_eq!(site.since(&seen, &format!("DELETE {line}"), Value::Null).await, changed, "{line}");
        let current = now().await;
        assert_eq!((&current["name"], &current["tags"]), (&json!("first"), &json!([])), "{line}");
        assert_eq!(site.since(&json!("revision=1"), &format!("DELETE {line}"), Value::Null).await.0, 400);
    }

    let line = format!("PUT routers/{}/add_router_interface", router["id"].as_str().unwrap());
    let add = json!({ "subnet_id": subnet["id"] });
    assert_eq!(site.since(&router["revision_number"], &line, add.clone()).await, changed);
    let now = site.ok(ME, &format!("GET routers/{}", router["id"].as_str().unwrap()), Value::Null).await;
    assert_eq!(site.since(&now["router"]["revision_number"], &line, add).await.0, 200);

    let line = format!("DELETE security-group-rules/{}", rule["id"].as_str().unwrap());
    assert_eq!(site.since(&json!(7), &line, Value::Null).await, changed);
    let tag = format!("PUT security-group-rules/{}/tags/red", rule["id"].as_str().unwrap());
    assert_eq!(site.since(&rule["revision_number"], &tag, Value::Null).await.0, 201);
    assert_eq!(site.since(&rule["revision_number"], &line, Value::Null).await, changed);
    let found = site.ok(ME, "GET security-group-rules?tags=red", Value::Null).await["security_group_rules"].clone();
    assert_eq!(
        (found.as_array().unwrap().len(), &found[0]["id"], &found[0]["tags"]),
        (1, &rule["id"], &json!(["red"]))
    );
    assert_eq!(site.since(&found[0]["revision_number"], &line, Value::Null).await.0, 204);
    let quota = json!({ "quota": { "network": 1 } });
    assert_eq!(site.since(&json!(1), "PUT quotas/p1", quota).await, (400, "HTTPBadRequest".to_owned()));
}

#[tokio::test]
async fn one_of_racing_conditional_updates_wins() {
    let site = Arc::new(site().await);
    let network = site.network().await;
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..16 {
        let (site, line) = (Arc::clone(&site), format!("PUT networks/{network}"));
        let body = json!({ "network": { "name": format!("n{number}") } });
        tasks.spawn(async move { site.since(&json!(1), &line, body).await.0 });
    }
    let mut statuses = tasks.join_all().await;
    statuses.sort_unstable();
    assert_eq!((statuses[0], &statuses[1..]), (200, &[412; 15][..]));
}
