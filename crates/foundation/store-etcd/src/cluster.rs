//! Calls to etcd, with failover between its members.
//!
//! The member that answered last is tried first. A failing member is tried last, with exponential backoff. A read fails
//! over until its timeout. A write fails over only if it certainly was not applied; otherwise its caller must determine
//! the outcome.
//!
//! A process may have two identities. The one that etcd accepted last is used first, and a denied call is repeated with the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::stream;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tonic::{Code, Request, Status, Streaming};
use world::{BoxFuture, Mono, World};

use crate::User;
use crate::connection::{Connection, is_unsent, unsent};
use crate::endpoint::Endpoint;
use crate::wire::pb;
use crate::wire::pb::auth_client::AuthClient;
use crate::wire::pb::kv_client::KvClient;
use crate::wire::pb::watch_client::WatchClient;

/// The connect timeout.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(1);
/// The call timeout; etcd elects a new leader within a second or two.
const CALL_WAIT_MAX: Duration = Duration::from_millis(2500);
/// Idempotent calls are retried for this long if no member answers.
const RETRY_TIMEOUT: Duration = Duration::from_secs(6);
/// Between two rounds in which no member answered.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// The initial and the maximum backoff of a failed member.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

const NO_SPACE: &str = "etcd is out of space: compact its history (etcdctl compact), defragment each member (etcdctl defrag), \
     then disarm the alarm (etcdctl alarm disarm), all of it as etcd's root; or give it more (--quota-backend-bytes)";

/// A call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The call had no effect: no member was reachable, or there is no leader.
    NotSent(String),
    /// etcd refused the call, and would again.
    Refused(String),
    /// The outcome is unknown.
    Lost(String),
    /// The requested revision is compacted.
    Compacted,
    /// etcd is out of space. Most calls with this error were not applied, but the write that filled etcd was.
    Full,
}

impl CallError {
    /// Whether the user lacks the rights for the call.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, CallError::Refused(why) if why.ends_with("permission denied"))
    }
}

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CallError::NotSent(why) | CallError::Refused(why) | CallError::Lost(why) => f.write_str(why),
            CallError::Compacted => f.write_str("etcd no longer has that revision"),
            CallError::Full => f.write_str(NO_SPACE),
        }
    }
}

/// A client of an etcd cluster.
pub(crate) struct Cluster {
    world: World,
    /// The members, with separate connections for each identity.
    by_identity: Vec<Vec<Member>>,
    /// The identity that is used first.
    identity: AtomicUsize,
    /// The member that is asked first.
    first: AtomicUsize,
    user: Option<User>,
    token: Mutex<Option<String>>,
}

struct Member {
    endpoint: Endpoint,
    calls: Slot,
    /// Separate from calls: a watcher that does not read must not block unary responses.
    watches: Slot,
    backoff: Mutex<Backoff>,
}

/// A connection, once it is established.
type Slot = tokio::sync::Mutex<Option<Connection>>;

/// The purpose of a connection.
#[derive(Clone, Copy)]
enum Purpose {
    Calls,
    Watches,
}

#[derive(Clone, Copy, Default)]
struct Backoff {
    pause: Duration,
    until: Mono,
}

impl Cluster {
    pub(crate) fn new(world: &World, by_identity: Vec<Vec<Endpoint>>, user: Option<User>) -> Cluster {
        let member =
            |endpoint| Member { endpoint, calls: Slot::default(), watches: Slot::default(), backoff: Mutex::default() };
        // Spreads the processes of a cell over the members.
        let first = usize::try_from(world.random_below(by_identity.first().map_or(1, Vec::len) as u64)).unwrap_or(0);
        Cluster {
            world: world.clone(),
            by_identity: by_identity.into_iter().map(|all| all.into_iter().map(member).collect()).collect(),
            identity: AtomicUsize::new(0),
            first: AtomicUsize::new(first),
            user,
            token: Mutex::default(),
        }
    }

    /// A transaction that changes something.
    pub(crate) async fn change(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.round(Purpose::Calls, &|call| txn(call, request.clone()), false).await
    }

    /// A transaction that only reads.
    pub(crate) async fn read(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.with_retries(Purpose::Calls, &|call| txn(call, request.clone())).await
    }

    /// Compacts the history before `revision`.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), CallError> {
        let request = pb::CompactionRequest { revision: revision.cast_signed() };
        let compact = |call: Call| {
            let mut client = KvClient::new(call.connection.clone());
            async move { client.compact(call.with(request)?).await.map(drop) }.boxed()
        };
        self.run_idempotent(&compact).await
    }

    /// An idempotent query to any member.
    pub(crate) async fn query<T: Send>(&self, call_fn: &CallFn<'_, T>) -> Result<T, CallError> {
        self.with_retries(Purpose::Calls, call_fn).await
    }

    /// An idempotent call without a result.
    pub(crate) async fn run_idempotent(&self, call_fn: &CallFn<'_, ()>) -> Result<(), CallError> {
        self.with_retries(Purpose::Calls, call_fn).await
    }

    /// Opens the watch `create` on any member that has a leader.
    pub(crate) async fn watch(
        &self,
        create: pb::WatchCreateRequest,
    ) -> Result<Streaming<pb::WatchResponse>, CallError> {
        let watch = |call: Call| {
            let request = pb::watch_request::RequestUnion::CreateRequest(create.clone());
            let create = pb::WatchRequest { request_union: Some(request) };
            // The request stream stays open: closing it would end the watch.
            let requests = stream::iter([create]).chain(stream::pending());
            let mut client = WatchClient::new(call.connection.clone()).max_decoding_message_size(usize::MAX);
            async move { created(client.watch(call.with(requests)?).await?.into_inner()).await }.boxed()
        };
        self.with_retries(Purpose::Watches, &watch).await
    }

    /// Retries an idempotent call until a member answers or the timeout expires.
    async fn with_retries<T: Send>(&self, purpose: Purpose, call_fn: &CallFn<'_, T>) -> Result<T, CallError> {
        let until = self.world.now() + RETRY_TIMEOUT;
        loop {
            match self.round(purpose, call_fn, true).await {
                Err(CallError::NotSent(_) | CallError::Lost(_)) if self.world.now() < until => {}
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
    async fn round<T: Send>(
        &self,
        purpose: Purpose,
        call_fn: &CallFn<'_, T>,
        idempotent: bool,
    ) -> Result<T, CallError> {
        let first = self.identity.load(Ordering::Relaxed);
        let other = (first + 1) % self.by_identity.len();
        let mut identity = first;
        loop {
            let members = &self.by_identity[identity];
            let answer = self.round_as(members, purpose, call_fn, idempotent).await;
            let is_denied = answer.as_ref().is_err_and(CallError::is_denial);
            if is_denied && other != first {
                // The certificate may be replaced before the next attempt. Calls in progress keep their connection.
                for member in members {
                    drop(member.slot(purpose).try_lock().map(|mut connection| connection.take()));
                }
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

    /// Tries each member once. A call with an unknown outcome is retried only if it is `idempotent`.
    async fn round_as<T: Send>(
        &self,
        members: &[Member],
        purpose: Purpose,
        call_fn: &CallFn<'_, T>,
        idempotent: bool,
    ) -> Result<T, CallError> {
        let mut last = CallError::NotSent("there is no member to ask".into());
        for index in self.ranking(members) {
            let member = &members[index];
            let error = match self.try_one(member, purpose, call_fn).await {
                Ok(done) => {
                    *member.backoff.lock() = Backoff::default();
                    self.first.store(index, Ordering::Relaxed);
                    return Ok(done);
                }
                Err(status) => self.verdict(&member.endpoint, &status),
            };
            match error {
                CallError::Refused(_) | CallError::Compacted | CallError::Full => return Err(error),
                CallError::NotSent(_) => member.backoff(self.world.now()),
                CallError::Lost(_) => {
                    member.backoff(self.world.now());
                    if !idempotent {
                        return Err(error);
                    }
                }
            }
            last = error;
        }
        Err(last)
    }

    /// The members in the order in which to try them.
    fn ranking(&self, members: &[Member]) -> Vec<usize> {
        let (now, first, count) = (self.world.now(), self.first.load(Ordering::Relaxed), members.len());
        let mut ranking: Vec<usize> = (0..count).map(|step| (first + step) % count).collect();
        ranking.sort_by_key(|index| Some(members[*index].backoff.lock().until).filter(|until| *until > now));
        ranking
    }

    async fn try_one<T: Send>(&self, member: &Member, purpose: Purpose, call_fn: &CallFn<'_, T>) -> Result<T, Status> {
        let connecting = self.world.timeout(CONNECT_WAIT_MAX, member.connection(&self.world, purpose)).await;
        let late = |_| unsent(format!("cannot connect to {} in time", member.endpoint));
        let connection = connecting.map_err(late)??;
        let token = self.token(&connection).await?;
        let call = Call { connection: connection.clone(), token };
        match self.world.timeout(CALL_WAIT_MAX, call_fn(call)).await {
            Ok(answer) => answer,
            Err(_) => {
                // Other calls to this member will not be answered either, and a watch would not notice.
                member.abort(&connection).await;
                Err(Status::deadline_exceeded(format!("{} did not answer in time", member.endpoint)))
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn forge_token(&self, token: &str) {
        *self.token.lock() = Some(token.to_owned());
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
        // A learner answers only once it has caught up; other members can.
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

/// Everything that a call needs.
pub(crate) struct Call {
    pub(crate) connection: Connection,
    token: Option<String>,
}

impl Call {
    /// A request with etcd's metadata. A member without a leader must fail it at once instead of waiting.
    pub(crate) fn with<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            let value = token.parse().map_err(|_| unsent("etcd's token is not valid header text".into()))?;
            metadata.insert("token", value);
        }
        Ok(request)
    }
}

fn txn(call: Call, request: pb::TxnRequest) -> BoxFuture<'static, Result<pb::TxnResponse, Status>> {
    let mut client = KvClient::new(call.connection.clone()).max_decoding_message_size(usize::MAX);
    async move { Ok(client.txn(call.with(request)?).await?.into_inner()) }.boxed()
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

impl Member {
    fn slot(&self, purpose: Purpose) -> &Slot {
        match purpose {
            Purpose::Calls => &self.calls,
            Purpose::Watches => &self.watches,
        }
    }

    async fn connection(&self, world: &World, purpose: Purpose) -> Result<Connection, Status> {
        // Concurrent callers wait for the same attempt.
        let mut slot = self.slot(purpose).lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        // Boxed: a handshake is large, and most calls find a connection.
        let connection = Box::pin(Connection::connect(world, &self.endpoint)).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Aborts `connection`, and the watch connection too unless that was already done.
    async fn abort(&self, connection: &Connection) {
        connection.abort();
        let first = self.calls.lock().await.take_if(|current| current.is(connection)).is_some();
        if first && let Some(watches) = self.watches.lock().await.take() {
            watches.abort();
        }
    }

    fn backoff(&self, now: Mono) {
        let mut backoff = self.backoff.lock();
        backoff.pause = (backoff.pause * 2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        backoff.until = now + backoff.pause;
    }
}

/// A shared client.
pub(crate) type Etcd = Arc<Cluster>;
