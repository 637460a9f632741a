//! Events over a real `nats-server`: they arrive signed, a forged one is rejected, and delivery resumes after a server
//! restart.

#[expect(clippy::unwrap_used, reason = "it is for tests")]
mod server;

use std::sync::Arc;
use std::time::Duration;

use bus::nats::{Nats, Probe};
use bus::{Bus, Draft, Event, LocalBus, Signer, VerifyError, verify};
use pki::{Authority, Identity, Role};
use rpc::tls::Credentials;
use serde_json::{Map, json};
use server::Server;
use telemetry::metrics::Metrics;
use world::World;
use world_sim::hurry::FastClock;

const EVENT_WAIT_MAX: Duration = Duration::from_secs(60);

fn draft(world: &World, kind: &str) -> Draft {
    let data = Map::from_iter([("name".to_owned(), json!("web"))]);
    Draft { kind: kind.to_owned(), subject: "7".to_owned(), at: world.wall(), data }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signed_events_arrive_and_resume_after_restart() {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let authority = Authority::create(&world, "c.mainstay").unwrap();
    let port = harness::free_port();
    let mut server = Server::start(&world, &authority, port);
    let identity = |name: &str| Identity { cell: "c.mainstay".into(), role: Role::Api, name: name.into() };
    let credentials = |name: &str| {
        Credentials::new(&authority.issue(&world, &identity(name)).unwrap(), &authority.certificate_pem).unwrap()
    };
    let sender = credentials("one");
    let nats = Nats::start(&world, "c.mainstay", vec![server.address()], &sender).unwrap();
    let bus = LocalBus::start(&world, &Metrics::default(), Signer::new(identity("one"), &sender), Some(nats));

    let mut subscriber = server.subscribe(&credentials("ear"), "mainstay.c.mainstay.compute.>").await;
    bus.publish(draft(&world, "compute.instance.create.end"));
    let (subject, bytes) = world.timeout(EVENT_WAIT_MAX, subscriber.next()).await.expect("the event arrives");
    assert_eq!(subject, "mainstay.c.mainstay.compute.instance.create.end");
    let probe = Probe::new(&world, vec![server.address()], &sender).unwrap();
    let mut certificate = None;
    // A stalled machine can exceed the timeout.
    for _ in 0..30 {
        if certificate.is_none() {
            certificate = probe.run().await.remove(0).certificate.ok();
        }
    }
    assert!(world.wall().is_before(pki::end_of(&certificate.unwrap()).unwrap()));
    let event = Event::read(&bytes).unwrap();
    assert_eq!((event.kind(), event.text("subject")), ("compute.instance.create.end", "7"));
    let now = world.wall();
    assert_eq!(verify(&event, &authority.certificate_pem, now), Ok(identity("one")));
    // Tampered content, wrong source, wrong CA, too old.
    let text = String::from_utf8(bytes).unwrap();
    let read = |text: String| Event::read(text.as_bytes()).unwrap();
    let check = |event: &Event| verify(event, &authority.certificate_pem, now);
    assert_eq!(check(&read(text.replace("\"web\"", "\"wob\""))), Err(VerifyError::Signature));
    assert_eq!(check(&read(text.replace("/api/one", "/api/two"))), Err(VerifyError::Signature));
    let other = Authority::create(&world, "c.mainstay").unwrap();
    assert!(matches!(verify(&event, &other.certificate_pem, now), Err(VerifyError::Certificate(_))));
    assert!(matches!(
        verify(&event, &authority.certificate_pem, now + Duration::from_secs(301)),
        Err(VerifyError::Late(_))
    ));
    let impostor = LocalBus::start(&world, &Metrics::default(), Signer::new(identity("two"), &sender), None);
    let mut impostor_events = impostor.subscribe().unwrap();
    impostor.publish(draft(&world, "image.update"));
    let forged = world.timeout(EVENT_WAIT_MAX, impostor_events.recv()).await.expect("the event arrives").unwrap();
    assert!(matches!(check(&forged), Err(VerifyError::Source { .. })));

    // Publishing does not block while the server is down, and later events arrive after its restart.
    server.kill();
    (0..10_000).for_each(|_| bus.publish(draft(&world, "compute.instance.create.start")));
    server.restart();
    let mut subscriber = server.subscribe(&credentials("ear"), "mainstay.c.mainstay.compute.instance.delete.>").await;
    let later = async {
        loop {
            bus.publish(draft(&world, "compute.instance.delete.end"));
            if let Ok(message) = world.timeout(Duration::from_millis(200), subscriber.next()).await {
                return message;
            }
        }
    };
    let (_, bytes) = world.timeout(EVENT_WAIT_MAX, later).await.expect("delivery resumes");
    assert!(check(&Event::read(&bytes).unwrap()).is_ok());
    drop(Arc::clone(&bus));
}

#[tokio::test]
async fn idle_client_leaves_a_stopped_server() {
    let real = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let (clock, world) = FastClock::new(real.clone());
    let authority = Authority::create(&world, "c.mainstay").unwrap();
    let identity = Identity { cell: "c.mainstay".into(), role: Role::Api, name: "one".into() };
    let issued = authority.issue(&world, &identity).unwrap();
    let credentials = Credentials::new(&issued, &authority.certificate_pem).unwrap();
    let first = Server::start(&world, &authority, harness::free_port());
    let mut at_first = first.subscribe(&credentials, "mainstay.>").await;
    // The second server starts later, so that the first event cannot reach it.
    let port = harness::free_port();
    let servers = vec![first.address(), format!("127.0.0.1:{port}")];
    let nats = Nats::start(&world, "c.mainstay", servers, &credentials).unwrap();
    let bus = LocalBus::start(&world, &Metrics::default(), Signer::new(identity, &credentials), Some(nats));
    bus.publish(draft(&world, "image.create"));
    let (subject, _) = real.timeout(EVENT_WAIT_MAX, at_first.next()).await.expect("the event arrives");
    assert_eq!(subject, "mainstay.c.mainstay.image.create");

    let second = Server::start(&world, &authority, port);
    let mut at_second = second.subscribe(&credentials, "mainstay.>").await;
    // The kernel of a stopped process continues to accept connections and data.
    let pid = first.child.as_ref().unwrap().id().to_string();
    assert!(std::process::Command::new("kill").args(["-STOP", &pid]).status().unwrap().success());
    // In steps, so that a stall of the machine does not shorten the silence that the client observes.
    for _ in 0..16 {
        clock.while_waiting(world.sleep(Duration::from_secs(1))).await;
    }
    bus.publish(draft(&world, "image.delete"));
    let (subject, _) = real.timeout(EVENT_WAIT_MAX, at_second.next()).await.expect("the event is not lost");
    assert_eq!(subject, "mainstay.c.mainstay.image.delete");
}
