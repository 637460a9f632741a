//! The gRPC service.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, stream};
use names::Version;
use pki::{Identity, Role};
use proto::liveness::v1 as wire;
use proto::liveness::v1::liveness_service_server::LivenessService;
use rpc::{Link, Target, link_of, peer_of};
use tokio::sync::Notify;
use tonic::{Request, Response, Status};

use super::stream::{SessionSender, WatchSender};
use super::{ConfigDocument, Instance};
use crate::core::{Lock, ProcessKey, Report, SessionRequest, WatchFilter};
use crate::wire as convert;

/// The service of an instance.
pub struct Service(pub(super) Arc<Instance>);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The length of a secret.
const SECRET_BYTES: usize = 16;

fn rejected(reason: impl std::fmt::Display) -> Status {
    rpc::Error::no(reason).into()
}

/// The stored form of a secret: it does not permit a reader to resume the session.
fn lock(secret: &[u8]) -> Result<Lock, Status> {
    if secret.len() != SECRET_BYTES {
        return Err(rejected(format!("the secret of a session has {SECRET_BYTES} bytes")));
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, secret);
    digest.as_ref().try_into().map_err(|_| Status::internal("the digest has an unexpected length"))
}

/// The processes that one with the role `own` may watch: a node sees only control processes, and no other node.
fn permitted(own: Role, watch: &[String]) -> WatchFilter {
    match (convert::wanted_of(watch), own) {
        (WatchFilter::All, Role::Agent) => WatchFilter::Roles(Role::PARTS.into()),
        (WatchFilter::Roles(mut roles), Role::Agent) => {
            roles.retain(|role| Role::PARTS.contains(role));
            WatchFilter::Roles(roles)
        }
        (wanted, _) => wanted,
    }
}

fn process(peer: &Identity) -> ProcessKey {
    Arc::new((peer.role, peer.name.clone()))
}

#[async_trait::async_trait]
impl LivenessService for Service {
    type AttendStream = ResponseStream<wire::SessionResponse>;
    type WatchStream = ResponseStream<wire::WatchResponse>;
    type ExchangeStream = ResponseStream<wire::ExchangeResponse>;

    async fn attend(&self, request: Request<wire::SessionRequest>) -> Result<Response<Self::AttendStream>, Status> {
        let (peer, link) = (peer_of(&request)?, link_of(&request));
        let message = request.into_inner();
        let listing = convert::listing_of(peer, message.facts.unwrap_or_default()).map_err(rejected)?;
        let session_request = SessionRequest {
            listing,
            lock: lock(&message.secret)?,
            session: message.session,
            attempt: message.attempt,
            change: message.attempt << 32,
        };
        let wanted =
            (!message.watch.is_empty()).then(|| permitted(session_request.listing.identity.role, &message.watch));
        let seen = convert::version_of(message.seen.as_ref());
        let sending =
            SessionSender::begin(&self.0, session_request, wanted, seen, message.config, link).map_err(rejected)?;
        let outgoing = stream::unfold(sending, |mut sending| async move {
            let outgoing = sending.next().await?;
            Some((Ok(wire::SessionResponse { payload: Some(outgoing) }), sending))
        });
        Ok(Response::new(Box::pin(outgoing)))
    }

    async fn tell(&self, request: Request<wire::TellRequest>) -> Result<Response<wire::TellResponse>, Status> {
        let peer = peer_of(&request)?;
        let message = request.into_inner();
        let tried = convert::tried_of(message.tried());
        let facts = match message.facts {
            Some(facts) => Some((convert::listing_of(peer.clone(), facts).map_err(rejected)?, message.change)),
            None => None,
        };
        let asked = message.answers.filter(|number| !self.0.answered(&peer.to_string(), *number, tried));
        let (process, lock, message) = (process(&peer), lock(&message.secret)?, Report { facts, answers: asked });
        if self.0.with(|core, now| core.handle_report(now, &process, &lock, message)) {
            Ok(Response::new(wire::TellResponse {}))
        } else {
            Err(rpc::Error::not_now("this liveness instance does not know that session").into())
        }
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> Result<Response<wire::LeaveResponse>, Status> {
        let process = process(&peer_of(&request)?);
        let lock = lock(&request.into_inner().secret)?;
        self.0.with(|core, now| core.leave(now, &process, &lock));
        Ok(Response::new(wire::LeaveResponse {}))
    }

    async fn watch(&self, request: Request<wire::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let message = request.into_inner();
        let wanted = if message.roles.is_empty() { WatchFilter::All } else { convert::wanted_of(&message.roles) };
        let watching = WatchSender::begin(&self.0, wanted, convert::version_of(message.seen.as_ref()));
        let names = stream::unfold(watching, |mut watching| async move {
            let names = watching.next().await;
            Some((Ok(wire::WatchResponse { names: Some(names) }), watching))
        });
        Ok(Response::new(Box::pin(names)))
    }

    async fn exchange(
        &self,
        request: Request<wire::ExchangeRequest>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let (peer, link) = (peer_of(&request)?, link_of(&request));
        let message = request.into_inner();
        let heard = convert::version_of(message.heard.as_ref());
        let wake = Arc::new(Notify::new());
        let from = (process(&peer), link.clone());
        let watcher = {
            let mut inside = self.0.inside.lock();
            if let Some(link) = link {
                inside.incoming.insert(peer.to_string(), link);
            }
            let number = inside.watchers.add(&WatchFilter::All, &wake);
            if !message.endpoint.is_empty() {
                let caller = Target { role: peer.role, name: peer.name, endpoint: message.endpoint };
                inside.callers.insert(number, caller);
            }
            number
        };
        self.0.follow.notify_one();
        let sender = ExchangeSender {
            instance: Arc::clone(&self.0),
            from,
            watcher,
            wake,
            heard,
            config: 0,
            first: true,
            queue: Vec::new(),
        };
        let outgoing = stream::unfold(sender, |mut sender| async move {
            let outgoing = sender.next().await;
            Some((Ok(outgoing), sender))
        });
        Ok(Response::new(Box::pin(outgoing)))
    }

    async fn reach(&self, request: Request<wire::ReachRequest>) -> Result<Response<wire::ReachResponse>, Status> {
        let endpoint = request.into_inner().endpoint;
        let tried = self.0.reach_for_another(&endpoint).await;
        Ok(Response::new(wire::ReachResponse { tried: convert::tried(tried).into() }))
    }

    async fn publish(&self, request: Request<wire::PublishRequest>) -> Result<Response<wire::PublishResponse>, Status> {
        if let Some(config) = request.into_inner().config {
            self.0.publish(ConfigDocument { revision: config.revision, document: config.document });
        }
        Ok(Response::new(wire::PublishResponse {}))
    }
}

/// The sending side of an exchange with another instance.
struct ExchangeSender {
    instance: Arc<Instance>,
    /// The instance that receives it, and over which connection.
    from: (ProcessKey, Option<Link>),
    watcher: u64,
    wake: Arc<Notify>,
    heard: Version,
    config: u64,
    first: bool,
    /// The next message is the last.
    queue: Vec<wire::ExchangeResponse>,
}

impl ExchangeSender {
    fn list_other_followers(&self) -> Vec<String> {
        let inside = self.instance.inside.lock();
        let (role, name) = &*self.from.0;
        let others = inside.callers.values().filter(|caller| caller.role != *role || caller.name != *name);
        others.map(|caller| caller.endpoint.clone()).collect()
    }

    async fn next(&mut self) -> wire::ExchangeResponse {
        loop {
            if let Some(message) = self.queue.pop() {
                return message;
            }
            let (batch, config) = {
                let inside = self.instance.inside.lock();
                let config = (inside.config.revision > self.config).then(|| inside.config.clone());
                (inside.core.statements_since(self.heard), config)
            };
            self.heard = batch.version;
            // The first message is sent even without statements: it identifies this instance.
            let is_first = std::mem::take(&mut self.first);
            if !is_first && batch.statements.is_empty() && !batch.whole && config.is_none() {
                self.wake.notified().await;
                continue;
            }
            let mut messages = convert::exchange_messages(&self.instance.name, &batch);
            // Once is enough: of two followers, the later one learns of the earlier one, which then follows it back.
            if let Some(message) = messages.first_mut().filter(|_| is_first) {
                message.followers = self.list_other_followers();
            }
            if let (Some(config), Some(last)) = (config, messages.last_mut()) {
                self.config = config.revision;
                last.config = Some(wire::Config { revision: config.revision, document: config.document });
            }
            messages.reverse();
            self.queue = messages;
        }
    }
}

impl Drop for ExchangeSender {
    fn drop(&mut self) {
        let mut inside = self.instance.inside.lock();
        inside.watchers.remove(self.watcher);
        inside.callers.remove(&self.watcher);
        drop(inside);
        let (process, link) = &self.from;
        if link.as_ref().is_some_and(Link::is_refused) {
            self.instance.with(|core, now| core.expel(now, process));
        }
    }
}
