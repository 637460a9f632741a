//! The one stream of a tab: a line of JSON for each [`News`], the first one as soon as nothing can be missed any more.
//!
//! It follows the store, and so tells what any process has committed. It has no past: after a break a page asks for everything again.

use std::collections::BTreeMap;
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
use parking_lot::Mutex;
use store::{KeyRange, Watch};

use crate::Console;
use crate::audience::Audience;
use crate::news::News;
use crate::refusal::Refusal;
use crate::visitor::Visitor;

/// What comes within this time after a change goes into one message.
const GATHERED: Duration = Duration::from_millis(20);
/// A silent stream gets an empty message so often: by that a page tells it from a dead one.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);
/// The most streams of one user at one process.
const STREAMS_MAX: usize = 64;

/// How many streams each user has.
type Open = Arc<Mutex<BTreeMap<String, usize>>>;

/// One of them.
struct Place(Open, String);

impl Place {
    fn take(open: &Open, user: &str) -> Option<Place> {
        let mut counts = open.lock();
        let count = Some(counts.entry(user.to_owned()).or_default()).filter(|count| **count < STREAMS_MAX)?;
        *count += 1;
        Some(Place(Arc::clone(open), user.to_owned()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.0.lock();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(self.1.clone(), count - 1);
        }
    }
}

struct Following {
    console: Arc<Console>,
    audience: Audience,
    store: Box<dyn Watch>,
    /// How many changes of liveness were told.
    told: u64,
    _place: Place,
}

impl Following {
    /// Nothing: the store cannot be followed any more.
    async fn next(&mut self) -> Option<News> {
        let Console { world, directory, servers, .. } = &*self.console;
        let (mut news, until) = (News::default(), world.now() + SIGN_OF_LIFE);
        while news.is_empty() && world.now() < until {
            world.sleep(GATHERED).await;
            let (hears, told) = (self.audience == Audience::Operator, self.told);
            let liveness = pin!(async { if hears { directory.changed(told).await } else { pending().await } });
            match world.timeout_at(until, select(liveness, self.store.next())).await {
                Ok(Either::Left((changes, _))) => (self.told, news) = (changes, News::of("liveness")),
                Ok(Either::Right((batches, _))) => {
                    for batch in batches.ok()? {
                        servers.view().peek(|reader| {
                            news.add_changes(&self.audience, reader, &batch);
                            news.add_events(&self.audience, event_source::of_batch(reader, &batch, world.wall()));
                        });
                    }
                }
                Err(_) => {}
            }
        }
        Some(news)
    }
}

pub(crate) fn routes(console: &Arc<Console>) -> Router<Arc<Console>> {
    let (console, open) = (Arc::clone(console), Open::default());
    Router::new().route("/console/live", get(move |visitor| follow(console, open, visitor)))
}

/// `GET /console/live`
async fn follow(console: Arc<Console>, open: Open, visitor: Visitor) -> Result<Response, Refusal> {
    let too_many = || Refusal(StatusCode::TOO_MANY_REQUESTS, format!("You have {STREAMS_MAX} tabs open. Close some."));
    let place = Place::take(&open, visitor.caller.user_id.as_str()).ok_or_else(too_many)?;
    let view = console.servers.view();
    if !view.is_complete() {
        return Err(Refusal::not_now("this process is starting"));
    }
    let store = view.store().watch(&KeyRange::all(), view.revision()).await.map_err(Refusal::not_now)?;
    let (audience, told) = (Audience::of(&visitor), console.directory.changes());
    let following = Following { console: Arc::clone(&console), audience, store, told, _place: place };
    let later = stream::unfold(following, async |mut following| Some((following.next().await?, following)));
    let ended = async move {
        let mut stopping = console.stopping.clone();
        select(pin!(stopping.changed()), pin!(visitor.leaves(&console))).await;
    };
    let lines = stream::iter([News::default()]).chain(later).take_until(ended);
    let lines = lines.map(|news| Ok::<_, Infallible>(serde_json::json!(news).to_string() + "\n"));
    // The last one is for proxies, which would keep lines back until they have many.
    let headers = [
        (header::CONTENT_TYPE.as_str(), "application/x-ndjson"),
        (header::CACHE_CONTROL.as_str(), "no-store"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Body::from_stream(lines)).into_response())
}
