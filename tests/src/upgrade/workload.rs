//! The upgrade's additions to the harness's workload: changing endpoints, the expected state, and a gate that suspends
//! all tenants.
//!
//! Floating IPs exist only as records; no packet is sent to them.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::deployment::Deployment;
use super::inventory::{Inventory, ResourceKind, running_guests};
use super::report::{Problem, Report};
use super::{SETTLES_WITHIN, text};
use crate::workload::{Outcome, Reply, Request, Retry, lock};
use crate::{Answer, Client, pause, until};

/// Between two writes of the probe.
const INTERVAL: Duration = Duration::from_millis(50);
/// Several steps of one tenant.
const PROGRESS_WITHIN: Duration = Duration::from_secs(600);
const VERSIONS: (&str, &str) = ("openstack-api-version", "compute 2.91, volume 3.60");

/// The tenant has to stop: a problem was recorded, or the run is over.
#[derive(Debug)]
pub(super) struct Stop;

pub(super) struct Workload {
    /// Sends, retries and counts the requests.
    pub(super) load: harness::workload::Workload,
    /// The body of a request for a server.
    pub(super) server: Value,
    /// The network of floating IPs.
    pub(super) external_network: String,
    /// Tenants that have created their permanent resources.
    pub(super) populated: AtomicU64,
    /// Tenants that have deleted all their resources.
    pub(super) finished: AtomicU64,
    endpoints: Mutex<Vec<(String, Client)>>,
    /// The member that gets the first attempt of each request; `None`: each in turn.
    preferred: Mutex<Option<String>>,
    guest_files: Vec<PathBuf>,
    /// Each step holds it for reading.
    gate: RwLock<()>,
    requests: AtomicUsize,
    inventory: Mutex<Inventory>,
    report: Mutex<Report>,
}

impl Workload {
    /// Lifts the quotas, and connects the default network to an external one.
    pub(super) fn new(deployment: &Deployment) -> Workload {
        let endpoints = deployment.clients();
        let admin = &endpoints[0].1;
        let put = |path: &str, body: Value| admin.ask("PUT", path, Some(&body)).expect("an answer").is(200);
        let project = &admin.project;
        admin.lift_quotas();
        let storage = json!({ "quota_set": { "volumes": -1, "backups": -1 } });
        put(&format!("/volume/v3/{project}/os-quota-sets/{project}"), storage);
        put(&format!("/network/v2.0/quotas/{project}"), json!({ "quota": { "floatingip": -1 } }));

        deployment.command(&["config", "set", "network.physnets", "physnet1:br-ex"]).expect("the key can be set");
        let create = |kind: &str, body: Value| {
            admin.post(&format!("/network/v2.0/{kind}s"), &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
        };
        let external = json!({
            "name": "external", "router:external": true, "provider:network_type": "flat",
            "provider:physical_network": "physnet1",
        });
        let external = until("the API knows the physical network", SETTLES_WITHIN, || {
            let answer = admin.post("/network/v2.0/networks", &json!({ "network": external }));
            if answer.status == 201 { Ok(answer.text("/network/id")) } else { Err(answer.body.to_string()) }
        });
        create("subnet", json!({ "network_id": external, "ip_version": 4, "cidr": "203.0.113.0/24" }));
        let network = create("network", json!({ "name": "internal" }));
        let subnet = create("subnet", json!({ "network_id": network, "ip_version": 4, "cidr": "192.168.77.0/24" }));
        let router = create("router", json!({ "external_gateway_info": { "network_id": external } }));
        put(&format!("/network/v2.0/routers/{router}/add_router_interface"), json!({ "subnet_id": subnet }));
        let mut server = admin.server("")["server"].take();
        server["networks"] = json!([{ "uuid": network }]);

        Workload {
            load: harness::workload::Workload::new(Retry::ServerErrors),
            server,
            external_network: external,
            populated: AtomicU64::new(0),
            finished: AtomicU64::new(0),
            endpoints: Mutex::new(endpoints),
            preferred: Mutex::default(),
            guest_files: deployment.guest_files(),
            gate: RwLock::default(),
            requests: AtomicUsize::new(0),
            inventory: Mutex::default(),
            report: Mutex::default(),
        }
    }

    pub(super) fn report(&self) -> MutexGuard<'_, Report> {
        lock(&self.report)
    }

    pub(super) fn inventory(&self) -> MutexGuard<'_, Inventory> {
        lock(&self.inventory)
    }

    pub(super) fn record(&self, problem: Problem, detail: String) {
        self.report().problems.push((problem, detail));
    }

    #[track_caller]
    pub(super) fn assert_no_problems(&self) {
        assert!(self.report().problems.is_empty(), "the workload has found problems; the report lists them");
    }

    /// Waits for the steps in progress. No other step starts until the result is dropped.
    pub(super) fn suspend(&self) -> RwLockWriteGuard<'_, ()> {
        self.gate.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_endpoints(&self, endpoints: Vec<(String, Client)>) {
        *lock(&self.endpoints) = endpoints;
    }

    pub(super) fn prefer(&self, member: Option<&str>) {
        *lock(&self.preferred) = member.map(str::to_owned);
    }

    /// The longest time without an acknowledged write since the last call.
    pub(super) fn take_longest_pause(&self) -> Duration {
        self.load.take_longest_pause()
    }

    pub(super) fn wait_until_populated(&self, tenants: u64) {
        self.wait("the tenants create their resources", || self.populated.load(Ordering::Relaxed) == tenants);
    }

    /// Waits until the tenants have completed `count` more steps.
    pub(super) fn wait_for_steps(&self, count: usize) {
        let completed = || self.report().steps.values().sum::<usize>();
        let target = completed() + count;
        self.wait("the workload makes progress", || completed() >= target);
    }

    /// Makes the tenants delete all their resources, and waits until they have.
    pub(super) fn delete_everything(&self, tenants: u64) {
        self.load.finish();
        self.wait("the tenants delete their resources", || self.finished.load(Ordering::Relaxed) == tenants);
    }

    fn wait(&self, description: &str, condition: impl Fn() -> bool) {
        until(description, PROGRESS_WITHIN, || {
            self.assert_no_problems();
            if condition() { Ok(()) } else { Err(format!("{:?}", self.report().steps)) }
        });
    }

    /// Runs one step of a tenant. The inventory matches the cell before and after it.
    pub(super) fn step<T>(&self, kind: &'static str, step: impl FnOnce() -> Result<T, Stop>) -> Result<T, Stop> {
        let _running = self.gate.read().unwrap_or_else(PoisonError::into_inner);
        let result = step()?;
        *self.report().steps.entry(kind).or_default() += 1;
        Ok(result)
    }

    /// Writes at short intervals, so that pauses in writes are also measured while all tenants wait for operations.
    pub(super) fn probe(&self) {
        let path = format!("/network/v2.0/networks/{}", text(&self.server["networks"][0]["uuid"]));
        for number in 0_u64.. {
            pause(INTERVAL);
            let _running = self.gate.read().unwrap_or_else(PoisonError::into_inner);
            if self.request("PUT", &path, &json!({ "network": { "description": number.to_string() } })).is_err() {
                return;
            }
        }
    }

    /// Sends a request that has to succeed, and returns the body of the answer. `body` is null if there is none.
    pub(super) fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value, Stop> {
        let reply = self.send(method, path, body)?;
        if reply.outcome == Outcome::Refused {
            self.record(Problem::FailedRequest, format!("{method} {path} {body}: {reply}"));
        }
        reply.into_accepted().map(|answer| answer.body).ok_or(Stop)
    }

    /// Sends a request until its outcome is known.
    fn send(&self, method: &str, path: &str, body: &Value) -> Result<Reply, Stop> {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let (names, clients): (Vec<String>, Vec<Client>) = lock(&self.endpoints).iter().cloned().unzip();
        let preferred = lock(&self.preferred).clone();
        let first = names.iter().position(|name| Some(name) == preferred.as_ref()).unwrap_or(number);
        let reply =
            self.load.send(&clients, first, Request { kind: "upgrade", method, path, headers: &[VERSIONS], body });
        if reply.outcome != Outcome::Unknown {
            return Ok(reply);
        }
        if !self.load.is_aborted() {
            self.record(Problem::FailedRequest, format!("{method} {path} has no result at {names:?}: {reply}"));
        }
        Err(Stop)
    }

    /// Polls a resource until `reached` accepts the answer, and returns its body.
    pub(super) fn poll(&self, path: &str, goal: &str, reached: impl Fn(&Answer) -> bool) -> Result<Value, Stop> {
        let begun = Instant::now();
        loop {
            pause((begun.elapsed() / 4).clamp(INTERVAL * 2, Duration::from_millis(500)));
            let answer = self.send("GET", path, &Value::Null)?.answer.expect("a known outcome has a response");
            if reached(&answer) {
                return Ok(answer.body);
            }
            let mut resources = answer.body.as_object().into_iter().flatten();
            let is_error = |it: &Value| text(&it["status"]).to_lowercase().starts_with("error");
            // A server remains in error until the task that repairs or deletes it has ended.
            let failed = resources.any(|(_, it)| is_error(it) && it["OS-EXT-STS:task_state"].is_null());
            if failed || answer.status != 200 || begun.elapsed() > SETTLES_WITHIN {
                self.record(Problem::LostOrStuck, format!("{path} did not reach {goal}: {}", answer.body));
                return Err(Stop);
            }
        }
    }

    /// Records the current boot of a server's guest, after a request that starts or migrates it.
    pub(super) fn expect_guest(&self, server: &str) {
        let boots = running_guests(&self.guest_files).remove(server).unwrap_or_default();
        if boots.len() != 1 {
            self.record(Problem::GuestDisturbed, format!("server {server} is active, but its guest runs as {boots:?}"));
        }
        self.inventory().guests.insert(server.to_owned(), boots);
    }

    /// Checks that a server's guest is still in its recorded boot, before a request that ends that boot.
    pub(super) fn release_guest(&self, server: &str) {
        let expected = self.inventory().guests.remove(server);
        let found = running_guests(&self.guest_files).remove(server);
        if found != expected {
            self.record(Problem::GuestDisturbed, format!("guest {server} ran as {expected:?}, and now as {found:?}"));
        }
    }

    /// Compares the lists of every endpoint, and the guests, with the inventory. The workload must be suspended.
    pub(super) fn verify(&self) {
        let endpoints = lock(&self.endpoints).clone();
        for (name, _) in &endpoints {
            self.prefer(Some(name));
            for kind in ResourceKind::ALL {
                let Ok(listed) = self.request("GET", &kind.list_path(), &Value::Null) else { continue };
                for difference in self.inventory().differences(kind, &listed) {
                    self.record(Problem::LostOrStuck, format!("at {name}: {difference}"));
                }
            }
        }
        self.prefer(None);
        let mut running = running_guests(&self.guest_files);
        for (server, expected) in &self.inventory().guests {
            let found = running.remove(server).unwrap_or_default();
            if found != *expected {
                let detail = format!("guest {server} ran as {expected:?}, and now as {found:?}");
                self.record(Problem::GuestDisturbed, detail);
            }
        }
        for (server, boots) in running {
            self.record(Problem::LostOrStuck, format!("guest {server} runs as {boots:?} without a server"));
        }
    }
}
