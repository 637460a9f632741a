//! CORS: browser access from other origins, off unless an operator lists them.
//!
//! A browser sends a preflight (`OPTIONS` with `Access-Control-Request-Method`), and lets a page read a response only
//! if that names the page's origin. Both are denied by omitting the headers, which does not affect other clients.
//! Tokens are sent in headers that a page sets itself, so cookies grant no access here.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method};
use parking_lot::RwLock;

/// The allowed methods.
const METHODS: &[&str] = &["GET", "PUT", "POST", "DELETE", "PATCH", "HEAD"];
/// The allowed request headers, in lower case.
const ALLOWED_HEADERS: &[&str] = &[
    "accept",
    "accept-language",
    "cache-control",
    "content-language",
    "content-type",
    "expires",
    "idempotency-key",
    "last-modified",
    "openstack-api-version",
    "pragma",
    "range",
    "x-auth-token",
    "x-openstack-nova-api-version",
    "x-openstack-request-id",
    "x-subject-token",
];
/// The exposed response headers.
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "X-Subject-Token,X-Openstack-Request-Id,OpenStack-API-Version,X-OpenStack-Nova-API-Version,Idempotency-Replayed,Location,\
     Retry-After",
);
/// How long a browser may cache a preflight, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("3600");

/// The origins whose pages may use the API. Cloning shares them.
#[derive(Clone, Debug, Default)]
pub struct Origins(Arc<RwLock<Vec<HeaderValue>>>);

impl Origins {
    /// Replaces the allowed origins with a comma-separated list, such as `https://console.example.com`.
    pub fn replace(&self, origins: &str) {
        let named = origins.split(',').map(str::trim).filter(|origin| !origin.is_empty());
        *self.0.write() = named.filter_map(|origin| HeaderValue::from_str(origin).ok()).collect();
    }

    /// Whether there are any.
    fn is_enabled(&self) -> bool {
        !self.0.read().is_empty()
    }

    /// The request's origin, if it is allowed.
    pub(crate) fn of(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN)?;
        self.0.read().iter().find(|named| *named == origin).cloned()
    }

    /// The response to a preflight; `None` if no origin is configured or the request is not a preflight.
    pub(crate) fn preflight(&self, request: &Request) -> Option<Response> {
        let request_headers = request.headers();
        if request.method() != Method::OPTIONS || !request_headers.contains_key(ORIGIN) || !self.is_enabled() {
            return None;
        }
        let mut response = Response::new(Body::empty());
        let method = request_headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let requested = request_headers.get(ACCESS_CONTROL_REQUEST_HEADERS);
        if let Some(method) = method.filter(|method| METHODS.iter().any(|known| method == known))
            && requested.is_none_or(are_allowed)
            && let Some(origin) = self.of(request_headers)
        {
            let headers = response.headers_mut();
            allow_origin(headers, origin);
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
            headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
            if let Some(requested) = requested {
                headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
            }
        }
        Some(response)
    }
}

fn are_allowed(headers: &HeaderValue) -> bool {
    let named = headers.to_str().unwrap_or("?").split(',').map(str::trim).filter(|name| !name.is_empty());
    named.map(str::to_ascii_lowercase).all(|name| ALLOWED_HEADERS.contains(&name.as_str()))
}

/// Adds the headers that let pages of `origin` read a response.
pub(crate) fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.append(VARY, HeaderValue::from_static("Origin"));
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preflight_checks_origin_method_and_headers() {
        let origins = Origins::default();
        let ask = |origin: &str, method: &str, headers: &str| {
            let request = Request::options("/").header(ORIGIN, origin).header(ACCESS_CONTROL_REQUEST_METHOD, method);
            let request = request.header(ACCESS_CONTROL_REQUEST_HEADERS, headers).body(Body::empty()).unwrap();
            origins.preflight(&request).map(|answer| answer.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN))
        };
        assert_eq!(ask("https://a.example.com", "GET", ""), None);
        origins.replace(" https://a.example.com,https://b.example.com:8443 ");
        for (origin, method, headers, allowed) in [
            ("https://a.example.com", "GET", "X-Auth-Token, openstack-api-version", true),
            ("https://b.example.com:8443", "DELETE", "", true),
            ("https://b.example.com", "GET", "", false),
            ("https://a.example.com", "TRACE", "", false),
            ("https://a.example.com", "GET", "cookie", false),
        ] {
            assert_eq!(ask(origin, method, headers), Some(allowed), "{origin} {method} {headers}");
        }
        assert!(origins.preflight(&Request::options("/").body(Body::empty()).unwrap()).is_none(), "not a preflight");
        origins.replace("");
        assert_eq!(ask("https://a.example.com", "GET", ""), None);
    }
}
