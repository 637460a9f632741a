//! Expires reservations.
//!
//! Every coordinator watches the records and has a timer for the next expiry. The coordinator ranked first for a
//! reservation releases it immediately; each further one would do so a second after the previous one. The store
//! serializes concurrent releases. Without reservations, the task is idle.
//!
//! The same timer undoes a reservation whose creator has stopped between two batches, and finishes an interrupted release.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use dispatch::Owners;
use futures_util::future::{Either, select};
use store::{DecideError, DecideOutcome, DecodeError, Reader, Record, Revision, View, WatchError};
use world::{Wall, World};

use super::batches;
use crate::reservation::{Reservation, ReservationState};

/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_secs(1);
/// Backoff after a store failure.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Maximum timer duration: expiry uses the wall clock, which may be adjusted meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// Expires reservations for the lifetime of the process, which is the coordinator `own` among `owners`.
pub fn spawn_expiry(world: &World, view: &Arc<View>, own: &str, owners: &Owners) {
    let reconciler =
        ExpiryReconciler { world: world.clone(), view: Arc::clone(view), own: own.to_owned(), owners: owners.clone() };
    world.spawn("reservations", async move {
        loop {
            let seen = reconciler.view.revision();
            if let Err(error) = reconciler.follow(seen).await {
                tracing::debug!(%error, "restarting the reservation watch");
            }
            reconciler.world.sleep(RETRY_PAUSE).await;
        }
    });
}

struct ExpiryReconciler {
    world: World,
    view: Arc<View>,
    own: String,
    owners: Owners,
}

impl ExpiryReconciler {
    async fn follow(&self, seen: Revision) -> Result<(), WatchError> {
        let mut watch = self.view.store().watch(&Reservation::all(), seen).await?;
        // Unreadable reservations stay, and do not block others from expiring.
        let mut unreadable = BTreeSet::new();
        loop {
            let due =
                |reservation: &Reservation| (!unreadable.contains(&reservation.id)).then(|| self.due(reservation));
            let Some((reservation, due)) = self.view.peek(|reader| next(reader, due)) else {
                watch.next().await?;
                continue;
            };
            let left = Duration::from_micros(due.as_micros().saturating_sub(self.world.wall().as_micros()));
            if left.is_zero() {
                if let Err(error) = self.expire(&reservation).await {
                    tracing::error!(reservation = %reservation.id, %error, "cannot expire an unreadable reservation");
                    unreadable.insert(reservation.id);
                }
                continue;
            }
            // Waiting on a watch is cancel-safe.
            if let Either::Left((changed, _)) =
                select(watch.next(), Box::pin(self.world.sleep(left.min(SLEEP_MAX)))).await
            {
                changed?;
            }
        }
    }

    /// When this coordinator would expire the reservation.
    fn due(&self, reservation: &Reservation) -> Wall {
        let owners = self.owners.live();
        let operation = OperationId::from_uuid(*reservation.id.as_uuid());
        reservation.expires + STAGGER * rendezvous::rank(operation, &self.own, owners.iter().map(String::as_str))
    }

    /// Releases one batch of slots. The reservation stays due until the last.
    async fn expire(&self, reservation: &Reservation) -> Result<(), DecodeError> {
        let now = self.world.wall();
        let ended = self.view.decide(|reader, txn| match reader.get::<Reservation>(&reservation.id)? {
            Some(found) if found.0.expires <= now => Ok(batches::release(reader, found, now, txn)?),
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

/// The reservation that is due next, and when.
fn next(reader: &Reader<'_>, due: impl Fn(&Reservation) -> Option<Wall>) -> Option<(Reservation, Wall)> {
    let all = reader
        .all::<Reservation>()
        .filter_map(Result::ok)
        .filter_map(|(reservation, _)| Some((due(&reservation)?, reservation)));
    all.min_by_key(|(due, reservation)| (*due, reservation.id)).map(|(due, reservation)| (reservation, due))
}
