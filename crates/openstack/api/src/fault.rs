//! Errors, and the dialects that they are written in.
//!
//! A [`Fault`] describes an error independently of its format. It is rendered only in its family's layer, which knows
//! the [`Dialect`] and the request id. So shared code, such as extractors and stores, fails consistently in every API.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use api_admission::Refusal;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{ACCEPT, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde_json::Value;

use crate::accept;

/// The message of a change that has lost all its races.
pub(crate) const CONTENDED: &str = "Something else changed this at the same moment. Try again.";

/// The error format of an API family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `{"error": {"code", "message", "title"}}`
    Keystone,
    /// `{"itemNotFound": {"code", "message"}}`
    Nova,
    /// `{"NeutronError": {"type", "message", "detail"}}`
    Neutron,
    /// A small HTML page.
    Glance,
    /// `{"errors": [{"status", "title", "detail", "request_id"}]}`
    Placement,
    /// As Nova.
    Cinder,
    /// `{"faultcode", "faultstring", "debuginfo"}`
    Octavia,
    /// `{"code", "title", "description"}`
    Barbican,
}

impl Dialect {
    /// The catalog types of the service that uses it.
    pub const fn services(self) -> &'static [&'static str] {
        match self {
            Dialect::Keystone => &["identity"],
            Dialect::Nova => &["compute"],
            Dialect::Neutron => &["network"],
            Dialect::Glance => &["image"],
            Dialect::Placement => &["placement"],
            Dialect::Cinder => &["block-storage", "volumev3"],
            Dialect::Octavia => &["load-balancer"],
            Dialect::Barbican => &["key-manager"],
        }
    }
}

/// The media type in which errors are rendered for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    /// JSON.
    Json,
    /// An HTML page.
    Html,
    /// Plain text.
    Plain,
}

impl ErrorFormat {
    /// Placement's clients may negotiate the format; all others get their family's.
    pub(crate) fn of(dialect: Dialect, headers: &HeaderMap) -> ErrorFormat {
        let choice = headers.get(ACCEPT).filter(|accept| !matches!(accept.as_bytes(), b"" | b"*/*"));
        match (dialect, choice) {
            (Dialect::Glance, _) => ErrorFormat::Html,
            (Dialect::Placement, Some(_)) => match accept::best(headers, &["text/html", "application/json"]) {
                Some("text/html") => ErrorFormat::Html,
                Some(_) => ErrorFormat::Json,
                None => ErrorFormat::Plain,
            },
            (
                Dialect::Keystone
                | Dialect::Nova
                | Dialect::Neutron
                | Dialect::Placement
                | Dialect::Cinder
                | Dialect::Octavia
                | Dialect::Barbican,
                _,
            ) => ErrorFormat::Json,
        }
    }
}

/// An error response: boxed [`Details`], which keeps `Result`s small.
#[derive(Clone, Debug)]
pub struct Fault(Box<Details>);

/// The target that a [`Fault`] derefs to.
#[derive(Clone, Debug)]
pub struct Details {
    /// The status.
    pub status: StatusCode,
    /// The dialect's error name (Nova's wrapper, Neutron's type, Placement's code); empty: derived from the status.
    pub kind: Cow<'static, str>,
    /// The human-readable cause and fix.
    pub message: String,
    /// Additional response headers.
    pub headers: HeaderMap,
    /// More members for the innermost object of the body.
    pub extra: Vec<(&'static str, Value)>,
    /// Whether it is a quota error, for which Nova and Neutron use different statuses.
    pub(crate) over_quota: bool,
}

impl Deref for Fault {
    type Target = Details;
    fn deref(&self) -> &Details {
        &self.0
    }
}

impl DerefMut for Fault {
    fn deref_mut(&mut self) -> &mut Details {
        &mut self.0
    }
}

impl Fault {
    /// A fault with this status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Fault {
        Fault(Box::new(Details {
            status,
            kind: Cow::Borrowed(""),
            message: message.into(),
            headers: HeaderMap::new(),
            extra: Vec::new(),
            over_quota: false,
        }))
    }

    /// Sets the dialect's error name.
    #[must_use]
    pub fn kind(mut self, kind: &'static str) -> Fault {
        self.kind = Cow::Borrowed(kind);
        self
    }

    /// With one more header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Fault {
        self.headers.insert(name, value);
        self
    }

    /// With one more member in the body.
    #[must_use]
    pub fn member(mut self, name: &'static str, value: Value) -> Fault {
        self.extra.push((name, value));
        self
    }

    /// 400.
    pub fn bad_request(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::BAD_REQUEST, message)
    }
    /// 401. The layer adds the `WWW-Authenticate` header.
    pub fn unauthorized(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::UNAUTHORIZED, message)
    }
    /// 403.
    pub fn forbidden(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::FORBIDDEN, message)
    }
    /// 404.
    pub fn not_found(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::NOT_FOUND, message)
    }
    /// 409.
    pub fn conflict(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::CONFLICT, message)
    }
    /// 413.
    pub fn too_large(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }
    /// 415.
    pub fn bad_media_type(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message)
    }
    /// A quota is exceeded: 403, or 409 in Neutron's dialect.
    pub fn over_quota(message: impl Into<String>) -> Fault {
        let mut fault = Fault::new(StatusCode::FORBIDDEN, message);
        fault.over_quota = true;
        fault
    }
    /// 429: nothing was changed, and the request may be retried after `retry_after`.
    pub fn too_many_requests(message: impl Into<String>, retry_after: Duration) -> Fault {
        let seconds = retry_after.as_secs().saturating_add(u64::from(retry_after.subsec_nanos() > 0)).max(1);
        Fault::new(StatusCode::TOO_MANY_REQUESTS, message).header(RETRY_AFTER, HeaderValue::from(seconds))
    }
    /// 503: nothing was changed, and the request may be retried.
    pub fn unavailable(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::SERVICE_UNAVAILABLE, message).header(RETRY_AFTER, HeaderValue::from_static("1"))
    }
    /// 503 without `Retry-After`: the request has or may have taken effect, so a repetition could duplicate it.
    pub fn incomplete(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
    /// 501.
    pub fn not_implemented(message: impl Into<String>) -> Fault {
        Fault::new(StatusCode::NOT_IMPLEMENTED, message)
    }
    /// 500. The reason is logged; the caller sees only a generic message and the request id.
    pub fn internal(reason: impl std::fmt::Display) -> Fault {
        tracing::error!(%reason, "a request failed with an internal error");
        Fault::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The service had an internal error. Report the id of this request to its operator.",
        )
    }
}

/// Carries the fault to the family's layer, which renders it.
impl IntoResponse for Fault {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = self.status;
        response.extensions_mut().insert(PendingFault(self));
        response
    }
}

/// A fault stored in the response's extensions until it is rendered.
#[derive(Clone)]
pub(crate) struct PendingFault(pub(crate) Fault);

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Fault {
        let is_callers_fault = refusal.is_callers_fault();
        let mut fault = Fault::too_many_requests(refusal.message, refusal.retry_after);
        if !is_callers_fault {
            fault.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        fault
    }
}

impl From<store::ReadError> for Fault {
    fn from(error: store::ReadError) -> Fault {
        tracing::warn!(%error, "a request could not read the store");
        Fault::unavailable(error.for_tenants())
    }
}

impl From<store::DecodeError> for Fault {
    fn from(error: store::DecodeError) -> Fault {
        Fault::internal(error)
    }
}

/// For commits whose conflicts the caller has already handled: the remaining errors are temporary, or bugs.
impl From<store::CommitError> for Fault {
    fn from(error: store::CommitError) -> Fault {
        match error {
            store::CommitError::Conflict { .. } => Fault::conflict(CONTENDED),
            store::CommitError::OverLimit { .. } => Fault::over_quota("A quota or limit would be exceeded."),
            store::CommitError::NotNow { .. } => {
                tracing::warn!(%error, "a request could not be committed");
                Fault::unavailable(store::UNWRITABLE)
            }
            store::CommitError::Unknown { .. } => {
                tracing::warn!(%error, "the outcome of a request's commit is unknown");
                Fault::incomplete(store::UNDECIDED)
            }
            store::CommitError::Invalid(reason @ store::TxnError::NeedsFormat { .. }) => {
                Fault::bad_request(reason.refusal())
            }
            store::CommitError::Invalid(reason) => Fault::internal(reason),
        }
    }
}

impl From<store::DecideError> for Fault {
    fn from(undecided: store::DecideError) -> Fault {
        match undecided {
            store::DecideError::Unreadable(error) => error.into(),
            store::DecideError::Contended(key) => store::CommitError::Conflict { index: 0, key }.into(),
            store::DecideError::Refused(error) => error.into(),
            store::DecideError::RecordLimit(text) => Fault::over_quota(text),
            store::DecideError::Unknown(reason) => store::CommitError::Unknown { reason }.into(),
        }
    }
}

impl From<auth::AuthError> for Fault {
    fn from(error: auth::AuthError) -> Fault {
        match error {
            auth::AuthError::Invalid(_) => Fault::unauthorized("The request you have made requires authentication."),
            auth::AuthError::Unavailable(_) => {
                Fault::unavailable("Tokens cannot be verified now. Try again in a moment.")
            }
        }
    }
}

impl From<identity::Error> for Fault {
    fn from(error: identity::Error) -> Fault {
        match error {
            identity::Error::NotFound { .. } => Fault::not_found(error.to_string()),
            identity::Error::Duplicate { .. } => Fault::conflict(error.to_string()),
            identity::Error::Invalid(text) => Fault::bad_request(text),
            identity::Error::Refused(text) => Fault::forbidden(text),
            identity::Error::Busy | identity::Error::Signing(_) => Fault::unavailable(error.to_string()),
            // The cause is logged for the operator.
            identity::Error::Encryption(_) => {
                tracing::error!(%error, "a credential cannot be used");
                Fault::unavailable("Credentials cannot be used at the moment.")
            }
            identity::Error::Read(error) => error.into(),
            identity::Error::Undecided(error) => error.into(),
            identity::Error::Damaged(error) => error.into(),
        }
    }
}

impl From<auth::NoProject> for Fault {
    fn from(error: auth::NoProject) -> Fault {
        Fault::forbidden(error.to_string())
    }
}

impl From<auth::NotPermitted> for Fault {
    fn from(error: auth::NotPermitted) -> Fault {
        Fault::forbidden(error.to_string())
    }
}
