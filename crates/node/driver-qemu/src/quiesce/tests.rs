//! Quiesces of a real QEMU, whose guest halts and has no guest agent.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use driver::{Freeze, ObservedState, Quiesce, QuiesceId, Run};
use qemu::Running;
use qemu::commands::QueryStatus;

use super::record::stored;
use super::watchdog;
use crate::tests_support::{halting_guest, in_agent, rerun_in_namespaces};

fn pause(number: u128) -> Quiesce {
    let id = QuiesceId::from_uuid(world::ids::uuid::Uuid::from_u128(number));
    Quiesce { id, freeze: Freeze::Never, pauses: true, ends_with_copy: false }
}

async fn runs(running: &Running) -> bool {
    running.execute(QueryStatus).await.unwrap().running
}

#[test]
fn quiesced_guest_is_always_released() {
    if rerun_in_namespaces("quiesce::tests::quiesced_guest_is_always_released", "--mount", "mount -t tmpfs none /mnt") {
        return;
    }
    let (home, (spec, disk)) = (Path::new("/mnt"), halting_guest());
    let guest = spec.id;
    in_agent(home, async |guests| {
        guests.prepare(&spec, &disk).await.unwrap();
        guests.run(&spec, Run(1)).await.unwrap();
        let running = guests.tracked(guest).unwrap();
        let begin = async |request| guests.quiesces.begin(guest, guests.tracked(guest), request).await;
        let end = async |number| guests.quiesces.end(guest, guests.tracked(guest), pause(number).id).await;

        begin(pause(1)).await.unwrap();
        assert!(!runs(&running).await);
        assert_eq!(guests.find().await.unwrap()[0].observed, ObservedState::Running(Run(1)));
        assert!(end(1).await && end(1).await && runs(&running).await);

        begin(pause(2)).await.unwrap();
        guests.pause(guest, true).await.unwrap();
        assert!(!end(2).await && !runs(&running).await, "the owner's pause ends a quiesce, and stays");
        begin(pause(3)).await.unwrap();
        assert!(end(3).await && !runs(&running).await);
        begin(pause(4)).await.unwrap();
        guests.pause(guest, false).await.unwrap();
        assert!(!end(4).await, "the guest has run");

        begin(pause(1)).await.unwrap();
        assert!(runs(&running).await && !end(1).await, "an id begins once");
        let refused = begin(Quiesce { freeze: Freeze::Required, ..pause(5) }).await.unwrap_err().to_string();
        assert!(refused.contains("os_require_quiesce") && runs(&running).await, "{refused}");

        begin(Quiesce { ends_with_copy: true, ..pause(6) }).await.unwrap();
        guests.export(guest, &home.join("export")).await.unwrap();
        assert!(end(6).await);
        guests.export(guest, &home.join("again")).await.unwrap();
        assert!(!end(6).await, "the repeated copy is of a later moment");
        begin(pause(7)).await.unwrap();
    });

    in_agent(home, async |guests| {
        assert_eq!(guests.find().await.unwrap()[0].observed, ObservedState::Running(Run(1)));
        let running = guests.tracked(guest).unwrap();
        while !runs(&running).await {}
        guests.quiesces.begin(guest, guests.tracked(guest), pause(7)).await.unwrap();
        assert!(runs(&running).await && !guests.quiesces.end(guest, guests.tracked(guest), pause(7).id).await);
        guests.quiesces.begin(guest, guests.tracked(guest), pause(8)).await.unwrap();
    });

    let dir = home.join(format!("state/guests/{guest}"));
    let ((dead, agent), (channel, mut guest_agent)) = (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
    drop(dead);
    guest_agent.write_all(b"{\"return\": 1, \"id\": 4294967295}\n").unwrap();
    watchdog::watch(&dir, stored(pause(8).id), agent, channel.into()).unwrap();
    let request = BufReader::new(guest_agent).lines().next().unwrap().unwrap();
    assert!(request.contains("guest-fsfreeze-thaw"), "{request}");
    // Without the record, the next agent cannot be the one that resumes the guest.
    std::fs::remove_file(dir.join("quiesce.json")).unwrap();
    in_agent(home, async |guests| assert!(runs(&guests.find_running(guest).await.unwrap().unwrap()).await));
}
