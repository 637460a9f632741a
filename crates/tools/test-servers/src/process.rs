//! A process of a third-party program, and ports for it.

use std::fs::File;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::SystemTime;

use rustix::process::{Pid, Signal, kill_process};

/// Below the kernel's ephemeral port range.
const PORTS: Range<u16> = 10_000..30_000;

/// A process that can be started again; killed when it is dropped.
pub struct Process {
    program: &'static str,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Starts `program`, with its output in the file `log`.
    ///
    /// # Panics
    /// If it cannot be started: it is a Debian package that is not installed.
    pub fn start(program: &'static str, arguments: Vec<String>, log: &Path) -> Process {
        let mut process = Process { program, arguments, log: log.to_path_buf(), child: None };
        process.restart();
        process
    }

    /// Restarts it with the same arguments.
    ///
    /// # Panics
    /// As [`Process::start`].
    pub fn restart(&mut self) {
        self.kill();
        let log = || File::options().create(true).append(true).open(&self.log);
        let (Ok(out), Ok(errors)) = (log(), log()) else { panic!("{} cannot be written", self.log.display()) };
        let mut command = Command::new(self.program);
        command.args(&self.arguments).stdin(Stdio::null()).stdout(out).stderr(errors);
        match command.spawn() {
            Ok(child) => self.child = Some(child),
            Err(error) => panic!("{} cannot be started ({error}); `cargo xtask test` installs it", self.program),
        }
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may already have exited.
            let _gone = child.kill();
            let _status = child.wait();
        }
    }

    /// Pauses it with `SIGSTOP`. Its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes it.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let id = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        if let Some(pid) = id.and_then(Pid::from_raw) {
            // It may already have exited.
            let _gone = kill_process(pid, signal);
        }
    }

    /// Its process id, while it runs.
    pub fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Whether it has ended.
    pub fn has_ended(&mut self) -> bool {
        self.child.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// The tail of its log.
    pub fn log_end(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(25)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- the tail of {}:\n{}", self.log.display(), self.log_end());
        }
    }
}

/// A free port of `host`. It stays reserved while this process lives, so a restarted server can reuse it.
///
/// # Panics
/// If there is none.
pub fn free_port(host: IpAddr) -> u16 {
    static NEXT: OnceLock<AtomicU32> = OnceLock::new();
    // Each process starts at a different port, and counts up from there.
    let next = NEXT.get_or_init(|| {
        let nanos = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.subsec_nanos());
        AtomicU32::new(std::process::id() * 79 + nanos / 1000)
    });
    let port = PORTS
        .map(|_| PORTS.start + (next.fetch_add(1, Ordering::Relaxed) % PORTS.len() as u32) as u16)
        .find(|port| reserve(host, *port) && TcpListener::bind(SocketAddr::new(host, *port)).is_ok());
    port.unwrap_or_else(|| panic!("no port of {host} is free"))
}

/// Reserves the port by binding an abstract socket name, which is exclusive and is released when the process exits.
fn reserve(host: IpAddr, port: u16) -> bool {
    static RESERVED: Mutex<Vec<UnixListener>> = Mutex::new(Vec::new());
    let name = unix::SocketAddr::from_abstract_name(format!("mainstay/{host}/{port}"));
    let Ok(taken) = name.and_then(|name| UnixListener::bind_addr(&name)) else { return false };
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner).push(taken);
    true
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn port_is_never_assigned_twice() {
        let host = Ipv4Addr::LOCALHOST.into();
        let port = free_port(host);
        assert!(!reserve(host, port));
        assert_ne!(free_port(host), port);
    }
}
