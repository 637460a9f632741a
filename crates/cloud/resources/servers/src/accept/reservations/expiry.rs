//! Expires reservations.
//!
//! Every coordinator watches the records and has a timer for the next expiry. The coordinator ranked first for a
//! reservation releases it immediately; each further one would do so a second after the previous one. The store
//! serializes concurrent releases. Without reservations, the task is idle.
//!
//! The same timer undoes a reservation whose creator has stopped between two batches, and finishes an interrupted release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use dispatch::Owners;
use futures_util::future::{Either, select};
use store::{CompleteView, DecideError, DecideOutcome, DecodeError, Record, Revision, WatchError};
use world::{CLOCK_CHECK_INTERVAL, Mono, Wall, World};

use super::batches;
use crate::reservation::{Reservation, ReservationId, ReservationState};

/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_secs(1);
/// Backoff after a store failure.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Expires reservations for the lifetime of the process, which is the coordinator `own` among `owners`.
pub fn spawn_expiry(world: &World, view: &CompleteView, own: &str, owners: &Owners) {
    let reconciler =
        ExpiryReconciler { world: world.clone(), view: view.clone(), own: own.to_owned(), owners: owners.clone() };
    world.spawn("reservations", async move {
        let mut timers = Timers::new();
        loop {
            let seen = reconciler.view.revision();
            if let Err(error) = reconciler.follow(seen, &mut timers).await {
                tracing::debug!(%error, "restarting the reservation watch");
            }
            reconciler.world.sleep(RETRY_PAUSE).await;
        }
    });
}

/// Ends a reservation without the wall clock, once it has had one expiry for its whole lifetime.
#[derive(Clone, Copy)]
struct Timer {
    expires: Wall,
    ends: Mono,
}

type Timers = BTreeMap<ReservationId, Timer>;

struct ExpiryReconciler {
    world: World,
    view: CompleteView,
    own: String,
    owners: Owners,
}

impl ExpiryReconciler {
    async fn follow(&self, seen: Revision, timers: &mut Timers) -> Result<(), WatchError> {
        let mut watch = self.view.store().watch(&Reservation::all(), seen).await?;
        // Unreadable reservations stay, and do not block others from expiring.
        let mut unreadable = BTreeSet::new();
        loop {
            let Some((reservation, left)) = self.find_next(timers, &unreadable) else {
                watch.next().await?;
                continue;
            };
            if left.is_zero() {
                if let Err(error) = self.expire(&reservation).await {
                    tracing::error!(reservation = %reservation.id, %error, "cannot expire an unreadable reservation");
                    unreadable.insert(reservation.id);
                }
                continue;
            }
            // Waiting on a watch is cancel-safe.
            if let Either::Left((changed, _)) =
                select(watch.next(), Box::pin(self.world.sleep(left.min(CLOCK_CHECK_INTERVAL)))).await
            {
                changed?;
            }
        }
    }

    /// Updates the timers. Returns the reservation that this coordinator would expire next, and the wait for it.
    fn find_next(&self, timers: &mut Timers, unreadable: &BTreeSet<ReservationId>) -> Option<(Reservation, Duration)> {
        let now = self.world.now();
        let time = self.world.time();
        let owners = self.owners.live();
        let earlier = std::mem::take(timers);
        let all: Vec<_> = self.view.peek(|reader| reader.all::<Reservation>().flatten().collect());
        let waits = all.into_iter().filter(|(it, _)| !unreadable.contains(&it.id)).map(|(reservation, _)| {
            let lifetime = match reservation.state {
                ReservationState::Complete => reservation.expires.apparent_since(reservation.created),
                ReservationState::Claiming | ReservationState::Releasing => batches::BATCH_TIMEOUT,
            };
            let running = earlier.get(&reservation.id).filter(|timer| timer.expires == reservation.expires);
            let timer = running.copied().unwrap_or(Timer { expires: reservation.expires, ends: now + lifetime });
            timers.insert(reservation.id, timer);
            let operation = OperationId::from_uuid(*reservation.id.as_uuid());
            let stagger = STAGGER * rendezvous::rank(operation, &self.own, owners.iter().map(String::as_str));
            let left = time.wait_for(reservation.expires + stagger).min((timer.ends + stagger).since(now));
            (reservation, left)
        });
        waits.min_by_key(|(_, left)| *left)
    }

    /// Releases one batch of slots. The reservation stays due until the last.
    async fn expire(&self, reservation: &Reservation) -> Result<(), DecodeError> {
        let now = self.world.time().estimate();
        let ended = self.view.decide(|reader, txn| match reader.get::<Reservation>(&reservation.id)? {
            Some(found) if found.0.expires == reservation.expires => Ok(batches::release(reader, found, now, txn)?),
            // Another coordinator has expired it, or it was extended.
            Some(_) | None => Ok(false),
        });
        match ended.await {
            Ok(DecideOutcome { revision: Some(revision), value: is_last }) => {
                if reservation.state == ReservationState::Claiming {
                    tracing::warn!(reservation = %reservation.id, "releasing a reservation that was not completed");
                } else if is_last {
                    tracing::info!(reservation = %reservation.id, "a reservation has expired");
                }
                let _best_effort = self.view.reach(revision).await;
            }
            Ok(DecideOutcome { revision: None, .. }) => {}
            Err(ExpireError::Damaged(error)) => return Err(error),
            Err(ExpireError::Undecided(error)) => {
                tracing::debug!(reservation = %reservation.id, %error, "could not expire a reservation; retrying");
                self.world.sleep(RETRY_PAUSE).await;
            }
        }
        Ok(())
    }
}

/// Why a reservation could not be expired.
#[derive(Debug, thiserror::Error)]
enum ExpireError {
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    #[error(transparent)]
    Undecided(#[from] DecideError),
}
