//! Blocking calls for a small process that acts on a guest whose agent has ended.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::Value;

use crate::commands::{Command, Cont, QmpCapabilities, QueryStatus};
use crate::process::Process;
use crate::qmp::{self, Line};
use crate::{monitor, resume};

/// The interval at which a caller that waits for the monitor checks whether it still needs it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Resumes the paused guest with this directory and process, as [`Running::resume`](crate::Running::resume) does.
///
/// QEMU serves one monitor connection at a time. `is_wanted` is last called while this one is served, so no agent can
/// pause the guest between that call and the resume.
pub fn resume(dir: &Path, pid: u32, is_wanted: impl Fn() -> bool) -> io::Result<()> {
    let (_dir, socket) = monitor::shortened(&dir.join("monitor"))?;
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(RECHECK_INTERVAL))?;
    let mut monitor = BufReader::new(stream);
    loop {
        let is_served = match monitor.fill_buf() {
            Ok(_) => true,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => false,
            Err(error) => return Err(error),
        };
        if !is_wanted() {
            return Ok(());
        }
        if is_served {
            break;
        }
    }
    monitor.get_ref().set_read_timeout(None)?;
    execute(&mut monitor, 1, &QmpCapabilities)?;
    if execute(&mut monitor, 2, &QueryStatus)?["running"] == true {
        return Ok(());
    }
    let known = resume::eventfds(pid);
    execute(&mut monitor, 3, &Cont)?;
    resume::signal_new(&Process::open(pid)?, &known?.into_keys().collect())
}

fn execute(monitor: &mut BufReader<UnixStream>, id: u64, command: &impl Command) -> io::Result<Value> {
    monitor.get_mut().write_all(&qmp::command(id, command))?;
    loop {
        let mut line = Vec::new();
        if monitor.read_until(b'\n', &mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match qmp::parse(line.trim_ascii_end()) {
            Ok(Line::Return(answered, value)) if answered == id => return Ok(value),
            Ok(Line::Error(answered, reason)) if answered == id => return Err(io::Error::other(reason)),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Reads from a socket, and waits for data even if the socket is non-blocking. Returns 0 at its end, and fails
/// if it is silent for `timeout`.
pub fn read_blocking(socket: impl AsFd, into: &mut [u8], timeout: Duration) -> io::Result<usize> {
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    loop {
        let ready = poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&timeout));
        if ready == Ok(0) {
            return Err(ErrorKind::TimedOut.into());
        }
        match ready.and_then(|_| rustix::io::read(&socket, &mut *into)) {
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
            read => return Ok(read?),
        }
    }
}
