//! A guest's process: how it is found, watched and ended.
//!
//! There is no pid file. A process belongs to a guest if its command line carries the guest's marker ([`marker`])
//! and its user is the guest's own or the agent's. From then on it is held by a pidfd, so a process id that the kernel uses
//! again is never mistaken for it. While any process of a guest runs, the guest's lock is held: an agent that gets the lock
//! knows that there is none, not even one that is just being started.

use std::fs::File;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, Run};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, WaitId, WaitIdOptions};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use world::World;

use crate::error::{Result, io_error};
use crate::failed;

/// How long it may take to identify a process that holds a guest's lock: it may be between two of its first execs.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The value of `-name`: unique to this run of this guest.
pub fn marker(guest: GuestId, run: Run) -> String {
    format!("guest={guest}-run-{}", run.0)
}

/// Parses guest and run from one of our `-name` values.
pub fn parse_marker(name: &str) -> Option<(GuestId, Run)> {
    let (guest, run) = name.strip_prefix("guest=")?.split_once("-run-")?;
    Some((guest.parse().ok()?, Run(run.parse().ok()?)))
}

/// A process, referenced by pidfd.
#[derive(Clone, Debug)]
pub struct Process {
    pidfd: Arc<OwnedFd>,
    /// It names this process only until the process has ended.
    pub(crate) pid: u32,
}

/// How a process ended, as far as can be known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// With this exit code.
    Code(i32),
    /// By this signal.
    Signal(i32),
    /// Its exit status is unknown, because it was not a child of this agent.
    Unknown,
}

impl Process {
    /// The process that has this id now.
    pub fn open(pid: u32) -> std::io::Result<Process> {
        let id = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(std::io::ErrorKind::InvalidInput)?;
        Ok(Process { pidfd: Arc::new(rustix::process::pidfd_open(id, PidfdFlags::empty())?), pid })
    }

    /// Its id, which the kernel may reuse after it has ended.
    pub fn id(&self) -> u32 {
        self.pid
    }

    /// A copy of one of its descriptors; `None` if that is closed. Needs the permission to trace it.
    pub fn duplicate(&self, number: RawFd) -> std::io::Result<Option<OwnedFd>> {
        match rustix::process::pidfd_getfd(self.pidfd.as_fd(), number, PidfdGetfdFlags::empty()) {
            Err(rustix::io::Errno::BADF) => Ok(None),
            copy => Ok(Some(copy?)),
        }
    }

    /// Shuts down the process's TCP connections to these peers, and returns their number. Needs the permission to trace it.
    pub(crate) fn disconnect(&self, peers: &[SocketAddr]) -> std::io::Result<usize> {
        let mut closed = 0;
        for entry in std::fs::read_dir(format!("/proc/{}/fd", self.pid))?.flatten() {
            let is_socket =
                std::fs::read_link(entry.path()).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"));
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
            let Some(number) = number.filter(|_| is_socket) else { continue };
            let Some(socket) = self.duplicate(number)?.map(TcpStream::from) else { continue };
            if socket.peer_addr().is_ok_and(|peer| peers.contains(&peer)) {
                closed += usize::from(socket.shutdown(Shutdown::Both).is_ok());
            }
        }
        Ok(closed)
    }

    /// Sends SIGKILL, unless it has ended.
    pub fn kill(&self) -> std::io::Result<()> {
        self.signal(Signal::KILL)
    }

    /// Sends a signal, unless it has ended.
    pub fn signal(&self, signal: Signal) -> std::io::Result<()> {
        match rustix::process::pidfd_send_signal(self.pidfd.as_fd(), signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether it has ended, or does within this many seconds. Blocks.
    pub fn ends_within(&self, seconds: u16) -> bool {
        let timeout = Timespec { tv_sec: seconds.into(), tv_nsec: 0 };
        let mut watched = [PollFd::new(&self.pidfd, PollFlags::IN)];
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut watched, Some(&timeout))).is_ok_and(|ready| ready > 0)
    }

    /// Sends SIGKILL to its whole process group, if it leads one. The caller must have just seen it running.
    pub fn kill_group(&self) -> std::io::Result<()> {
        let group = i32::try_from(self.pid).ok().and_then(Pid::from_raw).ok_or(std::io::ErrorKind::InvalidInput)?;
        match rustix::process::kill_process_group(group, Signal::KILL) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => self.kill(),
            Err(error) => Err(error.into()),
        }
    }

    #[expect(
        deprecated,
        reason = "the safe constructor; its unchecked requirement holds: the `AsyncFd` owns the descriptor"
    )]
    /// Waits until the process has ended. It stays a zombie until [`Process::reap`] or its parent reaps it.
    pub async fn ended(&self) -> std::io::Result<()> {
        let watched = AsyncFd::with_interest(Arc::clone(&self.pidfd), Interest::READABLE)?;
        let _ready = watched.readable().await?;
        Ok(())
    }

    /// Reaps an exited child and returns its status.
    pub fn reap(&self) -> Exit {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        match rustix::process::waitid(WaitId::PidFd(self.pidfd.as_fd()), options) {
            Ok(Some(status)) => match (status.exit_status(), status.terminating_signal()) {
                (Some(code), _) => Exit::Code(code),
                (None, Some(signal)) => Exit::Signal(signal),
                (None, None) => Exit::Unknown,
            },
            Ok(None) | Err(_) => Exit::Unknown,
        }
    }
}

/// A process that carries one of our markers, with its pid and uid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkedProcess {
    /// The guest in its marker.
    pub guest: GuestId,
    /// The run in its marker.
    pub run: Run,
    /// Its id.
    pub pid: u32,
    /// Its user.
    pub uid: u32,
}

/// All marked processes of the host.
pub fn scan() -> std::io::Result<Vec<MarkedProcess>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        found.extend(marked(pid));
    }
    Ok(found)
}

fn marked(pid: u32) -> Option<MarkedProcess> {
    let uid = std::fs::metadata(format!("/proc/{pid}")).ok()?.uid();
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
    let name = words.windows(2).find(|pair| pair[0] == b"-name").map(|pair| pair[1])?;
    let (guest, run) = parse_marker(std::str::from_utf8(name).ok()?)?;
    Some(MarkedProcess { guest, run, pid, uid })
}

/// The process of `guest` that holds `lock`; `None` if the lock is free. `uid` is the guest's user. `seen` is searched
/// first.
pub async fn find_lock_holder(
    world: &World,
    seen: &[MarkedProcess],
    (guest, uid): (GuestId, u32),
    lock_file: &Path,
) -> Result<Option<(Process, Run)>> {
    let deadline = world.now() + IDENTIFY_TIMEOUT;
    loop {
        if let Some(free) = lock(lock_file).map_err(scan_error)? {
            drop(free);
            return Ok(None);
        }
        if let Some(found) = find(seen, (guest, uid), lock_file).map_err(scan_error)? {
            return Ok(Some(found));
        }
        if world.now() >= deadline {
            return Err(failed!("a process holds the guest's lock, but is not recognized as the guest's QEMU"));
        }
        world.sleep(POLL_INTERVAL).await;
    }
}

/// The error of a failed search for processes.
pub fn scan_error(error: std::io::Error) -> DriverError {
    io_error("cannot look for the guest's process", &error)
}

fn find(seen: &[MarkedProcess], (guest, uid): (GuestId, u32), lock: &Path) -> std::io::Result<Option<(Process, Run)>> {
    let among = |all: &[MarkedProcess]| {
        let own: Vec<MarkedProcess> =
            all.iter().filter(|one| one.guest == guest && !lacks(one.pid, lock)).copied().collect();
        find_in(&own, guest, uid)
    };
    among(seen)?.map_or_else(|| among(&scan()?), |found| Ok(Some(found)))
}

/// Whether a process is known not to have `lock` open. A guest that migrates between two nodes on one host has two
/// processes there.
fn lacks(pid: u32, lock: &Path) -> bool {
    let (Ok(lock), Ok(open)) = (std::fs::metadata(lock), std::fs::read_dir(format!("/proc/{pid}/fd"))) else {
        return false;
    };
    open.filter_map(Result::ok).all(|entry| match std::fs::metadata(entry.path()) {
        Ok(file) => (file.dev(), file.ino()) != (lock.dev(), lock.ino()),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    })
}

/// The process of `guest` among `all`, pinned by a pidfd. It runs as `uid` or as the agent's user.
pub fn find_in(all: &[MarkedProcess], guest: GuestId, uid: u32) -> std::io::Result<Option<(Process, Run)>> {
    let agent = rustix::process::geteuid().as_raw();
    for candidate in all.iter().filter(|one| one.guest == guest && (one.uid == uid || one.uid == agent)) {
        let Ok(process) = Process::open(candidate.pid) else { continue };
        // The pid may have been reused between reading and opening; with the pidfd open, this check is reliable.
        if marked(candidate.pid).is_some_and(|now| (now.guest, now.run) == (guest, candidate.run)) {
            return Ok(Some((process, candidate.run)));
        }
    }
    Ok(None)
}

/// Sends SIGKILL to the processes of the program `name` that have `lock` open.
pub fn kill_lock_holder(name: &str, lock: &Path) -> std::io::Result<()> {
    let lock = std::fs::metadata(lock)?;
    let is_holder = |pid: u32| {
        let is_lock = |entry: std::fs::DirEntry| {
            std::fs::metadata(entry.path()).is_ok_and(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino()))
        };
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|own| own.trim_end() == name)
            && std::fs::read_dir(format!("/proc/{pid}/fd")).is_ok_and(|open| open.flatten().any(is_lock))
    };
    for pid in crate::files::ids_in::<u32>(Path::new("/proc"))?.into_iter().filter(|pid| is_holder(*pid)) {
        // The pid may have been reused; with the pidfd open, the check is reliable.
        if let Some(process) = Process::open(pid).ok().filter(|_| is_holder(pid)) {
            process.kill()?;
        }
    }
    Ok(())
}

/// The guest's lock, if no process of it lives.
pub fn lock(path: &Path) -> std::io::Result<Option<File>> {
    let file = File::options().create(true).truncate(false).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(std::fs::TryLockError::WouldBlock) => Ok(None),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Whether the program file of a process has been replaced or removed since its start, as by a package upgrade.
pub fn has_replaced_program(pid: u32) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|path| path.to_string_lossy().ends_with(" (deleted)"))
}
