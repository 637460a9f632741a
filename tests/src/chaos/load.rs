//! Tenants that send requests throughout all faults and record the responses.
//!
//! After a lost response or a 503, the outcome is unknown for as long as a process may hold the request. An
//! acknowledged request must stay in effect; any contradiction is a violation and ends the storm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Tenants;
use super::event_log::EventLog;
use super::tally::RequestCounts;
use crate::{Answer, Client, Machine, SeededRng, pause};

/// The range from which the administrator draws instance quotas.
const LIMITS: (usize, usize) = (3, 10);
/// An unacknowledged quota change may still take effect for this long, which exceeds a request's lifetime.
const MAY_STILL_COME: Duration = Duration::from_secs(90);
/// Pause between two quota changes.
const QUOTA_PAUSE: Duration = Duration::from_millis(300);
/// Pause after an unanswered request.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Maximum pause between a tenant's requests in milliseconds, with fake and with real guests.
const PAUSE_MS: (usize, usize) = (15, 300);

/// Whether a request took effect, as far as the client can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    No,
    Maybe,
    Yes,
}

/// One server, as its tenant knows it.
#[derive(Clone, Debug)]
pub(super) struct ServerModel {
    /// From an acknowledgement or a listing. Once it is set, the server must exist.
    pub(super) id: Option<String>,
    pub(super) delete: Outcome,
    /// Possible metadata values: the last acknowledged one, and those with unknown outcome.
    marks: (Option<usize>, BTreeSet<usize>),
    /// The PID of its guest, as long as no request could have changed it.
    process: Option<u32>,
    /// A request that may change the PID has an unknown outcome.
    doubtful: bool,
}

/// A client with its own project.
pub(super) struct Tenant {
    pub(super) client: Client,
    /// Keyed by the server's unique name.
    pub(super) servers: Mutex<BTreeMap<String, ServerModel>>,
    number: usize,
    max_servers: usize,
    /// The machine that runs the guests, if they are real.
    machine: Option<Machine>,
    /// Quotas that may have been in force: start, end if known, and number of instances.
    limits: Mutex<Vec<(Instant, Option<Instant>, usize)>>,
}

impl Tenant {
    pub(super) fn new(client: Client, number: usize, existing_count: usize, machine: Option<Machine>) -> Tenant {
        let limits = Mutex::new(vec![(Instant::now(), None, LIMITS.1)]);
        Tenant { client, servers: Mutex::default(), number, max_servers: existing_count, machine, limits }
    }

    /// The highest limit that may have been in force at some moment since `from`.
    fn ceiling(&self, from: Instant) -> usize {
        let limits = self.limits.lock().expect("the lock is not poisoned");
        let since = limits.iter().filter(|(_, until, _)| until.is_none_or(|until| until >= from));
        since.map(|(_, _, limit)| *limit).max().unwrap_or(LIMITS.1)
    }

    /// Describes how the shown server contradicts an acknowledgement, if it does. `shown` is `None` if the server is
    /// absent.
    pub(super) fn contradiction(&self, name: &str, known: &ServerModel, shown: Option<&Value>) -> Option<String> {
        let Some(shown) = shown else {
            let lost = known.id.is_some() && known.delete == Outcome::No;
            return lost.then(|| format!("{name} ({known:?}) was acknowledged, and it is gone"));
        };
        let mark: Option<usize> = shown["metadata"]["mark"].as_str().and_then(|mark| mark.parse().ok());
        let (last, open) = &known.marks;
        let fits = mark == *last || mark.is_some_and(|mark| open.contains(&mark));
        if !fits {
            return Some(format!(
                "{name}: its metadata is {mark:?}, last acknowledged {last:?}, undetermined {open:?}"
            ));
        }
        let process = known.process.filter(|_| !known.doubtful);
        let (Some(machine), Some(process), Some(id)) = (&self.machine, process, &known.id) else { return None };
        let now = machine.processes().remove(id).unwrap_or_default();
        let runs_on = now == BTreeSet::from([process]);
        (!runs_on)
            .then(|| format!("{name} ({id}): its guest's process changed from {process} to {now:?} without a request"))
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut ServerModel)) {
        let mut known = self.servers.lock().expect("the lock is not poisoned");
        if let Some(known) = known.get_mut(name) {
            change(known);
        }
    }

    /// Servers that must exist.
    fn existing(&self) -> Vec<(String, ServerModel)> {
        let known = self.servers.lock().expect("the lock is not poisoned");
        let existing = known.iter().filter(|(_, known)| known.id.is_some() && known.delete == Outcome::No);
        existing.map(|(name, known)| (name.clone(), known.clone())).collect()
    }
}

/// State shared by all clients.
pub(super) struct Load<'a> {
    pub(super) accepted: AtomicUsize,
    event_log: &'a EventLog,
    over: AtomicBool,
    requests: Mutex<BTreeMap<&'static str, RequestCounts>>,
    violations: Mutex<Vec<String>>,
    last: Mutex<String>,
}

/// Ends the load when it is dropped.
pub(super) struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'a> Load<'a> {
    pub(super) fn new(event_log: &'a EventLog) -> Load<'a> {
        Load {
            accepted: AtomicUsize::new(0),
            event_log,
            over: AtomicBool::new(false),
            requests: Mutex::default(),
            violations: Mutex::default(),
            last: Mutex::default(),
        }
    }

    pub(super) fn until_dropped(&self) -> StopGuard<'_> {
        StopGuard(&self.over)
    }

    pub(super) fn requests(&self) -> BTreeMap<&'static str, RequestCounts> {
        self.requests.lock().expect("the lock is not poisoned").clone()
    }

    pub(super) fn last_answer(&self) -> String {
        self.last.lock().expect("the lock is not poisoned").clone()
    }

    /// Panics if a tenant has reported a violation.
    pub(super) fn assert_no_violations(&self) {
        let violations = self.violations.lock().expect("the lock is not poisoned").clone();
        assert!(violations.is_empty(), "tenants found violations: {violations:#?}");
    }

    fn report_violation(&self, message: String) {
        self.event_log.note("tenant", &format!("WRONG: {message}"));
        self.violations.lock().expect("the lock is not poisoned").push(message);
    }

    /// Sends and counts one request. Returns its outcome and the response.
    fn ask(
        &self,
        client: &Client,
        kind: &'static str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> (Outcome, Option<Answer>) {
        let answer = client.ask(method, path, body);
        let outcome = match &answer {
            Err(_) => Outcome::Maybe,
            Ok(answer) => match answer.status {
                200..=299 => Outcome::Yes,
                503 => Outcome::Maybe,
                400 | 403 | 404 | 409 => Outcome::No,
                other => {
                    self.report_violation(format!("{method} {path} was answered with {other}: {}", answer.body));
                    Outcome::No
                }
            },
        };
        {
            let mut requests = self.requests.lock().expect("the lock is not poisoned");
            let ended = requests.entry(kind).or_default();
            match outcome {
                Outcome::Yes => ended.accepted += 1,
                Outcome::No => ended.refused += 1,
                Outcome::Maybe => ended.unknown += 1,
            }
        }
        match outcome {
            Outcome::Yes => drop(self.accepted.fetch_add(1, Ordering::Relaxed)),
            Outcome::No | Outcome::Maybe => {
                let text =
                    answer.as_ref().map_or_else(Clone::clone, |answer| format!("{} {}", answer.status, answer.body));
                *self.last.lock().expect("the lock is not poisoned") = format!("{kind}: {text}");
            }
        }
        if outcome == Outcome::Maybe {
            pause(RETRY_PAUSE);
        }
        (outcome, answer.ok())
    }

    /// Sends random requests until the load ends.
    pub(super) fn churn(&self, tenant: &Tenant, mut rng: SeededRng) {
        let real = tenant.machine.is_some();
        let mut body = None;
        let mut number = 0;
        while !self.over.load(Ordering::Relaxed) {
            let Some(body) = &mut body else {
                body = self.body(tenant);
                continue;
            };
            let existing = tenant.existing();
            let draw = rng.below(100);
            if existing.is_empty() || (draw < 34 && existing.len() <= tenant.max_servers) {
                number += 1;
                self.create(tenant, body, number);
            } else {
                let (name, known) = existing[rng.below(existing.len())].clone();
                let id = known.id.unwrap_or_default();
                match draw {
                    ..62 if !real || draw < 44 => self.delete(tenant, &name, &id),
                    ..67 => self.run_action(tenant, &name, &id, "stop", &json!({ "os-stop": null })),
                    67..74 => self.run_action(tenant, &name, &id, "start", &json!({ "os-start": null })),
                    74..76 => self.run_action(tenant, &name, &id, "reboot", &json!({ "reboot": { "type": "SOFT" } })),
                    76..79 => self.run_action(tenant, &name, &id, "reboot", &json!({ "reboot": { "type": "HARD" } })),
                    79..83 => self.run_action(tenant, &name, &id, "pause", &json!({ "pause": null })),
                    83..87 => self.run_action(tenant, &name, &id, "unpause", &json!({ "unpause": null })),
                    87..92 => self.mark(tenant, &name, &id, number * 100 + rng.below(100)),
                    92..97 => self.show(tenant, &name, &id),
                    _ => self.list(tenant),
                }
            }
            pause(Duration::from_millis(rng.below(if real { PAUSE_MS.1 } else { PAUSE_MS.0 }) as u64));
        }
    }

    /// The body of a create request, once the image and the network can be looked up.
    fn body(&self, tenant: &Tenant) -> Option<Value> {
        let text = |path: &str, pointer: &str| {
            let (_, answer) = self.ask(&tenant.client, "look", "GET", path, None);
            answer.and_then(|answer| answer.body.pointer(pointer)?.as_str().map(str::to_owned))
        };
        let image = text("/image/v2/images?name=tiny", "/images/0/id")?;
        let network = text("/network/v2.0/networks?name=private", "/networks/0/id")?;
        Some(json!({ "server": { "flavorRef": "1", "imageRef": image, "networks": [{ "uuid": network }] } }))
    }

    fn create(&self, tenant: &Tenant, body: &mut Value, number: usize) {
        let name = format!("storm-{}-{number}", tenant.number);
        body["server"]["name"] = json!(name);
        let fresh = ServerModel {
            id: None,
            delete: Outcome::No,
            marks: (None, BTreeSet::new()),
            process: None,
            doubtful: false,
        };
        tenant.servers.lock().expect("the lock is not poisoned").insert(name.clone(), fresh);
        let begun = Instant::now();
        let existing_count = tenant.existing().len();
        let (outcome, answer) = self.ask(&tenant.client, "create", "POST", "/compute/v2.1/servers", Some(body));
        match (outcome, answer) {
            (Outcome::Yes, Some(answer)) => {
                let id = answer.text("/server/id");
                tenant.change(&name, |known| known.id = Some(id));
                let ceiling = tenant.ceiling(begun);
                if existing_count + 1 > ceiling {
                    self.report_violation(format!(
                        "{name} was accepted beside {existing_count} others, and at most {ceiling} were allowed"
                    ));
                }
            }
            (Outcome::No, answer) => {
                drop(tenant.servers.lock().expect("the lock is not poisoned").remove(&name));
                match answer {
                    // Creates whose answer was lost may have filled the quota.
                    Some(answer) if answer.status == 403 => self.list(tenant),
                    Some(answer) => {
                        self.report_violation(format!("{name} was refused: {} {}", answer.status, answer.body))
                    }
                    None => {}
                }
            }
            _ => {}
        }
    }

    fn delete(&self, tenant: &Tenant, name: &str, id: &str) {
        tenant.change(name, |known| (known.delete, known.process) = (Outcome::Maybe, None));
        let path = format!("/compute/v2.1/servers/{id}");
        let mut first = true;
        // Retry until there is a definite answer, so that no deletion is left undetermined.
        while !self.over.load(Ordering::Relaxed) {
            let (outcome, answer) = self.ask(&tenant.client, "delete", "DELETE", &path, None);
            match (outcome, answer) {
                (Outcome::Yes, _) => return tenant.change(name, |known| known.delete = Outcome::Yes),
                (Outcome::No, answer) => {
                    if first {
                        self.not_lost(name, answer.as_ref());
                    }
                    if answer.is_some_and(|answer| answer.status == 404) {
                        tenant.change(name, |known| known.delete = Outcome::Yes);
                    }
                    return;
                }
                (Outcome::Maybe, _) => first = false,
            }
        }
    }

    fn run_action(&self, tenant: &Tenant, name: &str, id: &str, kind: &'static str, body: &Value) {
        if !matches!(kind, "pause" | "unpause") {
            tenant.change(name, |known| known.process = None);
        }
        let path = format!("/compute/v2.1/servers/{id}/action");
        let (outcome, answer) = self.ask(&tenant.client, kind, "POST", &path, Some(body));
        if outcome == Outcome::Maybe {
            // The request may still take effect at any moment.
            tenant.change(name, |known| known.doubtful = true);
        }
        self.not_lost(name, answer.as_ref());
    }

    fn mark(&self, tenant: &Tenant, name: &str, id: &str, mark: usize) {
        tenant.change(name, |known| {
            known.marks.1.insert(mark);
        });
        let path = format!("/compute/v2.1/servers/{id}/metadata/mark");
        let body = json!({ "meta": { "mark": mark.to_string() } });
        let (outcome, answer) = self.ask(&tenant.client, "metadata", "PUT", &path, Some(&body));
        match outcome {
            Outcome::Yes => tenant.change(name, |known| {
                known.marks.0 = Some(mark);
                known.marks.1.remove(&mark);
            }),
            Outcome::No => tenant.change(name, |known| {
                known.marks.1.remove(&mark);
            }),
            Outcome::Maybe => {}
        }
        self.not_lost(name, answer.as_ref());
    }

    fn show(&self, tenant: &Tenant, name: &str, id: &str) {
        let (outcome, answer) = self.ask(&tenant.client, "look", "GET", &format!("/compute/v2.1/servers/{id}"), None);
        self.not_lost(name, answer.as_ref());
        if let (Outcome::Yes, Some(answer)) = (outcome, answer) {
            self.check_shown(tenant, &answer.body["server"]);
        }
    }

    fn list(&self, tenant: &Tenant) {
        let before = tenant.existing();
        let (outcome, answer) = self.ask(&tenant.client, "list", "GET", "/compute/v2.1/servers/detail", None);
        let (Outcome::Yes, Some(answer)) = (outcome, answer) else { return };
        let listed = answer.body["servers"].as_array().cloned().unwrap_or_default();
        for (name, known) in before {
            if !listed.iter().any(|shown| shown["name"] == name) {
                self.report_violation(format!("{name} ({known:?}) was acknowledged and is not listed"));
            }
        }
        listed.iter().for_each(|shown| self.check_shown(tenant, shown));
    }

    /// Checks a shown server against the acknowledgements, and records it.
    fn check_shown(&self, tenant: &Tenant, shown: &Value) {
        let name = shown["name"].as_str().unwrap_or_default();
        let found = tenant.servers.lock().expect("the lock is not poisoned").get(name).cloned();
        let Some(mut known) = found else { return self.report_violation(format!("no tenant requested {shown}")) };
        let id = shown["id"].as_str().map(str::to_owned);
        if known.id.is_some() && known.id != id {
            self.report_violation(format!("there are two servers {name}: {known:?} and {shown}"));
        }
        known.id = id;
        if let Some(contradiction) = tenant.contradiction(name, &known, Some(shown)) {
            self.report_violation(contradiction);
        }
        let rests = !known.doubtful && shown["status"] == "ACTIVE" && shown["OS-EXT-STS:task_state"].is_null();
        if let (Some(machine), Some(id), None, true, Outcome::No) =
            (&tenant.machine, &known.id, known.process, rests, known.delete)
        {
            let processes = machine.processes().remove(id).unwrap_or_default();
            known.process = processes.into_iter().next();
        }
        tenant.change(name, |now| (now.id, now.process) = (known.id, known.process));
    }

    fn not_lost(&self, name: &str, answer: Option<&Answer>) {
        if answer.is_some_and(|answer| answer.status == 404) {
            self.report_violation(format!("{name} was acknowledged and never deleted, but is not found"));
        }
    }

    /// Changes quotas as the administrator until the load ends.
    pub(super) fn change_quotas(&self, admin: &Client, tenants: &Tenants, mut rng: SeededRng) {
        while !self.over.load(Ordering::Relaxed) {
            let tenant = &tenants[rng.below(tenants.len())];
            let limit = LIMITS.0 + rng.below(LIMITS.1 - LIMITS.0 + 1);
            let path = format!("/compute/v2.1/os-quota-sets/{}", tenant.client.project);
            let body = json!({ "quota_set": { "instances": limit, "force": true } });
            tenant.limits.lock().expect("the lock is not poisoned").push((Instant::now(), None, limit));
            let (outcome, _) = self.ask(admin, "quota", "PUT", &path, Some(&body));
            let now = Instant::now();
            let mut limits = tenant.limits.lock().expect("the lock is not poisoned");
            let last = limits.len() - 1;
            match outcome {
                // Earlier quotas are no longer in force, except those that may still take effect.
                Outcome::Yes => limits[..last].iter_mut().for_each(|(_, until, _)| *until = until.or(Some(now))),
                Outcome::No => drop(limits.pop()),
                Outcome::Maybe => limits[last].1 = Some(now + MAY_STILL_COME),
            }
            limits.retain(|(_, until, _)| until.is_none_or(|until| until + MAY_STILL_COME > now));
            drop(limits);
            pause(QUOTA_PAUSE);
        }
    }
}
