//! Kills each role's only instance and restarts it on another host, to measure which API calls are unavailable and for
//! how long.
//!
//! For this, every role runs in its own process on one of the control hosts; normally each host runs them all.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Daemon, Host, Rig, command_lines};
use crate::{Client, Process, pause, until};

/// The roles, each with the index of its control host and a port.
const ROLES: [(&str, usize, u16); 5] =
    [("liveness", 0, 7400), ("api", 0, 7411), ("coordinator", 1, 7412), ("scheduler", 2, 7413), ("names", 1, 7414)];
/// Pause between two calls of one probe.
const PAUSE: Duration = Duration::from_millis(40);
/// Duration of the fault-free baseline measurement.
const QUIET: Duration = Duration::from_secs(8);
/// Maximum time until every probe succeeds again.
const RECOVERS_WITHIN: Duration = Duration::from_secs(90);

/// How long each probe failed, by lost role and by probe.
#[derive(Debug, Default)]
pub struct Outages(pub BTreeMap<&'static str, BTreeMap<&'static str, Duration>>);

impl fmt::Display for Outages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verbs: Vec<_> = PROBES.iter().map(|(name, _)| *name).collect();
        writeln!(f, "| lost | {} |", verbs.join(" | "))?;
        writeln!(f, "| --- |{}", " --- |".repeat(verbs.len()))?;
        for (lost, gaps) in &self.0 {
            let cells = verbs.iter().map(|verb| format!("{:.1} s", gaps.get(verb).map_or(0.0, Duration::as_secs_f64)));
            writeln!(f, "| {lost} | {} |", cells.collect::<Vec<_>>().join(" | "))?;
        }
        Ok(())
    }
}

type Probe = fn(&Client, &Value) -> Result<(), String>;

/// The API calls that are probed continuously.
const PROBES: [(&str, Probe); 9] = [
    ("discovery", |client, _| expect(client, "GET", "/identity/v3", None, 200).map(drop)),
    ("token checked", |client, _| {
        let subject = [("x-subject-token", client.token())];
        let answer = client.send("GET", "/identity/v3/auth/tokens", &subject, None)?;
        if answer.status == 200 { Ok(()) } else { Err(answer.status.to_string()) }
    }),
    ("users listed", |client, _| expect(client, "GET", "/identity/v3/users", None, 200).map(drop)),
    ("servers listed", |client, _| expect(client, "GET", "/compute/v2.1/servers/detail", None, 200).map(drop)),
    ("server accepted", |client, body| {
        let created = expect(client, "POST", "/compute/v2.1/servers", Some(body), 202)?;
        // Always delete it, because leftovers are counted at the end.
        let id = created["server"]["id"].as_str().unwrap_or_default().to_owned();
        expect(client, "DELETE", &format!("/compute/v2.1/servers/{id}"), None, 204).map(drop)
    }),
    ("server built", |client, body| {
        let created = expect(client, "POST", "/compute/v2.1/servers", Some(body), 202)?;
        let path = format!("/compute/v2.1/servers/{}", created["server"]["id"].as_str().unwrap_or_default());
        let begun = Instant::now();
        while begun.elapsed() < RECOVERS_WITHIN {
            let shown = expect(client, "GET", &path, None, 200);
            if shown.is_ok_and(|shown| shown["server"]["status"] == "ACTIVE") {
                return expect(client, "DELETE", &path, None, 204).map(drop);
            }
            pause(PAUSE);
        }
        Err("it was not built".into())
    }),
    ("image listed", |client, _| expect(client, "GET", "/image/v2/images", None, 200).map(drop)),
    ("image read", |client, _| {
        let listed = expect(client, "GET", "/image/v2/images?name=tiny", None, 200)?;
        let id = listed["images"][0]["id"].as_str().unwrap_or_default().to_owned();
        expect(client, "GET", &format!("/image/v2/images/{id}/file"), None, 200).map(drop)
    }),
    ("network created", |client, _| {
        let created =
            expect(client, "POST", "/network/v2.0/networks", Some(&json!({ "network": { "name": "x" } })), 201)?;
        let id = created["network"]["id"].as_str().unwrap_or_default().to_owned();
        expect(client, "DELETE", &format!("/network/v2.0/networks/{id}"), None, 204).map(drop)
    }),
];

fn expect(client: &Client, method: &str, path: &str, body: Option<&Value>, status: u16) -> Result<Value, String> {
    let answer = client.ask(method, path, body)?;
    if answer.status == status { Ok(answer.body) } else { Err(format!("{method} {path}: {}", answer.status)) }
}

/// The last success of a probe, and its longest gap.
#[derive(Clone, Copy)]
struct ProbeTiming {
    last: Instant,
    longest: Duration,
}

struct Prober {
    over: AtomicBool,
    successes: Mutex<BTreeMap<&'static str, ProbeTiming>>,
}

impl Prober {
    /// Repeats a probe, switching hosts after a failure.
    fn ask(&self, verb: &'static str, ask: Probe, clients: &[Client], body: &Value) {
        let mut at = 0;
        while !self.over.load(Ordering::Relaxed) {
            match ask(&clients[at], body) {
                Ok(()) => self.successes(verb),
                Err(_) => at = (at + 1) % clients.len(),
            }
            pause(PAUSE);
        }
    }

    fn successes(&self, verb: &'static str) {
        let mut all = self.successes.lock().expect("the lock is not poisoned");
        let now = Instant::now();
        let one = all.entry(verb).or_insert(ProbeTiming { last: now, longest: Duration::ZERO });
        *one = ProbeTiming { last: now, longest: one.longest.max(now - one.last) };
    }

    /// The longest gaps since the previous call.
    fn gaps(&self) -> BTreeMap<&'static str, Duration> {
        let mut all = self.successes.lock().expect("the lock is not poisoned");
        let gaps = all.iter().map(|(verb, one)| (*verb, one.longest)).collect();
        all.values_mut().for_each(|one| one.longest = Duration::ZERO);
        gaps
    }

    /// Waits until every probe has succeeded again.
    fn wait_all_succeed(&self) {
        let since = Instant::now();
        until("every probe succeeds", RECOVERS_WITHIN, || {
            let all = self.successes.lock().expect("the lock is not poisoned");
            let late: Vec<_> = all.iter().filter(|(_, one)| one.last < since).map(|(verb, _)| *verb).collect();
            if late.is_empty() && all.len() == PROBES.len() {
                Ok(())
            } else {
                Err(format!("{late:?} of {}", all.len()))
            }
        });
    }
}

/// Runs every role of `rig` in its own process, kills each, and restarts it on the next host.
///
/// # Panics
/// If a probe does not recover.
pub fn lose_each(rig: &mut Rig) -> Outages {
    let control = rig.control();
    let clients: Vec<Client> = control.iter().map(|host| rig.admin(host)).collect();
    let body = clients[0].server("probe");
    control.iter().for_each(|host| rig.kill(host, Daemon::Control));
    let mut running: BTreeMap<&str, Process> = BTreeMap::new();
    for (role, index, port) in ROLES {
        running.insert(role, alone(rig, &control[index], role, port));
    }
    rig.all_nodes_up(&control[1]);
    let watch = Prober { over: AtomicBool::new(false), successes: Mutex::default() };
    let mut outages = Outages::default();
    std::thread::scope(|scope| {
        for (verb, ask) in PROBES {
            let (watch, clients, body) = (&watch, &clients, &body);
            scope.spawn(move || watch.ask(verb, ask, clients, body));
        }
        watch.wait_all_succeed();
        let _so_far = watch.gaps();
        pause(QUIET);
        outages.0.insert("(nothing)", watch.gaps());
        for (role, index, port) in ROLES {
            running.remove(role);
            let elsewhere = &control[(index + 1) % control.len()];
            running.insert(role, alone(rig, elsewhere, role, port));
            watch.wait_all_succeed();
            // After a second round, calls that were blocked on the lost role have finished.
            watch.wait_all_succeed();
            outages.0.insert(role, watch.gaps());
        }
        watch.over.store(true, Ordering::Relaxed);
    });
    outages
}

/// Starts a process of one role on a host, and waits until it is ready.
fn alone(rig: &Rig, host: &Host, role: &str, port: u16) -> Process {
    let words = command_lines::single_role(rig, host, role, port);
    let log = rig.host_dir(host).join(format!("{role}.log"));
    let mut process = Process::start_other_in(&rig.namespace(host), crate::binary::path(), &words, &log);
    process.ready();
    process
}
