//! Checks that errors have their service's format, and collects the findings of a pass over all routes.

use cell_tests::{RawResponse, Route};
use serde_json::Value;

/// Collected findings: a pass runs to its end, so that one run shows them all.
#[derive(Default)]
pub(super) struct Findings(Vec<String>);

impl Findings {
    /// Records `describe()` unless `good` is true.
    pub(super) fn check(&mut self, good: bool, describe: impl FnOnce() -> String) {
        if !good {
            self.0.push(describe());
        }
    }

    /// Records a finding unless `answer` is a rejection in the error format of the route's service.
    pub(super) fn refusal(&mut self, route: &Route, answer: &RawResponse, sent: &str) {
        let ours = (400..500).contains(&answer.status) || answer.status == 501;
        self.check(ours, || format!("{} {} {sent:.80}: {answer:?}", route.method, route.path));
        self.check_format(route, answer, sent);
    }

    /// Records a finding if `answer` has no request id, is a server error, or is an error in the wrong format.
    pub(super) fn check_format(&mut self, route: &Route, answer: &RawResponse, sent: &str) {
        let finding = |describe: &str| format!("{} {} {sent:.80}: {describe}: {answer:?}", route.method, route.path);
        self.check(answer.status < 500 || answer.status == 501, || finding("server error"));
        if let Err(describe) = check_format(route, answer) {
            self.0.push(finding(describe));
        }
    }

    /// # Panics
    /// If there are findings.
    #[track_caller]
    pub(super) fn assert_none(self) {
        assert!(self.0.is_empty(), "{} findings:\n{}", self.0.len(), self.0.join("\n"));
    }
}

fn check_format(route: &Route, answer: &RawResponse) -> Result<(), &'static str> {
    let id = answer.headers.get("x-openstack-request-id").map(String::as_str).unwrap_or_default();
    if !id.starts_with("req-") {
        return Err("without the request's id");
    }
    if answer.status < 400 || route.method == "HEAD" {
        return Ok(());
    }
    let is_for_browsers = route.path.contains("/websso") || route.path.contains("/callback/");
    if is_for_browsers && String::from_utf8_lossy(&answer.body).contains("<title>The login has failed</title>") {
        return Ok(());
    }
    let body = answer.json();
    let dialect = if answer.status == 401 { "Keystone" } else { route.dialect.as_str() };
    let is_valid = match dialect {
        "Keystone" => numbered(&body["error"], "code", answer.status) && is_text(&body["error"]["title"]),
        "Nova" | "Cinder" => {
            let inner = body.as_object().filter(|object| object.len() == 1).and_then(|object| object.values().next());
            inner.is_some_and(|inner| numbered(inner, "code", answer.status))
        }
        "Neutron" => is_text(&body["NeutronError"]["type"]) && is_text(&body["NeutronError"]["message"]),
        "Octavia" => is_text(&body["faultcode"]) && is_text(&body["faultstring"]),
        "Barbican" => body["code"] == answer.status && is_text(&body["title"]) && is_text(&body["description"]),
        "Placement" => {
            let error = &body["errors"][0];
            numbered(&serde_json::json!({ "code": error["status"], "message": error["detail"] }), "code", answer.status)
                && error["request_id"] == id
        }
        // An HTML page, as its clients expect.
        "Glance" => String::from_utf8_lossy(&answer.body).contains(&format!("<h1>{} ", answer.status)),
        other => panic!("{other} is an error format that this test does not know"),
    };
    if is_valid { Ok(()) } else { Err("not in its service's error format") }
}

fn numbered(error: &Value, name: &str, status: u16) -> bool {
    error[name] == status && is_text(&error["message"])
}

fn is_text(value: &Value) -> bool {
    value.as_str().is_some_and(|text| !text.is_empty())
}
