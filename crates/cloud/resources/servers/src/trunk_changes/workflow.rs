//! The operations that change a trunk's subports in batches.
//!
//! - `trunk.add_subports` fails if another request deletes or takes a port before its batch. The undo removes the earlier
//!   batches, and a trunk that the request has created.
//! - `trunk.remove_subports` cannot fail, because no other request can take a subport.

use async_trait::async_trait;
use bytes::Bytes;
use coordinator::{
    Advance, Conclusion, Effect, NoConclusion, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime, UndoableStep,
    Workflow,
};
use dispatch::VERSION;
use networks::trunk::batch::{self, ChangedSubport};
use networks::trunk::{self, NewSubport};
use networks::{NetError, Picks, Plan, PortId, Requester, Trunk};
use prost::Message;
use proto::network::state::v1 as stored;
use store::{Revision, Txn};

use crate::trunks::require_support;
use store::fields::{bytes, uuid};

pub(super) const ADD_SUBPORTS: &str = "trunk.add_subports";
pub(super) const REMOVE_SUBPORTS: &str = "trunk.remove_subports";

const _: () = assert!(batch::OPERATIONS_MAX <= STEP_OPS_MAX);

pub(crate) fn workflows() -> [Workflow; 2] {
    [
        Workflow::builder(ADD_SUBPORTS, VERSION).undoable(AddSubports).build(AdditionConclusion),
        Workflow::builder(REMOVE_SUBPORTS, VERSION).no_return().step(RemoveSubports).build(NoConclusion),
    ]
}

/// The input of both operations.
pub(super) struct Input {
    pub(super) subports: Vec<ChangedSubport>,
    /// Whether the request also creates or deletes the trunk.
    pub(super) includes_trunk: bool,
}

impl Input {
    pub(super) fn to_stored(&self) -> stored::TrunkOperation {
        let subports = self.subports.iter().map(|changed| stored::ChangedSubport {
            port: bytes(changed.subport.port.as_uuid()),
            vlan: changed.subport.vlan.into(),
            device_owner: changed.device_owner.clone(),
        });
        stored::TrunkOperation { subports: subports.collect(), includes_trunk: self.includes_trunk }
    }

    pub(super) fn decode(encoded: &Bytes) -> Result<Input, String> {
        let stored = stored::TrunkOperation::decode(encoded.clone()).map_err(|error| error.to_string())?;
        let mut subports = Vec::new();
        for changed in stored.subports {
            let port = PortId::from_uuid(uuid(&changed.port)?);
            let vlan = u16::try_from(changed.vlan).map_err(|_| "a VLAN id is out of range")?;
            subports.push(ChangedSubport { subport: NewSubport { port, vlan }, device_owner: changed.device_owner });
        }
        Ok(Input { subports, includes_trunk: stored.includes_trunk })
    }
}

/// Whether the subports and the trunk that a step removes enter the recycle bin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removals {
    Retained,
    Final,
}

/// Plans one transaction on the operation's trunk. `decide` returns whether it is the step's last.
async fn advance(
    cx: &StepCx,
    removals: Removals,
    decide: impl Fn(&mut Plan<'_>, &Trunk, Revision, &Input) -> Result<bool, NetError> + Sync,
) -> Result<Advance, StepError> {
    let input = Input::decode(&cx.input).map_err(StepError::fatal)?;
    let planned = cx.view.read(|reader| -> Result<Advance, NetError> {
        let Some((trunk, revision)) = reader.get_by_text::<Trunk>(&cx.subject)? else { return Ok(Advance::nothing()) };
        // The request was authorized for each port, and a port never changes its project.
        let requester = Requester { project: trunk.standard.project.clone(), admin: true };
        let mut plan = Plan::new(reader, cx.cx.world(), &Picks::default(), &requester);
        let is_last = decide(&mut plan, &trunk, revision, &input)?;
        let (mut txn, _) = plan.finish();
        if removals == Removals::Retained
            && let Some(retention) = recycle_bin::retention(reader, &requester.project)
        {
            networks::deleted::retain_for(cx.cx.world(), reader, &mut txn, retention);
            recycle_bin::shed_entries(&mut txn, STEP_OPS_MAX);
        }
        Ok(if is_last { Advance::Done(txn) } else { Advance::Again(txn) })
    });
    planned.await?.map_err(StepError::fatal)
}

struct AddSubports;

#[async_trait]
impl UndoableStep<()> for AddSubports {
    const NAME: &'static str = "add subports";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        advance(cx, Removals::Final, |plan, trunk, _, input| {
            let added = batch::add(plan, trunk, &input.subports)?;
            // The parent may have another host than at the validation.
            require_support(plan.reader(), trunk.parent, &added)?;
            Ok(added.is_empty())
        })
        .await
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        advance(cx, Removals::Final, |plan, trunk, _, input| batch::remove(plan, trunk, &input.subports)).await
    }
}

/// Deletes the trunk of a failed creation. The undo cannot, since it is skipped after an abort before the first batch.
struct AdditionConclusion;

#[async_trait]
impl Conclusion<()> for AdditionConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        if *outcome == Outcome::Succeeded {
            return Ok(Txn::new());
        }
        let (Advance::Done(txn) | Advance::Again(txn)) = advance(cx, Removals::Final, remove_included_trunk).await?;
        Ok(txn)
    }
}

fn remove_included_trunk(
    plan: &mut Plan<'_>,
    trunk: &Trunk,
    revision: Revision,
    input: &Input,
) -> Result<bool, NetError> {
    if input.includes_trunk {
        trunk::remove(plan, trunk, revision)?;
    }
    Ok(true)
}

struct RemoveSubports;

#[async_trait]
impl Step<()> for RemoveSubports {
    const NAME: &'static str = "remove subports";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        advance(cx, Removals::Retained, |plan, trunk, revision, input| {
            if batch::remove(plan, trunk, &input.subports)? {
                remove_included_trunk(plan, trunk, revision, input)
            } else {
                Ok(false)
            }
        })
        .await
    }
}
