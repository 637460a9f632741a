//! People at a real guest's screen and serial port.

use std::time::Duration;

use bytes::Bytes;
use driver::{Conversation, Driver, GuestId, Run, Seat};
use driver_qemu::{Networking, QemuDriver};
use world::World;

use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

/// Reads until `text` was said.
async fn hear(world: &World, talk: &mut Conversation, text: &str) {
    let mut heard = Vec::new();
    let said = |heard: &[u8]| String::from_utf8_lossy(heard).contains(text);
    let listening = async {
        while !said(&heard) {
            let piece = talk.heard.recv().await;
            heard.extend(
                piece.unwrap_or_else(|| panic!("it ended before {text:?}: {:?}", String::from_utf8_lossy(&heard))),
            );
        }
    };
    world.timeout(Duration::from_secs(60), listening).await.expect("it is said");
}

async fn type_in(talk: &Conversation, text: &'static str) {
    talk.say.send(Bytes::from_static(text.as_bytes())).await.unwrap();
}

async fn sit(agent: &QemuDriver, guest: GuestId, seat: Seat) -> Conversation {
    agent.converse(guest, seat).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_speak_with_a_guest_and_its_log_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let mut screen = sit(&agent, guest, Seat::Screen).await;
    hear(&world, &mut screen, "RFB 003.008\n").await;
    wait_for_console(&world, &agent, guest, "login:").await;

    // Who comes sees what was there, and two share the port.
    let (mut one, mut other) = (sit(&agent, guest, Seat::Serial).await, sit(&agent, guest, Seat::Serial).await);
    hear(&world, &mut one, "login:").await;
    type_in(&one, "somebody\n").await;
    hear(&world, &mut one, "Password:").await;
    hear(&world, &mut other, "Password:").await;
    let kept = agent.console(guest, 4096).await.unwrap();
    // The guest's user data may print in between.
    assert!(
        kept.split_once("somebody").is_some_and(|(_, after)| after.contains("Password")),
        "what is said is kept: {kept:?}"
    );

    // An agent that is killed in the middle leaves a port at which nobody listens. The next one listens.
    drop((one, other, screen));
    drop(agent);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.ensure_network(&network).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    agent.console(guest, 100).await.unwrap();
    let mut again = sit(&agent, guest, Seat::Serial).await;
    type_in(&again, "\nnobody\n").await;
    hear(&world, &mut again, "Password:").await;
    drop(again);
    // When all have gone, the port leads into QEMU's memory, and what is there is kept.
    world.sleep(Duration::from_secs(5)).await;
    wait_for_console(&world, &agent, guest, "Login incorrect").await;
    let (mut left, mut watched) = (sit(&agent, guest, Seat::Serial).await, sit(&agent, guest, Seat::Screen).await);
    agent.ensure_absent(guest).await.unwrap();
    for talk in [&mut left, &mut watched] {
        let end = async { while talk.heard.recv().await.is_some() {} };
        world.timeout(Duration::from_secs(20), end).await.expect("who is there is told that the guest has ended");
    }
}
