//! Stores this process's observations about its clock ([`crate::key_clock`]), and ends credentials by monotonic time
//! where no clock would. With right clocks and without logins it writes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use store::{Key, Reader, Record, Txn};
use world::origin::{self, Origin};
use world::{BoxFuture, CLOCK_CHECK_INTERVAL, Mono, Wall};

use crate::commit::{Committer, Decision};
use crate::error::Error;
use crate::keys::{self, FutureKey};
use crate::login::TICKET_SPAN;
use crate::record::OperatorPass;
use crate::service::Identity;

/// How long a request waits for the commit. Logins must work while the store accepts no writes.
const COMMIT_WAIT: Duration = Duration::from_secs(2);
/// The pause after a failed commit.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Maximum operator tickets deleted per round.
const TICKETS_PER_ROUND: usize = 32;

/// The times at which this process first saw the credentials that it watches.
#[derive(Default)]
pub(crate) struct FirstSeen {
    keys: BTreeMap<FutureKey, Mono>,
    tickets: BTreeMap<Key, Mono>,
}

/// Replaces the items of `seen` with `present`, and returns those that have been present for `span`.
fn find_overdue<T: Ord + Clone>(seen: &mut BTreeMap<T, Mono>, present: Vec<T>, span: Duration, now: Mono) -> Vec<T> {
    let before = std::mem::take(seen);
    for item in present {
        let since = before.get(&item).copied().unwrap_or(now);
        seen.insert(item, since);
    }
    seen.iter().filter(|(_, since)| now.since(**since) >= span).map(|(item, _)| item.clone()).collect()
}

impl Identity {
    /// Watches the clock until the process ends, so that a correction has its effect without any request.
    pub async fn watch_clock(self: Arc<Self>) {
        let mut seen = FirstSeen::default();
        self.view.complete().await;
        loop {
            self.check_clock().await;
            let origin = Origin::background("expire credentials", "their lifetime has passed");
            if let Err(error) = origin::scope(origin, self.end_overdue(&mut seen, self.world.now())).await {
                tracing::debug!(%error, "cannot end overdue credentials yet; retrying");
            }
            self.world.sleep(CLOCK_CHECK_INTERVAL).await;
        }
    }

    /// As [`Identity::record_clock`], but only if the view shows a need, and without failing. It is boxed, since it is
    /// a rare part of every request.
    pub(crate) fn check_clock(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_due = |reader: &Reader<'_>| self.plan_clock(reader).is_ok_and(|plan| !plan.txn.ops.is_empty());
            let is_paused = self.clock_history.lock().retry_at.is_some_and(|at| self.world.now() < at);
            if is_paused || self.view.try_peek(is_due).is_ok_and(|is_due| !is_due) {
                return;
            }
            let outcome = self.world.timeout(COMMIT_WAIT, self.record_clock()).await;
            if !matches!(outcome, Ok(Ok(()))) {
                tracing::debug!(?outcome, "cannot record the time of the token keys yet; retrying");
                self.clock_history.lock().retry_at = Some(self.world.now() + RETRY_PAUSE);
            }
        })
    }

    /// Stores the observations, and retires this process's keys that are ahead of its clock.
    pub(crate) async fn record_clock(&self) -> Result<(), Error> {
        // This is not the change of the request that happens to run it, so it has neither its hook nor its origin.
        let changes = Committer::without_sweep(&self.world, &self.view);
        let origin = Origin::background("expire credentials", "the clock has changed");
        let stored = origin::scope(origin, changes.change(|reader| self.plan_clock(reader))).await?;
        self.clock_history.lock().set_back_from.take_if(|from| Some(*from) == stored);
        Ok(())
    }

    fn plan_clock(&self, reader: &Reader<'_>) -> Result<Decision<Option<Wall>>, Error> {
        // The clocks are read under the lock, so that readings are observed in their order.
        let mut history = self.clock_history.lock();
        let time = self.world.time();
        history.observe(self.world.now(), time);
        keys::plan_clock(reader, &self.signer.owner, &history, time)
    }

    /// Ends the credentials that this process has seen for longer than they can last.
    pub(crate) async fn end_overdue(&self, seen: &mut FirstSeen, now: Mono) -> Result<(), Error> {
        let changes = Committer::without_sweep(&self.world, &self.view);
        let view = self.view.try_complete()?;
        let tickets = view.peek(|reader| {
            let passes = reader.all::<OperatorPass>().filter_map(Result::ok);
            passes.filter(|(pass, _)| pass.is_ticket()).map(|(pass, _)| pass.key()).collect()
        });
        let tickets = find_overdue(&mut seen.tickets, tickets, TICKET_SPAN, now);
        if !tickets.is_empty() {
            changes.change(|reader| plan_removal(reader, &tickets)).await?;
        }
        // The owner of such a key is down or still ahead. A key that still signs keeps changing, and is never overdue.
        let ahead = view.peek(|reader| keys::find_future(reader, self.world.time()))?;
        let ahead = find_overdue(&mut seen.keys, ahead, keys::RETENTION, now);
        if !ahead.is_empty() {
            changes.change(|reader| keys::plan_future_removal(reader, &ahead, self.world.time())).await?;
        }
        Ok(())
    }
}

fn plan_removal(reader: &Reader<'_>, tickets: &[Key]) -> Result<Decision<()>, Error> {
    let mut txn = Txn::new();
    for key in tickets.iter().take(TICKETS_PER_ROUND) {
        if let Some(entry) = reader.entry(key) {
            txn.remove(key.clone(), entry.modified);
        }
    }
    Decision::plain(txn, ())
}
