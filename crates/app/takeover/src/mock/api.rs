//! The state and the routes of the mock.
//!
//! A collection is named by its path without version and project, such as `compute/servers`. An unknown one is empty.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::sample::{ADMIN_PROJECT, ADMIN_USER};
use super::{Fault, Request, Response};

pub(crate) const PASSWORD: &str = "of-the-old-cloud";
/// The members that can hold a resource's project.
const OWNERS: [&str; 4] =
    ["project_id", "tenant_id", "os-vol-tenant-attr:tenant_id", "os-extended-snapshot-attributes:project_id"];

struct Injection {
    pattern: String,
    fault: Fault,
}

#[derive(Default)]
pub(crate) struct State {
    origin: String,
    collections: BTreeMap<String, Vec<Value>>,
    injections: Vec<Injection>,
    issued_tokens: usize,
    expired_tokens: usize,
    /// The responses to `GET`s of paths that are no collections.
    pub(crate) fixed: BTreeMap<String, Value>,
    /// The description of each token, with the catalog.
    pub(crate) token: Value,
    pub(crate) page_size: usize,
    pub(crate) requests: Vec<Request>,
    pub(super) is_stopped: bool,
}

impl State {
    pub(super) fn new(origin: String) -> State {
        let token = json!({
            "user": { "id": ADMIN_USER }, "project": { "id": ADMIN_PROJECT }, "roles": [{ "name": "admin" }], "catalog": [],
        });
        let mut state = State { origin, token, page_size: 1000, ..State::default() };
        state.add_service("identity", "identity/v3/");
        state.add_service("compute", &format!("compute/v2.1/{ADMIN_PROJECT}"));
        state.add_service("network", "network/");
        state.add_service("image", "image");
        state.add_service("volumev2", &format!("volume/v2/{ADMIN_PROJECT}"));
        state.add_service("volumev3", &format!("volume/v3/{ADMIN_PROJECT}"));
        state.fixed.insert("compute".to_owned(), json!({ "version": { "id": "v2.1", "version": "2.87" } }));
        state.fixed.insert("volume".to_owned(), json!({ "versions": [{ "version": "" }, { "version": "3.60" }] }));
        state
    }

    pub(crate) fn add_service(&mut self, service_type: &str, path: &str) {
        let endpoint =
            json!({ "interface": "public", "region_id": "RegionOne", "url": format!("{}/{path}", self.origin) });
        let service = json!({ "id": service_type, "type": service_type, "endpoints": [endpoint] });
        self.token["catalog"].as_array_mut().unwrap().push(service);
    }

    pub(crate) fn list(&mut self, collection: &str) -> &mut Vec<Value> {
        self.collections.entry(collection.to_owned()).or_default()
    }

    pub(crate) fn insert(&mut self, collection: &str, body: Value) {
        self.list(collection).push(body);
    }

    pub(crate) fn find(&mut self, collection: &str, id: &str) -> Option<&mut Value> {
        self.list(collection).iter_mut().find(|body| body["id"] == id)
    }

    pub(crate) fn remove(&mut self, collection: &str, id: &str) {
        self.list(collection).retain(|body| body["id"] != id);
    }

    /// Applies `fault` to the next `times` requests that [match](Request::matches) `pattern`.
    pub(crate) fn inject(&mut self, pattern: &str, times: usize, fault: Fault) {
        self.injections.extend((0..times).map(|_| Injection { pattern: pattern.to_owned(), fault: fault.clone() }));
    }

    /// The number of requests that have matched `pattern`.
    pub(crate) fn count(&self, pattern: &str) -> usize {
        self.requests.iter().filter(|request| request.matches(pattern)).count()
    }

    pub(crate) fn expire_tokens(&mut self) {
        self.expired_tokens = self.issued_tokens;
    }

    pub(super) fn receive(&mut self, request: &Request) -> Option<Fault> {
        self.requests.push(request.clone());
        let position = self.injections.iter().position(|injection| request.matches(&injection.pattern))?;
        Some(self.injections.remove(position).fault)
    }

    pub(super) fn execute(&mut self, request: &Request) -> Response {
        if request.url.path() == "/identity/v3/auth/tokens" {
            return self.log_in(request);
        }
        let token =
            request.headers.get("x-auth-token").and_then(|token| token.strip_prefix("token-")?.parse::<usize>().ok());
        if token.is_none_or(|number| number <= self.expired_tokens) {
            return refuse(401);
        }
        let path = request.url.path().replace(&format!("/v3/{ADMIN_PROJECT}"), "/v3");
        let mut segments: Vec<&str> = path.split('/').filter(|segment| !matches!(*segment, "" | "detail")).collect();
        if segments.len() < 2 {
            return refuse(404);
        }
        segments.remove(1);
        if let Some(body) = self.fixed.get(&segments.join("/")) {
            return Response::new(200, body);
        }
        if let Some(response) = super::exports::execute(self, &segments, request) {
            return response;
        }
        match segments[..] {
            ["compute", "servers", id, "action"] => self.act_on_server(id, &request.body),
            ["octavia", "lbaas", name, id] => self.access(&format!("octavia/lbaas/{name}"), id, request),
            [service, name, id]
                if !name.starts_with("OS-")
                    && !matches!(name, "lbaas" | "octavia" | "qos" | "scheduler-stats" | "vpn") =>
            {
                self.access(&format!("{service}/{name}"), id, request)
            }
            _ if request.method == "GET" => self.read_page(&segments.join("/"), request),
            _ => refuse(405),
        }
    }

    fn log_in(&mut self, request: &Request) -> Response {
        if !request.matches(PASSWORD) {
            return refuse(401);
        }
        self.issued_tokens += 1;
        Response::new(201, json!({ "token": self.token }))
            .header("x-subject-token", &format!("token-{}", self.issued_tokens))
    }

    fn read_page(&mut self, collection: &str, request: &Request) -> Response {
        let query: BTreeMap<String, String> = request.url.query_pairs().into_owned().collect();
        let mut entries = self.list(collection).clone();
        entries.retain(|entry| query.iter().all(|(name, value)| passes_filter(entry, name, value)));
        let start = match query.get("marker").map(|id| entries.iter().position(|entry| entry["id"] == *id)) {
            Some(Some(position)) => position + 1,
            Some(None) => return refuse(400),
            None => query.get("offset").map_or(0, |offset| offset.parse().unwrap()),
        };
        let key = name_list(collection);
        // Keystone has no pages, and neither have the lists of entries without ids.
        if collection.starts_with("identity") || entries.iter().any(|entry| entry["id"].is_null()) {
            return Response::new(200, json!({ &key: entries, "links": { "next": null } }));
        }
        let page: Vec<Value> = entries.into_iter().skip(start).take(self.page_size).collect();
        let mut body = json!({ &key: page });
        if let Some(last) = page.get(self.page_size - 1).filter(|_| key != "server_groups") {
            let link = format!(
                "{}/behind-the-proxy?marker={}",
                self.origin.replace("http", "https"),
                last["id"].as_str().unwrap()
            );
            if key == "images" {
                body["next"] = link.into();
            } else {
                body[format!("{key}_links")] = json!([{ "rel": "next", "href": link }]);
            }
        }
        Response::new(200, body)
    }

    fn access(&mut self, collection: &str, id: &str, request: &Request) -> Response {
        let Some(resource) = self.find(collection, id) else { return refuse(404) };
        let revision = resource["revision_number"].as_u64();
        if request
            .headers
            .get("if-match")
            .is_some_and(|tag| *tag != format!("revision_number={}", revision.unwrap_or(0)))
        {
            return refuse(412);
        }
        if request.method == "DELETE" {
            self.remove(collection, id);
            self.detach_volumes(id);
            for subnets in self.list("network/networks").iter_mut().filter_map(|it| it["subnets"].as_array_mut()) {
                subnets.retain(|subnet| subnet != id);
            }
            return Response::new(204, "");
        }
        let key = name_list(collection).trim_end_matches('s').to_owned();
        if request.method != "GET" {
            merge(resource, &request.body[&key]);
            merge(resource, &revision.map(|number| json!({ "revision_number": number + 1 })).unwrap_or_default());
        }
        Response::new(200, if key == "image" { resource.clone() } else { json!({ key: resource }) })
    }

    fn detach_volumes(&mut self, server: &str) {
        for volume in
            self.list("volume/volumes").iter_mut().filter(|volume| volume["attachments"][0]["server_id"] == server)
        {
            merge(volume, &json!({ "status": "available", "attachments": [] }));
        }
    }

    fn act_on_server(&mut self, id: &str, body: &Value) -> Response {
        let Some(server) = self.find("compute/servers", id) else { return refuse(404) };
        let action = body.as_object().and_then(|body| body.keys().next()).map_or("", String::as_str);
        let change = match (action, server["status"] == "SHUTOFF") {
            ("lock" | "unlock", _) => {
                json!({ "locked": action == "lock", "locked_reason": body[action]["locked_reason"] })
            }
            ("os-stop", false) => {
                json!({ "status": "SHUTOFF", "OS-EXT-STS:vm_state": "stopped", "OS-EXT-STS:power_state": 4 })
            }
            ("os-start", true) | ("reboot", _) => {
                json!({ "status": "ACTIVE", "OS-EXT-STS:vm_state": "active", "OS-EXT-STS:power_state": 1 })
            }
            _ => return refuse(409),
        };
        merge(server, &change);
        let entry =
            json!({ "action": action.trim_start_matches("os-"), "request_id": format!("req-{}", self.requests.len()) });
        self.list(&format!("compute/servers/{id}/os-instance-actions")).insert(0, entry);
        Response::new(202, "")
    }
}

fn refuse(status: u16) -> Response {
    Response::new(status, json!({ "error": { "code": status, "message": "the mock refuses it" } }))
}

pub(super) fn merge(resource: &mut Value, change: &Value) {
    for (name, value) in change.as_object().into_iter().flatten() {
        resource[name] = value.clone();
    }
}

/// The member of a response that holds the collection.
fn name_list(collection: &str) -> String {
    match collection.rsplit('/').next().unwrap_or_default() {
        "types" => "volume_types".to_owned(),
        "get_pools" => "pools".to_owned(),
        "os-instance-actions" => "instanceActions".to_owned(),
        name => name.trim_start_matches("os-").replace('-', "_"),
    }
}

fn passes_filter(entry: &Value, name: &str, wanted: &str) -> bool {
    let value = if name == "project_id" { OWNERS.iter().find_map(|name| entry.get(*name)) } else { entry.get(name) };
    wanted == "None" || value.is_none_or(|value| value.to_string().trim_matches('"') == wanted)
}
