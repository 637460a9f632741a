//! Failing servers, lagging replicas, concurrent passes and crashes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join;
use identity::directory::Mirror;
use identity::record::Membership;

use super::fake::{Fault, user_dn};
use super::{Cell, FIVE_MINUTES, PEOPLE, domain};
use crate::ldap::sync::Pass;
use crate::ldap::{Counts, SyncMode};

const BOTH: (&str, &str) = ("url", "ldaps://first, ldaps://second");

#[test]
fn failing_server_changes_no_record_and_is_reported() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let head = cell.head().await;
        for (fault, problem) in [
            (Fault::Down, "connection failed"),
            (Fault::Slow(3600), "did not finish"),
            (Fault::SizeLimit, "size limit"),
            (Fault::HalfLists, "omit 4 entries"),
            (Fault::Hides(&["uid=a", "uid=b", "uid=c"]), "3 users"),
            (Fault::Hides(&["entryUUID"]), "6 users"),
            (Fault::Hides(&["objectClass"]), "6 users"),
            (Fault::Hides(&["member"]), "2 groups"),
            (Fault::Hides(&["cn="]), "2 groups"),
        ] {
            cell.first().fault = Some(fault);
            cell.world.sleep(FIVE_MINUTES).await;
            assert_eq!(cell.head().await, head, "{fault:?}");
            cell.assert_problem(problem);
        }
        cell.first().fault = None;
        cell.world.sleep(FIVE_MINUTES).await;
        assert!(cell.directories.list_problems().is_empty());
    });
}

#[test]
fn mass_loss_awaits_confirmation_but_locks_do_not() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        cell.first().fault = Some(Fault::Hides(&["uid=a", "uid=b", "uid=c"]));
        cell.first().set_locked("dave", true);
        assert_eq!(cell.sync().await.counts, Counts { disabled: 1, ..Counts::default() });
        cell.assert_problem("mainstay ldap sync Default --force");
        cell.directories.synchronize(&domain(), SyncMode::Forced).await.unwrap();
        assert_eq!(cell.list_enabled().await, ["erin", "frank"]);
        assert!(cell.sync().await.problems.is_empty());
    });
}

#[test]
fn hidden_account_flags_enable_no_user() {
    world_sim::run(async {
        let cell = Cell::start(&[("user_enabled_attribute", "flags"), ("user_enabled_mask", "2")]).await;
        cell.first().set(&user_dn("bob"), "flags", &["514"]);
        assert_eq!(cell.sync().await.counts.disabled, 1);
        cell.first().fault = Some(Fault::Hides(&["flags"]));
        assert_eq!(cell.sync().await.counts.total(), 0);
        cell.assert_problem("6 users show no attribute flags");
    });
}

#[test]
fn lagging_replica_undoes_no_revocation() {
    world_sim::run(async {
        let cell = Cell::start(&[BOTH]).await;
        cell.first().set_locked("alice", true);
        cell.first().delete(&user_dn("bob"));
        cell.first().add_group("developers", &["alice"], &[]);
        cell.first().add_user("grace");
        cell.sync().await;
        cell.first().fault = Some(Fault::Down);
        assert_eq!(cell.sync().await.counts.total(), 0);
        cell.assert_problem("may lag");
        assert!(cell.log_in("alice").await.is_err());
        cell.log_in("carol").await.unwrap();

        // A deletion on the replica cannot be distinguished from a user that it has never received.
        cell.network.second.lock().delete(&user_dn("dave"));
        cell.world.sleep(FIVE_MINUTES).await;
        assert_eq!(cell.list_enabled().await, ["carol", "erin", "frank"]);
        assert!(cell.list_groups("erin").await.is_empty());

        let mut current = cell.first().clone();
        current.fault = None;
        current.set_locked("alice", false);
        *cell.network.second.lock() = current;
        cell.sync().await;
        assert_eq!(cell.list_enabled().await, ["alice", "carol", "dave", "erin", "frank", "grace"]);
    });
}

#[test]
fn slow_pass_cannot_overwrite_a_newer_one() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let other = cell.add_process(&cell.world).await;
        cell.world.sleep(Duration::from_secs(5)).await;
        cell.first().set(&user_dn("alice"), "mail", &["old"]);
        cell.first().fault = Some(Fault::Slow(10));
        let overtaking = async {
            cell.world.sleep(Duration::from_secs(5)).await;
            cell.first().fault = None;
            cell.first().set(&user_dn("alice"), "mail", &["new"]);
            other.synchronize(&domain(), SyncMode::Guarded).await.unwrap()
        };
        let (slow, fast) = join(cell.sync(), overtaking).await;
        assert_eq!([slow.counts.total(), fast.counts.total()], [0, 1]);
        assert_eq!(cell.find_user("alice").await.email, "new");
    });
}

#[test]
fn import_continues_after_a_crash_at_each_commit() {
    for seed in 0..3 {
        world_sim::run_seed(seed, async {
            let cell = Cell::start(&[("page_size", "0"), ("sync_interval", "2m")]).await;
            cell.world.sleep(Duration::from_secs(5)).await;
            let names: Vec<_> = (0..70).map(|number| format!("user{number}")).collect();
            names.iter().for_each(|name| cell.first().add_user(name));
            cell.first().add_group("developers", &names.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
            let view = store::View::open(&cell.world, cell.store.clone(), Vec::new()).await.unwrap();
            let mut crashes = 0;
            while cell.identity.all::<Membership>().await.unwrap().len() != 2 * names.len() + 1 {
                let head = cell.head().await;
                let (exec, process, world) = world_sim::process(&format!("api-{crashes}"));
                cell.add_process(&world).await.start();
                view.advanced(head).await;
                exec.kill(process);
                crashes += 1;
            }
            assert!((3..=8).contains(&crashes), "{crashes}");
            assert_eq!(cell.list_enabled().await.len(), names.len() + PEOPLE.len());
            assert_eq!(cell.sync().await.counts.total(), 0);
        });
    }
}

#[test]
fn oversized_directory_still_revokes() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        cell.first().add_user("grace");
        cell.first().set_locked("bob", true);
        let mut mirror = Mirror::open(&cell.identity, &domain()).await.unwrap();
        mirror.records_max = 13;
        let mut lagging_since = BTreeMap::new();
        let pass =
            Pass { directories: &cell.directories, mirror, lagging_since: &mut lagging_since, mode: SyncMode::Guarded };
        let report = Box::pin(pass.run()).await.unwrap();
        assert_eq!(report.counts, Counts { disabled: 1, ..Counts::default() });
        assert!(report.problems[0].contains("limits.domain_mib"));
    });
}
