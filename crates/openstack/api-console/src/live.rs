//! A browser tab's live stream: one JSON line per [`Notification`], the first as soon as the watch is established.
//!
//! It watches the store, so it reports the commits of all processes. It has no history: after a disconnect a page
//! refetches everything.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::future::{Either, pending, select};
use futures_util::{StreamExt, stream};
use http::{StatusCode, header};
use store::{KeyRange, Watch};

use crate::Console;
use crate::audience::Audience;
use crate::error::ConsoleError;
use crate::notification::{Notification, may_have_events};
use crate::streams::{StreamCounts, StreamSlot};
use crate::visitor::Visitor;

/// Changes within this window are batched into one message.
const BATCH_WINDOW: Duration = Duration::from_millis(20);
/// The heartbeat interval of an idle stream, by which a page distinguishes it from a dead one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// The maximum streams per user and process.
const STREAMS_MAX: usize = 64;

struct Subscription {
    console: Arc<Console>,
    audience: Audience,
    store: Box<dyn Watch>,
    /// The number of liveness changes reported so far.
    reported: u64,
    _slot: StreamSlot,
}

impl Subscription {
    /// `None`: the store watch has failed.
    async fn next(&mut self) -> Option<Notification> {
        let Console { world, directory, servers, .. } = &*self.console;
        let (mut notification, until) = (Notification::default(), world.now() + HEARTBEAT_INTERVAL);
        while notification.is_empty() && world.now() < until {
            world.sleep(BATCH_WINDOW).await;
            let (is_operator, reported) = (self.audience == Audience::Operator, self.reported);
            let liveness =
                pin!(async { if is_operator { directory.changed(reported).await } else { pending().await } });
            match world.timeout_at(until, select(liveness, self.store.next())).await {
                Ok(Either::Left((changes, _))) => {
                    (self.reported, notification) = (changes, Notification::of("liveness"))
                }
                Ok(Either::Right((batches, _))) => {
                    for batch in batches.ok()? {
                        servers.view().try_complete().ok()?.peek(|reader| {
                            notification.add_changes(&self.audience, reader, &batch);
                            if may_have_events(&self.audience, &batch) {
                                let events = records::events::of_batch(reader, &batch, world.wall());
                                notification.add_events(&self.audience, events);
                            }
                        });
                    }
                }
                Err(_) => {}
            }
        }
        Some(notification)
    }
}

pub(crate) fn routes(console: &Arc<Console>) -> Router<Arc<Console>> {
    let (console, open) = (Arc::clone(console), StreamCounts::default());
    Router::new().route("/console/live", get(move |visitor| follow(console, open, visitor)))
}

/// `GET /console/live`
async fn follow(console: Arc<Console>, open: StreamCounts, visitor: Visitor) -> Result<Response, ConsoleError> {
    let too_many =
        || ConsoleError(StatusCode::TOO_MANY_REQUESTS, format!("You have {STREAMS_MAX} tabs open. Close some."));
    let slot = StreamSlot::acquire(&open, visitor.caller.user_id.as_str(), STREAMS_MAX).ok_or_else(too_many)?;
    let view = console.servers.view();
    if !view.is_complete() {
        return Err(ConsoleError::unavailable("this process is starting"));
    }
    let store = view.store().watch(&KeyRange::all(), view.revision()).await.map_err(ConsoleError::unavailable)?;
    let (audience, reported) = (Audience::of(&visitor), console.directory.changes());
    let subscription = Subscription { console: Arc::clone(&console), audience, store, reported, _slot: slot };
    let later = stream::unfold(subscription, async |mut subscription| Some((subscription.next().await?, subscription)));
    let ended = async move {
        let mut stopping = console.stopping.clone();
        select(pin!(stopping.changed()), pin!(visitor.session_ended(&console))).await;
    };
    let lines = stream::iter([Notification::default()]).chain(later).take_until(ended);
    let lines = lines.map(|notification| Ok::<_, Infallible>(serde_json::json!(notification).to_string() + "\n"));
    // The last header stops proxies from buffering lines.
    let headers = [
        (header::CONTENT_TYPE.as_str(), "application/x-ndjson"),
        (header::CACHE_CONTROL.as_str(), "no-store"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Body::from_stream(lines)).into_response())
}
