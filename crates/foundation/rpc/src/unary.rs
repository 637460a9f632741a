//! Frequent calls with one request and one response, whose request is encoded once.
//!
//! A generated client encodes its request itself, and sets up a stream with a buffer in each direction. Here the caller's
//! bytes are sent as they are, so they can be hashed and recorded first. The server sees no difference.
//! For a build that saves two encodings of over 1 µs each, besides the streams.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Method, Request, Response, Uri, Version};
use http_body_util::{BodyExt, Full};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message, Name};
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use crate::channel::Channel;

/// The length of gRPC's prefix of a message: a compression flag and the message's length.
const PREFIX_BYTES: usize = 5;
/// The limit of generated clients.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The headers of a call, including those that a [`Channel`] adds.
const HEADERS_USUAL: usize = 8;

/// A request of type `Q` in its encoded form. As a [`Message`], it yields those bytes.
pub struct EncodedRequest<Q> {
    /// Space for the prefix, then the message.
    framed: Vec<u8>,
    message_type: PhantomData<Q>,
}

impl<Q: Message> EncodedRequest<Q> {
    /// Encodes `request`, with capacity for `spare_bytes` of [further fields](EncodedRequest::append).
    pub fn new(request: &Q, spare_bytes: usize) -> EncodedRequest<Q> {
        let mut framed = Vec::with_capacity(PREFIX_BYTES + request.encoded_len() + spare_bytes);
        framed.extend_from_slice(&[0; PREFIX_BYTES]);
        request.encode_raw(&mut framed);
        EncodedRequest { framed, message_type: PhantomData }
    }

    /// Adds the fields that are set in `fields`.
    pub fn append(&mut self, fields: &Q) {
        fields.encode_raw(&mut self.framed);
    }
}

impl<Q: Message + Default> Message for EncodedRequest<Q> {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.framed[PREFIX_BYTES..]);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut field = Q::default();
        field.merge_field(number, wire_type, input, context).map(|()| self.append(&field))
    }

    fn encoded_len(&self) -> usize {
        self.framed.len() - PREFIX_BYTES
    }

    fn clear(&mut self) {
        self.framed.truncate(PREFIX_BYTES);
    }
}

impl<Q: Name + Default> Name for EncodedRequest<Q> {
    const NAME: &'static str = Q::NAME;
    const PACKAGE: &'static str = Q::PACKAGE;
}

impl Channel {
    /// Sends `request` to `method`, which is `/package.Service/Method`, and returns the response.
    pub async fn unary<Q, R: Message + Default>(
        mut self,
        method: &'static str,
        request: EncodedRequest<Q>,
    ) -> Result<R, Status> {
        let sent = self.call(to_http(method, request.framed)?);
        let body = accepted(sent.await?)?;
        let message = read_message(body).await?;
        R::decode(message).map_err(|error| Status::internal(error.to_string()))
    }
}

fn to_http(method: &'static str, mut framed: Vec<u8>) -> Result<Request<Body>, Status> {
    let length = u32::try_from(framed.len() - PREFIX_BYTES);
    let length = length.map_err(|_| Status::invalid_argument("the request is larger than 4 GiB"))?;
    framed[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    let mut request = Request::new(Body::new(Full::new(Bytes::from(framed))));
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(method);
    let headers = request.headers_mut();
    headers.reserve(HEADERS_USUAL);
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(request)
}

/// The body of `response`, unless its headers already end the call.
fn accepted(response: Response<Body>) -> Result<Body, Status> {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) | None => Ok(response.into_body()),
    }
}

/// The only message of a response that ends with success. The outcome of a call with a malformed response is unknown.
async fn read_message(mut body: Body) -> Result<Bytes, Status> {
    let mut framed = Vec::new();
    let trailers = loop {
        let frame = body.frame().await.ok_or_else(|| Status::unknown("the response ended without a status"))??;
        match frame.into_data() {
            Ok(data) if framed.len() + data.len() <= PREFIX_BYTES + RESPONSE_BYTES_MAX => {
                framed.extend_from_slice(&data)
            }
            Ok(_) => return Err(Status::internal(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"))),
            Err(frame) => break frame.into_trailers().unwrap_or_default(),
        }
    };
    let status = Status::from_header_map(&trailers);
    let status = status.ok_or_else(|| Status::unknown("the response ended without a status"))?;
    if status.code() != Code::Ok {
        return Err(status);
    }
    match framed.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => {
            Ok(Bytes::from(framed).split_off(PREFIX_BYTES))
        }
        Some(_) | None => Err(Status::internal("the response is not one uncompressed message")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use http::HeaderMap;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use pki::{Identity, Role};
    use proto::health::v1::health_service_client::HealthServiceClient;
    use proto::health::v1::{CheckRequest, CheckResponse};
    use proto_operator::agent::v1::PerformRequest;
    use telemetry::metrics::Metrics;
    use telemetry::{Cx, Ring};
    use tonic::service::Routes;

    use super::*;
    use crate::{Error, Health, Limits, Server, Verdict};

    fn read(parts: &[&[u8]], status: Option<Status>) -> Result<Bytes, Verdict> {
        let trailers = status.map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).unwrap();
            Frame::trailers(trailers)
        });
        let frames: Vec<_> =
            parts.iter().map(|part| Frame::data(Bytes::copy_from_slice(part))).chain(trailers).collect();
        let body = Body::new(StreamBody::new(futures_util::stream::iter(frames.into_iter().map(Ok::<_, Status>))));
        read_message(body).now_or_never().unwrap().map_err(|status| Error::from(status).verdict)
    }

    #[test]
    fn only_one_complete_message_with_success_is_a_response() {
        let ok = || Some(Status::ok(""));
        assert_eq!(read(&[b"\0\0\0", b"\0\x02a", b"b"], ok()), Ok("ab".into()));
        assert_eq!(read(&[b"\0\0\0\0\0"], ok()), Ok(Bytes::new()));
        assert_eq!(read(&[], Some(Error::not_now("busy").into())), Err(Verdict::NotNow));
        assert_eq!(read(&[b"\0\0\0\0\x01a"], None), Err(Verdict::Unknown));
        let oversized = [&b"\0\0\x40\0\x01"[..], &vec![0; RESPONSE_BYTES_MAX + 1]].concat();
        let malformed: [&[u8]; 5] = [b"", b"\0\0\0\0\x02a", b"\0\0\0\0\x01ab", b"\x01\0\0\0\x01a", &oversized];
        for framed in malformed {
            assert_eq!(read(&[framed], ok()), Err(Verdict::Unknown), "{} bytes", framed.len());
        }
    }

    #[test]
    fn appended_last_field_gives_the_canonical_encoding() {
        let unsigned = PerformRequest { guest: "web".into(), ..<_>::default() };
        let signature = Some(proto::signing::v1::SignedCommand { claims: "claims".into(), ..<_>::default() });
        let mut encoded = EncodedRequest::new(&unsigned, 0);
        assert_eq!(encoded.encode_to_vec(), unsigned.encode_to_vec());
        encoded.append(&PerformRequest { signature: signature.clone(), ..<_>::default() });
        assert_eq!(encoded.encode_to_vec(), PerformRequest { signature, ..unsigned }.encode_to_vec());
    }

    #[test]
    fn server_answers_as_it_does_a_generated_client() {
        world_sim::run(async {
            let world = world_sim::world();
            let (ring, routes) =
                (Ring::new(&world, "test"), Routes::new(Health::new(&world, "test", Vec::new()).service()));
            let server = Server::new(&ring, &Metrics::default(), Limits::default(), routes);
            let wire = server.local(Identity { cell: "c".into(), role: Role::Coordinator, name: "x".into() });
            let channel = Channel::new(wire, &Cx::root(&ring, None, world.now() + Duration::from_secs(5)));
            let call =
                |method| channel.clone().unary::<_, CheckResponse>(method, EncodedRequest::new(&CheckRequest {}, 0));
            let expected = HealthServiceClient::new(channel.clone()).check(CheckRequest {}).await.unwrap().into_inner();
            assert_eq!(call("/mainstay.health.v1.HealthService/Check").await.unwrap(), expected);
            let refused = call("/mainstay.health.v1.HealthService/Missing").await.unwrap_err();
            assert_eq!(Error::from(refused).verdict, Verdict::No);
        });
    }
}
