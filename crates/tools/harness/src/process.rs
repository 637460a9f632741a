//! Child processes started by a test.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::{binary, poll, until};

/// A debug build on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
const ENDS_WITHIN: Duration = Duration::from_secs(30);
const LOG_END_LINES: usize = 25;

/// Selects the bus of a process.
pub(crate) const BUS_VARIABLE: &str = "MAINSTAY_BUS";
/// Nothing may depend on the bus: by default, cells are tested with one that drops every event.
pub(crate) const DROPPING_BUS: &str = "drop";

/// A running program; killed on drop, unless it is [left running](Process::leave).
pub struct Process {
    command: Command,
    child: Child,
    log: PathBuf,
    was_killed: bool,
    /// Whether it outlives this process.
    left: bool,
}

impl Process {
    /// Starts the binary, appending its standard error to the file `log`.
    pub fn start(arguments: &[String], log: &Path) -> Process {
        Process::start_within(arguments, log, &[])
    }

    /// The same with these variables in its environment.
    pub fn start_within(arguments: &[String], log: &Path, environment: &[(String, OsString)]) -> Process {
        Process::start_without_bus(Command::new(binary::path()), arguments, log, environment)
    }

    /// Starts another program on this machine.
    pub fn start_other(program: impl AsRef<OsStr>, arguments: &[String], log: &Path) -> Process {
        Process::start_without_bus(Command::new(program), arguments, log, &[])
    }

    /// Starts the program in this network namespace.
    pub fn start_in(namespace: &str, arguments: &[String], log: &Path) -> Process {
        Process::start_other_in(namespace, binary::path(), arguments, log)
    }

    /// Starts another program in this network namespace, with the last part of the namespace's name as its hostname.
    pub fn start_other_in(namespace: &str, program: &Path, arguments: &[String], log: &Path) -> Process {
        let enter = ["ip", "netns", "exec", namespace].map(str::to_owned);
        Process::start_behind(&enter, namespace, program, arguments, log)
    }

    /// The same with the command prefix `enter`, which enters the namespace.
    pub fn start_behind(
        enter: &[String],
        namespace: &str,
        program: &Path,
        arguments: &[String],
        log: &Path,
    ) -> Process {
        let host = namespace.rsplit_once('-').map_or(namespace, |(_, host)| host);
        // Each command execs the next, so the PID is the program's. It gets its own session so that it can outlive its
        // parent.
        let mut command = Command::new("setsid");
        command.args(enter).args(["unshare", "--uts"]);
        command.args(["sh", "-c", "hostname \"$0\" && exec \"$@\"", host]).arg(program);
        Process::start_without_bus(command, arguments, log, &[])
    }

    fn start_without_bus(
        mut command: Command,
        arguments: &[String],
        log: &Path,
        environment: &[(String, OsString)],
    ) -> Process {
        command.args(arguments).env(BUS_VARIABLE, DROPPING_BUS).envs(environment.iter().cloned());
        Process::spawn(command, log).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Starts `command` as it is. Its standard error is appended to `log`, and its standard output replaces a file beside it.
    pub fn spawn(mut command: Command, log: &Path) -> io::Result<Process> {
        let child = spawn_child(&mut command, log)?;
        Ok(Process { command, child, log: log.to_path_buf(), was_killed: false, left: false })
    }

    /// Kills it if it runs, and starts the same command again.
    pub fn restart(&mut self) {
        self.kill();
        self.child = spawn_child(&mut self.command, &self.log).unwrap_or_else(|error| panic!("{error}"));
        self.was_killed = false;
    }

    /// Waits for the `ready` line and returns it.
    pub fn ready(&mut self) -> String {
        self.try_ready().unwrap_or_else(|error| panic!("{error}"))
    }

    /// The same, but an exit or a timeout is returned as an error.
    pub fn try_ready(&mut self) -> io::Result<String> {
        poll("the line `ready`", READY_WITHIN, || self.check_ready().transpose().ok_or_else(|| self.log_end()))?
    }

    /// Returns the `ready` line if it was printed, without waiting. Fails if the process has exited without it.
    pub fn check_ready(&mut self) -> io::Result<Option<String>> {
        // The status is read first, so that a line printed just before the exit is not missed.
        match (self.status(), self.ready_line()) {
            (Some(status), None) => {
                Err(io::Error::other(format!("the process exited before it was ready ({status}):\n{}", self.log_end())))
            }
            (_, line) => Ok(line),
        }
    }

    /// Whether it has printed `ready`.
    pub fn is_ready(&self) -> bool {
        self.ready_line().is_some()
    }

    fn ready_line(&self) -> Option<String> {
        let out = std::fs::read_to_string(self.log.with_extension("out")).unwrap_or_default();
        out.lines().find(|line| line.starts_with("ready")).filter(|_| out.ends_with('\n')).map(str::to_owned)
    }

    /// Lets it outlive this process.
    pub fn leave(mut self) {
        self.left = true;
    }

    /// Whether it has exited, by itself or on a signal.
    pub fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Its exit status, if it has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The tail of its log.
    pub fn log_end(&self) -> String {
        log_end(&self.log)
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        if !self.has_ended() {
            // While the PID is still its own.
            crate::clocks::remove_shared_memory(self.id());
        }
        // It may have exited already.
        let _gone = self.child.kill();
        let _status = self.child.wait();
        self.was_killed = true;
    }

    /// Whether [`Process::kill`] was called since its last start.
    pub fn was_killed(&self) -> bool {
        self.was_killed
    }

    /// Pauses it with SIGSTOP. Its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes it after a pause.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, which: Signal) {
        // The PID of a killed process may have been reused.
        if !self.was_killed {
            signal(self.id(), which);
        }
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Panics
    /// If it does not exit, or not with success.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.exits_cleanly();
    }

    /// Waits for the exit of a process that has received SIGTERM.
    ///
    /// # Panics
    /// If it does not exit, or not with success.
    pub fn exits_cleanly(&mut self) {
        let status = until("the exit after SIGTERM", ENDS_WITHIN, || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        });
        assert!(status.success(), "the process exited with {status} after SIGTERM:\n{}", self.log_end());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.left {
            return;
        }
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- tail of {}:\n{}", self.log.display(), self.log_end());
        }
    }
}

fn spawn_child(command: &mut Command, log: &Path) -> io::Result<Child> {
    let stderr = File::options().create(true).append(true).open(log)?;
    // Truncated, so that the `ready` line of an earlier start does not count.
    let stdout = File::create(log.with_extension("out"))?;
    let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
    child.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot start {}: {error}", command.get_program().display()))
    })
}

/// Sends a signal to one of the test's own processes. A process that has already exited is ignored.
pub fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _gone = kill_process(pid, signal);
    }
}

/// Whether a process has exited. A zombie counts as exited.
pub fn has_ended(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name in parentheses may contain any character; the state follows it.
    stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with('Z'))
}

/// Bytes that a process caused to be written to storage.
pub fn written_bytes(pid: u32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|bytes| bytes.parse().ok()).unwrap_or_else(|| panic!("process {pid} is gone"))
}

/// CPU time that a process has used.
pub fn cpu_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let after_name = stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default();
    // The state comes first; user and system time are the twelfth and thirteenth.
    let ticks: u64 = after_name.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// The proportional set size (PSS) of a process.
pub fn resident_bytes(pid: u32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kib| kib.trim().parse::<u64>().ok());
    kib.unwrap_or_else(|| panic!("process {pid} is gone")) * 1024
}

/// The tail of a log file.
pub fn log_end(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_END_LINES)..].join("\n")
}
