//! Renders a [`Fault`] in the dialect of its family and the media type of its client.

use axum::body::Body;
use axum::response::Response;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Value, json};

use crate::fault::{Dialect, ErrorFormat, Fault, PendingFault};
use crate::request::RequestCx;

impl Fault {
    /// Renders the response in `dialect`. `head` contains the headers that were already set.
    pub(crate) fn render(mut self, dialect: Dialect, cx: &RequestCx, mut head: HeaderMap) -> Response {
        let status = if self.over_quota && dialect == Dialect::Neutron { StatusCode::CONFLICT } else { self.status };
        let (content_type, body) = match cx.error_format {
            ErrorFormat::Html if status != StatusCode::UNAUTHORIZED => ("text/html; charset=UTF-8", self.html(status)),
            ErrorFormat::Plain if status != StatusCode::UNAUTHORIZED => {
                let text = format!("{} {}\n\n{}\n", status.as_u16(), title(status), self.message);
                ("text/plain; charset=UTF-8", text)
            }
            ErrorFormat::Json | ErrorFormat::Html | ErrorFormat::Plain => {
                ("application/json", self.json(dialect, status, cx).to_string())
            }
        };
        if status == StatusCode::UNAUTHORIZED {
            let challenge = format!("Keystone uri=\"{}/identity/v3\"", cx.platform.public_url);
            if let Ok(value) = HeaderValue::from_str(&challenge) {
                head.insert(WWW_AUTHENTICATE, value);
            }
        }
        head.extend(std::mem::take(&mut self.headers));
        head.remove(CONTENT_LENGTH);
        head.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = status;
        *response.headers_mut() = head;
        response
    }

    fn json(&self, dialect: Dialect, status: StatusCode, cx: &RequestCx) -> Value {
        let code = status.as_u16();
        let title = title(status);
        let mut inner = match dialect {
            Dialect::Nova | Dialect::Cinder if status != StatusCode::UNAUTHORIZED => {
                json!({ "code": code, "message": self.message })
            }
            Dialect::Neutron if status != StatusCode::UNAUTHORIZED => {
                json!({ "type": self.kind_or(neutron_type(status)), "message": self.message, "detail": "" })
            }
            Dialect::Barbican if status != StatusCode::UNAUTHORIZED => {
                json!({ "code": code, "title": title, "description": self.message })
            }
            Dialect::Octavia if status != StatusCode::UNAUTHORIZED => {
                let side = if status.is_server_error() { "Server" } else { "Client" };
                json!({ "faultcode": side, "faultstring": self.message, "debuginfo": null })
            }
            Dialect::Placement if status != StatusCode::UNAUTHORIZED => {
                let mut error = json!({
                    "status": code, "title": title, "detail": self.message, "request_id": cx.request_id,
                });
                if cx.microversion.at_least(1, 23) {
                    error["code"] = Value::from(self.kind_or("placement.undefined_code"));
                }
                error
            }
            Dialect::Keystone
            | Dialect::Nova
            | Dialect::Neutron
            | Dialect::Glance
            | Dialect::Placement
            | Dialect::Cinder
            | Dialect::Octavia
            | Dialect::Barbican => {
                json!({ "code": code, "title": title, "message": self.message })
            }
        };
        for (name, value) in &self.extra {
            inner[*name] = value.clone();
        }
        match dialect {
            Dialect::Nova | Dialect::Cinder if status != StatusCode::UNAUTHORIZED => {
                json!({ self.kind_or(nova_wrapper(status)): inner })
            }
            Dialect::Neutron if status != StatusCode::UNAUTHORIZED => json!({ "NeutronError": inner }),
            Dialect::Placement if status != StatusCode::UNAUTHORIZED => json!({ "errors": [inner] }),
            Dialect::Octavia | Dialect::Barbican if status != StatusCode::UNAUTHORIZED => inner,
            // python-barbicanclient fails on an error without a title.
            Dialect::Barbican => json!({ "error": inner, "title": title, "description": self.message }),
            Dialect::Keystone
            | Dialect::Nova
            | Dialect::Neutron
            | Dialect::Glance
            | Dialect::Placement
            | Dialect::Cinder
            | Dialect::Octavia => {
                json!({ "error": inner })
            }
        }
    }

    fn kind_or<'a>(&'a self, default: &'a str) -> &'a str {
        if self.kind.is_empty() { default } else { &self.kind }
    }

    fn html(&self, status: StatusCode) -> String {
        let line = format!("{} {}", status.as_u16(), title(status));
        let message = crate::browser::escape_element(&self.message);
        format!(
            "<html>\n <head>\n  <title>{line}</title>\n </head>\n <body>\n  <h1>{line}</h1>\n  {message}<br /><br />\n </body>\n</html>\n"
        )
    }
}

/// OpenStack clients print the title, so use the customary phrase.
fn title(status: StatusCode) -> &'static str {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => "Request Entity Too Large",
        other => other.canonical_reason().unwrap_or("Error"),
    }
}

fn nova_wrapper(status: StatusCode) -> &'static str {
    match status.as_u16() {
        400 | 408 | 414 | 431 => "badRequest",
        403 => "forbidden",
        404 => "itemNotFound",
        405 => "badMethod",
        409 => "conflictingRequest",
        413 | 429 => "overLimit",
        415 => "badMediaType",
        501 => "notImplemented",
        503 => "serviceUnavailable",
        _ => "computeFault",
    }
}

fn neutron_type(status: StatusCode) -> &'static str {
    match status.as_u16() {
        400 | 408 | 414 | 431 => "HTTPBadRequest",
        403 => "PolicyNotAuthorized",
        404 => "HTTPNotFound",
        405 => "HTTPMethodNotAllowed",
        409 => "Conflict",
        413 => "HTTPRequestEntityTooLarge",
        415 => "HTTPUnsupportedMediaType",
        429 => "HTTPTooManyRequests",
        501 => "HTTPNotImplemented",
        503 => "ServiceUnavailable",
        _ => "HTTPInternalServerError",
    }
}

/// Renders the fault in `response`, if any, without adding the common headers.
pub(crate) fn rendered(cx: &RequestCx, mut response: Response) -> Response {
    match response.extensions_mut().remove::<PendingFault>() {
        Some(PendingFault(fault)) => fault.render(cx.dialect, cx, std::mem::take(response.headers_mut())),
        None => response,
    }
}
