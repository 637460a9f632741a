//! Individually started processes of a cell, on both sides of a link that can be partitioned.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, bail};
use harness::{IsolatedHost, Process};

use crate::cell::{Variable, wait_until_ready};
use crate::probe::{self, Usage};

/// The processes of the cell in a home, by name. They are killed on drop.
pub struct Fleet {
    binary: PathBuf,
    home: PathBuf,
    bootstrap: String,
    running: BTreeMap<String, Process>,
}

impl Fleet {
    /// An empty set, whose processes will use the liveness instance at `bootstrap`.
    pub fn new(binary: &Path, home: &Path, bootstrap: &str) -> Fleet {
        let (binary, home) = (binary.to_path_buf(), home.to_path_buf());
        Fleet { binary, home, bootstrap: bootstrap.to_owned(), running: BTreeMap::new() }
    }

    /// Adds a liveness instance for the processes that start from now on.
    pub fn add_bootstrap(&mut self, address: &str) {
        self.bootstrap = format!("{},{address}", self.bootstrap);
    }

    /// Starts control roles as the process `name`.
    pub async fn serve(&mut self, name: &str, roles: &str, args: &[&str]) -> anyhow::Result<()> {
        self.spawn_control(name, roles, args)?;
        self.ready(name).await
    }

    /// The same, without waiting until it is ready.
    pub fn spawn_control(&mut self, name: &str, roles: &str, args: &[&str]) -> anyhow::Result<()> {
        let args = [&["serve", "--roles", roles, "--name", name], args].concat();
        self.spawn(name, Command::new(&self.binary), &args)
    }

    /// Starts these fake nodes as one process.
    pub async fn agents(
        &mut self,
        name: &str,
        nodes: &[String],
        at: &str,
        on: Option<&IsolatedHost>,
    ) -> anyhow::Result<()> {
        self.spawn_agents(name, nodes, at, on)?;
        self.ready(name).await
    }

    /// The same, without waiting until it is ready.
    pub fn spawn_agents(
        &mut self,
        name: &str,
        nodes: &[String],
        at: &str,
        on: Option<&IsolatedHost>,
    ) -> anyhow::Result<()> {
        let listen = format!("{at}:0");
        let named = nodes.iter().flat_map(|node| ["--node", node]);
        let args: Vec<&str> = ["agent", "--driver", "fake", "--rpc-listen", &listen].into_iter().chain(named).collect();
        let command = match on {
            Some(isolated) => {
                // `ip` execs the program, so the PID is the program's.
                let mut command = Command::new("ip");
                command.args(["netns", "exec", isolated.namespace()]).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        self.spawn(name, command, &args)
    }

    /// Starts the agent of the node `name`, which runs real guests.
    pub async fn real_agent(&mut self, name: &str, args: &[&str], variable: Option<Variable>) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        command.envs(variable);
        self.spawn(name, command, &[&["agent", "--driver", "qemu", "--node", name], args].concat())?;
        self.ready(name).await
    }

    fn spawn(&mut self, name: &str, mut command: Command, args: &[&str]) -> anyhow::Result<()> {
        command.args(args).arg("--home").arg(&self.home).args(["--bootstrap", &self.bootstrap]);
        let log = self.home.with_file_name(format!("{name}.log"));
        self.running.insert(name.to_owned(), Process::spawn(command, &log)?);
        Ok(())
    }

    /// Waits until the process `name` is ready.
    pub async fn ready(&mut self, name: &str) -> anyhow::Result<()> {
        let process = self.running.get_mut(name).with_context(|| format!("{name} does not run"))?;
        wait_until_ready(process).await.with_context(|| format!("{name} did not start"))
    }

    /// Fails if one of its processes has exited.
    pub fn check_running(&mut self) -> anyhow::Result<()> {
        for (name, process) in &mut self.running {
            if let Some(status) = process.status() {
                bail!("{name} has exited: {status}");
            }
        }
        Ok(())
    }

    /// `kill -9`. Returns the time just before it.
    pub fn kill(&mut self, name: &str) -> Instant {
        let begun = Instant::now();
        if let Some(mut process) = self.running.remove(name) {
            process.kill();
        }
        begun
    }

    /// The PID of the process `name`.
    pub fn pid(&self, name: &str) -> anyhow::Result<u32> {
        Ok(self.running.get(name).with_context(|| format!("{name} does not run"))?.id())
    }

    /// The PIDs of all its processes.
    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.running.values().map(Process::id)
    }

    /// The resource usage of the process `name`.
    pub fn used(&self, name: &str) -> anyhow::Result<Usage> {
        probe::used(self.pid(name)?)
    }

    /// The resource usage of all processes except the named ones.
    pub fn used_by_others(&self, but: &[&str]) -> anyhow::Result<Usage> {
        let mut sum = Usage::default();
        for (_, process) in self.running.iter().filter(|(name, _)| !but.contains(&name.as_str())) {
            let used = probe::used(process.id())?;
            sum.cpu_ms += used.cpu_ms;
            sum.written_bytes += used.written_bytes;
        }
        Ok(sum)
    }
}
