//! The QEMU guest agent, used to set passwords.
//!
//! Its channel is connected only during a request, so a guest cannot send unsolicited data to its node.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use driver::GuestId;
use qemu::commands::{ChardevBackend, ChardevChange, GuestSetUserPassword};
use qemu::{CommandError, Result, qmp, qmp_error, refused};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::console::pass_socket;
use crate::guest::guests::Guests;

/// QEMU's name for the channel.
const CHANNEL: &str = "agent";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of bytes read from the untrusted guest.
const ANSWER_BYTES_MAX: u64 = 16 << 10;
const REASON_CHARS_MAX: usize = 200;

impl Guests {
    pub(crate) async fn set_password(self: &Arc<Self>, guest: GuestId, user: &str, password: &str) -> Result<()> {
        let running = self.find_running(guest).await?.ok_or_else(|| refused!("the guest does not run"))?;
        let _lock = running.plugging.lock().await;
        let socket = pass_socket(&running, CHANNEL).await?;
        running.execute(ChardevChange::to_socket(CHANNEL, CHANNEL)).await.map_err(|error| match error {
            CommandError::Refused(_) => {
                refused!("the server has no channel to a guest agent: its image needs hw_qemu_guest_agent=yes")
            }
            CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_) => {
                qmp_error("cannot reach the guest agent", error)
            }
        })?;
        let id = u64::from(u32::from_le_bytes(self.world.random()) >> 1);
        let password = base64::engine::general_purpose::STANDARD.encode(password);
        let request = qmp::command(id, &GuestSetUserPassword { username: user, password: &password, crypted: false });
        let answer = self.world.timeout(ANSWER_TIMEOUT, call(socket, id, &request)).await;
        let _it_may_have_ended = running.execute(ChardevChange { id: CHANNEL, backend: ChardevBackend::Null {} }).await;
        let silent = || refused!("no guest agent answers: install and start qemu-guest-agent in the server");
        match answer.ok().flatten().ok_or_else(silent)?["error"]["desc"].as_str() {
            Some(why) => {
                let why: String = why.chars().take(REASON_CHARS_MAX).collect();
                Err(refused!("the guest agent could not set the password: {why}"))
            }
            None => Ok(()),
        }
    }
}

/// Sends a request and returns the response with its id; responses to earlier requests are skipped.
async fn call(mut socket: UnixStream, id: u64, request: &[u8]) -> Option<Value> {
    socket.write_all(request).await.ok()?;
    let mut lines = BufReader::new(socket.take(ANSWER_BYTES_MAX)).split(b'\n');
    loop {
        let answer: Value = serde_json::from_slice(&lines.next_segment().await.ok()??).unwrap_or_default();
        if answer["id"] == id {
            return Some(answer);
        }
    }
}
