//! The real scheme, with real certificates.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pki::{Authority, Identity, Role};
use prost::Message;
use proto::signing::v1::CertifiedKey;
use proto_node::agent::v1::{SetPasswordRequest, TakeGuestRequest};
use rpc::tls::Credentials;
use telemetry::metrics::Metrics;

use crate::batch::COMMANDS_MAX;
use crate::command::{self, Basis, SignedCommand};
use crate::ed25519::Authorities;
use crate::operation::{self, OperationClaims, SignedOperation};
use crate::scheme::{KeyCheck, SignerInfo};
use crate::{Domain, Refusal, Refusals, Signature, Signer, Verifier, VerifyError, simulated};

const CELL: &str = "c.mainstay";

fn identity(role: Role) -> Identity {
    Identity { cell: CELL.into(), role, name: "one".into() }
}

fn new_authority() -> Authority {
    Authority::create(&world_sim::world(), CELL).unwrap()
}

fn credentials(authority: &Authority, role: Role) -> Credentials {
    let issued = authority.issue(&world_sim::world(), &identity(role)).unwrap();
    Credentials::new(&issued, &authority.certificate_pem).unwrap()
}

fn signer(authority: &Authority, role: Role) -> Arc<Signer> {
    Signer::new(&world_sim::world(), &credentials(authority, role)).unwrap()
}

fn verifier(authorities: &[&Authority]) -> Arc<Verifier> {
    let pem: String = authorities.iter().map(|authority| authority.certificate_pem.as_str()).collect();
    Verifier::new(move || pem.clone())
}

/// Counts the signatures that reach Ed25519.
struct CountingCheck(Authorities, Arc<AtomicUsize>);

impl KeyCheck for CountingCheck {
    fn owner(&self, key: &CertifiedKey, earlier: Option<&SignerInfo>) -> Result<SignerInfo, VerifyError> {
        self.0.owner(key, earlier)
    }

    fn matches(&self, public_key: &[u8; 32], payload: &[u8], value: &[u8]) -> bool {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.matches(public_key, payload, value)
    }
}

/// A verifier, and a function that returns its number of verifications since the last call.
fn counting_verifier(authority: &Authority, own: Option<&Signer>) -> (Arc<Verifier>, impl Fn() -> usize + use<>) {
    let (pem, count) = (authority.certificate_pem.clone(), Arc::new(AtomicUsize::new(0)));
    let check = CountingCheck(Authorities::new(move || pem.clone()), Arc::clone(&count));
    let verifier = Verifier::with_check(Box::new(check), own.map(|signer| Arc::clone(signer.operations())));
    (verifier, move || count.swap(0, Ordering::Relaxed))
}

fn user_operation(signer: &Signer, subject: &str) -> SignedOperation {
    operation::sign(signer, &OperationClaims { subject: subject.into(), is_user: true, ..<_>::default() })
}

/// Signs an empty request for each of `nodes`, as tasks do that are ready at the same time.
fn sign_together(signer: &Signer, nodes: &[String]) -> Vec<SignedCommand> {
    let request = TakeGuestRequest::default();
    let mut tasks: Vec<Pin<Box<_>>> = nodes
        .iter()
        .map(|node| Box::pin(command::sign_batched(signer, node, 1, &request, Basis::Reason("test"))))
        .collect();
    let mut context = Context::from_waker(Waker::noop());
    assert!(tasks.iter_mut().all(|task| task.as_mut().poll(&mut context).is_pending()));
    let mut signed = Vec::new();
    for task in &mut tasks {
        let Poll::Ready(command) = task.as_mut().poll(&mut context) else { panic!("a batch waits for one turn only") };
        signed.push(command);
    }
    signed
}

#[test]
fn batch_shares_a_signature_but_binds_each_command() {
    world_sim::run(async {
        let authority = new_authority();
        let (signer, request) = (signer(&authority, Role::Coordinator), TakeGuestRequest::default());
        let (verifier, verifications) = counting_verifier(&authority, None);
        let nodes: Vec<String> = (0..=COMMANDS_MAX).map(|number| format!("n{number}")).collect();
        let signed = sign_together(&signer, &nodes);
        let values: BTreeSet<_> = signed.iter().map(|it| it.signature.clone().unwrap().value).collect();
        assert_eq!(values.len(), 2);
        for (node, signed) in nodes.iter().zip(&signed) {
            assert_eq!(command::verify(&verifier, node, &request, signed).unwrap().claims.node, *node);
        }
        assert_eq!(verifications(), 2);

        let outsider = command::sign(&signer, "n0", 1, &request, Basis::Reason("outside of the batch"));
        for claims in [signed[1].claims.clone(), outsider.claims] {
            let swapped = SignedCommand { claims, ..signed[0].clone() };
            let refusal = command::verify(&verifier, "n0", &request, &swapped).unwrap_err();
            assert_eq!(refusal, Refusal::Forged(VerifyError::Mismatch));
        }
        let as_operation = verifier.verify(Domain::Operation, &signed[0].claims, signed[0].signature.as_ref().unwrap());
        assert!(matches!(as_operation, Err(VerifyError::Malformed(_))));
    });
}

#[test]
fn one_key_for_operation_and_command_is_verified_once() {
    world_sim::run(async {
        let authority = new_authority();
        let (control, api) = (signer(&authority, Role::Control), signer(&authority, Role::Api));
        let (verifier, verifications) = counting_verifier(&authority, None);
        let request = TakeGuestRequest::default();
        let signed = |by: &Signer, of: &SignedOperation| command::sign(by, "n1", 1, &request, Basis::Operation(of));
        let verify = |signed: &SignedCommand| command::verify(&verifier, "n1", &request, signed);

        let own = user_operation(&control, "web");
        assert_eq!(verify(&signed(&control, &own)).unwrap().operation.unwrap().subject, "web");
        assert_eq!(verifications(), 1);
        verify(&signed(&control, &user_operation(&api, "web"))).unwrap();
        assert_eq!(verifications(), 2);

        let mismatch = Refusal::Forged(VerifyError::Mismatch);
        let altered = SignedOperation { claims: user_operation(&control, "db").claims, ..own.clone() };
        assert_eq!(verify(&signed(&control, &altered)).unwrap_err(), mismatch);
        let mut damaged = signed(&control, &own);
        damaged.operation.as_mut().unwrap().signature.as_mut().unwrap().value = vec![0; 64].into();
        assert_eq!(verify(&damaged).unwrap_err(), mismatch);
        let coordinator = signer(&authority, Role::Coordinator);
        let refusal = verify(&signed(&coordinator, &user_operation(&coordinator, "web"))).unwrap_err();
        assert_eq!(refusal, Refusal::WrongSigner(identity(Role::Coordinator)));

        control.enter_period(2);
        let _earlier = verifications();
        verify(&signed(&control, &own)).expect("an operation outlives its key");
        assert_eq!(verifications(), 2);
    });
}

#[test]
fn verifiers_share_nothing_but_know_their_own_signer() {
    world_sim::run(async {
        let authority = new_authority();
        let signer = signer(&authority, Role::Control);
        let signed = user_operation(&signer, "web");
        let counts = [None, None, Some(&*signer)].map(|own| {
            let (verifier, verifications) = counting_verifier(&authority, own);
            (0..2).for_each(|_| drop(operation::verify(&verifier, &signed).unwrap()));
            verifications()
        });
        assert_eq!(counts, [1, 1, 0]);
    });
}

#[test]
fn next_key_of_a_certificate_needs_its_authority() {
    world_sim::run(async {
        let authority = new_authority();
        let signer = signer(&authority, Role::Control);
        let pem = Arc::new(parking_lot::Mutex::new(authority.certificate_pem.clone()));
        let listed = Arc::clone(&pem);
        let verifier = Verifier::new(move || listed.lock().clone());
        let verify_in = |period| {
            signer.enter_period(period);
            verifier.verify(Domain::Command, b"text", &signer.sign(Domain::Command, b"text")).map(|it| it.period)
        };
        (1..10).for_each(|period| assert_eq!(verify_in(period), Ok(period)));
        *pem.lock() = new_authority().certificate_pem.clone();
        assert_eq!(verify_in(10), Err(VerifyError::UnknownAuthority));
    });
}

#[test]
fn signature_is_bound_to_content_domain_and_cell() {
    world_sim::run(async {
        let authority = new_authority();
        let (signer, verifier) = (signer(&authority, Role::Control), verifier(&[&authority]));
        let signature = signer.sign(Domain::Operation, b"text");
        assert!(signature.encoded_len() < 1024, "{} bytes", signature.encoded_len());
        let verified = verifier.verify(Domain::Operation, b"text", &signature).unwrap();
        assert_eq!(verified.identity, identity(Role::Control));
        assert_eq!(verified.authority, pki::fingerprint(&authority.certificate_pem).unwrap());
        assert_eq!(verifier.verify(Domain::Operation, b"next", &signature), Err(VerifyError::Mismatch));
        assert_eq!(verifier.verify(Domain::Command, b"text", &signature), Err(VerifyError::Mismatch));

        let foreign = self::signer(&new_authority(), Role::Control).sign(Domain::Operation, b"text");
        assert_eq!(verifier.verify(Domain::Operation, b"text", &foreign), Err(VerifyError::UnknownAuthority));
        let fake = simulated::signer(&world_sim::world(), identity(Role::Control)).sign(Domain::Operation, b"text");
        assert!(matches!(verifier.verify(Domain::Operation, b"text", &fake), Err(VerifyError::Malformed(_))));
    });
}

#[test]
fn key_cannot_borrow_a_certificate_or_a_period() {
    world_sim::run(async {
        let authority = new_authority();
        let signature = signer(&authority, Role::Agent).sign(Domain::Command, b"text");
        let own = CertifiedKey::decode(signature.key.clone()).unwrap();
        let certificate = credentials(&authority, Role::Control).signing().unwrap().certificate.into();
        for key in [CertifiedKey { certificate, ..own.clone() }, CertifiedKey { period: 9, ..own }] {
            let forged = Signature { key: key.encode_to_vec().into(), ..signature.clone() };
            let verified = verifier(&[&authority]).verify(Domain::Command, b"text", &forged);
            assert_eq!(verified, Err(VerifyError::UncertifiedKey));
        }
    });
}

#[test]
fn key_is_replaced_with_the_period_and_the_certificate() {
    world_sim::run(async {
        let (world, old, new) = (world_sim::world(), new_authority(), new_authority());
        let credentials = credentials(&old, Role::Api);
        let signer = Signer::new(&world, &credentials).unwrap();
        let sign = || signer.sign(Domain::AuditSegment, b"text");
        let first = sign();
        assert_eq!(sign().key, first.key);
        signer.enter_period(7);
        signer.enter_period(5);
        let second = sign();
        credentials.replace(&new.issue(&world, &identity(Role::Api)).unwrap()).unwrap();

        let verifier = verifier(&[&new, &old]);
        let [first, second, third] = [first, second, sign()]
            .map(|signature| verifier.verify(Domain::AuditSegment, b"text", &signature).unwrap());
        assert_eq!([first.period, second.period, third.period], [0, 7, 7]);
        assert!(first.public_key != second.public_key && second.public_key != third.public_key);
        assert!(first.authority == second.authority && second.authority != third.authority);
    });
}

#[test]
fn only_an_api_process_signs_for_a_user() {
    world_sim::run(async {
        let authority = new_authority();
        let verifier = verifier(&[&authority]);
        let entitled = |is_user| {
            let claims = OperationClaims { is_user, ..OperationClaims::default() };
            let may = |role: &Role| operation::verify(&verifier, &operation::sign(&signer(&authority, *role), &claims));
            Role::ALL.into_iter().filter(|role| may(role).is_ok()).collect::<Vec<_>>()
        };
        assert_eq!(entitled(true), [Role::Control, Role::Api]);
        assert_eq!(entitled(false), [Role::Control, Role::Api, Role::Coordinator]);
    });
}

#[test]
fn command_is_bound_to_node_method_and_operation() {
    world_sim::run(async {
        let authority = new_authority();
        let (api, coordinator) = (signer(&authority, Role::Api), signer(&authority, Role::Coordinator));
        let verifier = verifier(&[&authority]);
        let accepted =
            |subject: &str| operation::sign(&api, &OperationClaims { subject: subject.into(), ..<_>::default() });
        let request = SetPasswordRequest { user: "root".into(), ..<_>::default() };
        let signed = command::sign(&coordinator, "n1", 1, &request, Basis::Operation(&accepted("web")));
        let verified = command::verify(&verifier, "n1", &request, &signed).unwrap();
        assert_eq!(verified.operation.unwrap().subject, "web");

        assert_eq!(command::verify(&verifier, "n2", &request, &signed).unwrap_err(), Refusal::WrongNode);
        let same_bytes = TakeGuestRequest { key: "root".into(), ..<_>::default() };
        assert_eq!(same_bytes.encode_to_vec(), request.encode_to_vec());
        assert_eq!(command::verify(&verifier, "n1", &same_bytes, &signed).unwrap_err(), Refusal::Altered);
        for operation in [None, Some(accepted("db"))] {
            let swapped = command::SignedCommand { operation, ..signed.clone() };
            assert_eq!(command::verify(&verifier, "n1", &request, &swapped).unwrap_err(), Refusal::Altered);
        }
        let by_api = command::sign(&api, "n1", 1, &request, Basis::Reason("test"));
        let refusal = command::verify(&verifier, "n1", &request, &by_api).unwrap_err();
        assert_eq!(refusal, Refusal::WrongSigner(identity(Role::Api)));
    });
}

#[test]
fn refusal_is_counted_escaped_and_shown_for_a_day() {
    world_sim::run(async {
        let (world, metrics) = (world_sim::world(), Metrics::default());
        let refusals = Refusals::new(&world, &metrics);
        assert_eq!(refusals.problem(), None);
        refusals.report("operation", "a\u{1b}[2J\nb", &Refusal::Unsigned);
        let problem = refusals.problem().unwrap();
        assert!(problem.contains("it is not signed") && !problem.contains(char::is_control), "{problem}");
        let line = r#"mainstay_signature_refusals_total{target="operation",reason="unsigned"} 1"#;
        assert!(metrics.render().contains(line), "{}", metrics.render());
        world.sleep(Duration::from_secs(24 * 3600)).await;
        assert_eq!(refusals.problem(), None);
    });
}
