//! Membership, maintenance and conversion against real etcd on loopback. The suite `installed` covers the units and TLS.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use daemon::home::{Home, HomeOptions, StoredAt};
use daemon::process::etcd_voters;
use driver::known_bugs::Version;
use futures_util::future::join_all;
use harness::{Process, free_port_on};
use store::{Generation, Key, Store, Txn};
use store_etcd::admin::Admin;
use store_etcd::{Membership, Settings};
use tempfile::TempDir;
use world::World;
use world::os::OsHost;

use super::maintenance::{self, Selection};
use super::membership::{self, ExistingMember, LocalMember};
use super::session::{Session, Timing};
use super::{conversion, describe_role, service};
use crate::store_location::StoreLocation;

const PATIENT: Timing = Timing { retry_for: Duration::from_secs(60), settle_for: Duration::ZERO };

struct TestMember {
    // Dropped before its directory.
    process: Option<Process>,
    name: String,
    client_url: String,
    peer_url: String,
    version: Version,
    dir: TempDir,
}

impl TestMember {
    fn new(name: &str) -> TestMember {
        let address = Ipv4Addr::LOCALHOST.into();
        let pick_url = || format!("http://{}", SocketAddr::new(address, free_port_on(address)));
        let dir = tempfile::tempdir().unwrap();
        let output = std::process::Command::new("etcd").arg("--version").output().unwrap();
        let version = Version::find_in(&String::from_utf8_lossy(&output.stdout)).unwrap();
        TestMember { process: None, name: name.to_owned(), client_url: pick_url(), peer_url: pick_url(), version, dir }
    }

    /// The only member of a new cluster, once it leads.
    async fn start_cluster() -> TestMember {
        let mut first = TestMember::new("c1");
        first.spawn(&format!("c1={}", first.peer_url), "new");
        let admin = first.connect();
        wait_until(async || maintenance::find_leader(&admin.probe().await).ok().map(drop)).await;
        first
    }

    fn spawn(&mut self, cluster: &str, state: &str) {
        let TestMember { name, client_url, peer_url, .. } = &*self;
        // Without etcd's own checks, which wait five seconds for each change, only Mainstay's protect the quorum.
        let flags = format!(
            "--name={name} --listen-client-urls={client_url} --advertise-client-urls={client_url} --listen-peer-urls={peer_url} \
             --initial-advertise-peer-urls={peer_url} --initial-cluster={cluster} --initial-cluster-state={state} \
             --strict-reconfig-check=false"
        );
        let mut arguments = harness::etcd::unit_flags();
        arguments.extend(flags.split(' ').map(str::to_owned));
        arguments.push(format!("--data-dir={}", self.dir.path().join("data").display()));
        self.process = Some(Process::start_other("etcd", &arguments, &self.dir.path().join("log")));
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    fn connect(&self) -> Admin {
        let endpoints = vec![self.client_url.clone()];
        let settings = Settings { endpoints, tls: None, prefix: "/c/".into(), generation: 0, user: None };
        Admin { world: world(), store: store_etcd::open(&world(), settings).unwrap() }
    }

    async fn join(&mut self, admin: &Admin, existing: ExistingMember) {
        let session = begin(admin).await;
        let joined = Box::pin(membership::join(&session, self, existing)).await;
        session.end(joined).await.unwrap();
    }

    fn count_old_data(&self) -> usize {
        (1..9).filter(|number| self.dir.path().join(format!("data/member.old-{number}/snap/db")).exists()).count()
    }
}

impl LocalMember for TestMember {
    fn name(&self) -> &str {
        &self.name
    }

    fn client_url(&self) -> String {
        self.client_url.clone()
    }

    fn peer_url(&self) -> String {
        self.peer_url.clone()
    }

    fn read_version(&self) -> anyhow::Result<Version> {
        Ok(self.version)
    }

    fn has_data(&self) -> bool {
        self.dir.path().join("data/member").exists()
    }

    fn resume(&mut self) -> anyhow::Result<()> {
        if self.process.is_some() { Ok(()) } else { self.start("") }
    }

    fn reset(&mut self) -> anyhow::Result<()> {
        self.kill();
        service::set_data_aside(&self.dir.path().join("data")).map(drop)
    }

    fn start(&mut self, cluster: &str) -> anyhow::Result<()> {
        self.spawn(cluster, "existing");
        Ok(())
    }
}

fn world() -> World {
    OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
}

async fn wait_until<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    let world = world();
    let deadline = world.now() + PATIENT.retry_for;
    loop {
        if let Some(found) = Box::pin(attempt()).await {
            return found;
        }
        assert!(world.now() < deadline, "the condition did not become true");
        world.sleep(Duration::from_millis(50)).await;
    }
}

async fn begin(admin: &Admin) -> Session<'_> {
    wait_until(async || Session::begin(admin, "a test", PATIENT).await.ok()).await
}

/// The first letters of the members' roles, in the order of their names.
async fn list_roles(admin: &Admin) -> String {
    let session = begin(admin).await;
    let members = session.list().await;
    session.end(members).await.unwrap().iter().map(|member| &describe_role(member)[..1]).collect()
}

async fn remove(admin: &Admin, member: &TestMember) -> anyhow::Result<()> {
    let session = begin(admin).await;
    let removed = Box::pin(membership::remove(&session, &member.peer_url)).await;
    session.end(removed).await
}

async fn write(store: &dyn Store, key: &str) {
    wait_until(async || {
        let mut txn = Txn::new();
        txn.create(Key::from(key), "");
        let _the_read_decides = store.commit(txn).await;
        store.get(&Key::from(key)).await.ok().flatten()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_member_has_no_vote_until_the_first_leaves() {
    let mut first = TestMember::start_cluster().await;
    let admin = first.connect();
    let client = first.connect().store;
    assert_eq!(client.discover(&world(), &[], 0).await, None, "an etcd that was set up by hand is not followed");

    // A join that was killed after its first change occupies the only place for a learner.
    let mut third = TestMember::new("c3");
    wait_until(async || {
        let members = admin.probe().await;
        let _the_list_decides = admin.add_learner(&members[0], &third.peer_url).await;
        members.iter().any(|member| member.is_unstarted).then_some(())
    })
    .await;
    let mut second = TestMember::new("c2");
    second.join(&admin, ExistingMember::RetainIfLive).await;
    assert_eq!(list_roles(&admin).await, "vl");
    let settings = Settings { endpoints: Vec::new(), tls: None, prefix: "/c/".into(), generation: 0, user: None };
    let for_rotation =
        wait_until(async || store_etcd::member_state(&world(), settings.clone(), &second.client_url).await.ok());
    assert!(!for_rotation.await.is_leader);

    let mut outdated = TestMember { version: Version(3, 3, 0), ..TestMember::new("c4") };
    let session = begin(&admin).await;
    let refused = Box::pin(membership::join(&session, &mut outdated, ExistingMember::RetainIfLive)).await;
    assert!(session.end(refused).await.unwrap_err().to_string().contains("has etcd 3.3.0"));
    assert_eq!(list_roles(&admin).await, "vl", "no learner is promoted for a member that cannot start");

    second.kill();
    write(&client, "without the learner").await;
    let mut session = begin(&admin).await;
    session.timing.retry_for = Duration::ZERO;
    let refused = Box::pin(membership::join(&session, &mut third, ExistingMember::RetainIfLive)).await;
    assert!(session.end(refused).await.is_err());
    assert!(remove(&admin, &first).await.is_err());
    assert_eq!(list_roles(&admin).await, "vl", "a dead learner is never promoted");
    second.join(&admin, ExistingMember::RetainIfLive).await;
    assert_eq!(second.count_old_data(), 0, "a repeated join starts the member with its data");

    let dir = tempfile::tempdir().unwrap();
    let options = HomeOptions { store: Some(StoredAt::Etcd(vec![first.client_url.clone()])), ..HomeOptions::default() };
    let home = Home::open_or_create(&world(), dir.path(), &options).unwrap();
    let before: Membership = wait_until(async || etcd_voters::find(&world(), &home, &client).await).await;
    etcd_voters::record(&home, &before).unwrap();
    remove(&admin, &first).await.unwrap();
    first.kill();
    assert_eq!(list_roles(&admin).await, "v");
    assert_eq!(
        client.discover(&world(), &before.learners, before.cluster_id ^ 1).await,
        None,
        "another cluster is ignored"
    );

    // The client has missed the change, and none of its endpoints is left.
    etcd_voters::follow(&world(), &home, &client);
    write(&client, "on the successor").await;
    let expected = StoredAt::Etcd(vec![second.client_url.clone()]);
    wait_until(async || (etcd_voters::read_location(&home) == expected).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_join_concurrently_and_are_replaced() {
    let first = TestMember::start_cluster().await;
    let admin = first.connect();
    write(&admin.store, "early").await;
    let mut others = ["c2", "c3", "c4", "c5", "c6"].map(TestMember::new);
    join_all(others[..2].iter_mut().map(|member| member.join(&admin, ExistingMember::RetainIfLive))).await;
    assert_eq!(list_roles(&admin).await, "vvv");
    assert_eq!(maintenance::defragment(&admin, Selection::All).await.unwrap().len(), 3);
    others[0].join(&admin, ExistingMember::Replace).await;
    assert_eq!(others[0].count_old_data(), 1);
    let hashes = maintenance::compare(&admin).await.unwrap();
    assert_eq!(hashes.iter().filter(|member| member.agrees && member.hash.is_some()).count(), 3);

    others[2].join(&admin, ExistingMember::RetainIfLive).await;
    assert_eq!(list_roles(&admin).await, "vvvl");
    others[1].kill();
    let mut session = begin(&admin).await;
    session.timing.retry_for = Duration::ZERO;
    let refused = Box::pin(maintenance::defragment_each(&session, Selection::All)).await;
    assert_eq!(session.end(refused).await.unwrap_err().to_string(), "no member was defragmented");
    // The same name at another address.
    others[1] = TestMember::new("c3");
    others[1].join(&admin, ExistingMember::RetainIfLive).await;
    assert_eq!(list_roles(&admin).await, "vvlv", "the waiting learner has the dead member's vote");

    for member in &mut others[3..] {
        member.join(&admin, ExistingMember::RetainIfLive).await;
        assert_eq!(list_roles(&admin).await, "vvvvv");
    }
    assert!(!others[4].has_data());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_at_new_addresses_keep_a_quorum_without_the_third() {
    let mut first = TestMember::start_cluster().await;
    let admin = first.connect();
    let mut others = ["c2", "c3"].map(TestMember::new);
    join_all(others.iter_mut().map(|member| member.join(&admin, ExistingMember::RetainIfLive))).await;
    for member in &mut others {
        member.kill();
        let moved = TestMember::new("moved");
        member.client_url.clone_from(&moved.client_url);
        member.peer_url.clone_from(&moved.peer_url);
        member.resume().unwrap();
        wait_until(async || admin.probe().await.into_iter().find(|it| it.address == member.client_url)).await;
        member.join(&admin, ExistingMember::RetainIfLive).await;
        assert_eq!(member.count_old_data(), 0);
    }
    first.kill();
    write(&others[0].connect().store, "without the first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conversion_completes_or_leaves_the_embedded_store() {
    let world = world();
    let dir = tempfile::tempdir().unwrap();
    let mut home = Home::open_or_create(&world, dir.path(), &HomeOptions::default()).unwrap();
    let embedded = StoreLocation::Embedded(home.path(""));
    let (source, _) = Box::pin(embedded.open_to_fill(&world, &home, Generation::FIRST)).await.unwrap();
    write(&*source.store, "record").await;
    source.close().await;
    let request = home.path(conversion::REQUEST);
    let convert = async |url: &str| {
        fs::write(&request, url).unwrap();
        Box::pin(conversion::complete(&world, dir.path())).await
    };

    convert("unusable").await.unwrap();
    assert!(etcd_voters::read_location(&home).is_embedded() && !request.exists());
    assert!(fs::read_to_string(home.path(conversion::FAILURE)).unwrap().contains("unusable"));

    let member = TestMember::start_cluster().await;
    let target = StoreLocation::Etcd(vec![member.client_url.clone()]);
    let convert_to_member = async || {
        convert(&member.client_url).await.ok()?;
        (Home::open(dir.path()).unwrap().cell.store == target.stored_at()).then_some(())
    };
    wait_until(&convert_to_member).await;
    // As after a crash before the new location was recorded.
    home.set_store_location(StoredAt::Embedded).unwrap();
    assert!(convert("unusable").await.is_err() && request.exists(), "the embedded store is abandoned");
    wait_until(&convert_to_member).await;
    assert!(!request.exists());
    let copy = wait_until(async || Box::pin(target.open(&world, &home)).await.ok()).await;
    assert!(wait_until(async || copy.store.get(&Key::from("record")).await.ok()).await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defragmentation_frees_the_history() {
    const RECORD_BYTES: usize = 200 << 10;
    let member = TestMember::start_cluster().await;
    let admin = member.connect();
    for number in 0..20 {
        let mut txn = Txn::new();
        txn.create(Key::from(format!("once/{number}")), "").put(Key::from("record"), vec![0; RECORD_BYTES]);
        admin.store.commit(txn).await.unwrap();
    }
    let done = maintenance::defragment(&admin, Selection::All).await.unwrap();
    assert!(done[0].after_bytes < 10 * RECORD_BYTES as u64, "{done:?}");
}
