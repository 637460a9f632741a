//! Registrations over a memory store.

use std::sync::atomic::AtomicUsize;

use identity::ops::users::UserPatch;
use identity::record::{Endpoint, User, UserCredential};
use identity::{BootstrapParams, Passwords};
use serde_json::{Value, json};
use store::{CommitHook, Hookable, View};

use super::*;
use crate::setup::tests::CommitLimit;

async fn start() -> NeighbourSetup {
    let world = world_sim::world();
    let indexes = identity::indexes().into_iter().chain(key_manager::indexes()).collect();
    let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
    let identity = Identity::new(&world, view, Passwords::simulated());
    let params = BootstrapParams { admin_password: "Secret-0".to_owned(), region: identity::REGION.to_owned() };
    Box::pin(identity.bootstrap(&params)).await.unwrap();
    NeighbourSetup {
        identity,
        public_url: Arc::new(|| "https://cell.test".to_owned()),
        client_trust: "/dev/null".into(),
    }
}

fn limit_commits(setup: &NeighbourSetup, commits: usize) -> NeighbourSetup {
    let hook: Arc<dyn CommitHook> = Arc::new(CommitLimit(AtomicUsize::new(commits)));
    NeighbourSetup { identity: Arc::new(Identity::with_commit_hook(&setup.identity, Some(&hook))), ..setup.clone() }
}

async fn add(setup: &NeighbourSetup, request: Value) -> Result<wire::PutNeighbourResponse, RegistrationError> {
    Box::pin(setup.put(&serde_json::from_value(request).unwrap())).await
}

async fn add_heat(setup: &NeighbourSetup) -> wire::PutNeighbourResponse {
    add(setup, json!({ "name": "heat", "url": "heat.test:8004" })).await.unwrap()
}

async fn remove_heat(setup: &NeighbourSetup, force: bool) -> Result<wire::RemoveNeighbourResponse, RegistrationError> {
    Box::pin(setup.remove(&wire::RemoveNeighbourRequest { name: "heat".to_owned(), force })).await
}

async fn find_heat_user(setup: &NeighbourSetup) -> User {
    setup.identity.all::<User>().await.unwrap().into_iter().find(|user| user.name == "heat").unwrap()
}

#[test]
fn registration_is_one_commit_and_repetition_is_none() {
    world_sim::run(async {
        let setup = limit_commits(&start().await, 1);
        let first = add_heat(&setup).await;
        assert_eq!(first.passwords.len(), 2);
        assert_eq!(first.domain_grantable_roles.as_deref(), Some("heat_stack_user"));
        for name in ["heat", " Heat", "orchestration"] {
            let repeated = add(&setup, json!({ "name": name })).await.unwrap();
            assert_eq!(repeated, wire::PutNeighbourResponse { changes: Vec::new(), ..first.clone() });
        }
    });
}

#[test]
fn concurrent_registrations_agree() {
    world_sim::run(async {
        let setup = start().await;
        let responses = futures_util::future::join_all((0..3).map(|_| add_heat(&setup))).await;
        assert!(responses.iter().all(|response| response.settings == responses[0].settings));
        assert_eq!(setup.list().await.unwrap().services.len(), 1);
    });
}

#[test]
fn password_that_was_set_by_hand_is_retained() {
    world_sim::run(async {
        let setup = start().await;
        add_heat(&setup).await;
        let patch = UserPatch { password: Some("pa$s #1".to_owned()), ..UserPatch::default() };
        let user = setup.identity.update_user(find_heat_user(&setup).await.id.as_str(), &patch).await.unwrap();
        let unknown = add_heat(&setup).await;
        assert!(!unknown.settings.contains("\npassword ="), "{}", unknown.settings);
        assert_eq!(unknown.warnings.len(), 1);

        add(&setup, json!({ "name": "heat", "password": "pa$s #1" })).await.unwrap();
        assert!(add_heat(&setup).await.settings.contains("\npassword = \"pa$$s #1\"\n"));
        assert!(find_heat_user(&setup).await == user);

        add(&setup, json!({ "name": "heat", "new_password": true })).await.unwrap();
        assert_ne!(find_heat_user(&setup).await.password_hash, user.password_hash);
    });
}

#[test]
fn internal_endpoint_follows_unless_it_has_its_own_url() {
    world_sim::run(async {
        let setup = start().await;
        for (request, internal) in [
            (json!({ "name": "dns", "url": "a.test" }), "https://a.test"),
            (json!({ "name": "dns", "url": "b.test" }), "https://b.test"),
            (json!({ "name": "dns", "internal_url": "inside.test" }), "https://inside.test"),
            (json!({ "name": "designate", "url": "c.test" }), "https://inside.test"),
        ] {
            assert_eq!(add(&setup, request).await.unwrap().services[0].internal_url, internal);
        }
    });
}

#[test]
fn refusals_name_the_cause_and_commit_nothing() {
    world_sim::run(async {
        let setup = limit_commits(&start().await, 1);
        add_heat(&setup).await;
        for (request, cause) in [
            (json!({ "name": "admin", "type": "dns", "url": "a.test", "new_password": true }), "not a service's user"),
            (json!({ "name": "nova", "type": "compute", "url": "a.test" }), "the cell itself"),
            (json!({ "name": "other", "type": "orchestration", "url": "a.test" }), "registered as \"heat\""),
            (json!({ "name": "manila", "url": "a.test" }), "--type"),
            (json!({ "name": "designate" }), "--url"),
            (json!({ "name": "a\nb", "type": "dns", "url": "a.test" }), "cannot name"),
            (json!({ "name": "radosgw", "url": "a.test", "password": "$host" }), "cannot hold"),
        ] {
            let message = add(&setup, request).await.unwrap_err().to_string();
            assert!(message.contains(cause), "{message}");
        }
        assert!(matches!(remove_heat(&setup, false).await, Err(RegistrationError::StacksAtRisk)));
    });
}

#[test]
fn repetition_completes_an_interrupted_removal() {
    world_sim::run(async {
        let setup = start().await;
        let built_in = setup.identity.all::<Endpoint>().await.unwrap().len();
        for commits in 0.. {
            add_heat(&setup).await;
            if remove_heat(&limit_commits(&setup, commits), true).await.is_ok() {
                assert!(commits >= 3);
                break;
            }
            remove_heat(&setup, true).await.unwrap();
            assert_eq!(setup.identity.all::<User>().await.unwrap().len(), 1);
            assert_eq!(setup.identity.all::<UserCredential>().await.unwrap().len(), 0);
            assert_eq!(setup.identity.all::<Endpoint>().await.unwrap().len(), built_in);
        }
    });
}

#[test]
fn urls_are_read_as_people_write_them() {
    let parse = |text: &str| ServiceUrl::parse(text, Program::Radosgw).map(|url| url.as_str().to_owned());
    for (text, url) in [
        (" S3.Test ", "https://s3.test"),
        ("s3.test:7480/", "https://s3.test:7480"),
        ("HTTPS://s3.test:443/swift/v1/", "https://s3.test"),
        ("'http://s3.test/ceph/swift/v1/AUTH_%\\(tenant_id\\)s'", "http://s3.test/ceph"),
        ("https://s3.test/swift/v1/AUTH_$(project_id)s", "https://s3.test"),
        ("fd00::1", "https://[fd00::1]"),
    ] {
        assert_eq!(parse(text).unwrap(), url);
    }
    for text in ["", "7480", "0.0.0.0", "https//a", "https:/a", "s3://a", "u:p@a", "a?b", "a b", "a,b", "/a", "a/{id}"]
    {
        assert!(parse(text).is_err(), "{text}");
    }
    let other = ServiceUrl::parse("a.test/v2/{project_id}", Program::Other).unwrap();
    assert_eq!(other.format_endpoint("sharev2"), "https://a.test/v2/%(project_id)s");
}
