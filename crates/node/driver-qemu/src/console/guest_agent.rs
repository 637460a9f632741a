//! Sets passwords through the QEMU guest agent.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use driver::GuestId;
use qemu::commands::GuestSetUserPassword;
use qemu::{Result, refused};

use crate::agent_channel::AgentChannel;
use crate::guest::guests::Guests;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

impl Guests {
    pub(crate) async fn set_password(self: &Arc<Self>, guest: GuestId, user: &str, password: &str) -> Result<()> {
        let running =
            self.find_running(guest).await?.ok_or_else(|| refused!(ServerNotRunning, "the guest does not run"))?;
        let _unquiesced = self.quiesces.exclude(guest, &running).await?;
        let _lock = running.plugging.lock().await;
        let mut channel = AgentChannel::connect(&running).await?;
        let password = base64::engine::general_purpose::STANDARD.encode(password);
        let request = GuestSetUserPassword { username: user, password: &password, crypted: false };
        let answer = channel.call(request, ANSWER_TIMEOUT).await;
        channel.disconnect(&running).await;
        let silent = || {
            refused!(GuestAgentUnresponsive, "no guest agent answers: install and start qemu-guest-agent in the server")
        };
        answer
            .ok_or_else(silent)?
            .map(drop)
            .map_err(|why| refused!(PasswordRejected, "the guest agent could not set the password: {why}"))
    }
}
