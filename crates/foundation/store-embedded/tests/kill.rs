//! Real processes, real kills: every acknowledged commit survives, and none is applied partially.
//!
//! The parent starts this same test binary as its child; the child commits in a loop from several tasks and prints each
//! acknowledgement. It is killed with SIGKILL at some moment, and the store is reopened.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use store::{CommitError, Key, KeyRange, Revision, Store, Txn};
use store_embedded::{NoObserver, Settings, open, open_with};

/// Passes the store's directory to a child; without it, the child's test does nothing.
const CHILD_DIR: &str = "MAINSTAY_TEST_STORE_DIR";
/// The first record number of a child, so that two children use different keys.
const CHILD_FIRST: &str = "MAINSTAY_TEST_STORE_FIRST";
const KILLS: u64 = 25;
const WRITERS: u64 = 16;
/// Extra bytes in each commit of the child: about 270 commits then fill the WAL, so that kills also hit checkpoints.
const BULK_BYTES: usize = 60_000;

fn record(number: u64) -> Key {
    Key::from(format!("record/{number:08}"))
}

/// Writes a record and updates the record counter atomically; every third commit deletes the previous record.
fn commit_number(number: u64) -> Txn {
    let mut txn = Txn::new();
    txn.create(record(number), vec![7; 300]);
    if number % 3 == 2 {
        txn.exists(record(number - 1)).delete(record(number - 1));
    } else {
        txn.add(Key::from("count"), 1, None);
    }
    txn
}

fn start(test: &str, dir: &Path, first: u64) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture"])
        .env(CHILD_DIR, dir)
        .env(CHILD_FIRST, first.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

fn child_dir() -> Option<PathBuf> {
    std::env::var_os(CHILD_DIR).map(PathBuf::from)
}

/// The child: commits until it is killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_that_commits() {
    let Some(dir) = child_dir() else { return };
    let first: u64 = std::env::var(CHILD_FIRST).unwrap().parse().unwrap();
    // Small, so that kills also hit flushes of the log.
    let settings = Settings { recent_rows_max: 100 };
    let broken = |reason| panic!("broken: {reason}");
    let store = Arc::new(open_with(&dir.join("store.db"), broken, NoObserver, settings).unwrap());
    let writer = |writer: u64| {
        let store = Arc::clone(&store);
        async move {
            for round in 0..=u64::MAX {
                let start = first + (round * WRITERS + writer) * 3;
                for number in start..start + 3 {
                    let mut txn = commit_number(number);
                    txn.put(Key::from(format!("bulk/{}", number % 64)), vec![7; BULK_BYTES]);
                    let revision = store.commit(txn).await.unwrap();
                    // One write per line: the kill can truncate only the last line.
                    std::io::stdout().write_all(format!("acked {number} {revision}\n").as_bytes()).unwrap();
                }
            }
        }
    };
    futures_util::future::join_all((0..WRITERS).map(writer)).await;
}

async fn check(dir: &Path, acked: &BTreeSet<(u64, u64)>) -> u64 {
    let store = open(&dir.join("store.db"), |reason| panic!("broken: {reason}")).unwrap();
    let page = store.range(&KeyRange::prefix(b"record/"), usize::MAX).await.unwrap();
    let count = store.get(&Key::from("count")).await.unwrap().map_or(0, |entry| entry.counter());
    assert_eq!(count, page.entries.len() as u64, "the counter is not the sum of the records");
    let found: BTreeSet<Key> = page.entries.into_iter().map(|(key, _)| key).collect();
    for (number, revision) in acked {
        assert!(Revision::from_u64(*revision) <= page.revision, "revision {revision} was acknowledged");
        let deleted = number % 3 == 1 && !found.contains(&record(*number));
        assert!(
            found.contains(&record(*number)) || (deleted && found.contains(&record(number + 1))),
            "record {number}, acknowledged at revision {revision}, is gone"
        );
        if number % 3 == 2 {
            assert!(!found.contains(&record(number - 1)), "an acknowledged deletion of {} is undone", number - 1);
        }
    }
    store.close().await;
    count
}

#[tokio::test]
async fn acknowledged_commits_survive_sigkill() {
    if child_dir().is_some() {
        return;
    }
    let dir = tempfile::TempDir::new().unwrap();
    let mut acked = BTreeSet::new();
    let mut records = 0;
    for kill in 0..KILLS {
        let before = acked.len();
        let mut child = start("child_that_commits", dir.path(), kill * 3_000_000);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        // Kill at a different moment each time, and never before the first reply. Lines that the child wrote before it
        // died stay in the pipe and count as acknowledged too.
        while (acked.len() - before) as u64 <= (kill * 37) % 400 {
            parse(&lines.next().expect("the child runs until it is killed").unwrap(), &mut acked);
        }
        child.kill().unwrap();
        child.wait().unwrap();
        lines.map_while(Result::ok).for_each(|line| parse(&line, &mut acked));
        records = check(dir.path(), &acked).await;
    }
    println!("{KILLS} kills, {} acknowledged transactions, {records} records", acked.len());
}

/// Adds an acknowledgement; other lines are the test runner's, and the last one may be truncated.
fn parse(line: &str, acked: &mut BTreeSet<(u64, u64)>) {
    if let Some(numbers) = line.split("acked ").nth(1)
        && let Some((number, revision)) = numbers.split_once(' ')
        && let (Ok(number), Ok(revision)) = (number.parse(), revision.parse())
    {
        acked.insert((number, revision));
    }
}

/// The child: fills its disk, checks the refusal, frees space and continues.
#[tokio::test]
async fn child_on_a_small_disk() {
    let Some(dir) = child_dir() else { return };
    // This process has its own mount namespace, so the small disk is private and disappears with it.
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=4m", "none"]).arg(&dir).status().unwrap();
    assert!(mounted.success(), "cannot mount the small disk");
    let ballast = dir.join("ballast");
    std::fs::write(&ballast, vec![0; 1 << 20]).unwrap();
    let store = open(&dir.join("store.db"), |reason| panic!("broken: {reason}")).unwrap();
    let mut number = 0;
    let refused = loop {
        match store.commit(commit_number(number)).await {
            Ok(_) => number += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommitError::NotNow { .. }), "{refused:?}");
    let full_at = number;
    assert!(full_at > 50, "it was full after {full_at} commits already");
    for _ in 0..3 {
        assert!(matches!(store.commit(commit_number(number)).await, Err(CommitError::NotNow { .. })), "still full");
    }
    assert!(store.get(&record(number - 1)).await.unwrap().is_some(), "reads continue");
    std::fs::remove_file(&ballast).unwrap();
    while number < full_at + 30 {
        store.commit(commit_number(number)).await.expect("there is space again");
        number += 1;
    }
    store.close().await;
    let acked = (0..number).map(|number| (number, number + 1)).collect();
    check(&dir, &acked).await;
    println!("went on: full after {full_at} commits, {number} in the end");
}

#[tokio::test]
async fn a_full_disk_refuses_and_recovers() {
    if child_dir().is_some() {
        return;
    }
    let dir = tempfile::TempDir::new().unwrap();
    let may = Command::new("unshare").args(["--user", "--map-root-user", "--mount", "true"]).status();
    if !may.is_ok_and(|status| status.success()) {
        // `without_space_commits_are_refused_until_there_is_some` covers the engine's part everywhere.
        println!("mount namespaces are not available on this machine: skipped");
        return;
    }
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount"])
        .arg(std::env::current_exe().unwrap())
        .args(["child_on_a_small_disk", "--exact", "--nocapture"])
        .env(CHILD_DIR, dir.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("went on"), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
}
