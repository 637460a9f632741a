//! An operator that powers off a host, reports it as fenced, and powers it on later. Its servers may run elsewhere by
//! then.
//!
//! The report is true: the host stays off while the request is in progress.

use std::sync::Arc;

use super::{Storm, client, rng_for};
use crate::cell::{Answer, Daemon};
use crate::rng::Rng;

/// One in this many storms has such an operator: in the others, hosts are available for most requests.
const STORMS: u64 = 3;
/// The ranges of the pause between two fences, and of the time a host stays off after the answer, in microseconds.
const PAUSE_US: (u64, u64) = (1_000_000, 5_000_000);
const OFF_US: (u64, u64) = (1_000, 6_000_000);

/// Fences until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if cell.exec.seed() % STORMS != STORMS - 1 {
        return;
    }
    let mut rng = rng_for(cell, "fencer");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let number = rng.index(cell.size.agents);
        cell.switch_off(number);
        storm.count(|counts| counts.kills += 1);
        for node in cell.nodes_of(Daemon::Agent(number)) {
            fence(&storm, &mut rng, node).await;
        }
        cell.exec.sleep(cell.outside_process, rng.span_nanos(OFF_US.0, OFF_US.1) * storm.stretch).await;
        cell.switch_on(number);
    }
}

async fn fence(storm: &Storm, rng: &mut Rng, node: String) {
    let (request, rebuild, name) = (client::request_id(rng), rng.chance(3, 4), node.clone());
    let answer = storm.cell.ask(move |control| {
        Box::pin(async move {
            control.migrations.fence(&client::cx(&control, &request), &node, Some("an operator"), (rebuild, 2)).await
        })
    });
    let outcome = match answer.await {
        Answer::Received(Ok(())) => "accepted".to_owned(),
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    storm.cell.exec.note("operator", "fence", &format!("{name}: {outcome}"));
}
