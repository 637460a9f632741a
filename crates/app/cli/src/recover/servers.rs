//! Restores the servers of a plan: in their start order, and several at once.

use std::num::NonZeroUsize;
use std::time::Duration;

use cell_backup::recovery::PlannedServer;
use daemon::home::Home;
use futures_util::{StreamExt, stream};
use proto::operator::v1::RecoverServerRequest;
use serde::{Deserialize, Serialize};
use telemetry::problems::printable;
use world::World;

use super::Journal;
use crate::backup::protection::ProtectionClient;
use crate::host::local::report;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the cell may refuse or not answer. A new node needs some seconds to report its pools.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an operation from the lost site may delay a server.
const OLD_OPERATION_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) id: String,
    pub(super) name: String,
    /// Its state afterwards.
    pub(super) state: String,
    pub(super) problem: Option<String>,
    /// Whether it may still need its rollback. Any other server may get new data, also one that waits for a host.
    is_pending: bool,
}

pub(super) async fn restore_all(
    world: &World,
    home: &Home,
    journal: &mut Journal,
    at_once: NonZeroUsize,
) -> anyhow::Result<Vec<Outcome>> {
    let client = ProtectionClient::open(world, home)?;
    let waiting: Vec<PlannedServer> = journal
        .plan
        .servers
        .iter()
        .filter(|server| server.has_data() && !journal.finished.contains(&server.id))
        .cloned()
        .collect();
    let mut outcomes = Vec::new();
    let mut saved_at = world.now();
    for group in waiting.chunk_by(|one, other| one.rank == other.rank) {
        let mut restores =
            stream::iter(group).map(|server| Box::pin(restore(world, &client, server))).buffer_unordered(at_once.get());
        while let Some(outcome) = restores.next().await {
            let result = outcome.problem.as_deref().unwrap_or("restored");
            report(&printable(&format!("{} of {}: {:?}: {result}", outcomes.len() + 1, waiting.len(), outcome.name)));
            journal.finished.extend((!outcome.is_pending).then(|| outcome.id.clone()));
            outcomes.push(outcome);
            if world.now().since(saved_at) >= SAVE_INTERVAL {
                journal.save(&home.path(""))?;
                saved_at = world.now();
            }
        }
        journal.save(&home.path(""))?;
    }
    Ok(outcomes)
}

/// Requests one rollback, and waits for its end. The cell ignores the request for a server that is not lost.
async fn restore(world: &World, client: &ProtectionClient, server: &PlannedServer) -> Outcome {
    let backup = server.backup.as_ref().map(|backup| backup.id.clone()).unwrap_or_default();
    let mut request = RecoverServerRequest { server: server.id.clone(), backup, observes: true };
    let started = world.now();
    let mut answered = started;
    let mut has_begun = false;
    let mut state = String::new();
    let mut is_pending = true;
    let problem = loop {
        match client.recover(request.clone()).await {
            Ok(progress) => {
                answered = world.now();
                state = progress.state;
                is_pending = progress.is_pending;
                has_begun |= !request.observes;
                request.observes = has_begun || !progress.is_lost;
                if !progress.is_pending {
                    let is_hostless = !progress.is_placed && !state.is_empty() && !progress.failure.is_empty();
                    break is_hostless.then(|| format!("it starts once a host can take it: {}", progress.failure));
                }
                if has_begun && progress.is_lost {
                    break Some(progress.failure);
                }
                if !has_begun && request.observes && answered.since(started) > OLD_OPERATION_TIMEOUT {
                    break Some("it has an operation: see `mainstay operation list`".to_owned());
                }
            }
            Err(error) if world.now().since(answered) > FAILURE_TIMEOUT => break Some(format!("{error:#}")),
            Err(_) => {}
        }
        world.sleep(POLL_INTERVAL).await;
    };
    Outcome { id: server.id.clone(), name: server.name.clone(), state, problem, is_pending }
}
