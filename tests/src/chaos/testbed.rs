//! The cell of a storm, its processes, and fault injection into them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rustix::process::{Signal, geteuid};
use serde_json::{Value, json};

use super::abortable_pause;
use super::event_log::EventLog;
use super::plan::{Fault, Layout};
use super::tally::Tally;
use crate::records::Records;
use crate::workload::Tenant;
use crate::{Cell, Client, Machine, SPLIT_ROLES, SplitCell, home, records, signal, until};

const FAKE_NODES: usize = 3;
/// Each has its own project, so that quotas are exercised.
const TENANTS: usize = 6;
const TENANTS_WITH_GUESTS: usize = 2;
/// Number of servers per tenant at a time.
const SERVERS_PER_TENANT: usize = 7;
const GUESTS_PER_TENANT: usize = 2;
/// More than a short storm writes; unwritten space uses no memory.
const DISK_MIB: u64 = 512;
/// Enough capacity for the flavors, by the scheduler's accounting.
const DISK_MIB_OF_GUESTS: u64 = 8 << 10;
/// Interval at which a full disk is refilled, because other processes may free space.
const FILL_AGAIN: Duration = Duration::from_millis(200);
/// How long a superseded coordinator runs beside its replacement.
const SIDE_BY_SIDE: Duration = Duration::from_secs(5);
/// Time for commands to be sent to a stopped node.
const COMMANDS_ARRIVE: Duration = Duration::from_millis(500);
const SETTLES_WITHIN: Duration = Duration::from_secs(60);

/// The cell and its processes.
pub(super) struct Testbed<'a> {
    pub(super) cell: Cell,
    pub(super) layout: Layout,
    pub(super) admin: Client,
    /// The guest of a server that receives no requests.
    bystander: Option<(String, u32)>,
    apart: Option<SplitCell>,
    event_log: &'a EventLog,
}

impl<'a> Testbed<'a> {
    /// Starts a cell and waits until it serves.
    pub(super) fn build(layout: Layout, event_log: &'a EventLog) -> Testbed<'a> {
        let mut cell = match layout {
            Layout::Together | Layout::Split => Cell::of_fakes(FAKE_NODES),
            Layout::Guests => Cell::of_guests(),
        };
        if geteuid().is_root() {
            match layout {
                Layout::Together | Layout::Split => {
                    cell.mount_disk_at("agents", DISK_MIB);
                    cell.mount_disk_at("store", DISK_MIB);
                }
                Layout::Guests => cell.mount_disk_at("agents", DISK_MIB_OF_GUESTS),
            }
        } else {
            event_log.note("storm", "not root: disk-full faults are skipped");
        }
        cell.run();
        cell.all_nodes_up();
        let admin = cell.admin();
        let mut testbed = Testbed { cell, layout, admin, bystander: None, apart: None, event_log };
        if layout == Layout::Split {
            testbed.cell.stop();
            testbed.cell.wait_agents_exit();
            testbed.apart = Some(SplitCell::start(&testbed.cell, FAKE_NODES));
            testbed.cell.all_nodes_up();
        }
        testbed
    }

    /// Creates projects, each with the admin role for the administrator.
    pub(super) fn tenants(&self) -> Vec<Tenant> {
        let (count, max_servers) = match self.layout {
            Layout::Together | Layout::Split => (TENANTS, SERVERS_PER_TENANT),
            Layout::Guests => (TENANTS_WITH_GUESTS, GUESTS_PER_TENANT),
        };
        first_server(&self.admin);
        let machine = self.machine();
        (0..count).map(|number| Tenant::chaotic(self.tenant(number), max_servers, machine.clone())).collect()
    }

    fn tenant(&self, number: usize) -> Client {
        let (admin, name) = (&self.admin, format!("tenant-{number}"));
        let project = json!({ "project": { "name": name } });
        let project = admin.post("/identity/v3/projects", &project).is(201).text("/project/id");
        let role = admin.get("/identity/v3/roles?name=admin").is(200).text("/roles/0/id");
        let user = admin.get("/identity/v3/users?name=admin").is(200).text("/users/0/id");
        let grant = format!("/identity/v3/projects/{project}/users/{user}/roles/{role}");
        admin.ask("PUT", &grant, None).expect("an answer").is(204);
        let password = home::admin_password(&self.cell.home());
        // Half the tenants wait through most faults; the others time out and retry.
        let client = if number.is_multiple_of(2) { self.cell.anonymous() } else { self.cell.impatient() };
        let tenant = client.login("admin", &password, &name);
        first_server(&tenant);
        tenant
    }

    fn machine(&self) -> Option<Machine> {
        self.cell.is_real().then(|| Machine::of(&self.cell.home()))
    }

    /// Returns the stored records while there are no servers, then restarts the cell with a bystander guest.
    pub(super) fn at_rest(&mut self) -> Records {
        self.cell.settles_empty(SETTLES_WITHIN);
        self.cell.purge_bin();
        let before = self.stopped();
        self.start();
        if let Some(machine) = self.machine() {
            let server = self.admin.create("bystander");
            self.admin.reaches(&server, "ACTIVE");
            let process = machine.process(&server);
            self.bystander = Some((server, process));
        }
        before
    }

    /// Stops everything and reads the store.
    pub(super) fn stopped(&mut self) -> Records {
        match &mut self.apart {
            Some(apart) => SPLIT_ROLES.into_iter().rev().for_each(|role| apart.kill(role)),
            None => self.cell.stop(),
        }
        self.cell.wait_agents_exit();
        records::read_stopped(&self.cell)
    }

    fn start(&mut self) {
        match &mut self.apart {
            Some(apart) => drop(apart.restart_ended()),
            None => self.cell.run(),
        }
        self.cell.all_nodes_up();
    }

    /// Deletes the bystander server.
    pub(super) fn dismiss_bystander(&mut self) {
        if let Some((server, _)) = self.bystander.take() {
            self.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
            self.admin.vanishes(&server);
        }
    }

    /// Clears all faults and waits until all processes run and all nodes are up.
    pub(super) fn heal(&mut self) {
        for sub in ["agents", "store"] {
            self.cell.disk_at(sub).into_iter().for_each(|disk| disk.free());
        }
        self.restart_ended();
        self.cell.all_nodes_up();
    }

    /// Injects a fault, counts it, and restarts any process that exited.
    pub(super) fn inject(&mut self, fault: Fault, tally: &mut Tally) {
        match fault {
            Fault::Kill(target) => {
                tally.count("kill -9", target);
                self.kill(target, tally);
            }
            Fault::KillAll => {
                tally.count("kill -9", "all");
                self.kill_all(tally);
            }
            Fault::Pause(target, span) => {
                let Some(pid) = self.pid(target) else { return };
                tally.count("SIGSTOP, SIGCONT", target);
                self.event_log.note(target, &format!("SIGSTOP for {} s", span.as_secs()));
                signal(pid, Signal::STOP);
                abortable_pause(span);
                signal(pid, Signal::CONT);
                self.event_log.note(target, "SIGCONT");
            }
            Fault::PauseAcrossKill => self.pause_across_kill(tally),
            Fault::Supersede(span) => self.supersede(span, tally),
            Fault::Fill(sub, span) => self.fill(sub, span, tally),
        }
        self.restart_ended();
    }

    fn pid(&self, target: &str) -> Option<u32> {
        match (&self.apart, target) {
            (Some(apart), _) => apart.pid(target),
            (None, "agents") => self.cell.agent_pid(),
            (None, _) => Some(self.cell.dev_pid()),
        }
    }

    fn kill(&mut self, target: &'static str, tally: &mut Tally) {
        if let Some(apart) = &mut self.apart {
            self.event_log.note(target, "kill -9");
            apart.kill(target);
            apart.run(target);
            return self.event_log.note(target, "restarted");
        }
        let agents = self.cell.agent_pid();
        if target == "agents" {
            agents.into_iter().for_each(|agents| signal(agents, Signal::KILL));
            // Operations that wait for the node are blocked, so the current list is exactly the interrupted ones.
            let operations = self.cell.try_operator(&["work", "list"]).unwrap_or_default();
            let steps = operations.as_array().into_iter().flatten().filter(|operation| operation["waiting"] != true);
            let steps = steps.filter_map(|operation| operation["step"].as_str().filter(|step| !step.is_empty()));
            return self.interrupted(target, steps.map(str::to_owned).collect(), tally);
        }
        // Surviving agents are paused, so that the state read is the state at the moment of the kill.
        agents.into_iter().for_each(|agents| signal(agents, Signal::STOP));
        self.cell.kill();
        let steps = records::read_stopped(&self.cell).steps_under_way(&self.cell.guests());
        self.interrupted(target, steps, tally);
        agents.into_iter().for_each(|agents| signal(agents, Signal::CONT));
        self.cell.run();
        self.event_log.note(target, "restarted");
    }

    fn kill_all(&mut self, tally: &mut Tally) {
        if let Some(apart) = &mut self.apart {
            self.event_log.note("all", "kill -9");
            let pids: Vec<u32> = SPLIT_ROLES.into_iter().filter_map(|role| apart.pid(role)).collect();
            pids.into_iter().for_each(|pid| signal(pid, Signal::KILL));
            SPLIT_ROLES.into_iter().for_each(|role| apart.kill(role));
        } else {
            self.cell.agent_pid().into_iter().for_each(|agents| signal(agents, Signal::KILL));
            self.cell.kill();
        }
        let steps = records::read_stopped(&self.cell).steps_under_way(&self.cell.guests());
        self.interrupted("all", steps, tally);
        match &mut self.apart {
            Some(apart) => drop(apart.restart_ended()),
            None => self.cell.run(),
        }
        self.event_log.note("all", "restarted");
    }

    fn interrupted(&self, target: &'static str, steps: Vec<String>, tally: &mut Tally) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        steps.iter().for_each(|step| *counts.entry(step).or_default() += 1);
        let counts: Vec<String> = counts.iter().map(|(step, count)| format!("{count} × {step}")).collect();
        let summary = if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") };
        self.event_log.note(target, &format!("kill -9 interrupts {summary}"));
        steps.into_iter().for_each(|step| tally.interrupted(target, step));
    }

    fn pause_across_kill(&mut self, tally: &mut Tally) {
        let Some(agents) = self.cell.agent_pid() else { return };
        tally.count("paused across a kill", "agents");
        self.event_log.note("agents", "SIGSTOP");
        signal(agents, Signal::STOP);
        abortable_pause(COMMANDS_ARRIVE);
        self.event_log.note("control", "kill -9");
        self.cell.kill();
        self.cell.run();
        self.event_log.note("control", "restarted");
        signal(agents, Signal::CONT);
        self.event_log.note("agents", "SIGCONT");
    }

    fn supersede(&mut self, span: Duration, tally: &mut Tally) {
        let Some(apart) = &mut self.apart else { return };
        let Some(pid) = apart.pid("coordinator") else { return };
        tally.count("overtaken", "coordinator");
        self.event_log.note("coordinator", "SIGSTOP, and a replacement of the same name is started");
        let begun = Instant::now();
        signal(pid, Signal::STOP);
        let earlier = apart.supersede_coordinator();
        abortable_pause(span.saturating_sub(begun.elapsed()));
        signal(pid, Signal::CONT);
        self.event_log.note("coordinator", "SIGCONT of the superseded instance");
        abortable_pause(SIDE_BY_SIDE);
        drop(earlier);
        self.event_log.note("coordinator", "kill -9 of the superseded instance");
    }

    fn fill(&mut self, sub: &'static str, span: Duration, tally: &mut Tally) {
        let Some(disk) = self.cell.disk_at(sub) else { return };
        tally.count("disk full", sub);
        self.event_log.note(sub, &format!("disk is full for {} s", span.as_secs()));
        let begun = Instant::now();
        while begun.elapsed() < span {
            disk.fill();
            abortable_pause(FILL_AGAIN);
        }
        disk.free();
        self.event_log.note(sub, "disk has free space again");
    }

    fn restart_ended(&mut self) {
        let ended = match &mut self.apart {
            Some(apart) => apart.restart_ended(),
            None if self.cell.has_ended() => {
                self.cell.kill();
                self.cell.run();
                vec!["control"]
            }
            None => Vec::new(),
        };
        ended.iter().for_each(|role| self.event_log.note(role, "exited by itself; restarted"));
    }

    /// No guest ever exists twice, and the bystander guest keeps running.
    pub(super) fn assert_guests_unique(&self) {
        let Some(machine) = self.machine() else {
            let (_, doubled) = self.cell.fake_guest_log();
            assert!(doubled.is_empty(), "guests on two nodes at a time: {doubled:#?}");
            return;
        };
        let processes = machine.processes();
        let doubled: Vec<_> = processes.iter().filter(|(_, all)| all.len() > 1).collect();
        assert!(doubled.is_empty(), "guests with two processes: {doubled:?}");
        if let Some((server, process)) = &self.bystander {
            let now = processes.get(server).cloned().unwrap_or_default();
            assert_eq!(now, BTreeSet::from([*process]), "the processes of the bystander guest");
        }
    }

    /// The guests that have any state on the machine, with status and node.
    pub(super) fn guests(&self, servers: &[Value]) -> BTreeMap<String, (String, String)> {
        if !self.cell.is_real() {
            let (guest_log, _) = self.cell.fake_guest_log();
            return guest_log.into_iter().map(|((node, guest), state)| (guest, (state, node))).collect();
        }
        // A running process is visible from outside; only QEMU knows whether its guest is paused.
        let paused: BTreeSet<&str> =
            servers.iter().filter(|s| s["status"] == "PAUSED").filter_map(|s| s["id"].as_str()).collect();
        let shown = |guest: &str, state: &str| match state {
            "running" if paused.contains(guest) => "paused".to_owned(),
            state => state.to_owned(),
        };
        let all = self.cell.guests().into_iter();
        all.map(|(guest, state)| (guest.clone(), (shown(&guest, &state), "node-1".to_owned()))).collect()
    }

    /// Waits until nothing of any server is left.
    pub(super) fn is_empty(&self) {
        self.cell.settles_empty(SETTLES_WITHIN);
        self.cell.purge_bin();
        if let Some(machine) = self.machine() {
            until("nothing is left on this machine", SETTLES_WITHIN, || {
                let left = machine.left(&[]);
                if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
            });
        }
    }
}

/// The first server creates the project's default security group, which stays, and caches the image on the node.
fn first_server(tenant: &Client) {
    let first = tenant.create("first");
    tenant.reaches(&first, "ACTIVE");
    tenant.delete(&format!("/compute/v2.1/servers/{first}")).is(204);
    tenant.vanishes(&first);
}
