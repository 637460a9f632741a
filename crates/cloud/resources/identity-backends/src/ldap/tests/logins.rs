//! Logins with a directory's password.

use futures_util::future::{Either, join_all, select};
use identity::login::LoginError;

use super::fake::{Fault, group_dn, user_dn};
use super::{Cell, domain};
use crate::ldap::Refusal;

#[test]
fn typed_names_are_values_and_never_filters() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        cell.first().set(&user_dn("alice"), "mail", &["a@mail.test"]);
        cell.first().set(&user_dn("bob"), "mail", &["alice@corp.test"]);
        cell.log_in("bob").await.unwrap();
        let head = cell.head().await;
        for name in ["alice", " ALICE ", "Alice@CORP.test", "corp\\alice", "a@mail.test"] {
            let token = cell.log_in(name).await.unwrap();
            assert_eq!(cell.identity.authenticate(&token).await.unwrap().user_name, "alice");
        }
        cell.first().binds.clear();
        for name in ["*", "al*", "alice)(uid=*", "alice)", "\\61lice", "alice\0", "other\\alice", "alice@other", " "] {
            assert!(matches!(cell.log_in(name).await, Err(LoginError::Refused(_))), "{name}");
        }
        for password in ["", "\0", "\0x"] {
            assert_eq!(cell.log_in_with("alice", password).await, Err(LoginError::Refused("the password is empty")));
        }
        assert!(cell.first().binds.iter().all(|dn| dn == "cn=reader"));
        assert_eq!(cell.head().await, head, "the login of a known user writes no record");
    });
}

#[test]
fn wrong_password_is_tried_once_and_imports_no_user() {
    world_sim::run(async {
        let cell = Cell::start(&[("url", "ldaps://first ldaps://second")]).await;
        cell.first().add_user("grace");
        assert!(matches!(cell.log_in_with("grace", "wrong").await, Err(LoginError::Refused(_))));
        assert!(cell.network.second.lock().binds.is_empty());
        assert_eq!(cell.list_enabled().await.len(), 6);
        assert!(join_all((0..3).map(|_| cell.log_in("grace"))).await.iter().all(Result::is_ok));
        assert_eq!(cell.list_enabled().await.len(), 7);
    });
}

#[test]
fn only_one_login_waits_for_a_server_that_hangs() {
    world_sim::run(async {
        let cell = Cell::start(&[("url", "ldaps://first,ldaps://second")]).await;
        cell.first().fault = Some(Fault::Slow(3600));
        cell.first().binds.clear();
        for _ in 0..3 {
            cell.log_in("alice").await.unwrap();
        }
        assert_eq!(cell.first().binds.len(), 1);
        cell.network.second.lock().fault = Some(Fault::Slow(3600));
        let waiting = join_all((0..100).map(|_| cell.log_in("alice")));
        let Either::Right((local, waiting)) = select(waiting, Box::pin(cell.log_in_with("admin", "Local-0"))).await
        else {
            panic!("the local login has waited for the directory");
        };
        local.unwrap();
        assert!(waiting.await.iter().all(|login| *login == Err(LoginError::DirectoryUnavailable)));
    });
}

#[test]
fn namesake_in_the_directory_is_not_the_local_admin() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        cell.first().add_user("admin");
        assert!(cell.log_in("admin").await.is_err());
        let namesake = cell.identity.authenticate(&cell.log_in("ADMIN").await.unwrap()).await.unwrap();
        assert!(namesake.user_name.starts_with("admin ("));
        assert_eq!(cell.sync().await.counts.total(), 0);
        cell.log_in_with("admin", "Local-0").await.unwrap();
        assert_eq!(
            cell.directories.diagnose(&domain(), "admin", None).await.unwrap().refusal,
            Some(Refusal::LocalUser)
        );
    });
}

#[test]
fn copied_id_gives_no_account_and_no_group() {
    world_sim::run(async {
        let cell = Cell::start(&[("user_id_attribute", "cn")]).await;
        cell.first().set(&user_dn("dave"), "cn", &["alice"]);
        assert!(matches!(cell.log_in("dave").await, Err(LoginError::Refused(reason)) if reason.starts_with("several")));
        cell.first().add_user("grace");
        cell.first().add_group("copy", &["grace"], &[]);
        cell.first().set(&group_dn("copy"), "cn", &["engineering"]);
        cell.log_in("grace").await.unwrap();
        assert!(cell.list_groups("grace").await.is_empty());
        assert_eq!(cell.sync().await.skipped.len(), 2);
        assert!(cell.list_groups("grace").await.is_empty());
    });
}

#[test]
fn diagnosis_names_the_setting_that_excludes_an_entry() {
    world_sim::run(async {
        let cell = Cell::start(&[("user_filter", "(| (uid=alice)\n (uid=carol) )")]).await;
        cell.first().find(&user_dn("carol")).dn = "uid=carol,dc=corp,dc=test".to_owned();
        for (name, text) in
            [("alice", "refused the password"), ("bob", "user_filter"), ("carol", "outside"), ("x", "no entry")]
        {
            let diagnosis = cell.directories.diagnose(&domain(), name, Some("wrong")).await.unwrap();
            assert!(diagnosis.refusal.unwrap().to_string().contains(text), "{name}");
            assert_eq!(diagnosis.groups.len(), if name == "alice" { 2 } else { 0 });
        }
    });
}
