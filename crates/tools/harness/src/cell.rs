//! A cell: `mainstay dev` in its own directory, with the fake driver or real guests.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{BUS_VARIABLE, DROPPING_BUS};
use crate::range_lock::RangeLock;
use crate::{
    Client, Machine, Process, RawEndpoint, SmallDisk, binary, free_port, home, log_end, output, poll, recycle_bin,
    retry_connect, signal, until,
};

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

/// The hypervisor driver of a cell's nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// Simulated guests.
    Fake,
    /// Real guests.
    Qemu,
}

/// A cell. Dropping it stops everything that it started.
pub struct Cell {
    dev: Option<Process>,
    /// Dropped before the directory in which they are mounted.
    disks: BTreeMap<String, SmallDisk>,
    dir: TempDir,
    port: u16,
    nodes: usize,
    driver: Driver,
    program: PathBuf,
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
        let mut cell = Cell::for_test(Driver::Fake, nodes);
        cell.run();
        cell
    }

    /// A new cell of fake nodes that does not run yet.
    pub fn of_fakes(nodes: usize) -> Cell {
        Cell::for_test(Driver::Fake, nodes)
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
        Cell::for_test(Driver::Qemu, nodes)
    }

    fn for_test(driver: Driver, nodes: usize) -> Cell {
        let mut cell =
            Cell::create(binary::path(), &std::env::temp_dir(), driver, nodes).expect("a directory for a cell");
        cell.set_variable(BUS_VARIABLE, DROPPING_BUS.as_ref());
        cell
    }

    /// A cell of `program` in a new directory below `parent`. It does not run yet. Unlike the cells of the other
    /// constructors, it has the product's default bus.
    pub fn create(program: &Path, parent: &Path, driver: Driver, nodes: usize) -> io::Result<Cell> {
        let dir = tempfile::Builder::new().prefix("mainstay-cell-").tempdir_in(parent)?;
        // It may contain programs that a guest's user must execute; the cell's home below it stays private.
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755))?;
        Ok(Cell {
            dev: None,
            disks: BTreeMap::new(),
            dir,
            port: free_port(),
            nodes,
            driver,
            program: program.to_path_buf(),
            range: None,
            options: Vec::new(),
            environment: Vec::new(),
        })
    }

    /// Replaces the binary for later starts and commands.
    pub fn set_program(&mut self, program: &Path) {
        self.program = program.to_path_buf();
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

    /// The tail of the log of `mainstay dev` and its agents.
    pub fn log_end(&self) -> String {
        log_end(&self.log("dev"))
    }

    /// The address of the public API.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), self.port)
    }

    /// The URL of the public API.
    pub fn url(&self) -> String {
        format!("https://{}", self.address())
    }

    /// A command that runs the cell's binary with these arguments and its home.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).arg("--home").arg(self.home());
        command
    }

    /// Starts `mainstay dev`, without waiting until it is ready.
    pub fn spawn(&mut self) -> io::Result<&mut Process> {
        let driver = match self.driver {
            Driver::Fake => "fake",
            Driver::Qemu => "qemu",
        };
        let mut command = self.command(&["dev"]);
        command.args(["--driver", driver, "--nodes", &self.nodes.to_string(), "--listen", &self.address().to_string()]);
        command.args(&self.options).envs(self.environment.iter().cloned());
        let dev = Process::spawn(command, &self.log("dev"))?;
        Ok(self.dev.insert(dev))
    }

    /// Starts `mainstay dev` and waits until it is ready.
    pub fn run(&mut self) {
        self.try_run().unwrap_or_else(|error| panic!("{error}"));
    }

    /// The same, but a failed start is returned as an error.
    pub fn try_run(&mut self) -> io::Result<()> {
        let line = self.spawn()?.try_ready()?;
        assert_eq!(line, format!("ready {}", self.url()), "the ready line");
        if self.is_real() && self.range.is_none() {
            self.range = Some(RangeLock::of_running(&self.admin()));
        }
        Ok(())
    }

    /// Waits until no other cell uses `range`. A home that was copied into this cell's directory may route its range as
    /// soon as it starts.
    pub fn lock_range(&mut self, range: &str) {
        self.range = Some(RangeLock::acquire(range));
    }

    /// Waits until all nodes of `mainstay dev` are connected.
    pub fn all_nodes_up(&self) {
        self.nodes_up(self.nodes);
    }

    /// Waits until `count` nodes are connected.
    pub fn nodes_up(&self, count: usize) {
        self.try_nodes_up(count).unwrap_or_else(|error| panic!("{error}"));
    }

    /// The same, but a timeout is returned as an error.
    pub fn try_nodes_up(&self, count: usize) -> io::Result<()> {
        poll("all nodes are up", NODES_UP_WITHIN, || {
            output::check_nodes_up(&self.try_operator(&["node", "list"])?, count)
        })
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

    /// Kills its daemons and runs `mainstay down`, which removes its guests and networks from this machine.
    pub fn take_down(&mut self) -> io::Result<()> {
        self.kill_daemons();
        let output = self.command(&["down"]).output()?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("guests of {} may still run: {reason}", self.home().display())))
    }

    fn kill_daemons(&mut self) {
        // `mainstay dev` is killed first, because it would restart its agents.
        self.kill();
        self.agent_pids().into_iter().for_each(|agent| signal(agent, Signal::KILL));
    }

    /// Whether `mainstay dev` was started, and has not been stopped or killed since.
    pub fn is_started(&self) -> bool {
        self.dev.is_some()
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
        home::agent_pid(&self.home(), node)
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
        output::read_json(&mut self.command(args))
    }

    /// Runs a tenant's command in the administrator's project, with JSON output.
    pub fn try_tenant(&self, args: &[&str]) -> Result<Value, String> {
        let mut command = Command::new(&self.program);
        command.env("OS_CLIENT_CONFIG_FILE", self.home().join("clouds.yaml")).env("OS_CLOUD", "mainstay");
        output::read_json(command.args(args))
    }

    /// Runs an operator command with text output. Returns whether it succeeded, and its stdout and stderr.
    pub fn operator_text(&self, args: &[&str]) -> (bool, String) {
        let answer = retry_connect(|| {
            let (succeeded, text) = output::read_text(&mut self.command(args));
            if succeeded { Ok(text) } else { Err(text) }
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
        let output = self.command(&["audit", "--json"]).output().map_err(|error| error.to_string())?;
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
        Client::anonymous(&self.url(), &home::authority(&self.home()))
    }

    /// An unauthenticated client with a short timeout.
    pub fn impatient(&self) -> Client {
        Client::with_timeout(&self.url(), &home::authority(&self.home()), SHORT_TIMEOUT)
    }

    /// The API endpoint, for sending raw bytes.
    pub fn raw_endpoint(&self) -> RawEndpoint {
        RawEndpoint::new(self.address(), &home::authority(&self.home()))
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
        Client::admin(&self.url(), &self.home())
    }

    /// Purges the recycle bin, and waits until its disks are erased.
    pub fn purge_bin(&self) {
        recycle_bin::purge(|args| self.try_operator(args));
    }

    /// Waits until no operation is in flight and no node has claims or unknown guests, so that nothing is left of any
    /// server. Retained disks are purged.
    pub fn settles_empty(&self, within: Duration) {
        self.try_settle_empty(within).unwrap_or_else(|error| panic!("{error}"));
    }

    /// The same, but a timeout is returned as an error.
    pub fn try_settle_empty(&self, within: Duration) -> io::Result<()> {
        poll("no operation, claim or guest is left", within, || {
            let retained = self.list_retained_guests();
            if !retained.is_empty() {
                self.try_operator(&recycle_bin::PURGE_ALL)?;
                return Err(format!("the disks of {retained:?} are retained"));
            }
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
            if idle && guests.is_empty() && self.list_retained_guests().is_empty() {
                Ok(())
            } else {
                Err(format!("operations {operations}\nnodes {nodes}\nguests {guests:?}"))
            }
        })
    }

    /// The guests that have any state on the machine, each with its status.
    pub fn guests(&self) -> BTreeMap<String, String> {
        if self.is_real() {
            let machine = Machine::of(&self.home());
            let running = machine.processes();
            let shown = |guest: &String| if running.contains_key(guest) { "running" } else { "stopped" };
            return machine.directories().into_iter().map(|guest| (guest.clone(), shown(&guest).to_owned())).collect();
        }
        self.read_fake_guests("guests")
    }

    fn list_retained_guests(&self) -> Vec<String> {
        Machine::of(&self.home()).retained().into_iter().chain(self.read_fake_guests("retained").into_keys()).collect()
    }

    fn read_fake_guests(&self, file: &str) -> BTreeMap<String, String> {
        let text = std::fs::read_to_string(self.path("agents/node-1/fake").join(file)).unwrap_or_default();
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
        self.driver == Driver::Qemu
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

    /// A path below the cell's home.
    pub fn path(&self, sub: &str) -> PathBuf {
        Path::join(&self.home(), sub)
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        self.kill_daemons();
        if self.is_real() {
            Machine::of(&self.home()).lose_power();
        }
    }
}
