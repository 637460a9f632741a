//! Tests of the hosts' records, over a store that loses every other response.

use std::sync::Arc;

use members::host::{Host, HostState, SETTINGS_BYTES_MAX};
use secrets::Vault;
use store::View;
use store::double::ForgetfulStore;
use world::Wall;

use super::registry::{Caller, HostError, HostRegistry, Report};

pub(crate) fn describe_node(name: &str) -> Host {
    Host {
        name: name.to_owned(),
        address: None,
        control: None,
        node: Some(name.to_owned()),
        state: HostState::Invited,
        settings: None,
    }
}

fn describe_report<'a>(name: &'a str, settings: &'a [u8]) -> Report<'a> {
    Report { name, address: [192, 0, 2, 1].into(), settings: Some(settings) }
}

async fn open_previous_format() -> HostRegistry {
    let world = world_sim::world();
    let store = ForgetfulStore::new(Arc::new(store::memory::open(&world)));
    let view = View::open(&world, Arc::new(store), Vec::new()).await.unwrap();
    HostRegistry { vault: Vault::in_memory(&world), world, view }
}

async fn open() -> HostRegistry {
    let registry = open_previous_format().await;
    let raised = registry.view.decide(|reader, txn| {
        store_format::mark::raise(reader, txn, Wall::default()).unwrap();
        Ok::<_, HostError>(())
    });
    raised.await.unwrap();
    registry.put(&describe_node("n1"), None).await.unwrap();
    registry
}

#[test]
fn settings_outlive_a_removal() {
    world_sim::run(async {
        let registry = open().await;
        registry.report(Caller::Node("n1"), &describe_report("n1", b"first")).await.unwrap();
        registry.put(&Host { state: HostState::Removed, ..describe_node("n1") }, None).await.unwrap();
        let late = registry.report(Caller::Operator, &describe_report("n1", b"second")).await;
        assert!(matches!(late, Err(HostError::Removed(_))));
        registry.put(&describe_node("n1"), None).await.unwrap();
        let host = registry.get(Caller::Node("n1"), "n1").await.unwrap();
        assert_eq!(registry.decrypt_settings(&host).unwrap(), b"first");
        assert!(host.settings.unwrap().is_from_node);
        registry.delete("n1").await.unwrap();
        assert_eq!(registry.list().await.unwrap(), []);
    });
}

#[test]
fn repeated_or_oversized_report_commits_nothing() {
    world_sim::run(async {
        let registry = open().await;
        registry.report(Caller::Node("n1"), &describe_report("n1", b"files")).await.unwrap();
        assert_eq!(registry.list().await.unwrap()[0].state, HostState::Joined);
        let revision = registry.view.revision();
        registry.report(Caller::Node("n1"), &describe_report("n1", b"files")).await.unwrap();
        let large = vec![0; SETTINGS_BYTES_MAX + 1];
        let refused = registry.report(Caller::Node("n1"), &describe_report("n1", &large)).await;
        assert!(matches!(refused, Err(HostError::TooLarge(_))));
        assert_eq!(registry.view.read(|reader| reader.revision()).await.unwrap(), revision);
    });
}

#[test]
fn agent_of_a_control_host_gets_no_settings() {
    world_sim::run(async {
        let registry = open().await;
        registry.put(&Host { control: Some("main".into()), ..describe_node("c1") }, Some(b"key")).await.unwrap();
        for name in ["c1", "n1"] {
            assert!(matches!(registry.get(Caller::Node("c1"), name).await, Err(HostError::NotOwn(_))));
            let refused = registry.report(Caller::Node("c1"), &describe_report(name, b"files")).await;
            assert!(matches!(refused, Err(HostError::NotOwn(_))));
        }
    });
}

#[test]
fn two_hosts_cannot_name_one_node() {
    world_sim::run(async {
        let refused = open().await.put(&Host { name: "n2".into(), ..describe_node("n1") }, None).await;
        assert!(matches!(refused, Err(HostError::NameUsed { .. })));
    });
}
