//! `GET /allocation_candidates`: providers that could serve a request, alone or together.
//!
//! [`parse`] parses the query, the crate `candidates` runs the search, and [`render`] writes the result as JSON. A long
//! search runs in slices, and other requests are served in between.

mod parse;
mod render;

use api::Fault;
use axum::response::{IntoResponse, Response};
use candidates::{CANDIDATES_MAX, Progress, forest};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use placement::Refusal;
use placement::catalog::CatalogKind;
use store::Reader;

use crate::fault::{fault, with_context};
use crate::forms;
use crate::request::Request;
use parse::CandidateQuery;

/// Search steps between two yields: a few tenths of a millisecond.
const SLICE_STEPS: u64 = 20_000;

pub(crate) async fn list(request: Request) -> Result<Response, Fault> {
    request.since(10)?.require_accepts_json()?.permits("placement:allocation_candidates:list")?;
    let query = CandidateQuery::read(&request.query(forms::queries::candidates(request.minor))?, request.minor)?;
    // Searches begin at a random tree, so that concurrent schedulers do not all get the same host.
    let from = u64::from_le_bytes(request.cx.platform.world.random());
    let begun = request.cloud.view().read(|reader| {
        check_names(reader, &query)?;
        Ok::<_, Fault>(forest(reader).start_search(&query.request, from))
    });
    let mut progress = begun.await??;
    let result = loop {
        progress = match progress {
            Progress::Done(result) => break result,
            Progress::More(search) => search.resume(SLICE_STEPS),
            Progress::TooExpensive => return Err(too_expensive(query.request.limit.is_some())),
        };
        if matches!(progress, Progress::More(_)) {
            tokio::task::yield_now().await;
        }
    };
    let body = render::body(&result, &query, request.minor).await.ok_or_else(|| too_expensive(false))?;
    let mut response = body.into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(request.with_cache_headers(response, request.now()))
}

/// Refuses unknown names of traits and classes. Known ones need not be in use.
fn check_names(reader: &Reader<'_>, query: &CandidateQuery) -> Result<(), Fault> {
    let unknown: Vec<String> =
        query.traits().filter(|name| !CatalogKind::Trait.is_known(reader, name)).cloned().collect();
    if !unknown.is_empty() {
        return Err(fault(Refusal::NoTraits(unknown)));
    }
    match query.classes().find(|class| !CatalogKind::Class.is_known(reader, class)) {
        Some(class) => {
            Err(with_context("Invalid resource class in resources parameter", Refusal::NoClass(class.clone())))
        }
        None => Ok(()),
    }
}

fn too_expensive(has_limit: bool) -> Fault {
    let advice = if has_limit {
        "Request fewer groups at once, or constrain each by traits, aggregates or tree."
    } else {
        "Set the parameter 'limit', or constrain each group by traits, aggregates or tree."
    };
    let text = format!("There are more than {CANDIDATES_MAX} candidates, or finding them takes too long. {advice}");
    Fault::bad_request(text).kind("placement.query.too_much")
}
