//! Signed commands: each refusal, the start of enforcement, and the evidence in the log.

use std::sync::Arc;

use pki::Role;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{ApplyNetworksRequest, PerformRequest, SetPasswordRequest, SteerMoveRequest};
use proto::release::Format;
use rpc::{Error, Verdict};
use signing::Signer;
use signing::command::{self, Basis, SignedCommand};
use signing::operation::{self, OperationClaims, SignedOperation};

use super::cell::{Cell, Process, build, command as step, guest, id, identity, network};

fn signer(process: &Process, role: Role, name: &str) -> Arc<Signer> {
    signing::simulated::signer(process.world(), identity(role, name))
}

/// The user's operation `number`, which boots the guest with the same number.
fn boot(signer: &Signer, number: u128) -> SignedOperation {
    let (kind, subject) = ("server.boot".to_owned(), guest(number).to_string());
    operation::sign(signer, &OperationClaims { id: id(number), kind, subject, is_user: true, ..<_>::default() })
}

fn signed(signer: &Signer, node: &str, request: PerformRequest, operation: &SignedOperation) -> PerformRequest {
    PerformRequest { signature: Some(command::sign(signer, node, 0, &request, Basis::Operation(operation))), ..request }
}

fn perform(process: &Process, request: PerformRequest) -> Result<(), Error> {
    let mut client = AgentServiceClient::new(process.channel(0));
    process.run(client.perform(request)).map(drop).map_err(Error::from)
}

fn start_enforcing(cell: &Cell) -> Process {
    let process = cell.start(&["n1"]);
    process.node(0).journal.raise_format(Format::CURRENT);
    process
}

fn log_contains(cell: &Cell, part: &[u8]) -> bool {
    std::fs::read(cell.log_path()).unwrap().windows(part.len()).any(|window| window == part)
}

#[test]
fn invalid_commands_are_refused_and_reported() {
    let cell = Cell::new();
    let process = start_enforcing(&cell);
    let (api, coordinator) = (signer(&process, Role::Api, "a1"), signer(&process, Role::Coordinator, "c1"));
    let (operation, request) = (boot(&api, 1), || step(1, 1, build(1)));
    let genuine = signed(&coordinator, "n1", request(), &operation);
    let mut forged = genuine.clone();
    forged.signature.as_mut().unwrap().signature.as_mut().unwrap().value = vec![0; 32].into();
    let altered_operation = SignedOperation { claims: boot(&api, 2).claims, ..operation.clone() };
    let cases = [
        (request(), "it is not signed"),
        (forged, "does not match"),
        (PerformRequest { action: Some(build(2)), ..genuine.clone() }, "differs from its signature"),
        (signed(&coordinator, "n2", request(), &operation), "addressed to another node"),
        (signed(&signer(&process, Role::Coordinator, "c2"), "n1", request(), &operation), "c2 may not sign it"),
        (signed(&coordinator, "n1", request(), &boot(&coordinator, 1)), "c1 may not sign it"),
        (signed(&coordinator, "n1", step(2, 2, build(2)), &altered_operation), "does not match"),
        (signed(&coordinator, "n1", step(1, 2, build(2)), &operation), "does not cover"),
        (signed(&coordinator, "n1", step(2, 1, build(1)), &operation), "does not cover"),
    ];
    for (request, reason) in cases {
        let refused = perform(&process, request).unwrap_err();
        assert!(refused.verdict == Verdict::NotNow && refused.reason.contains(reason), "{refused} lacks {reason}");
        assert!(process.node(0).config.refusals.problem().unwrap().contains(reason));
    }
    assert!(cell.machine.guests("n1").is_empty());

    perform(&process, genuine.clone()).unwrap();
    let replayed = perform(&process, genuine).unwrap_err();
    assert!(replayed.verdict == Verdict::Unknown && replayed.reason.contains("replay"), "{replayed}");
    perform(&process, signed(&coordinator, "n1", request(), &operation)).expect("a resend is signed again");
    assert_eq!(cell.machine.guests("n1").len(), 1);
}

#[test]
fn enforcement_and_logging_begin_at_format_3_for_good() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    let (api, coordinator) = (signer(&process, Role::Api, "a1"), signer(&process, Role::Coordinator, "c1"));
    let (early, late) = (boot(&api, 1), boot(&api, 3));
    perform(&process, signed(&coordinator, "n1", step(1, 1, build(1)), &early)).unwrap();
    perform(&process, step(2, 2, build(2))).unwrap();
    assert!(!log_contains(&cell, &early.claims), "the previous release must be able to read the log");

    process.node(0).journal.raise_format(Format::CURRENT);
    let request = signed(&coordinator, "n1", step(3, 3, build(3)), &late);
    let SignedCommand { claims, signature, .. } = request.signature.clone().unwrap();
    perform(&process, request).unwrap();
    let signature = signature.unwrap();
    for part in [&late.claims, &late.signature.as_ref().unwrap().value, &claims, &signature.value, &signature.key] {
        assert!(log_contains(&cell, part));
    }
    process.kill();

    let process = cell.start(&["n1"]);
    let mut request = step(4, 4, build(4));
    assert!(perform(&process, request.clone()).unwrap_err().reason.contains("not signed"));
    request.signature = Some(command::sign(&coordinator, "n1", 0, &request, Basis::of_operation(None)));
    perform(&process, request).expect("an operation from before the upgrade completes");
}

#[test]
fn batched_commands_are_executed_and_logged_with_proofs() {
    let cell = Cell::new();
    let process = start_enforcing(&cell);
    let coordinator = signer(&process, Role::Coordinator, "c1");
    let requests = [1, 2, 3].map(|number: u64| {
        let coordinator = &coordinator;
        async move {
            let (kind, subject) = ("server.boot".to_owned(), guest(number.into()).to_string());
            let claims = OperationClaims { id: id(number.into()), kind, subject, ..<_>::default() };
            let (own, request) =
                (operation::sign(coordinator, &claims), step(number, number.into(), build(number.into())));
            let signed = command::sign_batched(coordinator, "n1", 0, &request, Basis::Operation(&own)).await;
            PerformRequest { signature: Some(signed), ..request }
        }
    });
    for request in process.run(futures_util::future::join_all(requests)) {
        let SignedCommand { signature, operation, .. } = request.signature.clone().unwrap();
        let (signature, operation) = (signature.unwrap(), operation.unwrap());
        perform(&process, request.clone()).unwrap();
        assert!(!signature.path.is_empty());
        for part in [&signature.key, &signature.value, &signature.path, &operation.claims] {
            assert!(log_contains(&cell, part));
        }
        assert!(perform(&process, request).unwrap_err().reason.contains("replay"));
    }
    assert_eq!(cell.machine.guests("n1").len(), 3);
}

#[test]
fn other_mutating_calls_need_a_signature() {
    let cell = Cell::new();
    let process = start_enforcing(&cell);
    let (api, coordinator) = (signer(&process, Role::Api, "a1"), signer(&process, Role::Coordinator, "c1"));
    perform(&process, signed(&coordinator, "n1", step(1, 1, build(1)), &boot(&api, 1))).unwrap();
    let mut client = AgentServiceClient::new(process.channel(0));
    let (reason, lacks) = (Basis::Reason("test"), |status: tonic::Status| status.message().contains("not signed"));

    let mut networks = ApplyNetworksRequest { networks: vec![network()], ..<_>::default() };
    process.run(client.apply_networks(ApplyNetworksRequest::default())).unwrap();
    assert!(process.run(client.apply_networks(networks.clone())).is_err_and(lacks));
    networks.signature = Some(command::sign(&coordinator, "n1", 0, &networks, reason));
    process.run(client.apply_networks(networks)).unwrap();

    let progress = SteerMoveRequest { guest: id(1), ..<_>::default() };
    let mut abort = SteerMoveRequest { abort: true, ..progress.clone() };
    process.run(client.steer_move(progress)).unwrap();
    assert!(process.run(client.steer_move(abort.clone())).is_err_and(lacks));
    abort.signature = Some(command::sign(&coordinator, "n1", 0, &abort, Basis::Operation(&boot(&api, 1))));
    process.run(client.steer_move(abort)).unwrap();

    let password = SetPasswordRequest { guest: id(1), user: "root".into(), password: "secret".into(), signature: None };
    assert!(process.run(client.set_password(password.clone())).is_err_and(lacks));
    let mut refusal_in = |incarnation| {
        let signature = Some(command::sign(&coordinator, "n1", incarnation, &password, reason));
        let answer = process.run(client.set_password(SetPasswordRequest { signature, ..password.clone() }));
        answer.is_err_and(|status| status.message().contains("refuses the command"))
    };
    assert_eq!([refusal_in(7), refusal_in(0)], [true, false]);
}
