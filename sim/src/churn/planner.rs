//! A client that reserves capacity for future servers, and sometimes extends a reservation or releases it early.
//!
//! Clients use some of the capacity ([`super::client`]). The rest must be released automatically, even if every process
//! was killed at the moment of expiry: the scenario does not settle before that.

use std::sync::Arc;
use std::time::Duration;

use servers::bounds::Bounds;
use servers::{AcceptError, NewReservation, Reservation};

use super::{Storm, client, rng_for};
use crate::cell::{Answer, FLAVOR, PROJECT};
use crate::rng::Rng;

/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (500_000, 5_000_000);
/// How long capacity is reserved, in microseconds.
const SPAN_US: (u64, u64) = (200_000, 20_000_000);

/// Plans until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut rng = rng_for(&storm.cell, "planner");
    loop {
        let pause = rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch;
        storm.cell.exec.sleep(storm.cell.outside_process, pause).await;
        if storm.is_over() {
            return;
        }
        let known = storm.reservations.lock().clone();
        match rng.below(10) {
            0 if !known.is_empty() => release(&storm, &mut rng, &known).await,
            1 | 2 if !known.is_empty() => extend(&storm, &mut rng, &known).await,
            _ => reserve(&storm, &mut rng).await,
        }
    }
}

async fn reserve(storm: &Storm, rng: &mut Rng) {
    let count = 1 + u32::try_from(rng.below(3)).unwrap_or(0);
    let span = Duration::from_nanos(rng.span_nanos(SPAN_US.0, SPAN_US.1));
    let request = client::request_id(rng);
    let answer = storm
        .cell
        .ask(move |control| {
            let project = PROJECT.parse().expect("the tenant's project");
            let (name, flavor) = (String::new(), FLAVOR.to_owned());
            let hold = NewReservation {
                has_local_root: None,
                project,
                name,
                flavor,
                count,
                traits: Vec::new(),
                hardware: std::collections::BTreeMap::new(),
                zone: None,
                host: None,
                group: None,
                bounds: Bounds::default(),
                duration: span,
            };
            Box::pin(async move { control.servers.reserve(&client::cx(&control, &request), &hold).await })
        })
        .await;
    if let Answer::Received(Ok(Reservation { id, .. })) = &answer {
        storm.reservations.lock().push(id.to_string());
    }
    log_answer(storm, "reserve", &answer);
}

async fn extend(storm: &Storm, rng: &mut Rng, known: &[String]) {
    let (id, request) = (rng.pick(known).clone(), client::request_id(rng));
    let span = Duration::from_nanos(rng.span_nanos(SPAN_US.0, SPAN_US.1));
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move {
                let cx = client::cx(&control, &request);
                control.servers.extend_reservation(&cx, &id, cx.world().wall() + span).await
            })
        })
        .await;
    log_answer(storm, "extend", &answer);
}

async fn release(storm: &Storm, rng: &mut Rng, known: &[String]) {
    let (id, request) = (rng.pick(known).clone(), client::request_id(rng));
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move { control.servers.release_reservation(&client::cx(&control, &request), &id).await })
        })
        .await;
    log_answer(storm, "release", &answer);
}

fn log_answer<T>(storm: &Storm, action: &str, answer: &Answer<Result<T, AcceptError>>) {
    let outcome = match answer {
        Answer::Down => "down".to_owned(),
        Answer::Broken => "broken".to_owned(),
        Answer::Received(Ok(_)) => "accepted".to_owned(),
        Answer::Received(Err(error)) => error.to_string(),
    };
    storm.cell.exec.note("planner", action, &outcome);
}
