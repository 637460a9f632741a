//! Choosing the coordinator of a new operation, and starting the operation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::name::Incarnation;
use coordinator::{NewOperation, Operation, OperationId, StepCx, StepError, name, rendezvous};
use prost::Message;
use store::{Reader, Revision, Txn};
use telemetry::Cx;

/// The first version of every workflow. A version is raised when the meaning of a step or of the state changes.
pub const VERSION: u32 = 1;

/// The budget of an operation that never times out.
pub const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

/// Returns the live coordinators known to this process, or none if it has no information.
pub type Owners = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The cell has no coordinator to assign an operation to.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no coordinator has run in this cell yet; try again when one is running")]
pub struct NoCoordinator;

/// An operation that has no coordinator yet.
#[must_use]
pub struct OperationRequest {
    /// The workflow.
    pub kind: &'static str,
    /// The workflow's version.
    pub version: u32,
    /// The resource that it changes. A subject has one running operation at a time.
    pub subject: String,
    /// The workflow's input.
    pub input: Bytes,
    /// Its timeout.
    pub budget: Duration,
}

impl OperationRequest {
    /// An operation of the first version, without a timeout.
    pub fn new(kind: &'static str, subject: impl ToString, input: &impl Message) -> OperationRequest {
        let (subject, input) = (subject.to_string(), input.encode_to_vec().into());
        OperationRequest { kind, version: VERSION, subject, input, budget: FOREVER }
    }

    /// Assigns it to one of `owners`.
    pub fn assign(self, cx: &Cx, reader: &Reader<'_>, owners: &Owners) -> Result<AssignedOperation, NoCoordinator> {
        let id = OperationId::random(cx.world());
        let owner = choose_owner(reader, &owners(), id, self.kind, self.version).ok_or(NoCoordinator)?;
        let incarnation = name::present(reader, &owner);
        Ok(self.assigned(reader, id, owner, incarnation))
    }

    /// Assigns it to the coordinator that runs the step. The two operations are otherwise independent.
    pub fn follow_up(self, cx: &StepCx, reader: &Reader<'_>) -> Result<AssignedOperation, StepError> {
        let running = reader.get::<Operation>(&cx.operation)?;
        let (running, _) = running.ok_or_else(|| StepError::fatal("the operation no longer exists"))?;
        Ok(self.assigned(reader, OperationId::random(cx.cx.world()), running.owner, running.incarnation))
    }

    fn assigned(
        self,
        reader: &Reader<'_>,
        id: OperationId,
        owner: String,
        incarnation: Incarnation,
    ) -> AssignedOperation {
        let OperationRequest { kind, version, subject, input, budget } = self;
        let generation = reader.revision().generation();
        AssignedOperation(NewOperation { id, kind, version, subject, input, budget, owner, incarnation, generation })
    }
}

/// An operation with its id and its coordinator, not yet part of a transaction.
#[must_use]
pub struct AssignedOperation(NewOperation);

impl AssignedOperation {
    /// Its id.
    pub fn id(&self) -> OperationId {
        self.0.id
    }

    /// Begins it with `txn`, which conflicts if another operation runs on the subject.
    pub fn begin(self, cx: &Cx, txn: &mut Txn) {
        self.0.begin(cx, txn);
    }

    /// Aborts `running` for `reason` with `txn`, and queues this operation behind it.
    pub fn supersede(self, cx: &Cx, running: &(Operation, Revision), reason: &str, txn: &mut Txn) {
        self.0.supersede(cx, running, reason, txn);
    }
}

/// The coordinator for a new operation of this kind and version, by rendezvous hashing so that every process picks the
/// same one.
///
/// During an upgrade, a coordinator of an earlier release might skip the operation or fail to read its records, so those
/// that advertise support are preferred. If no coordinator is known to be live, picks one that has run before: the
/// operation waits for it or for its successor.
fn choose_owner(reader: &Reader<'_>, live: &[String], id: OperationId, kind: &str, version: u32) -> Option<String> {
    let capable = live.iter().filter(|owner| name::runs(reader, owner, kind, version)).cloned();
    rendezvous::choice(id, capable)
        .or_else(|| rendezvous::choice(id, live.iter().cloned()))
        .or_else(|| rendezvous::choice(id, name::all(reader)))
}

#[cfg(test)]
mod tests {
    use coordinator::name::Owner;
    use store::{Record, View};

    use super::*;

    const BOOT: &str = "server.boot";
    const BOOT_WITH_HINTS: u32 = 3;

    #[test]
    fn operation_is_assigned_to_capable_coordinator() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            let mut txn = Txn::new();
            for (name, runs) in
                [("old", vec![]), ("new", vec![format!("{BOOT}/{VERSION}"), format!("{BOOT}/{BOOT_WITH_HINTS}")])]
            {
                let owner = Owner { name: name.into(), incarnation: world.random(), runs };
                txn.create(owner.key(), owner.encode());
            }
            view.store().commit(txn).await.unwrap();
            let chosen = async |live_names: &[&str], version: u32| {
                let live_names: Vec<String> = live_names.iter().map(|&name| name.to_owned()).collect();
                let choose = |reader: &Reader<'_>| {
                    let operations = (0..64).map(|_| OperationId::random(&world));
                    let owners = operations
                        .map(|operation| choose_owner(reader, &live_names, operation, BOOT, version).unwrap());
                    owners.collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
                };
                view.read(choose).await.unwrap()
            };
            assert_eq!(chosen(&["new", "old"], BOOT_WITH_HINTS).await, ["new"]);
            assert_eq!(chosen(&["old"], BOOT_WITH_HINTS).await, ["old"], "the operation waits there for the upgrade");
            assert_eq!(chosen(&["new", "old"], BOOT_WITH_HINTS + 1).await, ["new", "old"]);
        });
    }
}
