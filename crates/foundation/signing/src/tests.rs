//! The real scheme, with real certificates.

use std::sync::Arc;
use std::time::Duration;

use pki::{Authority, Identity, Role};
use prost::Message;
use proto::agent::v1::{SetPasswordRequest, TakeGuestRequest};
use proto::signing::v1::CertifiedKey;
use rpc::tls::Credentials;
use telemetry::metrics::Metrics;

use crate::command::{self, Basis};
use crate::operation::{self, OperationClaims};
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
