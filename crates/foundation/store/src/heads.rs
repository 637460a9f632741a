//! Combines concurrent requests for the head into one.
//!
//! Every read through a view asks for the head. An answer is valid only for callers that asked before the request was sent,
//! because a commit may have happened since. So callers that come while a request is in progress share the next one.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;

use crate::port::{ReadError, Revision};

type Answer = Result<Revision, ReadError>;
type Request = BoxFuture<'static, Answer>;

/// Shares requests; all handles of one store have one of these.
#[derive(Default)]
pub struct Heads {
    newest: Arc<Mutex<LatestRequest>>,
}

/// The request that was made last.
#[derive(Default)]
struct LatestRequest {
    /// It is dropped when no caller or later request waits for it.
    request: Option<WeakShared<Request>>,
    is_sent: bool,
}

impl Heads {
    /// The answer to a request that is sent after this call; `ask` sends one. The future may be dropped, or never
    /// polled again: the other callers drive the request.
    pub async fn ask(&self, ask: impl FnOnce() -> Request + Send + 'static) -> Answer {
        self.next(ask).await
    }

    fn next(&self, ask: impl FnOnce() -> Request + Send + 'static) -> Shared<Request> {
        let mut newest = self.newest.lock();
        let before = match newest.request.as_ref().and_then(WeakShared::upgrade) {
            Some(waiting) if !newest.is_sent => return waiting,
            before => before,
        };
        let state = Arc::clone(&self.newest);
        let request = async move {
            // No lock: if its holder were never polled again, every read of this process would wait for ever.
            if let Some(before) = before {
                let _too_old = before.await;
            }
            // Callers that come from here on are too late for this request.
            state.lock().is_sent = true;
            ask().await
        };
        let request = request.boxed().shared();
        *newest = LatestRequest { request: request.downgrade(), is_sent: false };
        request
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    /// A store that answers each request with its number, once it has a permit.
    struct CountingStore {
        requests: AtomicU64,
        answers: Semaphore,
    }

    fn store() -> Arc<CountingStore> {
        Arc::new(CountingStore { requests: AtomicU64::new(0), answers: Semaphore::new(0) })
    }

    async fn head(heads: &Heads, store: &Arc<CountingStore>) -> u64 {
        let store = Arc::clone(store);
        let request = async move {
            let number = store.requests.fetch_add(1, Ordering::Relaxed) + 1;
            store.answers.acquire().await.unwrap().forget();
            Ok(Revision::from_u64(number))
        };
        heads.ask(|| request.boxed()).await.unwrap().as_u64()
    }

    #[test]
    fn callers_during_a_request_share_the_next_one() {
        let (heads, store) = (Heads::default(), store());
        let mut callers = [(); 3].map(|()| head(&heads, &store).boxed());
        assert_eq!(callers.each_mut().map(FutureExt::now_or_never), [None; 3]);
        assert_eq!(store.requests.load(Ordering::Relaxed), 1);
        store.answers.add_permits(2);
        assert_eq!(callers.map(FutureExt::now_or_never), [Some(1), Some(2), Some(2)]);
    }

    #[test]
    fn unpolled_caller_does_not_block_others() {
        let (heads, store) = (Heads::default(), store());
        let mut aside = pin!(head(&heads, &store));
        assert_eq!(aside.as_mut().now_or_never(), None);
        store.answers.add_permits(2);
        assert_eq!(head(&heads, &store).now_or_never(), Some(2));
    }

    #[test]
    fn abandoned_request_is_not_awaited() {
        let (heads, store) = (Heads::default(), store());
        assert_eq!(head(&heads, &store).now_or_never(), None);
        store.answers.add_permits(1);
        assert_eq!(head(&heads, &store).now_or_never(), Some(2));
    }
}
