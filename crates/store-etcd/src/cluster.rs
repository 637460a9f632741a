//! Calls to any member of etcd that can answer.
//!
//! The member that answered last is asked first. A member that fails is asked after the others, for a pause that doubles while
//! it keeps failing. A read continues with the next member until its time is over. A change continues only if it certainly did
//! not happen; otherwise its caller has to find out.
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
use crate::connection::{Line, is_unsent, unsent};
use crate::endpoint::Endpoint;
use crate::wire::pb;
use crate::wire::pb::auth_client::AuthClient;
use crate::wire::pb::kv_client::KvClient;
use crate::wire::pb::watch_client::WatchClient;

/// Connecting takes no longer.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(1);
/// An answer takes no longer; etcd finds a new leader within a second or two.
const CALL_WAIT_MAX: Duration = Duration::from_millis(2500);
/// Harmless calls are given up after this time if no member answers.
const PATIENCE: Duration = Duration::from_secs(6);
/// Between two rounds in which no member answered.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// How long a member that failed is asked last: at first, and at most.
const AVOID_FIRST: Duration = Duration::from_millis(250);
const AVOID_MAX: Duration = Duration::from_secs(16);

const NO_SPACE: &str = "etcd is out of space: compact its history (etcdctl compact), defragment each member (etcdctl defrag), \
     then disarm the alarm (etcdctl alarm disarm), all of it as etcd's root; or give it more (--quota-backend-bytes)";

/// A call came to nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// Nothing was done: no member could be reached, or they have no leader.
    NotSent(String),
    /// etcd refuses, and would again.
    Refused(String),
    /// It may have been done.
    Lost(String),
    /// The revision that was asked for is gone.
    Compacted,
    /// etcd is out of space. Calls that get this answer have mostly not been carried out; but the change that filled it has
    /// been.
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

/// etcd.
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
    /// Apart from calls: a watcher that does not read must not hold up what is answered at once.
    watches: Slot,
    avoid: Mutex<Avoid>,
}

/// A connection, once it is made.
type Slot = tokio::sync::Mutex<Option<Line>>;

/// The purpose of a connection.
#[derive(Clone, Copy)]
enum Purpose {
    Calls,
    Watches,
}

#[derive(Clone, Copy, Default)]
struct Avoid {
    pause: Duration,
    until: Mono,
}

impl Cluster {
    pub(crate) fn new(world: &World, by_identity: Vec<Vec<Endpoint>>, user: Option<User>) -> Cluster {
        let member =
            |endpoint| Member { endpoint, calls: Slot::default(), watches: Slot::default(), avoid: Mutex::default() };
        // Not all processes of a cell shall begin with the same member.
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
        self.patiently(Purpose::Calls, &|call| txn(call, request.clone())).await
    }

    /// Makes etcd forget what was before `revision`.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), CallError> {
        let request = pb::CompactionRequest { revision: revision.cast_signed() };
        let compact = |call: Call| {
            let mut client = KvClient::new(call.line.clone());
            async move { client.compact(call.with(request)?).await.map(drop) }.boxed()
        };
        self.again(&compact).await
    }

    /// A question to any member.
    pub(crate) async fn ask<T: Send>(&self, act: &Act<'_, T>) -> Result<T, CallError> {
        self.patiently(Purpose::Calls, act).await
    }

    /// Something that may be done twice.
    pub(crate) async fn again(&self, act: &Act<'_, ()>) -> Result<(), CallError> {
        self.patiently(Purpose::Calls, act).await
    }

    /// A stream of what `create` asks for, from any member that has a leader.
    pub(crate) async fn watch(
        &self,
        create: pb::WatchCreateRequest,
    ) -> Result<Streaming<pb::WatchResponse>, CallError> {
        let watch = |call: Call| {
            let request = pb::watch_request::RequestUnion::CreateRequest(create.clone());
            let create = pb::WatchRequest { request_union: Some(request) };
            // The stream of requests stays open: its end would be the end of the watch.
            let requests = stream::iter([create]).chain(stream::pending());
            let mut client = WatchClient::new(call.line.clone()).max_decoding_message_size(usize::MAX);
            async move { created(client.watch(call.with(requests)?).await?.into_inner()).await }.boxed()
        };
        self.patiently(Purpose::Watches, &watch).await
    }

    /// Repeats a harmless call until a member answers or the time is over.
    async fn patiently<T: Send>(&self, purpose: Purpose, act: &Act<'_, T>) -> Result<T, CallError> {
        let until = self.world.now() + PATIENCE;
        loop {
            match self.round(purpose, act, true).await {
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
    async fn round<T: Send>(&self, purpose: Purpose, act: &Act<'_, T>, harmless: bool) -> Result<T, CallError> {
        let first = self.identity.load(Ordering::Relaxed);
        let other = (first + 1) % self.by_identity.len();
        let mut identity = first;
        loop {
            let members = &self.by_identity[identity];
            let answer = self.round_as(members, purpose, act, harmless).await;
            let is_denied = answer.as_ref().is_err_and(CallError::is_denial);
            if is_denied && other != first {
                // The certificate may be replaced before the next attempt. Calls in progress keep their connection.
                for member in members {
                    drop(member.slot(purpose).try_lock().map(|mut line| line.take()));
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

    /// Asks one member after the other, each once. A call that may have been carried out is repeated only if it is `harmless`.
    async fn round_as<T: Send>(
        &self,
        members: &[Member],
        purpose: Purpose,
        act: &Act<'_, T>,
        harmless: bool,
    ) -> Result<T, CallError> {
        let mut last = CallError::NotSent("there is no member to ask".into());
        for index in self.order(members) {
            let member = &members[index];
            let error = match self.try_one(member, purpose, act).await {
                Ok(done) => {
                    *member.avoid.lock() = Avoid::default();
                    self.first.store(index, Ordering::Relaxed);
                    return Ok(done);
                }
                Err(status) => self.verdict(&member.endpoint, &status),
            };
            match error {
                CallError::Refused(_) | CallError::Compacted | CallError::Full => return Err(error),
                CallError::NotSent(_) => member.avoid(self.world.now()),
                CallError::Lost(_) => {
                    member.avoid(self.world.now());
                    if !harmless {
                        return Err(error);
                    }
                }
            }
            last = error;
        }
        Err(last)
    }

    /// The members in the order in which they should be asked.
    fn order(&self, members: &[Member]) -> Vec<usize> {
        let (now, first, count) = (self.world.now(), self.first.load(Ordering::Relaxed), members.len());
        let mut order: Vec<usize> = (0..count).map(|step| (first + step) % count).collect();
        order.sort_by_key(|index| Some(members[*index].avoid.lock().until).filter(|until| *until > now));
        order
    }

    async fn try_one<T: Send>(&self, member: &Member, purpose: Purpose, act: &Act<'_, T>) -> Result<T, Status> {
        let connecting = self.world.timeout(CONNECT_WAIT_MAX, member.line(&self.world, purpose)).await;
        let late = |_| unsent(format!("cannot connect to {} in time", member.endpoint));
        let line = connecting.map_err(late)??;
        let token = self.token(&line).await?;
        let call = Call { line: line.clone(), token };
        match self.world.timeout(CALL_WAIT_MAX, act(call)).await {
            Ok(answer) => answer,
            Err(_) => {
                // Other calls to this member will not be answered either, and a watch does not notice.
                member.cut(&line).await;
                Err(Status::deadline_exceeded(format!("{} did not answer in time", member.endpoint)))
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn forge_token(&self, token: &str) {
        *self.token.lock() = Some(token.to_owned());
    }

    async fn token(&self, line: &Line) -> Result<Option<String>, Status> {
        let Some(user) = &self.user else { return Ok(None) };
        if let Some(token) = self.token.lock().clone() {
            return Ok(Some(token));
        }
        let request = pb::AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
        let mut client = AuthClient::new(line.clone());
        let answer = self.world.timeout(CALL_WAIT_MAX, client.authenticate(request)).await;
        let answer = answer.map_err(|_| unsent("etcd did not let us log in in time".into()))?;
        let token = answer.map_err(|status| {
            let refused = status.message().starts_with("etcdserver:");
            if refused { status } else { unsent(status.message().to_owned()) }
        })?;
        let token = token.into_inner().token;
        *self.token.lock() = Some(token.clone());
        Ok(Some(token))
    }

    /// The meaning of a failed call. Only explicit errors of etcd itself count as a refusal.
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
        // A member that is being added answers only once it has caught up; others do.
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
pub(crate) type Act<'a, T> = dyn Fn(Call) -> BoxFuture<'static, Result<T, Status>> + Send + Sync + 'a;

/// Everything that a call needs.
pub(crate) struct Call {
    pub(crate) line: Line,
    token: Option<String>,
}

impl Call {
    /// A request with what etcd wants to know beside it. A member without a leader shall say so at once, instead of hoping.
    pub(crate) fn with<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            let value = token.parse().map_err(|_| unsent("etcd's token is no text".into()))?;
            metadata.insert("token", value);
        }
        Ok(request)
    }
}

fn txn(call: Call, request: pb::TxnRequest) -> BoxFuture<'static, Result<pb::TxnResponse, Status>> {
    let mut client = KvClient::new(call.line.clone()).max_decoding_message_size(usize::MAX);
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

    async fn line(&self, world: &World, purpose: Purpose) -> Result<Line, Status> {
        // Callers that come meanwhile wait for the same attempt.
        let mut slot = self.slot(purpose).lock().await;
        if let Some(line) = slot.as_ref().filter(|line| !line.is_closed()) {
            return Ok(line.clone());
        }
        // Boxed: a handshake is large, and most calls find a connection.
        let line = Box::pin(Line::connect(world, &self.endpoint)).await?;
        *slot = Some(line.clone());
        Ok(line)
    }

    /// Breaks `line`, and the watches too if that was not done yet.
    async fn cut(&self, line: &Line) {
        line.cut();
        let first = self.calls.lock().await.take_if(|there| there.is(line)).is_some();
        if first && let Some(watches) = self.watches.lock().await.take() {
            watches.cut();
        }
    }

    fn avoid(&self, now: Mono) {
        let mut avoid = self.avoid.lock();
        avoid.pause = (avoid.pause * 2).clamp(AVOID_FIRST, AVOID_MAX);
        avoid.until = now + avoid.pause;
    }
}

/// Shared by all who use it.
pub(crate) type Etcd = Arc<Cluster>;
