//! The download of a support bundle. The process supplies the [`BundleCollector`], whose crate is in a higher layer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use audit_archive::moment::{self, RangeEnd};
use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header};
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};
use world::Wall;

use super::{Cell, download};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::Operator;

/// The defaults of `mainstay bundle`.
const SINCE_DEFAULT: &str = "1h";
const TIMEOUT_SECONDS_DEFAULT: u64 = 10;
/// The connection is idle during the collection, in which a hanging process costs two timeouts.
const TIMEOUT_SECONDS_MAX: u64 = 30;
/// More than the collector needs if all processes hang. Only a hanging disk exceeds it.
const COLLECTION_TIMEOUTS_MAX: u32 = 30;

/// Starts a collection, which stops when the receiver is dropped.
pub type BundleCollector =
    Box<dyn Fn(BundleOptions) -> Result<oneshot::Receiver<BundleResult>, BundleError> + Send + Sync>;

/// The outcome of a collection.
pub type BundleResult = Result<BundleDownload, BundleError>;

/// The options of `mainstay bundle`.
pub struct BundleOptions {
    /// The start of the period.
    pub since: Wall,
    /// The id or name of a server.
    pub server: Option<String>,
    /// The time that a process has to answer.
    pub timeout: Duration,
}

/// A complete archive.
pub struct BundleDownload {
    /// Its size.
    pub bytes: u64,
    /// Its content.
    pub chunks: mpsc::Receiver<io::Result<Bytes>>,
}

/// No bundle was collected.
#[derive(Debug)]
pub enum BundleError {
    /// This process is collecting or sending another one.
    Busy,
    /// The selected server is unknown.
    UnknownServer(String),
    /// The archive could not be written, for this reason.
    Failed(String),
}

impl From<BundleError> for ConsoleError {
    fn from(error: BundleError) -> ConsoleError {
        let (status, text) = match error {
            BundleError::Busy => {
                (StatusCode::CONFLICT, "Another bundle is being collected. Try again when it has finished.".to_owned())
            }
            BundleError::UnknownServer(server) => (
                StatusCode::NOT_FOUND,
                format!("There is no server or deleted server {server:.64}. Enter its id, or leave the server empty."),
            ),
            BundleError::Failed(reason) => (
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("The bundle could not be written ({reason}). Run `mainstay bundle` on a control host."),
            ),
        };
        ConsoleError(status, text)
    }
}

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/bundle", post(collect))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BundleQuery {
    since: String,
    server: String,
    /// In seconds.
    timeout: Option<u64>,
}

impl BundleQuery {
    fn options(&self, now: Wall) -> Result<BundleOptions, ConsoleError> {
        let text = if self.since.trim().is_empty() { SINCE_DEFAULT } else { self.since.as_str() };
        let since = moment::parse(text, now, RangeEnd::Since);
        let since = since.map_err(|error| ConsoleError::bad_request(format!("{error}.")))?;
        if now.is_before(since) {
            return Err(ConsoleError::bad_request("The period starts in the future. Times without an offset are UTC."));
        }
        let seconds = self.timeout.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
        if !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds) {
            return Err(ConsoleError::bad_request(format!(
                "The timeout must be 1 to {TIMEOUT_SECONDS_MAX} seconds. On a control host, `mainstay bundle` accepts more."
            )));
        }
        let server = Some(self.server.trim().to_owned()).filter(|server| !server.is_empty());
        Ok(BundleOptions { since, server, timeout: Duration::from_secs(seconds) })
    }
}

async fn collect(
    State(console): Cell,
    _: Operator,
    Query(query): Query<BundleQuery>,
) -> Result<Response, ConsoleError> {
    let now = console.world.wall();
    let options = query.options(now)?;
    let wait_max = options.timeout * COLLECTION_TIMEOUTS_MAX;
    let result = (console.bundles)(options)?;
    let Ok(Ok(result)) = console.world.timeout(wait_max, result).await else {
        return Err(BundleError::Failed("the collection did not finish".to_owned()).into());
    };
    let BundleDownload { bytes, mut chunks } = result?;
    world::origin::acts_on("support bundle");
    let name = format!("mainstay-bundle-{}.tar.gz", download::time_in_name(now));
    let body = Body::from_stream(stream::poll_fn(move |task| chunks.poll_recv(task)));
    let mut response = download::file(&name, "application/gzip", body);
    // It lets the browser detect a truncated download.
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
    Ok(response)
}
