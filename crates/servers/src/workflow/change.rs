//! Rebuilds, rescues, suspends or resumes a server, or confirms its resize: one order to its node, one record of what came of it.
//!
//! `Change` (call): the order. `Back` (call): a guest that could not become what it was to be is made what it was. `Note` (store). The
//! server is in error only where that fails too, as after a rebuild that had begun with the new disk.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{DiskChange, GuestState, Refit, Start, Suspend, perform_request::Act};
use proto::compute::state::v1::{ServerWork, ServerWorkState};
use store::{Reader, Record, Txn};
use volumes::{Origin, Volume, qos};

use super::Context;
use super::common::{self, OrderOutcome};
use super::power::ActionConclusion;
use crate::accept::changes::root_volume;
use crate::guest;
use crate::migration::{Migration, Stage};
use crate::operation::{CHANGE, VERSION};
use crate::server::{Content, Fault, Server, Task, VmState};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerWorkState>>> =
        vec![Box::new(Change(context.clone())), Box::new(Back(context.clone())), Box::new(Note)];
    Workflow::new(CHANGE, VERSION, 1, steps, ChangeConclusion)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Rebuild,
    Rescue,
    Unrescue,
    Suspend,
    Resume,
    Confirm,
}

impl What {
    fn of(asked: &ServerWork) -> Result<What, StepError> {
        Ok(match asked.action.as_str() {
            "rebuild" => What::Rebuild,
            "rescue" => What::Rescue,
            "unrescue" => What::Unrescue,
            "suspend" => What::Suspend,
            "resume" => What::Resume,
            "confirmResize" => What::Confirm,
            other => return Err(StepError::refused(format!("this release does not know the action {other}"))),
        })
    }

    /// The server once it is done.
    fn next(self, server: &Server, asked: &ServerWork) -> Server {
        let content = asked.content.clone().map(Content::from_stored);
        match (self, content) {
            (What::Rebuild, Some(Content { traits, hardware, .. })) if server.boots_from_volume() => {
                Server { content: Content { traits, hardware, ..server.content.clone() }, ..server.clone() }
            }
            (What::Rebuild, Some(content)) => Server { content, ..server.clone() },
            (What::Rescue | What::Unrescue, rescue) => Server { rescue, ..server.clone() },
            (What::Rebuild | What::Suspend | What::Resume | What::Confirm, _) => server.clone(),
        }
    }
}

/// The volume that a server boots from as it is after a rebuild, if that gives it another image.
fn new_root(reader: &Reader<'_>, server: &Server, asked: &ServerWork) -> Result<Option<Volume>, StepError> {
    let Some(content) = asked.content.clone().map(Content::from_stored) else { return Ok(None) };
    let Content { image, sha256, format, packed, size_bytes, virtual_bytes, .. } = content;
    let origin = Origin { image, sha256, format, packed, size_bytes, virtual_bytes, shown: asked.properties.clone() };
    let root = root_volume(reader, server).map_err(StepError::refused)?;
    Ok(root.map(|root| Volume { image: Some(origin), properties: None, awaits: None, ..root }))
}

async fn placed(cx: &StepCx) -> Result<(Server, String), StepError> {
    let (server, _) = common::server(cx).await?.ok_or_else(|| StepError::refused("the server is gone"))?;
    let node = server.node.clone().ok_or_else(|| StepError::refused("the server is on no node"))?;
    Ok((server, node))
}

struct Change(Context);

#[async_trait]
impl Step<ServerWorkState> for Change {
    fn name(&self) -> &'static str {
        "change it"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let ((server, node), asked) = (placed(cx).await?, common::asked(cx)?);
        let what = What::of(&asked)?;
        let (next, restart) =
            (what.next(&server, &asked), Refit { starts: true, grace_ms: common::grace_ms(), ..Refit::default() });
        let order = async |act| common::order_unless_fenced(&self.0, cx, &node, act).await;
        let refit = async |how| common::refit(&self.0, cx, &node, (&next, &asked.admin_password), how).await;
        let ordered = match what {
            // What the node has since is not what was to be lost.
            What::Rebuild if cx.restored => {
                return Err(StepError::refused("the cell was restored from a backup meanwhile"));
            }
            What::Rebuild if asked.content.is_some() => {
                let root = cx.view.read(|reader| {
                    let Some(root) = new_root(reader, &server, &asked)? else { return Ok(None) };
                    let by = (true, guest::turn(reader, root.id));
                    let mut disk = guest::disk(&root, qos::limits_of(reader, &root)?, true, by);
                    disk.encryption.iter_mut().for_each(|how| how.seals = true);
                    Ok::<_, StepError>(Some((&disk).into()))
                });
                // Its own disk is lost anyway, but not what it has written to volumes.
                let has_volumes = !cx.view.read(|reader| common::attached(reader, server.id)).await??.is_empty();
                let grace_ms = if has_volumes { restart.grace_ms } else { 0 };
                let disk = DiskChange::Anew.into();
                refit(Refit { disk, root: root.await??, starts: asked.runs, grace_ms, spec: None }).await?
            }
            What::Rebuild => refit(Refit { starts: asked.runs, ..restart }).await?,
            What::Rescue | What::Unrescue => refit(restart).await?.unless_fenced(cx, &node).await?,
            What::Suspend => order(Act::Suspend(Suspend {})).await?,
            What::Resume => order(Act::Start(Start {})).await?,
            What::Confirm => order(Act::Move((&node_spec::Move::Confirm).into())).await?,
        };
        match ordered {
            OrderOutcome::Refused(reason) if matches!(what, What::Rebuild | What::Rescue | What::Unrescue) => {
                state.last_error = reason
            }
            OrderOutcome::Done(_) | OrderOutcome::Refused(_) | OrderOutcome::Away(_) => {
                common::note(state, &ordered.tried(cx)?)
            }
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // Reached only when the server is being deleted: the node serves that order after this one.
        Ok(Advance::nothing())
    }
}

struct Back(Context);

#[async_trait]
impl Step<ServerWorkState> for Back {
    fn name(&self) -> &'static str {
        "make it what it was"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        if state.last_error.is_empty() {
            return Ok(Advance::nothing());
        }
        let (server, node) = placed(cx).await?;
        let how = Refit { starts: common::asked(cx)?.runs, ..Refit::default() };
        let ordered = common::refit(&self.0, cx, &node, (&server, ""), how).await?;
        if let Ok(response) = ordered.unless_fenced(cx, &node).await?.answered()? {
            common::note(state, &response);
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Note;

#[async_trait]
impl Step<ServerWorkState> for Note {
    fn name(&self) -> &'static str {
        "note the state"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let (id, asked, now) = (common::subject(cx)?, common::asked(cx)?, cx.cx.world().wall());
        let (what, is_done) = (What::of(&asked)?, state.last_error.is_empty());
        let told = state.guest_state.cast_signed();
        let noted = cx.view.read(|reader| {
            let mut txn = Txn::new();
            let (mut server, revision) =
                reader.get::<Server>(&id)?.ok_or_else(|| StepError::fatal("the server is gone"))?;
            if is_done {
                if let Some(root) = new_root(reader, &server, &asked)?.filter(|_| what == What::Rebuild) {
                    let seen = reader.entry(&root.key()).map(|entry| entry.modified).unwrap_or_default();
                    txn.replace(root.key(), seen, root.encode());
                }
                server = what.next(&server, &asked);
            }
            common::stands(&mut server, told, state.run);
            if told == GuestState::Unspecified as i32 {
                (server.state, server.is_off, server.rescue) = (VmState::Error, false, None);
                server.fault = Some(Fault { code: 500, message: state.last_error.clone(), at: now });
            } else if server.rescue.is_some() {
                common::enter(&mut server, VmState::Rescued);
            } else if what == What::Suspend {
                server.state = VmState::Suspended;
            }
            if let Some((resize, seen)) = Migration::open(reader, id)?.filter(|_| what == What::Confirm) {
                Migration { stage: Stage::Confirmed, ..resize }.write(reader, (seen, now), &mut txn)?;
            }
            (server.task, server.updated) = (server.task.filter(|task| *task == Task::Deleting), now);
            txn.replace(server.key(), revision, server.encode());
            Ok(Advance::Done(txn))
        });
        noted.await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct ChangeConclusion;

#[async_trait]
impl Conclusion<ServerWorkState> for ChangeConclusion {
    async fn failing(&self, cx: &StepCx, state: &mut ServerWorkState, reason: &str) -> Result<Txn, StepError> {
        ActionConclusion.failing(cx, state, reason).await
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerWorkState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let failed = (!state.last_error.is_empty()).then(|| Outcome::Failed(state.last_error.clone()));
        common::finish_action(cx, failed.as_ref().unwrap_or(outcome), times).await
    }
}
