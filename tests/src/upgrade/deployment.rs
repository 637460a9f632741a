//! The processes of a cell, each of which can run either release.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use super::{Options, SETTLES_WITHIN, text};
use crate::rig::Rig;
use crate::{Client, Process, Signal, retry_connect, signal, until};

/// One of the two binaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Release {
    Previous,
    Current,
}

impl Release {
    /// Whether its creates and migrations survive a restart of all agents. Those of 0.3.0 fail with "No valid host".
    pub(super) fn waits_for_agents(self) -> bool {
        self == Release::Current
    }

    pub(super) fn other(self) -> Release {
        match self {
            Release::Previous => Release::Current,
            Release::Current => Release::Previous,
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Release::Previous => "previous",
            Release::Current => "current",
        })
    }
}

/// The roles that a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// `mainstay dev`: all control roles, and the agents as its child.
    Machine,
    /// All control roles.
    Control,
    Api,
    Coordinator,
    Agent,
}

impl Role {
    /// Whether it owns operations.
    pub(super) fn coordinates(self) -> bool {
        matches!(self, Role::Machine | Role::Control | Role::Coordinator)
    }
}

/// A process that is upgraded as one unit.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) role: Role,
    /// Its identities in the cell, such as `control/c1`.
    pub(super) identities: Vec<String>,
    pub(super) home: PathBuf,
    /// Its public API, if it serves one.
    pub(super) url: Option<String>,
    /// Its network namespace; `None`: loopback of this machine.
    pub(super) namespace: Option<String>,
    pub(super) arguments: Vec<String>,
    pub(super) log: PathBuf,
    pub(super) release: Release,
    pub(super) process: Option<Process>,
}

/// A cell. Its processes end when it is dropped.
pub(super) struct Deployment {
    /// The first one has created the cell, and runs the operator's commands.
    pub(super) members: Vec<Member>,
    /// The hosts, etcd and NATS of a cluster. Dropped after the members.
    pub(super) rig: Option<Rig>,
    pub(super) dir: PathBuf,
    pub(super) options: Options,
    /// The guest that the audit may report as missing.
    pub(super) lost_guest: Option<String>,
}

impl Deployment {
    pub(super) fn names(&self) -> Vec<String> {
        self.members.iter().map(|member| member.name.clone()).collect()
    }

    pub(super) fn member(&self, name: &str) -> &Member {
        self.members.iter().find(|member| member.name == name).expect("a member of this cell")
    }

    fn member_mut(&mut self, name: &str) -> &mut Member {
        self.members.iter_mut().find(|member| member.name == name).expect("a member of this cell")
    }

    fn binary(&self, release: Release) -> &Path {
        match release {
            Release::Previous => &self.options.previous,
            Release::Current => &self.options.current,
        }
    }

    /// Starts the command of a member, without waiting for it and without recording it as the member's process.
    pub(super) fn spawn(&self, name: &str, release: Release) -> Process {
        let (member, binary) = (self.member(name), self.binary(release));
        match &member.namespace {
            Some(namespace) => Process::start_other_in(namespace, binary, &member.arguments, &member.log),
            None => Process::start_other(binary, &member.arguments, &member.log),
        }
    }

    /// Starts a stopped member and waits until it is ready.
    pub(super) fn start(&mut self, name: &str, release: Release) {
        let mut process = self.spawn(name, release);
        process.ready();
        let member = self.member_mut(name);
        (member.release, member.process) = (release, Some(process));
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(super) fn stop(&mut self, name: &str) {
        self.signal(name, Signal::TERM);
        self.wait_for_exit(name);
    }

    /// Waits for the clean exit of a member that has received SIGTERM.
    pub(super) fn wait_for_exit(&mut self, name: &str) {
        self.take_process(name).exits_cleanly();
    }

    /// The process of a running member, which counts as stopped from now on.
    pub(super) fn take_process(&mut self, name: &str) -> Process {
        self.member_mut(name).process.take().expect("the member runs")
    }

    pub(super) fn restart(&mut self, name: &str, release: Release) {
        self.stop(name);
        self.start(name, release);
    }

    pub(super) fn signal(&self, name: &str, which: Signal) {
        signal(self.pid(name), which);
    }

    pub(super) fn pid(&self, name: &str) -> u32 {
        self.member(name).process.as_ref().expect("the member runs").id()
    }

    /// The processes of all agents.
    pub(super) fn agent_pids(&self) -> Vec<u32> {
        let pid = |member: &Member| match member.role {
            Role::Agent => Some(self.pid(&member.name)),
            Role::Machine => {
                let note = read_json(&member.home.join("run/agent-node-1.json"));
                note["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok())
            }
            Role::Control | Role::Api | Role::Coordinator => None,
        };
        self.members.iter().filter_map(pid).collect()
    }

    /// Waits until `mainstay status` shows every running member as serving, and every node as up. If all members run,
    /// images must also have their replicas and the audit must be clean, as in `docs/operator/upgrade.md`.
    pub(super) fn wait_until_healthy(&self) {
        until("the cell is healthy", SETTLES_WITHIN, || {
            let status = self.query(&["status"])?;
            let serves = |identity: &String| {
                let mut processes = status["processes"].as_array().into_iter().flatten();
                processes.any(|it| it["identity"] == *identity && it["up"] == true && it["serving"] == true)
            };
            let running = self.members.iter().filter(|member| member.process.is_some());
            let healthy = running.flat_map(|member| &member.identities).all(serves);
            let all_run = self.members.iter().all(|member| member.process.is_some());
            let replicated = status["images_lacking"].as_array().is_some_and(Vec::is_empty);
            if !healthy || status["nodes_up"] != status["nodes"] || (all_run && !replicated) {
                return Err(status.to_string());
            }
            if all_run { self.audit() } else { Ok(()) }
        });
    }

    /// Fails if the audit has a finding about anything but the lost guest.
    fn audit(&self) -> Result<(), String> {
        let Some(lost) = &self.lost_guest else { return self.command(&["audit"]).map(drop) };
        let output = self.operator(&["audit", "--output", "json"]);
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|error| format!("{error}: {output:?}"))?;
        let findings = report["findings"].as_array().ok_or_else(|| report.to_string())?;
        if findings.iter().all(|it| it.to_string().contains(lost)) { Ok(()) } else { Err(report.to_string()) }
    }

    /// Removes a guest from its fake node, while that node's agent is stopped.
    pub(super) fn lose_guest(&mut self, node: &str, guest: &str) {
        // An agent with several nodes has one file for all, in the directory of the first.
        let locate = |member: &Member| {
            let nodes = std::fs::read_dir(member.home.join("agents")).ok()?;
            let mut files = nodes.flatten().map(|node| node.path().join("fake/guests"));
            files.find(|file| std::fs::read_to_string(file).is_ok_and(|states| states.contains(guest)))
        };
        let found = self.members.iter().find_map(|member| Some((member, locate(member)?)));
        let (host, file) = found.expect("a member runs the guest");
        let name = host.name.clone();
        let release = host.release;
        self.stop(&name);
        let states = std::fs::read_to_string(&file).expect("the node has guests");
        std::fs::write(&file, format!("{states}{node} {guest} absent 0\n")).expect("the file can be written");
        self.lost_guest = Some(guest.to_owned());
        self.start(&name, release);
        self.wait_until_healthy();
    }

    /// Runs the binary of `release` on the first member's host, with exactly these arguments.
    pub(super) fn execute(&self, release: Release, arguments: &[&str]) -> Output {
        let mut command = match &self.members[0].namespace {
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace]).arg(self.binary(release));
                command
            }
            None => Command::new(self.binary(release)),
        };
        command.args(arguments).output().expect("the binary can be started")
    }

    /// Runs an operator's command with the first member's home and release.
    pub(super) fn operator(&self, arguments: &[&str]) -> Output {
        let first = &self.members[0];
        self.execute(first.release, &[arguments, &["--home", &first.home.display().to_string()]].concat())
    }

    /// The standard output of an operator's command. The error is all of its output.
    pub(super) fn command(&self, arguments: &[&str]) -> Result<String, String> {
        retry_connect(|| stdout(&self.operator(arguments)))
    }

    /// The JSON output of an operator's command.
    pub(super) fn query(&self, arguments: &[&str]) -> Result<Value, String> {
        let output = self.command(&[arguments, &["--output", "json"]].concat())?;
        serde_json::from_str(&output).map_err(|error| format!("{error}: {output}"))
    }

    /// The certificate of the cell's CA.
    pub(super) fn authority(&self) -> PathBuf {
        self.members[0].home.join("pki/authority.crt")
    }

    /// The administrator at the API of each running member, by the member's name.
    pub(super) fn clients(&self) -> Vec<(String, Client)> {
        let login = |member: &Member| {
            let client = Client::admin(member.url.as_ref()?, &self.members[0].home);
            Some((member.name.clone(), client))
        };
        self.members.iter().filter(|member| member.process.is_some()).filter_map(login).collect()
    }

    /// The files in which the fake drivers record the state of their guests.
    pub(super) fn guest_files(&self) -> Vec<PathBuf> {
        let nodes = self.members.iter().flat_map(|member| std::fs::read_dir(member.home.join("agents")));
        nodes.flatten().flatten().map(|node| node.path().join("fake/guests")).filter(|file| file.exists()).collect()
    }

    /// The name of the cell.
    pub(super) fn cell(&self) -> String {
        text(&read_json(&self.members[0].home.join("cell.json"))["name"])
    }
}

/// The standard output of a command that has succeeded, or else all of its output.
pub(super) fn stdout(output: &Output) -> Result<String, String> {
    let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).trim().to_owned());
    if output.status.success() { Ok(out) } else { Err(format!("{out}{errors}")) }
}

fn read_json(file: &Path) -> Value {
    let bytes = std::fs::read(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    serde_json::from_slice(&bytes).expect("the file is JSON")
}
