//! The requests of `mainstay ldap`.

use std::sync::Arc;

use identity::record::OperatorRole;
use serde_json::{Value, from_value, json};
use store::Txn;
use store_format::mark;

use super::fake::{Fault, PASSWORD, group_dn, user_dn};
use super::{Cell, PEOPLE};
use crate::setup::{Setup, SetupError};

#[test]
fn setup_resumes_and_revokes_during_an_outage() {
    world_sim::run(async {
        let cell = Box::pin(Cell::without_directory()).await;
        let ldap = Setup::new(&cell.identity, &cell.directories, Arc::new(String::new)).ldap;
        let put = async |request: Value| Box::pin(ldap.put(&from_value(request).unwrap())).await;
        let test =
            async |user: &str| ldap.test(&from_value(json!({ "user": user })).unwrap()).await.unwrap().report.unwrap();
        let grants = json!([{ "group": "engineering", "role": "member", "project": "web" }]);
        let build_add = |operators: &str| {
            json!({
                "name": "corp", "create": true, "urls": ["first"], "base": "dc=corp,dc=test",
                "bind_dn": "cn=reader", "bind_password": PASSWORD, "options": { "page_size": "4" },
                "add": { "grants": grants, "read_only_operators": [operators] },
            })
        };
        let add = build_add(&group_dn("developers"));
        raise_format(&cell).await;
        let before = cell.head().await;
        assert!(matches!(put(build_add("devlopers")).await, Err(SetupError::UnknownDirectoryGroup(_))));
        let mut without_account = add.clone();
        without_account["bind_dn"] = json!("");
        assert!(matches!(put(without_account).await, Err(SetupError::Missing(_))));
        assert_eq!(cell.head().await, before);

        cell.first().fault = Some(Fault::SizeLimit);
        assert!(matches!(put(add.clone()).await, Err(SetupError::FirstSync(_))));
        cell.first().fault = None;
        assert_eq!(put(add.clone()).await.unwrap().directory.unwrap().users, 6);
        let before = cell.head().await;
        let mut respelled = add.clone();
        respelled["urls"] = json!(["LDAPS://First/"]);
        assert_eq!(put(respelled).await.unwrap().changes.len(), 0);
        assert_eq!(put(add).await.unwrap().changes.len(), 0);
        let report = test("alice").await;
        assert_eq!((report.passed, report.roles.len(), report.operator_role.as_str()), (true, 1, "read-only"));
        assert!(!test("dave").await.passed);
        assert_eq!(cell.head().await, before);

        cell.first().fault = Some(Fault::Down);
        assert_eq!(put(json!({ "name": "corp", "remove": { "grants": grants } })).await.unwrap().changes.len(), 1);
        ldap.remove(&from_value(json!({ "name": "corp" })).unwrap()).await.unwrap();
        assert_eq!(cell.identity.all::<OperatorRole>().await.unwrap().len(), 0);
    });
}

async fn raise_format(cell: &Cell) {
    let upgrade = cell.identity.query(|reader| {
        let mut txn = Txn::new();
        mark::raise(reader, &mut txn, cell.world.wall())?;
        Ok(txn)
    });
    cell.store.commit(upgrade.await.unwrap()).await.unwrap();
}

#[test]
fn new_settings_nest_no_groups_and_earlier_ones_still_do() {
    world_sim::run(async {
        let earlier = Cell::start(&[]).await;
        raise_format(&earlier).await;
        earlier.configure(&[("page_size", "3")]).await;
        earlier.sync().await;
        assert_eq!(earlier.list_groups("alice").await, ["developers", "engineering"]);

        let cell = Cell::without_directory().await;
        raise_format(&cell).await;
        cell.configure(&[]).await;
        cell.sync().await;
        assert_eq!(cell.list_groups("alice").await, ["developers"]);
    });
}

#[test]
fn add_retains_the_ids_and_groups_of_known_people() {
    world_sim::run(async {
        let cell = Box::pin(Cell::without_directory()).await;
        raise_format(&cell).await;
        let ldap = Setup::new(&cell.identity, &cell.directories, Arc::new(String::new)).ldap;
        let put = async |request: Value| Box::pin(ldap.put(&from_value(request).unwrap())).await;
        let add = |options: Value| json!({ "name": "corp", "create": true, "urls": ["first"], "base": "dc=corp,dc=test", "options": options });
        let first =
            put(add(json!({ "user_id_attribute": "uid", "group_id_attribute": "cn", "user_allow_create": "False" })))
                .await;
        assert!(first.unwrap().warnings[0].contains("user_allow_create is ignored"));
        assert_eq!(cell.list_groups("alice").await, ["developers", "engineering"]);
        let alice = cell.find_user("alice").await.id;

        ldap.remove(&from_value(json!({ "name": "corp" })).unwrap()).await.unwrap();
        assert!(put(add(json!({}))).await.unwrap().warnings[0].contains("group_ad_nesting"));
        assert_eq!(cell.find_user("alice").await.id, alice);
        assert_eq!(cell.list_enabled().await, PEOPLE);
        assert_eq!(cell.list_groups("alice").await, ["developers"]);

        let changed = put(json!({ "name": "corp", "options": { "user_id_attribute": "entryUUID" } })).await.unwrap();
        assert!(
            changed.warnings.iter().any(|it| it.contains("6 users get new ids") && it.contains("=uid")),
            "{changed:?}"
        );
        ldap.sync(&from_value(json!({ "name": "corp", "force": true })).unwrap()).await.unwrap();
    });
}

#[test]
fn another_server_does_not_change_ids_silently() {
    world_sim::run(async {
        let cell = Cell::start(&[("user", ""), ("password", "")]).await;
        PEOPLE.iter().for_each(|name| cell.network.second.lock().add_user(name));
        let ldap = Setup::new(&cell.identity, &cell.directories, Arc::new(String::new)).ldap;
        let refused = Box::pin(ldap.put(&from_value(json!({ "name": "default", "urls": ["second"] })).unwrap())).await;
        assert!(matches!(refused, Err(SetupError::OtherIds { kind: "user", count: 6 })));
    });
}

#[test]
fn enabling_group_and_expiry_decide_logins_and_passes() {
    world_sim::run(async {
        let group = group_dn("developers");
        let cell = Cell::start(&[("user_enabled_emulation", "True"), ("user_enabled_emulation_dn", &group)]).await;
        assert_eq!(cell.list_enabled().await, ["alice", "erin"]);
        assert!(cell.log_in("bob").await.is_err());
        cell.first().set(&user_dn("alice"), "krbPrincipalExpiration", &["99991231235959Z"]);
        cell.first().set(&user_dn("erin"), "krbPrincipalExpiration", &["20010101000000Z"]);
        cell.sync().await;
        assert_eq!(cell.list_enabled().await, ["alice"]);
        cell.log_in("alice").await.unwrap();

        cell.first().fault = Some(Fault::Hides(&["member"]));
        assert!(cell.sync().await.problems.iter().any(|problem| problem.contains("shows no members")));
        assert_eq!(cell.list_enabled().await, ["alice"]);
        assert!(cell.log_in("alice").await.is_err());
    });
}
