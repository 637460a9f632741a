//! One timer for the heads of all requests on an HTTP/1 connection.
//!
//! The HTTP library starts a timer for each head. Registering one locks the runtime's timer wheel, and can wake a worker
//! with a system call. Postponing a registered timer does neither.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;

/// A timer with one deadline: each new sleep replaces the previous one.
#[derive(Clone)]
pub(super) struct HeadTimer(Arc<Mutex<Pin<Box<dyn Sleep>>>>);

impl HeadTimer {
    pub(super) fn new(timeout: Duration) -> HeadTimer {
        HeadTimer(Arc::new(Mutex::new(TokioTimer::new().sleep(timeout))))
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().reset(&mut self.0.lock(), deadline);
        Box::pin(self.clone())
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

impl Future for HeadTimer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.lock().as_mut().poll(cx)
    }
}

impl Sleep for HeadTimer {}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn each_head_has_its_own_deadline() {
        let (short, long) = (Duration::from_millis(1), Duration::from_secs(3600));
        let timer = HeadTimer::new(long);
        for _ in 0..2 {
            timer.sleep(short).await;
            assert_eq!(timer.sleep(long).now_or_never(), None);
        }
    }
}
