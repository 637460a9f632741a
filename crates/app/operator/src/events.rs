//! Streams this process's events to an operator.

use std::pin::Pin;

use bus::Bus;
use futures_util::{Stream, stream};
use proto::operator::v1::WatchEventsResponse;
use tokio::sync::broadcast::error::RecvError;
use tonic::Status;

type EventStream = Pin<Box<dyn Stream<Item = Result<WatchEventsResponse, Status>> + Send>>;

/// Streams new events whose type begins with `prefix`.
pub(crate) fn watch(bus: &dyn Bus, prefix: String) -> Result<EventStream, Status> {
    let events = bus
        .subscribe()
        .ok_or_else(|| Status::failed_precondition("this process drops its events: it was started with --bus drop"))?;
    let responses = stream::unfold((events, prefix), |(mut events, prefix)| async move {
        loop {
            match events.recv().await {
                Ok(event) if event.kind().starts_with(&prefix) => {
                    return Some((Ok(WatchEventsResponse { json: event.json() }), (events, prefix)));
                }
                // A lagging subscriber skips the lost events and continues.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    });
    Ok(Box::pin(responses))
}
