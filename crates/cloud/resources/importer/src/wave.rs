//! Performs an action on independent items concurrently, for a limited time.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use telemetry::Cx;
use world::Mono;
use world::origin::{self, Origin};

use crate::action::Action;
use crate::error::ImportError;
use crate::item::Item;
use crate::services::Services;

/// The state of an action on one item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It is confirmed.
    Done,
    /// The time ran out. A repetition resumes it.
    Pending,
    /// It has failed.
    Failed(ImportError),
}

/// Performs `action` on `items`, none of which needs another, and returns their outcomes by `until`.
pub async fn apply_wave(services: &Services, cx: &Cx, action: Action, items: &[Item], until: Mono) -> Vec<Outcome> {
    let mut outcomes = vec![Outcome::Pending; items.len()];
    let all = async {
        let mut waiting = items.iter().zip(&mut outcomes);
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < action.concurrency()
                && let Some((item, outcome)) = waiting.next()
            {
                running.push(origin::scope(derive_origin(action), async move {
                    *outcome = item.apply(services, cx, action).await.map_or_else(Outcome::Failed, |()| Outcome::Done);
                }));
            }
            if running.next().await.is_none() {
                break;
            }
        }
    };
    let _rest_is_pending = services.world.timeout_at(until, all).await;
    outcomes
}

/// The current origin as a request of its own, because the audit log records a resource only once per request.
fn derive_origin(action: Action) -> Arc<Origin> {
    let current = origin::current().unwrap_or_default();
    Arc::new(Origin {
        request_id: current.request_id.clone(),
        action: action.audit_name().to_owned(),
        client: current.client,
        actor: current.actor.clone(),
        operator_access: current.operator_access.clone(),
        ..Origin::default()
    })
}
