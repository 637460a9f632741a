//! The requests of `mainstay ldap`.

use std::sync::Arc;

use identity::record::OperatorRole;
use serde_json::{Value, from_value, json};
use store::Txn;
use store_format::mark;

use super::Cell;
use super::fake::{Fault, PASSWORD, group_dn};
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
        let upgrade = cell.identity.query(|reader| {
            let mut txn = Txn::new();
            mark::raise(reader, &mut txn, cell.world.wall())?;
            Ok(txn)
        });
        let before = cell.store.commit(upgrade.await.unwrap()).await.unwrap();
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
