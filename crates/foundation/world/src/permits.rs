//! A limit on how many of something exist at a time, which can be changed while it is in use.
//!
//! When it is lowered, nothing in progress is interrupted: existing ones finish, and no new ones begin until the number is
//! below the limit.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit. Clones share it.
#[derive(Clone)]
pub struct Permits(Arc<Inside>);

struct Inside {
    semaphore: Arc<Semaphore>,
    bound: Mutex<PermitState>,
}

struct PermitState {
    most: usize,
    /// Outstanding permits that are discarded on release.
    over: usize,
}

/// One permit; released when dropped.
pub struct Permit {
    permit: Option<OwnedSemaphorePermit>,
    inside: Arc<Inside>,
}

impl Permits {
    /// Creates a limit of `most` permits.
    pub fn new(most: usize) -> Permits {
        let most = most.min(Semaphore::MAX_PERMITS);
        let semaphore = Arc::new(Semaphore::new(most));
        Permits(Arc::new(Inside { semaphore, bound: Mutex::new(PermitState { most, over: 0 }) }))
    }

    /// Changes the limit to `most`.
    pub fn resize(&self, most: usize) {
        let most = most.min(Semaphore::MAX_PERMITS);
        let mut bound = self.0.bound.lock();
        if most > bound.most {
            let more = most - bound.most;
            let absorbed = more.min(bound.over);
            bound.over -= absorbed;
            self.0.semaphore.add_permits(more - absorbed);
        } else {
            let fewer = bound.most - most;
            bound.over += fewer - self.0.semaphore.forget_permits(fewer);
        }
        bound.most = most;
    }

    /// The limit.
    pub fn most(&self) -> usize {
        self.0.bound.lock().most
    }

    /// How many are held.
    pub fn held(&self) -> usize {
        (self.most() + self.over()).saturating_sub(self.0.semaphore.available_permits())
    }

    /// How many are held above the limit, because it was lowered.
    pub fn over(&self) -> usize {
        self.0.bound.lock().over
    }

    /// Acquires a permit, if one is free.
    pub fn try_acquire(&self) -> Option<Permit> {
        Arc::clone(&self.0.semaphore).try_acquire_owned().ok().map(|permit| self.permit(permit))
    }

    /// Waits for a free permit.
    pub async fn acquire(&self) -> Permit {
        // The semaphore is never closed; if it were, nothing would be left to wait for.
        match Arc::clone(&self.0.semaphore).acquire_owned().await {
            Ok(permit) => self.permit(permit),
            Err(_closed) => std::future::pending().await,
        }
    }

    fn permit(&self, permit: OwnedSemaphorePermit) -> Permit {
        Permit { permit: Some(permit), inside: Arc::clone(&self.0) }
    }
}

impl fmt::Debug for Permits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {}", self.most())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut bound = self.inside.bound.lock();
        if bound.over > 0
            && let Some(permit) = self.permit.take()
        {
            bound.over -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn waiter_proceeds_when_the_limit_rises() {
        let permits = Permits::new(1);
        let held = permits.try_acquire().expect("it is free");
        let mut waiting = Box::pin(permits.acquire());
        assert!(waiting.as_mut().now_or_never().is_none());
        permits.resize(2);
        let second = waiting.now_or_never().expect("a permit is free");
        permits.resize(1);
        drop(held);
        assert!(permits.try_acquire().is_none(), "a permit above the limit is not returned");
        drop(second);
        assert!(permits.try_acquire().is_some());
    }

    proptest! {
        #[test]
        fn never_more_than_the_bound_begin_and_none_is_lost(actions in prop::collection::vec((0_u8..3, 0_usize..6), 1..80)) {
            let permits = Permits::new(3);
            let (mut held, mut most) = (Vec::new(), 3);
            for (action, number) in actions {
                match action {
                    0 => {
                        let got = permits.try_acquire();
                        prop_assert_eq!(got.is_some(), held.len() < most);
                        held.extend(got);
                    }
                    1 if number < held.len() => drop(held.swap_remove(number)),
                    1 => {}
                    _ => {
                        permits.resize(number);
                        most = number;
                    }
                }
            }
            held.clear();
            let all: Vec<Permit> = std::iter::from_fn(|| permits.try_acquire()).take(100).collect();
            prop_assert_eq!(all.len(), most);
        }
    }
}
