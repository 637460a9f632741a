//! An operator who takes a host's power, says that it is off, and lets it come back later: its servers may run elsewhere by then.
//!
//! The word is true: the host stays off for as long as the request is under way.

use std::sync::Arc;

use super::{Storm, client, dice};
use crate::cell::{Answer, Who};
use crate::rng::Rng;

/// One storm in so many has such an operator: in the others, hosts are there for most of what is asked.
const STORMS: u64 = 3;
/// Between two fences, and how long a host stays off after the answer, in microseconds: from the least to the most.
const PAUSE_US: (u64, u64) = (1_000_000, 5_000_000);
const OFF_US: (u64, u64) = (1_000, 6_000_000);

/// Fences until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if cell.exec.seed() % STORMS != STORMS - 1 {
        return;
    }
    let mut rng = dice(cell, "fencer");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let number = rng.index(cell.size.agents);
        cell.switch_off(number);
        storm.count(|counts| counts.kills += 1);
        for node in cell.nodes_of(Who::Agent(number)) {
            fence(&storm, &mut rng, node).await;
        }
        cell.exec.sleep(cell.outside_process, rng.span_nanos(OFF_US.0, OFF_US.1) * storm.stretch).await;
        cell.switch_on(number);
    }
}

async fn fence(storm: &Storm, rng: &mut Rng, node: String) {
    let (request, anew, name) = (client::request_id(rng), rng.chance(3, 4), node.clone());
    let answer = storm.cell.ask(move |control| {
        Box::pin(async move {
            control.servers.fence(&client::cx(&control, &request), &node, Some("an operator"), (anew, 2)).await
        })
    });
    let told = match answer.await {
        Answer::Told(Ok(())) => "accepted".to_owned(),
        Answer::Told(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    storm.cell.exec.note("operator", "fence", &format!("{name}: {told}"));
}
