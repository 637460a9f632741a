//! Tenant load for a multi-host cell, with the retry behaviour that the documentation recommends.
//!
//! Each tenant calls a random control host or its own, and fails over at once if the connection is refused. A call without a
//! response is retried on another host with the same `Idempotency-Key` until its outcome is known. Server names are
//! unique, so that duplicates are detected. An acknowledged request must stay in effect; contradictions are recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{Answer, Client, SeededRng, pause};

/// Pause between a tenant's retries.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A call without a definite outcome after this long is abandoned and counts as a violation.
const TRIES_FOR: Duration = Duration::from_secs(60);
/// Number of servers per tenant at a time.
const SERVERS_PER_TENANT: usize = 4;
/// Maximum number of retained violations: the first ones are representative.
const VIOLATIONS_MAX: usize = 12;
/// A server that is still building after this long is stuck.
const BUILDS_WITHIN: Duration = Duration::from_secs(60);

/// Numbers the idempotency keys of all loads, so that a later load on the same cell gets no replays of an earlier one.
static CALLS: AtomicUsize = AtomicUsize::new(0);

/// Statistics of call outcomes.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Successful calls by kind.
    pub done: BTreeMap<&'static str, usize>,
    /// Refused connections, after which the call went to another host.
    pub refused: usize,
    /// Calls that were in flight when their process died, and were retried.
    pub interrupted: usize,
    /// Responses with status 503.
    pub unavailable: usize,
    /// Responses replayed for the same idempotency key.
    pub replayed: usize,
    /// The longest time without an acknowledged create or delete.
    pub longest_gap: Duration,
    /// Contradictions of acknowledged requests.
    pub violations: Vec<String>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done: Vec<String> = self.done.iter().map(|(kind, times)| format!("{times} x {kind}")).collect();
        let Tally { refused, interrupted, unavailable, replayed, .. } = self;
        write!(
            f,
            "{}; of the attempts {refused} were refused, {interrupted} were interrupted and retried, ",
            done.join(", ")
        )?;
        write!(f, "{unavailable} got 503; {replayed} retries were answered by replay")
    }
}

struct WriteGap {
    last: Instant,
    longest: Duration,
}

/// A tenant's choices.
struct Tenant {
    rng: SeededRng,
    /// The host that it calls first; `None`: a random one for each call.
    host: Option<usize>,
}

/// Tenants that send requests until they are stopped.
pub struct TenantLoad<'a> {
    /// One client for each control host.
    hosts: &'a [Client],
    body: Value,
    over: AtomicBool,
    number: AtomicUsize,
    tally: Mutex<Tally>,
    written: Mutex<WriteGap>,
}

/// Stops the load when it is dropped.
pub struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'a> TenantLoad<'a> {
    /// Creates the load without starting it. `hosts` has a client of the same tenant for each control host.
    pub fn at(hosts: &'a [Client]) -> TenantLoad<'a> {
        let body = hosts[0].server("to be named");
        // The default quotas of ten are too small for a load test.
        let quota = json!({ "quota_set": { "instances": -1, "cores": -1, "ram": -1 } });
        let project = &hosts[0].project;
        let many = |path: String, body: &Value| hosts[0].ask("PUT", &path, Some(body)).expect("an answer").is(200);
        many(format!("/compute/v2.1/os-quota-sets/{project}"), &quota);
        many(format!("/network/v2.0/quotas/{project}"), &json!({ "quota": { "port": -1 } }));
        let written = WriteGap { last: Instant::now(), longest: Duration::ZERO };
        TenantLoad {
            hosts,
            body,
            over: AtomicBool::new(false),
            number: AtomicUsize::new(0),
            tally: Mutex::default(),
            written: Mutex::new(written),
        }
    }

    /// All tenants stop when the returned guard is dropped.
    pub fn until_dropped(&self) -> StopGuard<'_> {
        StopGuard(&self.over)
    }

    /// Returns the longest time without a write, and restarts the measurement.
    pub fn gap(&self) -> Duration {
        let mut written = self.written.lock().expect("the lock is not poisoned");
        let longest = written.longest.max(written.last.elapsed());
        *written = WriteGap { last: Instant::now(), longest: Duration::ZERO };
        longest
    }

    /// The outcomes of all calls so far.
    pub fn tally(&self) -> Tally {
        let longest_gap = self.written.lock().expect("the lock is not poisoned").longest;
        Tally { longest_gap, ..self.tally.lock().expect("the lock is not poisoned").clone() }
    }

    fn note(&self, change: impl FnOnce(&mut Tally)) {
        change(&mut self.tally.lock().expect("the lock is not poisoned"));
    }

    fn report_violation(&self, message: String) {
        self.note(|tally| {
            if tally.violations.len() < VIOLATIONS_MAX {
                tally.violations.push(message);
            }
        });
    }

    fn wrote(&self) {
        let mut written = self.written.lock().expect("the lock is not poisoned");
        written.longest = written.longest.max(written.last.elapsed());
        written.last = Instant::now();
    }

    /// Retries one call until its outcome is known.
    fn call(
        &self,
        tenant: &mut Tenant,
        kind: &'static str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Answer> {
        let key = format!("{kind}-{}-{}", std::process::id(), CALLS.fetch_add(1, Ordering::Relaxed));
        let bytes = body.map(|body| serde_json::to_vec(body).expect("JSON is encodable"));
        let headers: &[(&str, &str)] = if method == "POST" { &[("idempotency-key", &key)] } else { &[] };
        let mut at = tenant.host.unwrap_or_else(|| tenant.rng.below(self.hosts.len()));
        let begun = Instant::now();
        loop {
            match self.hosts[at].send(method, path, headers, bytes.as_deref()) {
                Ok(answer) if answer.status == 503 => self.note(|tally| tally.unavailable += 1),
                // The first call with this key is still in progress in a live process.
                Ok(answer) if answer.status == 409 && method == "POST" => {}
                Ok(answer) => {
                    self.note(|tally| tally.replayed += usize::from(answer.replayed));
                    return Some(answer);
                }
                Err(reason) if reason.contains("refused") => self.note(|tally| tally.refused += 1),
                Err(_) => self.note(|tally| tally.interrupted += 1),
            }
            if begun.elapsed() > TRIES_FOR {
                self.report_violation(format!(
                    "{method} {path} with the key {key}: no definite response within {TRIES_FOR:?}"
                ));
                return None;
            }
            at = (at + 1) % self.hosts.len();
            pause(RETRY_PAUSE);
        }
    }

    /// Runs one tenant: creates, lists and deletes until stopped, then deletes its servers.
    pub fn run_tenant(&self, seed: u64) {
        self.run(Tenant { rng: SeededRng::new(seed), host: None });
    }

    /// The same for a tenant that calls `host` first. The loss of another host does not block it until its own timeout.
    pub fn run_tenant_at(&self, seed: u64, host: usize) {
        self.run(Tenant { rng: SeededRng::new(seed), host: Some(host) });
    }

    fn run(&self, mut tenant: Tenant) {
        let mut servers: BTreeMap<String, (String, Instant)> = BTreeMap::new();
        while !self.over.load(Ordering::Relaxed) {
            match tenant.rng.below(4) {
                0 | 1 if servers.len() < SERVERS_PER_TENANT => self.create(&mut tenant, &mut servers),
                0 | 1 => self.delete(&mut tenant, &mut servers),
                2 => self.list(&mut tenant, &servers),
                _ => self.show(&mut tenant, &servers),
            }
        }
        while !servers.is_empty() {
            self.delete(&mut tenant, &mut servers);
        }
    }

    fn create(&self, tenant: &mut Tenant, servers: &mut BTreeMap<String, (String, Instant)>) {
        let name = format!("crowd-{}", self.number.fetch_add(1, Ordering::Relaxed));
        let mut body = self.body.clone();
        body["server"]["name"] = Value::String(name.clone());
        let Some(answer) = self.call(tenant, "create", "POST", "/compute/v2.1/servers", Some(&body)) else { return };
        if answer.status != 202 {
            return self.report_violation(format!("{name} was refused: {} {}", answer.status, answer.body));
        }
        self.wrote();
        self.note(|tally| *tally.done.entry("create").or_default() += 1);
        servers.insert(name, (answer.text("/server/id"), Instant::now()));
    }

    fn delete(&self, tenant: &mut Tenant, servers: &mut BTreeMap<String, (String, Instant)>) {
        let Some(name) = servers.keys().nth(tenant.rng.below(servers.len().max(1))).cloned() else { return };
        let Some((id, _)) = servers.remove(&name) else { return };
        let Some(answer) = self.call(tenant, "delete", "DELETE", &format!("/compute/v2.1/servers/{id}"), None) else {
            return;
        };
        // 404 means that an earlier attempt of the same call succeeded.
        if !matches!(answer.status, 204 | 404) {
            return self
                .report_violation(format!("the deletion of {name} was refused: {} {}", answer.status, answer.body));
        }
        self.wrote();
        self.note(|tally| *tally.done.entry("delete").or_default() += 1);
    }

    fn list(&self, tenant: &mut Tenant, servers: &BTreeMap<String, (String, Instant)>) {
        let Some(answer) = self.call(tenant, "list", "GET", "/compute/v2.1/servers", None) else { return };
        self.note(|tally| *tally.done.entry("list").or_default() += 1);
        let listed = answer.body["servers"].as_array().cloned().unwrap_or_default();
        let listed: BTreeSet<&str> = listed.iter().filter_map(|server| server["name"].as_str()).collect();
        // A page holds a thousand servers, more than the load creates.
        let lost = servers.keys().filter(|name| !listed.contains(name.as_str()));
        lost.for_each(|name| self.report_violation(format!("{name} was acknowledged and is not listed")));
    }

    fn show(&self, tenant: &mut Tenant, servers: &BTreeMap<String, (String, Instant)>) {
        let Some((name, (id, since))) = servers.iter().nth(tenant.rng.below(servers.len().max(1))) else { return };
        let Some(answer) = self.call(tenant, "show", "GET", &format!("/compute/v2.1/servers/{id}"), None) else {
            return;
        };
        self.note(|tally| *tally.done.entry("show").or_default() += 1);
        let status = answer.body["server"]["status"].as_str().unwrap_or_default();
        match (answer.status, status) {
            (200, "ACTIVE") => {}
            (200, "BUILD") if since.elapsed() < BUILDS_WITHIN => {}
            (code, _) => self.report_violation(format!(
                "{name} is {status:?} after {:?}: {code} {}",
                since.elapsed(),
                answer.body
            )),
        }
    }
}
