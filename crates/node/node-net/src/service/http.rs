//! The metadata service's connections.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::PostOutcome;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::{CONNECTIONS_PER_TAP, CurrentAnswers, pause_after};
use crate::metadata;

/// Timeout for receiving a request's headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum password length in bytes, as in Nova.
const PASSWORD_BYTES_MAX: usize = 1020;
/// Read buffer size per connection, in bytes.
const BUFFER: usize = 16 * 1024;

/// Accepts connections forever. Dropping the future closes them all.
pub(super) async fn listen(listener: TcpListener, current: Arc<CurrentAnswers>) {
    let mut open = JoinSet::new();
    let mut per_tap: BTreeMap<u32, usize> = BTreeMap::new();
    loop {
        tokio::select! {
            Some(ended) = open.join_next() => {
                if let Ok(mark) = ended {
                    release(&mut per_tap, mark);
                }
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => admit(&mut open, &mut per_tap, stream, &current),
                Err(error) => pause_after("accepting a metadata connection", &error).await,
            },
        }
    }
}

/// Serves the connection if its tap is known and below its limit; otherwise closes it.
fn admit(
    open: &mut JoinSet<u32>,
    per_tap: &mut BTreeMap<u32, usize>,
    stream: TcpStream,
    current: &Arc<CurrentAnswers>,
) {
    let Ok(mark) = socket2::SockRef::from(&stream.as_fd()).mark() else { return };
    let count = per_tap.entry(mark).or_default();
    if current.port(mark).is_none() || *count >= CONNECTIONS_PER_TAP {
        if *count == 0 {
            per_tap.remove(&mark);
        }
        return;
    }
    *count += 1;
    open.spawn(serve(stream, mark, current.clone()));
}

fn release(per_tap: &mut BTreeMap<u32, usize>, mark: u32) {
    if let Some(count) = per_tap.get_mut(&mark) {
        *count = count.saturating_sub(1);
        if *count == 0 {
            per_tap.remove(&mark);
        }
    }
}

/// Serves one connection of the port with this mark, and returns the mark.
pub(crate) async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, mark: u32, current: Arc<CurrentAnswers>) -> u32 {
    let answer = hyper::service::service_fn(move |request: Request<Incoming>| {
        let current = Arc::clone(&current);
        async move {
            let has_body = !request.body().is_end_stream();
            let mut response = respond(&current, mark, request).await;
            // After an unread body the HTTP library would close the connection unannounced. Bodies are rare here.
            if has_body {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(BUFFER)
        .serve_connection(TokioIo::new(stream), answer);
    // The outcome concerns only the guest.
    let _outcome = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
    mark
}

async fn respond(current: &CurrentAnswers, mark: u32, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let path = request.uri().path();
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if request.method() == Method::POST && metadata::is_password_path(path) {
        return post(current, mark, request.into_body()).await;
    }
    if !reads {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match current.port(mark).and_then(|port| port.metadata.get(path)) {
        Some(document) => filled(StatusCode::OK, HeaderValue::from_static(document.content_type), document.content),
        None => text(StatusCode::NOT_FOUND, "not found\n"),
    }
}

/// Handles a guest posting its admin password. Success is reported only once the password is stored.
async fn post(current: &CurrentAnswers, mark: u32, body: Incoming) -> Response<Full<Bytes>> {
    let whole = Limited::new(body, PASSWORD_BYTES_MAX).collect().await;
    let password = whole.ok().and_then(|whole| String::from_utf8(whole.to_bytes().into()).ok());
    let Some(password) = password.filter(|password| !password.is_empty()) else {
        return text(StatusCode::BAD_REQUEST, "the password must be text of 1 to 1020 bytes\n");
    };
    let watcher = current.listener.read().clone();
    let posted = match (current.port(mark), watcher) {
        (Some(port), Some(watcher)) => watcher.posted(port.guest, password).await,
        _ => PostOutcome::Retry,
    };
    match posted {
        PostOutcome::Stored => text(StatusCode::OK, ""),
        PostOutcome::Conflict => text(StatusCode::CONFLICT, "a password is already set\n"),
        PostOutcome::Refused => text(StatusCode::BAD_REQUEST, "the password cannot be stored\n"),
        PostOutcome::Retry => {
            text(StatusCode::SERVICE_UNAVAILABLE, "the password cannot be stored at the moment; try again\n")
        }
    }
}

fn text(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    filled(status, HeaderValue::from_static("text/plain; charset=UTF-8"), Bytes::from_static(text.as_bytes()))
}

fn filled(status: StatusCode, kind: HeaderValue, content: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(content));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
