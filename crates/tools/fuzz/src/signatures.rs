//! Signed messages: EC2 and S3 requests, events, and commands to nodes with their operations.
//!
//! A fuzzer cannot produce a valid signature. So a target asserts that the input's own signature fails, and then signs the
//! input itself, to reach the code behind the check.

use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::signature::{SignedRequest, SignedText};
use pki::{Authority, Identity, IssuedCertificate, Role};
use prost::Message;
use proto::agent::v1::PerformRequest;
use rpc::tls::Credentials;
use serde_json::{Value, json};
use signing::command::{self, Basis, SignedCommand};
use signing::operation::{self, OperationClaims};
use signing::{Domain, Signer, Verifier};

use crate::{Target, texts, world};

pub(crate) const EC2: Target = Target::new("ec2-signature", 1024, ec2_seeds, ec2);
pub(crate) const EVENT: Target = Target::new("event", 2048, event_seeds, event);
pub(crate) const COMMAND: Target = Target::new("signed-command", 8192, command_seeds, signed_command);

/// The process that signs.
pub(crate) static OWN: LazyLock<Identity> =
    LazyLock::new(|| Identity { cell: "cell.example".into(), role: Role::Control, name: "one".into() });

/// The certificate of the cell's CA, and the key and certificate of [`OWN`]. They differ in each process.
pub(crate) static ISSUED: LazyLock<(String, IssuedCertificate)> = LazyLock::new(|| {
    let authority = Authority::create(&world(), &OWN.cell).expect("a CA");
    let issued = authority.issue(&world(), &OWN).expect("a certificate");
    (authority.certificate_pem.clone(), issued)
});

static CREDENTIALS: LazyLock<Credentials> = LazyLock::new(|| Credentials::new(&ISSUED.1, &ISSUED.0).expect("a key"));

/// Lines: the signature, the host, then parameters as `name=value` and headers as `name: value`.
fn ec2_seeds() -> Vec<Vec<u8>> {
    let (scope, date) = ("20260101/region/s3/aws4_request", "20260101T000000Z");
    let credential = format!("Credential=key/{scope}");
    let query = |version| format!("c2ln\nhost:80\nSignatureVersion={version}\nAction=Run\nTimestamp=2026-01-01");
    texts([
        query(0),
        query(1),
        query(2),
        format!("00\nhost\nauthorization: AWS4-HMAC-SHA256 {credential}, SignedHeaders=x-amz-date\nx-amz-date: {date}"),
        format!(
            "00\nhost\nX-Amz-Algorithm=AWS4-HMAC-SHA256\nX-Amz-{credential}\nX-Amz-SignedHeaders=host\nX-Amz-Date={date}"
        ),
        format!("00\nAWS4-HMAC-SHA256\n{date}\n{scope}\n00"),
    ])
}

fn ec2(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let Some((signature, rest)) = text.split_once('\n') else { return false };
    let mut lines = rest.lines();
    let (signature, host) = (signature.to_owned(), lines.next().unwrap_or_default().to_owned());
    let mut request = SignedRequest { signature: signature.clone(), verb: "GET".into(), host, ..Default::default() };
    for line in lines {
        match (line.split_once(": "), line.split_once('=')) {
            (Some((name, value)), _) => request.headers.insert(name.into(), value.into()),
            (None, Some((name, value))) => request.params.insert(name.into(), value.into()),
            (None, None) => None,
        };
    }
    let s3 = SignedText { signature, text: SignedText::decode(rest).unwrap_or_else(|| rest.into()) };
    let verdicts = [request.is_signed_with("secret"), s3.is_signed_with("secret")];
    assert!(!verdicts.contains(&Ok(true)), "a forged signature is valid");
    verdicts[0].is_ok() || (rest.starts_with("AWS4") && verdicts[1].is_ok())
}

/// The target fills in an absent certificate or time.
fn event_seeds() -> Vec<Vec<u8>> {
    let bare = json!({ "specversion": "1.0", "source": OWN.uri(), "type": "port.create.end", "data": { "size": 1.5 } });
    let mut complete = bare.clone();
    complete["certificate"] = json!(STANDARD.encode(CREDENTIALS.signing().expect("a key").certificate));
    complete["time"] = json!(api::time::rfc3339(world().wall()));
    texts([bare.to_string(), complete.to_string()])
}

fn event(input: &[u8]) -> bool {
    let Some(event) = bus::Event::read(input) else { return false };
    let (key, now) = (CREDENTIALS.signing().expect("a key"), world().wall());
    assert!(bus::verify(&event, &ISSUED.0, now).is_err(), "a forged event is valid");
    let mut attributes = event.attributes().clone();
    attributes.remove("signature");
    attributes.entry("certificate").or_insert_with(|| json!(STANDARD.encode(&key.certificate)));
    attributes.entry("time").or_insert_with(|| json!(api::time::rfc3339(now)));
    let mut signed = Value::Object(attributes);
    let signature = key.sign(signed.to_string().as_bytes()).expect("the key signs");
    signed["signature"] = json!(STANDARD.encode(signature));
    let Some(event) = bus::Event::read(signed.to_string().as_bytes()) else { return false };
    let Ok(signer) = bus::verify(&event, &ISSUED.0, now) else { return false };
    assert_eq!((&signer, event.text("source")), (&*OWN, OWN.uri().as_str()), "only the signer can be the source");
    true
}

const NODE: &str = "node-1";

static SIGNER: LazyLock<Arc<Signer>> = LazyLock::new(|| Signer::new(&world(), &CREDENTIALS).expect("a signer"));

/// A command of an operation, and one with a reason.
static COMMANDS: LazyLock<[SignedCommand; 2]> = LazyLock::new(|| {
    let claims =
        OperationClaims { kind: "server.boot".into(), actor: "alice".into(), is_user: true, ..Default::default() };
    let operation = operation::sign(&SIGNER, &claims);
    [Basis::Operation(&operation), Basis::Reason("a drain")]
        .map(|basis| command::sign(&SIGNER, NODE, 1, &PerformRequest::default(), basis))
});

fn command_seeds() -> Vec<Vec<u8>> {
    COMMANDS.iter().map(Message::encode_to_vec).collect()
}

fn signed_command(input: &[u8]) -> bool {
    static VERIFIER: LazyLock<Arc<Verifier>> = LazyLock::new(|| Verifier::new(|| ISSUED.0.clone()));
    let Ok(mut signed) = SignedCommand::decode(input) else { return false };
    let verify = |signed: &SignedCommand| command::verify(&VERIFIER, NODE, &PerformRequest::default(), signed);
    if let Ok(verified) = verify(&signed) {
        let claims = |it: &SignedCommand| (it.claims.clone(), it.operation.as_ref().map(|it| it.claims.clone()));
        assert!(COMMANDS.iter().any(|genuine| claims(genuine) == claims(&signed)), "a forged command is valid");
        assert_eq!(verified.signer.identity, *OWN);
        return true;
    }
    signed.signature = Some(SIGNER.sign(Domain::Command, &signed.claims));
    if let Ok(verified) = verify(&signed) {
        assert_eq!(verified.claims.node, NODE, "a command for another node is valid");
    }
    false
}
