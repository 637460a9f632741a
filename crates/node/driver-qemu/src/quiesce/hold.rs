//! One quiesce of a running guest, from its freeze until the guest has confirmed its thaw.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use driver::{Failure, Freeze, GuestId, Quiesce, failure};
use qemu::commands::{GuestFsfreezeFreeze, GuestFsfreezeThaw, GuestPing, QueryStatus};
use qemu::{Result, Running};
use tokio::sync::{OwnedMutexGuard, watch};

use super::record::{Record, StoredId, stored};
use super::watchdog::{Watchdog, WatchdogCommand};
use crate::agent_channel::{AgentChannel, Answer};

/// A guest agent that does not answer this soon counts as absent, and gets no freeze that it might execute later.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// A freeze runs the guest's hooks and flushes its caches.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a release waits for the thaw. After that it is repeated in the background.
const THAW_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which an unconfirmed thaw is repeated.
const THAW_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The beginning of a refusal because of [`Freeze::Required`].
pub(super) const NOT_FROZEN: &str = "the server's image has os_require_quiesce, and its file systems were not frozen";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Starting,
    Holding,
    /// It could not begin, and the guest is released.
    Refused(Failure),
    Ended {
        has_held: bool,
    },
}

/// Why a quiesce is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The disks are copied.
    Released,
    /// Another action needs the guest.
    Interrupted,
}

/// A running guest, with the means to release it.
pub(super) struct Target {
    pub(super) guest: GuestId,
    pub(super) dir: PathBuf,
    pub(super) running: Arc<Running>,
    pub(super) gate: Arc<tokio::sync::Mutex<()>>,
    pub(super) watchdog: Option<WatchdogCommand>,
}

/// The task of one quiesce.
pub(super) struct Hold {
    pub(super) target: Target,
    pub(super) request: Quiesce,
    pub(super) ended: watch::Receiver<Option<End>>,
    pub(super) status: watch::Sender<Status>,
}

/// The effects of a quiesce so far.
#[derive(Default)]
struct Effects {
    /// The channel, if a freeze may have been sent over it.
    channel: Option<AgentChannel>,
    watchdog: Option<Watchdog>,
    /// The number of frozen file systems, if the guest has confirmed the freeze.
    frozen: Option<u64>,
    /// The guest's resumes before its pause.
    resumes: u64,
}

impl Hold {
    /// `copies` is the number of disk copies that were started before.
    pub(super) async fn run(mut self, gate: OwnedMutexGuard<()>, copies: u64) {
        let mut effects = Effects::default();
        let begun = self.begin(&mut effects).await;
        let mut has_held = begun.is_ok() && self.wait_for_end(copies).await;
        let (target, id) = (&self.target, stored(self.request.id));
        if has_held && self.request.pauses {
            let is_paused = target.running.execute(QueryStatus).await.is_ok_and(|status| !status.running);
            has_held = is_paused && target.running.resumes() == effects.resumes;
        }
        target.resume_eventually().await;
        let mut thawed = None;
        if let Some(channel) = &mut effects.channel {
            thawed = channel.call(GuestFsfreezeThaw, THAW_TIMEOUT).await;
        }
        has_held &= self.request.freeze != Freeze::Required || has_stayed_frozen(effects.frozen, thawed.as_ref());
        if let Some(channel) = effects.channel.take_if(|_| thawed.is_some()) {
            target.note_thawed(channel).await;
        }
        let is_unconfirmed = effects.channel.is_some();
        if let Some(watchdog) = effects.watchdog.take_if(|_| !is_unconfirmed) {
            watchdog.dismiss().await;
        }
        drop(gate);
        self.status.send_replace(begun.map_or_else(Status::Refused, |()| Status::Ended { has_held }));
        if is_unconfirmed {
            tracing::warn!(guest = %target.guest, "a guest agent has not confirmed a thaw, which is repeated");
            // The old channel stays open until the next one replaces it.
            target.thaw_eventually(id, effects.watchdog).await;
        }
    }

    async fn begin(&self, effects: &mut Effects) -> std::result::Result<(), Failure> {
        let (target, request) = (&self.target, &self.request);
        let (running, id) = (&target.running, stored(request.id));
        let channel = match request.freeze {
            Freeze::Never => None,
            Freeze::IfPossible => target.find_guest_agent().await.ok(),
            Freeze::Required => {
                Some(target.find_guest_agent().await.map_err(|why| failure!(FreezeRequired, "{NOT_FROZEN}: {why}"))?)
            }
        };
        if channel.is_none() && !request.pauses {
            return Ok(());
        }
        let mut record = target.record();
        record.paused_by = request.pauses.then_some(id);
        record.frozen_by = channel.as_ref().map(|_| id).or(record.frozen_by);
        let cannot = |error: std::io::Error| qemu::tool_failure("cannot quiesce the guest", &error.to_string());
        effects.channel = channel;
        record.write(&target.dir).map_err(cannot)?;
        effects.watchdog = target.start_watchdog(id, effects.channel.as_ref()).map_err(cannot)?;
        if let Some(channel) = &mut effects.channel {
            let answer = channel.call(GuestFsfreezeFreeze, FREEZE_TIMEOUT).await;
            match answer.unwrap_or_else(|| Err("the guest agent did not answer in time".to_owned())) {
                Ok(count) => effects.frozen = Some(count.as_u64().unwrap_or_default()),
                Err(why) if request.freeze == Freeze::Required => {
                    return Err(failure!(FreezeRequired, "{NOT_FROZEN}: {why}"));
                }
                Err(_) => tracing::info!(guest = %target.guest, "a guest agent did not freeze the file systems"),
            }
        }
        if let Some(watchdog) = &mut effects.watchdog {
            watchdog.restart_timer();
        }
        if request.pauses {
            effects.resumes = running.resumes();
            running.pause(true).await.map_err(|error| error.failure().clone())?;
        }
        Ok(())
    }

    /// Returns whether the quiesce has ended as requested, and before its deadline.
    async fn wait_for_end(&mut self, copies: u64) -> bool {
        let (running, ends_with_copy) = (&self.target.running, self.request.ends_with_copy);
        let deadline = running.world.now() + Quiesce::DURATION_MAX;
        let mut started = running.copies_started();
        self.status.send_replace(Status::Holding);
        let ended = &mut self.ended;
        let requested = async { ended.wait_for(Option::is_some).await.is_ok_and(|end| *end == Some(End::Released)) };
        let copying = async { started.wait_for(|count| *count > copies).await.is_ok() };
        let is_requested = tokio::select! {
            biased;
            is_copying = copying, if ends_with_copy => is_copying,
            is_released = requested => is_released,
            () = running.world.sleep_until(deadline) => false,
        };
        // This process may have been suspended, and its watchdog may have acted.
        is_requested && running.world.now() < deadline && !running.is_over()
    }
}

/// Whether a thaw's response shows that the file systems were still frozen. Windows ends a freeze by itself after 10
/// seconds, and a guest may have rebooted.
fn has_stayed_frozen(frozen: Option<u64>, thawed: Option<&Answer>) -> bool {
    match (frozen, thawed) {
        (Some(frozen), Some(Ok(count))) => frozen == 0 || count.as_u64().is_some_and(|count| count > 0),
        (None, _) | (_, None | Some(Err(_))) => false,
    }
}

impl Target {
    pub(super) fn record(&self) -> Record {
        Record::read(&self.dir).for_run(self.running.run.0, self.running.pid())
    }

    /// Resumes the guest if a quiesce may have paused it. The caller holds the gate.
    pub(super) async fn resume(&self) -> Result<()> {
        let mut record = self.record();
        if record.paused_by.take().is_some() {
            self.running.pause(false).await?;
            record.write_or_remove(&self.dir);
        }
        Ok(())
    }

    /// Completes the releases of an earlier agent.
    pub(super) async fn recover(self) {
        let frozen_by = self.record().frozen_by;
        {
            let _gate = self.gate.lock().await;
            self.resume_eventually().await;
        }
        if let Some(id) = frozen_by {
            self.thaw_eventually(id, None).await;
        }
    }

    async fn resume_eventually(&self) {
        while let Err(error) = self.resume().await {
            if self.running.ended(RETRY_PAUSE).await.is_some() {
                return;
            }
            tracing::warn!(guest = %self.guest, %error, "cannot resume a quiesced guest yet");
        }
    }

    /// Sends thaws until the guest confirms one, or ends, or a later quiesce has become responsible.
    async fn thaw_eventually(&self, id: StoredId, mut watchdog: Option<Watchdog>) {
        let is_due = || !self.running.is_over() && self.record().frozen_by == Some(id);
        loop {
            let next = self.running.world.now() + THAW_INTERVAL;
            let gate = self.gate.lock().await;
            if !is_due() {
                break;
            }
            let channel = AgentChannel::connect(&self.running).await;
            if let Ok(Ok(successor)) = channel.as_ref().map(|channel| self.start_watchdog(id, Some(channel)))
                && let Some(earlier) = std::mem::replace(&mut watchdog, successor)
            {
                earlier.dismiss().await;
            }
            // A later quiesce closes this channel before it freezes the guest, so no thaw can follow its freeze.
            drop(gate);
            if let Ok(mut channel) = channel
                && channel.call(GuestFsfreezeThaw, THAW_INTERVAL).await.is_some()
            {
                let _gate = self.gate.lock().await;
                if is_due() {
                    self.note_thawed(channel).await;
                }
                break;
            }
            self.running.ended(next.since(self.running.world.now())).await;
        }
        if let Some(watchdog) = watchdog {
            watchdog.dismiss().await;
        }
    }

    /// The caller holds the gate.
    async fn note_thawed(&self, channel: AgentChannel) {
        let mut record = self.record();
        record.frozen_by = None;
        record.write_or_remove(&self.dir);
        channel.disconnect(&self.running).await;
    }

    /// The channel to a guest agent that has just answered.
    async fn find_guest_agent(&self) -> std::result::Result<AgentChannel, String> {
        let mut channel = AgentChannel::connect(&self.running).await.map_err(|error| error.to_string())?;
        if channel.call(GuestPing, PING_TIMEOUT).await.is_some() {
            return Ok(channel);
        }
        channel.disconnect(&self.running).await;
        Err("no guest agent answers".to_owned())
    }

    fn start_watchdog(&self, id: StoredId, channel: Option<&AgentChannel>) -> std::io::Result<Option<Watchdog>> {
        let Some(command) = &self.watchdog else { return Ok(None) };
        command.spawn(&self.dir, id, channel.map(AgentChannel::duplicate).transpose()?).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn freeze_has_held_only_if_the_thaw_finds_it() {
        assert!(has_stayed_frozen(Some(2), Some(&Ok(json!(2)))) && has_stayed_frozen(Some(0), Some(&Ok(json!(0)))));
        for thawed in [None, Some(Ok(json!(0))), Some(Ok(json!("x"))), Some(Err("limited to 10 seconds".into()))] {
            assert!(!has_stayed_frozen(Some(2), thawed.as_ref()), "{thawed:?}");
        }
        assert!(!has_stayed_frozen(None, Some(&Ok(json!(2)))));
    }
}
