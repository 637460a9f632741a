//! Brings a server to another node, or gives it another size. The answer is "moved" or "still where it was".
//!
//! | step | what | live | cold, resize | on its node | evacuation, unshelve |
//! | --- | --- | --- | --- | --- | --- |
//! | [`claim`] | room at the destination, and the seat | × | × | × | × |
//! | [`receive`] | the destination makes the guest, held | × | × | | × |
//! | stop | | | × | | |
//! | send | disks and memory go; the source logs that the guest has left | × | × | | |
//! | take | the destination takes the guest, or removes it | × | × | | × |
//! | keep | the source goes on, if the destination never will | × | × | | |
//! | start | with its size, where it is now | | × | × | × |
//! | back | with its earlier size, if that has failed | | | × | |
//! | [`hand_over`] | the records follow | × | × | × | × |
//!
//! The first two can be undone, and another node tried. From [`switch`] on it only goes forward, to one of the two answers. Which one is
//! for the destination's log to say, and for a fence if the destination may have let the guest run and says nothing any more.

mod claim;
mod hand_over;
mod leave;
mod receive;
mod switch;

use coordinator::{Step, StepCx, StepError, Workflow};
use node_spec::{Power, VolumeId};
use prost::Message;
use proto::agent::v1 as wire;
use proto::compute::state::v1::{MoveState, MoveWork};
use store::{Reader, Revision, Txn};

use super::Context;
use crate::fields::uuid;
use crate::migration::{Migration, Remains, Stage};
use crate::operation::{MOVE, VERSION};
use crate::server::{Content, Server, ServerId};

pub(super) fn workflow(context: &Context) -> Workflow {
    let mut steps: Vec<Box<dyn Step<MoveState>>> =
        vec![Box::new(claim::Claim(context.clone())), Box::new(receive::Receive(context.clone()))];
    let no_return = steps.len();
    steps.extend(switch::steps(context));
    steps.push(Box::new(hand_over::HandOver(context.clone())));
    Workflow::new(MOVE, VERSION, no_return, steps, hand_over::MoveConclusion)
}

fn asked(cx: &StepCx) -> Result<MoveWork, StepError> {
    MoveWork::decode(cx.input.clone()).map_err(StepError::fatal)
}

fn migration_in(cx: &StepCx, reader: &Reader<'_>) -> Result<(Migration, Revision), StepError> {
    let asked = asked(cx)?;
    let server = ServerId::from_uuid(uuid(&asked.server).map_err(StepError::fatal)?);
    Migration::numbered(reader, server, asked.number)?.ok_or_else(|| StepError::fatal("the migration is gone"))
}

/// The migration that the operation is about.
pub(super) async fn migration(cx: &StepCx) -> Result<(Migration, Revision), StepError> {
    cx.view.read(|reader| migration_in(cx, reader)).await?
}

/// A server and its migration, as they are on record.
struct Moving {
    server: Server,
    server_revision: Revision,
    migration: Migration,
    revision: Revision,
}

impl Moving {
    fn of(cx: &StepCx, reader: &Reader<'_>) -> Result<Moving, StepError> {
        let (migration, revision) = migration_in(cx, reader)?;
        let found = reader.get::<Server>(&migration.server)?;
        let (server, server_revision) = found.ok_or_else(|| StepError::fatal("the server is gone"))?;
        Ok(Moving { server, server_revision, migration, revision })
    }

    async fn read(cx: &StepCx) -> Result<Moving, StepError> {
        cx.view.read(|reader| Moving::of(cx, reader)).await?
    }

    fn is_revert(&self) -> bool {
        self.migration.stage == Stage::Reverting
    }

    /// The server as it is to be.
    fn next(&self, state: &MoveState) -> Server {
        let flavor = if self.is_revert() { &self.migration.old_flavor } else { &self.migration.new_flavor };
        let server = self.with_disk(state);
        if *flavor == server.flavor { server } else { server.sized(flavor) }
    }

    /// The server with the disk that it has at the destination, and the size that it has now.
    fn with_disk(&self, state: &MoveState) -> Server {
        let content = state.content.clone().map_or_else(|| self.server.content.clone(), Content::from_stored);
        Server { content, rescue: None, wanted_host: None, ..self.server.clone() }
    }

    /// Whether disks, and perhaps memory, go from one node to another.
    fn sends(&self, state: &MoveState) -> bool {
        self.migration.way.has_source() && state.from != state.to
    }

    /// What the destination has of a server that stays.
    fn at_destination(&self, state: &MoveState) -> Remains {
        Remains { node: state.to.clone(), below: self.migration.seat + 1, volumes: carried(state) }
    }

    /// The transaction by which the migration is as it is here.
    async fn written(self, cx: &StepCx) -> Result<Txn, StepError> {
        let written = cx.view.read(|reader| {
            let mut txn = Txn::new();
            self.migration.clone().write(reader, (self.revision, cx.cx.world().wall()), &mut txn).map(|()| txn)
        });
        Ok(written.await??)
    }
}

/// The volumes whose data goes with the server.
fn carried(state: &MoveState) -> Vec<VolumeId> {
    state.carried.iter().filter_map(|id| uuid(id).ok()).map(VolumeId::from_uuid).collect()
}

/// How the guest is to stand in the end.
fn power(state: &MoveState) -> Power {
    wire::Power::try_from(state.power).unwrap_or_default().into()
}
