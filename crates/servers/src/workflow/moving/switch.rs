//! The part of a move that only goes forward. Each step does what is still to do, given whether the server is `kept` where it was.
//!
//! Nodes remember their answers, so a coordinator that takes over comes to the same ones. What depends on a node being away is journalled
//! before anything follows from it.

use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use coordinator::record::Work;
use coordinator::{Advance, Effect, Step, StepCx, StepError};
use futures_util::future::select;
use node_spec::{Departure, Move, Power, Progress, Reception};
use planted::Bug;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{self as wire, DiskChange, GuestState, perform_request::Act};
use proto::compute::state::v1::MoveState;
use store::{Record, Txn};

use super::{Moving, carried, power};
use crate::fence::Fence;
use crate::fields::bytes;
use crate::guest;
use crate::migration::Way;
use crate::workflow::common::{self, ORDER_WAIT_MAX, OrderOutcome};
use crate::workflow::volume::lend::host_of;
use crate::workflow::{Context, clear};

/// How often the source is asked how far it is, and told what is wished.
const STEER_EVERY: Duration = Duration::from_secs(1);

/// Before an order is given anew that must be done and was refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
enum Part {
    Stop,
    Send,
    Take,
    Keep,
    Start,
    Back,
}

pub(super) fn steps(context: &Context) -> impl Iterator<Item = Box<dyn Step<MoveState>>> {
    let parts = [Part::Stop, Part::Send, Part::Take, Part::Keep, Part::Start, Part::Back];
    parts.into_iter().map(|part| Box::new(Switch(context.clone(), part)) as Box<dyn Step<MoveState>>)
}

struct Switch(Context, Part);

#[async_trait]
impl Step<MoveState> for Switch {
    fn name(&self) -> &'static str {
        match self.1 {
            Part::Stop => "stop it",
            Part::Send => "send it",
            Part::Take => "take it",
            Part::Keep => "keep it",
            Part::Start => "start it",
            Part::Back => "make it what it was",
        }
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let moving = Moving::read(cx).await?;
        let (sends, is_kept) = (moving.sends(state), !state.kept.is_empty());
        match self.1 {
            Part::Stop if sends && moving.migration.way != Way::Live => self.stop(cx, state).await?,
            Part::Send if sends && !is_kept => Box::pin(self.send(cx, &moving, state)).await?,
            Part::Take if state.from != state.to => return self.take(cx, &moving, state).await,
            Part::Keep if sends && is_kept => return self.keep(cx, &moving, state).await,
            Part::Start => self.start(cx, &moving, state).await?,
            Part::Back if state.from == state.to && !state.trouble.is_empty() => return self.halt(cx, state).await,
            Part::Back if state.from == state.to && is_kept => return self.back(cx, &moving, state).await,
            Part::Stop | Part::Send | Part::Take | Part::Keep | Part::Back => {}
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut MoveState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

fn step(step: &Move) -> Act {
    Act::Move(step.into())
}

/// A node remembers its refusals: only an order with another number gets another answer.
async fn anew(cx: &StepCx, reason: &str) -> Advance {
    tracing::warn!(work = %cx.work, reason, "a node has refused what a move cannot do without, and is asked again");
    cx.cx.world().sleep(REFUSED_PAUSE).await;
    Advance::Again(Txn::new())
}

fn note(state: &mut MoveState, told: &wire::PerformResponse) {
    (state.guest_state, state.run) = (told.state, told.run);
}

/// How the guest stands while it moves.
fn moving_power(moving: &Moving, state: &MoveState) -> Power {
    if moving.migration.way == Way::Live { power(state) } else { Power::Off }
}

impl Switch {
    /// The answer of a node, or of its fence.
    async fn ask(&self, cx: &StepCx, node: &str, act: Act) -> Result<Result<wire::PerformResponse, String>, StepError> {
        common::order_unless_fenced(&self.0, cx, node, act).await?.answered()
    }

    async fn stop(&self, cx: &StepCx, state: &mut MoveState) -> Result<(), StepError> {
        match self.ask(cx, &state.from, Act::Stop(wire::Stop { grace_ms: common::grace_ms() })).await? {
            Ok(told) => note(state, &told),
            Err(reason) => state.kept = reason,
        }
        Ok(())
    }

    async fn send(&self, cx: &StepCx, moving: &Moving, state: &mut MoveState) -> Result<(), StepError> {
        let port = |port: u32| u16::try_from(port).unwrap_or(0);
        let order = step(&Move::Send(Box::new(Departure {
            seat: moving.migration.seat,
            key: state.key.clone(),
            power: moving_power(moving, state),
            node: state.to.clone(),
            endpoint: state.endpoint.clone(),
            host: host_of(&state.endpoint).to_owned(),
            reception: Reception { disks: port(state.disks_port), memory: port(state.memory_port) },
            volumes: carried(state),
            is_whole: state.content.as_ref().is_some_and(|content| content.is_flat),
            is_earlier: moving.is_revert(),
        })));
        let world = cx.cx.world();
        // It may last for hours, and whoever waits for its end must not be pausing then.
        let asked = async {
            loop {
                if let Ok(answer) =
                    world.timeout(ORDER_WAIT_MAX / 2, Box::pin(self.ask(cx, &state.from, order.clone()))).await
                {
                    break answer;
                }
            }
        };
        let steered = async {
            loop {
                world.sleep(STEER_EVERY).await;
                self.steer(cx, &state.from).await;
            }
        };
        // Both read the view: one that were not polled meanwhile could keep the other from that for ever.
        let (answer, _) = select(pin!(asked), pin!(steered)).await.factor_first();
        let answer = answer?;
        state.kept = answer.err().unwrap_or_default();
        Ok(())
    }

    /// Tells the source what is wished, and notes how far it is. Nothing depends on that.
    async fn steer(&self, cx: &StepCx, source: &str) {
        let steered = async {
            let (migration, _) = super::migration(cx).await.ok()?;
            let work = cx.view.peek(|reader| reader.get::<Work>(&cx.work)).ok()?;
            let abort = migration.wish.abort || work.is_some_and(|(work, _)| work.abort.is_some());
            let (guest, seat, force) = (bytes(migration.server.as_uuid()), migration.seat, migration.wish.force);
            let call = cx.cx.anew(STEER_EVERY);
            let mut client = AgentServiceClient::new(cx.peers.channel(&self.0.attendance.target(source)?, &call));
            let told = client.steer_move(wire::SteerMoveRequest { guest, seat, abort, force }).await.ok()?.into_inner();
            let wire::SteerMoveResponse { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms } =
                told;
            let sent = Progress { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms };
            let noted = cx.view.decide(|reader, txn| {
                let (mut migration, revision) = super::migration_in(cx, reader).map_err(|error| error.to_string())?;
                if sent != Progress::default() && migration.sent != sent && migration.seat == seat {
                    (migration.sent, migration.updated) = (sent, cx.cx.world().wall());
                    txn.replace(migration.key(), revision, migration.encode());
                }
                Ok::<_, String>(())
            });
            noted.await.ok()
        };
        let _asked_again_soon = steered.await;
    }

    /// Finds out whether the server has moved, and puts that on record.
    async fn take(&self, cx: &StepCx, moving: &Moving, state: &mut MoveState) -> Result<Advance, StepError> {
        let (mut fence, is_live) = (Txn::new(), moving.migration.way == Way::Live);
        let is_refused = !state.kept.is_empty() && !planted::is(Bug::TakesWhatWasKept);
        let ordered = if is_refused {
            // The source may have told it that the guest has left, and have been fenced since.
            let decline = clear::order(&moving.at_destination(state), true);
            common::order(&self.0, cx, &state.to, decline).await?
        } else {
            let next = moving.next(state);
            let described = cx.view.read(|reader| guest::build_as(reader, next.clone(), "")).await?;
            let take = step(&Move::Take { seat: moving.migration.seat, power: moving_power(moving, state) });
            match common::order_with(&self.0, cx, &state.to, take, described.map_err(StepError::fatal)?).await {
                Err(error) if planted::is(Bug::KeepsWhatWasTaken) => OrderOutcome::Refused(error.to_string()),
                ordered => ordered?,
            }
        };
        match ordered {
            OrderOutcome::Done(told) if told.state() == GuestState::Absent => {}
            OrderOutcome::Done(told) => {
                note(state, &told);
                state.kept.clear();
                if is_refused {
                    // It has the guest from the source, and not yet its ports.
                    return Ok(Advance::Again(Txn::new()));
                }
            }
            OrderOutcome::Refused(reason) if planted::is(Bug::KeepsWhatWasTaken) => state.kept = reason,
            // A node also refuses what it cannot log. Only that the guest is gone from there lets the source go on.
            OrderOutcome::Refused(reason) if is_refused => return Ok(anew(cx, &reason).await),
            OrderOutcome::Refused(reason) => {
                (state.kept, state.was_offered) = (reason, true);
                return Ok(Advance::Again(Txn::new()));
            }
            OrderOutcome::Away(reason) => {
                // A guest without its memory runs only by a later order, and one that its source has kept was never handed over.
                let source = cx.view.read(|reader| Fence::of(reader, &state.from)).await??;
                if is_live && (!is_refused || state.was_offered || source.is_some()) {
                    let found = cx.view.read(|reader| Fence::of(reader, &state.to)).await??;
                    let waits = format!("{reason} and may run the guest: it has to come back, or to be fenced");
                    let (found, revision) = found.ok_or(StepError::Retry { reason: waits, unknown: true })?;
                    fence.unchanged(found.key(), revision);
                    state.is_outdated = true;
                }
                if !is_refused {
                    state.kept = reason;
                }
            }
        }
        let mut moving = Moving::read(cx).await?;
        if !state.kept.is_empty() {
            moving.migration.remains = Some(moving.at_destination(state));
        }
        fence.merge(moving.written(cx).await?);
        Ok(Advance::Done(fence))
    }

    async fn keep(&self, cx: &StepCx, moving: &Moving, state: &mut MoveState) -> Result<Advance, StepError> {
        let power = if state.is_outdated { Power::Off } else { moving_power(moving, state) };
        let keep = step(&Move::Keep { seat: moving.migration.seat, power });
        self.insist(cx, keep, state).await
    }

    /// A node that has refused an order may have left the guest running, and the records will say that it is stopped.
    async fn halt(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        self.insist(cx, Act::Stop(wire::Stop { grace_ms: common::grace_ms() }), state).await
    }

    /// Gives the source an order until it has done it, or is fenced.
    async fn insist(&self, cx: &StepCx, act: Act, state: &mut MoveState) -> Result<Advance, StepError> {
        match self.ask(cx, &state.from, act).await? {
            Ok(told) => note(state, &told),
            Err(_) if cx.view.read(|reader| Fence::of(reader, &state.from)).await??.is_some() => {}
            Err(reason) => return Ok(anew(cx, &reason).await),
        }
        Ok(Advance::nothing())
    }

    async fn start(&self, cx: &StepCx, moving: &Moving, state: &mut MoveState) -> Result<(), StepError> {
        let (is_kept, way) = (!state.kept.is_empty(), moving.migration.way);
        let (node, next) = (if is_kept { state.from.clone() } else { state.to.clone() }, moving.next(state));
        let starts = power(state) != Power::Off;
        let is_up = [GuestState::Running as i32, GuestState::Paused as i32].contains(&state.guest_state);
        // One that has ended at its source has done so by itself.
        let stays_as_it_is = is_kept && (!way.has_source() || (way == Way::Live && !state.is_outdated));
        let disk = match moving.is_revert() {
            _ if is_kept || next.flavor == moving.server.flavor => None,
            true => (state.from == state.to).then_some(DiskChange::Earlier),
            false => Some(DiskChange::Grown),
        };
        let ordered = match disk {
            Some(disk) => {
                let how =
                    wire::Refit { disk: disk.into(), starts, grace_ms: common::grace_ms(), ..wire::Refit::default() };
                common::refit(&self.0, cx, &node, (&next, ""), how).await?
            }
            None if stays_as_it_is || is_up || !starts => return Ok(()),
            None => common::order(&self.0, cx, &node, Act::Start(wire::Start {})).await?,
        };
        match ordered.unless_fenced(cx, &node).await?.answered()? {
            Ok(told) => note(state, &told),
            Err(reason) => {
                (state.guest_state, state.run) = (GuestState::Stopped.into(), 0);
                let can_go_back = state.from == state.to && !moving.is_revert();
                *(if can_go_back { &mut state.kept } else { &mut state.trouble }) = reason;
            }
        }
        Ok(())
    }

    async fn back(&self, cx: &StepCx, moving: &Moving, state: &mut MoveState) -> Result<Advance, StepError> {
        let (disk, starts) = (DiskChange::Earlier.into(), power(state) != Power::Off);
        let how = wire::Refit { disk, starts, ..wire::Refit::default() };
        let ordered = common::refit(&self.0, cx, &state.from, (&moving.server, ""), how).await?;
        match ordered.unless_fenced(cx, &state.from).await?.answered()? {
            Ok(told) => note(state, &told),
            Err(reason) => {
                state.trouble = reason;
                return Ok(Advance::Again(Txn::new()));
            }
        }
        Ok(Advance::nothing())
    }
}
