//! Admission control for HTTP requests: their flow and class, and the slot that they hold while their handler runs.
//!
//! A JSON body is read before the request is queued. So a slow client holds no slot, a refusal leaves the connection usable,
//! and the server notices a queued request whose client has gone.

use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use api_admission::{Admission, Class, Flow, Refusal, RetryState, Ticket, Usage};
use auth::AuthError;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, StatusCode};
use hyper::body::{Frame, SizeHint};
use world::World;

use crate::extract::{JSON_BYTES_MAX, SMALL_BODY_BYTES_MAX, read_body, token_in};
use crate::fault::{Dialect, Fault};
use crate::platform::ServiceRequest;
use crate::request::RequestCx;

/// The flow of an authenticated caller.
pub fn flow_of(caller: &auth::Caller) -> Flow {
    match (&caller.project, caller.is_admin()) {
        (Some(project), false) => Flow::Project(project.id.as_str().to_owned()),
        (Some(project), true) => Flow::Administrator(project.id.as_str().to_owned()),
        (None, false) => Flow::User(caller.user_id.as_str().to_owned()),
        (None, true) => Flow::SystemAdministrator(caller.user_id.as_str().to_owned()),
    }
}

/// The flow of a request from `client`, given the result of verifying its token if it has one.
pub fn flow_for(client: Option<IpAddr>, verified: Option<Result<&auth::Caller, &AuthError>>) -> Flow {
    let client = client.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    match verified {
        Some(Ok(caller)) => flow_of(caller),
        Some(Err(_)) => Flow::invalid_token(client),
        None => Flow::address(client),
    }
}

fn is_transfer(dialect: Dialect, route: &str) -> bool {
    dialect == Dialect::Glance && (route.ends_with("/file") || route.ends_with("/stage"))
}

/// Whether a route logs in through an identity provider. As reads, its waiting requests would delay the address's other reads.
fn is_federated_login(route: &str) -> bool {
    route.starts_with("/identity/v3/auth/OS-FEDERATION/") || route.ends_with("/{protocol_id}/auth")
}

/// The class of a request that is not a login. `route` is the matched pattern.
fn class_of(dialect: Dialect, method: &Method, route: &str, flow: &Flow) -> Class {
    let is_administrator = match flow {
        // Without a caller, a request can only discover versions or fail.
        Flow::Address(_) | Flow::InvalidToken(_) => return Class::Read,
        Flow::Administrator(_) | Flow::SystemAdministrator(_) => true,
        Flow::Project(_) | Flow::User(_) => false,
    };
    let ends_with = |ends: &[&str]| ends.iter().any(|end| route.ends_with(end));
    let starts_operation = match dialect {
        // An administrator's actions are maintenance, which does not wait for a backlog.
        Dialect::Nova => {
            ends_with(&["/servers"]) || (!is_administrator && route.contains("/servers/") && ends_with(&["/action"]))
        }
        Dialect::Cinder => ends_with(&["/volumes", "/snapshots", "/backups"]),
        Dialect::Octavia => true,
        Dialect::Keystone | Dialect::Neutron | Dialect::Glance | Dialect::Placement | Dialect::Barbican => false,
    };
    if is_transfer(dialect, route) {
        Class::Transfer
    } else if method.is_safe() || route.is_empty() {
        Class::Read
    } else if method == Method::DELETE {
        Class::Delete
    } else if method == Method::POST && starts_operation {
        Class::Create
    } else if dialect == Dialect::Keystone
        && method != Method::PUT
        && ends_with(&["/users", "/users/{user_id}", "/application_credentials"])
    {
        Class::Login
    } else {
        Class::Change
    }
}

/// Whether a body may have at most `bytes_max`. The handler rejects a larger one without reading it.
fn fits(headers: &HeaderMap, bytes_max: usize) -> bool {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    announced.is_none_or(|length| length <= bytes_max)
}

/// Waits until `request` may run. `is_login`: its route takes a password instead of a token.
pub(crate) async fn enter(
    admission: &Admission,
    cx: &RequestCx,
    request: Request,
    route: &str,
    is_login: bool,
) -> Result<(Request, Slot), Fault> {
    let is_login = is_login || is_federated_login(route);
    let (parts, mut body) = request.into_parts();
    let verified = match token_in(&parts.headers).filter(|_| !is_login) {
        Some(token) => Some(cx.authenticate(token).await),
        None => None,
    };
    let caller = verified.as_ref().and_then(|result| result.as_deref().ok());
    if let Some(caller) = caller {
        crate::serve::identify(caller);
    }
    let buffered_max = if caller.is_some() || is_login { JSON_BYTES_MAX } else { SMALL_BODY_BYTES_MAX };
    let mut buffered = Bytes::new();
    if !is_transfer(cx.dialect, route) && !body.is_end_stream() && fits(&parts.headers, buffered_max) {
        buffered = read_body(cx, &parts.headers, body, buffered_max).await?;
        body = Body::from(buffered.clone());
    }
    let mut flow = flow_for(cx.origin.client, verified.as_ref().map(|result| result.as_deref()));
    let mut class = if is_login { Class::Login } else { class_of(cx.dialect, &parts.method, route, &flow) };
    // Any other caller could leave its own queue by naming a token or a key.
    if cx.dialect == Dialect::Keystone
        && let Some(caller) = caller.filter(|caller| caller.has_role("service") || caller.is_admin())
        && let Some(client) =
            cx.platform.auth.attribute(ServiceRequest { caller, route, head: &parts, body: &buffered }).await
    {
        flow = client;
        class = Class::Read;
    }
    let slot = Slot::acquire(admission, &flow, class, parts.extensions.get::<RetryState>()).await;
    // No handler runs for a refused request, so its audit log entry gets the actor here.
    if let Some(caller) = caller.filter(|_| slot.is_err()) {
        cx.origin.actor.get_or_init(|| crate::audit::actor_of(caller));
    }
    Ok((Request::from_parts(parts, body), slot?))
}

/// The right to run one request.
pub struct Slot {
    ticket: Ticket,
    class: Class,
    usage: Usage,
}

impl Slot {
    /// Waits for a slot. `retry` is the state of the request's connection.
    pub async fn acquire(
        admission: &Admission,
        flow: &Flow,
        class: Class,
        retry: Option<&RetryState>,
    ) -> Result<Slot, Refusal> {
        let ticket = admission.admit(flow, class, retry).await?;
        Ok(Slot { ticket, class, usage: Usage::default() })
    }

    /// Runs `handler`. The slot is freed when a transfer waits, or when the handler waits after setting `is_released`.
    pub async fn run<F: Future>(
        &mut self,
        world: &World,
        is_released: &AtomicBool,
        mut handler: Pin<&mut F>,
    ) -> F::Output {
        if self.ticket.must_yield() {
            tokio::task::yield_now().await;
        }
        let mut has_slot = true;
        let polled = std::future::poll_fn(|task| {
            let start = world.now();
            let poll = handler.as_mut().poll(task);
            self.usage.busy += world.now().since(start);
            if has_slot && poll.is_pending() && (self.class == Class::Transfer || is_released.load(Ordering::Relaxed)) {
                has_slot = false;
                self.ticket.release_slot();
            }
            poll
        });
        polled.await
    }

    /// Ends a request that has created this many resources.
    pub fn finish(self, status: StatusCode, created: usize) {
        let rejected = status.is_client_error();
        let succeeded = !rejected && !status.is_server_error();
        self.ticket.finish(Usage { succeeded, rejected, created, ..self.usage });
    }

    /// Ends an API request. A download counts toward its flow's bound until its body has been sent.
    pub(crate) fn respond(self, cx: &RequestCx, response: Response) -> Response {
        if self.class == Class::Transfer && !response.body().is_end_stream() {
            self.ticket.release_slot();
            return response.map(|body| Body::new(Download { body, _ticket: self.ticket }));
        }
        let created = cx.origin.logged.lock().resources.values().filter(|is_created| **is_created).count();
        self.finish(response.status(), created);
        response
    }
}

/// A response body that ends its request when it is dropped.
struct Download {
    body: Body,
    _ticket: Ticket,
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(task)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
