//! Signing a new operation, choosing its coordinator, and starting it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::name::Incarnation;
use coordinator::{NewOperation, Operation, OperationId, StepCx, StepError, name, period, rendezvous};
use node_spec::Failure;
use prost::Message;
use signing::Signer;
use store::{Precondition, Reader, Revision, Txn};
use telemetry::Cx;

use crate::claims;

/// The first version of every workflow. A version is raised when the meaning of a step or of the state changes.
pub const VERSION: u32 = 1;

/// The budget of an operation that never times out.
pub const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

/// The coordinators to which this process assigns operations, and the signer of those operations.
#[derive(Clone)]
pub struct Owners {
    live: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The coordinator in this process.
    own: Option<String>,
    signer: Option<Arc<Signer>>,
}

impl Owners {
    /// `live` returns the live coordinators known to this process, or none if it has no information. Coordinators refuse
    /// its operations unless [`Owners::signed_by`] is called.
    pub fn new(live: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Owners {
        Owners { live: Arc::new(live), own: None, signer: None }
    }

    /// Prefers the coordinator `own` of this process, while it is among the live ones. It needs no other process's view to
    /// learn of the operation, and one key signs the operation and its commands, so a node verifies one signature.
    #[must_use]
    pub fn preferring(self, own: Option<String>) -> Owners {
        Owners { own, ..self }
    }

    /// Signs operations with `signer`.
    #[must_use]
    pub fn signed_by(self, signer: &Arc<Signer>) -> Owners {
        Owners { signer: Some(Arc::clone(signer)), ..self }
    }

    /// The coordinator that runs a step, for code that starts operations from requests and from steps.
    pub fn of_step(cx: &StepCx, reader: &Reader<'_>) -> Result<Owners, StepError> {
        let running = reader.get::<Operation>(&cx.operation)?;
        let (running, _) = running.ok_or_else(|| StepError::fatal("the operation no longer exists"))?;
        Ok(Owners::new(move || vec![running.owner.clone()]).signed_by(&cx.signer))
    }

    /// The same signer, for operations that the coordinator `own` runs itself.
    #[must_use]
    pub fn only(&self, own: &str) -> Owners {
        let own = own.to_owned();
        Owners { live: Arc::new(move || vec![own.clone()]), ..self.clone() }
    }

    /// The live coordinators.
    pub fn live(&self) -> Vec<String> {
        (self.live)()
    }

    /// The function behind [`Owners::live`].
    pub fn source(&self) -> Arc<dyn Fn() -> Vec<String> + Send + Sync> {
        Arc::clone(&self.live)
    }
}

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
    /// The ids of other guests and volumes that its commands may act on.
    pub related: Vec<Bytes>,
}

impl OperationRequest {
    /// An operation of the first version, without a timeout.
    pub fn new(kind: &'static str, subject: impl ToString, input: &impl Message) -> OperationRequest {
        let (subject, input) = (subject.to_string(), input.encode_to_vec().into());
        OperationRequest { kind, version: VERSION, subject, input, budget: FOREVER, related: Vec::new() }
    }

    /// Lets its commands also act on the guest or volume with this id. An empty id adds nothing.
    pub fn covering(mut self, id: impl AsRef<[u8]>) -> OperationRequest {
        self.related.extend(Some(Bytes::copy_from_slice(id.as_ref())).filter(|id| !id.is_empty()));
        self
    }

    /// Signs it, and assigns it to one of `owners`.
    pub fn assign(self, cx: &Cx, reader: &Reader<'_>, owners: &Owners) -> Result<AssignedOperation, NoCoordinator> {
        let id = OperationId::random(cx.world());
        let live = owners.live();
        let own = owners.own.clone().filter(|own| live.contains(own));
        let owner = own.or_else(|| choose_owner(reader, &live, id, self.kind, self.version)).ok_or(NoCoordinator)?;
        let incarnation = name::present(reader, &owner);
        Ok(self.assigned(cx, reader, id, (owner, incarnation), owners.signer.as_deref()))
    }

    /// Assigns it to the coordinator that runs the step, which signs it. The two operations are otherwise independent.
    pub fn follow_up(self, cx: &StepCx, reader: &Reader<'_>) -> Result<AssignedOperation, StepError> {
        let running = reader.get::<Operation>(&cx.operation)?;
        let (running, _) = running.ok_or_else(|| StepError::fatal("the operation no longer exists"))?;
        let id = OperationId::random(cx.cx.world());
        Ok(self.assigned(&cx.cx, reader, id, (running.owner, running.incarnation), Some(&cx.signer)))
    }

    fn assigned(
        self,
        cx: &Cx,
        reader: &Reader<'_>,
        id: OperationId,
        (owner, incarnation): (String, Incarnation),
        signer: Option<&Signer>,
    ) -> AssignedOperation {
        let OperationRequest { kind, version, subject, input, budget, related } = self;
        let generation = reader.revision().generation();
        let mut operation =
            NewOperation { id, kind, version, subject, input, budget, owner, incarnation, generation, signature: None };
        let (period, same_period) = period::current(reader);
        if let Some(signer) = signer {
            let claims = claims::of(&operation, related, world::origin::current().as_deref(), cx.world().wall());
            signer.enter_period(period);
            operation.signature = Some(Arc::new(signing::operation::sign(signer, &claims)));
        }
        AssignedOperation { operation, same_period }
    }
}

/// A signed operation with its id and its coordinator, not yet part of a transaction.
#[must_use]
pub struct AssignedOperation {
    operation: NewOperation,
    /// The signature is valid only if the operation is created in the period of its key.
    same_period: Precondition,
}

impl AssignedOperation {
    /// Its id.
    pub fn id(&self) -> OperationId {
        self.operation.id
    }

    /// Begins it with `txn`, which conflicts if another operation runs on the subject.
    pub fn begin(self, cx: &Cx, txn: &mut Txn) {
        self.operation.begin(cx, txn);
        txn.require(self.same_period);
    }

    /// Begins it with `txn`, or queues it behind the operation that runs on its subject. It replaces one that waits there.
    pub fn enqueue(self, cx: &Cx, reader: &Reader<'_>, txn: &mut Txn) {
        self.operation.enqueue(cx, reader, txn);
        txn.require(self.same_period);
    }

    /// Aborts `running` for `reason` with `txn`, and queues this operation behind it.
    pub fn supersede(self, cx: &Cx, running: &(Operation, Revision), reason: impl Into<Failure>, txn: &mut Txn) {
        self.operation.supersede(cx, running, reason, txn);
        txn.require(self.same_period);
    }
}

/// The coordinator for a new operation of this kind and version, by rendezvous hashing so that every process picks the
/// same one.
///
/// During an upgrade, a coordinator of an earlier release might skip the operation or fail to read its records, so those
/// that advertise support are preferred. If no coordinator is known to be live, picks one that has run before: the
/// operation waits for it or for its successor.
fn choose_owner(reader: &Reader<'_>, live: &[String], id: OperationId, kind: &str, version: u32) -> Option<String> {
    if let [only] = live {
        return Some(only.clone());
    }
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
    fn signature_names_the_origin_and_binds_the_period() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            let signer = signing::simulated::signer(&world, "spiffe://c/api/one".parse().unwrap());
            let owners = Owners::new(|| vec!["one".to_owned()]).signed_by(&signer);
            let cx = Cx::root(&telemetry::Ring::new(&world, "test"), None, world.now() + FOREVER);
            let actor =
                world::origin::Actor { actor_type: world::origin::ActorType::User, id: "ann".into(), ..<_>::default() };
            let (actor, digest) = (actor.into(), [3; 32].into());
            let origin =
                Arc::new(world::origin::Origin { action: "POST /servers".into(), actor, digest, ..<_>::default() });
            let assign = |reader: &Reader<'_>| OperationRequest::new(BOOT, "web", &()).assign(&cx, reader, &owners);
            let assigned = world::origin::scope(origin, view.read(assign)).await.unwrap().unwrap();

            let signed = assigned.operation.signature.clone().unwrap();
            let (claims, _) = signing::operation::verify(&signing::simulated::verifier(), &signed).unwrap();
            assert_eq!((&*claims.actor, claims.is_user, &*claims.action), ("ann", true, "POST /servers"));
            assert_eq!((&*claims.subject, &claims.request_digest[..]), ("web", &[3; 32][..]));

            let (mut txn, mut rotation, period) = (Txn::new(), Txn::new(), period::SigningPeriod::default());
            assigned.begin(&cx, &mut txn);
            rotation.create(period.key(), period.encode());
            view.store().commit(rotation).await.unwrap();
            let refused = view.store().commit(txn).await.unwrap_err();
            assert!(matches!(refused, store::CommitError::Conflict { key, .. } if key == period.key()));
        });
    }

    #[test]
    fn own_coordinator_is_preferred_while_it_is_live() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            let cx = Cx::root(&telemetry::Ring::new(&world, "test"), None, world.now() + FOREVER);
            for (own, expected) in [("two", vec!["two"]), ("starting", vec!["one", "two"])] {
                let owners = Owners::new(|| vec!["one".to_owned(), "two".to_owned()]).preferring(Some(own.to_owned()));
                let choose = |reader: &Reader<'_>| {
                    let assigned =
                        (0..64).map(|_| OperationRequest::new(BOOT, "web", &()).assign(&cx, reader, &owners));
                    assigned.map(|it| it.unwrap().operation.owner).collect::<std::collections::BTreeSet<_>>()
                };
                assert_eq!(Vec::from_iter(view.read(choose).await.unwrap()), expected);
            }
        });
    }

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
