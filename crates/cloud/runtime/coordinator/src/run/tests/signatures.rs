//! Operations that are written directly into the store, and operations that outlive their keys.

use bytes::Bytes;
use signing::operation::OperationClaims;
use signing::{Signatures, Signer, simulated};
use store_format::Mark;
use world::World;

use super::*;
use crate::period;

/// Longer than the wait for an unknown CA.
const SETTLE: Duration = Duration::from_secs(60);

fn mark_refused(_: &store::Reader<'_>, subject: &str, _: world::Wall, txn: &mut Txn) {
    txn.put(Key::from(format!("refused/{subject}")), Bytes::new());
}

struct Cell {
    world: World,
    view: Arc<View>,
    ring: Arc<Ring>,
    ran: Arc<Mutex<Vec<&'static str>>>,
    signatures: Signatures,
}

impl Cell {
    async fn of_previous_format() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        let (ring, signatures) = (Ring::new(&world, "test"), options(&world, NAME).signatures);
        Cell { world, view, ring, ran: Arc::default(), signatures }
    }

    async fn new() -> Cell {
        let cell = Cell::of_previous_format().await;
        cell.write_mark().await;
        cell
    }

    async fn write_mark(&self) {
        let mark = Mark::of_new_cell(store::Generation::FIRST, self.world.wall());
        let mut txn = Txn::new();
        txn.create(Key::from(format!("test/{}", self.view.revision())), Bytes::new()).put(Mark::KEY, mark.encode());
        self.commit(txn).await;
    }

    async fn commit(&self, txn: Txn) {
        self.view.store().commit(txn).await.unwrap();
        self.world.sleep(SETTLE).await;
    }

    async fn start(&self) -> Arc<Coordinator> {
        let step = RecordingStep { by: NAME, ran: Arc::clone(&self.ran) };
        let workflows =
            vec![Workflow::builder("test", 1).step(step).build(NoConclusion).with_refusal_handler(mark_refused)];
        let options = Options { signatures: self.signatures.clone(), ..options(&self.world, NAME) };
        let peers: Arc<dyn Peers> = Arc::new(NoPeers);
        let coordinator = Coordinator::start(
            &self.view.try_complete().unwrap(),
            &self.ring,
            &peers,
            &Directory::new(),
            workflows,
            options,
        );
        self.world.sleep(SETTLE).await;
        coordinator
    }

    /// A signer with a key of the current period.
    fn signer(&self, role: &str) -> Arc<Signer> {
        let signer = simulated::signer(&self.world, format!("spiffe://c/{role}/one").parse().unwrap());
        signer.enter_period(self.view.try_complete().unwrap().peek(period::current).0);
        signer
    }

    /// A user's operation.
    fn operation(&self, signer: Option<&Signer>) -> NewOperation {
        let (id, input) = (OperationId::random(&self.world), Bytes::from_static(b"input"));
        let claims = OperationClaims {
            id: Bytes::copy_from_slice(id.as_uuid().as_bytes()),
            kind: "test".into(),
            version: 1,
            subject: id.to_string(),
            input_digest: Bytes::copy_from_slice(&signing::sha256(&input)),
            is_user: true,
            ..OperationClaims::default()
        };
        NewOperation {
            id,
            kind: "test",
            version: 1,
            subject: id.to_string(),
            input,
            budget: BOUND,
            owner: NAME.to_owned(),
            incarnation: self.view.try_complete().unwrap().peek(|reader| name::present(reader, NAME)),
            generation: store::Generation::FIRST,
            signature: signer.map(|signer| Arc::new(signing::operation::sign(signer, &claims))),
        }
    }

    fn txn(&self, operation: NewOperation) -> Txn {
        let mut txn = Txn::new();
        operation.begin(&Cx::root(&self.ring, None, self.world.now() + BOUND), &mut txn);
        txn
    }

    async fn write(&self, operation: NewOperation) {
        self.commit(self.txn(operation)).await;
    }

    /// Asserts that `runs` operations ran, that none is left, and that the latest refusal contains `refusal`.
    #[track_caller]
    fn expect(&self, runs: usize, refusal: Option<&str>) {
        let left =
            self.view.try_complete().unwrap().peek(|reader| reader.range(KeyRange::prefix(PREFIX.as_bytes())).count());
        assert_eq!((self.ran.lock().len(), left), (runs, 0));
        let problem = self.signatures.refusals.problem();
        let is_expected = match (&problem, refusal) {
            (Some(problem), Some(refusal)) => problem.contains(refusal),
            (problem, refusal) => problem.is_none() && refusal.is_none(),
        };
        assert!(is_expected, "{problem:?}");
    }
}

#[test]
fn unsigned_forged_and_altered_operations_are_removed() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start().await;
        let api = cell.signer("api");
        cell.write(cell.operation(Some(&api))).await;
        cell.expect(1, None);

        cell.write(cell.operation(None)).await;
        cell.expect(1, Some("it is not signed"));
        cell.write(cell.operation(Some(&cell.signer("coordinator")))).await;
        cell.expect(1, Some("coordinator/one may not sign it"));

        let mut forged = cell.operation(Some(&api));
        Arc::make_mut(forged.signature.as_mut().unwrap()).signature.as_mut().unwrap().value = vec![0; 32].into();
        cell.write(forged).await;
        cell.expect(1, Some("does not match"));

        let genuine = || cell.operation(Some(&api));
        for altered in [
            NewOperation { input: Bytes::new(), ..genuine() },
            NewOperation { subject: "another".into(), ..genuine() },
            NewOperation { kind: "unknown", ..genuine() },
            NewOperation { version: 2, ..genuine() },
            NewOperation { id: OperationId::random(&cell.world), ..genuine() },
        ] {
            let expected = format!("{} of {}) was refused: it differs", altered.kind, altered.subject);
            cell.write(altered).await;
            cell.expect(1, Some(&expected));
        }
    });
}

#[test]
fn replay_is_refused_also_after_a_restart() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start().await;
        let txn = cell.txn(cell.operation(Some(&cell.signer("api"))));
        cell.commit(txn.clone()).await;
        cell.commit(txn.clone()).await;
        cell.expect(1, Some("it is a replay"));
        cell.start().await;
        cell.commit(txn).await;
        cell.expect(1, Some("with a key that was rotated"));
    });
}

#[test]
fn rotation_refuses_the_old_key_for_new_operations_only() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let rotate = async || {
            period::rotate(&cell.world, &cell.view).await.unwrap();
            cell.world.sleep(SETTLE).await;
        };
        rotate().await;
        let stolen = cell.signer("api");
        cell.write(cell.operation(Some(&stolen))).await;
        rotate().await;
        cell.write(cell.operation(Some(&stolen))).await;
        cell.write(cell.operation(Some(&cell.signer("api")))).await;
        rotate().await;
        cell.start().await;
        cell.expect(2, Some("with a key that was rotated"));
    });
}

#[test]
fn retired_authority_and_removed_member_sign_nothing_new() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let coordinator = cell.start().await;
        let mut txn = Txn::new();
        let key = pki::KeyHash(signing::sha256(b"spiffe://c/control/one"));
        txn.create(members::RemovedMember::key_of(&key), Bytes::new());
        cell.commit(txn).await;
        cell.write(cell.operation(Some(&cell.signer("api")))).await;
        cell.write(cell.operation(Some(&cell.signer("control")))).await;
        cell.expect(1, Some("signed by control/one with a key"));

        coordinator.retire_authorities([simulated::AUTHORITY].into());
        cell.world.sleep(SETTLE).await;
        cell.write(cell.operation(Some(&cell.signer("api")))).await;
        cell.expect(1, Some("signed by api/one with a key"));
    });
}

#[test]
fn operation_from_before_the_upgrade_completes_unsigned() {
    world_sim::run(async {
        let cell = Cell::of_previous_format().await;
        cell.write(cell.operation(None)).await;
        cell.write_mark().await;
        cell.start().await;
        cell.expect(1, None);
    });
}

#[test]
fn altered_subject_is_freed_and_a_long_journal_removed() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let operation = cell.operation(Some(&cell.signer("api")));
        let id = operation.id;
        cell.write(operation).await;
        let (stored, revision) =
            cell.view.try_complete().unwrap().peek(|reader| reader.get::<Operation>(&id)).unwrap().unwrap();
        let mut txn = Txn::new();
        txn.replace(stored.key(), revision, Operation { subject: "another".into(), ..stored }.encode());
        cell.commit(txn).await;
        for number in 0..200 {
            let mut txn = Txn::new();
            txn.create(JournalEntry::key_at(id, number), Bytes::new());
            cell.view.store().commit(txn).await.unwrap();
        }
        cell.start().await;
        cell.expect(0, Some("it differs from its signature"));
        let is_marked = |subject: &str| {
            let key = Key::from(format!("refused/{subject}"));
            cell.view.try_complete().unwrap().peek(|reader| reader.entry(&key).is_some())
        };
        assert!(is_marked(&id.to_string()) && !is_marked("another"));
    });
}
