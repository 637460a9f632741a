//! An etcd that returns to a copy of its data, under the same cluster id, while a client is silent.

use std::process::Command;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use store::{Key, KeyRange, Revision, Store};
use test_servers::etcd::Etcd;

use super::{create, start, store};
use crate::wire::{self, pb};
use crate::{EtcdStore, HistoryBreak};

/// Replaces the directory `to` with a copy of `from`, while the member is stopped.
fn copy_data(etcd: &mut Etcd, from: &str, to: &str) {
    etcd.member(0).kill();
    let _absent = std::fs::remove_dir_all(etcd.dir().join(to));
    assert!(Command::new("cp").args(["-a", from, to]).current_dir(etcd.dir()).status().unwrap().success());
    etcd.member(0).restart();
    etcd.healthy();
}

/// Commits until the cell has passed `revision`.
async fn write_past(writer: &EtcdStore, revision: Revision) -> Revision {
    let mut newest = writer.head().await.unwrap();
    while newest <= revision {
        newest = writer.commit(create(&format!("new/{newest}"))).await.unwrap();
    }
    newest
}

async fn assert_refuses(client: &EtcdStore, seen: Revision, fault: HistoryBreak) {
    client.commit(create("mixed")).await.unwrap_err();
    assert_eq!(client.head().await.unwrap_err().reason, fault.to_string());
    client.watch(&KeyRange::all(), seen).await.unwrap().next().await.unwrap_err();
    assert_eq!(client.wait_for_history_break().now_or_never(), Some(fault));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_saw_a_lost_commit_refuses_for_good() {
    let mut etcd = start(1);
    let [writer, early, watcher, bumped, late, unaffected] = [(); 6].map(|()| store(&etcd, "restored"));
    let saved = writer.commit(create("saved")).await.unwrap();
    copy_data(&mut etcd, "m0", "copy");
    unaffected.head().await.unwrap();
    let (key, range_end) = unaffected.reader.keys.watched();
    let from_now = pb::WatchCreateRequest { key, range_end, start_revision: 0, fragment: true };
    let (_, mut buffered) = unaffected.reader.etcd.watch(from_now).await.unwrap();
    let lost = write_past(&writer, saved.next().next()).await;
    for reader in [&early, &bumped, &late] {
        reader.get(&Key::from("saved")).await.unwrap();
    }
    let before_lost = Revision::from_u64(lost.as_u64() - 1);
    watcher.watch(&KeyRange::all(), before_lost).await.unwrap().next().await.unwrap();
    let fault = HistoryBreak::SetBack(lost.as_u64());

    copy_data(&mut etcd, "copy", "m0");
    assert_refuses(&early, lost, fault).await;
    let restarted = store(&etcd, "restored");
    let newest = write_past(&restarted, lost).await;
    for client in [&early, &writer, &watcher] {
        assert_refuses(client, lost, fault).await;
    }
    restarted.reader.etcd.compact(newest.as_u64()).await.unwrap();
    assert_refuses(&late, lost, fault).await;
    assert_eq!(unaffected.get(&Key::from("mixed")).await, Ok(None));
    assert!(!matches!(buffered.next().await, Some(Ok(_))), "events of the lost history are discarded");

    // As `etcdutl snapshot restore --bump-revision --mark-compacted` leaves it.
    copy_data(&mut etcd, "copy", "m0");
    let other = store(&etcd, "other");
    other.reader.etcd.compact(write_past(&other, lost).await.as_u64()).await.unwrap();
    assert_refuses(&bumped, lost, fault).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_history_continues_only_with_proof() {
    let mut etcd = start(1);
    let [writer, proven, unproven] = [(); 3].map(|()| store(&etcd, "compacted"));
    writer.commit(create("first")).await.unwrap();
    proven.head().await.unwrap();
    // The previous release does not name the committer.
    let success = vec![wire::put(writer.reader.keys.head(), Bytes::from_static(&[0; 8]))];
    writer.reader.etcd.change(pb::TxnRequest { success, ..pb::TxnRequest::default() }).await.unwrap();
    let seen = unproven.head().await.unwrap();
    let newest = write_past(&writer, seen).await;
    writer.reader.etcd.compact(newest.as_u64()).await.unwrap();
    etcd.member(0).kill();
    etcd.member(0).restart();
    etcd.healthy();
    assert_eq!(proven.head().await, Ok(newest));
    assert_refuses(&unproven, seen, HistoryBreak::Unproven(seen.as_u64())).await;
}
