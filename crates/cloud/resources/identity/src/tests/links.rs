//! Two concurrent changes, where one deletes a record that the other needs.

use std::sync::Arc;

use store::double::LostAnswer;
use store::{Record, Revision, Txn, View};

use super::{Cloud, cloud, os_world};
use crate::ops::projects::ProjectPatch;
use crate::record::{Domain, Endpoint, Epoch, Extra, Interface, LimitScope, Project, Region, RegisteredLimit, Service};
use crate::{Error, Identity, Passwords};

fn service() -> Service {
    let [id, kind] = ["s1", "x"].map(str::to_owned);
    Service { id, kind, name: String::new(), description: String::new(), enabled: true, extra: Extra::default() }
}

fn limit() -> RegisteredLimit {
    let [id, service, region, resource] = ["l1", "s1", "RegionOne", "things"].map(str::to_owned);
    let of = LimitScope { service, region: Some(region), resource };
    RegisteredLimit { id, of, default_limit: 5, description: String::new() }
}

/// Another process with the current state. Its first commit is delayed until these records have been created.
async fn late(cloud: &Cloud, records: Vec<(store::Key, bytes::Bytes)>) -> Arc<Identity> {
    let mut meanwhile = Txn::new();
    for (key, value) in records {
        meanwhile.create(key, value);
    }
    crate::ops::link(&mut meanwhile);
    let delayed = LostAnswer::new(Arc::clone(cloud.identity.view.store()), false, vec![meanwhile]);
    let view = View::open(&os_world(), Arc::new(delayed), crate::indexes()).await.unwrap();
    Identity::new(&os_world(), view, Passwords::start(1).unwrap())
}

#[tokio::test]
async fn deletion_sees_concurrent_reference() {
    let cloud = cloud().await;
    cloud.identity.create_service(service()).await.unwrap();
    let limited = || vec![(limit().key(), limit().encode())];
    let outcome = late(&cloud, limited()).await.delete_service("s1").await;
    assert!(matches!(outcome, Err(Error::Refused(_))), "{outcome:?}");
    cloud.identity.delete_registered_limit("l1").await.unwrap();
    let outcome = late(&cloud, limited()).await.delete_region("RegionOne").await;
    assert!(matches!(outcome, Err(Error::Refused(_))), "{outcome:?}");

    let above = cloud.project("above").await;
    let below = Project { id: "below".parse().unwrap(), parent: Some(above.id.clone()), ..above.clone() };
    let outcome = late(&cloud, vec![(below.key(), below.encode())]).await.delete_project(above.id.as_str()).await;
    assert!(matches!(outcome, Err(Error::Refused(_))), "{outcome:?}");
}

#[tokio::test]
async fn project_is_disabled_only_without_enabled_ones_below() {
    let cloud = cloud().await;
    let above = cloud.project("above").await;
    let off = ProjectPatch { enabled: Some(false), ..ProjectPatch::default() };
    let on = ProjectPatch { enabled: Some(true), ..ProjectPatch::default() };
    let below = Project { id: "below".parse().unwrap(), parent: Some(above.id.clone()), ..above.clone() };
    let (above, records) = (above.id.as_str(), vec![(below.key(), below.encode())]);
    let outcome = late(&cloud, records).await.update_project(above, &off).await;
    assert!(matches!(outcome, Err(Error::Refused(_))), "the child was created concurrently: {outcome:?}");
    cloud.identity.update_project("below", &off).await.unwrap();
    cloud.identity.update_project(above, &off).await.unwrap();
    let outcome = cloud.identity.update_project("below", &on).await;
    assert!(matches!(outcome, Err(Error::Refused(_))), "{outcome:?}");
    cloud.identity.update_project(above, &on).await.unwrap();
    cloud.identity.update_project("below", &on).await.unwrap();
}

#[tokio::test]
async fn concurrent_domains_cannot_share_a_name() {
    let cloud = cloud().await;
    let domain = |id: &str, name: &str| Domain {
        id: id.parse().unwrap(),
        name: name.to_owned(),
        description: String::new(),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    let other = domain("d1", "Acme");
    let epoch = Epoch { reason: String::new() }.encode();
    let late = late(&cloud, vec![(other.key(), other.encode()), (Epoch::key_of_domains(), epoch)]).await;
    let outcome = late.create_domain(domain("d2", "acme")).await;
    assert!(matches!(outcome, Err(Error::Duplicate { .. })), "{outcome:?}");
}

#[tokio::test]
async fn blocking_references_advance_the_link_epoch() {
    let cloud = cloud().await;
    cloud.identity.create_service(service()).await.unwrap();
    let above = cloud.project("above").await;
    let links = || {
        cloud
            .identity
            .view
            .try_complete()
            .unwrap()
            .peek(|reader| reader.entry(&Epoch::key_of_links()).map(|entry| entry.modified))
    };
    let mut last: Option<Revision> = links();
    let mut is_linked = |label: &str| {
        let now = links();
        assert!(now > last, "{label}");
        last = now;
    };
    cloud.identity.create_registered_limits(&[limit()]).await.unwrap();
    is_linked("limit");
    let below = Region { parent: Some("RegionOne".to_owned()), ..Region::with_id("two") };
    cloud.identity.create_region(below).await.unwrap();
    is_linked("region");
    let endpoint = Endpoint {
        id: "e1".to_owned(),
        service: "s1".to_owned(),
        region: None,
        interface: Interface::Public,
        url: "https://x".to_owned(),
        enabled: true,
        extra: Extra::default(),
    };
    cloud.identity.create_endpoint(endpoint).await.unwrap();
    is_linked("endpoint");
    let below = cloud.project_below("below", Some(&above)).await;
    is_linked("project");
    for enabled in [false, true] {
        let patch = ProjectPatch { enabled: Some(enabled), ..ProjectPatch::default() };
        cloud.identity.update_project(below.id.as_str(), &patch).await.unwrap();
    }
    is_linked("enabled project");
}
