//! Calls to other processes, through the current tape. Only calls with one request and one response can be recorded.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full};
use prost::Message;
use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use rpc::{Channel, Peers, Target, Verdict, Wire};
use telemetry::Cx;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;
use world::{BoxFuture, inputs};

use crate::tape::Tape;

/// The length of gRPC's prefix of a message: a flag and the message's length.
const PREFIX_BYTES: usize = 5;
/// The largest response that is recorded.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// `peers`, with their calls passing through the current tape.
pub fn peers(peers: &Arc<dyn Peers>) -> Arc<dyn Peers> {
    Arc::new(RecordedPeers(Arc::clone(peers)))
}

/// The result of `live`, which sends `request` to `method` of `target`. For frequent calls: the messages are recorded from
/// their values, which is cheaper than intercepting them in a channel of [`peers`]. In a replay, `live` must use such a
/// channel, which returns the recorded result.
pub async fn call<Q: Message, R: Message, F: Future<Output = Result<R, Status>>>(
    target: &Target,
    method: &'static str,
    request: Q,
    live: impl FnOnce(Q) -> F,
) -> Result<R, Status> {
    let call = Tape::current().filter(|tape| tape.script().is_none()).map(|tape| {
        let slot = tape.log().push_call(&target.to_string(), method, &request);
        RecordedCall { tape, slot }
    });
    let replay = if call.is_none() { inputs::current() } else { None };
    let result = inputs::scope(replay, pin!(async move { live(request).await })).await;
    match (call, &result) {
        (Some(call), Ok(response)) => call.tape.log().complete_call(call.slot, response),
        (Some(call), Err(status)) => call.fail(status.clone()),
        (None, _) => {}
    }
    result
}

struct RecordedPeers(Arc<dyn Peers>);

impl Peers for RecordedPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let Some(tape) = Tape::current() else { return self.0.channel(target, cx) };
        let channel = inputs::unrecorded_sync(|| self.0.channel(target, cx));
        Channel::wrapping(Arc::new(RecordedWire { channel, tape, target: target.to_string() }), cx)
    }
}

#[derive(Clone)]
struct RecordedWire {
    channel: Channel,
    tape: Arc<Tape>,
    target: String,
}

impl Wire for RecordedWire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        // A peer in this process serves the call within this task.
        Box::pin(inputs::unrecorded(self.clone().call(request)))
    }
}

impl RecordedWire {
    async fn call(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let RecordedWire { mut channel, tape, target } = self;
        let (head, body) = request.into_parts();
        let framed = body.collect().await?.to_bytes();
        let message = framed.slice(PREFIX_BYTES.min(framed.len())..);
        let method = head.uri.path();
        let recorded = tape.script().map(|script| {
            script.lock().next(method, |kind| {
                let Kind::Call(recorded) = kind else { return None };
                (recorded.method == method).then(|| recorded.clone())
            })
        });
        if matches!(recorded, Some(None)) && tape.was_interrupted() {
            // The step was interrupted before this call, in a wait that a replay skips: for its signature, for example.
            return std::future::pending().await;
        }
        let call = wire::Call { target, method: method.to_owned(), request: message, ..<_>::default() };
        let slot = tape.log().push(&Kind::Call(call));
        let call = RecordedCall { tape, slot };
        let response = match recorded {
            None => channel.call(Request::from_parts(head, Body::new(Full::new(framed)))).await,
            Some(Some(wire::Call { error: Some(error), .. })) => Err(to_status(error)),
            Some(Some(wire::Call { response: Some(message), .. })) => Ok(to_response(&message)),
            Some(_) => std::future::pending().await,
        };
        let response = response.inspect_err(|status| call.fail(status.clone()))?;
        if let Some(status) = Status::from_header_map(response.headers()) {
            call.end(status, &[]);
            return Ok(response);
        }
        Ok(response.map(|body| Body::new(RecordedBody { body, call: Some(call), received: Vec::new() })))
    }
}

fn to_status(error: wire::CallError) -> Status {
    if error.is_overloaded {
        return rpc::overloaded(&error.reason, Duration::ZERO);
    }
    let verdict = [Verdict::No, Verdict::NotNow].into_iter().find(|verdict| verdict.as_str() == error.verdict);
    rpc::Error { verdict: verdict.unwrap_or(Verdict::Unknown), reason: error.reason, details: error.details.into() }
        .into()
}

fn to_response(message: &[u8]) -> Response<Body> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let framed = Bytes::from([&[0][..], &length[..], message].concat());
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let trailers = std::future::ready(Some(Ok::<_, Infallible>(trailers)));
    Response::new(Body::new(Full::new(framed).with_trailers(trailers)))
}

/// A call's event on a tape.
struct RecordedCall {
    tape: Arc<Tape>,
    slot: usize,
}

impl RecordedCall {
    fn end(&self, status: Status, framed: &[u8]) {
        match framed.get(PREFIX_BYTES..) {
            _ if status.code() != Code::Ok => self.fail(status),
            None => self.fail(Status::internal("Missing response message.")),
            Some(message) => {
                self.complete(wire::Call { response: Some(Bytes::copy_from_slice(message)), ..<_>::default() });
            }
        }
    }

    fn fail(&self, status: Status) {
        let is_overloaded = rpc::retry_after(status.metadata().as_ref()).is_some();
        let rpc::Error { verdict, reason, details } = status.into();
        let error =
            wire::CallError { verdict: verdict.as_str().to_owned(), reason, is_overloaded, details: details.into() };
        self.complete(wire::Call { error: Some(error), ..<_>::default() });
    }

    fn complete(&self, result: wire::Call) {
        self.tape.log().complete(self.slot, &Kind::Call(result));
    }
}

/// Passes a response's body through, and records it at its end.
struct RecordedBody {
    body: Body,
    /// `None` once the result is recorded.
    call: Option<RecordedCall>,
    received: Vec<u8>,
}

impl RecordedBody {
    fn observe(&mut self, frame: Option<&Result<Frame<Bytes>, Status>>) {
        let status = match frame {
            Some(Ok(frame)) => match frame.data_ref() {
                Some(data) if self.received.len() + data.len() <= RESPONSE_BYTES_MAX => {
                    self.received.extend_from_slice(data);
                    return;
                }
                Some(_) => {
                    if let Some(call) = self.call.take() {
                        call.tape.truncate();
                    }
                    return;
                }
                None => frame.trailers_ref().and_then(Status::from_header_map),
            },
            Some(Err(status)) => Some(status.clone()),
            None => None,
        };
        if let Some(call) = self.call.take() {
            call.end(status.unwrap_or_else(|| Status::unknown("the response ended without a status")), &self.received);
        }
    }
}

impl http_body::Body for RecordedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(inputs::unrecorded_sync(|| Pin::new(&mut self.body).poll_frame(cx)));
        self.observe(frame.as_ref());
        Poll::Ready(frame)
    }
}
