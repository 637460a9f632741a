//! Removes the copy of a server that a move has left behind. Only forward, for as long as its node is away.
//!
//! `Clear` (call): the node removes the guest, if it is that copy. `Return` (store): what the migration held there.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use node_spec::Move;
use proto::agent::v1::perform_request::Act;
use store::{Record, Txn};

use super::volume::forget::is_there;
use super::{Context, common, moving};
use crate::migration::{Migration, Remains};
use crate::operation::{CLEAR, VERSION};
use crate::server::Server;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Clear(context.clone())), Box::new(Return)];
    Workflow::new(CLEAR, VERSION, 0, steps, Silent)
}

/// The order for it. The node knows the networks of its guest.
pub(super) fn order(remains: &Remains, only_arriving: bool) -> Act {
    let (below, volumes) = (remains.below, remains.volumes.clone());
    Act::Move((&Move::Clear { below, only_arriving, networks: Vec::new(), volumes }).into())
}

struct Clear(Context);

#[async_trait]
impl Step<()> for Clear {
    fn name(&self) -> &'static str {
        "remove the old copy"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, _) = moving::migration(cx).await?;
        if let Some(remains) = &migration.remains
            && is_there(cx, &remains.node).await?
        {
            let server = migration.server.as_uuid();
            common::order_about(&self.0, cx, &remains.node, server, order(remains, false)).await?.insisted()?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Return;

#[async_trait]
impl Step<()> for Return {
    fn name(&self) -> &'static str {
        "return claims"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, revision) = moving::migration(cx).await?;
        let returned = cx.view.read(|reader| {
            let (mut txn, server) = (Txn::new(), Server::key_of(&migration.server));
            let mut cleared = Migration { remains: None, ..migration.clone() };
            // The deletion of its server has left it to this operation.
            if reader.entry(&server).is_none() && cleared.stage.is_over() {
                cleared.settle(reader, &mut txn)?;
                txn.remove(cleared.key(), revision);
            } else {
                if reader.entry(&server).is_some() {
                    txn.exists(server);
                }
                cleared.write(reader, (revision, cx.cx.world().wall()), &mut txn)?;
            }
            Ok(Advance::Done(txn))
        });
        returned.await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// For an operation whose end changes nothing more.
pub(super) struct Silent;

#[async_trait]
impl<S: Send + Sync> Conclusion<S> for Silent {
    async fn failing(&self, _cx: &StepCx, _state: &mut S, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, _cx: &StepCx, _state: &S, _outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }
}
