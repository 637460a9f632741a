//! The records follow the guest: first the server with its claim and its first ports, since other nodes send to those; then the other
//! ports, and its volumes. What it had at the source is the migration's from then on, until that is cleared.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, ROOM, Step, StepCx, StepError, StepTime};
use placement::{Claim, Holder, Node};
use proto::compute::state::v1::MoveState;
use store::{Reader, Record, Txn};
use volumes::{Attachment, Borrowed, Volume};
use world::Wall;

use super::claim::give_back;
use super::{Moving, carried};
use crate::migration::{Migration, Remains, Stage, Way, beyond};
use crate::operation::CLEAR;
use crate::server::{Server, Task, VmState};
use crate::workflow::volume::forget::begin_beside;
use crate::workflow::{Context, common};

/// Operations of a transaction beside those for ports.
const AROUND_PORTS: usize = 16;
/// Operations for one volume.
const VOLUME_OPERATIONS: usize = 8;

pub(super) struct HandOver(pub(super) Context);

#[async_trait]
impl Step<MoveState> for HandOver {
    fn name(&self) -> &'static str {
        "hand over"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let now = cx.cx.world().wall();
        let part = cx.view.read(|reader| {
            let moving = Moving::of(cx, reader)?;
            if !state.kept.is_empty() {
                return give_back(&self.0, cx, reader, &moving);
            }
            let zone = reader.get::<Node>(&state.to)?.map(|(node, _)| node.zone).unwrap_or_default();
            let ports = networks::bind_ports(
                reader,
                moving.server.id.guest(),
                (Some(&state.to), &zone),
                (ROOM - AROUND_PORTS, now),
            );
            let mut txn = ports.map_err(StepError::fatal)?;
            if !state.is_handed_over {
                server(reader, moving, state, now, &mut txn)?;
            } else if txn.operations() == 0 {
                volumes(reader, &moving, state, &mut txn)?;
            }
            Ok((txn.operations() > 0).then_some(txn))
        });
        let part = part.await??;
        state.is_handed_over = state.kept.is_empty();
        // The conclusion lets go of the server.
        Ok(part.map_or_else(Advance::nothing, Advance::Again))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut MoveState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// Adds to `txn` that the server is where it has arrived, with its size.
fn server(reader: &Reader<'_>, moving: Moving, state: &MoveState, now: Wall, txn: &mut Txn) -> Result<(), StepError> {
    let (mut next, is_revert) = (moving.next(state), moving.is_revert());
    let Moving { server, server_revision, mut migration, revision } = moving;
    let claims = (server.id.consumer(), migration.consumer());
    if migration.way == Way::Unshelve {
        let (project, user) = (server.project.to_string(), server.user.to_string());
        let own = Claim::of_work(
            claims.0,
            placement::TakerId::from_uuid(*migration.id.as_uuid()),
            <_>::default(),
            project,
            user,
        );
        placement::claim::pass_on(reader, claims.1, &Claim { holder: Holder::Consumer, ..own }, txn)?;
        migration.claims.clear();
    } else {
        placement::claim::exchange(reader, claims, (state.from == state.to).then(|| next.resources()).as_ref(), txn)?;
    }
    migration.extra = beyond(&next.flavor, &server.flavor);
    if state.from != state.to {
        // Each node counts runs for itself.
        let has_ended = migration.ended_run >= state.run;
        (next.run, next.is_off) = (if has_ended { state.run } else { 0 }, has_ended);
        (next.state, next.stalled) = (VmState::Active, None);
        migration.remains = server.node.map(|node| Remains { node, below: migration.seat, volumes: carried(state) });
    }
    common::stands(&mut next, state.guest_state, state.run);
    // Of a guest that stays off no run is told. Late news of the one that has received it must not count as a start.
    next.run = next.run.max(state.received_run);
    if migration.awaits_confirmation && !is_revert {
        common::enter(&mut next, VmState::Resized);
    }
    (next.node, next.shelf, next.updated) = (Some(state.to.clone()), None, now);
    txn.replace(next.key(), server_revision, next.encode());
    Ok(migration.write(reader, (revision, now), txn)?)
}

/// Adds to `txn` that the next of the server's volumes are had where it is now.
fn volumes(reader: &Reader<'_>, moving: &Moving, state: &MoveState, txn: &mut Txn) -> Result<(), StepError> {
    let (carried, to) = (carried(state), Some(state.to.clone()));
    for (attachment, revision) in common::attached(reader, moving.server.id)? {
        if txn.operations() + VOLUME_OPERATIONS > ROOM {
            break;
        }
        let Some((mut volume, seen)) = reader.get::<Volume>(&attachment.volume)? else { continue };
        if volume.node != to && (volume.pool.is_some() || carried.contains(&volume.id)) {
            let claims = (volume.consumer(), moving.migration.consumer_for(volume.id));
            placement::claim::exchange(reader, claims, None, txn)?;
            volume.zone = Some(volumes::zone::of(reader, &volume)?);
            volume.node.clone_from(&to);
            txn.replace(volume.key(), seen, volume.encode());
        }
        let loan =
            attachment.loan.clone().filter(|_| volume.node != to).map(|loan| Borrowed { by: state.to.clone(), ..loan });
        let next = Attachment { loan, is_fresh: false, ..attachment.clone() };
        if next != attachment {
            txn.replace(next.key(), revision, next.encode());
        }
    }
    Ok(())
}

pub(super) struct MoveConclusion;

#[async_trait]
impl Conclusion<MoveState> for MoveConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut MoveState, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &MoveState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let stays = match outcome {
            Outcome::Succeeded => given(&state.kept),
            Outcome::Failed(reason) => Some(reason.clone()),
        };
        let told = stays
            .clone()
            .or_else(|| given(&state.trouble).map(|why| format!("it has moved, and does not start: {why}")));
        let mut txn = common::finish_action(cx, &told.map_or(Outcome::Succeeded, Outcome::Failed), times).await?;
        let now = cx.cx.world().wall();
        let ended = cx.view.read(|reader| {
            let (mut txn, moving) = (Txn::new(), Moving::of(cx, reader)?);
            let is_revert = moving.is_revert();
            let Moving { mut server, server_revision, migration, revision } = moving;
            if stays.is_some() && migration.way.has_source() {
                common::stands(&mut server, state.guest_state, state.run);
                if is_revert {
                    common::enter(&mut server, VmState::Resized);
                }
            }
            let server = Server { task: server.task.filter(|task| *task == Task::Deleting), updated: now, ..server };
            txn.replace(server.key(), server_revision, server.encode());
            let stage = match (stays.is_some(), is_revert) {
                (true, true) => Stage::Finished,
                (true, false) if migration.wish.abort => Stage::Cancelled,
                (true, false) => Stage::Failed,
                (false, true) => Stage::Reverted,
                (false, false) if migration.awaits_confirmation => Stage::Finished,
                (false, false) => Stage::Completed,
            };
            let subject = migration.id.to_string();
            // That of the resize may still wait for its node.
            if migration.remains.is_some() && coordinator::record::running(reader, &subject).is_none() {
                begin_beside(cx, reader, (CLEAR, subject), &super::asked(cx)?, &mut txn)?;
            }
            Migration { stage, reason: stays.clone(), ..migration }.write(reader, (revision, now), &mut txn)?;
            Ok::<_, StepError>(txn)
        });
        txn.merge(ended.await??);
        Ok(txn)
    }
}
