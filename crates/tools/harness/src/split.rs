//! A cell with one process per role, communicating over mutual TLS.
//!
//! There is one process for each role, and one for all agents. Only the liveness instance has a well-known address; the
//! others use ephemeral ports. A second coordinator of the same name can be started while the first still runs.

use std::collections::BTreeMap;

use crate::{Cell, Process, free_port};

/// The roles, in the order in which they are started.
pub const SPLIT_ROLES: [&str; 6] = ["liveness", "store", "scheduler", "coordinator", "api", "agents"];

/// The processes of a cell that `mainstay dev` created before it was stopped.
pub struct SplitCell {
    home: String,
    listen: String,
    logs: BTreeMap<String, std::path::PathBuf>,
    /// The address of the liveness instance.
    bootstrap: String,
    nodes: usize,
    running: BTreeMap<&'static str, Process>,
}

impl SplitCell {
    /// Starts every role of the stopped `cell`, with `nodes` nodes.
    pub fn start(cell: &Cell, nodes: usize) -> SplitCell {
        let logs = SPLIT_ROLES.into_iter().map(|role| (role.to_owned(), cell.log(role)));
        let mut apart = SplitCell {
            home: cell.home().display().to_string(),
            listen: cell.url().replace("https://", ""),
            logs: logs.collect(),
            bootstrap: format!("127.0.0.1:{}", free_port()),
            nodes,
            running: BTreeMap::new(),
        };
        SPLIT_ROLES.into_iter().for_each(|role| apart.run(role));
        apart
    }

    /// Starts the process of `role` and waits until it is ready.
    ///
    /// # Panics
    /// If it does not become ready.
    pub fn run(&mut self, role: &'static str) {
        let mut process = Process::start(&self.args(role), &self.logs[role]);
        process.ready();
        self.running.insert(role, process);
    }

    /// `kill -9`.
    pub fn kill(&mut self, role: &str) {
        if let Some(mut process) = self.running.remove(role) {
            process.kill();
        }
    }

    /// The process of `role`, if it runs.
    pub fn pid(&self, role: &str) -> Option<u32> {
        self.running.get(role).map(Process::id)
    }

    /// Starts another coordinator of the same name, and returns the previous one, which still runs.
    pub fn supersede_coordinator(&mut self) -> Option<Process> {
        let earlier = self.running.remove("coordinator");
        self.run("coordinator");
        earlier
    }

    /// Restarts the roles that have exited, and returns their names.
    pub fn restart_ended(&mut self) -> Vec<&'static str> {
        let mut ended = Vec::new();
        for role in SPLIT_ROLES {
            if self.running.get_mut(role).is_none_or(Process::has_ended) {
                ended.push(role);
            }
        }
        ended.iter().for_each(|role| self.run(role));
        ended
    }

    fn args(&self, role: &str) -> Vec<String> {
        let mut args: Vec<String> = if role == "agents" {
            let nodes = (1..=self.nodes).flat_map(|number| ["--node".to_owned(), format!("node-{number}")]);
            ["agent", "--driver", "fake"].into_iter().map(str::to_owned).chain(nodes).collect()
        } else {
            let at = if role == "liveness" { &self.bootstrap } else { "127.0.0.1:0" };
            let args = ["serve", "--roles", role, "--name", "one", "--listen", &self.listen, "--rpc-listen", at];
            args.into_iter().map(str::to_owned).collect()
        };
        args.extend(["--home".to_owned(), self.home.clone(), "--bootstrap".to_owned(), self.bootstrap.clone()]);
        args
    }
}
