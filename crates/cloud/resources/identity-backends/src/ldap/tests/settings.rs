//! The stored settings: activation, the bind password, and refused values.

use identity::Error;
use identity::directory::LdapOptions;
use identity::ops::configs::{ConfigSelector, KNOWN};
use identity::record::DomainConfig;
use store::{Record, Txn};

use super::fake::PASSWORD;
use super::{Cell, FIVE_MINUTES, PEOPLE, domain, options};

async fn patch(cell: &Cell, changes: &[(&str, &str)]) -> Result<(), Error> {
    let mut options = LdapOptions::default();
    changes.iter().for_each(|(name, value)| options.set(name, *value));
    cell.identity.update_domain_config("default", ConfigSelector::default(), &options.to_options()).await
}

#[test]
fn earlier_settings_are_inactive_until_replaced() {
    world_sim::run(async {
        let cell = Cell::without_directory().await;
        let options = options(&[("user", ""), ("password", "")]).to_options();
        let earlier = DomainConfig {
            domain: domain(),
            options,
            is_effective: false,
            encrypted_password: None,
            nests_by_default: true,
        };
        let mut txn = Txn::new();
        txn.create(earlier.key(), earlier.encode());
        cell.store.commit(txn).await.unwrap();
        cell.world.sleep(FIVE_MINUTES).await;
        patch(&cell, &[("user", "cn=reader"), ("password", PASSWORD)]).await.unwrap();
        cell.world.sleep(FIVE_MINUTES).await;
        assert!(cell.log_in("alice").await.is_err());
        assert!(cell.list_enabled().await.is_empty());
        assert!(cell.first().binds.is_empty());
        cell.configure(&[]).await;
        cell.world.sleep(FIVE_MINUTES).await;
        assert_eq!(cell.list_enabled().await, PEOPLE);
    });
}

#[test]
fn bind_password_reaches_no_new_server() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let stored = cell.identity.all::<DomainConfig>().await.unwrap().remove(0);
        assert!(!String::from_utf8_lossy(&stored.encode()).contains(PASSWORD));
        patch(&cell, &[("page_size", "3")]).await.unwrap();
        cell.log_in("alice").await.unwrap();
        let second = ("url", "ldaps://second");
        for change in [second, ("url", "ldaps://first,ldaps://first:1"), ("tls_cacert", "x"), ("tls_cacertdir", "x")] {
            assert!(patch(&cell, &[change]).await.unwrap_err().to_string().contains("password again"), "{change:?}");
        }
        cell.identity
            .delete_domain_config("default", ConfigSelector { group: Some("ldap"), name: Some("url") })
            .await
            .unwrap();
        assert!(patch(&cell, &[second]).await.is_err());
        let mut replacement = options(&[second]);
        replacement.0.remove("password");
        cell.identity.set_domain_config("default", &replacement.to_options()).await.unwrap();
        cell.world.sleep(FIVE_MINUTES).await;
        cell.assert_problem("password is missing");
        assert!(cell.network.second.lock().binds.is_empty());
        patch(&cell, &[("password", PASSWORD)]).await.unwrap();
        cell.log_in("alice").await.unwrap();
    });
}

#[test]
fn values_that_cannot_be_obeyed_are_refused() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let deep = format!("{}a=b{}", "(!".repeat(10_000), ")".repeat(10_000));
        for (name, value, cause) in [
            ("url", "ldap://first", "use_tls"),
            ("url", "ldaps://user:secret@first", "ldaps://HOST"),
            ("tls_req_cert", "never", "always verified"),
            ("tls_cacert", "-----END PRIVATE KEY-----", "only certificates"),
            ("chase_referrals", "True", "not followed"),
            ("user_enabled_emulation", "maybe", "true or false"),
            ("user_name_attribute", "uid=*)(cn", "one attribute"),
            ("user_filter", "(a=b))(|(c=d)", "parenthesis"),
            ("group_filter", &deep, "at most 32"),
            ("sync_interval", "1h", "2m"),
            ("page_size", "many", "number"),
        ] {
            let error = patch(&cell, &[(name, value), ("password", PASSWORD)]).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
        patch(&cell, &[("url", "LDAP://First/ ldaps://[::1]:3269"), ("use_tls", "on"), ("password", PASSWORD)])
            .await
            .unwrap();
        assert_eq!(cell.sync().await.server, "ldap://first:389");
    });
}

#[test]
fn removal_ends_tokens_passes_and_problems() {
    world_sim::run(async {
        let cell = Cell::start(&[]).await;
        let token = cell.log_in("alice").await.unwrap();
        cell.identity.authenticate(&token).await.unwrap();
        cell.configure(&[("password", "wrong")]).await;
        cell.world.sleep(FIVE_MINUTES).await;
        cell.assert_problem("Check the bind DN");
        cell.identity.delete_domain_config("default", ConfigSelector::default()).await.unwrap();
        assert!(cell.identity.authenticate(&token).await.is_err());
        cell.first().binds.clear();
        cell.world.sleep(FIVE_MINUTES).await;
        assert!(cell.first().binds.is_empty() && cell.directories.list_problems().is_empty());
    });
}

#[test]
fn manual_lists_every_option() {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../docs/operator/ldap.md")).unwrap();
    for name in KNOWN.iter().flat_map(|(_, names)| *names) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}
