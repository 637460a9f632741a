//! A cell of shared-nothing hosts: each has its own home, created with `mainstay init` or `mainstay join`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::{Client, Clocks, Process, binary, free_port, output, retry_connect};

/// The hosts. Dropping them kills every process.
pub struct Hosts {
    running: BTreeMap<String, Process>,
    dir: TempDir,
    /// The address for join requests.
    at: String,
    /// The RPC address of the first control host.
    members: String,
    apis: BTreeMap<String, String>,
    /// `None`: all hosts have the real time.
    clocks: Option<Clocks>,
}

impl Hosts {
    /// Creates a cell with one running control host, `first`.
    pub fn init() -> Hosts {
        let mut hosts = Hosts::create(&[]);
        hosts.first();
        hosts
    }

    /// Creates the home of `first` with extra arguments for `mainstay init`. Nothing runs yet.
    pub fn create(args: &[&str]) -> Hosts {
        Hosts::create_on(None, args)
    }

    /// As [`Hosts::init`], with a clock for each host.
    pub fn init_with_clocks() -> Hosts {
        let mut hosts = Hosts::create_with_clocks(&[]);
        hosts.first();
        hosts
    }

    /// As [`Hosts::create`], with a clock for each host.
    pub fn create_with_clocks(args: &[&str]) -> Hosts {
        Hosts::create_on(Some(Clocks::new()), args)
    }

    fn create_on(clocks: Option<Clocks>, args: &[&str]) -> Hosts {
        let dir = tempfile::Builder::new().prefix("mainstay-hosts-").tempdir().expect("a directory for hosts");
        let at = format!("127.0.0.1:{}", free_port());
        let members = format!("127.0.0.1:{}", free_port());
        let hosts = Hosts { running: BTreeMap::new(), dir, at, members, apis: BTreeMap::new(), clocks };
        let home = hosts.home("first").display().to_string();
        let init = ["init", "--home", &home, "--name", "one.cloud.example", "--driver", "fake"];
        let (created, text) = hosts.run_binary(&[&init, args].concat());
        assert!(created, "{text}");
        hosts
    }

    /// Starts the first control host, at the same addresses each time.
    pub fn first(&mut self) {
        self.first_with(&[]);
    }

    /// The same with extra arguments.
    pub fn first_with(&mut self, args: &[&str]) {
        let (at, members) = (self.at.clone(), self.members.clone());
        self.serve("first", &[&["--join-listen", &at, "--rpc-listen", &members], args].concat());
    }

    /// The RPC address of the first control host.
    pub fn rpc_address(&self) -> &str {
        &self.members
    }

    /// The home of a host.
    pub fn home(&self, host: &str) -> PathBuf {
        self.dir.path().join(host)
    }

    /// Runs the binary to completion. Returns whether it succeeded, and its stdout and stderr.
    pub fn run_binary(&self, args: &[&str]) -> (bool, String) {
        output::read_text(binary::command().args(args))
    }

    /// The same with the home and the clock of `host`.
    pub fn run_on(&self, host: &str, args: &[&str]) -> (bool, String) {
        output::read_text(&mut self.build_command(host, args))
    }

    fn build_command(&self, host: &str, args: &[&str]) -> Command {
        let mut command = binary::command();
        command.args(args).arg("--home").arg(self.home(host)).envs(self.environment(host));
        command
    }

    fn environment(&self, host: &str) -> Vec<(String, OsString)> {
        self.clocks.as_ref().map(|clocks| clocks.environment(host)).unwrap_or_default()
    }

    /// The clocks of hosts that were created with them.
    pub fn clocks(&self) -> &Clocks {
        self.clocks.as_ref().expect("the hosts were created with clocks")
    }

    /// An operator's command on `host`.
    pub fn try_operator(&self, host: &str, args: &[&str]) -> Result<Value, String> {
        output::read_json(&mut self.build_command(host, args))
    }

    /// The same, which must succeed.
    #[track_caller]
    pub fn operator(&self, host: &str, args: &[&str]) -> Value {
        retry_connect(|| self.try_operator(host, args)).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Creates a join token on `host`.
    #[track_caller]
    pub fn token(&self, host: &str, role: &str) -> String {
        let created = self.operator(host, &["token", "create", "--role", role]);
        created["token"].as_str().expect("the token").to_owned()
    }

    /// Joins `host` as `name`.
    pub fn try_join(&self, host: &str, token: &str, name: &str, args: &[&str]) -> (bool, String) {
        let join = ["join", "--token", token, "--at", &self.at, "--name", name];
        self.run_on(host, &[&join, args].concat())
    }

    /// The same, which must succeed.
    #[track_caller]
    pub fn join(&self, host: &str, token: &str, name: &str) {
        let (joined, text) = self.try_join(host, token, name, &[]);
        assert!(joined, "{text}");
    }

    /// Starts control roles on `host`.
    pub fn serve(&mut self, host: &str, args: &[&str]) {
        let listen = self.apis.entry(host.to_owned()).or_insert_with(|| format!("127.0.0.1:{}", free_port())).clone();
        self.start(host, &[&["serve", "--listen", &listen], args].concat());
    }

    /// Starts the agent of the fake node `name` on `host`.
    pub fn agent(&mut self, host: &str, name: &str) {
        self.start(host, &["agent", "--driver", "fake", "--node", name]);
    }

    /// Starts the binary with these arguments on `host`.
    pub fn start(&mut self, host: &str, args: &[&str]) {
        self.launch(host, args);
        self.process(host).ready();
    }

    /// The same, without waiting until it is ready.
    pub fn launch(&mut self, host: &str, args: &[&str]) {
        let home = self.home(host).display().to_string();
        let args: Vec<String> = [args, &["--home", &home]].concat().into_iter().map(str::to_owned).collect();
        let log = self.dir.path().join(format!("{host}.log"));
        let process = Process::start_within(&args, &log, &self.environment(host));
        self.running.insert(host.to_owned(), process);
    }

    /// The process that was started on `host`.
    pub fn process(&mut self, host: &str) -> &mut Process {
        self.running.get_mut(host).expect("a process was started on the host")
    }

    /// `kill -9` to the process of `host`.
    pub fn kill(&mut self, host: &str) {
        if let Some(mut process) = self.running.remove(host) {
            process.kill();
        }
    }

    /// The log of the process on `host`.
    pub fn log(&self, host: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("{host}.log"))).unwrap_or_default()
    }

    /// The administrator, at the public API of `host`.
    pub fn admin(&self, host: &str) -> Client {
        Client::admin(&format!("https://{}", self.apis[host]), &self.home(host))
    }

    /// A client of the API on `host` that has not logged in.
    pub fn anonymous(&self, host: &str) -> Client {
        Client::anonymous(&format!("https://{}", self.apis[host]), &crate::home::authority(&self.home(host)))
    }

    /// The liveness status of a process, as seen by the operator on `host`.
    pub fn status(&self, host: &str, process: &str) -> String {
        let names = self.operator(host, &["names", "list"]);
        let listed = names.as_array().into_iter().flatten();
        let of_it = listed.into_iter().find(|one| one["who"] == process);
        of_it.and_then(|one| one["status"].as_str()).unwrap_or_default().to_owned()
    }
}
