//! `Idempotency-Key` on every `POST`: a request repeated with the same key takes effect once and gets the same
//! response.
//!
//! As in the IETF draft, an invalid key yields 400, a key used for another request 422, and a key whose request is in
//! progress 409. A replayed response is marked with [`REPLAYED`]. Keys are scoped to the caller's user, project and
//! credential, so other callers may use the same key. A request without effect (rejected, or failed before the commit)
//! leaves the key unused.
//!
//! [`idempotency`] does the bookkeeping: a commit hook on the handler's services adds its record to the handler's
//! transaction. This module adds the HTTP part.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, RETRY_AFTER, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use idempotency::{Answer, Attempt, IdempotencyRecord, Name, Outcome};
use parking_lot::Mutex;
use store::{CommitHook, Revision};
use tower::{Service, ServiceExt};

use crate::extract::{JSON_BYTES_MAX, caller_of, read_body, token_in};
use crate::fault::Fault;
use crate::platform::Replays;
use crate::repeat::{IdempotentId, RepeatableRoute, ReplayInfo, ReplayMethod, ReplayPath, WithCommitHook};
use crate::request::RequestCx;

/// The header in which a client sends its key.
pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The header that marks a response as replayed from an earlier attempt.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
/// How long a process may take to store its response after the commit. Retries in this window are asked to try again.
const RESPONSE_SPAN: Duration = Duration::from_secs(2);
/// The owner of keys on routes that need no token.
const ANONYMOUS: &str = "anyone";

/// A guard for a request in progress in this process.
struct InFlightGuard {
    all: Arc<Mutex<BTreeSet<String>>>,
    name: String,
}

impl InFlightGuard {
    fn enter(all: &Arc<Mutex<BTreeSet<String>>>, name: String) -> Option<InFlightGuard> {
        all.lock().insert(name.clone()).then(|| InFlightGuard { all: Arc::clone(all), name })
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.all.lock().remove(&self.name);
    }
}

/// Whether a request is a `POST` with an idempotency key.
pub(crate) fn has_key(request: &Request) -> bool {
    request.method() == Method::POST && request.headers().contains_key(KEY)
}

/// The replay configuration of a route.
pub(crate) struct RouteReplay<'a> {
    pub(crate) repeatable: &'a RepeatableRoute,
    /// The router that rebuilds responses: the family's `GET`s and replay handlers.
    pub(crate) replay_router: &'a WithCommitHook<Router>,
}

/// One request with a key.
struct KeyedRequest<'a> {
    cx: &'a RequestCx,
    route: &'a RouteReplay<'a>,
    name: Name,
    digest: [u8; 32],
    parts: Parts,
    body: Bytes,
}

/// Handles a keyed request, running its route's handler unless it has already taken effect. `handler` is the same
/// handler without a commit hook, used to reject an invalid token.
pub(crate) async fn answer<S>(cx: &RequestCx, route: &RouteReplay<'_>, request: Request, handler: &mut S) -> Response
where
    S: Service<Request, Response = Response, Error = Infallible> + Send,
    S::Future: Send,
{
    let (parts, body) = request.into_parts();
    let key = match key_in(&parts.headers) {
        Ok(key) => key,
        Err(fault) => return fault.into_response(),
    };
    let (owner, user) = match token_in(&parts.headers).filter(|_| !route.repeatable.repeat.open) {
        None => (ANONYMOUS.to_owned(), String::new()),
        Some(token) => match caller_of(cx, &parts, token).await {
            Ok(caller) => owner(&caller),
            // The handler reports the authentication error.
            Err(_) => return call(handler, Request::from_parts(parts, body)).await,
        },
    };
    let name = match Name::new(&owner, &user, &key) {
        Ok(name) => name,
        Err(bad) => return Fault::bad_request(format!("{KEY} is not acceptable: {bad}.")).into_response(),
    };
    let body = match read_body(cx, &parts.headers, body, JSON_BYTES_MAX).await {
        Ok(body) => body,
        Err(fault) => return fault.into_response(),
    };
    let uri = &parts.uri;
    let keyed = [parts.method.as_str(), uri.path(), uri.query().unwrap_or_default()].map(str::as_bytes);
    let digest = name.digest_of(&[keyed[0], keyed[1], keyed[2], &body]);
    let keyed = KeyedRequest { cx, route, name, digest, parts, body };
    keyed.handle().await.unwrap_or_else(IntoResponse::into_response)
}

fn key_in(headers: &HeaderMap) -> Result<Vec<u8>, Fault> {
    let mut keys = headers.get_all(KEY).iter();
    let key = keys.next().map(|key| key.as_bytes().to_vec()).unwrap_or_default();
    if keys.next().is_some() {
        return Err(Fault::bad_request(format!("{KEY} is not acceptable: it is there more than once.")));
    }
    Ok(key)
}

/// The account that the record is charged to, and the scope of the key. A caller that uses a credential or a trust may
/// have fewer rights than its user, so it does not get the user's responses.
fn owner(caller: &auth::Caller) -> (String, String) {
    let user = caller.user_id.to_string();
    let account = caller.project.as_ref().map_or_else(|| format!("user-{user}"), |project| project.id.to_string());
    let credential = caller.application_credential.as_ref().map(|id| format!("application credential {id}"));
    let trust = caller.trust.as_ref().map(|id| format!("trust {id}"));
    let is_signed = caller.methods.iter().any(|method| method == identity::token::Method::Ec2Credential.as_str());
    let signed = is_signed.then(|| "signed request".to_owned());
    // No id has a null byte in it.
    let parts = std::iter::once(user).chain(credential).chain(trust).chain(signed);
    (account, parts.collect::<Vec<_>>().join("\0"))
}

async fn call<S>(handler: &mut S, request: Request) -> Response
where
    S: Service<Request, Response = Response, Error = Infallible>,
{
    match handler.call(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

fn in_flight() -> Fault {
    Fault::conflict(format!("A request with this {KEY} is under way. Retry with the same key."))
        .header(RETRY_AFTER, HeaderValue::from_static("1"))
}

impl KeyedRequest<'_> {
    async fn handle(&self) -> Result<Response, Fault> {
        let Replays { once, in_flight: all } = &self.cx.platform.replays;
        let Some(_here) = InFlightGuard::enter(all, self.name.to_string()) else { return Err(in_flight()) };
        if let Some((record, revision)) = once.find(&self.name).await? {
            return self.replay(record, revision, false).await;
        }
        let deciding_table = self.route.repeatable.repeat.deciding_table;
        let attempt = Arc::new(
            Attempt::new(&self.cx.platform.replays.once, &self.name, &self.digest, &self.cx.request_id, deciding_table)
                .await?,
        );
        let mut request = Request::from_parts(self.parts.clone(), Body::from(self.body.clone()));
        request.extensions_mut().insert(IdempotentId(Some(self.name.id())));
        let commit_hook = Arc::clone(&attempt) as Arc<dyn CommitHook>;
        let response = call(&mut (self.route.repeatable.handler)(&commit_hook), request).await;
        match attempt.outcome() {
            Outcome::Happened(record, revision) => Ok(self.store_response(*record, revision, response).await),
            Outcome::HappenedUnnoticed => self.find_replay(true).await?.map_or_else(|| Err(in_flight()), Ok),
            Outcome::Another => self.find_replay(false).await?.map_or_else(|| Err(in_flight()), Ok),
            Outcome::Nothing | Outcome::Unsure if response.status().as_u16() < 400 => Ok(response),
            // The error may be caused by a concurrent attempt of the same request that has succeeded.
            Outcome::Nothing | Outcome::Unsure => Ok(self.find_replay(false).await?.unwrap_or(response)),
            Outcome::LimitReached => Err(self.storage_full().await),
        }
    }

    async fn find_replay(&self, ended: bool) -> Result<Option<Response>, Fault> {
        match self.cx.platform.replays.once.find(&self.name).await? {
            Some((record, revision)) => self.replay(record, revision, ended).await.map(Some),
            None => Ok(None),
        }
    }

    /// Stores a response and returns it. Server errors are not stored: the outcome is determined on the next retry.
    async fn store_response(&self, record: IdempotencyRecord, revision: Revision, response: Response) -> Response {
        if response.status().is_server_error() {
            return response;
        }
        let response = crate::render::rendered(self.cx, response);
        let (parts, body) = response.into_parts();
        let Ok(body) = body.collect().await.map(http_body_util::Collected::to_bytes) else {
            return Fault::internal("a response to be stored cannot be read").into_response();
        };
        let header = |(name, value): (&HeaderName, &HeaderValue)| {
            (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))
        };
        let headers = parts.headers.iter().map(header).collect();
        let answer = Answer { status: parts.status.as_u16(), headers, body: body.clone() };
        self.cx.platform.replays.once.store_answer(&self.name, record, revision, &answer).await;
        Response::from_parts(parts, Body::from(body))
    }

    /// Replays a completed request. `ended`: no process is about to store its response.
    async fn replay(&self, record: IdempotencyRecord, revision: Revision, ended: bool) -> Result<Response, Fault> {
        if *record.digest != self.digest {
            let text = format!("This {KEY} was used for another request. Use a new key for each request.");
            return Err(Fault::new(StatusCode::UNPROCESSABLE_ENTITY, text));
        }
        let mut response = match Answer::of(&record, &self.name).and_then(to_response) {
            Some(response) => response,
            None => {
                let time = self.cx.platform.world.time();
                if !ended && time.has_probably_passed(record.at) && !time.has_probably_passed(record.at + RESPONSE_SPAN)
                {
                    return Err(in_flight());
                }
                let resumed =
                    Attempt::resume(&self.name, record.clone(), revision, self.route.repeatable.repeat.deciding_table);
                let resumed = Arc::new(resumed);
                let commit_hook = Arc::clone(&resumed) as Arc<dyn CommitHook>;
                let rebuilt = self.rebuild(&record, &commit_hook).await?;
                match resumed.outcome() {
                    // An interrupted request that cannot be finished yet may be finished by a later retry.
                    Outcome::Happened(..) if rebuilt.status().as_u16() >= 400 => return Ok(rebuilt),
                    Outcome::Happened(record, revision) => self.store_response(*record, revision, rebuilt).await,
                    Outcome::Nothing
                    | Outcome::Unsure
                    | Outcome::HappenedUnnoticed
                    | Outcome::Another
                    | Outcome::LimitReached => return Err(in_flight()),
                }
            }
        };
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
        Ok(response)
    }

    /// Rebuilds the response of a completed request from the records that it created.
    async fn rebuild(&self, record: &IdempotencyRecord, commit_hook: &Arc<dyn CommitHook>) -> Result<Response, Fault> {
        let path = self.parts.uri.path();
        let created = record.created.last().and_then(|key| key.rsplit('/').next());
        let (parent, _) = path.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
        let (status, method, path) = match self.route.repeatable.repeat.method {
            ReplayMethod::Status(status) => return Ok(status.into_response()),
            ReplayMethod::Handler => (None, Method::POST, path.to_owned()),
            ReplayMethod::Get(status, replay_path) => {
                let path = match (replay_path, created) {
                    (ReplayPath::Same, _) => path.to_owned(),
                    (ReplayPath::Parent, _) => parent.to_owned(),
                    (ReplayPath::Sibling(name), _) => format!("{parent}/{name}"),
                    (ReplayPath::Created, Some(id)) => format!("{}/{id}", path.trim_end_matches('/')),
                    (ReplayPath::Created, None) => return Err(resource_gone(record)),
                };
                (Some(status), Method::GET, path)
            }
        };
        let mut request = Request::new(Body::empty());
        *request.headers_mut() = self.parts.headers.clone();
        if method == Method::POST {
            *request.body_mut() = Body::from(self.body.clone());
        } else {
            request.headers_mut().remove(CONTENT_LENGTH);
            request.headers_mut().remove(TRANSFER_ENCODING);
        }
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(|_| resource_gone(record))?;
        request.extensions_mut().insert(self.cx.clone());
        request.extensions_mut().insert(ReplayInfo { created: record.created.clone() });
        request.extensions_mut().insert(IdempotentId(Some(self.name.id())));
        let mut response = match (self.route.replay_router)(commit_hook).oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };
        match (response.status(), status) {
            (StatusCode::NOT_FOUND, _) => return Err(resource_gone(record)),
            (StatusCode::OK, Some(status)) => *response.status_mut() = status,
            (_, Some(_) | None) => {}
        }
        Ok(response)
    }

    /// The error for a key that exceeds the project's storage limit.
    async fn storage_full(&self) -> Fault {
        crate::serve::report_refusal("limits.idempotency_kib");
        let limit_kib = match self.cx.platform.replays.once.limit_kib(&self.name).await {
            Ok(limit_kib) => limit_kib,
            Err(error) => return error.into(),
        };
        let soon = self.cx.platform.replays.once.remove_expired(&self.name).await > 0;
        let text = format!(
            "This project's requests with an {KEY} of the last day fill the {limit_kib} KiB reserved for them, and no \
             more can be recorded. Nothing was done; retry without a key, or later. The operator can raise the limit with \
             `mainstay config set limits.idempotency_kib NUMBER`.",
        );
        let wait = HeaderValue::from_static(if soon { "1" } else { "600" });
        Fault::new(StatusCode::TOO_MANY_REQUESTS, text).header(RETRY_AFTER, wait)
    }
}

fn resource_gone(record: &IdempotencyRecord) -> Fault {
    let text = format!(
        "This request was completed as {}, its response was lost, and the resource that it created or changed \
         is not there any more.",
        record.request_id
    );
    Fault::new(StatusCode::GONE, text)
}

/// Converts a stored response back; `None`: it is malformed.
fn to_response(answer: Answer) -> Option<Response> {
    let mut response = Response::new(Body::from(answer.body));
    *response.status_mut() = StatusCode::from_u16(answer.status).ok()?;
    for (name, value) in answer.headers {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        response.headers_mut().append(name, HeaderValue::from_maybe_shared(value).ok()?);
    }
    Some(response)
}
