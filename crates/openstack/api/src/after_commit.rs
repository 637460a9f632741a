//! A request that has or may have committed never answers "try again".
//!
//! An error describes only the step that has failed: a later read, commit or call knows nothing of an earlier commit. So
//! the layer of each family corrects the response. Out of scope: definite refusals, whose handlers undo or name their effects.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;
use store::request::RequestState;

use crate::fault::{CONTENDED, Fault, PendingFault};

/// Replaces a fault that invites a repetition, if that could repeat an effect of `request`.
pub(crate) fn withdraw_retry(request: &RequestState, response: Response) -> Response {
    let Some(PendingFault(fault)) = response.extensions().get() else { return response };
    let invites_retry = match fault.status {
        // With `Retry-After`, it asks for the same idempotency key, which is safe.
        StatusCode::CONFLICT => fault.message == CONTENDED,
        _ => fault.headers.contains_key(RETRY_AFTER),
    };
    // The request's state lacks the commits of other tasks.
    let reported = fault.message.contains(store::UNDECIDED).then_some(store::UNDECIDED);
    let Some(effect) = reported.or(request.describe_effect()).filter(|_| invites_retry) else { return response };
    tracing::warn!(cause = %fault.message, "a request has failed, and may have taken effect");
    Fault::incomplete(effect).into_response()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use axum::body::Body;
    use http::Request;
    use http_body_util::BodyExt;
    use store::{DecideError, Key, View};
    use tower::ServiceExt;

    use super::*;
    use crate::{Dialect, Routes, Site, fixture};

    /// The status, `Retry-After` and body of a request that fails with `fault` after this many `commits`.
    async fn fail_after(commits: usize, fault: Fault) -> String {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        let platform = fixture::platform(&world, &view, Arc::new(fixture::RoleTokens));
        let handler = move || async move {
            for number in 0..commits {
                let created = view.decide(|_, txn| {
                    txn.create(Key::from(number.to_string()), "");
                    Ok::<_, DecideError>(())
                });
                created.await.unwrap();
            }
            fault
        };
        let routes = Routes::<()>::new(Dialect::Nova).delete("/it", handler);
        let (router, _) = Site::new(&platform).nest("/compute", routes, ()).build();
        let Ok(response) = router.oneshot(Request::delete("/compute/it").body(Body::empty()).unwrap()).await;
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        format!("{} {:?} {body:?}", head.status.as_u16(), head.headers.get(RETRY_AFTER))
    }

    #[test]
    fn only_a_request_without_effect_invites_a_retry() {
        world_sim::run(async {
            for fault in [
                Fault::unavailable(store::UNREADABLE),
                Fault::too_many_requests("Try again.", Duration::ZERO),
                DecideError::Contended(Key::from("a")).into(),
            ] {
                assert!(fail_after(0, fault.clone()).await.contains("Try again"));
                let late = fail_after(1, fault).await;
                assert!(
                    late.starts_with("503 None") && late.contains("has taken effect") && !late.contains("again"),
                    "{late}"
                );
            }
            let unknown = fail_after(0, Fault::unavailable(store::UNDECIDED)).await;
            assert!(unknown.starts_with("503 None") && unknown.contains("not known"), "{unknown}");
            assert!(fail_after(1, Fault::bad_request("No.")).await.starts_with("400"));
        });
    }
}
