//! One scrape: refreshes the values that take time, within a deadline, and renders all metrics.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use telemetry::metrics::Metrics;
use tokio::sync::Mutex;
use world::World;

/// After this time a scrape returns the previous values. Prometheus waits 10 s by default.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(4);

/// The media type of a scrape's result.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// Renders the metrics of a process. Clones share one refresh.
#[derive(Clone)]
pub struct Scraper {
    world: World,
    metrics: Metrics,
    /// Locked during a refresh.
    refreshing: Arc<Mutex<()>>,
}

impl Scraper {
    /// A scraper of `metrics`.
    pub fn new(world: &World, metrics: &Metrics) -> Scraper {
        Scraper { world: world.clone(), metrics: metrics.clone(), refreshing: Arc::default() }
    }

    /// All metrics as text. A slow refresh continues in the background, and a later scrape returns its values.
    pub(crate) async fn scrape(&self) -> String {
        if let Ok(guard) = Arc::clone(&self.refreshing).try_lock_owned() {
            let refreshes = self.metrics.refreshes();
            self.world.spawn("metrics refresh", async move {
                join_all(refreshes).await;
                drop(guard);
            });
        }
        drop(self.world.timeout(REFRESH_WAIT_MAX, self.refreshing.lock()).await);
        self.metrics.render()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use telemetry::metrics::table;

    use super::*;

    #[test]
    fn slow_refresh_runs_once_and_delays_no_scrape_for_long() {
        world_sim::run(async {
            let (world, metrics) = (world_sim::world(), Metrics::default());
            let (begun, ended) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
            let (own, begin, end) = (world.clone(), Arc::clone(&begun), Arc::clone(&ended));
            metrics.before_scrape(move || {
                begin.fetch_add(1, Ordering::Relaxed);
                let (world, end) = (own.clone(), Arc::clone(&end));
                Box::pin(async move {
                    world.sleep(REFRESH_WAIT_MAX * 3 / 2).await;
                    end.fetch_add(1, Ordering::Relaxed);
                })
            });
            metrics.read(&table::SERVERS, move || vec![(Vec::new(), f64::from(ended.load(Ordering::Relaxed)))]);
            let scraper = Scraper::new(&world, &metrics);
            for text in join_all((0..3).map(|_| scraper.scrape())).await {
                assert!(text.contains("\nmainstay_servers 0\n"), "{text}");
            }
            assert!(scraper.scrape().await.contains("\nmainstay_servers 1\n"));
            assert_eq!(begun.load(Ordering::Relaxed), 1);
        });
    }
}
