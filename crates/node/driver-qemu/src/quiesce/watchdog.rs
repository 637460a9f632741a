//! A child process that releases a quiesced guest if the agent does not.
//!
//! Its standard input is a socket to the agent, and its standard output the channel to the guest agent, if there is one.
//! It acts when that socket ends or stays silent. After a release the agent kills it.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use qemu::commands::GuestFsfreezeThaw;
use qemu::{qmp, unmanaged};

use super::record::{Record, StoredId};
use crate::agent_channel::ANSWER_BYTES_MAX;

/// Longer than a freeze, and than a quiesce, of a working agent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long it waits for the response to its thaw. The next agent repeats a thaw that is not recorded.
const THAW_TIMEOUT: Duration = Duration::from_secs(600);
/// The id of its thaw. Those of the agent's requests are smaller.
const THAW_ID: u64 = 4_294_967_295;

/// A command that calls [`run_quiesce_watchdog`] with its two further arguments.
#[derive(Clone, Debug)]
pub struct WatchdogCommand {
    /// The program.
    pub program: PathBuf,
    /// Its first arguments.
    pub args: Vec<String>,
}

/// A running watchdog. Dropping it makes it act.
pub(super) struct Watchdog {
    child: tokio::process::Child,
    socket: UnixStream,
}

impl WatchdogCommand {
    pub(super) fn spawn(&self, dir: &Path, id: StoredId, channel: Option<OwnedFd>) -> io::Result<Watchdog> {
        let (socket, its) = UnixStream::pair()?;
        let mut command = tokio::process::Command::new(&self.program);
        command.args(&self.args).arg(dir).arg(hex::encode(id)).env_clear();
        command.stdin(OwnedFd::from(its)).stdout(channel.map_or_else(Stdio::null, Stdio::from)).stderr(Stdio::null());
        // A signal to the agent's process group must not reach it.
        Ok(Watchdog { child: command.process_group(0).spawn()?, socket })
    }
}

impl Watchdog {
    pub(super) fn restart_timer(&mut self) {
        let _it_may_have_acted = self.socket.write_all(b".");
    }

    pub(super) async fn dismiss(mut self) {
        let _it_may_have_ended = self.child.kill().await;
    }
}

/// The main function of a watchdog, for the quiesce `id` of the guest with this directory.
///
/// # Errors
/// If the guest could not be released. It may have ended.
pub fn run_quiesce_watchdog(dir: &Path, id: &str) -> io::Result<()> {
    let mut stored = StoredId::default();
    hex::decode_to_slice(id, &mut stored).map_err(io::Error::other)?;
    let agent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    watch(dir, stored, agent, io::stdout().as_fd().try_clone_to_owned()?)
}

pub(super) fn watch(dir: &Path, id: StoredId, mut agent: UnixStream, channel: OwnedFd) -> io::Result<()> {
    agent.set_read_timeout(Some(SILENCE_MAX))?;
    let is_interrupted = |error: io::Error| error.kind() == io::ErrorKind::Interrupted;
    while agent.read(&mut [0]).map_or_else(is_interrupted, |bytes| bytes > 0) {}
    // A paused guest reads the thaw when it runs again. The next agent closes this channel before it freezes the guest.
    let thaw = rustix::io::write(&channel, &qmp::command(THAW_ID, &GuestFsfreezeThaw));
    let is_paused = || Record::read(dir).paused_by == Some(id);
    let resumed = if is_paused() { unmanaged::resume(dir, Record::read(dir).pid, is_paused) } else { Ok(()) };
    if thaw.is_ok() {
        wait_for_thaw(&channel, THAW_TIMEOUT)?;
    }
    resumed
}

/// Keeps the channel open until the guest agent has answered: otherwise it could block on an earlier response.
#[expect(clippy::disallowed_methods, reason = "the watchdog is a process of its own, without a `World`")]
fn wait_for_thaw(channel: &OwnedFd, timeout: Duration) -> io::Result<()> {
    let started = Instant::now();
    let (id, mut received, mut chunk) = (THAW_ID.to_string(), Vec::new(), [0; 1024]);
    while (received.len() as u64) < ANSWER_BYTES_MAX && !received.windows(id.len()).any(|it| it == id.as_bytes()) {
        match unmanaged::read_blocking(channel, &mut chunk, timeout.saturating_sub(started.elapsed()))? {
            0 => break,
            bytes => received.extend_from_slice(&chunk[..bytes]),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_thaw_times_out() {
        let (channel, mut guest_agent) = UnixStream::pair().unwrap();
        guest_agent.write_all(b"{\"return\": 1, \"id\": 7}\n").unwrap();
        let error = wait_for_thaw(&channel.into(), Duration::from_millis(10)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
