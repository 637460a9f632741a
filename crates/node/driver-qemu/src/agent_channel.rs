//! The channel to a guest's QEMU guest agent.
//!
//! It is connected only while the node needs it, so a guest cannot send unsolicited data. The guest is untrusted: it may
//! answer late, never, or with anything. An agent executes requests in order, and blocks on a response while the channel
//! is disconnected.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use qemu::commands::{ChardevBackend, ChardevChange, Command, Getfd};
use qemu::{CommandError, Context, Result, Running, io_error, qmp, qmp_error, refused};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use world::World;

/// QEMU's name for the channel.
const CHANNEL: &str = "agent";
/// The maximum number of bytes read for one response.
pub(crate) const ANSWER_BYTES_MAX: u64 = 16 << 10;
const REASON_CHARS_MAX: usize = 200;

/// A guest agent's response: the returned value, or its reason for failing.
pub(crate) type Answer = std::result::Result<Value, String>;

pub(crate) struct AgentChannel {
    world: World,
    socket: BufReader<UnixStream>,
}

impl AgentChannel {
    /// Connects the channel, which closes any earlier connection. QEMU refuses that while the guest is paused.
    pub(crate) async fn connect(running: &Running) -> Result<AgentChannel> {
        let socket = pass_socket(running, CHANNEL).await?;
        running.execute(ChardevChange::to_socket(CHANNEL, CHANNEL)).await.map_err(|error| match error {
            CommandError::Refused(_) => {
                refused!(
                    NoGuestAgentChannel,
                    "the server has no channel to a guest agent: its image needs hw_qemu_guest_agent=yes"
                )
            }
            CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_) => {
                qmp_error("cannot reach the guest agent", error)
            }
        })?;
        Ok(AgentChannel::over(&running.world, socket))
    }

    pub(crate) fn over(world: &World, socket: UnixStream) -> AgentChannel {
        AgentChannel { world: world.clone(), socket: BufReader::new(socket) }
    }

    pub(crate) async fn disconnect(self, running: &Running) {
        let _it_may_have_ended = running.execute(ChardevChange { id: CHANNEL, backend: ChardevBackend::Null {} }).await;
    }

    /// A second descriptor of the connection.
    pub(crate) fn duplicate(&self) -> std::io::Result<OwnedFd> {
        self.socket.get_ref().as_fd().try_clone_to_owned()
    }

    /// Sends a request and returns its response; responses to earlier requests are skipped. `None`: there was none
    /// in time, and the guest may still execute the request.
    pub(crate) async fn call<C: Command + Send>(&mut self, command: C, timeout: Duration) -> Option<Answer> {
        let id = u64::from(u32::from_le_bytes(self.world.random()) >> 1);
        let (request, socket) = (qmp::command(id, &command), &mut self.socket);
        let exchange = async move {
            socket.write_all(&request).await.ok()?;
            let mut lines = socket.take(ANSWER_BYTES_MAX).split(b'\n');
            loop {
                let answer: Value = serde_json::from_slice(&lines.next_segment().await.ok()??).unwrap_or_default();
                if answer["id"] == id {
                    return Some(answer);
                }
            }
        };
        let answer = self.world.timeout(timeout, exchange).await.ok()??;
        Some(match answer["error"]["desc"].as_str() {
            Some(why) => Err(why.chars().take(REASON_CHARS_MAX).collect()),
            None => Ok(answer["return"].clone()),
        })
    }
}

/// Passes QEMU one end of a new socket pair under this name, and returns the other.
pub(crate) async fn pass_socket(running: &Running, fdname: &str) -> Result<UnixStream> {
    let cannot = |error: std::io::Error| io_error("cannot connect to the guest", &error);
    let (own, its) = std::os::unix::net::UnixStream::pair().map_err(cannot)?;
    own.set_nonblocking(true).map_err(cannot)?;
    running.pass(Getfd { fdname }, its).await.context("cannot connect to the guest")?;
    UnixStream::from_std(own).map_err(cannot)
}

#[cfg(test)]
mod tests {
    use qemu::commands::{GuestFsfreezeFreeze, GuestFsfreezeThaw, GuestPing};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn late_and_endless_responses_are_not_answers() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let (own, guest) = UnixStream::pair().unwrap();
        let (mut channel, mut guest) = (AgentChannel::over(&world, own), BufReader::new(guest));
        let long = Duration::from_secs(600);
        assert_eq!(channel.call(GuestFsfreezeFreeze, Duration::from_millis(1)).await, None);
        let answer_both = async {
            for (name, count) in [("guest-fsfreeze-freeze", 2), ("guest-fsfreeze-thaw", 3)] {
                let mut line = String::new();
                guest.read_line(&mut line).await.unwrap();
                let request: Value = serde_json::from_str(&line).unwrap();
                assert_eq!(request["execute"], name);
                let answer = format!("[noise\n{}\n", json!({ "return": count, "id": request["id"] }));
                guest.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        assert_eq!(tokio::join!(channel.call(GuestFsfreezeThaw, long), answer_both).0, Some(Ok(json!(3))));
        guest.write_all(&vec![b'x'; 32 << 10]).await.unwrap();
        assert_eq!(channel.call(GuestPing, long).await, None);
    }
}
