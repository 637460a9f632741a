//! Requests that create or delete a trunk, or change its subports: all that they name, or none.
//!
//! A request that fits one transaction is one commit. A larger one is validated as a whole and becomes an operation on
//! the trunk, which the request awaits. Meanwhile other requests for the trunk wait, and [`list_subports`] returns its
//! previous subports. Each request writes the trunk's record, so that it conflicts with the start of an operation.

mod workflow;

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::record::{BUSY, running};
use dispatch::OperationRequest;
use networks::trunk::batch::ChangedSubport;
use networks::trunk::{self, NewSubport, NewTrunk};
use networks::{NetError, Networks, Plan, Port, PortId, Requester, Trunk, TrunkId, plan};
use store::{Reader, Txn};
use telemetry::Cx;

pub(crate) use self::workflow::workflows;
use self::workflow::{ADD_SUBPORTS, Input, REMOVE_SUBPORTS};
use crate::accept::Servers;
use crate::trunks::{is_building, require_support};

/// How long a request waits for an operation. It covers the takeover from a dead coordinator.
const WAIT_MAX: Duration = Duration::from_secs(25);

/// A change of a trunk's subports.
#[derive(Clone, Debug)]
pub enum TrunkChange {
    /// Creates a trunk with its first subports.
    Create(NewTrunk),
    /// Adds subports.
    Add(TrunkId, Vec<NewSubport>),
    /// Removes subports.
    Remove(TrunkId, Vec<PortId>),
    /// Deletes a trunk, which frees its subports.
    Delete(TrunkId),
}

/// A tenant's request for a [`TrunkChange`].
pub struct TrunkRequest<'a> {
    /// The caller.
    pub requester: &'a Requester,
    /// The change.
    pub change: TrunkChange,
    /// The revision number that an existing trunk must have.
    pub expected_revision: Option<u64>,
    /// Called before the request waits for an operation.
    pub before_waiting: &'a (dyn Fn() + Sync),
}

/// The result of one commit of a request.
enum Acceptance {
    /// The change is complete.
    Applied(Trunk),
    /// An operation performs the change.
    Started(Trunk),
    /// The request must be planned again once the trunk has no operation.
    Deferred(TrunkId),
}

impl TrunkChange {
    fn existing_trunk(&self) -> Option<TrunkId> {
        match self {
            TrunkChange::Create(_) => None,
            TrunkChange::Add(id, _) | TrunkChange::Remove(id, _) | TrunkChange::Delete(id) => Some(*id),
        }
    }

    fn added(&self) -> &[NewSubport] {
        match self {
            TrunkChange::Create(new) => &new.subports,
            TrunkChange::Add(_, added) => added,
            TrunkChange::Remove(..) | TrunkChange::Delete(_) => &[],
        }
    }

    /// Plans all of it in one transaction, whatever its size.
    fn apply(&self, plan: &mut Plan<'_>) -> Result<Trunk, NetError> {
        let trunk = match self {
            TrunkChange::Create(new) => trunk::create(plan, new.clone(), is_building)?,
            TrunkChange::Add(id, added) => trunk::add_subports(plan, *id, added)?,
            TrunkChange::Remove(id, ports) => trunk::remove_subports(plan, *id, ports)?,
            TrunkChange::Delete(id) => {
                trunk::delete(plan, *id)?;
                plan::owned::<Trunk>(plan.reader(), plan.requester(), id)?.0
            }
        };
        if !self.added().is_empty() {
            require_support(plan.reader(), trunk.parent, self.added())?;
        }
        Ok(trunk)
    }

    /// The ports that it adds to `trunk`, or removes from it.
    fn find_ports(&self, reader: &Reader<'_>, trunk: &Trunk) -> Result<Vec<ChangedSubport>, NetError> {
        let leaving = |subport: NewSubport| ChangedSubport { subport, device_owner: String::new() };
        let joining = |subport: &NewSubport| -> Result<ChangedSubport, NetError> {
            let device_owner = reader.shared::<Port>(&subport.port)?.map(|(port, _)| port.device_owner());
            Ok(ChangedSubport { subport: *subport, device_owner: device_owner.unwrap_or_default() })
        };
        let current = list_subports(reader, trunk.id, trunk.parent)?.into_iter();
        match self {
            TrunkChange::Create(_) | TrunkChange::Add(..) => self.added().iter().map(joining).collect(),
            TrunkChange::Remove(_, ports) => Ok(current.filter(|it| ports.contains(&it.port)).map(leaving).collect()),
            TrunkChange::Delete(_) => Ok(current.map(leaving).collect()),
        }
    }
}

impl Servers {
    /// Performs `request`, and returns the trunk. After [`NetError::Busy`] the change may still be applied.
    pub async fn change_trunk(&self, cx: &Cx, cloud: &Networks, request: &TrunkRequest<'_>) -> Result<Trunk, NetError> {
        loop {
            match cloud.decide(request.requester, |plan| self.accept_trunk_change(cx, plan, request)).await? {
                Acceptance::Applied(trunk) => return Ok(trunk),
                Acceptance::Started(trunk) => {
                    (request.before_waiting)();
                    await_idle(cx, cloud, trunk.id).await?;
                    check_outcome(cloud, request, &trunk).await?;
                    return Ok(trunk);
                }
                Acceptance::Deferred(id) => {
                    (request.before_waiting)();
                    await_idle(cx, cloud, id).await?;
                }
            }
        }
    }

    fn accept_trunk_change(
        &self,
        cx: &Cx,
        plan: &mut Plan<'_>,
        request: &TrunkRequest<'_>,
    ) -> Result<Acceptance, NetError> {
        let reader = plan.reader();
        let change = &request.change;
        if let Some(id) = change.existing_trunk() {
            // Only the trunk's owner may learn that it has an operation.
            plan::owned::<Trunk>(reader, request.requester, &id)?;
            if running(reader, &id.to_string()).is_some() {
                return Ok(Acceptance::Deferred(id));
            }
            plan::expect::<Trunk>(plan, &id, request.expected_revision)?;
        }
        if plan.fits(|plan| change.apply(plan))? {
            return change.apply(plan).map(Acceptance::Applied);
        }
        let trunk = match change {
            TrunkChange::Create(new) => {
                trunk::create(plan, NewTrunk { subports: Vec::new(), ..new.clone() }, is_building)?
            }
            TrunkChange::Add(id, _) | TrunkChange::Remove(id, _) | TrunkChange::Delete(id) => {
                trunk::update(plan, *id, trunk::Change::default())?
            }
        };
        let kind = if change.added().is_empty() { REMOVE_SUBPORTS } else { ADD_SUBPORTS };
        let includes_trunk = matches!(change, TrunkChange::Create(_) | TrunkChange::Delete(_));
        let input = Input { subports: change.find_ports(reader, &trunk)?, includes_trunk };
        let assigned = OperationRequest::new(kind, trunk.id, &input.to_stored()).assign(cx, reader, &self.owners);
        let mut txn = Txn::new();
        assigned.map_err(|error| NetError::Busy(error.to_string()))?.begin(cx, &mut txn);
        plan.merge(txn);
        Ok(Acceptance::Started(trunk))
    }
}

/// Waits until no operation runs on a trunk.
pub async fn await_idle(cx: &Cx, cloud: &Networks, id: TrunkId) -> Result<(), NetError> {
    let subject = id.to_string();
    let idle = async {
        loop {
            let busy_at = cloud.read(|reader| Ok(running(reader, &subject).map(|_| reader.revision()))).await?;
            let Some(revision) = busy_at else { return Ok::<(), NetError>(()) };
            cloud.view().changed(&[BUSY], revision).await;
        }
    };
    cx.world().timeout(WAIT_MAX, idle).await.unwrap_or_else(|_| {
        Err(NetError::Busy(format!("The subports of the trunk {id} are still being changed. Check them later.")))
    })
}

/// Fails if the request's operation, which has ended, was undone. Only an addition can be.
async fn check_outcome(cloud: &Networks, request: &TrunkRequest<'_>, trunk: &Trunk) -> Result<(), NetError> {
    let added = request.change.added();
    let current = cloud.read(|reader| list_subports(reader, trunk.id, trunk.parent)).await?;
    let present = added.iter().filter(|subport| current.contains(subport)).count();
    if present == added.len() {
        return Ok(());
    }
    if present == 0 {
        // The cause normally persists, so the validation reports it as for a small request.
        cloud.dry_run(request.requester, |plan| request.change.apply(plan)).await?;
    }
    let id = trunk.id;
    Err(NetError::Busy(format!("Another request has changed the ports of the trunk {id}. Check them, and try again.")))
}

/// The subports of a trunk by VLAN id, without the effect of an unfinished operation.
pub fn list_subports(reader: &Reader<'_>, id: TrunkId, parent: PortId) -> Result<Vec<NewSubport>, NetError> {
    let stored = trunk::subports_of(reader, parent)?;
    let mut by_vlan: BTreeMap<u16, PortId> =
        stored.iter().filter_map(|(port, _)| Some((port.subport()?.vlan, port.id))).collect();
    if let Some((operation, _)) = running(reader, &id.to_string()) {
        for ChangedSubport { subport, .. } in Input::decode(&operation.input).map_err(NetError::Refused)?.subports {
            if operation.kind == ADD_SUBPORTS {
                by_vlan.remove(&subport.vlan);
            } else {
                by_vlan.insert(subport.vlan, subport.port);
            }
        }
    }
    Ok(by_vlan.into_iter().map(|(vlan, port)| NewSubport { port, vlan }).collect())
}
