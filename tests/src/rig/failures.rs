//! Injects each failure that a multi-host cell must tolerate, under tenant load, and measures how long writes were
//! unavailable.

use std::time::{Duration, Instant};

use super::{Daemon, Host, HostRole, Rig};
use crate::workload::{Retry, Tally, Tenant, Workload};
use crate::{Client, Partition, SeededRng, Signal, cpu_time, pause, until};

/// Maximum time from the end of a failure until writes resume.
const RESUMES_WITHIN: Duration = Duration::from_secs(60);
/// Longer than one attempt of an operation plus the longest backoff.
const SETTLES_WITHIN: Duration = Duration::from_secs(150);
/// Tenants that call random hosts. Each control host has one more of its own.
const TENANTS: u64 = 3;
/// Share of a core that an agent exceeds by itself if it retries without backoff.
const SPINS: f64 = 0.5;

/// The durations and the seed of the faults.
#[derive(Clone, Copy, Debug)]
pub struct FaultSchedule {
    /// How long control processes are killed at random.
    pub killing: Duration,
    /// Between two kills.
    pub between: Duration,
    /// How long a host is partitioned, paused or powered off: longer than any election.
    pub outage: Duration,
    /// The seed for the choice of victims.
    pub seed: u64,
}

/// Fails each component of `rig` in turn under tenant load, and prints how long writes were unavailable. Returns the
/// call statistics.
///
/// # Panics
/// If an acknowledged request did not take effect, a server is stuck, or a resource leaked.
pub fn all(rig: &mut Rig, schedule: FaultSchedule) -> Tally {
    let clients: Vec<Client> = rig.control().iter().map(|host| rig.admin(host)).collect();
    let load = Workload::new(Retry::Unavailable);
    let mut tenants: Vec<Tenant> = (0..TENANTS).map(|_| Tenant::steady(&clients)).collect();
    tenants.extend((0..clients.len()).map(|host| Tenant::steady(&clients).preferring(host)));
    std::thread::scope(|scope| {
        // Stops the tenants even on a panic.
        let _over = load.finish_on_drop();
        for (tenant, number) in tenants.iter().zip(1..) {
            let load = &load;
            scope.spawn(move || tenant.run(load, schedule.seed.wrapping_add(number)));
        }
        let mut losses = FailureRun { rig, load: &load, schedule };
        losses.begin();
        losses.processes();
        losses.links();
        losses.power();
        losses.pause_leader();
        losses.disk();
        losses.bus();
    });
    let calls = load.tally();
    wait_idle(rig, &clients[0]);
    rig.purge_bin();
    wait_idle(rig, &clients[0]);
    load.assert_no_violations();
    for kind in ["create", "list", "show", "delete"] {
        assert!(calls.accepted(kind) > 0, "no {kind} call succeeded: {calls:?}");
    }
    calls
}

/// Waits until every operation has finished and only the recycle bin has anything of the deleted servers.
pub(super) fn wait_idle(rig: &Rig, admin: &Client) {
    let first = rig.control()[0].clone();
    until("every operation finishes and every server is gone", SETTLES_WITHIN, || {
        let operations = rig.operator(&first, &["work", "list"])?;
        let left = admin.ask("GET", "/compute/v2.1/servers", None)?.body;
        let is_empty = |value: &serde_json::Value| value.as_array().is_some_and(Vec::is_empty);
        if is_empty(&operations) && is_empty(&left["servers"]) { Ok(()) } else { Err(format!("{operations} {left}")) }
    });
    until("an audit finds nothing", SETTLES_WITHIN, || rig.command(&first, &["audit"]).map(drop));
}

struct FailureRun<'a> {
    rig: &'a mut Rig,
    load: &'a Workload,
    schedule: FaultSchedule,
}

impl FailureRun<'_> {
    fn begin(&self) {
        self.wait_for_write();
        let _so_far = self.load.take_longest_pause();
    }

    /// Kills random control processes and restarts each at once.
    fn processes(&mut self) {
        let mut rng = SeededRng::new(self.schedule.seed);
        let mut kills = 0;
        let begun = Instant::now();
        while begun.elapsed() < self.schedule.killing {
            let control = self.rig.control();
            let victim = control[rng.below(control.len())].clone();
            self.rig.kill(&victim, Daemon::Control);
            kills += 1;
            self.rig.start(&victim, Daemon::Control);
            pause(self.schedule.between);
        }
        self.report_gap(&format!("kill -9 of a control process, {kills} times"));
        self.serve_again();
    }

    /// Partitions the host of the etcd leader, which is the worst case.
    fn links(&mut self) {
        for (name, cut) in
            [("both directions", Partition::Both), ("outbound", Partition::Out), ("inbound", Partition::In)]
        {
            let leader = self.rig.leader();
            self.rig.partition(&leader, cut);
            pause(self.schedule.outage);
            self.rig.heal(&leader);
            self.report_gap(&format!("partitioned, {name}: the etcd leader's host"));
        }
    }

    fn power(&mut self) {
        let leader = self.rig.leader();
        self.rig.power_off(&leader);
        pause(self.schedule.outage);
        self.rig.power_on(&leader);
        self.report_gap("powered off: the etcd leader's host");
        self.serve_again();
    }

    fn pause_leader(&mut self) {
        let leader = self.rig.leader();
        self.rig.signal(&leader, Daemon::Etcd, Signal::STOP);
        pause(self.schedule.outage);
        self.rig.signal(&leader, Daemon::Etcd, Signal::CONT);
        self.report_gap("paused: the etcd leader");
    }

    /// A member exits when its disk is full, and is restarted once there is free space.
    fn disk(&mut self) {
        let leader = self.rig.leader();
        let Some(disk) = self.rig.disk(&leader) else { return };
        disk.fill();
        pause(self.schedule.outage);
        disk.free();
        if !self.rig.runs(&leader, Daemon::Etcd) {
            self.rig.start(&leader, Daemon::Etcd);
        }
        self.report_gap("disk full: the etcd leader");
    }

    fn bus(&mut self) {
        for host in self.rig.control() {
            self.rig.kill(&host, Daemon::Nats);
        }
        pause(self.schedule.outage);
        self.report_gap("killed: every NATS server");
        for host in self.rig.control() {
            self.rig.start(&host, Daemon::Nats);
        }
    }

    /// Waits for the next successful write.
    fn wait_for_write(&self) {
        let before = self.load.tally().writes;
        until("tenants can write", RESUMES_WITHIN, || {
            let tally = self.load.tally();
            if tally.writes > before { Ok(()) } else { Err(format!("{tally:?}")) }
        });
    }

    /// Waits until writes resume, and prints how long they were unavailable.
    fn report_gap(&self, label: &str) {
        self.wait_for_write();
        let gap = self.load.take_longest_pause();
        println!("{:6.2} s without a write   {label}", gap.as_secs_f64());
    }

    /// Waits until every control host answers operators.
    fn serve_again(&self) {
        for host in self.rig.control() {
            self.serves(&host);
        }
    }

    fn serves(&self, host: &Host) {
        until("the control host serves", RESUMES_WITHIN, || {
            let status = self.rig.operator(host, &["status"])?;
            let own = &status["processes"][0];
            if own["serving"] == true { Ok(()) } else { Err(own.to_string()) }
        });
    }
}

/// Loses quorum and regains it: requests that need no store still work, and the others get 503.
///
/// # Panics
/// If the cell behaves differently.
pub fn lose_quorum(rig: &mut Rig) {
    let control = rig.control();
    let admin = rig.admin(&control[0]);
    let server = admin.server("put off");
    control[1..].iter().for_each(|host| rig.kill(host, Daemon::Etcd));
    let unavailable = |method: &str, body: Option<&serde_json::Value>| {
        until("requests get 503 with Retry-After", RESUMES_WITHIN, || {
            let answer = admin.ask(method, "/compute/v2.1/servers", body)?;
            let unavailable = answer.status == 503 && answer.retry_after.is_some();
            if unavailable { Ok(answer) } else { Err(format!("{} {}", answer.status, answer.body)) }
        })
    };
    println!("a read without a quorum: {}", unavailable("GET", None).body);
    println!("a write without a quorum: {}", unavailable("POST", Some(&server)).body);
    let token = admin.token().to_owned();
    let checked = admin.send("GET", "/identity/v3/auth/tokens", &[("x-subject-token", &token)], None);
    let checked = checked.expect("tokens are checked");
    assert_eq!(checked.status, 200, "tokens are checked: {}", checked.body);
    assert_eq!(admin.get("/identity/v3").status, 200, "discovery");
    let status = rig.operator(&control[0], &["status"]).expect("an operator gets a response");
    assert!(status["as_of_us"].as_u64().is_some_and(|at| at > 0), "the status has a timestamp: {status}");
    assert!(
        status["troubles"][0].as_str().is_some_and(|text| text.contains("store")),
        "the status names the problem: {status}"
    );
    control[1..].iter().for_each(|host| rig.start(host, Daemon::Etcd));
    let back = Instant::now();
    until("the cell recovers by itself", RESUMES_WITHIN, || {
        let answer = admin.ask("GET", "/compute/v2.1/servers", None)?;
        if answer.status == 200 { Ok(()) } else { Err(format!("{} {}", answer.status, answer.body)) }
    });
    println!("{:6.2} s from the start of the members until the first response", back.elapsed().as_secs_f64());
    let server = admin.create("after");
    admin.reaches(&server, "ACTIVE");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
}

/// Powers off every control host for `outage`. Nodes must wait without spinning, their guests must be unaffected, and
/// the cell must recover.
///
/// # Panics
/// If the cell behaves differently.
pub fn lose_all_control(rig: &mut Rig, outage: Duration) {
    let control = rig.control();
    let admin = rig.admin(&control[0]);
    let server = admin.create("stays");
    admin.reaches(&server, "ACTIVE");
    let launched = admin.show(&server).is(200).text("/server/OS-SRV-USG:launched_at");
    control.iter().for_each(|host| rig.power_off(host));
    let nodes: Vec<Host> = rig.hosts().into_iter().filter(|host| host.kind == HostRole::Node).collect();
    let used = |rig: &Rig| -> Duration {
        let pids = nodes.iter().filter_map(|node| rig.pid(node, Daemon::Agent));
        pids.map(cpu_time).sum()
    };
    let before = used(rig);
    pause(outage);
    let share = (used(rig) - before).as_secs_f64() / outage.as_secs_f64();
    println!("{:6.2} cores used by {} agents that wait for any control host", share, nodes.len());
    assert!(share < SPINS, "agents spin while no control host is up: {share} cores");
    assert!(nodes.iter().all(|node| rig.runs(node, Daemon::Agent)), "agents wait");
    control.iter().for_each(|host| rig.power_on(host));
    let back = Instant::now();
    until("the cell recovers by itself", RESUMES_WITHIN, || {
        // A control process that finds no quorum for too long exits, and its supervisor restarts it.
        let ended: Vec<&Host> = control.iter().filter(|host| !rig.runs(host, Daemon::Control)).collect();
        ended.into_iter().for_each(|host| rig.start(host, Daemon::Control));
        let answer = admin.ask("GET", &format!("/compute/v2.1/servers/{server}"), None)?;
        if answer.status == 200 { Ok(()) } else { Err(format!("{} {}", answer.status, answer.body)) }
    });
    println!("{:6.2} s from power-on until the first response", back.elapsed().as_secs_f64());
    rig.all_nodes_up(&control[0]);
    let shown = admin.show(&server).is(200);
    let same = (shown.text("/server/status"), shown.text("/server/OS-SRV-USG:launched_at"));
    assert_eq!(same, ("ACTIVE".to_owned(), launched), "the server is unchanged");
    let another = admin.create("after");
    admin.reaches(&another, "ACTIVE");
    for id in [server, another] {
        admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        admin.vanishes(&id);
    }
    wait_idle(rig, &admin);
}
