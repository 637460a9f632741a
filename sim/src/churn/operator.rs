//! The operator of the cell: occasionally raises the project's server quota or lowers it below its usage, changes a
//! node's traits or devices, and finishes the upgrade: a simulated cell starts in the previous format.
//!
//! Clients create servers meanwhile, so that a limit changes under requests that have read the old one. A new value is
//! never one that may already be in force: so an accepted change has written, and earlier unanswered changes can no
//! longer take effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use servers::AcceptError;

use super::{Storm, client, rng_for};
use crate::cell::{Answer, INSTANCES, PROJECT};
use crate::rng::Rng;

/// The range of the pause between two changes, in microseconds.
const PAUSE_US: (u64, u64) = (200_000, 3_000_000);
/// The lowest limit: below the usual server count.
const LEAST: u64 = 2;
/// The highest limit.
const MOST: u64 = INSTANCES + 4;
/// More devices than one transaction creates or deletes.
const DEVICES: usize = 36;

/// Changes limits until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut rng = rng_for(&storm.cell, "operator");
    loop {
        let pause = rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch;
        storm.cell.exec.sleep(storm.cell.outside_process, pause).await;
        if storm.is_over() {
            return;
        }
        change(&storm, &mut rng).await;
        if rng.chance(1, 3) {
            offer(&storm, &mut rng);
        }
        if rng.chance(1, 8) {
            finish_upgrade(&storm).await;
        }
    }
}

/// Raises the format level under the commits of all other processes. A process that is down may block it.
pub(super) async fn finish_upgrade(storm: &Storm) {
    let answer = storm.cell.ask(|control| {
        Box::pin(
            async move { upgrade::finish(control.ring.world(), control.servers.view(), &control.directory, &[]).await },
        )
    });
    let outcome = match answer.await {
        Answer::Received(Ok(())) => "finished".to_owned(),
        Answer::Received(Err(error @ upgrade::FinishError::Unreadable(_))) => return storm.complain(error.to_string()),
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    storm.cell.exec.note("operator", "upgrade", &outcome);
}

/// Changes the traits of a node, and sometimes its devices.
fn offer(storm: &Storm, rng: &mut Rng) {
    let nodes = storm.cell.nodes();
    let traits = ["COMPUTE_NODE", "HW_CPU_X86_AVX", "HW_CPU_X86_AVX2"];
    let count = 1 + usize::try_from(rng.below(3)).unwrap_or(0);
    let node = rng.pick(&nodes);
    storm.cell.machine.set_traits(node, &traits[..count]);
    storm.cell.exec.note("operator", "offer", &format!("{node}: {count} traits"));
    if rng.chance(1, 4) {
        let (prefix, devices) = *rng.pick(&[("card", 0), ("card", DEVICES), ("gpu", DEVICES)]);
        storm.cell.declare_devices(node, prefix, devices);
    }
}

async fn change(storm: &Storm, rng: &mut Rng) {
    let exec = &storm.cell.exec;
    let possible = storm.quota.lock().limits_between(exec.now(), exec.now());
    let fresh: Vec<u64> = (LEAST..=MOST).filter(|limit| !possible.contains(limit)).collect();
    if fresh.is_empty() {
        // Every value may still take effect through an unanswered request.
        return;
    }
    let limit = *rng.pick(&fresh);
    let number = storm.quota.lock().limiting(limit, exec.now());
    let request = client::request_id(rng);
    let limits = BTreeMap::from([("instances".to_owned(), limit.cast_signed())]);
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move {
                control.servers.set_limits(&client::cx(&control, &request), PROJECT, &limits, true).await
            })
        })
        .await;
    let mut counted = storm.quota.lock();
    let outcome = match answer {
        Answer::Received(Ok(())) => {
            counted.limited(number, exec.now());
            "accepted".to_owned()
        }
        Answer::Down => {
            counted.not_limited(number);
            "down".to_owned()
        }
        Answer::Broken => "broken".to_owned(),
        Answer::Received(Err(AcceptError::Busy(reason))) => reason,
        Answer::Received(Err(error)) => {
            counted.not_limited(number);
            storm.complain(format!("a limit of {limit} servers was refused without reason: {error}"));
            return;
        }
    };
    exec.note("operator", "limit", &format!("{limit} servers: {outcome}"));
}
