//! Tests enrolment on an in-memory store.

use std::sync::Arc;

use placement::catalog::CatalogKind;
use placement::register;
use proto::coordinator::v1::NodePart;

use super::*;

async fn provider_named(view: &View, name: &str) -> Option<(Provider, Revision)> {
    let all = view.read(|reader| reader.all::<Provider>().map(Result::unwrap).collect::<Vec<_>>()).await.unwrap();
    all.into_iter().find(|(provider, _)| provider.name == name)
}

async fn opened(world: &World) -> Arc<View> {
    View::open(world, Arc::new(store::memory::open(world)), placement::indexes()).await.unwrap()
}

#[test]
fn parts_of_a_node_are_removed_once_unused() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let report = async |offer, parts: &[(&str, u64)]| {
            let part = |(name, devices): &(&str, u64)| NodePart {
                name: (*name).to_owned(),
                resources: BTreeMap::from([("CUSTOM_CARD".to_owned(), *devices)]),
                traits: vec!["HW_NUMA_ROOT".into()],
            };
            let parts = parts.iter().map(part).collect();
            let request = SessionRequest { vcpus: 1, incarnation: Some(1), offer, parts, ..SessionRequest::default() };
            assert_eq!(enrol(&world, &view, &settings, "n1", &request).await, Ok(Enrolment::Yes));
        };
        report(0, &[("a", 2), ("b", 1)]).await;
        let (a, _) = provider_named(&view, "n1_a").await.unwrap();
        let (root, _) = provider_named(&view, "n1").await.unwrap();
        assert_eq!((a.parent, a.traits.len()), (Some(root.id), 1));
        assert!(view.read(|reader| CatalogKind::Class.is_known(reader, "CUSTOM_CARD")).await.unwrap());
        // A server that requests a vCPU and a device allocates from both providers.
        let wanted = BTreeMap::from([("VCPU".to_owned(), 1), ("CUSTOM_CARD".to_owned(), 2)]);
        let takes = view.read(|reader| placement::claim::divide(reader, root.id, &wanted)).await.unwrap().unwrap();
        assert_eq!(takes.keys().copied().collect::<BTreeSet<_>>(), [root.id, a.id].into());
        let consumer = placement::ConsumerId::random(&world);
        let taker = placement::HolderId::random(&world);
        let claim = placement::Claim::of_operation(consumer, taker, takes, "p".into(), "u".into());
        let taken = view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::take(reader, &claim, &mut txn).map(|()| txn)
        });
        view.store().commit(taken.await.unwrap().unwrap()).await.unwrap();

        report(1, &[]).await;
        assert!(provider_named(&view, "n1_b").await.is_none());
        let (a, _) = provider_named(&view, "n1_a").await.expect("it still has an allocation");
        assert_eq!((a.inventories["CUSTOM_CARD"].capacity(), a.inventories["CUSTOM_CARD"].granted()), (0, 2));
        let released = view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::release(reader, consumer, &mut txn).map(|_| txn)
        });
        view.store().commit(released.await.unwrap().unwrap()).await.unwrap();
        report(2, &[]).await;
        assert!(provider_named(&view, "n1_a").await.is_none());
    });
}

#[test]
fn node_waits_until_a_client_frees_its_provider_name() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let part = NodePart { name: "a".into(), ..Default::default() };
        let request = SessionRequest { vcpus: 1, incarnation: Some(1), parts: vec![part], ..SessionRequest::default() };
        for name in ["n1", "n1_a"] {
            let clients = register::ProviderSpec { id: ProviderId::random(&world), name: name.into(), parent: None };
            let created = view.read(|reader| {
                let mut txn = Txn::new();
                register::create(reader, &clients, world.wall(), &mut txn).map(|_| txn)
            });
            view.store().commit(created.await.unwrap().unwrap()).await.unwrap();
            let refused = enrol(&world, &view, &settings, "n1", &request).await.unwrap_err();
            assert!(refused.contains(&format!("is called {name}:")), "{refused}");
            let gone = view.read(|reader| {
                let mut txn = Txn::new();
                register::remove(reader, clients.id, &mut txn).map(|()| txn)
            });
            view.store().commit(gone.await.unwrap().unwrap()).await.unwrap();
        }
        assert_eq!(enrol(&world, &view, &settings, "n1", &request).await, Ok(Enrolment::Yes));
    });
}

#[test]
fn node_reports_change_only_its_own_traits() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let report = async |incarnation, offer, traits: &[&str]| {
            let traits = traits.iter().map(|name| (*name).to_owned()).collect();
            let request =
                SessionRequest { vcpus: 1, incarnation: Some(incarnation), offer, traits, ..SessionRequest::default() };
            enrol(&world, &view, &settings, "n1", &request).await.unwrap()
        };
        let provider = async || provider_named(&view, "n1").await.unwrap();
        assert_eq!(report(1, 0, &["A", "B"]).await, Enrolment::Yes);
        let (created, revision) = provider().await;
        let traits = ["A", "B", "CUSTOM_X"].map(str::to_owned).to_vec();
        let gpu = ("CUSTOM_GPU".to_owned(), Inventory::plain(2, 1000));
        let inventories = created.inventories.clone().into_iter().chain([gpu]).collect();
        let mut txn = Txn::new();
        txn.replace(created.key(), revision, Provider { traits, inventories, ..created }.encode());
        view.store().commit(txn).await.unwrap();

        assert_eq!(report(1, 2, &["A", "C"]).await, Enrolment::Yes);
        assert_eq!(report(1, 1, &["A", "B"]).await, Enrolment::Yes, "a stale report changes nothing");
        let (now, _) = provider().await;
        assert_eq!(now.traits, ["A", "C", "CUSTOM_X"]);
        assert!(now.inventories.contains_key("CUSTOM_GPU"));
        assert_eq!(report(2, 0, &[]).await, Enrolment::Yes, "a new incarnation restarts the count");
        assert_eq!(provider().await.0.traits, ["CUSTOM_X"]);
    });
}

#[test]
fn incarnation_belongs_to_one_process() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = opened(&world).await;
        let connect = async |incarnation, process_nonce: u64| {
            let endpoint = format!("process:{process_nonce}");
            let request = SessionRequest { incarnation: Some(incarnation), process_nonce, endpoint, ..<_>::default() };
            let enrolment = enrol(&world, &view, &Settings::defaults(), "n1", &request).await.unwrap();
            let (node, _) = view.read(|reader| reader.get::<Node>("n1")).await.unwrap().unwrap().unwrap();
            (enrolment, node.endpoint)
        };
        assert_eq!(connect(1, 7).await, (Enrolment::Yes, "process:7".into()));
        assert_eq!(connect(1, 8).await, (Enrolment::StaleIncarnation(1), "process:7".into()));
        assert_eq!(connect(1, 7).await, (Enrolment::Yes, "process:7".into()), "the holder reconnects");
        assert_eq!(connect(2, 8).await, (Enrolment::Yes, "process:8".into()));
        assert_eq!(connect(1, 7).await, (Enrolment::StaleIncarnation(2), "process:8".into()));

        assert_eq!(connect(2, 0).await.0, Enrolment::Yes, "an agent without a nonce");
        assert_eq!(connect(3, 0).await.0, Enrolment::Yes);
        assert_eq!(connect(3, 9).await.0, Enrolment::Yes, "a record without a nonce");
    });
}

/// A report with `count` devices, each with a class and a trait of its own.
fn wide_report(offer: u64, prefix: &str, count: usize) -> SessionRequest {
    let part = |number| NodePart {
        name: format!("{prefix}{number}"),
        resources: BTreeMap::from([(format!("CUSTOM_CLASS_{number}"), 1)]),
        traits: vec![format!("CUSTOM_TRAIT_{number}")],
    };
    SessionRequest {
        endpoint: "n1:1".into(),
        vcpus: 4,
        incarnation: Some(1),
        offer,
        traits: vec!["CUSTOM_RACK".into()],
        parts: (0..count).map(part).collect(),
        ..SessionRequest::default()
    }
}

/// The sorted names of all child providers.
async fn part_names(view: &View) -> Vec<String> {
    let all = view.read(|reader| reader.all::<Provider>().map(|found| found.unwrap().0).collect::<Vec<_>>());
    let parts = all.await.unwrap().into_iter().filter(|provider| provider.parent.is_some());
    let mut names: Vec<String> = parts.map(|part| part.name).collect();
    names.sort();
    names
}

fn reported_names(request: &SessionRequest) -> Vec<String> {
    request.parts.iter().map(|part| parts::name("n1", part)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Commits one batch of an enrolment, as a coordinator that is then killed. Returns whether it was the last.
async fn commit_batch(world: &World, view: &View, request: &SessionRequest) -> bool {
    let settings = Settings::defaults();
    let planned = view.read(|reader| plan(world, reader, &settings, "n1", request, false)).await.unwrap().unwrap();
    let is_last = matches!(planned, EnrolmentPlan::Write(_));
    let (EnrolmentPlan::Write(txn) | EnrolmentPlan::Continue(txn)) = planned else { panic!("it was rejected") };
    view.store().commit(txn).await.unwrap();
    is_last
}

#[test]
fn wide_node_has_capacity_only_after_its_last_batch() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, request) = (opened(&world).await, wide_report(0, "card", 256));
        let mut batches = 1;
        while !commit_batch(&world, &view, &request).await {
            let (root, _) = provider_named(&view, "n1").await.unwrap();
            assert!(root.inventories.is_empty() && root.traits.is_empty(), "{root:?}");
            batches += 1;
        }
        assert!((15..25).contains(&batches), "{batches}");
        let (root, _) = provider_named(&view, "n1").await.unwrap();
        assert_eq!((root.inventories[VCPU].total, root.traits), (4, request.traits.clone()));
        assert_eq!(part_names(&view).await, reported_names(&request));
        assert!(view.read(|reader| CatalogKind::Trait.is_known(reader, "CUSTOM_TRAIT_255")).await.unwrap());

        let before = view.revision();
        assert_eq!(enrol(&world, &view, &Settings::defaults(), "n1", &request).await, Ok(Enrolment::Yes));
        assert_eq!(view.read(|reader| reader.revision()).await.unwrap(), before, "an unchanged node writes nothing");
    });
}

#[test]
fn wide_node_is_replaced_and_retired_in_batches() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let (first, second) = (wide_report(0, "card", 100), wide_report(1, "gpu", 64));
        assert_eq!(enrol(&world, &view, &settings, "n1", &first).await, Ok(Enrolment::Yes));
        assert!(!commit_batch(&world, &view, &second).await);
        let partial = part_names(&view).await;
        assert_eq!(enrol(&world, &view, &settings, "n1", &first).await, Ok(Enrolment::Yes));
        assert_eq!(part_names(&view).await, partial, "the first batch of a report fences older reports");

        // Two coordinators receive the same report.
        let by_coordinator = || enrol(&world, &view, &settings, "n1", &second);
        let both = futures_util::future::join(by_coordinator(), by_coordinator()).await;
        assert_eq!(both, (Ok(Enrolment::Yes), Ok(Enrolment::Yes)));
        assert_eq!(part_names(&view).await, reported_names(&second));

        retire(&view, "n1").await.unwrap();
        assert_eq!(part_names(&view).await, [""; 0]);
        let late = view.read(|reader| plan(&world, reader, &settings, "n1", &second, true)).await.unwrap();
        assert!(matches!(late, Ok(EnrolmentPlan::Retired)));
    });
}

#[test]
fn class_of_a_part_is_removed_once_unused() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let mut request = wide_report(0, "card", 1);
        enrol(&world, &view, &settings, "n1", &request).await.unwrap();
        let (part, _) = provider_named(&view, "n1_card0").await.unwrap();
        let used = placement::provider::used_key(part.id, "CUSTOM_CLASS_0");
        request.parts[0].resources.clear();
        for (delta, before, classes) in [(1, 0, 1), (-1, 1, 0)] {
            let mut txn = Txn::new();
            txn.counter_is(used.clone(), before).add(used.clone(), delta, None);
            view.store().commit(txn).await.unwrap();
            enrol(&world, &view, &settings, "n1", &request).await.unwrap();
            let (part, _) = provider_named(&view, "n1_card0").await.unwrap();
            let limits: Vec<_> = part.inventories.values().map(|it| (it.capacity(), it.granted())).collect();
            assert_eq!(limits, vec![(0, 1); classes]);
        }
        assert!(view.read(|reader| reader.entry(&used).is_none()).await.unwrap(), "its counter is deleted too");
    });
}

#[test]
fn parts_of_a_report_are_bounded_and_unique() {
    world_sim::run(async {
        let world = world_sim::world();
        let (view, settings) = (opened(&world).await, Settings::defaults());
        let oversized = wide_report(0, "card", parts::PARTS_MAX + 1);
        let refused = enrol(&world, &view, &settings, "n1", &oversized).await.unwrap_err();
        assert!(refused.contains("2049 parts, and the limit is 2048"), "{refused}");
        assert!(provider_named(&view, "n1").await.is_none());

        let mut request = wide_report(0, "card", 2);
        request.parts[1].name = "card0".into();
        for _ in 0..2 {
            enrol(&world, &view, &settings, "n1", &request).await.unwrap();
            assert_eq!(part_names(&view).await, ["n1_card0"]);
        }
        assert_eq!(provider_named(&view, "n1_card0").await.unwrap().0.traits, ["CUSTOM_TRAIT_1"]);
    });
}
