//! Several archives on one store, on simulated time, calling each other through the RPC stack.

mod cluster;
mod exports;
mod pages;
mod tampering;

use std::sync::atomic::Ordering;

use prost::Message;
use store::Generation;

use crate::Filter;
use cluster::{Cluster, entry, numbers, pass};

#[test]
fn entries_move_to_every_replica_and_writes_stop() {
    world_sim::run(async {
        let mut cluster = Cluster::start(3).await;
        cluster.write(10).await;
        assert_eq!(cluster.read(1).await, numbers(10), "entries in the store are included");
        pass(5).await;
        assert_eq!(cluster.backlog(), 0);
        cluster.assert_complete().await;
        let (revision, files) = (cluster.store.head().await.unwrap(), cluster.hosts[0].disk.copy());
        assert!(cluster.hosts.iter().all(|host| host.disk.copy() == files));
        pass(3 * 86_400).await;
        assert_eq!((cluster.store.head().await.unwrap(), cluster.hosts[0].disk.copy()), (revision, files));
    });
}

#[test]
fn high_rate_needs_about_one_commit_per_98_entries() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        for _ in 0..4 {
            cluster.write(3000).await;
            pass(1).await;
            assert!(cluster.backlog() <= 12_000);
        }
        pass(8).await;
        assert_eq!(cluster.backlog(), 0);
        let commits = cluster.commits.load(Ordering::Relaxed);
        assert!(commits <= 12_000 / 98 + 12, "{commits}");
        cluster.assert_complete().await;
    });
}

#[test]
fn kills_neither_lose_nor_duplicate_entries() {
    for (seed, hosts) in (0..12).zip([1, 2, 3].into_iter().cycle()) {
        world_sim::run_seed(seed, async move {
            let (mut cluster, world) = (Cluster::start(hosts).await, world_sim::world());
            for _ in 0..12 {
                cluster.write(1 + world.random_below(220)).await;
                // A batch begins after two seconds, and its steps take milliseconds.
                let millis = 1995 + world.random_below(50) + 8000 * u64::from(world.random_below(4) == 0);
                world.sleep(std::time::Duration::from_millis(millis)).await;
                let host = if world.random_below(2) == 0 { 0 } else { world.random_below(hosts as u64) as usize };
                cluster.kill(host);
                if world.random_below(4) > 0 {
                    cluster.boot_all().await;
                }
            }
            cluster.boot_all().await;
            pass(90).await;
            assert_eq!(cluster.backlog(), 0);
            cluster.assert_complete().await;
        });
    }
}

#[test]
fn hanging_replica_is_reported_and_catches_up() {
    for hanging in [0, 2] {
        world_sim::run(async move {
            let mut cluster = Cluster::start(3).await;
            cluster.pause(hanging);
            for second in 0..40 {
                cluster.write(10).await;
                pass(1).await;
                assert!(cluster.backlog() <= if second < 20 { 160 } else { 50 }, "{second}: {}", cluster.backlog());
            }
            let problems = cluster.problems();
            assert!(problems.contains(&format!("c{hanging} does not store the audit log")), "{problems}");
            cluster.resume(hanging);
            pass(60).await;
            cluster.assert_complete().await;
        });
    }
}

#[test]
fn new_host_fetches_the_whole_log() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        cluster.kill(1);
        cluster.write_days(3, 20).await;
        cluster.boot_all().await;
        pass(10).await;
        cluster.kill(0);
        assert_eq!(cluster.read(1).await, numbers(60));
    });
}

#[test]
fn entries_stay_in_the_store_while_all_disks_are_full() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        cluster.hosts.iter().for_each(|host| host.disk.fill());
        cluster.write(5).await;
        pass(30).await;
        assert_eq!((cluster.backlog(), cluster.read(0).await), (5, numbers(5)));
        assert!(cluster.problems().contains("accumulate in the store"), "{}", cluster.problems());
        cluster.hosts[1].disk.heal();
        pass(30).await;
        assert_eq!(cluster.backlog(), 0);
        assert!(cluster.problems().contains("no space left"), "{}", cluster.problems());
        cluster.hosts[0].disk.heal();
        pass(60).await;
        cluster.assert_complete().await;
    });
}

#[test]
fn expiry_deletes_files_and_is_not_a_finding() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        cluster.configure("audit.retention_days", "2");
        cluster.write_days(4, 5).await;
        for host in 0..2 {
            let entries = cluster.read(host).await;
            assert!(entries.len() < 20 && entries.ends_with(&numbers(20)[10..]), "{entries:?}");
        }
        for report in cluster.archive(0).verify().await {
            assert!(report.findings.is_empty() && report.notes[0].contains("have expired"), "{report:?}");
        }
        assert_eq!(cluster.problems(), "");
    });
}

#[test]
fn clock_jump_expires_nothing() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.write_days(2, 5).await;
        for days in [500, -500, 0] {
            cluster.set_clock(0, days);
            cluster.write(5).await;
            pass(20).await;
        }
        cluster.assert_complete().await;
    });
}

#[test]
fn wrongly_confirmed_clock_spares_other_replicas() {
    world_sim::run(async {
        let mut cluster = Cluster::start(2).await;
        cluster.write_days(1, 5).await;
        // The fixture's guards trust the clock that they start with.
        for days in [500, 0] {
            cluster.kill(0);
            cluster.set_clock(0, days);
            cluster.boot_all().await;
            cluster.write(5).await;
            pass(20).await;
        }
        let mut scan = cluster.archive(1).search(Filter::default()).await.unwrap();
        let first = scan.next().await.unwrap().unwrap().remove(0);
        assert_eq!(
            (first.request_id.as_str(), scan.expired_before()),
            ("0", Some(world::Wall::from_micros(first.at_us)))
        );

        cluster.configure("audit.retention_days", "1");
        cluster.write_days(3, 5).await;
        assert!(cluster.read(1).await[0] >= 15, "the segment from the future blocks expiry");
    });
}

#[test]
fn restore_continues_the_chain_with_or_without_files() {
    for has_files in [true, false] {
        world_sim::run(async move {
            let mut cluster = Cluster::start(1).await;
            cluster.write_days(1, 5).await;
            let backup = cluster.backup();
            cluster.write_days(1, 5).await;
            cluster.kill(0);
            if !has_files {
                cluster.hosts[0].disk.replace(Default::default());
            }
            cluster.restore(backup, Generation::new(1).unwrap()).await;
            cluster.write_days(1, 5).await;
            let report = cluster.archive(0).verify().await.remove(0);
            assert!(report.findings.is_empty() && report.head_block.starts_with("1."), "{report:?}");
            let mut scan = cluster.archive(0).search(Filter::default()).await.unwrap();
            let found = scan.newest(100).await.unwrap().0;
            let (note, count) = match has_files {
                true => ("chained after the backup from which the cell was restored: block 0.2", 15),
                false => ("absent when the cell was restored: block 0.1", 5),
            };
            assert_eq!((&report.notes[..], found.len()), (&[note.to_owned()][..], count));
            assert!(found.is_sorted_by(|one, next| one.sequence < next.sequence));
            assert_eq!((scan.warnings().is_empty(), cluster.problems()), (has_files, String::new()));
        });
    }
}

#[test]
fn filters_match_ids_names_and_times_in_files_and_store() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.write_days(3, 10).await;
        let since_us = world_sim::world().wall().as_micros();
        cluster.write(10).await;
        assert_eq!(cluster.hosts[0].disk.copy().keys().filter(|name| name.ends_with(".index")).count(), 2);
        let one = |text: &str| vec![text.to_owned()];
        let all = Filter::default;
        for (filter, limit, expected, has_more) in [
            (Filter { resources: one("WEB-3"), ..all() }, 9, vec![3], false),
            (Filter { resources: one("id-35"), ..all() }, 9, vec![35], false),
            (Filter { resources: one("user-1"), ..all() }, 9, vec![], false),
            (Filter { users: one("User-1"), ..all() }, 9, vec![1, 11, 21, 31], false),
            (Filter { users: one("uid-1"), ..all() }, 2, vec![21, 31], true),
            (Filter { users: one("user-1"), projects: one("owner-2"), ..all() }, 9, vec![11], false),
            (Filter { projects: one("Scope-12"), ..all() }, 9, vec![12], false),
            (Filter { projects: one("scope-id-12"), ..all() }, 9, vec![12], false),
            (Filter { users: one("user-2"), since_us, ..all() }, 9, vec![32], false),
            (Filter { users: one("user-2"), until_us: Some(since_us), ..all() }, 3, vec![2, 12, 22], false),
        ] {
            let (found, more) = cluster.archive(0).search(filter.clone()).await.unwrap().newest(limit).await.unwrap();
            let found = found.into_iter().map(|found| audit_log::Entry::decode(found.entry).unwrap().request_id);
            let expected: Vec<String> = expected.into_iter().map(|number| entry(number, 0).request_id).collect();
            assert_eq!((found.collect::<Vec<_>>(), more), (expected, has_more), "{filter:?}");
        }
    });
}

#[test]
fn names_match_in_any_case_by_domain_and_after_deletion() {
    use audit_log::{Actor, Entry, StoredEntry, resource};
    use store::{Record, Txn};

    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        let stored = StoredEntry(Entry {
            actor: Some(Actor { name: "Jürgen@example.org".into(), domain: "Corp".into(), ..Actor::default() }),
            resources: vec![resource("project", "p1", "Équipe"), resource("server", "s1", "équipe")],
            ..entry(1000, world_sim::world().wall().as_micros())
        });
        let mut txn = Txn::new();
        txn.create(stored.key(), Record::encode(&stored));
        cluster.store.commit(txn).await.unwrap();
        // Its segment gets an index when a later one begins.
        cluster.write_days(2, 1).await;
        for (user, count) in [("JÜRGEN@example.org", 1), ("jürgen@example.org@corp", 1), ("Jürgen@example.org@x", 0)]
        {
            let filter = Filter { users: vec![user.to_owned()], ..Filter::default() };
            let (found, _) = cluster.archive(0).search(filter).await.unwrap().newest(9).await.unwrap();
            assert_eq!(found.len(), count, "{user}");
        }
        assert_eq!(cluster.archive(0).logged_projects("ÉQUIPE", 0).await.unwrap(), ["p1"]);
    });
}
