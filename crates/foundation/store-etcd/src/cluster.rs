//! Calls to etcd, with failover between its members.
//!
//! The member that answered last is tried first. A failing member is tried last, with exponential backoff. A read fails
//! over until its timeout. A write fails over only if it certainly was not applied; otherwise its caller must determine
//! the outcome. A slow call is given up before its timeout if [`crate::health`] has evidence that it will not be answered.
//! Calls that etcd may still be working on are repeated only within a retry budget.
//!
//! A process may have two identities. The one that etcd accepted last is used first, and a denied call is repeated with the other.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use throttle::RetryBudget;
use tokio::sync::Notify;
use tonic::{Code, Request, Status, Streaming};
use world::{BoxFuture, World};

use crate::User;
use crate::connection::{Connection, is_unsent, unsent};
use crate::endpoint::Endpoint;
use crate::health::{Attempt, Failover, Health};
use crate::history::History;
use crate::keys::Keys;
use crate::member::{Member, Purpose};
use crate::wire::pb::auth_client::AuthClient;
use crate::wire::pb::kv_client::KvClient;
use crate::wire::pb::watch_client::WatchClient;
use crate::wire::{self, pb};

/// The call timeout: longer than an election.
const CALL_WAIT_MAX: Duration = Duration::from_millis(2500);
/// The members are probed while a call has taken longer than this.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// How often a slow call examines the results of the probes.
const JUDGE_EVERY: Duration = Duration::from_millis(50);
/// Idempotent calls are retried for this long if no member answers.
const RETRY_TIMEOUT: Duration = Duration::from_secs(6);
/// Between two rounds in which no member answered.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// etcd's error while the alarm `CORRUPT` is raised.
const CORRUPT: &str = "corrupt cluster";
const NO_SPACE: &str = "etcd is out of space (alarm NOSPACE): run `mainstay quorum defrag`, which includes etcdctl's `alarm disarm`; or raise \
     ETCD_QUOTA_BACKEND_BYTES on all members";

/// A call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The call had no effect: no member was reachable, or there is no leader.
    #[error("{0}")]
    NotSent(String),
    /// etcd refused the call, and would again.
    #[error("{0}")]
    Refused(String),
    /// The outcome is unknown.
    #[error("{0}")]
    Lost(String),
    /// The requested revision is compacted.
    #[error("etcd no longer has that revision")]
    Compacted,
    /// etcd is out of space. Most calls with this error were not applied, but the write that filled etcd was.
    #[error("{}", NO_SPACE)]
    Full,
}

impl CallError {
    /// Whether etcd refuses the call because of an alarm.
    pub(crate) fn is_alarm(&self) -> bool {
        *self == CallError::Full || matches!(self, CallError::Refused(why) if why.ends_with(CORRUPT))
    }

    /// Whether the user lacks the rights for the call.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, CallError::Refused(why) if why.ends_with("permission denied"))
    }
}

/// A client of an etcd cluster.
pub(crate) struct Cluster {
    world: World,
    /// The members, with separate connections for each identity. The lists only grow, so indexes stay valid.
    by_identity: Mutex<Vec<Vec<Arc<Member>>>>,
    /// The identity that is used first.
    identity: AtomicUsize,
    health: Arc<Mutex<Health>>,
    pub(crate) history: Arc<History>,
    /// Notified when the preferred member changes.
    switched: Notify,
    /// Notified when a member fails a call.
    failed: Notify,
    /// The key that probes read.
    probe_key: Bytes,
    /// Separate budgets, so that many reads cannot keep the committer from failing over.
    read_budget: RetryBudget,
    write_budget: RetryBudget,
    call_wait_max: Duration,
    #[cfg(test)]
    failovers: AtomicUsize,
    /// The writes that etcd has refused for lack of space.
    pub(crate) space_refusals: AtomicUsize,
    /// The rounds in which no member has answered.
    pub(crate) transient_failures: AtomicUsize,
    user: Option<User>,
    token: Mutex<Option<String>>,
}

/// A call, across its attempts.
struct Job<'a, T> {
    purpose: Purpose,
    call_fn: &'a CallFn<'a, T>,
    is_idempotent: bool,
    /// The timeout of an attempt.
    wait_max: Duration,
    /// An attempt timed out, and the budget allows no other.
    is_exhausted: bool,
}

impl Cluster {
    pub(crate) fn new(world: &World, by_identity: Vec<Vec<Endpoint>>, keys: &Keys, user: Option<User>) -> Cluster {
        let count = by_identity.first().map_or(1, Vec::len);
        // Spreads the processes of a cell over the members.
        let preferred = usize::try_from(world.random_below(count as u64)).unwrap_or(0);
        let members = |all: Vec<Endpoint>| all.into_iter().map(Member::new).map(Arc::new).collect();
        Cluster {
            world: world.clone(),
            by_identity: Mutex::new(by_identity.into_iter().map(members).collect()),
            identity: AtomicUsize::new(0),
            health: Arc::new(Mutex::new(Health::new(count, preferred))),
            switched: Notify::new(),
            failed: Notify::new(),
            history: Arc::new(History::new(keys.clone())),
            probe_key: keys.head(),
            read_budget: RetryBudget::default(),
            write_budget: RetryBudget::default(),
            call_wait_max: CALL_WAIT_MAX,
            #[cfg(test)]
            failovers: AtomicUsize::new(0),
            space_refusals: AtomicUsize::new(0),
            transient_failures: AtomicUsize::new(0),
            user,
            token: Mutex::default(),
        }
    }

    /// A transaction that changes something.
    pub(crate) async fn change(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        let call_fn = |call| Arc::clone(&self.history).run_txn(call, request.clone()).boxed();
        let (purpose, wait_max) = (Purpose::Calls, self.call_wait_max);
        let mut job = Job { purpose, call_fn: &call_fn, is_idempotent: false, wait_max, is_exhausted: false };
        let (_, response) = self.round(&mut job).await?;
        self.health.lock().observe_term(term(&response));
        Ok(response)
    }

    /// A transaction that only reads.
    pub(crate) async fn read(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.read_within(request, 1).await
    }

    /// The same, if an attempt may take this many call timeouts.
    pub(crate) async fn read_within(
        &self,
        request: pb::TxnRequest,
        timeouts: u32,
    ) -> Result<pb::TxnResponse, CallError> {
        let call_fn = |call| Arc::clone(&self.history).run_txn(call, request.clone()).boxed();
        let (_, response) = self.with_retries(Purpose::Calls, &call_fn, self.call_wait_max * timeouts).await?;
        self.health.lock().observe_term(term(&response));
        Ok(response)
    }

    /// Compacts the history before `revision`.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), CallError> {
        let request = pb::CompactionRequest { revision: revision.cast_signed(), physical: false };
        let compact = |call: Call| {
            let mut client = KvClient::new(call.connection.clone());
            async move { client.compact(call.with(request)?).await.map(drop) }.boxed()
        };
        self.run_idempotent(&compact).await
    }

    /// An idempotent query to any member.
    pub(crate) async fn query<T: Send>(&self, call_fn: &CallFn<'_, T>) -> Result<T, CallError> {
        self.with_retries(Purpose::Calls, call_fn, self.call_wait_max).await.map(|(_, answer)| answer)
    }

    /// An idempotent call without a result.
    pub(crate) async fn run_idempotent(&self, call_fn: &CallFn<'_, ()>) -> Result<(), CallError> {
        self.query(call_fn).await
    }

    /// Opens the watch `create` on any member that has a leader, and returns that member too.
    pub(crate) async fn watch(&self, create: pb::WatchCreateRequest) -> Result<(usize, WatchStream), CallError> {
        let watch = |call: Call| {
            let request = pb::watch_request::RequestUnion::CreateRequest(create.clone());
            let create = pb::WatchRequest { request_union: Some(request) };
            // The request stream stays open: closing it would end the watch.
            let requests = stream::iter([create]).chain(stream::pending());
            let mut client = WatchClient::new(call.connection.clone()).max_decoding_message_size(usize::MAX);
            let history = Arc::clone(&self.history);
            let open = async move {
                history.admit(&call).await?;
                let responses = created(client.watch(call.with(requests)?).await?.into_inner()).await?;
                let accepted = responses.and_then(move |it| Arc::clone(&history).accept_events(call.clone(), it));
                Ok::<WatchStream, Status>(accepted.boxed())
            };
            open.boxed()
        };
        self.with_retries(Purpose::Watches, &watch, self.call_wait_max).await
    }

    /// Waits until calls go to another member than `member`. A watch follows them, because it cannot distinguish a hanging
    /// member from an idle cell.
    pub(crate) async fn switched_from(&self, member: usize) {
        loop {
            let switched = self.switched.notified();
            if self.preferred() != member {
                return;
            }
            switched.await;
        }
    }

    /// The members, with the identity that is in use.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let identity = self.identity.load(Ordering::Relaxed);
        let active = self.health.lock().active();
        active.into_iter().map(|index| self.member(identity, index).endpoint.clone()).collect()
    }

    /// The member at `url`, which need not be one of the endpoints. `None` if the URL is invalid, or has another scheme.
    pub(crate) fn endpoint_at(&self, url: &str) -> Option<Endpoint> {
        self.endpoints().iter().find_map(|endpoint| endpoint.sibling(url))
    }

    /// Sends calls to the members at `urls` from now on, unless none of the URLs is usable.
    pub(crate) fn set_endpoints(&self, urls: &[String]) {
        let mut by_identity = self.by_identity.lock();
        for members in by_identity.iter_mut() {
            for url in urls {
                if !members.iter().any(|member| member.endpoint.url() == *url)
                    && let Some(endpoint) = members[0].endpoint.sibling(url).filter(|endpoint| endpoint.url() == *url)
                {
                    members.push(Arc::new(Member::new(endpoint)));
                }
            }
        }
        let members = &by_identity[0];
        let active: Vec<usize> =
            (0..members.len()).filter(|index| urls.contains(&members[*index].endpoint.url())).collect();
        self.update(|health| health.set_active(members.len(), &active));
    }

    fn member(&self, identity: usize, index: usize) -> Arc<Member> {
        Arc::clone(&self.by_identity.lock()[identity][index])
    }

    /// Completes when a member has failed a call since the previous completion.
    pub(crate) async fn wait_for_failure(&self) {
        self.failed.notified().await;
    }

    /// A call on `connection`, without failover.
    pub(crate) fn call_on(&self, connection: Connection) -> Call {
        Call { connection, token: self.token.lock().clone() }
    }

    /// The member that is asked first.
    pub(crate) fn preferred(&self) -> usize {
        self.health.lock().preferred()
    }

    /// Asks the other members first for a while.
    pub(crate) fn avoid(&self, member: usize) {
        self.health.lock().failed(member, self.world.now());
        self.failed.notify_one();
    }

    /// Retries an idempotent call until a member answers, or the timeout or the budget is used up.
    async fn with_retries<T: Send>(
        &self,
        purpose: Purpose,
        call_fn: &CallFn<'_, T>,
        wait_max: Duration,
    ) -> Result<(usize, T), CallError> {
        let until = self.world.now() + RETRY_TIMEOUT;
        let mut job = Job { purpose, call_fn, is_idempotent: true, wait_max, is_exhausted: false };
        loop {
            match self.round(&mut job).await {
                Err(CallError::NotSent(_) | CallError::Lost(_)) if !job.is_exhausted && self.world.now() < until => {}
                answer => return answer,
            }
            self.world.sleep(self.jitter(ROUND_PAUSE)).await;
        }
    }

    /// Between one and two times `span`.
    pub(crate) fn jitter(&self, span: Duration) -> Duration {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX).max(1);
        span + Duration::from_micros(self.world.random_below(micros))
    }

    /// Asks the members with one identity, and with the other if etcd denies the call.
    async fn round<T: Send>(&self, job: &mut Job<'_, T>) -> Result<(usize, T), CallError> {
        if let Some(fault) = self.history.fault() {
            return Err(CallError::Refused(fault.to_string()));
        }
        let first = self.identity.load(Ordering::Relaxed);
        let other = (first + 1) % self.by_identity.lock().len();
        let mut identity = first;
        loop {
            let answer = self.round_as(identity, job).await;
            if matches!(answer, Err(CallError::NotSent(_) | CallError::Lost(_))) {
                self.transient_failures.fetch_add(1, Ordering::Relaxed);
            }
            let is_denied = answer.as_ref().is_err_and(CallError::is_denial);
            if is_denied && other != first {
                // The certificate may be replaced before the next attempt.
                self.by_identity.lock()[identity].iter().for_each(|member| member.disconnect(job.purpose));
            }
            if !is_denied || identity == other {
                if answer.is_ok() && identity != first {
                    self.identity.store(identity, Ordering::Relaxed);
                }
                return answer;
            }
            identity = other;
        }
    }

    /// Tries each member once. A call with an unknown outcome is retried only if it is idempotent.
    async fn round_as<T: Send>(&self, identity: usize, job: &mut Job<'_, T>) -> Result<(usize, T), CallError> {
        let budget = if job.is_idempotent { &self.read_budget } else { &self.write_budget };
        let mut last = CallError::NotSent("there is no member to ask".into());
        let ranking = self.health.lock().ranking(self.world.now());
        for index in ranking {
            let member = self.member(identity, index);
            let is_sent = AtomicBool::new(false);
            let attempt = self.health.lock().begin(index, self.world.now());
            let call = pin!(self.try_one(&member, job.purpose, job.call_fn, job.wait_max, &is_sent));
            let status = match select(call, pin!(self.supervise(identity, &attempt, budget))).await {
                Either::Left((Ok(answer), _)) => {
                    budget.succeeded();
                    self.update(|health| health.succeeded(&attempt));
                    return Ok((index, answer));
                }
                Either::Left((Err(status), _)) => status,
                // The rest of the ranking is outdated, so the round ends.
                Either::Right((Failover { reason, to }, _)) => {
                    #[cfg(test)]
                    self.failovers.fetch_add(1, Ordering::Relaxed);
                    self.update(|health| health.prefer(to));
                    let text = format!("{}: {reason}", member.endpoint);
                    let is_sent = is_sent.load(Ordering::Relaxed);
                    return Err(if is_sent { CallError::Lost(text) } else { CallError::NotSent(text) });
                }
            };
            let error = self.verdict(&member.endpoint, &status);
            match error {
                CallError::Refused(_) | CallError::Compacted | CallError::Full => return Err(error),
                CallError::NotSent(_) => self.avoid(index),
                CallError::Lost(_) => {
                    self.avoid(index);
                    // After a broken connection or an election, a retry adds no load: the first attempt has ended.
                    let timed_out = status.code() == Code::DeadlineExceeded || status.message().contains("timed out");
                    job.is_exhausted = job.is_idempotent && timed_out && !budget.try_retry(self.world.now());
                    if !job.is_idempotent || job.is_exhausted {
                        return Err(error);
                    }
                }
            }
            last = error;
        }
        Err(last)
    }

    /// Changes the members' state, and wakes the watches if another member is preferred now.
    fn update(&self, change: impl FnOnce(&mut Health)) {
        let mut health = self.health.lock();
        let before = health.preferred();
        change(&mut health);
        if health.preferred() != before {
            self.switched.notify_waiters();
        }
    }

    /// Probes the members once `attempt` is slow, and returns when it should be given up.
    async fn supervise(&self, identity: usize, attempt: &Attempt, budget: &RetryBudget) -> Failover {
        self.world.sleep(SLOW_AFTER).await;
        // A single member has no alternative, unless a learner was promoted meanwhile.
        while self.health.lock().active().len() == 1 {
            self.failed.notify_one();
            self.world.sleep(SLOW_AFTER).await;
        }
        loop {
            let now = self.world.now();
            let failover = self.health.lock().judge(attempt, now);
            if let Some(failover) = failover.filter(|_| budget.try_retry(now)) {
                return failover;
            }
            let due = self.health.lock().start_probes(now);
            due.into_iter().for_each(|index| self.probe(index, self.member(identity, index)));
            self.world.sleep(JUDGE_EVERY).await;
        }
    }

    /// Starts a linearizable read of one key. It has its own task, because all slow calls share its result.
    fn probe(&self, index: usize, member: Arc<Member>) {
        let (world, health, token) = (self.world.clone(), Arc::clone(&self.health), self.token.lock().clone());
        let success = vec![wire::read(wire::range(self.probe_key.clone()))];
        self.world.spawn("etcd probe", async move {
            let read = async {
                let connection = member.connection(&world, Purpose::Calls).await?;
                txn(Call { connection, token }, pb::TxnRequest { success, ..pb::TxnRequest::default() }).await
            };
            let response = world.timeout(CALL_WAIT_MAX, read).await.ok().and_then(Result::ok);
            health.lock().probed(index, response.as_ref().map(term), world.now());
        });
    }

    async fn try_one<T: Send>(
        &self,
        member: &Member,
        purpose: Purpose,
        call_fn: &CallFn<'_, T>,
        wait_max: Duration,
        is_sent: &AtomicBool,
    ) -> Result<T, Status> {
        let connection = member.connection(&self.world, purpose).await?;
        let token = self.token(&connection).await?;
        let call = Call { connection: connection.clone(), token };
        is_sent.store(true, Ordering::Relaxed);
        match self.world.timeout(wait_max, call_fn(call)).await {
            Ok(answer) => answer,
            Err(_) => {
                // Other calls to this member will not be answered either, and a watch would not notice.
                member.abort(&connection).await;
                Err(Status::deadline_exceeded("the member did not answer in time"))
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn forge_token(&self, token: &str) {
        *self.token.lock() = Some(token.to_owned());
    }

    /// The same client with another first member and call timeout.
    #[cfg(test)]
    pub(crate) fn pinned(self, member: usize, call_wait_max: Duration) -> Cluster {
        self.health.lock().prefer(member);
        Cluster { call_wait_max, ..self }
    }

    /// How many calls were given up before their timeout.
    #[cfg(test)]
    pub(crate) fn failovers(&self) -> usize {
        self.failovers.load(Ordering::Relaxed)
    }

    async fn token(&self, connection: &Connection) -> Result<Option<String>, Status> {
        let Some(user) = &self.user else { return Ok(None) };
        if let Some(token) = self.token.lock().clone() {
            return Ok(Some(token));
        }
        let request = pb::AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
        let mut client = AuthClient::new(connection.clone());
        let answer = self.world.timeout(CALL_WAIT_MAX, client.authenticate(request)).await;
        let answer = answer.map_err(|_| unsent("the login to etcd timed out".into()))?;
        let token = answer.map_err(|status| {
            let refused = status.message().starts_with("etcdserver:");
            if refused { status } else { unsent(status.message().to_owned()) }
        })?;
        let token = token.into_inner().token;
        *self.token.lock() = Some(token.clone());
        Ok(Some(token))
    }

    /// Classifies a failed call. Only explicit errors of etcd itself count as a refusal.
    fn verdict(&self, endpoint: &Endpoint, status: &Status) -> CallError {
        let text = format!("{endpoint}: {}", status.message());
        let message = status.message();
        if is_unsent(status) {
            return CallError::NotSent(message.to_owned());
        }
        if !message.starts_with("etcdserver:") {
            return CallError::Lost(text);
        }
        let old_token = message.contains("invalid auth token") || message.contains("revision of auth store is old");
        // A learner serves no calls; other members do.
        let learner = message.contains("learner");
        if old_token || learner || message == "etcdserver: no leader" || message == "etcdserver: too many requests" {
            if old_token {
                *self.token.lock() = None;
            }
            return CallError::NotSent(text);
        }
        if message.contains("revision has been compacted") {
            return CallError::Compacted;
        }
        if message.contains("database space exceeded") {
            self.space_refusals.fetch_add(1, Ordering::Relaxed);
            return CallError::Full;
        }
        let certain = [
            Code::InvalidArgument,
            Code::NotFound,
            Code::FailedPrecondition,
            Code::PermissionDenied,
            Code::Unauthenticated,
            Code::OutOfRange,
            Code::ResourceExhausted,
            Code::Unimplemented,
            Code::DataLoss,
        ];
        if certain.contains(&status.code()) { CallError::Refused(text) } else { CallError::Lost(text) }
    }
}

/// A call that can be made on any member.
pub(crate) type CallFn<'a, T> = dyn Fn(Call) -> BoxFuture<'static, Result<T, Status>> + Send + Sync + 'a;

/// The responses of a watch.
pub(crate) type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

/// Everything that a call needs.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) connection: Connection,
    token: Option<String>,
}

impl Call {
    /// A request with etcd's metadata. A member without a leader must fail it at once instead of waiting.
    pub(crate) fn with<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = self.local(message)?;
        request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
        Ok(request)
    }

    /// A request that a member answers from its own state, also without a leader.
    pub(crate) fn local<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        if let Some(token) = &self.token {
            let value = token.parse().map_err(|_| unsent("etcd's token is not valid header text".into()))?;
            metadata.insert("token", value);
        }
        Ok(request)
    }
}

pub(crate) fn txn(call: Call, request: pb::TxnRequest) -> BoxFuture<'static, Result<pb::TxnResponse, Status>> {
    let mut client = KvClient::new(call.connection.clone()).max_decoding_message_size(usize::MAX);
    async move { Ok(client.txn(call.with(request)?).await?.into_inner()) }.boxed()
}

fn term(response: &pb::TxnResponse) -> u64 {
    response.header.map_or(0, |header| header.raft_term)
}

/// Reads the first response of a watch, in which etcd confirms or denies it. Events follow in later responses.
async fn created(mut stream: Streaming<pb::WatchResponse>) -> Result<Streaming<pb::WatchResponse>, Status> {
    let first = stream.message().await?.ok_or_else(|| Status::unavailable("the watch ended at once"))?;
    if !first.canceled {
        return Ok(stream);
    }
    let reason = first.cancel_reason.rsplit("etcdserver: ").next().unwrap_or_default();
    Err(Status::permission_denied(format!("etcdserver: {reason}")))
}

/// A shared client.
pub(crate) type Etcd = Arc<Cluster>;
