//! A request: its caller, microversion, query and body, and the headers of its response.
//!
//! Without a valid token the response is always 401. Each handler then runs its own checks, because clients expect them
//! in this order: version, media types, permission, body.

use api::describe::{Description, Input, Param};
use api::extract::{JSON_BYTES_MAX, read_body};
use api::schema::{Schema, check};
use api::{Caller, Fault, Json, Microversion, RequestCx, accept, time};
use axum::body::Body;
use axum::extract::{self, FromRequest, FromRequestParts};
use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, LAST_MODIFIED, LOCATION};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use parking_lot::Mutex;
use placement::Placement;
use serde_json::{Map, Value};
use world::Wall;

use crate::{PREFIX, query};

/// The input of all handlers.
pub(crate) struct Request {
    pub(crate) cloud: Placement,
    pub(crate) cx: RequestCx,
    /// The minor number of its version; the major one is always 1.
    pub(crate) minor: u16,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
    /// The lock is never contended. It makes a request `Sync`, so that handlers can borrow it across an `await`.
    body: Mutex<Body>,
}

/// A validated query.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// The names of its parameters.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// The value of a parameter, the last if there are several.
    pub(crate) fn last(&self, name: &str) -> Option<&str> {
        self.all(name).last()
    }

    /// All values of a parameter.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

impl FromRequest<Placement> for Request {
    type Rejection = Fault;
    async fn from_request(request: extract::Request, state: &Placement) -> Result<Request, Fault> {
        let (mut parts, body) = request.into_parts();
        let caller = Caller::from_request_parts(&mut parts, state).await?;
        let cx = RequestCx::from_request_parts(&mut parts, state).await?;
        let Microversion(_, minor) = cx.microversion;
        let (cloud, body) = (state.clone(), Mutex::new(body));
        let request = Request { cloud, cx, minor, caller, headers: parts.headers, uri: parts.uri, body };
        if request.headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0") && request.content_type().is_empty()
        {
            return Err(Fault::bad_request("content-type header required when content-length > 0"));
        }
        Ok(request)
    }
}

/// OpenStack documents it for every request.
static REQUEST_ID: Param =
    Param::ignored_header("X-Openstack-Request-Id", "each request gets its own id, which the response carries.");

impl Input for Request {
    fn describe(route: &mut Description) {
        route.needs_token = true;
        route.params.push(&REQUEST_ID);
    }
}

impl Request {
    fn content_type(&self) -> &str {
        let named = self.headers.get(CONTENT_TYPE).map(|value| value.to_str().unwrap_or("?"));
        named.unwrap_or_default().split(';').next().unwrap_or_default().trim()
    }

    /// Answers 404 in versions before `minor`.
    pub(crate) fn since(&self, minor: u16) -> Result<&Request, Fault> {
        if self.minor >= minor { Ok(self) } else { Err(Fault::not_found("The resource could not be found.")) }
    }

    /// Refuses clients that do not accept JSON.
    pub(crate) fn require_accepts_json(&self) -> Result<&Request, Fault> {
        match accept::best(&self.headers, &["application/json"]) {
            Some(_) => Ok(self),
            None if self.headers.get(http::header::ACCEPT).is_some_and(HeaderValue::is_empty) => Ok(self),
            None => Err(Fault::new(StatusCode::NOT_ACCEPTABLE, "Only application/json is provided")),
        }
    }

    /// Refuses a body of another type than JSON.
    pub(crate) fn require_json_body(&self) -> Result<&Request, Fault> {
        match self.content_type() {
            json if json.eq_ignore_ascii_case("application/json") => Ok(self),
            other => {
                let other = if other.is_empty() { "None" } else { other };
                let text = format!("The media type {other} is not supported, use application/json");
                Err(Fault::bad_media_type(text))
            }
        }
    }

    /// Requires an administrator or a service, in any project.
    pub(crate) fn permits(&self, rule: &str) -> Result<&Request, Fault> {
        self.permit(rule, self.caller.is_admin() || self.caller.has_role("service"))
    }

    /// Requires a service.
    pub(crate) fn permits_services(&self, rule: &str) -> Result<&Request, Fault> {
        self.permit(rule, self.caller.has_role("service"))
    }

    /// Requires a reader in `project`, an administrator or a service.
    pub(crate) fn permits_readers_of(&self, project: &str, rule: &str) -> Result<&Request, Fault> {
        let own = self.caller.project.as_ref().is_some_and(|scope| scope.id.as_str() == project);
        if own && self.caller.has_role("reader") { Ok(self) } else { self.permits(rule) }
    }

    /// A token without a project is rejected, regardless of its roles.
    fn permit(&self, rule: &str, has_role: bool) -> Result<&Request, Fault> {
        if has_role && self.caller.project.is_some() {
            return Ok(self);
        }
        Err(Fault::forbidden(format!("Policy does not allow {rule} to be performed.")))
    }

    /// The query, checked against `schema`.
    pub(crate) fn query(&self, schema: &Schema) -> Result<Query, Fault> {
        let pairs = extract::Query::<Vec<(String, String)>>::try_from_uri(&self.uri);
        let extract::Query(pairs) = pairs.map_err(|error| query::invalid(&error.body_text()))?;
        let whole: Map<String, Value> =
            pairs.iter().map(|(name, value)| (name.clone(), Value::from(value.as_str()))).collect();
        match check(&Value::Object(whole), schema, self.cx.microversion) {
            Err(error) => Err(query::invalid(&error.in_schema_words())),
            Ok(()) => Ok(Query(pairs)),
        }
    }

    /// The body, checked against `schema`. It can be read once.
    pub(crate) async fn json(&mut self, schema: &Schema) -> Result<Value, Fault> {
        let body = std::mem::take(self.body.get_mut());
        let bytes = read_body(&self.cx, &self.headers, body, JSON_BYTES_MAX).await?;
        api::json_limit::check(&bytes)?;
        let value: Value =
            serde_json::from_slice(&bytes).map_err(|error| Fault::bad_request(format!("Malformed JSON: {error}")))?;
        self.check(&value, schema)?;
        Ok(value)
    }

    /// Refuses a document that does not fit `schema`.
    pub(crate) fn check(&self, document: &Value, schema: &Schema) -> Result<(), Fault> {
        check(document, schema, self.cx.microversion).map_err(|error| error.fault(self.cx.dialect))
    }

    /// The current time.
    pub(crate) fn now(&self) -> Wall {
        self.cx.platform.world.wall()
    }

    /// A JSON response whose content was last changed at `modified`.
    pub(crate) fn json_response(&self, body: Value, modified: Wall) -> Response {
        self.with_cache_headers(Json(body).into_response(), modified)
    }

    /// Since 1.15 responses carry the time of the last change, and must not be cached.
    pub(crate) fn with_cache_headers(&self, mut response: Response, modified: Wall) -> Response {
        if self.minor >= 15 {
            let headers = response.headers_mut();
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            if let Ok(modified) = HeaderValue::from_str(&time::http_date(modified)) {
                headers.insert(LAST_MODIFIED, modified);
            }
        }
        response
    }

    /// `answer` with a `Location` header.
    pub(crate) fn with_location(&self, path: &str, answer: impl IntoResponse) -> Response {
        let mut response = answer.into_response();
        let location = format!("{}{PREFIX}{path}", self.cx.platform.public_url);
        if let Ok(location) = HeaderValue::from_str(&location) {
            response.headers_mut().insert(LOCATION, location);
        }
        response
    }
}
