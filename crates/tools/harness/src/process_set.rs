//! A cell whose processes a test starts individually, each with its own arguments.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::{Cell, IsolatedHost, Process, Signal, free_port, signal, until};

/// A process that finds no peers searches for half a minute before it exits.
const ENDS_WITHIN: Duration = Duration::from_secs(60);

/// The processes of a cell that `mainstay dev` created before it was stopped.
pub struct ProcessSet {
    home: PathBuf,
    /// The log directory.
    dir: PathBuf,
    listen: String,
    /// The liveness addresses passed to each new process.
    bootstrap: Vec<String>,
    running: BTreeMap<String, Process>,
}

impl ProcessSet {
    /// An empty process set for `cell`.
    pub fn of(cell: &Cell) -> ProcessSet {
        ProcessSet {
            home: cell.home(),
            dir: cell.dir().to_path_buf(),
            listen: cell.url().replace("https://", ""),
            bootstrap: Vec::new(),
            running: BTreeMap::new(),
        }
    }

    /// Creates a stopped cell and an empty process set for it.
    pub fn with_new_cell() -> (Cell, ProcessSet) {
        let mut cell = Cell::just_ready(1);
        cell.stop();
        cell.wait_agents_exit();
        let processes = ProcessSet::of(&cell);
        (cell, processes)
    }

    /// A loopback address that a process can reuse across restarts.
    pub fn address() -> String {
        format!("127.0.0.1:{}", free_port())
    }

    /// Sets the liveness addresses for processes started later.
    pub fn set_bootstrap(&mut self, addresses: &[&str]) {
        self.bootstrap = addresses.iter().map(|address| (*address).to_owned()).collect();
    }

    /// Starts control roles as the process `name`, listening on `at`, and waits until it is ready.
    pub fn serve(&mut self, name: &str, roles: &str, at: &str, args: &[&str]) {
        let mut args = self.args(&[&["serve", "--roles", roles, "--name", name, "--rpc-listen", at], args].concat());
        if !args.iter().any(|word| word == "--listen") {
            args.extend(["--listen".to_owned(), self.listen.clone()]);
        }
        self.register(name, Process::start(&args, &self.dir.join(format!("{name}.log"))));
    }

    /// Runs a control role as the process `name`, which must exit by itself. Returns whether it succeeded, and its log.
    pub fn run_to_exit(&mut self, name: &str, role: &str) -> (bool, String) {
        let args = self.args(&["serve", "--roles", role, "--name", name]);
        let mut process = Process::start(&args, &self.dir.join(format!("{name}.log")));
        let status =
            until("the process exits by itself", ENDS_WITHIN, || process.status().ok_or_else(|| process.log_end()));
        (status.success(), self.log(name))
    }

    /// Starts the agents of fake nodes in one process, optionally in the namespace `on`, and waits until it is ready.
    pub fn agent(&mut self, name: &str, nodes: &[&str], on: Option<&IsolatedHost>, args: &[&str]) {
        let named: Vec<&str> = nodes.iter().flat_map(|node| ["--node", node]).collect();
        let args = self.args(&[&["agent", "--driver", "fake"], &named[..], args].concat());
        let log = self.dir.join(format!("{name}.log"));
        let process = match on {
            Some(island) => Process::start_in(island.namespace(), &args, &log),
            None => Process::start(&args, &log),
        };
        self.register(name, process);
    }

    fn register(&mut self, name: &str, mut process: Process) {
        process.ready();
        self.running.insert(name.to_owned(), process);
    }

    /// Appends the common arguments to this process's own.
    fn args(&self, args: &[&str]) -> Vec<String> {
        let mut args: Vec<String> = args.iter().map(|word| (*word).to_owned()).collect();
        if !args.iter().any(|word| word == "--home") {
            args.extend(["--home".to_owned(), self.home.display().to_string()]);
        }
        args.extend(self.bootstrap.iter().flat_map(|address| ["--bootstrap".to_owned(), address.clone()]));
        args
    }

    /// `kill -9`.
    pub fn kill(&mut self, name: &str) {
        if let Some(mut process) = self.running.remove(name) {
            process.kill();
        }
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    pub fn terminate(&mut self, name: &str) {
        if let Some(mut process) = self.running.remove(name) {
            process.terminate();
        }
    }

    /// Sends a signal.
    pub fn signal(&self, name: &str, which: Signal) {
        if let Some(process) = self.running.get(name) {
            signal(process.id(), which);
        }
    }

    /// The PID of the process `name`.
    ///
    /// # Panics
    /// If it does not run.
    #[track_caller]
    pub fn pid(&self, name: &str) -> u32 {
        self.running.get(name).map(Process::id).unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// The log of the process `name`, across all restarts.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default()
    }
}
