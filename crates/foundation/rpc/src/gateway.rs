//! Calls inside plain HTTP requests, for operators that reach only the API's address.
//!
//! gRPC needs HTTP/2 and trailers, which many proxies lack. So a call is one `POST`, and its whole response travels in the
//! body, as frames of a kind, a 32-bit length and a payload: headers, data, and headers again as trailers. Keepalive frames
//! stop proxies from closing a slow call or a quiet stream.
//!
//! Out of scope: authentication, the HTTP client and server, and streams of requests.

use std::fmt::Display;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::{Either, select};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri, Version, header};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use telemetry::{Cx, Ring};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;
use world::origin::{OperatorAccess, Origin};
use world::{BoxFuture, World};

use crate::authz::{self, Rule};
use crate::channel::{Peers, Target};
use crate::error::Error;
use crate::server::DEFAULT_DEADLINE;
use crate::{headers, origins};

/// The start of the gateway's paths. The method follows.
pub const PREFIX: &str = "/operator/v1";
/// The media type of requests and responses. Proxies would treat gRPC's own specially.
pub const CONTENT_TYPE: &str = "application/x-mainstay-rpc";
/// The longest silence in a response.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// `ROLE/NAME`, or `ROLE/` for any process with the role. A client never chooses an address.
const TARGET: &str = "mainstay-target";
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

const HEADERS: u8 = b'H';
const DATA: u8 = b'D';
const KEEPALIVE: u8 = b'K';
/// The kind and the length.
const FRAME_HEAD_BYTES: usize = 5;
/// More than any response message.
const PAYLOAD_BYTES_MAX: usize = 128 << 20;

/// A request to the gateway is not a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadCall {
    /// This release lacks the method.
    #[error("This cell does not have this command. Use the release of `mainstay` that the cell runs.")]
    UnknownMethod,
    /// The target is missing or malformed.
    #[error("The header {TARGET} must be ROLE/NAME.")]
    Target,
}

/// The reason why the gateway ends a response early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The token or its operator role has ended.
    AccessEnded,
    /// The API process is stopping.
    Stopping,
}

/// A call that the gateway has received.
pub struct Call {
    rule: &'static Rule,
    target: Target,
    timeout: Duration,
}

/// The context in which a [`Call`] is passed on.
pub struct Relay<'a> {
    /// Peers that call with the role `operator` or `control`.
    pub peers: Arc<dyn Peers>,
    /// The buffer for trace spans.
    pub ring: &'a Arc<Ring>,
    /// The request's origin, with the operator as its actor.
    pub origin: &'a Origin,
    /// Ends the response early.
    pub interruption: BoxFuture<'static, Interruption>,
}

impl Call {
    /// Reads the head of a request.
    pub fn parse(head: &Parts) -> Result<Call, BadCall> {
        let rule = head.uri.path().strip_prefix(PREFIX).and_then(authz::rule_of).ok_or(BadCall::UnknownMethod)?;
        let target = head.headers.get(TARGET).and_then(|value| value.to_str().ok()?.split_once('/'));
        let (role, name) = target.ok_or(BadCall::Target)?;
        let target = Target { name: name.to_owned(), ..Target::any(role.parse().map_err(|_| BadCall::Target)?) };
        let timeout = headers::read(&head.headers).timeout.unwrap_or(DEFAULT_DEADLINE);
        Ok(Call { rule, target, timeout: timeout.min(TIMEOUT_MAX) })
    }

    /// `Service/Method`.
    pub fn action(&self) -> &'static str {
        origins::name_action(self.rule.method)
    }

    /// The role that it needs; `None`: its method is local.
    pub fn required_access(&self) -> Option<OperatorAccess> {
        self.rule.remote
    }

    /// Passes an authorized call on, and returns the body of the response. Dropping that cancels the call.
    pub fn relay(self, message: Bytes, relay: Relay<'_>) -> BoxStream<'static, Bytes> {
        let Relay { peers, ring, origin, interruption } = relay;
        // None of the client's headers is copied: the receiver trusts those that name the operator.
        let request = Request::post(self.rule.method).version(Version::HTTP_2);
        let request = request.header(header::CONTENT_TYPE, "application/grpc").header(header::TE, "trailers");
        let mut request = request.body(Body::new(Full::new(message))).expect("its head is constant");
        origins::write(request.headers_mut(), origin, self.action());
        let cx = Cx::root(ring, Some(origin.request_id.as_str().into()), ring.world().now() + self.timeout);
        let response = peers.channel(&self.target, &cx).call(request);
        let frames = stream::once(response).flat_map(encode_response).boxed();
        let writer = FrameWriter { world: ring.world().clone(), frames, interruption, _peers: peers };
        stream::unfold(Some(writer), |writer| async move { writer?.write_next().await }).boxed()
    }
}

struct FrameWriter {
    world: World,
    frames: BoxStream<'static, Bytes>,
    interruption: BoxFuture<'static, Interruption>,
    /// They own the connection.
    _peers: Arc<dyn Peers>,
}

impl FrameWriter {
    /// The next frame, and the writer unless it was interrupted.
    async fn write_next(mut self) -> Option<(Bytes, Option<FrameWriter>)> {
        let frame = {
            let next = pin!(self.world.timeout(KEEPALIVE_INTERVAL, self.frames.next()));
            // The interruption is polled first, so that a busy stream cannot outrun it.
            match select(&mut self.interruption, next).await {
                Either::Left((interruption, _)) => return Some((encode_status(interruption.into()), None)),
                Either::Right((Ok(frame), _)) => frame?,
                Either::Right((Err(_), _)) => encode_frame(KEEPALIVE, &[]),
            }
        };
        Some((frame, Some(self)))
    }
}

impl From<Interruption> for Status {
    fn from(interruption: Interruption) -> Status {
        match interruption {
            Interruption::AccessEnded => Status::unauthenticated("your login has ended, or your roles have changed"),
            Interruption::Stopping => Status::unavailable("the API process is stopping"),
        }
    }
}

fn encode_response(response: Result<Response<Body>, Status>) -> BoxStream<'static, Bytes> {
    let (head, body) = response.unwrap_or_else(Status::into_http).into_parts();
    let rest = BodyStream::new(body).map(|frame| match frame.map(Frame::into_data) {
        Ok(Ok(data)) => encode_frame(DATA, &data),
        Ok(Err(trailers)) => encode_headers(&trailers.into_trailers().unwrap_or_default()),
        Err(status) => encode_status(status),
    });
    stream::iter([encode_headers(&head.headers)]).chain(rest).boxed()
}

/// A status is valid both as the head of a response and as its trailers.
fn encode_status(status: Status) -> Bytes {
    encode_headers(status.into_http::<Body>().headers())
}

fn encode_headers(headers: &HeaderMap) -> Bytes {
    let lines = headers.iter().map(|(name, value)| [name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"].concat());
    encode_frame(HEADERS, &lines.collect::<Vec<_>>().concat())
}

fn encode_frame(kind: u8, payload: &[u8]) -> Bytes {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    [&[kind][..], &length.to_be_bytes(), payload].concat().into()
}

/// Converts a generated client's call to `target` into a request to the gateway. Its URI is only a path.
pub async fn encode_request(request: Request<Body>, target: &Target) -> Result<Request<Bytes>, Status> {
    let (mut head, body) = request.into_parts();
    head.uri = Uri::try_from(format!("{PREFIX}{}", head.uri.path())).map_err(Error::no)?;
    head.version = Version::HTTP_11;
    head.headers.remove(header::TE);
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    head.headers.insert(TARGET, HeaderValue::try_from(format!("{}/{}", target.role, target.name)).map_err(Error::no)?);
    Ok(Request::from_parts(head, body.collect().await?.to_bytes()))
}

/// Converts the body of the gateway's `200 OK` into the response for a generated client.
pub async fn decode_response<B>(body: B) -> Result<Response<Body>, Status>
where
    B: http_body::Body<Data = Bytes, Error: Display> + Send + 'static,
{
    let mut reader = FrameReader { body: Box::pin(body), buffer: BytesMut::new() };
    let headers = reader.read_frame().await?.into_trailers().map_err(|_| describe_malformed())?;
    // A head with a status is the whole response.
    let reader = (!headers.contains_key("grpc-status")).then_some(reader);
    let frames = stream::unfold(reader, |reader| async move {
        let mut reader = reader?;
        let frame = reader.read_frame().await;
        let has_more = frame.as_ref().is_ok_and(Frame::is_data);
        Some((frame, has_more.then_some(reader)))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames.fuse())));
    *response.headers_mut() = headers;
    Ok(response)
}

struct FrameReader<B> {
    body: Pin<Box<B>>,
    buffer: BytesMut,
}

impl<B: http_body::Body<Data = Bytes, Error: Display>> FrameReader<B> {
    async fn read_frame(&mut self) -> Result<Frame<Bytes>, Status> {
        loop {
            let mut head = self.read_exact(FRAME_HEAD_BYTES).await?;
            let kind = head.get_u8();
            let length = head.get_u32() as usize;
            if length > PAYLOAD_BYTES_MAX {
                return Err(describe_malformed());
            }
            let payload = self.read_exact(length).await?;
            match kind {
                HEADERS => return decode_headers(&payload).map(Frame::trailers).ok_or_else(describe_malformed),
                DATA => return Ok(Frame::data(payload)),
                KEEPALIVE => {}
                _ => return Err(describe_malformed()),
            }
        }
    }

    async fn read_exact(&mut self, length: usize) -> Result<Bytes, Error> {
        while self.buffer.len() < length {
            // A proxy may end the body cleanly when it loses the cell. Only trailers complete a response.
            let frame = self.body.frame().await.ok_or_else(|| Error::unknown("the response ended early"))?;
            self.buffer.extend_from_slice(&frame.map_err(Error::unknown)?.into_data().unwrap_or_default());
        }
        Ok(self.buffer.split_to(length).freeze())
    }
}

fn decode_headers(payload: &[u8]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for line in std::str::from_utf8(payload).ok()?.lines() {
        let (name, value) = line.split_once(':')?;
        headers.try_append(HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?).ok()?;
    }
    Some(headers)
}

fn describe_malformed() -> Status {
    Error::unknown("the response is not from a cell's API: check its address, and any proxy in front of it").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::{Channel, Wire};

    /// Responds with the request's body, after two and a half keepalive intervals.
    struct SlowEcho;

    impl Peers for SlowEcho {
        fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
            Channel::new(Arc::new(SlowEcho), cx)
        }
    }

    impl Wire for SlowEcho {
        fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
            assert!(!request.headers().contains_key(origins::PERSON), "a client's header was passed on");
            let world = world_sim::world();
            Box::pin(async move {
                world.sleep(KEEPALIVE_INTERVAL * 5 / 2).await;
                let trailers = std::future::ready(Some(Ok(HeaderMap::new())));
                Ok(Response::new(Body::new(request.into_body().with_trailers(trailers))))
            })
        }
    }

    async fn relay(interruption: BoxFuture<'static, Interruption>) -> Vec<Bytes> {
        let request = Request::post("/mainstay.health.v1.HealthService/Check").header(origins::PERSON, "name=ada");
        let request = request.body(Body::new(Full::new(Bytes::from("ping")))).unwrap();
        let (head, message) = encode_request(request, &Target::any(pki::Role::Api)).await.unwrap().into_parts();
        let ring = Ring::new(&world_sim::world(), "api/one");
        let origin = Origin::default();
        let relay = Relay { peers: Arc::new(SlowEcho), ring: &ring, origin: &origin, interruption };
        Call::parse(&head).unwrap().relay(message, relay).collect().await
    }

    /// Decodes a body that arrives byte by byte.
    async fn decode(bytes: &[u8]) -> Result<Bytes, Status> {
        let frames: Vec<Result<_, Status>> =
            bytes.iter().map(|byte| Ok(Frame::data(Bytes::from(vec![*byte])))).collect();
        let response = decode_response(StreamBody::new(stream::iter(frames))).await?;
        Status::from_header_map(response.headers()).map_or(Ok(()), Err)?;
        Ok(response.into_body().collect().await?.to_bytes())
    }

    #[test]
    fn slow_call_has_keepalives_and_every_cut_is_an_error() {
        world_sim::run(async {
            let frames = relay(Box::pin(std::future::pending())).await;
            assert_eq!(frames.iter().map(|frame| frame[0]).collect::<Vec<u8>>(), b"KKHDH");
            let bytes = frames.concat();
            assert_eq!(decode(&bytes).await.unwrap(), "ping");
            for length in 0..bytes.len() {
                assert_eq!(Error::from(decode(&bytes[..length]).await.unwrap_err()).verdict, crate::Verdict::Unknown);
            }
            assert!(decode(b"<html>Log in</html>").await.unwrap_err().message().contains("proxy"));
        });
    }

    #[test]
    fn interruption_before_the_head_is_the_status() {
        world_sim::run(async {
            let frames = relay(Box::pin(std::future::ready(Interruption::AccessEnded))).await;
            assert_eq!(decode(&frames.concat()).await.unwrap_err().code(), tonic::Code::Unauthenticated);
        });
    }
}
