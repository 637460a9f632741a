//! The synchronization with a healthy directory.

use identity::login::{Proof, Ref, ScopeRequest};
use identity::ops::configs::ConfigSelector;
use identity::ops::credentials::NewCredential;
use identity::record::{Actor, ApplicationCredential, DirectoryState, Grant, Project, Role, Target};

use super::fake::{group_dn, user_dn};
use super::{Cell, FIVE_MINUTES, PEOPLE, domain, options};
use crate::ldap::{Counts, Refusal};

#[test]
fn unchanged_directory_causes_no_commit() {
    world_sim::run(async {
        let cell = Cell::without_directory().await;
        // The local user retains this name.
        cell.first().add_user("admin");
        cell.configure(&[]).await;
        assert_eq!(cell.sync().await.counts, Counts { created: 9, memberships_added: 5, ..Counts::default() });
        let head = cell.head().await;
        cell.add_process(&cell.world).await.start();
        cell.first().set(&user_dn("bob"), "telephoneNumber", &["1"]);
        cell.world.sleep(FIVE_MINUTES).await;
        assert!(cell.first().binds.len() > 10);
        assert_eq!(cell.head().await, head);
        assert!(cell.directories.list_problems().is_empty());
        let states = cell.identity.all::<DirectoryState>().await.unwrap();
        assert_eq!(states[0].server.as_deref(), Some("ldaps://first:636"));
    });
}

#[test]
fn nested_cyclic_primary_and_posix_groups_resolve() {
    world_sim::run(async {
        let cell = Cell::start(&[("group_member_attribute", "member, memberUid")]).await;
        {
            let mut server = cell.first();
            server.add_user("Doe, J");
            server.add_group("developers", &["Doe, J", "gone"], &["engineering"]);
            server.add_group("unix", &[], &[]);
            server.set(&group_dn("unix"), "memberUid", &["Doe, J"]);
            server.add_group("primary", &[], &[]);
            server.set(&group_dn("primary"), "objectSid", &[b"*(\xff\x01\x02\0\0"]);
            server.set(&user_dn("Doe, J"), "objectSid", &[b"*(\xff\x09\x09\0\0"]);
            server.set(&user_dn("Doe, J"), "primaryGroupID", &["513"]);
        }
        // The login and the pass find the same groups.
        cell.log_in("doe, j").await.unwrap();
        for _ in 0..2 {
            assert_eq!(cell.list_groups("Doe, J").await, ["developers", "engineering", "primary", "unix"]);
            cell.sync().await;
        }
        assert_eq!(cell.list_groups("bob").await, ["developers", "engineering"]);
        assert!(cell.list_groups("alice").await.is_empty());
        cell.configure(&[("group_ad_nesting", "False")]).await;
        cell.sync().await;
        assert_eq!(cell.list_groups("bob").await, ["engineering"]);
    });
}

/// Creates more application credentials than one transaction deletes. Returns the proof of the last.
async fn create_credentials(cell: &Cell, name: &str) -> Proof {
    let user = cell.find_user(name).await.id;
    let project = cell.identity.all::<Project>().await.unwrap().remove(0).id;
    let role = cell.identity.all::<Role>().await.unwrap().into_iter().find(|role| role.name == "reader").unwrap();
    let grant = Grant { actor: Actor::User(user.clone()), target: Target::Project(project.clone()), role: role.id };
    cell.identity.grant(&grant).await.unwrap();
    let mut proof = None;
    for number in 0..40 {
        let new = NewCredential {
            user: user.clone(),
            project: project.clone(),
            name: number.to_string(),
            description: String::new(),
            secret: None,
            roles: None,
            expires: None,
            unrestricted: false,
            access_rules: Vec::new(),
            caller_roles: vec![role.name.clone()],
            parent: None,
        };
        let (credential, secret) = cell.identity.create_credential(new).await.unwrap();
        proof = Some(Proof::ApplicationCredential(Ref::Id(credential.id), secret));
    }
    proof.unwrap()
}

#[test]
fn leavers_lose_access_within_five_minutes() {
    world_sim::run(async {
        let cell = Cell::start(&[("sync_interval", "2m")]).await;
        let proofs = [create_credentials(&cell, "alice").await];
        let mut tokens = vec![cell.identity.login(&proofs, &ScopeRequest::Default).await.unwrap().0];
        for name in &PEOPLE[..5] {
            tokens.push(cell.log_in(name).await.unwrap());
        }
        let valid = cell.log_in("frank").await.unwrap();
        cell.first().set_locked("alice", true);
        cell.first().delete(&user_dn("bob"));
        // Half of all users, but their entries show that they have moved.
        for name in &PEOPLE[2..5] {
            cell.first().find(&user_dn(name)).dn = format!("uid={name},ou=former,dc=corp,dc=test");
        }
        cell.world.sleep(FIVE_MINUTES).await;
        assert_eq!(cell.list_enabled().await, ["frank"]);
        assert!(cell.identity.login(&proofs, &ScopeRequest::Default).await.is_err());
        cell.first().set_locked("alice", false);
        cell.log_in("alice").await.unwrap();
        assert!(cell.identity.all::<ApplicationCredential>().await.unwrap().is_empty());
        cell.identity.authenticate(&valid).await.unwrap();
        for token in tokens {
            assert!(cell.identity.authenticate(&token).await.is_err());
        }
    });
}

#[test]
fn directory_that_is_added_again_revives_no_access() {
    for is_patch in [false, true] {
        world_sim::run(async move {
            let cell = Cell::start(&[]).await;
            // More than one commit disables, and so many that a pass would not believe their deletion.
            let leavers: Vec<String> = (0..50).map(|number| format!("leaver{number}")).collect();
            for name in &leavers {
                cell.first().add_user(name);
            }
            cell.sync().await;
            let proofs = [create_credentials(&cell, "alice").await];
            let tokens = [cell.log_in("alice").await.unwrap(), cell.log_in("leaver0").await.unwrap()];
            let local = cell.log_in_with("admin", "Local-0").await.unwrap();
            cell.configure(&[("page_size", "9")]).await;
            cell.identity.authenticate(&tokens[0]).await.unwrap();

            cell.identity.delete_domain_config("default", ConfigSelector::default()).await.unwrap();
            for name in &leavers {
                cell.first().delete(&user_dn(name));
            }
            if is_patch {
                let all = options(&[]).to_options();
                cell.identity.update_domain_config("default", ConfigSelector::default(), &all).await.unwrap();
            } else {
                cell.configure(&[]).await;
            }
            // Before and after the first pass.
            for enabled in [0, PEOPLE.len()] {
                assert_eq!(cell.list_enabled().await.len(), enabled);
                assert!(cell.identity.login(&proofs, &ScopeRequest::Default).await.is_err());
                for token in &tokens {
                    assert!(cell.identity.authenticate(token).await.is_err());
                }
                cell.sync().await;
            }
            cell.log_in("alice").await.unwrap();
            cell.identity.authenticate(&local).await.unwrap();
        });
    }
}

#[test]
fn locks_and_expiries_disable_but_lockouts_do_not() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        cell.first().set(&user_dn("bob"), "pwdFailureTime", &["20260101000000Z"]);
        for (attribute, disabling, harmless) in [
            ("userAccountControl", "66050", "66048"),
            ("accountExpires", "116444736010000000", "9223372036854775807"),
            ("accountExpires", "1", "0"),
            ("shadowExpire", "1", "-1"),
            ("nsAccountLock", "TRUE", "FALSE"),
            ("pwdAccountLockedTime", "000001010000Z", "20260101000000Z"),
            ("enabled", "FALSE", "1"),
        ] {
            cell.first().set(&user_dn("bob"), attribute, &[disabling]);
            assert!(cell.log_in("bob").await.is_err());
            let diagnosis = cell.directories.diagnose(&domain(), "bob", None).await.unwrap();
            assert_eq!(diagnosis.refusal, Some(Refusal::Disabled(attribute.to_owned())));
            assert_eq!(cell.sync().await.counts.disabled, 1, "{attribute}");
            cell.first().set(&user_dn("bob"), attribute, &[harmless]);
            assert_eq!(cell.sync().await.counts.updated, 1, "{attribute}");
        }
    });
}

#[test]
fn names_can_be_swapped_and_reused() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let alice = cell.find_user("alice").await.id;
        let carol = cell.find_user("carol").await.id;
        cell.first().set(&user_dn("alice"), "uid", &["bob"]);
        cell.first().set(&user_dn("bob"), "uid", &["alice"]);
        cell.first().add_user("carol");
        cell.sync().await;
        assert_eq!(cell.list_enabled().await, PEOPLE);
        assert_eq!(cell.find_user("bob").await.id, alice);
        assert_eq!(cell.find_user(&format!("carol ({:.8})", carol.as_str())).await.id, carol);
        assert_eq!(cell.sync().await.counts.total(), 0);
    });
}

#[test]
fn guid_that_is_valid_text_is_still_a_guid() {
    let text = crate::ldap::entry::format_value("objectguid", b"0123456789abcdef");
    assert_eq!(text, "33323130-3534-3736-3839-616263646566");
}
