//! Console sessions on a real guest's screen and serial port.

use std::time::Duration;

use bytes::Bytes;
use driver::{ConsoleSession, ConsoleType, GuestId, Hypervisor, Run};
use driver_qemu::{Networking, QemuDriver};
use world::World;

use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

/// Reads until `text` appears.
async fn read_until(world: &World, session: &mut ConsoleSession, text: &str) {
    let mut output = Vec::new();
    let contains_text = |output: &[u8]| String::from_utf8_lossy(output).contains(text);
    let listening = async {
        while !contains_text(&output) {
            let chunk = session.output.recv().await;
            output.extend(
                chunk.unwrap_or_else(|| panic!("it ended before {text:?}: {:?}", String::from_utf8_lossy(&output))),
            );
        }
    };
    world.timeout(Duration::from_secs(60), listening).await.expect("the text appears");
}

async fn type_in(session: &ConsoleSession, text: &'static str) {
    session.input.send(Bytes::from_static(text.as_bytes())).await.unwrap();
}

async fn connect(agent: &QemuDriver, guest: GuestId, console_type: ConsoleType) -> ConsoleSession {
    agent.open_console(guest, console_type).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_sessions_keep_the_log_going() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let mut screen = connect(&agent, guest, ConsoleType::Screen).await;
    read_until(&world, &mut screen, "RFB 003.008\n").await;
    wait_for_console(&world, &agent, guest, "login:").await;

    // A new user sees the earlier output, and two users share the port.
    let (mut one, mut other) =
        (connect(&agent, guest, ConsoleType::Serial).await, connect(&agent, guest, ConsoleType::Serial).await);
    read_until(&world, &mut one, "login:").await;
    type_in(&one, "somebody\n").await;
    read_until(&world, &mut one, "Password:").await;
    read_until(&world, &mut other, "Password:").await;
    let log = agent.console(guest, 4096).await.unwrap();
    // The guest's user data may print in between.
    assert!(
        log.split_once("somebody").is_some_and(|(_, after)| after.contains("Password")),
        "session output is stored: {log:?}"
    );

    // An agent killed during a session leaves the port without a reader. The next agent recovers it.
    drop((one, other, screen));
    drop(agent);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    agent.console(guest, 100).await.unwrap();
    let mut again = connect(&agent, guest, ConsoleType::Serial).await;
    type_in(&again, "\nnobody\n").await;
    read_until(&world, &mut again, "Password:").await;
    drop(again);
    // After all users have left, the port writes to QEMU's ring buffer, and that output is stored.
    world.sleep(Duration::from_secs(5)).await;
    wait_for_console(&world, &agent, guest, "Login incorrect").await;
    let (mut left, mut watched) =
        (connect(&agent, guest, ConsoleType::Serial).await, connect(&agent, guest, ConsoleType::Screen).await);
    agent.ensure_absent(guest).await.unwrap();
    for session in [&mut left, &mut watched] {
        let end = async { while session.output.recv().await.is_some() {} };
        world.timeout(Duration::from_secs(20), end).await.expect("open sessions close when the guest ends");
    }
}
