//! A test cell: `mainstay dev` in its own directory, with the fake driver or real guests.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Process, free_port, signal};
use crate::range_lock::RangeLock;
use crate::wait::retry_connect;
use crate::{Client, Machine, RawEndpoint, SmallDisk, binary, records, until};

const NODES_UP_WITHIN: Duration = Duration::from_secs(60);
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// Request timeout of the impatient client.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// One entry of the API's route table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The method.
    pub method: String,
    /// The path, its parameters in braces.
    pub path: String,
    /// The service whose error format it uses: `Nova`, `Neutron`, …
    pub dialect: String,
}

/// A cell. Dropping it stops everything that it started.
pub struct Cell {
    dev: Option<Process>,
    /// Dropped before the directory in which they are mounted.
    disks: BTreeMap<String, SmallDisk>,
    dir: TempDir,
    port: u16,
    nodes: usize,
    real: bool,
    /// Only real guests need one. It is released after their routes are removed.
    range: Option<RangeLock>,
    options: Vec<String>,
    environment: Vec<(String, OsString)>,
}

impl Cell {
    /// Starts a cell with this many fake nodes and waits until all are up.
    pub fn start(nodes: usize) -> Cell {
        let cell = Cell::just_ready(nodes);
        cell.all_nodes_up();
        cell
    }

    /// Starts a cell with this many fake nodes and returns as soon as it reports ready.
    pub fn just_ready(nodes: usize) -> Cell {
        let mut cell = Cell::new(nodes, false);
        cell.run();
        cell
    }

    /// A new cell of fake nodes that does not run yet.
    pub fn of_fakes(nodes: usize) -> Cell {
        Cell::new(nodes, false)
    }

    /// A new cell with one node that runs real guests. It does not run yet.
    ///
    /// # Panics
    /// If not run as root, which real guests require.
    pub fn of_guests() -> Cell {
        Cell::of_guests_on(1)
    }

    /// The same with several nodes, which share this machine.
    ///
    /// # Panics
    /// As [`Cell::of_guests`].
    pub fn of_guests_on(nodes: usize) -> Cell {
        assert!(rustix::process::geteuid().is_root(), "tests with real guests and networks require root");
        Cell::new(nodes, true)
    }

    fn new(nodes: usize, real: bool) -> Cell {
        let dir = tempfile::Builder::new().prefix("mainstay-cell-").tempdir().expect("a directory for a cell");
        // It may contain programs that a guest's user must execute; the cell's home below it stays private.
        let open = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(dir.path(), open).expect("the directory is ours");
        let (options, environment) = (Vec::new(), Vec::new());
        let (disks, port) = (BTreeMap::new(), free_port());
        Cell { dev: None, disks, dir, port, nodes, real, range: None, options, environment }
    }

    /// Replaces the extra arguments passed to `mainstay dev` on later starts.
    pub fn set_options(&mut self, args: &[&str]) {
        self.options = args.iter().map(|word| (*word).to_owned()).collect();
    }

    /// Sets an environment variable of `mainstay dev` for later starts.
    pub fn set_variable(&mut self, name: &str, value: &OsStr) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Prepends `dir` to `PATH`.
    pub fn prepend_path(&mut self, dir: &Path) {
        let rest = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::iter::once(dir.to_path_buf()).chain(std::env::split_paths(&rest));
        let path = std::env::join_paths(dirs).expect("the directory's name has no colon");
        self.set_variable("PATH", &path);
    }

    /// Mounts a dedicated disk for the node. The cell must not be running yet.
    pub fn mount_disk(&mut self, mebibytes: u64) {
        self.mount_disk_at("agents/node-1", mebibytes);
    }

    /// Mounts a dedicated disk on a directory below the home. The cell must not be running yet.
    pub fn mount_disk_at(&mut self, sub: &str, mebibytes: u64) {
        let disk = SmallDisk::mount(&self.path(sub), mebibytes);
        self.disks.insert(sub.to_owned(), disk);
    }

    /// The node's own disk.
    ///
    /// # Panics
    /// If it has none.
    pub fn disk(&self) -> &SmallDisk {
        self.disk_at("agents/node-1").expect("the node has a dedicated disk")
    }

    /// The dedicated disk of a directory below the home, if any.
    pub fn disk_at(&self, sub: &str) -> Option<&SmallDisk> {
        self.disks.get(sub)
    }

    /// A directory for the test's own files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The cell's directory.
    pub fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    /// The log file of a process.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// The URL of the public API.
    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Starts `mainstay dev` and waits until it is ready.
    pub fn run(&mut self) {
        let home = self.home().display().to_string();
        let listen = format!("127.0.0.1:{}", self.port);
        let nodes = self.nodes.to_string();
        let driver = if self.real { "qemu" } else { "fake" };
        let args = ["dev", "--home", &home, "--driver", driver, "--nodes", &nodes, "--listen", &listen];
        let args = args.into_iter().map(str::to_owned).chain(self.options.iter().cloned());
        let args: Vec<String> = args.collect();
        let mut dev = Process::start_within(&args, &self.log("dev"), &self.environment);
        let line = dev.ready();
        assert_eq!(line, format!("ready {}", self.url()), "the ready line");
        self.dev = Some(dev);
        if self.real && self.range.is_none() {
            self.range = Some(RangeLock::of_running(&self.admin()));
        }
    }

    /// Waits until no other cell uses the address range of a home that was copied into this cell's directory.
    pub(crate) fn lock_stored_range(&mut self) {
        self.range = Some(RangeLock::of_stopped(&self.records()));
    }

    /// Waits until all nodes of `mainstay dev` are connected.
    pub fn all_nodes_up(&self) {
        self.nodes_up(self.nodes);
    }

    /// Waits until `count` nodes are connected.
    pub fn nodes_up(&self, count: usize) {
        until("all nodes are up", NODES_UP_WITHIN, || {
            let nodes = self.try_operator(&["node", "list"])?;
            let up = nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
            if up == count { Ok(()) } else { Err(format!("{up} of {count}: {nodes}")) }
        });
    }

    /// `kill -9` of `mainstay dev`. Its agents exit by themselves.
    pub fn kill(&mut self) {
        if let Some(mut dev) = self.dev.take() {
            dev.kill();
        }
    }

    /// `kill -9` of `mainstay dev` and of its agents.
    pub fn kill_all(&mut self) {
        self.agent_pids().iter().for_each(|agent| signal(*agent, Signal::KILL));
        self.kill();
        self.wait_agents_exit();
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    pub fn stop(&mut self) {
        if let Some(mut dev) = self.dev.take() {
            dev.terminate();
        }
    }

    /// Whether `mainstay dev` has exited by itself.
    pub fn has_ended(&mut self) -> bool {
        self.dev.as_mut().is_none_or(Process::has_ended)
    }

    /// The PID of `mainstay dev`.
    ///
    /// # Panics
    /// If it was stopped.
    pub fn dev_pid(&self) -> u32 {
        self.dev.as_ref().expect("the cell runs").id()
    }

    /// The PID of the shared agent process, or of the first agent, if known and running.
    pub fn agent_pid(&self) -> Option<u32> {
        self.agent_pid_of("node-1")
    }

    /// The PID of this node's dedicated agent, if known and running.
    pub fn agent_pid_of(&self, node: &str) -> Option<u32> {
        let note = std::fs::read(self.home().join(format!("run/agent-{node}.json"))).ok()?;
        let note: Value = serde_json::from_slice(&note).ok()?;
        let pid = u32::try_from(note["pid"].as_u64()?).ok()?;
        // PIDs are reused: the process is ours only if its command line names our home.
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        String::from_utf8_lossy(&line).contains(&*self.home().to_string_lossy()).then_some(pid)
    }

    fn agent_pids(&self) -> Vec<u32> {
        (1..=self.nodes).filter_map(|node| self.agent_pid_of(&format!("node-{node}"))).collect()
    }

    /// Waits until no agent runs.
    pub fn wait_agents_exit(&self) {
        until("the agent processes end", ENDS_WITHIN, || {
            let running = self.agent_pids();
            if running.is_empty() { Ok(()) } else { Err(format!("{running:?} run")) }
        });
    }

    /// Runs an operator command with JSON output.
    pub fn try_operator(&self, args: &[&str]) -> Result<Value, String> {
        let mut command = Command::new(binary::path());
        command.args(args).args(["--output", "json", "--home"]).arg(self.home());
        let output = command.output().map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
    }

    /// Runs an operator command with text output. Returns whether it succeeded, and its stdout and stderr.
    pub fn operator_text(&self, args: &[&str]) -> (bool, String) {
        let answer = retry_connect(|| {
            let mut command = Command::new(binary::path());
            let output =
                command.args(args).arg("--home").arg(self.home()).output().expect("the program can be started");
            let output_text =
                [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
            if output.status.success() { Ok(output_text) } else { Err(output_text) }
        });
        (answer.is_ok(), answer.unwrap_or_else(|output_text| output_text))
    }

    /// Runs an operator command that must succeed, with JSON output.
    #[track_caller]
    pub fn operator(&self, args: &[&str]) -> Value {
        retry_connect(|| self.try_operator(args)).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Runs an audit. Returns whether it is clean, and its report.
    pub fn try_audit(&self) -> Result<(bool, Value), String> {
        let mut command = Command::new(binary::path());
        command.args(["audit", "--json", "--home"]).arg(self.home());
        let output = command.output().map_err(|error| error.to_string())?;
        let output_text = serde_json::from_slice(&output.stdout);
        let output_text =
            output_text.map_err(|error| format!("{error}: {}", String::from_utf8_lossy(&output.stderr)))?;
        Ok((output.status.success(), output_text))
    }

    /// Waits until an audit is clean, and returns its report. Freshly started nodes may need a moment to recreate their
    /// networks.
    pub fn audits_clean(&self, within: Duration) -> Value {
        until("an audit finds nothing", within, || match self.try_audit()? {
            (true, output_text) => Ok(output_text),
            (false, output_text) => Err(output_text.to_string()),
        })
    }

    /// An unauthenticated client.
    pub fn anonymous(&self) -> Client {
        Client::anonymous(&self.url(), &self.home().join("pki/authority.crt"))
    }

    /// An unauthenticated client with a short timeout.
    pub fn impatient(&self) -> Client {
        Client::with_timeout(&self.url(), &self.home().join("pki/authority.crt"), SHORT_TIMEOUT)
    }

    /// The API endpoint, for sending raw bytes.
    pub fn raw_endpoint(&self) -> RawEndpoint {
        RawEndpoint::new(([127, 0, 0, 1], self.port).into(), &self.home().join("pki/authority.crt"))
    }

    /// All routes that the running API reports.
    pub fn routes(&self) -> Vec<Route> {
        let text = std::fs::read_to_string(self.home().join("run/routes")).expect("the API writes its route table");
        let route = |line: &str| match line.split(' ').collect::<Vec<_>>().as_slice() {
            [method, path, dialect] => {
                Route { method: (*method).into(), path: (*path).into(), dialect: (*dialect).into() }
            }
            _ => panic!("no route: {line}"),
        };
        text.lines().map(route).collect()
    }

    /// The administrator, in the project `admin`.
    pub fn admin(&self) -> Client {
        let password = std::fs::read_to_string(self.home().join("admin-password")).expect("the admin's password");
        self.anonymous().login("admin", password.trim(), "admin")
    }

    /// Waits until no operation is in flight and no node has claims or unknown guests, so that nothing is left of any
    /// server.
    pub fn settles_empty(&self, within: Duration) {
        until("no operation, claim or guest is left", within, || {
            let operations = self.try_operator(&["work", "list"])?;
            let nodes = self.try_operator(&["node", "list"])?;
            let zero = |node: &Value| {
                let amounts =
                    node["amounts"].as_array().is_some_and(|all| all.iter().all(|amount| amount["used"] == 0));
                amounts && node["servers"] == 0 && node["unknown_guests"] == Value::Array(Vec::new())
            };
            let idle =
                operations == Value::Array(Vec::new()) && nodes.as_array().is_some_and(|all| all.iter().all(zero));
            let guests = self.guests();
            if idle && guests.is_empty() {
                Ok(())
            } else {
                Err(format!("operations {operations}\nnodes {nodes}\nguests {guests:?}"))
            }
        });
    }

    /// The guests that have any state on the machine, each with its status.
    pub fn guests(&self) -> BTreeMap<String, String> {
        if self.real {
            let machine = Machine::of(&self.home());
            let running = machine.processes();
            let shown = |guest: &String| if running.contains_key(guest) { "running" } else { "stopped" };
            return machine.directories().into_iter().map(|guest| (guest.clone(), shown(&guest).to_owned())).collect();
        }
        let text = std::fs::read_to_string(self.home().join("agents/node-1/fake/guests")).unwrap_or_default();
        let mut guests = BTreeMap::new();
        for line in text.lines().skip(1) {
            let args: Vec<&str> = line.split(' ').collect();
            match args.as_slice() {
                [_, guest, "absent", _] => drop(guests.remove(*guest)),
                [node, guest, state, _] => drop(guests.insert((*guest).to_owned(), format!("{state} on {node}"))),
                _ => {}
            }
        }
        guests
    }

    /// Reads the fake driver's log. Returns the state of each (node, guest), and every case of a guest being on two
    /// nodes at once.
    pub fn fake_guest_log(&self) -> (BTreeMap<(String, String), String>, Vec<String>) {
        let text = std::fs::read_to_string(self.home().join("agents/node-1/fake/guests")).unwrap_or_default();
        let (mut guests, mut doubled) = (BTreeMap::new(), Vec::new());
        for line in text.lines().skip(1) {
            let [node, guest, state, run] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let key = (node.to_owned(), guest.to_owned());
            if state == "absent" {
                guests.remove(&key);
                continue;
            }
            if let Some((other, _)) = guests.keys().find(|(other, of)| of == guest && other != node) {
                doubled.push(format!("the guest {guest} is {state} (run {run}) on {node} and was on {other}"));
            }
            guests.insert(key, state.to_owned());
        }
        (guests, doubled)
    }

    /// Whether it has real guests.
    pub fn is_real(&self) -> bool {
        self.real
    }

    /// Retains the directory, including the contents of dedicated disks, when the cell is dropped. Returns its path.
    pub fn retain_dir(&mut self) -> PathBuf {
        for sub in self.disks.keys() {
            let (from, to) = (self.path(sub), self.dir.path().join(sub.replace('/', "-")));
            let _as_far_as_it_goes = Command::new("cp").arg("-r").arg(from).arg(to).status();
        }
        self.dir.disable_cleanup(true);
        self.dir.path().to_path_buf()
    }

    /// The records in the stopped cell's store.
    pub fn records(&self) -> records::Records {
        assert!(self.dev.is_none(), "a running cell's store is locked");
        records::read(&self.home())
    }

    /// A path below the cell's home.
    pub fn path(&self, sub: &str) -> PathBuf {
        Path::join(&self.home(), sub)
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        let agent = self.agent_pid();
        self.kill();
        if let Some(agent) = agent {
            signal(agent, Signal::KILL);
        }
        if self.real {
            Machine::of(&self.home()).lose_power();
        }
    }
}
