//! Exports the spans of a process to a collector.
//!
//! The process never waits for the collector. A span is offered to a bounded queue; if that is full, the span is
//! counted and dropped. One task encodes and sends the queued spans. A batch that is not accepted is retried with
//! exponential backoff, and finally dropped. So a collector that is slow, unreachable or broken costs spans but never
//! time.
//!
//! Out of scope: sockets. The creator of an [`Exporter`] provides the [`Collector`].

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use world::{BoxFuture, World};

use crate::metrics::{Counter, Metrics, table};
use crate::otlp;
use crate::ring::Record;

/// Spans that wait for the collector; more are dropped. 16,384 × about 230 B = 3.8 MiB.
const QUEUE_SPANS_MAX: usize = 16_384;
/// Spans that are sent together.
const BATCH_SPANS_MAX: usize = 1024;
/// How long a batch collects spans after its first one.
const GATHER: Duration = Duration::from_secs(1);
/// The initial and the maximum backoff between attempts.
const BACKOFF_FIRST: Duration = Duration::from_millis(500);
const BACKOFF_LAST: Duration = Duration::from_secs(30);
/// After this many attempts, about two minutes, a batch is dropped.
const ATTEMPTS_MAX: u32 = 10;
/// The cap on a pause that a collector requests.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Why a collector did not accept a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A retry may succeed.
    #[error("{0}")]
    Later(String),
    /// The collector requests a pause before the retry.
    #[error("{0}")]
    After(String, Duration),
    /// A permanent failure.
    #[error("{0}")]
    Never(String),
}

/// Receives encoded batches (`ExportTraceServiceRequest` of OTLP).
pub trait Collector: Send + Sync {
    /// Sends one batch, and returns when it was accepted. It must time out by itself, within seconds.
    fn send(&self, batch: Vec<u8>) -> BoxFuture<'_, Result<(), Refusal>>;
}

enum Post {
    Span(Record),
    /// Send all earlier spans, then signal completion.
    Flush(oneshot::Sender<()>),
}

/// The process's end of the queue. Cloning shares it.
#[derive(Clone)]
pub struct Outbox {
    queue: mpsc::Sender<Post>,
    spans: Counter,
    world: World,
}

impl Outbox {
    /// Starts the task that sends to `collector`; every batch includes `release`.
    pub fn start(world: &World, metrics: &Metrics, release: &'static str, collector: Arc<dyn Collector>) -> Outbox {
        let spans = metrics.counter(&table::OTLP_SPANS);
        let (queue, posts) = mpsc::channel(QUEUE_SPANS_MAX);
        let exporter = Exporter { world: world.clone(), posts, collector, release, spans: spans.clone() };
        world.spawn("spans out", exporter.run());
        Outbox { queue, spans, world: world.clone() }
    }

    /// Queues a copy of `record`, or drops it. Never waits.
    pub(crate) fn offer(&self, record: &Record) {
        // Checked first: without a collector, not even the copy is made.
        let queued = self.queue.try_reserve().map(|queued| queued.send(Post::Span(record.clone())));
        if queued.is_err() {
            self.spans.count(&["dropped"]);
        }
    }

    /// Returns when everything that was offered before has been sent, or after `wait`.
    pub async fn flush(&self, wait: Duration) {
        let (done, sent) = oneshot::channel();
        let flushed = async {
            if self.queue.send(Post::Flush(done)).await.is_ok() {
                let _gone_is_done = sent.await;
            }
        };
        if self.world.timeout(wait, flushed).await.is_err() {
            tracing::warn!("the trace collector did not accept the last spans in time");
        }
    }
}

struct Exporter {
    world: World,
    posts: mpsc::Receiver<Post>,
    collector: Arc<dyn Collector>,
    release: &'static str,
    spans: Counter,
}

impl Exporter {
    /// Between half of `backoff` and all of it.
    fn jitter(&self, backoff: Duration) -> Duration {
        let half = backoff / 2;
        half + Duration::from_millis(self.world.random_below(u64::try_from(half.as_millis()).unwrap_or(0).max(1)))
    }

    async fn run(mut self) {
        let mut failing = false;
        // An idle process waits here for its next span: there is no timer to wake it.
        while let Some(first) = self.posts.recv().await {
            let (batch, flush) = self.gather(first).await;
            if !batch.is_empty() {
                let delivered = self.deliver(&batch, &mut failing).await;
                self.spans.add(&[if delivered { "sent" } else { "given up" }], batch.len() as u64);
            }
            if let Some(done) = flush {
                let _asker_left = done.send(());
            }
        }
    }

    /// The spans that arrive within [`GATHER`] after `first`, and the caller that wants the batch to be sent at once, if there
    /// is one.
    async fn gather(&mut self, first: Post) -> (Vec<Record>, Option<oneshot::Sender<()>>) {
        let mut batch = Vec::new();
        let until = self.world.now() + GATHER;
        let mut next = first;
        loop {
            match next {
                Post::Span(record) => batch.push(record),
                Post::Flush(done) => return (batch, Some(done)),
            }
            if batch.len() >= BATCH_SPANS_MAX {
                return (batch, None);
            }
            match self.world.timeout_at(until, self.posts.recv()).await {
                Ok(Some(post)) => next = post,
                Ok(None) | Err(_) => return (batch, None),
            }
        }
    }

    /// Whether the collector eventually accepted `batch`. Logs once when it starts failing, and once when it recovers.
    async fn deliver(&self, batch: &[Record], failing: &mut bool) -> bool {
        let encoded = otlp::encode(self.release, batch);
        let mut backoff = BACKOFF_FIRST;
        for _ in 0..ATTEMPTS_MAX {
            let refusal = match self.collector.send(encoded.clone()).await {
                Ok(()) => {
                    if std::mem::take(failing) {
                        tracing::info!("the trace collector accepts spans again");
                    }
                    return true;
                }
                Err(refusal) => refusal,
            };
            if !std::mem::replace(failing, true) {
                tracing::warn!(reason = %refusal, "the trace collector accepts no spans; they are buffered for a while");
            }
            match refusal {
                Refusal::Never(_) => return false,
                Refusal::After(_, pause) => self.world.sleep(pause.min(PAUSE_MAX)).await,
                // Jitter keeps processes that were refused together from retrying together.
                Refusal::Later(_) => self.world.sleep(self.jitter(backoff)).await,
            }
            backoff = (backoff * 2).min(BACKOFF_LAST);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use world::os::OsHost;

    use super::*;
    use crate::{Cx, Ring};

    /// Refuses a configured number of times, then accepts everything.
    struct FlakyCollector {
        refusals: Mutex<Vec<Refusal>>,
        taken: Mutex<Vec<Vec<u8>>>,
    }

    impl Collector for FlakyCollector {
        fn send(&self, batch: Vec<u8>) -> BoxFuture<'_, Result<(), Refusal>> {
            Box::pin(async move {
                match self.refusals.lock().pop() {
                    Some(refusal) => Err(refusal),
                    None => {
                        self.taken.lock().push(batch);
                        Ok(())
                    }
                }
            })
        }
    }

    /// A collector that never answers.
    struct SilentCollector;

    impl Collector for SilentCollector {
        fn send(&self, _batch: Vec<u8>) -> BoxFuture<'_, Result<(), Refusal>> {
            Box::pin(std::future::pending())
        }
    }

    fn spans(ring: &Arc<Ring>, count: usize) {
        let cx = Cx::root(ring, None, ring.world().now() + GATHER);
        (0..count).for_each(|_| drop(cx.span("step")));
    }

    #[tokio::test]
    async fn refused_spans_are_sent_again_before_a_flush_ends() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let metrics = Metrics::default();
        let refusals = Mutex::new(vec![Refusal::Later("busy".into())]);
        let flaky = Arc::new(FlakyCollector { refusals, taken: Mutex::default() });
        let outbox = Outbox::start(&world, &metrics, "1", Arc::clone(&flaky) as Arc<dyn Collector>);
        let ring = Ring::new(&world, "api/one");
        ring.export(outbox.clone());
        spans(&ring, 3);
        outbox.flush(Duration::from_secs(30)).await;
        assert_eq!(flaky.taken.lock().len(), 1, "one batch");
        assert!(metrics.render().contains("mainstay_otlp_spans_total{outcome=\"sent\"} 3\n"), "{}", metrics.render());

        flaky.refusals.lock().push(Refusal::Never("no".into()));
        spans(&ring, 2);
        outbox.flush(Duration::from_secs(30)).await;
        assert!(metrics.render().contains("{outcome=\"given up\"} 2\n"), "{}", metrics.render());
    }

    #[tokio::test]
    async fn a_collector_that_is_silent_costs_spans_and_no_time() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let metrics = Metrics::default();
        let outbox = Outbox::start(&world, &metrics, "1", Arc::new(SilentCollector));
        let ring = Ring::new(&world, "api/one");
        ring.export(outbox.clone());
        // Nothing here waits: the only task runs, on this one thread, when this one does.
        spans(&ring, QUEUE_SPANS_MAX + 5);
        assert!(metrics.render().contains("{outcome=\"dropped\"} 5\n"), "{}", metrics.render());
        outbox.flush(Duration::from_millis(10)).await;
    }
}
