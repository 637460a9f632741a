//! The client against a source that pages, throttles, fails and expires tokens.

use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;

use super::*;
use crate::cell::CellError;
use crate::mock::sample::{ADMIN_PROJECT, SERVER};
use crate::mock::{Fault, MockSource, PASSWORD, Response, State};

const LOGIN: &str = "POST auth/tokens";

fn respond(status: u16, body: impl ToString) -> Fault {
    Fault::Respond(Response::new(status, body))
}

fn throttle(status: u16, retry_after: &str) -> Fault {
    let response = Response::new(status, "{}").header("date", "Mon, 01 Jun 2020 10:00:00 GMT");
    Fault::Respond(response.header("retry-after", retry_after))
}

fn explain_refusal(mock: &MockSource, overrides: &str) -> String {
    Source::open(&mock.configure(Access::ReadOnly, overrides)).map(drop).unwrap_err().to_string()
}

/// Gives the collection the entries 0 to 5, in pages of two.
fn fill(mock: &MockSource, collection: &str) {
    let mut state = mock.state();
    state.page_size = 2;
    *state.list(collection) = (0..6).map(|id| json!({ "id": id.to_string(), "even": id % 2 == 0 })).collect();
}

fn join_ids(list: Result<Vec<Value>, SourceError>) -> String {
    list.unwrap().iter().map(|entry| entry["id"].as_str().unwrap()).collect()
}

fn locate_server() -> Call {
    Call::compute("servers").segment(SERVER)
}

#[test]
fn spellings_of_an_endpoint_have_one_root() {
    for (text, root) in [
        ("cloud:5000", "https://cloud:5000/"),
        (" http://cloud:5000/v3/ ", "http://cloud:5000/"),
        ("https://cloud/identity/v2.0", "https://cloud/identity"),
        ("https://cloud/volume/v3/%(project_id)s", "https://cloud/volume"),
        ("https://[::1]/swift//v1/AUTH_1", "https://[::1]/swift"),
    ] {
        assert_eq!(catalog::parse_endpoint(text).unwrap().as_str(), root);
    }
    assert!(["", "ftp://cloud", "https://admin:word@cloud"].iter().all(|text| catalog::parse_endpoint(text).is_err()));
}

#[test]
fn application_credential_has_no_scope() {
    let mock = MockSource::start();
    let credential = format!("application_credential_id: 007, application_credential_secret: {PASSWORD}");
    let overrides = format!("auth_type: v3applicationcredential, verify: False, auth: {{{credential}}}");
    let source = Source::open(&mock.configure(Access::ReadOnly, &overrides)).unwrap();
    let proof = json!({ "id": "007", "secret": PASSWORD });
    let identity = json!({ "methods": ["application_credential"], "application_credential": proof });
    assert_eq!(mock.state().requests[0].body, json!({ "auth": { "identity": identity } }));
    assert_eq!(source.warnings().len(), 1);
}

#[test]
fn service_on_another_interface_is_not_absent() {
    let mock = MockSource::start();
    assert!(explain_refusal(&mock, "volume_interface: internal").contains("no usable endpoint of Cinder"));
    for overrides in [
        "interface: [internal, publicURL]",
        "volume_interface: internal, block-storage-endpoint-override: 'ORIGIN/volume/v3/%(project_id)s'",
    ] {
        Source::open(&mock.configure(Access::ReadOnly, overrides)).unwrap();
    }
    assert_eq!(mock.state().count(&format!("/volume/v3/{ADMIN_PROJECT}/os-services")), 2);
}

#[test]
fn one_of_several_regions_must_be_named() {
    let mock = MockSource::start();
    mock.state().add_service("compute", "compute");
    mock.state().token["catalog"][1]["endpoints"][0]["region_id"] = "west".into();
    for overrides in ["", "region_name: east"] {
        assert!(explain_refusal(&mock, overrides).contains("set region_name"));
    }
    let source = Source::open(&mock.configure(Access::ReadOnly, "region_name: RegionOne")).unwrap();
    assert!(source.warnings()[0].contains("also serves west"));
}

#[test]
fn unsuitable_source_is_refused_with_its_cause() {
    let check = |change: fn(&mut State), cause: &str| {
        let mock = MockSource::start();
        change(&mut mock.state());
        let error = explain_refusal(&mock, "");
        assert!(error.contains(cause) && !error.contains(PASSWORD), "{error}");
    };
    check(|state| state.token["roles"][0]["name"] = "member".into(), "lacks the role admin");
    check(|state| state.token["project"] = Value::Null, "a token for a project");
    check(|state| state.inject("quotas", 1, respond(403, "{}")), "not an administrator's");
    check(|state| state.inject("/operator/", 1, respond(204, "")), "is a Mainstay cell");
    check(|state| state.fixed.get_mut("compute").unwrap()["version"]["version"] = "2.9".into(), "Ussuri");
    check(|state| state.inject(LOGIN, 1, respond(400, PASSWORD)), "refuses the login");
    check(|state| state.inject(LOGIN, 4, respond(500, PASSWORD)), "does not answer");
    check(|state| state.inject(LOGIN, 1, respond(302, "")), "redirect");
    check(|state| state.inject(LOGIN, 1, respond(200, "<html>")), "Set auth_url");
}

#[test]
fn microversion_is_the_newest_common_one() {
    let mock = MockSource::start();
    for (offered, sent) in [("2.87", "compute 2.87"), ("2.104", "compute 2.100")] {
        mock.state().fixed.insert("compute".to_owned(), json!({ "version": { "version": offered } }));
        mock.open(Access::ReadOnly).get(locate_server()).unwrap();
        assert_eq!(mock.state().requests.last().unwrap().headers["openstack-api-version"], sent);
    }
}

#[test]
fn recent_cinder_gets_no_project_in_its_urls() {
    let mock = MockSource::start();
    mock.state().fixed.insert("volume".to_owned(), json!({ "versions": [{ "version": "3.67" }] }));
    mock.open(Access::ReadOnly);
    assert_eq!(mock.state().count("/volume/v3/os-services"), 1);
}

#[test]
fn pages_retain_the_address_and_the_filters() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadOnly);
    for (service, key) in [(Service::Compute, "servers"), (Service::Network, "ports"), (Service::Image, "images")] {
        fill(&mock, &format!("{}/{key}", service.short_type()));
        assert_eq!(join_ids(source.list(Call::new(service, key), key)), "012345");
        assert_eq!(join_ids(source.list(Call::new(service, key).query("even", true), key)), "024");
        assert_eq!(mock.state().count(key), 4 + 2);
    }
}

#[test]
fn silent_limit_of_keystone_hides_no_entry() {
    let mock = MockSource::start();
    fill(&mock, "identity/users");
    mock.state().inject("/users", 1, respond(200, json!({ "users": [{ "id": "0" }], "links": { "next": null } })));
    assert_eq!(join_ids(mock.open(Access::ReadOnly).list(Call::identity("users"), "users")), "012345");
    assert_eq!(mock.state().count("/users"), 3);
}

#[test]
fn deletion_between_pages_hides_no_other_entry() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadOnly);
    fill(&mock, "network/ports");
    mock.state().inject("marker=1", 1, Fault::Change(|state| state.remove("network/ports", "1")));
    assert_eq!(join_ids(source.list(Call::network("ports"), "ports")), "02345");
    fill(&mock, "compute/os-server-groups");
    mock.state().inject("offset=2", 1, Fault::Change(|state| state.remove("compute/os-server-groups", "1")));
    assert_eq!(join_ids(source.list(Call::compute("os-server-groups").by_offset(), "server_groups")), "02345");
}

#[test]
fn incomplete_list_is_an_error() {
    let check = |call: Call, pattern: &str, body: Value, cause: &str| {
        let mock = MockSource::start();
        let source = mock.open(Access::ReadOnly);
        mock.state().inject(pattern, 20, respond(200, body));
        let error = source.list(call, "servers").unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    };
    let list = || Call::compute("servers/detail");
    check(Call::identity("users"), "users", json!({ "servers": [], "truncated": true }), "list_limit");
    check(list(), "servers", json!({ "servers": [{ "id": 1 }], "next": "?marker=1" }), "loop");
    check(list().by_offset(), "servers", json!({ "servers": [{ "id": 1 }] }), "did not fit");
    check(list(), "servers", json!({ "servers": [{ "id": 1, "status": "UNKNOWN" }] }), "cells is down");
    check(list(), "os-services", json!({ "services": [{ "status": "UNKNOWN" }] }), "cells is down");
    check(list(), "servers", json!({}), "has no list");
}

#[test]
fn read_is_repeated_after_any_transient_failure() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadOnly);
    for fault in [respond(429, ""), respond(504, "<html>"), respond(200, "{\"ser"), respond(200, ""), Fault::Cut] {
        mock.state().inject(SERVER, 1, fault);
        assert_eq!(source.get(locate_server()).unwrap()["server"]["name"], "web");
    }
    mock.state().inject(SERVER, 1, Fault::Cut);
    assert_eq!(source.decode::<Value>(locate_server()).unwrap()["server"]["name"], "web");
    assert_eq!(mock.state().count(SERVER), 12);
}

#[test]
fn silent_connection_is_replaced() {
    let mock = MockSource::start();
    let source = Source::open(&mock.configure(Access::ReadOnly, "api_timeout: 1.5")).unwrap();
    mock.state().inject(SERVER, 1, Fault::Hang);
    assert_eq!(source.get(locate_server()).unwrap()["server"]["name"], "web");
}

#[test]
fn post_is_repeated_only_if_that_is_safe() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadWrite);
    let send = |call: Call, fault: Fault, attempts: usize| {
        mock.state().requests.clear();
        mock.state().inject("action", 1, fault);
        let result = source.post(call.segment("action"), &json!({ "lock": null }));
        assert_eq!(mock.state().count("action"), attempts);
        result
    };
    for fault in [throttle(429, "soon"), throttle(503, "0"), throttle(413, "1"), Fault::Change(State::expire_tokens)] {
        send(locate_server(), fault, 2).unwrap();
    }
    for fault in [Fault::Cut, respond(503, "")] {
        assert!(matches!(send(locate_server(), fault.clone(), 1), Err(SourceError::UnknownOutcome { .. })));
        send(locate_server().repeatable(), fault, 2).unwrap();
    }
    assert_eq!(send(locate_server(), throttle(413, "0"), 1).unwrap_err().status(), Some(413));
    let error = send(locate_server(), throttle(429, "Mon, 01 Jun 2020 11:00:00 GMT"), 1).unwrap_err();
    assert!(error.to_string().contains("3600 s"), "{error}");
}

#[test]
fn threads_share_one_renewal_and_one_refusal() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadOnly);
    let read = || parallel_map(&[(); 20], |()| source.find(locate_server()));
    mock.state().expire_tokens();
    assert_eq!(read().unwrap().len(), 20);
    assert_eq!(mock.state().count(LOGIN), 2);
    mock.state().expire_tokens();
    mock.state().inject(LOGIN, 20, respond(401, "{}"));
    assert!(matches!(read(), Err(SourceError::LoginRefused { .. })));
    assert_eq!(mock.state().count(LOGIN), 3);
}

#[test]
fn read_only_client_sends_no_change() {
    let mock = MockSource::start();
    assert!(matches!(mock.open(Access::ReadOnly).delete(locate_server()), Err(SourceError::ReadOnly { .. })));
    assert_eq!(mock.state().count("DELETE"), 0);
}

#[test]
fn fenced_run_does_not_repeat_a_change() {
    let mock = MockSource::start();
    let calls = AtomicUsize::new(0);
    let guard = move || if calls.fetch_add(1, Ordering::Relaxed) == 0 { Ok(()) } else { Err(CellError::Fenced) };
    let source = mock.open(Access::ReadWrite).with_guard(Arc::new(guard));
    mock.state().inject("DELETE", 1, throttle(429, "0"));
    assert!(matches!(source.delete(locate_server()), Err(SourceError::Cell(CellError::Fenced))));
    assert!(source.find(locate_server()).unwrap().is_some());
}

#[test]
fn only_the_service_can_report_an_absence() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadWrite);
    mock.state().inject(SERVER, 1, respond(404, "404 page not found"));
    assert!(source.find(locate_server()).is_err());
    assert!(source.delete(locate_server()).unwrap());
    assert!(!source.delete(locate_server()).unwrap());
}

#[test]
fn name_never_selects_another_resource() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadWrite);
    assert_eq!(source.find(Call::compute("os-keypairs").segment("a b/+?%")).unwrap(), None);
    assert_eq!(mock.state().count("os-keypairs/a%20b%2F%2B%3F%25"), 1);
    assert!(source.delete(locate_server().segment("tags").segment("..")).is_err());
    assert_eq!(source.find(locate_server().segment(".")).unwrap(), None);
}

#[test]
fn message_has_no_token_and_no_control_character() {
    let mock = MockSource::start();
    mock.state().inject(SERVER, 1, respond(409, json!({ "conflict": { "message": "token-1 \u{1b}[2J" } })));
    let error = mock.open(Access::ReadOnly).get(locate_server()).unwrap_err().to_string();
    assert!(error.ends_with(r": TOKEN \u{1b}[2J (HTTP 409)"), "{error}");
}

#[test]
fn cut_download_is_an_error() {
    let mock = MockSource::start();
    let source = mock.open(Access::ReadOnly);
    mock.state().fixed.insert("image/images/1/file".to_owned(), json!(12_345_678));
    mock.state().inject("file", 1, Fault::Cut);
    let download = || source.download(Call::image("images/1/file")).unwrap().read_to_end(&mut Vec::new());
    assert!(download().is_err());
    assert_eq!(download().unwrap(), 8);
}

#[test]
fn wait_ends_at_its_limit() {
    let source = MockSource::start().open(Access::ReadOnly);
    let result = source.wait_until::<(), SourceError>("a server", Duration::ZERO, || Ok(None));
    assert!(matches!(result, Err(SourceError::TimedOut { .. })));
}
