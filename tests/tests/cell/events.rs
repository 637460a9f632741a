//! Events of a server's lifecycle over a real NATS that is killed and restarted, and a cell that drops all events.

#[path = "../../../crates/foundation/bus/tests/server/mod.rs"]
mod server;

use std::time::Duration;

use bus::{Event, verify};
use cell_tests::{Cell, authority, free_port, until};
use pki::IssuedCertificate;
use rpc::tls::Credentials;
use serde_json::json;
use server::{Server, Subscriber};
use world::World;
use world::os::OsHost;

const RECEIVED_WITHIN: Duration = Duration::from_secs(60);

/// Events of this server up to one of type `last`; each is verified.
async fn receive_events(
    subscription: &mut Subscriber,
    world: &World,
    authority: &str,
    server: &str,
    last: &str,
) -> Vec<Event> {
    let all = async {
        let mut events = Vec::new();
        loop {
            let (subject, bytes) = subscription.next().await;
            let event = Event::read(&bytes).expect("an event is an object");
            let signer = verify(&event, authority, world.wall()).expect("the event's signature is valid");
            assert_eq!(signer.uri(), event.text("source"));
            assert!(subject.ends_with(event.kind()), "{subject}");
            let forged = String::from_utf8(bytes).expect("JSON").replace(server, "another-server");
            if event.text("subject") == server {
                assert!(verify(&Event::read(forged.as_bytes()).expect("JSON"), authority, world.wall()).is_err());
                events.push(event);
            }
            if events.last().is_some_and(|event| event.kind() == last) {
                return events;
            }
        }
    };
    world.timeout(RECEIVED_WITHIN, all).await.expect("they are published")
}

#[test]
fn events_reach_nats_and_creates_succeed_without_it() {
    let port = free_port();
    let mut cell = Cell::of_fakes(1);
    cell.set_options(&["--bus", "on", "--nats", &format!("nats://127.0.0.1:{port}")]);
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    // NATS is not running yet: only events are lost.
    let before = admin.create("before");
    admin.reaches(&before, "ACTIVE");

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let world = OsHost::world(runtime.handle().clone(), cell.dir());
    let read = |name: &str| std::fs::read_to_string(cell.home().join("pki").join(name)).expect("a file of the cell");
    let authority = authority(&cell.home());
    let (certificate, name) = (authority.certificate_pem.clone(), authority.cell().to_owned());
    let own = IssuedCertificate { certificate_pem: read("operator-admin.crt"), key_pem: read("operator-admin.key") };
    let credentials = Credentials::new(&own, &certificate).expect("credentials");
    let mut nats = Server::start(&world, &authority, port);
    let all = format!("mainstay.{name}.>");
    let mut subscription = runtime.block_on(nats.subscribe(&credentials, &all));
    let id = admin.create("told");
    admin.reaches(&id, "ACTIVE");
    let received =
        runtime.block_on(receive_events(&mut subscription, &world, &certificate, &id, "compute.instance.create.end"));
    let end = received.last().expect("the end is among them");
    let data = &end.attributes()["data"];
    assert_eq!((&data["name"], &data["host"]), (&json!("told"), &json!("node-1")), "{}", end.json());
    assert!(data["request_id"].as_str().is_some_and(|id| id.starts_with("req-")), "{}", end.json());

    // Killing NATS only affects subscribers. After its restart, later events arrive.
    nats.kill();
    let silent = admin.create("silent");
    admin.reaches(&silent, "ACTIVE");
    nats.restart();
    let mut subscription = runtime.block_on(nats.subscribe(&credentials, &all));
    until("events arrive again", RECEIVED_WITHIN, || {
        admin.post("/network/v2.0/networks", &json!({ "network": { "name": "n" } })).is(201);
        let next = world.timeout(Duration::from_millis(500), subscription.next());
        runtime.block_on(next).map(drop).map_err(|late| late.to_string())
    });
    admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
    runtime.block_on(receive_events(&mut subscription, &world, &certificate, &id, "compute.instance.delete.end"));
    cell.audits_clean(Duration::from_secs(20));
}

#[test]
fn with_every_event_dropped_the_cell_is_the_same() {
    let mut cell = Cell::of_fakes(1);
    cell.set_options(&["--bus", "drop"]);
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let id = admin.create("quiet");
    admin.reaches(&id, "ACTIVE");
    admin.server_action(&id, &json!({ "os-stop": null }));
    admin.reaches(&id, "SHUTOFF");
    admin.server_action(&id, &json!({ "os-start": null }));
    admin.reaches(&id, "ACTIVE");
    let (_, output) = cell.operator_text(&["events", "watch"]);
    assert!(output.contains("drops its events"), "{output}");
    admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
    admin.vanishes(&id);
    cell.settles_empty(Duration::from_secs(20));
    cell.audits_clean(Duration::from_secs(20));
}
