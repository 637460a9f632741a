//! The per-request context.

use std::convert::Infallible;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use audit_log::AuditLog;
use auth::{AuthError, Caller};
use axum::extract::{FromRequestParts, Request};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use tokio::sync::Semaphore;
use world::Mono;
use world::ids::uuid::fmt::Hyphenated;
use world::origin::Origin;

use crate::fault::{Dialect, ErrorFormat, Fault};
use crate::legacy_compute::LegacyPath;
use crate::microversion::Microversion;
use crate::platform::Platform;

/// The deadline of a request that does not stream a body; all calls that it makes must finish within it.
pub const REQUEST_SPAN_MAX: Duration = Duration::from_secs(60);

/// How long the result of verifying a token is reused. A request that has waited longer must notice a lost right.
const VERIFIED_SPAN: Duration = Duration::from_millis(250);

/// The maximum size of a request head (URI and headers). Larger ones get a 431.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum length of a request URI. Longer ones get a 414.
pub const URI_BYTES_MAX: usize = 16 * 1024;

static TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");

/// Rejects an oversized head. The HTTP parser rounds its buffers up, so it accepts more than this limit.
pub(crate) fn check_head(uri: &http::Uri, headers: &HeaderMap) -> Result<(), Fault> {
    let uri_bytes = uri.path().len() + uri.query().map_or(0, str::len);
    if uri_bytes > URI_BYTES_MAX {
        return Err(Fault::new(StatusCode::URI_TOO_LONG, format!("The URI is longer than {URI_BYTES_MAX} bytes.")));
    }
    // Add a colon, a space and CRLF for each header.
    let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if uri_bytes + header_bytes > HEAD_BYTES_MAX {
        return Err(Fault::new(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            format!("The headers are larger than {HEAD_BYTES_MAX} bytes."),
        ));
    }
    Ok(())
}

/// The rights with which the console forwards an operator's request, in place of its token's. It is an extension of the
/// request, so no client can supply it.
#[derive(Clone)]
pub struct ElevatedCaller(pub Arc<Caller>);

/// The context of one request. Cloning is cheap.
#[derive(Clone)]
pub struct RequestCx(Arc<RequestInfo>);

/// The target that a [`RequestCx`] derefs to.
pub struct RequestInfo {
    /// `req-` and a generated UUID. Returned in `x-openstack-request-id`, and propagated to all downstream calls.
    pub request_id: String,
    /// The trace and span ids from the caller's W3C Trace Context header; untrusted.
    pub client_trace: Option<(u128, u64)>,
    /// When the request's head had been read.
    pub received: Mono,
    /// The deadline for the response.
    pub deadline: Mono,
    /// The dialect of this request's scope.
    pub dialect: Dialect,
    /// The path prefix of its service.
    pub(crate) root: Arc<str>,
    /// The negotiated microversion; 0.0 for families without microversions.
    pub microversion: Microversion,
    /// The parts of an older compute path that routing has removed.
    pub legacy: LegacyPath,
    /// The format of error responses for this client.
    pub(crate) error_format: ErrorFormat,
    /// The platform.
    pub platform: Arc<Platform>,
    /// The actor and action, for signatures and the audit log.
    pub(crate) origin: Arc<Origin>,
    /// The audit log, if the site has one.
    pub(crate) audit: Option<AuditLog>,
    /// The method and URI, for the request's digest.
    pub(crate) head: (Method, Uri),
    /// Whether the whole body was read.
    pub(crate) body_read: AtomicBool,
    /// When the request's token was first verified, and the result.
    verified: OnceLock<(Mono, Result<Arc<Caller>, AuthError>)>,
    elevated: Option<ElevatedCaller>,
    /// The remaining memory budget for the family's large bodies.
    pub(crate) large_bodies: Arc<Semaphore>,
}

/// The parts of a request's context that all requests of a family share.
#[derive(Clone)]
pub(crate) struct RequestScope {
    pub(crate) dialect: Dialect,
    /// The service's path on the site: `/compute`, or empty for a standalone family.
    pub(crate) root: Arc<str>,
    pub(crate) platform: Arc<Platform>,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) large_bodies: Arc<Semaphore>,
}

impl Deref for RequestCx {
    type Target = RequestInfo;
    fn deref(&self) -> &RequestInfo {
        &self.0
    }
}

impl RequestCx {
    pub(crate) fn new(scope: &RequestScope, microversion: Microversion, request: &Request, route: &str) -> RequestCx {
        let (platform, headers) = (&scope.platform, request.headers());
        let mut uuid = [0; Hyphenated::LENGTH];
        let uuid: &str = world::ids::random_uuid(&platform.world).hyphenated().encode_lower(&mut uuid);
        let request_id = ["req-", uuid].concat();
        let received = platform.world.now();
        RequestCx(Arc::new(RequestInfo {
            origin: Arc::new(crate::audit::origin_of(request, route, request_id.clone())),
            audit: scope.audit.clone(),
            head: (request.method().clone(), request.uri().clone()),
            request_id,
            client_trace: short_text(headers, &TRACE_PARENT, 128).and_then(parse_trace),
            received,
            deadline: received + REQUEST_SPAN_MAX,
            dialect: scope.dialect,
            root: Arc::clone(&scope.root),
            microversion,
            legacy: LegacyPath::of(request),
            error_format: ErrorFormat::of(scope.dialect, headers),
            platform: Arc::clone(platform),
            body_read: AtomicBool::new(false),
            verified: OnceLock::new(),
            elevated: request.extensions().get::<ElevatedCaller>().cloned(),
            large_bodies: Arc::clone(&scope.large_bodies),
        }))
    }

    /// Lets other requests use this one's slot. Call it before waiting for a node, which may be slow for any reason.
    pub fn release_slot(&self) {
        self.origin.is_slot_released.store(true, Ordering::Relaxed);
    }

    /// Verifies `token`, which is this request's. Admission and the handler share the result.
    pub(crate) async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        let Platform { world, auth, .. } = &*self.platform;
        if let Some((_, result)) = self.verified.get().filter(|(at, _)| world.now().since(*at) < VERIFIED_SPAN) {
            return result.clone();
        }
        let result = auth.authenticate(token).await;
        let result = result.map(|own| self.elevated.clone().map_or(own, |elevated| elevated.0));
        self.verified.get_or_init(|| (world.now(), result.clone()));
        result
    }

    /// The context that the family's layer stored in the request.
    pub(crate) fn of(parts: &Parts) -> Result<RequestCx, Fault> {
        parts.extensions.get::<RequestCx>().cloned().ok_or_else(|| {
            Fault::internal("a handler was reached without its family's layer: register it through Routes")
        })
    }
}

fn short_text<'a>(headers: &'a HeaderMap, name: &HeaderName, length_max: usize) -> Option<&'a str> {
    let text = headers.get(name)?.to_str().ok()?;
    (text.len() <= length_max).then_some(text)
}

/// Parses `00-TRACE-SPAN-FLAGS`; later versions may append more fields.
fn parse_trace(text: &str) -> Option<(u128, u64)> {
    let mut parts = text.split('-');
    let mut digits = |length: usize| {
        let part = parts.next()?;
        let plain = part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        (plain && part.len() == length).then_some(part)
    };
    let (version, trace, span, _flags) = (digits(2)?, digits(32)?, digits(16)?, digits(2)?);
    if version == "ff" || (version == "00" && parts.next().is_some()) {
        return None;
    }
    let (trace, span) = (u128::from_str_radix(trace, 16).ok()?, u64::from_str_radix(span, 16).ok()?);
    (trace != 0 && span != 0).then_some((trace, span))
}

impl<S: Sync> FromRequestParts<S> for RequestCx {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<RequestCx, Fault> {
        RequestCx::of(parts)
    }
}

impl<S: Sync> FromRequestParts<S> for Microversion {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Microversion, Infallible> {
        Ok(parts.extensions.get::<RequestCx>().map_or(Microversion(0, 0), |cx| cx.microversion))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_traceparent_is_accepted() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let read = Some((0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736, 0x00f0_67aa_0ba9_02b7));
        assert_eq!(parse_trace(&format!("00-{trace}-{span}-01")), read);
        assert_eq!(parse_trace(&format!("01-{trace}-{span}-01-more")), read);
        for text in [
            String::new(),
            format!("ff-{trace}-{span}-01"),
            format!("00-{trace}-{span}-01-more"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
            format!("00-{trace}-{span}"),
        ] {
            assert_eq!(parse_trace(&text), None, "{text}");
        }
    }
}
