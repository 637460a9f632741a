//! Extractors for handlers: the caller, a size-limited body, the path and the query.
//!
//! Every failure is a [`Fault`], so it is rendered in the family's dialect.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, poll_immediate};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::BodyExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fault::{Dialect, Fault};
use crate::repeat::ReplayInfo;
use crate::request::RequestCx;
use crate::serve;

/// The maximum size of a JSON body. The largest legitimate one is a server with 64 KiB of user data in base64.
pub const JSON_BYTES_MAX: usize = 1024 * 1024;
/// Bodies up to this size are read regardless of load; every legitimate one is smaller.
pub const SMALL_BODY_BYTES_MAX: usize = 128 * 1024;
/// The total memory for larger bodies of authenticated requests in flight to one family. A request that exceeds it
/// waits, up to its read timeout.
pub const LARGE_BODIES_BYTES_MAX: usize = 32 * JSON_BYTES_MAX;
/// How long a client may take to send a JSON body.
pub const JSON_READ_SPAN_MAX: std::time::Duration = std::time::Duration::from_secs(20);
/// The maximum length of a token. Ours have a few hundred bytes.
pub const TOKEN_BYTES_MAX: usize = 4096;

/// Enough for the headers that the handler and its family add to a response.
const RESPONSE_HEADERS: usize = 10;

const TOKEN: HeaderName = HeaderName::from_static("x-auth-token");
const SERVICE_TOKEN: HeaderName = HeaderName::from_static("x-service-token");

/// The authenticated caller. A request without a valid token gets a 401 before the handler runs.
#[derive(Clone, Debug)]
pub struct Caller(pub Arc<auth::Caller>);

impl Deref for Caller {
    type Target = auth::Caller;
    fn deref(&self) -> &auth::Caller {
        &self.0
    }
}

/// The token of a request, if it has one of plausible length.
pub fn token_in(headers: &HeaderMap) -> Option<&str> {
    let token = headers.get(TOKEN)?.to_str().ok()?.trim();
    (!token.is_empty() && token.len() <= TOKEN_BYTES_MAX).then_some(token)
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Caller, Fault> {
        let token = token_in(&parts.headers)
            .ok_or_else(|| Fault::unauthorized("The request you have made requires authentication."))?;
        let caller = caller_of(&RequestCx::of(parts)?, parts, token).await?;
        if parts.method.is_safe() {
            begin_read(parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str)).await?;
        }
        Ok(Caller(caller))
    }
}

/// An authenticated request: the arguments that most handlers share. Extraction fails without a valid token, even if the
/// handler ignores the caller.
///
/// `S` is the family's state. A family that checks more than the token names its own extractor as `C`.
pub struct Call<S, C = Caller> {
    /// The family's state.
    pub cloud: S,
    /// The context of the request.
    pub cx: RequestCx,
    /// The authenticated caller.
    pub caller: C,
}

impl<S, C> FromRequestParts<S> for Call<S, C>
where
    S: Clone + Send + Sync,
    C: FromRequestParts<S, Rejection = Fault>,
{
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, cloud: &S) -> Result<Call<S, C>, Fault> {
        let caller = C::from_request_parts(parts, cloud).await?;
        Ok(Call { cloud: cloud.clone(), cx: RequestCx::of(parts)?, caller })
    }
}

/// Bounds the memory and the CPU time of a read, whose response can be large.
async fn begin_read(route: &str) -> Result<(), Fault> {
    if serve::has_unsent_excess() {
        serve::report_refusal("unread-responses");
        let text = format!(
            "This project's clients have not yet read {} MiB of responses. Read those, or close their connections.",
            serve::UNSENT_BYTES_MAX >> 20
        );
        return Err(Fault::too_many_requests(text, std::time::Duration::from_secs(5)));
    }
    serve::offload_if_heavy(route).await;
    Ok(())
}

/// Authenticates `token`, and checks the access rules of its application credential against this request.
pub(crate) fn caller_of<'a>(
    cx: &'a RequestCx,
    parts: &'a Parts,
    token: &'a str,
) -> BoxFuture<'a, Result<Arc<auth::Caller>, Fault>> {
    // Boxed, so that it is not compiled into every handler.
    Box::pin(async move {
        let caller = cx.authenticate(token).await?;
        serve::identify(&caller);
        cx.origin.actor.get_or_init(|| crate::audit::actor_of(&caller));
        cx.origin.api_caller.get_or_init(|| world::origin::ApiCaller { is_admin: caller.is_admin() });
        cx.origin.operator_access.get_or_init(|| caller.operator);
        cx.legacy.check_project(&caller)?;
        let (services, method, path) = (cx.dialect.services(), parts.method.as_str(), parts.uri.path());
        let path = path.strip_prefix(&*cx.root).unwrap_or(path);
        // The internal request that rebuilds a replayed response is exempt, since the client did not send it.
        let is_permitted = services.iter().any(|service| caller.allows_request(service, method, path))
            || parts.extensions.get::<ReplayInfo>().is_some();
        if is_permitted || has_service_token(cx, &parts.headers).await {
            return Ok(caller);
        }
        let service = services.join(", ");
        let text = format!(
            "The access rules of this token's application credential do not permit {method} {path} ({service})."
        );
        Err(Fault::unauthorized(text))
    })
}

/// Whether a service forwards the request for its user, as shown by a valid service token.
async fn has_service_token(cx: &RequestCx, headers: &HeaderMap) -> bool {
    let Some(token) = headers.get(SERVICE_TOKEN).and_then(|value| value.to_str().ok()) else { return false };
    token.len() <= TOKEN_BYTES_MAX
        && cx.platform.auth.authenticate(token.trim()).await.is_ok_and(|caller| caller.has_role("service"))
}

/// A JSON body: size-limited in a request, or serialized in a response.
#[derive(Clone, Debug)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = Fault;
    async fn from_request(request: Request, _state: &S) -> Result<Json<T>, Fault> {
        let (parts, body) = request.into_parts();
        let cx = RequestCx::of(&parts)?;
        check_content_type(cx.dialect, &parts.headers)?;
        let bytes = read_body(&cx, &parts.headers, body, JSON_BYTES_MAX).await?;
        parse(&bytes).map(Json)
    }
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    crate::json_limit::check(bytes)?;
    serde_json::from_slice(bytes).map_err(|_| {
        // Use the slower, path-tracking parser only to report errors.
        let mut reader = serde_json::Deserializer::from_slice(bytes);
        match serde_path_to_error::deserialize::<_, T>(&mut reader) {
            Ok(_) => Fault::bad_request("Malformed JSON: something follows the document."),
            Err(error) if error.inner().classify() == serde_json::error::Category::Data => {
                let path = error.path().to_string();
                Fault::bad_request(format!("Invalid input for field/attribute {path}: {}", error.inner()))
            }
            Err(error) => Fault::bad_request(format!("Malformed JSON: {}", error.inner())),
        }
    })
}

fn check_content_type(dialect: Dialect, headers: &HeaderMap) -> Result<(), Fault> {
    let Some(value) = headers.get(CONTENT_TYPE) else {
        return match dialect {
            Dialect::Placement => Err(Fault::bad_request("content-type header required when sending a request body")),
            Dialect::Keystone
            | Dialect::Nova
            | Dialect::Neutron
            | Dialect::Glance
            | Dialect::Cinder
            | Dialect::Octavia
            | Dialect::Barbican => Ok(()),
        };
    };
    let essence = value.to_str().unwrap_or("").split(';').next().unwrap_or("").trim();
    let json = essence.eq_ignore_ascii_case("application/json")
        || (essence.len() > 17 && essence.starts_with("application/") && essence.ends_with("json"));
    if json {
        return Ok(());
    }
    let message = format!("The media type {essence} is not supported, use application/json");
    match dialect {
        Dialect::Keystone => Err(Fault::bad_request(message)),
        Dialect::Nova
        | Dialect::Neutron
        | Dialect::Glance
        | Dialect::Placement
        | Dialect::Cinder
        | Dialect::Octavia
        | Dialect::Barbican => Err(Fault::bad_media_type(message)),
    }
}

/// Reads a whole body of at most `bytes_max`, within [`JSON_READ_SPAN_MAX`].
pub fn read_body<'a>(
    cx: &'a RequestCx,
    headers: &'a HeaderMap,
    body: Body,
    bytes_max: usize,
) -> BoxFuture<'a, Result<Bytes, Fault>> {
    // Boxed, so that it is not compiled into every handler.
    Box::pin(async move {
        let too_large = || Fault::too_large(format!("The body is larger than {bytes_max} bytes."));
        let announced =
            headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
        if announced.is_some_and(|length: u64| length > bytes_max as u64) {
            return Err(too_large());
        }
        if !cx.body_read.load(Ordering::Relaxed) {
            check_streams()?;
        }
        let world = &cx.platform.world;
        let mut collecting = std::pin::pin!(collect(cx, body, bytes_max));
        // A body that was buffered for admission needs no timer.
        let collected = match poll_immediate(collecting.as_mut()).await {
            Some(collected) => Ok(collected),
            None => world.timeout(JSON_READ_SPAN_MAX, collecting).await,
        };
        let bytes = collected
            .inspect_err(|_| serve::report_refusal("body-deadline"))
            .map_err(|_| Fault::new(StatusCode::REQUEST_TIMEOUT, "The body did not arrive in time."))?
            .map_err(|failure| match failure {
                ReadFailure::TooLarge => too_large(),
                ReadFailure::Truncated => Fault::bad_request("The body ended early."),
            })?;
        cx.body_read.store(true, Ordering::Relaxed);
        if bytes.len() > SMALL_BODY_BYTES_MAX {
            serve::offload().await;
        }
        crate::audit::note_digest(&cx.origin, &cx.head, &bytes);
        Ok(bytes)
    })
}

/// Bounds the memory of the bodies that are read before admission. HTTP/2 multiplies the connection limit.
fn check_streams() -> Result<(), Fault> {
    if !serve::has_stream_excess() {
        return Ok(());
    }
    serve::report_refusal("streams");
    let max = serve::CROWDED_STREAMS_MAX;
    let text = format!("The API has too many requests in progress. Send at most {max} at once on one connection.");
    Err(Fault::too_many_requests(text, std::time::Duration::from_secs(5)))
}

enum ReadFailure {
    TooLarge,
    Truncated,
}

async fn collect(cx: &RequestCx, mut body: Body, bytes_max: usize) -> Result<Bytes, ReadFailure> {
    let mut permit = None;
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| ReadFailure::Truncated)?.into_data() else { continue };
        if first.len() + rest.len() + data.len() > bytes_max {
            return Err(ReadFailure::TooLarge);
        }
        if permit.is_none() && first.len() + rest.len() + data.len() > SMALL_BODY_BYTES_MAX {
            let is_anonymous = serve::reserve_large_body().await;
            let permits = if is_anonymous { 0 } else { bytes_max.min(LARGE_BODIES_BYTES_MAX) };
            let permits = u32::try_from(permits).unwrap_or(u32::MAX);
            permit = Some(cx.large_bodies.acquire_many(permits).await.expect("the semaphore is never closed"));
            rest.reserve(bytes_max.min(JSON_BYTES_MAX) - rest.len());
        }
        if first.is_empty() && rest.is_empty() {
            first = data;
        } else {
            rest.extend_from_slice(&std::mem::take(&mut first));
            rest.extend_from_slice(&data);
        }
    }
    Ok(if rest.is_empty() { first } else { rest.freeze() })
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let mut out = Vec::with_capacity(1024);
        match serde_json::to_writer(&mut out, &self.0) {
            Ok(()) => {
                let mut response = Response::new(Body::from(out));
                *response.headers_mut() = HeaderMap::with_capacity(RESPONSE_HEADERS);
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
                response
            }
            Err(error) => {
                Fault::internal(format_args!("a response could not be serialized as JSON: {error}")).into_response()
            }
        }
    }
}

/// Path parameters. A malformed one yields 404.
#[derive(Clone, Debug)]
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Path<T>, Fault> {
        match axum::extract::Path::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Path(value)) => Ok(Path(value)),
            Err(_) => Err(Fault::not_found("The resource could not be found.")),
        }
    }
}

/// The query, decoded into `T`. A mismatch yields 400.
#[derive(Clone, Debug)]
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Query<T>, Fault> {
        match axum::extract::Query::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Query(value)) => Ok(Query(value)),
            Err(error) => Err(Fault::bad_request(format!("Invalid query: {}", error.body_text()))),
        }
    }
}
