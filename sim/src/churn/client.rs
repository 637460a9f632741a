//! A client: sends one request after the other, and records each response with its time.

use std::sync::Arc;
use std::time::Duration;

use images::{ImageError, Visibility};
use servers::{AcceptError, NewServer, NicRequest, Server, ServerAction, Task};
use telemetry::Cx;

use super::oracle::Acceptance;
use super::requests::{constrained, plain_server, wide};
use super::{Storm, rng_for};
use crate::cell::{Answer, Control, SnapshotError, caller, create_image, tenant};
use crate::linear::Call;
use crate::linear::quota::CreateOutcome;
use crate::linear::servers::{Op, Ret};
use crate::rng::Rng;

/// How long a request may take.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>, number: usize) {
    let mut rng = rng_for(&storm.cell, &format!("client {number}"));
    let mut made = 0;
    while !storm.is_over() {
        // Occasionally a deleted server is the target.
        let known = storm.oracle.lock().known(rng.chance(9, 10));
        let draw = rng.below(100);
        if known.is_empty() || draw < 30 {
            made += 1;
            create(&storm, &mut rng, number, made).await;
        } else {
            let (name, id) = rng.pick(&known).clone();
            match draw {
                30..46 => delete(&storm, &mut rng, number, &name, &id).await,
                46..56 => show(&storm, &mut rng, number, &name, &id).await,
                56..64 => describe(&storm, &mut rng, number, &name, &id).await,
                64..71 => power(&storm, &mut rng, number, &name, &id, ServerAction::Stop).await,
                71..80 => power(&storm, &mut rng, number, &name, &id, ServerAction::Start).await,
                80..85 => power(&storm, &mut rng, number, &name, &id, ServerAction::Pause).await,
                85..90 => power(&storm, &mut rng, number, &name, &id, ServerAction::Unpause).await,
                90..95 => {
                    let hard = rng.chance(1, 2);
                    power(&storm, &mut rng, number, &name, &id, ServerAction::Reboot { hard }).await;
                }
                95..98 => snapshot(&storm, &mut rng, number, &name, &id).await,
                _ => delete_image(&storm, &mut rng, number).await,
            }
        }
        let pause = rng.span_nanos(1_000, 250_000) * storm.stretch;
        storm.cell.exec.sleep(storm.cell.outside_process, pause).await;
    }
}

pub(crate) fn cx(control: &Control, request: &str) -> Cx {
    let deadline = control.ring.world().now() + DEADLINE;
    Cx::root(&control.ring, Some(request.into()), deadline)
}

pub(crate) fn request_id(rng: &mut Rng) -> String {
    format!("req-{:016x}", rng.draw())
}

/// A request in progress: its client, its server and its start time.
struct PendingRequest<'a> {
    storm: &'a Storm,
    client: usize,
    name: &'a str,
    op: Op,
    begun: u64,
}

impl<'a> PendingRequest<'a> {
    fn begin(storm: &'a Storm, client: usize, name: &'a str, op: Op) -> PendingRequest<'a> {
        PendingRequest { storm, client, name, op, begun: storm.cell.exec.now() }
    }

    /// Records the answer in the oracle and the history, and reports answers that this workload must never get.
    fn judge(self, answer: Answer<Result<Ret, AcceptError>>) -> Acceptance {
        let PendingRequest { storm, client, name, op, begun } = self;
        let now = storm.cell.exec.now();
        let (asked, ended, outcome) = match answer {
            Answer::Down => (Acceptance::No, None, "down".to_owned()),
            Answer::Broken => (Acceptance::Maybe, None, "broken".to_owned()),
            Answer::Received(Ok(ret)) => (Acceptance::Yes, Some(ret), "accepted".to_owned()),
            Answer::Received(Err(error)) => {
                let (asked, ended) = match &error {
                    AcceptError::Busy(_) | AcceptError::Network(networks::NetError::Busy(_)) => {
                        (Acceptance::Maybe, None)
                    }
                    AcceptError::NotFound { .. } => {
                        if !storm.oracle.lock().may_be_gone(name) {
                            storm.complain(format!("{name} was acknowledged and never deleted, but is gone"));
                        }
                        storm.quota.lock().gone(name, now);
                        (Acceptance::No, Some(Ret::Missing))
                    }
                    AcceptError::WrongState { .. } | AcceptError::Unplaced { .. } => {
                        (Acceptance::No, Some(Ret::Exists))
                    }
                    AcceptError::OverQuota { .. } => {
                        storm.quota.lock().created(name, begun, now, CreateOutcome::OverQuota);
                        (Acceptance::No, None)
                    }
                    AcceptError::Invalid(_)
                    | AcceptError::Conflict(_)
                    | AcceptError::NotAttached { .. }
                    | AcceptError::Locked(_)
                    | AcceptError::Forbidden(_)
                    | AcceptError::Network(_)
                    | AcceptError::Backlog(_)
                    | AcceptError::RecordLimit(_)
                    | AcceptError::Damaged(_) => {
                        storm.complain(format!("{op:?} {name} was refused without reason: {error}"));
                        (Acceptance::No, None)
                    }
                };
                (asked, ended, error.to_string())
            }
        };
        storm.cell.exec.note(&format!("client{client}"), op.name(), &format!("{name}: {outcome}"));
        storm.count(|counts| match asked {
            Acceptance::Yes => counts.accepted += 1,
            Acceptance::Maybe => counts.unknown += 1,
            Acceptance::No => counts.refused += 1,
        });
        // A request that was never received, or was refused without reading the server, says nothing about it.
        if asked == Acceptance::Maybe || ended.is_some() {
            if op == Op::Create {
                let created = if asked == Acceptance::Yes { CreateOutcome::Accepted } else { CreateOutcome::Unknown };
                storm.quota.lock().created(name, begun, now, created);
            }
            storm.histories.lock().note(name, Call { client, op, begun, ended: ended.map(|ret| (now, ret)) });
        }
        asked
    }
}

/// Maps any accepted request to the fact that the server exists.
fn exists<T>(answer: Answer<Result<T, AcceptError>>) -> Answer<Result<Ret, AcceptError>> {
    match answer {
        Answer::Down => Answer::Down,
        Answer::Broken => Answer::Broken,
        Answer::Received(outcome) => Answer::Received(outcome.map(|_| Ret::Exists)),
    }
}

/// One in this many servers is wide, and one in this many is constrained.
const WIDE: u64 = 5;
const BOUND: u64 = 3;

async fn create(storm: &Storm, rng: &mut Rng, client: usize, number: u64) {
    let name = format!("s{client}-{number}");
    let request = request_id(rng);
    storm.oracle.lock().creating(&name);
    // Some use a reservation, which may have expired.
    let reservations = storm.reservations.lock().clone();
    let reservation = (!reservations.is_empty() && rng.chance(1, 3)).then(|| rng.pick(&reservations).clone());
    let is_planned = reservation.is_some();
    let new = NewServer { reservation, ..plain_server(&name) };
    let pending = PendingRequest::begin(storm, client, &name, Op::Create);
    let (own, made) = (usize::from(number.is_multiple_of(2)), 8 + client * 2);
    let is_wide = (number + client as u64).is_multiple_of(WIDE);
    let other = storm.oracle.lock().known(true).last().and_then(|(_, id)| id.parse().ok());
    let other = other.filter(|_| (number + client as u64).is_multiple_of(BOUND));
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move {
                let cx = cx(&control, &request);
                let nics = if is_wide { wide(&control, own, made).await? } else { NicRequest::Auto };
                let new = match other {
                    Some(other) => constrained(&control, &cx, new, other).await?,
                    None => new,
                };
                control.servers.create(&cx, &caller(), &NewServer { nics, ..new }).await
            })
        })
        .await;
    let id = match &answer {
        Answer::Received(Ok(servers)) => servers.first().map(|server: &Server| server.id.to_string()),
        Answer::Received(Err(AcceptError::NotFound { .. } | AcceptError::Conflict(_))) if is_planned => {
            storm.oracle.lock().created(&name, Acceptance::No, None);
            return;
        }
        Answer::Received(Err(_)) | Answer::Down | Answer::Broken => None,
    };
    let asked = pending.judge(exists(answer));
    storm.oracle.lock().created(&name, asked, id);
}

async fn delete(storm: &Storm, rng: &mut Rng, client: usize, name: &str, id: &str) {
    let (request, subject) = (request_id(rng), id.to_owned());
    storm.oracle.lock().deleting(name, Acceptance::Maybe);
    let pending = PendingRequest::begin(storm, client, name, Op::Delete);
    storm.quota.lock().deleting(name, pending.begun);
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move { control.servers.delete(&cx(&control, &request), &caller(), &subject).await })
        })
        .await;
    let asked = pending.judge(exists(answer));
    storm.oracle.lock().deleting(name, asked);
}

async fn show(storm: &Storm, _rng: &mut Rng, client: usize, name: &str, id: &str) {
    let subject = id.to_owned();
    let pending = PendingRequest::begin(storm, client, name, Op::Show);
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move {
                let (server, _) = control.servers.visible(&caller(), &subject).await?;
                let deleting = server.task == Some(Task::Deleting);
                Ok(Ret::Shown { description: server.description, deleting })
            })
        })
        .await;
    pending.judge(answer);
}

/// Writes a unique description.
async fn describe(storm: &Storm, rng: &mut Rng, client: usize, name: &str, id: &str) {
    let (request, subject) = (request_id(rng), id.to_owned());
    let text = format!("d{client}-{:08x}", rng.draw() >> 32);
    let pending = PendingRequest::begin(storm, client, name, Op::Describe(text.clone()));
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(async move {
                let change = |server: &mut Server| {
                    server.description = Some(text.clone());
                    Ok(())
                };
                control.servers.update(&cx(&control, &request), &caller(), &subject, change).await
            })
        })
        .await;
    pending.judge(exists(answer));
}

async fn power(storm: &Storm, rng: &mut Rng, client: usize, name: &str, id: &str, ask: ServerAction) {
    let (request, subject) = (request_id(rng), id.to_owned());
    let pending = PendingRequest::begin(storm, client, name, Op::Other(ask.name()));
    let answer = storm
        .cell
        .ask(move |control| {
            Box::pin(
                async move { control.servers.request_action(&cx(&control, &request), &caller(), &subject, &ask).await },
            )
        })
        .await;
    pending.judge(exists(answer));
}

async fn snapshot(storm: &Storm, rng: &mut Rng, client: usize, name: &str, id: &str) {
    let (request, subject) = (request_id(rng), id.to_owned());
    let pending = PendingRequest::begin(storm, client, name, Op::Other("createImage"));
    let answer = storm
        .cell
        .ask_images(move |control, images| {
            Box::pin(async move { create_image(&control, &images, &cx(&control, &request), &subject).await })
        })
        .await;
    pending.judge(match answer {
        Answer::Down => Answer::Down,
        Answer::Broken => Answer::Broken,
        Answer::Received(Ok(_)) => Answer::Received(Ok(Ret::Exists)),
        Answer::Received(Err(SnapshotError::Server(error))) => Answer::Received(Err(error)),
        Answer::Received(Err(SnapshotError::Image(ImageError::Unavailable { reason }))) => {
            Answer::Received(Err(AcceptError::Busy(reason)))
        }
        Answer::Received(Err(SnapshotError::Image(error))) => {
            storm.complain(format!("an image for {name} was refused without reason: {error}"));
            Answer::Received(Err(AcceptError::Busy(error.to_string())))
        }
    });
}

/// Deletes one of the snapshot images, whether or not it has its data yet.
async fn delete_image(storm: &Storm, rng: &mut Rng, client: usize) {
    let draw = rng.draw();
    let answer = storm
        .cell
        .ask_images(move |_, images| {
            Box::pin(async move {
                let made = images.list(|image| image.visibility != Visibility::Public).await?;
                let Some(image) = made.get(draw as usize % made.len().max(1)) else { return Ok(None) };
                images.delete(&tenant(), image.id).await.map(|()| Some(image.id))
            })
        })
        .await;
    if let Answer::Received(Err(error @ (ImageError::Protected | ImageError::Change(_) | ImageError::Damaged(_)))) =
        &answer
    {
        storm.complain(format!("the deletion of an image was refused without reason: {error}"));
    }
    storm.cell.exec.note(&format!("client{client}"), "forget", &format!("an image: {answer:?}"));
}
