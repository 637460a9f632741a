//! Tests every route in the running API's own route table against every kind of hostile client.
//!
//! New routes are covered automatically: they must require a token, and must reject malformed input in their service's
//! error format. Public routes are listed, so that none becomes public by accident.

mod audited;
mod fixture;
mod refusals;

use cell_tests::Route;
use fixture::{Fixture, RawClient};
use refusals::Findings;
use serde_json::json;

/// Routes that need no token: version discovery and authentication.
const OPEN: &[&str] = &[
    "GET /identity",
    "GET /identity/v3",
    "POST /identity/v3/auth/tokens",
    // The old password authorises setting a new one.
    "POST /identity/v3/users/{user_id}/password",
    // Browser logins.
    "GET /identity/v3/auth/OS-FEDERATION/callback/{idp_id}",
    "GET /identity/v3/auth/OS-FEDERATION/websso/{protocol_id}",
    "GET /identity/v3/auth/OS-FEDERATION/identity_providers/{idp_id}/protocols/{protocol_id}/websso",
    // They refuse every request.
    "GET /identity/v3/OS-FEDERATION/saml2/metadata",
    "POST /identity/v3/auth/OS-FEDERATION/saml2",
    "POST /identity/v3/auth/OS-FEDERATION/saml2/ecp",
    "GET /compute",
    "GET /compute/v2.1",
    "GET /image",
    "GET /image/v2",
    "GET /image/versions",
    "GET /key-manager",
    "GET /key-manager/v1",
    "GET /load-balancer",
    "GET /network",
    "GET /network/v2.0",
    "GET /placement",
    "GET /volume",
    "GET /volume/v3",
];

/// Bodies that no route accepts, each with its content type.
fn malformed_bodies() -> Vec<(&'static str, Vec<u8>)> {
    let json = "application/json";
    let deep = [b"{\"a\":".repeat(5000), b"[".repeat(5000)].concat();
    let plain: &[&[u8]] = &[
        b"",
        b"{",
        b"[]",
        b"null",
        b"true",
        b"7",
        b"\"text\"",
        b"{\"a\":}",
        b"{\"a\":1}}",
        b"{\"no_such_key\":1}",
        b"{\"a\":\"\x00\"}",
        b"\xff\xfe{}",
        b"{\"\xc3\x28\":1}",
        &deep,
    ];
    let mut all: Vec<_> = plain.iter().map(|body| (json, body.to_vec())).collect();
    all.push(("text/plain", b"{}".to_vec()));
    all.push(("application/x-www-form-urlencoded", b"a=b".to_vec()));
    all
}

fn has_body(route: &Route) -> bool {
    // The key manager takes the consumer or entry to delete from the body.
    let is_named_in_body =
        route.dialect == "Barbican" && ["/consumers", "/secrets"].iter().any(|end| route.path.ends_with(end));
    matches!(route.method.as_str(), "POST" | "PUT" | "PATCH") || (route.method == "DELETE" && is_named_in_body)
}

fn is_open(route: &Route) -> bool {
    // An API description reveals nothing about the cell's contents.
    route.path.ends_with("/openapi.json")
        || OPEN.contains(&format!("{} {}", route.method, route.path.trim_end_matches('/')).as_str())
}

#[test]
fn every_route_requires_a_valid_token() {
    let fixture = Fixture::open();
    let tokens = fixture.bad_tokens();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    for route in fixture.routes.iter().filter(|route| !is_open(route)) {
        let path = fixture.fill(&route.path);
        let body: &[u8] = if has_body(route) { b"{}" } else { b"" };
        for (kind, token) in &tokens {
            let headers = token.as_ref().map(|token| format!("x-auth-token: {token}\r\n")).unwrap_or_default();
            let answer = client.ask(&route.method, &path, &headers, body);
            findings.check(answer.status == 401, || format!("{} {path} with {kind} token: {answer:?}", route.method));
            findings.check_format(route, &answer, kind);
            let challenge = answer.headers.get("www-authenticate").map(String::as_str).unwrap_or_default();
            let named = challenge.starts_with("Keystone uri=");
            findings.check(named, || format!("{} {path}: WWW-Authenticate is {challenge:?}", route.method));
        }
    }
    findings.assert_none();
    fixture.assert_intact();
}

#[test]
fn malformed_bodies_are_rejected_by_every_route() {
    let fixture = Fixture::open();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    let bodies = malformed_bodies();
    for route in fixture.routes.iter().filter(|route| has_body(route)) {
        let path = fixture.fill(&route.path);
        let mut accepted = Vec::new();
        for (content_type, body) in &bodies {
            let headers = format!("{}content-type: {content_type}\r\n", fixture.admin());
            let answer = client.ask(&route.method, &path, &headers, body);
            let sent = String::from_utf8_lossy(&body[..body.len().min(40)]).into_owned();
            findings.check_format(route, &answer, &sent);
            if answer.status < 400 {
                accepted.push(sent);
            }
        }
        // A route may ignore its body. A route that reads it must accept none of these.
        let all_or_none = accepted.is_empty() || accepted.len() == bodies.len()
// A secret has no required member, and Barbican ignores unknown ones.
|| (route.path == "/key-manager/v1/secrets" && accepted == [r#"{"no_such_key":1}"#]);
        findings.check(all_or_none, || format!("{} {path} accepts malformed bodies: {accepted:?}", route.method));
    }
    findings.assert_none();
    fixture.assert_intact();
}

#[test]
fn wrong_types_and_huge_bodies_are_rejected() {
    let fixture = Fixture::open();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    let values = [json!(null), json!(7.5), json!("x"), json!([[]]), json!({ "a": [] }), json!({ "no_such_field": 1 })];
    let huge = format!("{{\"a\":\"{}\"}}", "x".repeat(2 << 20)).into_bytes();
    let headers = format!("{}content-type: application/json\r\n", fixture.admin());
    for route in fixture.routes.iter().filter(|route| has_body(route)) {
        let path = fixture.fill(&route.path);
        let word = route.path.rsplit('/').find(|word| !word.starts_with('{')).unwrap_or_default().replace('-', "_");
        let word = word.trim_start_matches("os_");
        for key in ["auth", "metadata", "meta", "tags", "quota", "quota_set", word, word.trim_end_matches('s')] {
            for value in &values {
                let body = json!({ key: value }).to_string();
                let answer = client.ask(&route.method, &path, &headers, body.as_bytes());
                findings.check_format(route, &answer, &body);
            }
        }
        let reads = client.ask(&route.method, &path, &headers, b"{").status == 400;
        let answer = client.ask(&route.method, &path, &headers, &huge);
        if reads {
            findings.check(answer.status == 413, || format!("{} {path} with 2 MiB: {answer:?}", route.method));
        }
        findings.check_format(route, &answer, "2 MiB");
    }
    findings.assert_none();
    fixture.assert_intact();
}

#[test]
fn bad_paths_and_queries_cause_no_server_error() {
    let fixture = Fixture::open();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    let long = "x".repeat(4000);
    let ids =
        ["nonsense", "%00", "%ff%fe", "..%2f..%2fetc", "%zz", "%", "00000000-0000-4000-8000-000000000000", "0", &long];
    let queries = [
        "limit=-1",
        "limit=abc",
        "limit=99999999999999999999",
        "marker=no-such-thing",
        "marker=%00",
        "sort_key=nothing",
        "sort_dir=up",
        "sort=nothing:up",
        "fields=%00",
        "name=%ff",
        "%zz=1",
        "a=%00",
        "=",
        "&&&",
        "changes-since=then",
        "detailed=maybe",
        "all_tenants=maybe",
        "status=%00",
        "name=(((",
        "name=regexp:[",
        "start=yesterday",
        "id=",
    ];
    for route in &fixture.routes {
        let body: &[u8] = if has_body(route) { b"{}" } else { b"" };
        if route.path.contains('{') {
            for id in ids {
                let path = fixture::with_ids(&route.path, |_, _| id.to_owned());
                let answer = client.ask(&route.method, &path, &fixture.admin(), body);
                findings.check_format(route, &answer, &path);
            }
        }
        if route.method == "GET" {
            for query in queries {
                let path = format!("{}?{query}", fixture.fill(&route.path));
                let answer = client.ask("GET", &path, &fixture.admin(), b"");
                findings.check_format(route, &answer, &path);
            }
        }
    }
    for list in ["compute/v2.1/servers", "compute/v2.1/servers/detail", "compute/v2.1/flavors", "image/v2/images"] {
        for query in ["limit=-1", "limit=abc", "marker=no-such-thing"] {
            let answer = client.ask("GET", &format!("/{list}?{query}"), &fixture.admin(), b"");
            findings.check(answer.status == 400, || format!("{list}?{query}: {answer:?}"));
        }
    }
    findings.assert_none();
    fixture.assert_intact();
}

#[test]
fn bad_headers_methods_and_versions_are_rejected() {
    let fixture = Fixture::open();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    let long = format!("{}x-long: {}\r\n", fixture.admin(), "x".repeat(70 << 10));
    let far = format!("?a={}", "x".repeat(20 << 10));
    for route in &fixture.routes {
        let path = fixture.fill(&route.path);
        let of = |method: &str| Route { method: method.to_owned(), ..route.clone() };
        for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "BREW"] {
            let known = |route: &Route| route.method == method || (method == "HEAD" && route.method == "GET");
            if fixture.routes.iter().any(|other| fixture::overlap(&other.path, &route.path) && known(other)) {
                continue;
            }
            let answer = client.ask(method, &path, &fixture.admin(), b"");
            findings.check(matches!(answer.status, 404 | 405), || format!("{method} {path}: {answer:?}"));
            findings.refusal(&of(method), &answer, "an unknown method");
        }
        for (wanted, headers, path) in [(431, &long, path.clone()), (414, &fixture.admin(), format!("{path}{far}"))] {
            let answer = client.ask(&route.method, &path, headers, b"");
            findings.check(answer.status == wanted, || format!("{} {path:.80}: {answer:?}", route.method));
            findings.refusal(route, &answer, "a huge head");
        }
        let service = match route.dialect.as_str() {
            // The recycle bin has Nova's error format, and no microversions.
            "Nova" if route.path.starts_with("/compute/") => "compute",
            "Barbican" => "key-manager",
            "Placement" => "placement",
            _ => continue,
        };
        for (version, wanted) in
            [("9.99", 406), ("0.1", 406), ("two", 400), ("2", 400), ("2.-1", 400), ("2.\u{e9}", 400)]
        {
            let headers = format!("{}openstack-api-version: {service} {version}\r\n", fixture.admin());
            let answer = client.ask(&route.method, &path, &headers, b"");
            findings
                .check(answer.status == wanted, || format!("{} {path} in version {version}: {answer:?}", route.method));
            findings.refusal(route, &answer, version);
        }
    }
    for path in
        ["/", "/nothing", "/compute/v3/servers", "/compute/v2.1/nothing", "/image/v3", "/network/v1", "/placement/x"]
    {
        let answer = client.ask("GET", path, &fixture.admin(), b"");
        findings.check(answer.status == 404, || format!("GET {path}: {answer:?}"));
    }
    findings.assert_none();
    fixture.assert_intact();
}

#[test]
fn other_projects_resources_are_hidden_on_every_route() {
    let fixture = Fixture::open();
    let other_project = fixture.other_project_header();
    let (mut client, mut findings) = (RawClient::new(&fixture), Findings::default());
    let foreign = |route: &&Route| fixture::names_project_resource(&route.path);
    for route in fixture.routes.iter().filter(foreign) {
        let path = fixture.fill(&route.path);
        for version in ["", "openstack-api-version: compute 2.96, placement 1.39\r\n"] {
            let headers = format!("{other_project}{version}content-type: application/json\r\n");
            let body: &[u8] = if has_body(route) { b"{}" } else { b"" };
            let answer = client.ask(&route.method, &path, &headers, body);
            let refused = match answer.status {
                403 | 404 => true,
                // The request is invalid for any caller, so ownership was not checked.
                400 | 415 => has_body(route),
                // An unimplemented feature is unimplemented for every caller.
                501 => true,
                _ => false,
            };
            findings.check(refused, || format!("{} {path} from another project: {answer:?}", route.method));
            findings.refusal(route, &answer, "a request from another project");
        }
    }
    findings.assert_none();
    fixture.assert_intact();
}
