//! Tenants that send requests while a cell is disturbed, and check that every acknowledged request stays in effect.
//!
//! A [`Workload`] sends the requests of all its tenants, retries them as `docs/tenant/idempotency.md` recommends, and records
//! their outcomes and the pauses in writes. A [`Tenant`] uses it to create, change and delete servers. Other scripts call
//! [`Workload::send`] directly.

mod model;
mod quota;
mod tally;
mod tenant;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

pub use self::tally::{RequestCounts, Tally};
pub use self::tenant::{Tenant, change_quotas};
use crate::{Answer, Client, pause};

/// Pause after an attempt without a definite outcome.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The time limit of [`Retry::Unavailable`]: longer than any failover.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(60);
/// The time limit of [`Retry::ServerErrors`], which also covers the restart of a cell's only control process.
const SERVER_ERRORS_MAX: Duration = Duration::from_secs(90);
/// Maximum number of retained violations: the first ones are representative.
const VIOLATIONS_MAX: usize = 12;

/// Whether a request took effect, as far as the client can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It took effect, or will.
    Accepted,
    /// It was explicitly rejected.
    Refused,
    /// It may take effect for as long as a process holds it.
    Unknown,
}

/// The handling of an unknown outcome. A retry goes to the next endpoint, with the same `Idempotency-Key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// One attempt without a key, as most OpenStack clients send.
    Never,
    /// Retry after a broken connection, a 503, or a 409 with `Retry-After`.
    Unavailable,
    /// The same, and after any other 5xx.
    ServerErrors,
}

impl Retry {
    fn time_limit(self) -> Option<Duration> {
        match self {
            Retry::Never => None,
            Retry::Unavailable => Some(UNAVAILABLE_MAX),
            Retry::ServerErrors => Some(SERVER_ERRORS_MAX),
        }
    }

    fn classify(self, answer: &Answer, is_repeated_delete: bool) -> Outcome {
        match answer.status {
            200..=299 => Outcome::Accepted,
            // An earlier attempt has deleted the resource.
            404 if is_repeated_delete => Outcome::Accepted,
            // An earlier attempt with this key is still in progress.
            409 if self != Retry::Never && answer.retry_after.is_some() => Outcome::Unknown,
            503 => Outcome::Unknown,
            500.. if self == Retry::ServerErrors => Outcome::Unknown,
            _ => Outcome::Refused,
        }
    }
}

/// A request of a tenant.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The name under which the [`Tally`] counts it.
    pub kind: &'static str,
    /// The HTTP method. All but `GET` count as writes.
    pub method: &'a str,
    /// The path and query.
    pub path: &'a str,
    /// Headers besides the token and the idempotency key.
    pub headers: &'a [(&'a str, &'a str)],
    /// The JSON body; null: none.
    pub body: &'a Value,
}

impl<'a> Request<'a> {
    /// A request without extra headers.
    pub fn new(kind: &'static str, method: &'a str, path: &'a str, body: &'a Value) -> Request<'a> {
        Request { kind, method, path, headers: &[], body }
    }
}

/// The result of a request's last attempt.
#[derive(Debug)]
pub struct Reply {
    /// Whether the request took effect.
    pub outcome: Outcome,
    /// The response, or the transport's error.
    pub answer: Result<Answer, String>,
}

impl Reply {
    /// The HTTP status, if a response arrived.
    pub fn status(&self) -> Option<u16> {
        self.answer.as_ref().ok().map(|answer| answer.status)
    }

    /// The response, if the request was accepted.
    pub fn into_accepted(self) -> Option<Answer> {
        self.answer.ok().filter(|_| self.outcome == Outcome::Accepted)
    }
}

impl std::fmt::Display for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.answer {
            Ok(answer) => write!(f, "{} {}", answer.status, answer.body),
            Err(error) => f.write_str(error),
        }
    }
}

/// The gaps between acknowledged writes.
struct WritePauses {
    last_write: Instant,
    longest: Duration,
}

impl WritePauses {
    fn end_pause(&mut self) {
        self.longest = self.longest.max(self.last_write.elapsed());
        self.last_write = Instant::now();
    }
}

/// The state that the threads of all tenants share.
pub struct Workload {
    retry: Retry,
    is_finishing: AtomicBool,
    is_aborted: AtomicBool,
    tally: Mutex<Tally>,
    pauses: Mutex<WritePauses>,
}

/// Finishes a workload when it is dropped, and aborts it on a panic, so that a thread scope can join the tenants.
pub struct FinishGuard<'a>(&'a Workload);

impl Drop for FinishGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() { self.0.abort() } else { self.0.finish() }
    }
}

impl Workload {
    /// A workload without requests so far.
    pub fn new(retry: Retry) -> Workload {
        Workload {
            retry,
            is_finishing: AtomicBool::new(false),
            is_aborted: AtomicBool::new(false),
            tally: Mutex::default(),
            pauses: Mutex::new(WritePauses { last_write: Instant::now(), longest: Duration::ZERO }),
        }
    }

    /// Asks the tenants to clean up and return.
    pub fn finish(&self) {
        self.is_finishing.store(true, Ordering::Relaxed);
    }

    /// Finishes the workload when the result is dropped.
    pub fn finish_on_drop(&self) -> FinishGuard<'_> {
        FinishGuard(self)
    }

    /// Whether tenants should return.
    pub fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    /// Ends the workload without a cleanup: no further request is sent.
    pub fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.finish();
    }

    /// Whether requests are no longer sent.
    pub fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    /// The outcomes of all requests so far.
    pub fn tally(&self) -> Tally {
        lock(&self.tally).clone()
    }

    /// The longest time without an acknowledged write since the last call.
    pub fn take_longest_pause(&self) -> Duration {
        let mut pauses = lock(&self.pauses);
        pauses.end_pause();
        std::mem::take(&mut pauses.longest)
    }

    /// Panics if a tenant has reported a violation.
    #[track_caller]
    pub fn assert_no_violations(&self) {
        let violations = self.tally().violations;
        assert!(violations.is_empty(), "tenants found violations: {violations:#?}");
    }

    fn report_violation(&self, message: String) {
        let mut tally = lock(&self.tally);
        if tally.violations.len() < VIOLATIONS_MAX && !self.is_aborted() {
            // Printed at once, so that it appears beside the fault that caused it.
            println!("violation: {message}");
            tally.violations.push(message);
        }
    }

    /// Sends a request, first to the endpoint with the index `first` modulo their number, and records its outcome.
    pub fn send(&self, endpoints: &[Client], first: usize, request: Request<'_>) -> Reply {
        let reply = self.send_with_retries(endpoints, first, request);
        let mut tally = lock(&self.tally);
        tally.count_request(request.kind, &reply);
        if reply.outcome == Outcome::Accepted && request.method != "GET" {
            tally.writes += 1;
            lock(&self.pauses).end_pause();
        }
        reply
    }

    fn send_with_retries(&self, endpoints: &[Client], first: usize, request: Request<'_>) -> Reply {
        let key = unique_name("request");
        let mut headers = request.headers.to_vec();
        if self.retry != Retry::Never {
            headers.push(("idempotency-key", &key));
        }
        let body = (!request.body.is_null()).then(|| request.body.to_string().into_bytes());
        let begun = Instant::now();
        let mut attempt = 0;
        while !self.is_aborted() {
            let client = &endpoints[(first + attempt) % endpoints.len()];
            let answer = client.send(request.method, request.path, &headers, body.as_deref());
            let is_repeated_delete = request.method == "DELETE" && attempt > 0;
            let outcome =
                answer.as_ref().map_or(Outcome::Unknown, |answer| self.retry.classify(answer, is_repeated_delete));
            let reply = Reply { outcome, answer };
            lock(&self.tally).count_attempt(attempt, &reply);
            if outcome != Outcome::Unknown {
                return reply;
            }
            // Also without a retry, or a tenant would spin while the cell is down.
            pause(RETRY_PAUSE);
            if self.retry.time_limit().is_none_or(|limit| begun.elapsed() > limit) {
                return reply;
            }
            attempt += 1;
        }
        Reply { outcome: Outcome::Unknown, answer: Err("the workload was aborted".to_owned()) }
    }
}

/// Unique across workloads, so that a later one on the same cell gets no replays and no servers of an earlier one.
fn unique_name(prefix: &str) -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    format!("{prefix}-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Ignores poisoning: a failed check panics with locks held, and the figures are still needed afterwards.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
