//! Carries RPCs to the API's gateway.
//!
//! Each call has a thread with the login's blocking HTTP client, and so its CAs, its proxy and its open connections.

use std::io::{self, Read};
use std::sync::Arc;

use api_client::https::ApiResponse;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http::{Request, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use pki::Role;
use rpc::{Channel, Peers, Target, Wire};
use telemetry::Cx;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::body::Body;
use world::BoxFuture;

use crate::remote::Session;

const CHUNK_BYTES: usize = 64 << 10;
/// The chunks that wait in memory for a slow reader, such as a pager.
const CHUNKS_MAX: usize = 4;
/// A connection has failed if so many keepalives are missing.
const MISSED_KEEPALIVES_MAX: u32 = 3;

type Chunks = mpsc::Receiver<io::Result<Bytes>>;

/// Any process with `role`. The gateway chooses it; the endpoint serves only error messages.
pub fn address_any(session: &Session, role: Role) -> Target {
    Target { endpoint: session.url.to_string(), ..Target::any(role) }
}

pub struct GatewayPeers(pub Arc<Session>);

impl Peers for GatewayPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        Channel::new(Arc::new(GatewayWire { session: Arc::clone(&self.0), target: target.clone() }), cx)
    }
}

#[derive(Clone)]
struct GatewayWire {
    session: Arc<Session>,
    target: Target,
}

impl Wire for GatewayWire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let GatewayWire { session, target } = self.clone();
        Box::pin(async move {
            let request = rpc::gateway::encode_request(request, &target).await?;
            let (reply, started) = oneshot::channel();
            let spawned = std::thread::Builder::new().spawn(move || exchange(&session, &request, reply));
            spawned.map_err(|error| rpc::Error::not_now(error.to_string()))?;
            let mut chunks = started.await.map_err(|_| rpc::Error::unknown("the call was aborted"))??;
            let frames = stream::poll_fn(move |task| chunks.poll_recv(task)).map_ok(Frame::data);
            rpc::gateway::decode_response(StreamBody::new(frames)).await
        })
    }
}

/// Returns at the end of the response, or at the first chunk or keepalive after the caller has dropped the call.
fn exchange(session: &Session, request: &Request<Bytes>, reply: oneshot::Sender<Result<Chunks, Status>>) {
    let mut body = match post(session, request) {
        Ok(body) => body.into_reader(),
        Err(status) => return drop(reply.send(Err(status))),
    };
    let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
    drop(reply.send(Ok(chunks)));
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let chunk = match body.read(&mut buffer) {
            Ok(0) => return,
            // The shell has stopped and continued this process.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(io::Error::other(format!("the connection to {} was lost ({error})", session.url))),
            Ok(length) => Ok(Bytes::copy_from_slice(&buffer[..length])),
        };
        let is_last = chunk.is_err();
        if sender.blocking_send(chunk).is_err() || is_last {
            return;
        }
    }
}

/// Sends the call once: a change must not be repeated after an unknown outcome.
fn post(session: &Session, request: &Request<Bytes>) -> Result<ureq::Body, Status> {
    let mut post = session.post(request.uri().path(), rpc::gateway::KEEPALIVE_INTERVAL * MISSED_KEEPALIVES_MAX);
    for (name, value) in request.headers() {
        post = post.header(name, value);
    }
    let response = post.send(&request.body()[..]).map_err(|error| rpc::Error::unknown(error.to_string()))?;
    if response.status() == 200 {
        return Ok(response.into_body());
    }
    let refusal = ApiResponse::read(response).map_err(|error| rpc::Error::unknown(error.to_string()))?;
    Err(match refusal.status {
        400 | 413 => Status::invalid_argument(refusal.message()),
        401 => Status::unauthenticated(refusal.message()),
        403 => Status::permission_denied(refusal.message()),
        404 | 405 => Status::unimplemented(refusal.message()),
        429 | 503 => rpc::Error::not_now(refusal.message()).into(),
        // A reverse proxy may have forwarded the call before it failed.
        other => rpc::Error::unknown(format!("HTTP {other}")).into(),
    })
}
