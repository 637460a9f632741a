//! Answers reads of the head with the revision of the next commit.
//!
//! A commit that is sent after a read began is ordered after every commit that was acknowledged by then. Its revision is
//! thus a linearizable answer, and costs etcd nothing. That is not true of a commit that was already in flight.

use std::time::Duration;

use parking_lot::Mutex;
use store::Revision;
use tokio::sync::oneshot;
use world::World;

/// How long a stalled commit may delay reads.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// A waiting read. If this is dropped, the read asks etcd itself.
pub(crate) type Waiter = oneshot::Sender<Revision>;

/// The reads that wait for a commit that has not been sent yet.
#[derive(Default)]
pub(crate) struct HeadWaiters {
    /// `None`: no commit is expected.
    waiting: Mutex<Option<Vec<Waiter>>>,
}

impl HeadWaiters {
    /// The revision of a commit that is sent after this call. `None`: the caller must read the head from etcd.
    pub(crate) async fn wait(&self, world: &World) -> Option<Revision> {
        let answer = world.timeout(WAIT_MAX, self.register()?).await;
        if answer.is_err() {
            self.close();
        }
        answer.ok()?.ok()
    }

    fn register(&self) -> Option<oneshot::Receiver<Revision>> {
        let mut waiting = self.waiting.lock();
        let waiting = waiting.as_mut()?;
        let (waiter, answer) = oneshot::channel();
        waiting.push(waiter);
        Some(answer)
    }

    /// Reads wait from now on, because a commit is expected.
    pub(crate) fn open(&self) {
        self.waiting.lock().get_or_insert_default();
    }

    /// Sends the waiting reads to etcd, and later ones too.
    pub(crate) fn close(&self) {
        *self.waiting.lock() = None;
    }

    /// The reads that a commit may answer if it is sent after this call.
    pub(crate) fn take(&self) -> Vec<Waiter> {
        self.waiting.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn commit_in_flight_answers_no_later_read() {
        let waiters = HeadWaiters::default();
        assert!(waiters.register().is_none());
        waiters.open();
        let mut early = waiters.register().unwrap();
        let in_flight = waiters.take();
        let mut late = waiters.register().unwrap();
        in_flight.into_iter().for_each(|waiter| waiter.send(Revision::from_u64(7)).unwrap());
        waiters.open();
        assert_eq!(early.try_recv(), Ok(Revision::from_u64(7)));
        assert_eq!(late.try_recv(), Err(TryRecvError::Empty));
        waiters.close();
        assert_eq!(late.try_recv(), Err(TryRecvError::Closed));
    }

    #[tokio::test]
    async fn stalled_commit_releases_all_reads() {
        let waiters = HeadWaiters::default();
        waiters.open();
        assert_eq!(waiters.wait(&crate::tests::world()).await, None);
        assert!(waiters.register().is_none());
    }
}
