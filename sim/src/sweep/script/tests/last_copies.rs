//! Sequences of failures after which a copy that is normally erased has the only data.

use std::sync::Arc;
use std::time::Duration;

use coordinator::Operation;
use driver::{FailureCode, GuestId};
use driver_fake::{DriverCall, Latency};
use parking_lot::Mutex;
use recycle_bin::BinEntry;
use servers::action::Action;
use servers::recycle::replaced::is_unconfirmed;
use servers::{Migration, Server};
use store::{KeyRange, Record};
use volumes::VolumeRecord;

use super::{SIZE, run_in};
use crate::cell::{Cell, Daemon, Size};
use crate::sweep::script::changes::test_server;
use crate::sweep::script::removed_nodes::{kill, remove};
use crate::sweep::script::stopped_rollbacks::rewrite_all;
use crate::sweep::script::{Change, Script, ServerBackupCase, cx, disks};
use crate::sweep::trial::wait_idle;

const TWO_HOSTS: Size = Size { agents: 2, nodes: 1, ..SIZE };
const SLOW: Latency = Latency { min: Duration::from_secs(20), spread: Duration::ZERO };
/// Shorter than any message takes.
const POLL_INTERVAL: Duration = Duration::from_micros(50);
/// Several retries of a step.
const SETTLING: Duration = Duration::from_secs(180);

/// The test server before its script's request.
struct Original {
    guest: GuestId,
    node: String,
    /// The content of its root disk.
    content: u64,
    /// The volume of its root disk, if that is one.
    root: Option<VolumeRecord>,
}

/// Sends the request of `script` for a server that has written to its root disk.
async fn begin(cell: &Arc<Cell>, script: Script, slow_call: Option<DriverCall>) -> Original {
    let oracle = Mutex::default();
    script.prepare(cell, 0, &oracle).await;
    wait_idle(cell).await.unwrap();
    let server = test_server(cell).unwrap();
    let content = cell.machine.write_disk(server.id.guest()).unwrap();
    let root = disks::all::<VolumeRecord>(cell).into_iter().find(VolumeRecord::is_local_server_disk);
    cell.machine.faults(|faults| faults.latency.extend(slow_call.map(|call| (call, SLOW))));
    script.execute(cell, &oracle).await;
    Original { guest: server.id.guest(), node: server.node.unwrap(), content, root }
}

/// The content of the pinned disks with this name, which `node` has confirmed.
fn read_retained(cell: &Cell, node: &str, name: &str) -> Option<u64> {
    let pinned = disks::all::<BinEntry>(cell).into_iter().filter(|entry| entry.is_pinned && !is_unconfirmed(entry));
    let copy = pinned.filter_map(|entry| entry.saved::<Server>().ok()).find(|server| server.name == name)?;
    cell.machine.disk_content(node, copy.id.guest())
}

/// Kills both nodes of a migration at its switch, and restarts the source. Returns the destination.
async fn lose_destination_after_switch(cell: &Arc<Cell>, original: &Original) -> String {
    let destination = loop {
        if let Some(node) = test_server(cell).unwrap().node.filter(|node| *node != original.node) {
            break node;
        }
        cell.outside.sleep(POLL_INTERVAL).await;
    };
    kill(cell, &destination);
    let source = kill(cell, &original.node);
    cell.outside.sleep(SLOW.min).await;
    cell.start(source);
    cell.outside.sleep(SETTLING).await;
    assert_eq!(cell.machine.disk_content(&original.node, original.guest), Some(original.content));
    destination
}

#[test]
fn late_source_retains_the_last_copy() {
    run_in(TWO_HOSTS, |cell| async move {
        let original = begin(&cell, Script::Change(Change::Live), None).await;
        remove(&cell, &lose_destination_after_switch(&cell, &original).await).await;
        cell.outside.sleep(SETTLING).await;
        assert_eq!(read_retained(&cell, &original.node, "it-before-migration"), Some(original.content));
        assert!(disks::all::<Migration>(&cell)[0].stale_copy.is_none());
    });
    run_in(TWO_HOSTS, |cell| async move {
        let original = begin(&cell, Script::Change(Change::LiveWithVolume), None).await;
        remove(&cell, &lose_destination_after_switch(&cell, &original).await).await;
        cell.outside.sleep(SETTLING).await;
        assert_eq!(cell.machine.volumes(&original.node).len(), 1);
    });
}

#[test]
fn late_source_erases_its_copy_when_the_destination_is_back() {
    run_in(TWO_HOSTS, |cell| async move {
        let original = begin(&cell, Script::Change(Change::LiveWithVolume), None).await;
        let destination = lose_destination_after_switch(&cell, &original).await;
        cell.start(kill(&cell, &destination));
        cell.outside.sleep(SETTLING).await;
        assert_eq!(cell.machine.disk_content(&original.node, original.guest), None);
        assert!(cell.machine.volumes(&original.node).is_empty() && disks::all::<BinEntry>(&cell).is_empty());
    });
}

#[test]
fn destination_that_is_fenced_at_the_switch_retains_its_disk() {
    run_in(TWO_HOSTS, |cell| async move {
        let original = begin(&cell, Script::Change(Change::Live), Some(DriverCall::FinishMigration)).await;
        while cell.machine.calls(DriverCall::FinishMigration) == 0 {
            cell.outside.sleep(POLL_INTERVAL).await;
        }
        let destination = cell.nodes().into_iter().find(|node| *node != original.node).unwrap();
        let Daemon::Agent(host) = kill(&cell, &destination) else { panic!("a node has an agent") };
        cell.switch_off(host);
        let node = destination.clone();
        let fence = cell.ask(|control| {
            Box::pin(async move {
                control.migrations.fence(&cx(&control, "req-fence"), &node, Some("an operator"), (false, 1)).await
            })
        });
        fence.await;
        cell.outside.sleep(SETTLING).await;
        cell.switch_on(host);
        cell.outside.sleep(SETTLING).await;
        assert!(read_retained(&cell, &destination, "it-failed-migration").is_some());
        assert_eq!(cell.machine.disk_content(&original.node, original.guest), Some(original.content));
    });
}

/// Stops the operation of `script` before its node destroys the guest, and resumes it as a restored cell does.
async fn resume_in_restored_cell(cell: &Arc<Cell>, script: Script) -> Original {
    let original = begin(cell, script, None).await;
    let server = KeyRange::prefix(test_server(cell).unwrap().key().as_bytes());
    let read_revision = || cell.store.durable().range(&server, 1).entries[0].1.modified;
    while cell.machine.calls(DriverCall::Stop) == 0 {
        cell.outside.sleep(POLL_INTERVAL).await;
    }
    // The next write of the server is the last step before the point of no return.
    let stopped = read_revision();
    while read_revision() == stopped {
        cell.outside.sleep(POLL_INTERVAL).await;
    }
    cell.kill(Daemon::Coordinator(0));
    rewrite_all::<Operation>(cell, |operation| operation.restores = 1).await;
    cell.start(Daemon::Coordinator(0));
    cell.outside.sleep(SETTLING).await;
    original
}

#[test]
fn restored_cell_retains_the_disk_of_a_resumed_shelve() {
    run_in(TWO_HOSTS, |cell| async move {
        let original = resume_in_restored_cell(&cell, Script::Change(Change::Shelve)).await;
        assert_eq!(read_retained(&cell, &original.node, "it-before-repair"), Some(original.content));
    });
}

#[test]
fn restored_cell_fails_a_resumed_rollback_and_erases_nothing() {
    run_in(TWO_HOSTS, |cell| async move {
        let original = resume_in_restored_cell(&cell, Script::ServerBackup(ServerBackupCase::RollBack)).await;
        let root = original.root.expect("the backup has made it a volume");
        let pinned = disks::all::<BinEntry>(&cell).into_iter().filter(|entry| entry.is_pinned);
        let retained =
            pinned.filter_map(|entry| entry.saved::<VolumeRecord>().ok()).find(|volume| volume.id == root.id);
        assert_eq!(retained.map(|volume| volume.name).as_deref(), Some("it-root-before-repair"));
        assert!(cell.machine.volumes(&original.node).contains_key(&root.id));
        assert!(disks::all::<VolumeRecord>(&cell).iter().any(|volume| volume.fault.is_some()));
        assert_eq!(cell.machine.calls(DriverCall::Erase), 0);
        let action = disks::all::<Action>(&cell).into_iter().find(|action| action.request_id == "req-roll-back");
        assert_eq!(action.unwrap().message.map(|failure| failure.code()), Some(FailureCode::CloudRestored));
        assert!(test_server(&cell).unwrap().node.is_some());
    });
}
