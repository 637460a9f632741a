//! The quiet tenant: lists its servers fifty times per second, and creates a server four times per second.
//!
//! It has its own thread and connections, so that its requests never wait for the generator's tasks. Lists alternate
//! between several connections: a slow response does not suppress the samples that would have followed it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use http::Method;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval_at, sleep, timeout};

use crate::http_client::{Connection, Endpoint};
use crate::load;
use crate::stats::median;

/// The servers in the tenant's list.
pub const LISTED: usize = 10;
const LIST_PERIOD: Duration = Duration::from_millis(20);
const LIST_CONNECTIONS: u32 = 8;
const CREATE_PERIOD: Duration = Duration::from_millis(250);
const CREATE_CONNECTIONS: u32 = 2;
/// The interval at which a new server is polled; its time to ACTIVE is too high by up to this much.
const POLL: Duration = Duration::from_millis(10);
/// A request that takes longer has failed.
const GIVE_UP: Duration = Duration::from_secs(20);
/// Latency is normal if the median of this many consecutive lists is.
const NORMAL_LISTS: usize = 10;
/// Latency up to twice the idle median plus this much is normal.
const NORMAL_SLACK_MS: f64 = 2.0;

/// One list, or one create until ACTIVE.
#[derive(Debug, Clone)]
pub struct Sample {
    pub sent: Instant,
    /// `None` while it is in progress.
    took: Option<Duration>,
    /// The id of a created server.
    pub server: Option<String>,
    pub failure: Option<String>,
}

impl Sample {
    /// Its duration; until now, if it has not ended.
    pub fn ms(&self) -> f64 {
        self.took.unwrap_or_else(|| self.sent.elapsed()).as_secs_f64() * 1000.0
    }
}

/// All samples, in the order in which they were sent.
#[derive(Debug, Clone, Default)]
pub struct Samples {
    pub lists: Vec<Sample>,
    pub creates: Vec<Sample>,
}

impl Samples {
    /// Those that were sent in an interval.
    pub fn between(&self, from: Instant, to: Instant) -> Samples {
        let within = |all: &[Sample]| all.iter().filter(|sample| (from..to).contains(&sample.sent)).cloned().collect();
        Samples { lists: within(&self.lists), creates: within(&self.creates) }
    }

    /// Those that ended before `time`, and the others.
    pub fn split_at(self, time: Instant) -> (Samples, Samples) {
        let ended = |sample: &Sample| sample.took.is_some_and(|took| sample.sent + took < time);
        let (early_lists, lists) = self.lists.into_iter().partition(ended);
        let (early_creates, creates) = self.creates.into_iter().partition(ended);
        (Samples { lists: early_lists, creates: early_creates }, Samples { lists, creates })
    }

    /// The time of the first request from which lists and creates were about as fast as in `idle`.
    pub fn normal_since(&self, idle: &Samples) -> Option<Instant> {
        let lists = first_normal(&self.lists, NORMAL_LISTS, 2.0 * median_ms(&idle.lists)? + NORMAL_SLACK_MS)?;
        let polled_ms = POLL.as_secs_f64() * 1000.0;
        let create = first_normal(&self.creates, 1, 2.0 * median_ms(&idle.creates)? + polled_ms)?;
        Some(lists.max(create))
    }
}

/// The median duration of the samples that succeeded.
pub fn median_ms(samples: &[Sample]) -> Option<f64> {
    let took: Vec<f64> = samples.iter().filter(|sample| sample.failure.is_none()).map(Sample::ms).collect();
    (!took.is_empty()).then(|| median(&took))
}

/// The start of the first `count` consecutive successes whose first and median duration are within `bound_ms`.
fn first_normal(samples: &[Sample], count: usize, bound_ms: f64) -> Option<Instant> {
    let is_normal = |run: &&[Sample]| {
        run.iter().all(|sample| sample.took.is_some() && sample.failure.is_none())
            && run[0].ms() <= bound_ms
            && median_ms(run).is_some_and(|ms| ms <= bound_ms)
    };
    samples.windows(count).find(is_normal).map(|run| run[0].sent)
}

/// The tenant's access to the cell.
#[derive(Clone)]
pub struct Access {
    pub address: SocketAddr,
    pub authority: Vec<u8>,
    pub token: String,
    /// The body of a create.
    pub server: Bytes,
}

#[derive(Default)]
struct TenantState {
    lists: Mutex<Vec<Sample>>,
    creates: Mutex<Vec<Sample>>,
    stopped: AtomicBool,
}

/// The running tenant. It stops when it is dropped.
pub struct QuietTenant(Arc<TenantState>);

impl QuietTenant {
    pub fn start(access: Access) -> anyhow::Result<QuietTenant> {
        let shared = Arc::<TenantState>::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let tenant = QuietTenant(Arc::clone(&shared));
        std::thread::Builder::new().name("quiet tenant".into()).spawn(move || {
            if let Err(error) = runtime.block_on(load::local(Box::pin(run(&access, &shared)))) {
                eprintln!("    the quiet tenant failed: {error:#}");
            }
        })?;
        Ok(tenant)
    }

    pub fn samples(&self) -> Samples {
        let lists = self.0.lists.lock().clone();
        Samples { lists, creates: self.0.creates.lock().clone() }
    }
}

impl Drop for QuietTenant {
    fn drop(&mut self) {
        self.0.stopped.store(true, Ordering::Relaxed);
    }
}

async fn run(access: &Access, shared: &TenantState) -> anyhow::Result<()> {
    let endpoint = Endpoint::new(access.address, &access.authority)?;
    let path = format!("/compute/v2.1/servers/detail?limit={LISTED}");
    let list = async |connection: &mut Connection| -> anyhow::Result<Option<String>> {
        connection.get(&path).await?.is(200).map(|_| None)
    };
    let create = async |connection: &mut Connection| create(connection, &access.server).await.map(Some);
    let prober = Prober { endpoint, token: &access.token, stopped: &shared.stopped };
    let lists = (0..LIST_CONNECTIONS)
        .map(|number| prober.repeat(LIST_PERIOD * number, LIST_PERIOD * LIST_CONNECTIONS, &shared.lists, &list));
    let creates = (0..CREATE_CONNECTIONS).map(|number| {
        prober.repeat(CREATE_PERIOD * number, CREATE_PERIOD * CREATE_CONNECTIONS, &shared.creates, &create)
    });
    join(join_all(lists), join_all(creates)).await;
    Ok(())
}

struct Prober<'a> {
    endpoint: Endpoint,
    token: &'a str,
    stopped: &'a AtomicBool,
}

impl Prober<'_> {
    /// Records a sample of `request` every `period`, on one connection. A new connection's handshake is part of it.
    async fn repeat(
        &self,
        offset: Duration,
        period: Duration,
        samples: &Mutex<Vec<Sample>>,
        request: &impl AsyncFn(&mut Connection) -> anyhow::Result<Option<String>>,
    ) {
        let mut ticks = interval_at(tokio::time::Instant::now() + offset, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut open = None;
        loop {
            ticks.tick().await;
            if self.stopped.load(Ordering::Relaxed) {
                return;
            }
            let sent = Instant::now();
            let index = {
                let mut samples = samples.lock();
                samples.push(Sample { sent, took: None, server: None, failure: None });
                samples.len() - 1
            };
            let attempt = async {
                let mut connection = match open.take() {
                    Some(connection) => connection,
                    None => self.endpoint.connect(Some(self.token)).await?,
                };
                let server = request(&mut connection).await?;
                open = Some(connection);
                anyhow::Ok(server)
            };
            let outcome = timeout(GIVE_UP, Box::pin(attempt)).await.unwrap_or_else(|late| Err(late.into()));
            let failure = outcome.as_ref().err().map(|error| format!("{error:#}"));
            samples.lock()[index] =
                Sample { sent, took: Some(sent.elapsed()), server: outcome.ok().flatten(), failure };
        }
    }
}

/// Creates a server, and returns its id when it is ACTIVE.
async fn create(connection: &mut Connection, body: &Bytes) -> anyhow::Result<String> {
    let id = load::id(&connection.ask(Method::POST, "/compute/v2.1/servers", body.clone()).await?.is(202)?)?;
    let path = format!("/compute/v2.1/servers/{id}");
    loop {
        sleep(POLL).await;
        let shown = connection.get(&path).await?.is(200)?.json()?;
        if shown["server"]["status"] == "ACTIVE" {
            return Ok(id);
        }
        ensure!(shown["server"]["status"] == "BUILD", "server {id} failed: {}", shown["server"]["fault"]["message"]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fast_list_among_slow_ones_is_not_normal() {
        let begun = Instant::now();
        let sample = |(at, ms): (usize, u64)| Sample {
            sent: begun + Duration::from_secs(at as u64),
            took: Some(Duration::from_millis(ms)),
            server: None,
            failure: None,
        };
        let mut samples: Vec<Sample> = [3, 90, 80, 70, 4, 3, 50, 3].into_iter().enumerate().map(sample).collect();
        assert_eq!(first_normal(&samples, 3, 8.0), Some(samples[4].sent));
        samples[4].failure = Some("refused".into());
        assert_eq!(first_normal(&samples, 3, 8.0), Some(samples[5].sent));
        assert_eq!(first_normal(&samples, 3, 2.0), None);
    }
}
