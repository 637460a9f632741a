//! A tenant that creates, changes, reads and deletes servers at random, and reports responses that contradict its model.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::model::{Deletion, Model, ServerModel, ServerRef};
use super::quota::{INSTANCES_MAX, INSTANCES_MIN, QuotaHistory};
use super::{Outcome, Reply, Request, Workload, lock, unique_name};
use crate::{Client, Machine, SeededRng, pause};

const SERVERS: &str = "/compute/v2.1/servers";
/// The number of servers that a steady tenant has at a time.
const STEADY_SERVERS: usize = 4;
/// A steady tenant's server that is still building after this long is stuck.
const BUILDS_WITHIN: Duration = Duration::from_secs(60);
/// Maximum pause between a chaotic tenant's requests.
const PAUSE_MS_MAX: usize = 15;
/// The same with real guests, which are slower.
const PAUSE_MS_MAX_OF_GUESTS: usize = 300;
/// Pause between two quota changes.
const QUOTA_PAUSE: Duration = Duration::from_millis(300);

/// The requests of a tenant, and the responses that it tolerates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Profile {
    Steady,
    Chaotic,
}

/// A tenant and its knowledge of its servers.
pub struct Tenant {
    profile: Profile,
    endpoints: Vec<Client>,
    /// The endpoint of each first attempt; `None`: a random one.
    preferred: Option<usize>,
    /// The start of its servers' names.
    prefix: String,
    create_body: Value,
    max_servers: usize,
    model: Mutex<Model>,
    quotas: Mutex<QuotaHistory>,
}

impl Tenant {
    /// A tenant of a cell that must stay available: every request must succeed, and every server become active. It
    /// deletes its servers at the end. `endpoints` are clients of one administrator's project, whose quotas are lifted.
    pub fn steady(endpoints: &[Client]) -> Tenant {
        endpoints[0].lift_quotas();
        Tenant::new(Profile::Steady, endpoints.to_vec(), STEADY_SERVERS, usize::MAX)
    }

    /// A tenant that also sends power actions and metadata, and tolerates refusals and unknown outcomes. It needs a new
    /// project, and leaves its servers for [`Tenant::check_final_list`]. With `machine`, it checks the PIDs of real guests.
    pub fn chaotic(client: Client, max_servers: usize, machine: Option<Machine>) -> Tenant {
        let tenant = Tenant::new(Profile::Chaotic, vec![client], max_servers, INSTANCES_MAX);
        lock(&tenant.model).machine = machine;
        tenant
    }

    fn new(profile: Profile, endpoints: Vec<Client>, max_servers: usize, quota: usize) -> Tenant {
        Tenant {
            profile,
            create_body: endpoints[0].server(""),
            endpoints,
            preferred: None,
            prefix: unique_name("tenant") + "-",
            max_servers,
            model: Mutex::default(),
            quotas: Mutex::new(QuotaHistory::new(quota)),
        }
    }

    /// Sends each first attempt to this endpoint, so that the loss of another host does not block it until its timeout.
    #[must_use]
    pub fn preferring(self, endpoint: usize) -> Tenant {
        Tenant { preferred: Some(endpoint), ..self }
    }

    /// Its client for the first endpoint.
    pub fn client(&self) -> &Client {
        &self.endpoints[0]
    }

    /// Sends random requests until the workload finishes.
    pub fn run(&self, workload: &Workload, seed: u64) {
        let mut run = Run { tenant: self, workload, model: lock(&self.model), rng: SeededRng::new(seed), serial: 0 };
        while !workload.is_finishing() {
            run.serial += 1;
            match self.profile {
                Profile::Steady => run.send_steady_request(),
                Profile::Chaotic => run.send_chaotic_request(),
            }
        }
        if self.profile == Profile::Steady {
            for server in run.model.existing() {
                run.delete(&server);
            }
        }
    }

    /// Returns the acknowledgements that the detailed list of an idle cell contradicts.
    pub fn check_final_list(&self, listed: &[Value]) -> Vec<String> {
        lock(&self.model).check_final_list(listed)
    }

    fn check_reply(&self, workload: &Workload, request: Request<'_>, reply: &Reply) {
        let is_expected = match (reply.outcome, self.profile) {
            (Outcome::Accepted, _) | (Outcome::Unknown, Profile::Chaotic) => true,
            (Outcome::Refused, Profile::Chaotic) => matches!(reply.status(), Some(400 | 403 | 404 | 409)),
            (Outcome::Refused | Outcome::Unknown, Profile::Steady) => false,
        };
        if !is_expected {
            workload.report_violation(format!("{} {} ended with {reply}", request.method, request.path));
        }
    }
}

/// Changes the instance quotas of chaotic tenants until the workload finishes.
pub fn change_quotas(workload: &Workload, admin: &Client, tenants: &[Tenant], seed: u64) {
    let mut rng = SeededRng::new(seed);
    while !workload.is_finishing() {
        let tenant = &tenants[rng.below(tenants.len())];
        let instances = INSTANCES_MIN + rng.below(INSTANCES_MAX - INSTANCES_MIN + 1);
        let path = format!("/compute/v2.1/os-quota-sets/{}", tenant.client().project);
        let body = json!({ "quota_set": { "instances": instances, "force": true } });
        let request = Request::new("quota", "PUT", &path, &body);
        lock(&tenant.quotas).begin_change(instances);
        let reply = workload.send(std::slice::from_ref(admin), 0, request);
        lock(&tenant.quotas).end_change(reply.outcome, Instant::now());
        tenant.check_reply(workload, request, &reply);
        pause(QUOTA_PAUSE);
    }
}

/// The state of a tenant's thread.
struct Run<'a> {
    tenant: &'a Tenant,
    workload: &'a Workload,
    model: MutexGuard<'a, Model>,
    rng: SeededRng,
    /// The number of the current request, which makes names and metadata values unique.
    serial: usize,
}

impl Run<'_> {
    fn send_steady_request(&mut self) {
        let existing = self.model.existing();
        if existing.is_empty() {
            return self.create();
        }
        let server = &existing[self.rng.below(existing.len())];
        match self.rng.below(4) {
            0 | 1 if existing.len() < self.tenant.max_servers => self.create(),
            0 | 1 => self.delete(server),
            2 => self.list(),
            _ => self.show(server),
        }
    }

    fn send_chaotic_request(&mut self) {
        let is_real = self.model.machine.is_some();
        let pause_ms = self.rng.below(if is_real { PAUSE_MS_MAX_OF_GUESTS } else { PAUSE_MS_MAX });
        pause(Duration::from_millis(pause_ms as u64));
        let existing = self.model.existing();
        if existing.is_empty() {
            return self.create();
        }
        let server = &existing[self.rng.below(existing.len())];
        match self.rng.below(100) {
            ..34 if existing.len() <= self.tenant.max_servers => self.create(),
            ..44 => self.delete(server),
            // Real guests are deleted less often, so that they get through their boot.
            44..62 if !is_real => self.delete(server),
            44..67 => self.send_action(server, "stop", &json!({ "os-stop": null })),
            67..74 => self.send_action(server, "start", &json!({ "os-start": null })),
            74..76 => self.send_action(server, "reboot", &json!({ "reboot": { "type": "SOFT" } })),
            76..79 => self.send_action(server, "reboot", &json!({ "reboot": { "type": "HARD" } })),
            79..83 => self.send_action(server, "pause", &json!({ "pause": null })),
            83..87 => self.send_action(server, "unpause", &json!({ "unpause": null })),
            87..92 => self.set_mark(server),
            92..97 => self.show(server),
            _ => self.list(),
        }
    }

    fn send(&mut self, request: Request<'_>) -> Reply {
        let endpoints = &self.tenant.endpoints;
        let first = self.tenant.preferred.unwrap_or_else(|| self.rng.below(endpoints.len()));
        let reply = self.workload.send(endpoints, first, request);
        self.tenant.check_reply(self.workload, request, &reply);
        reply
    }

    /// Sends a request about a server that must exist.
    fn send_to(&mut self, server: &ServerRef, request: Request<'_>) -> Reply {
        let reply = self.send(request);
        if reply.outcome == Outcome::Refused && reply.status() == Some(404) {
            self.workload
                .report_violation(format!("{} was acknowledged and never deleted, but is not found", server.name));
        }
        reply
    }

    fn create(&mut self) {
        let name = format!("{}{}", self.tenant.prefix, self.serial);
        let mut body = self.tenant.create_body.clone();
        body["server"]["name"] = json!(name);
        let others = self.model.existing().len();
        let begun = Instant::now();
        let reply = self.send(Request::new("create", "POST", SERVERS, &body));
        match &reply.answer {
            Ok(answer) if answer.status == 202 => {
                let quota = lock(&self.tenant.quotas).highest_since(begun);
                if others >= quota {
                    self.workload.report_violation(format!(
                        "{name} was accepted beside {others} others, with a quota of {quota}"
                    ));
                }
                let id = Some(answer.text("/server/id"));
                self.model
                    .servers
                    .insert(name, ServerModel { id, acknowledged: Some(Instant::now()), ..ServerModel::default() });
            }
            // Creates whose response was lost may have filled the quota.
            Ok(answer) if answer.status == 403 => self.list(),
            _ if reply.outcome == Outcome::Unknown => {
                self.model.servers.insert(name, ServerModel::default());
            }
            _ => self.workload.report_violation(format!("the creation of {name} ended with {reply}")),
        }
    }

    fn delete(&mut self, server: &ServerRef) {
        self.model.server(&server.name).deletion = Deletion::Requested;
        let path = format!("{SERVERS}/{}", server.id);
        let request = Request::new("delete", "DELETE", &path, &Value::Null);
        let mut reply = self.send_to(server, request);
        // Repeated even in a workload without retries, so that no deletion is left undetermined.
        while reply.outcome == Outcome::Unknown && !self.workload.is_finishing() {
            reply = self.send(request);
        }
        if matches!(reply.status(), Some(204 | 404)) {
            self.model.server(&server.name).deletion = Deletion::Acknowledged;
        } else if reply.outcome == Outcome::Accepted {
            self.workload.report_violation(format!("the deletion of {} ended with {reply}", server.name));
        }
    }

    fn send_action(&mut self, server: &ServerRef, kind: &'static str, body: &Value) {
        let path = format!("{SERVERS}/{}/action", server.id);
        let reply = self.send_to(server, Request::new(kind, "POST", &path, body));
        let known = self.model.server(&server.name);
        known.has_unknown_action |= reply.outcome == Outcome::Unknown;
        // The other actions may replace the guest's process.
        if !matches!(kind, "pause" | "unpause") {
            known.pid = None;
        }
    }

    fn set_mark(&mut self, server: &ServerRef) {
        let path = format!("{SERVERS}/{}/metadata/mark", server.id);
        let body = json!({ "meta": { "mark": self.serial.to_string() } });
        let reply = self.send_to(server, Request::new("metadata", "PUT", &path, &body));
        let known = self.model.server(&server.name);
        match reply.outcome {
            Outcome::Accepted => known.mark = Some(self.serial),
            Outcome::Refused => {}
            Outcome::Unknown => {
                known.possible_marks.insert(self.serial);
            }
        }
    }

    fn show(&mut self, server: &ServerRef) {
        let path = format!("{SERVERS}/{}", server.id);
        let reply = self.send_to(server, Request::new("show", "GET", &path, &Value::Null));
        let Some(answer) = reply.into_accepted() else { return };
        let shown = &answer.body["server"];
        if let Some(violation) = self.model.check_shown(shown) {
            self.workload.report_violation(violation);
        }
        let age = self.model.server(&server.name).acknowledged.map_or(Duration::ZERO, |time| time.elapsed());
        let is_healthy = shown["status"] == "ACTIVE" || (shown["status"] == "BUILD" && age < BUILDS_WITHIN);
        if self.tenant.profile == Profile::Steady && !is_healthy {
            self.workload.report_violation(format!("{} is not active after {age:?}: {shown}", server.name));
        }
    }

    /// Reads one page, which holds a thousand servers: more than a workload has at a time.
    fn list(&mut self) {
        let path = match self.tenant.profile {
            Profile::Steady => SERVERS.to_owned(),
            Profile::Chaotic => format!("{SERVERS}/detail"),
        };
        let reply = self.send(Request::new("list", "GET", &path, &Value::Null));
        let Some(answer) = reply.into_accepted() else { return };
        let mut listed = answer.body["servers"].as_array().cloned().unwrap_or_default();
        if self.tenant.profile == Profile::Steady {
            // Steady tenants share their project.
            listed.retain(|shown| shown["name"].as_str().is_some_and(|name| name.starts_with(&self.tenant.prefix)));
        }
        for violation in self.model.check_list(&listed) {
            self.workload.report_violation(violation);
        }
    }
}
