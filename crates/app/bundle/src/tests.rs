//! The classification is complete, and redaction has the properties that replay depends on.

use std::collections::BTreeMap;

use prost::Message;
use proto::agent::v1 as agent;
use proto::compute::state::v1 as compute;
use proto::recording::v1 as recording;
use proto::work::state::v1 as work;
use records::REDACTOR;
use redact::{PLACEHOLDER, TableClass};
use serde_json::json;

/// The messages that bundles contain, beside records and the messages of workflows.
const ROOTS: &[&str] = &[
    "mainstay.agent.recording.v1.NodeReport",
    "mainstay.agent.v1.DescribeGuestRequest",
    "mainstay.agent.v1.DescribeGuestResponse",
    "mainstay.agent.v1.ListGuestsResponse",
    "mainstay.agent.v1.PerformRequest",
    "mainstay.agent.v1.PerformResponse",
    "mainstay.agent.v1.TakeStockRequest",
    "mainstay.agent.v1.TakeStockResponse",
    "mainstay.health.v1.CheckResponse",
    "mainstay.operator.v1.GetStatusResponse",
    "mainstay.operator.v1.ListNodesResponse",
    "mainstay.operator.v1.ListWorkResponse",
    "mainstay.recording.v1.Recording",
    "mainstay.scheduler.v1.SelectRequest",
    "mainstay.scheduler.v1.SelectResponse",
    "mainstay.telemetry.v1.Span",
];

const SECRET: &str = "planted-secret";

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes())
}

fn pairs(all: &[(&str, &str)]) -> BTreeMap<String, String> {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn stored(message: &impl Message) -> Vec<u8> {
    [vec![1], message.encode_to_vec()].concat()
}

#[test]
fn every_reachable_field_is_classified() {
    let mut roots: Vec<String> = ROOTS.iter().map(|name| (*name).to_owned()).collect();
    for table in records::tables() {
        if let Some(TableClass::Records { package, name }) = records::table_class(table.prefix.as_bytes()) {
            roots.push(format!("{package}.{name}"));
        }
    }
    let problems = crate::STATUS_REDACTOR.check(roots);
    assert!(problems.is_empty(), "see proto/mainstay/redaction.proto: {problems:#?}");
}

#[test]
fn field_without_a_class_is_reported() {
    let problems = REDACTOR.check(vec!["mainstay.identity.state.v1.User".to_owned()]);
    assert!(problems.iter().any(|problem| problem.contains("User.password_hash needs")), "{problems:?}");
}

#[test]
fn server_keeps_its_identity_and_loses_its_data() {
    let server = compute::Server {
        id: vec![7; 16].into(),
        name: "web".into(),
        metadata: pairs(&[(SECRET, "a"), ("b", SECRET)]),
        tags: vec![SECRET.into(), "other".into()],
        password: SECRET.into(),
        ..compute::Server::default()
    };
    let redacted = REDACTOR.typed(&server);
    let expected = compute::Server {
        metadata: pairs(&[(PLACEHOLDER, PLACEHOLDER)]),
        tags: vec![PLACEHOLDER.into()],
        password: PLACEHOLDER.into(),
        ..server.clone()
    };
    assert_eq!(redacted, expected);
    assert_eq!(REDACTOR.record(b"srv/server/id", &stored(&server)), stored(&expected));
    assert_eq!(REDACTOR.typed(&redacted), redacted);
    let shown = json!({ "id": "07070707-0707-0707-0707-070707070707", "name": "web", "tags": [PLACEHOLDER],
                        "metadata": { PLACEHOLDER: PLACEHOLDER }, "password": PLACEHOLDER });
    assert_eq!(REDACTOR.json(&server), shown);
}

#[test]
fn unclassified_and_unknown_fields_are_removed() {
    let user = proto::identity::state::v1::User { id: SECRET.into(), ..Default::default() };
    assert_eq!(REDACTOR.typed(&user).id, PLACEHOLDER);
    let mut newer = compute::Fence { node: "n1".into(), ..Default::default() }.encode_to_vec();
    let known = newer.clone();
    prost::encoding::string::encode(999, &SECRET.to_owned(), &mut newer);
    assert_eq!(REDACTOR.message("mainstay.compute.state.v1.Fence", &newer), Some(known));
    assert_eq!(REDACTOR.message("mainstay.compute.state.v1.Fence", &newer[..newer.len() - 1]), None);
    assert_eq!(REDACTOR.message("mainstay.NoSuchType", &newer), None);
}

#[test]
fn withheld_and_unknown_tables_lose_their_values() {
    for key in ["user/1", "join-token/abc", "once/kept/abc", "table-of-a-later-release/1", "srv/server/damaged"] {
        let redacted = REDACTOR.record(key.as_bytes(), &[&[1, 0xff][..], SECRET.as_bytes()].concat());
        assert_eq!(redacted, PLACEHOLDER.as_bytes(), "{key}");
        assert_eq!(REDACTOR.record(key.as_bytes(), &redacted), redacted, "{key}");
    }
    assert_eq!(&*REDACTOR.key(b"srv/console/digest"), b"srv/console/[redacted]");
    assert_eq!(&*REDACTOR.key(b"srv/server/id"), b"srv/server/id");
    assert_eq!(REDACTOR.record(b"w/busy/id", &[9; 16]), [9; 16]);
}

#[test]
fn only_interpreted_properties_stay() {
    let properties = pairs(&[("a", SECRET), ("hw_disk_bus", "scsi"), ("image_id", "1"), (SECRET, "z")]);
    let redacted = REDACTOR.typed(&compute::ServerOperation { properties, ..Default::default() });
    assert_eq!(redacted.properties, pairs(&[(PLACEHOLDER, PLACEHOLDER), ("hw_disk_bus", "scsi"), ("image_id", "1")]));
    assert_eq!(REDACTOR.typed(&redacted), redacted);
}

#[test]
fn messages_inside_a_recording_are_redacted_by_type() {
    let input = compute::MigrateOperation { admin_password: SECRET.into(), ..Default::default() };
    let state = compute::MigrateOperationState { key: SECRET.into(), to: "n2".into(), ..Default::default() };
    let operation = work::Operation {
        kind: "server.move".into(),
        input: input.encode_to_vec().into(),
        signature: Some(proto::signing::v1::SignedOperation { claims: SECRET.into(), signature: None }),
        ..Default::default()
    };
    let journal = stored(&work::JournalEntry { state: state.encode_to_vec().into(), ..Default::default() });
    let entry =
        |key: &'static str| recording::Entry { key: key.into(), record: journal.clone().into(), ..Default::default() };
    let read =
        recording::Read { entries: vec![entry("w/journal/own/1"), entry("w/journal/other/1")], ..Default::default() };
    let keys = vec![agent::VolumeKey { key: SECRET.into(), ..Default::default() }];
    let call = recording::Call {
        method: "/mainstay.agent.v1.AgentService/Perform".into(),
        request: agent::PerformRequest { keys, ..Default::default() }.encode_to_vec().into(),
        ..Default::default()
    };
    let events = [recording::event::Kind::Read(read), recording::event::Kind::Call(call)];
    let whole = recording::Recording {
        summary: Some(recording::Summary { operation: "own".into(), kind: "server.move".into(), ..Default::default() }),
        operation: operation.encode_to_vec().into(),
        transitions: vec![recording::Transition {
            before: Some(recording::Position { state: state.encode_to_vec().into(), ..Default::default() }),
            events: events.map(|kind| recording::Event { kind: Some(kind) }).into(),
            ..Default::default()
        }],
    };
    let redacted = REDACTOR.typed(&whole);
    assert!(has_secret(&whole.encode_to_vec()) && !has_secret(&redacted.encode_to_vec()));
    assert_eq!(REDACTOR.typed(&redacted), redacted);
    let shown = REDACTOR.json(&whole);
    assert_eq!(shown["operation"], json!({ "kind": "server.move", "input": { "admin_password": PLACEHOLDER } }));
    let (transition, state) = (&shown["transitions"][0], json!({ "key": PLACEHOLDER, "to": "n2" }));
    assert_eq!(transition["before"]["state"], state);
    let entries = &transition["events"][0]["read"]["entries"];
    assert_eq!([&entries[0]["record"], &entries[1]["record"]], [&json!({ "state": state }), &json!({})]);
    assert_eq!(transition["events"][1]["call"]["request"]["keys"][0]["key"], PLACEHOLDER);
}
