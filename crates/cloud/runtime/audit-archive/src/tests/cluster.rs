//! The fixture: coordinators with disks of their own, which can be killed and paused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use audit_log::{Actor, Entry, Resource, StoredEntry};
use blobstore::s3::Buckets;
use bytes::Bytes;
use config::{Scope, Settings, Slot, StoredValue};
use names::{Directory, Listing, Version};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use pki::{Identity, Role};
use rpc::{Channel, Target, Wire};
use store::double::Double;
use store::{CommitError, Generation, Key, KeyRange, Record, Revision, Store, Txn, View};
use telemetry::{Cx, Ring};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use world::{BoxFuture, Mono, Wall, World};
use world_sim::disk::SimDisk;
use world_sim::exec::{Exec, Process};

use crate::{Archive, Context};

pub(super) async fn pass(seconds: u64) {
    world_sim::world().sleep(Duration::from_secs(seconds)).await;
}

pub(super) fn numbers(count: u64) -> Vec<u64> {
    (0..count).collect()
}

pub(super) fn identity(role: Role, host: usize) -> Identity {
    Identity { cell: "cell".into(), role, name: format!("c{host}") }
}

/// The entry with this number, which is its request id.
pub(super) fn entry(number: u64, at_us: u64) -> Entry {
    let actor = Actor {
        id: format!("uid-{}", number % 10),
        name: format!("user-{}", number % 10),
        project_id: format!("scope-id-{number}"),
        project_name: format!("scope-{number}"),
        ..Actor::default()
    };
    let (id, name, project_id) = (format!("id-{number}"), format!("web-{number}"), format!("owner-{}", number % 3));
    Entry {
        id: Bytes::copy_from_slice(&u128::from(number).to_be_bytes()),
        at_us,
        request_id: number.to_string(),
        actor: Some(actor),
        resources: vec![Resource { id, name, project_id, ..Resource::default() }],
        ..Entry::default()
    }
}

/// The running servers by name. A call runs in the process of its server, and so ends or pauses with it.
#[derive(Default)]
struct Network(Mutex<BTreeMap<String, Endpoint>>);

#[derive(Clone, Default)]
struct Endpoint(Option<(World, Arc<dyn Wire>)>);

impl Wire for Endpoint {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let (sender, response) = oneshot::channel();
        if let Some((world, wire)) = self.0.clone() {
            world.spawn("call", async move { drop(sender.send(wire.send(request).await)) });
        }
        Box::pin(async move { response.await.unwrap_or_else(|_| Err(Status::unavailable("the connection was reset"))) })
    }
}

impl rpc::Peers for Network {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        Channel::new(Arc::new(self.0.lock().get(&target.name).cloned().unwrap_or_default()), cx)
    }
}

/// A store whose commits are counted, and take a few milliseconds before and after their effect.
struct SlowStore {
    world: World,
    inner: Arc<dyn Store>,
    commits: Arc<AtomicU64>,
}

#[async_trait]
impl Double for SlowStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.world.sleep(Duration::from_millis(self.world.random_below(10))).await;
        let result = self.inner.commit(txn).await;
        self.world.sleep(Duration::from_millis(self.world.random_below(10))).await;
        result
    }
}

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) objects: Arc<InMemory>,
    pub(super) is_down: AtomicBool,
}

impl Buckets for Bucket {
    fn open(&self, _: &str) -> Result<Arc<dyn ObjectStore>, String> {
        if self.is_down.load(Ordering::Relaxed) { Err("outage".into()) } else { Ok(self.objects.clone()) }
    }
}

pub(super) struct Host {
    pub(super) disk: Arc<SimDisk>,
    running: Option<(Process, Arc<Archive>)>,
}

pub(super) struct Cluster {
    pub(super) hosts: Vec<Host>,
    pub(super) store: Arc<dyn Store>,
    /// The commits of the archives.
    pub(super) commits: Arc<AtomicU64>,
    pub(super) bucket: Arc<Bucket>,
    exec: Exec,
    view: Arc<View>,
    network: Arc<Network>,
    directory: Arc<Directory>,
    settings: Arc<Settings>,
    written: u64,
}

impl Cluster {
    pub(super) async fn start(hosts: usize) -> Cluster {
        let (world, exec) = (world_sim::world(), world_sim::process("unused").0);
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let host = |host: usize| Host { disk: SimDisk::new(exec.seed(), &host.to_string()), running: None };
        let mut cluster = Cluster {
            hosts: (0..hosts).map(host).collect(),
            view: View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap(),
            store,
            commits: Arc::default(),
            bucket: Arc::default(),
            exec,
            network: Arc::default(),
            directory: Directory::new(),
            settings: Settings::defaults(),
            written: 0,
        };
        cluster.directory.vouch(Some(Mono::START));
        cluster.boot_all().await;
        cluster
    }

    /// Starts the hosts that are down.
    pub(super) async fn boot_all(&mut self) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].running.is_none() {
                self.boot(host).await;
            }
        }
        self.publish();
    }

    async fn boot(&mut self, host: usize) {
        let own = identity(Role::Coordinator, host);
        let (process, world) = self.exec.process(&own.name, &self.hosts[host].disk);
        let world = world::clock_guard::ClockGuard::new(&world).world();
        let store = SlowStore { world: world.clone(), inner: self.store.clone(), commits: self.commits.clone() };
        let ring = Ring::new(&world, own.to_string());
        let archive = crate::start(Context {
            own: own.clone(),
            folder: "audit".into(),
            view: View::open(&world, Arc::new(store), Vec::new()).await.unwrap().complete().await,
            ring: Arc::clone(&ring),
            peers: self.network.clone(),
            directory: Arc::clone(&self.directory),
            settings: Arc::clone(&self.settings),
            signer: signing::simulated::signer(&world, own.clone()),
            verifier: signing::simulated::verifier(),
            buckets: self.bucket.clone(),
            project_ids: |_, _| Vec::new(),
        });
        let routes = Routes::new(crate::service(&archive));
        let server = rpc::Server::new(&ring, &Default::default(), rpc::Limits::default(), routes);
        self.network.0.lock().insert(own.name.clone(), Endpoint(Some((world, server.local(own)))));
        self.hosts[host].running = Some((process, archive));
    }

    /// Lists the running hosts in the directory.
    fn publish(&self) {
        let running = (0..self.hosts.len()).filter(|host| self.hosts[*host].running.is_some());
        let listing = |host| Arc::new(Listing::new(identity(Role::Coordinator, host), [Role::Coordinator], ""));
        self.directory.replace(Version::default(), running.map(listing));
    }

    /// Cuts the host's power.
    pub(super) fn kill(&mut self, host: usize) {
        let Some((process, _)) = self.hosts[host].running.take() else { return };
        self.network.0.lock().remove(&identity(Role::Coordinator, host).name);
        self.exec.kill(process);
        self.hosts[host].disk.crash();
        self.publish();
    }

    /// Stops the host's process, which stays listed as alive.
    pub(super) fn pause(&self, host: usize) {
        self.exec.pause(self.hosts[host].running.as_ref().unwrap().0);
    }

    pub(super) fn set_clock(&self, host: usize, days_ahead: i64) {
        self.exec.skew_wall(&identity(Role::Coordinator, host).name, days_ahead * 86_400_000_000);
    }

    pub(super) fn resume(&self, host: usize) {
        self.exec.resume(self.hosts[host].running.as_ref().unwrap().0);
    }

    pub(super) fn archive(&self, host: usize) -> &Arc<Archive> {
        &self.hosts[host].running.as_ref().unwrap().1
    }

    pub(super) fn configure(&self, key: &str, text: &str) {
        let mut document = (*self.settings.document()).clone();
        document.revision += 1;
        let slot = Slot { key: key.into(), scope: Scope::Cell };
        document.values.insert(slot, StoredValue { schema: 1, text: text.into() });
        self.settings.take(document);
    }

    /// Commits the next `count` entries.
    pub(super) async fn write(&mut self, count: u64) {
        let (now, numbers) = (world_sim::world().wall(), (self.written..self.written + count).collect::<Vec<_>>());
        for chunk in numbers.chunks(50) {
            let mut txn = Txn::new();
            for entry in chunk.iter().map(|number| StoredEntry(entry(*number, now.as_micros()))) {
                txn.create(entry.key(), entry.encode());
            }
            self.view.reach(self.store.commit(txn).await.unwrap()).await.unwrap();
        }
        self.written += count;
    }

    /// Writes one block a day, each of which starts a segment.
    pub(super) async fn write_days(&mut self, days: u64, count: u64) {
        for _ in 0..days {
            pass(86_400).await;
            self.write(count).await;
            pass(20).await;
        }
    }

    /// The number of entries in the store.
    pub(super) fn backlog(&self) -> usize {
        self.view.try_complete().unwrap().peek(|reader| reader.range(StoredEntry::all()).count())
    }

    pub(super) fn backup(&self) -> Vec<(Key, Bytes)> {
        let record = |(key, entry): (&Key, &store::Entry)| (key.clone(), entry.record().unwrap().clone());
        self.view.try_complete().unwrap().peek(|reader| reader.range(KeyRange::all()).map(record).collect())
    }

    /// Starts the hosts on a new store with these records.
    pub(super) async fn restore(&mut self, backup: Vec<(Key, Bytes)>, generation: Generation) {
        let world = world_sim::world();
        self.store = Arc::new(store::memory::open_at(&world, generation));
        for (key, value) in backup {
            self.store.commit(Txn::new().create(key, value).clone()).await.unwrap();
        }
        self.view = View::open(&world, Arc::clone(&self.store), Vec::new()).await.unwrap();
        self.boot_all().await;
    }

    /// The numbers of all entries that a host returns without a warning.
    pub(super) async fn read(&self, host: usize) -> Vec<u64> {
        let mut scan = self.archive(host).scan(Wall::default(), Wall::from_micros(u64::MAX)).await.unwrap();
        let mut numbers = Vec::new();
        while let Some(entries) = scan.next().await.unwrap() {
            numbers.extend(entries.iter().map(|entry| entry.request_id.parse::<u64>().unwrap()));
        }
        assert_eq!(scan.warnings(), [""; 0]);
        numbers
    }

    /// The problems of all running hosts.
    pub(super) fn problems(&self) -> String {
        let running = self.hosts.iter().filter_map(|host| host.running.as_ref());
        running.flat_map(|(_, archive)| archive.problems()).collect::<Vec<_>>().join("\n")
    }

    /// Asserts that every replica has every entry once and in order, and that nothing is reported.
    pub(super) async fn assert_complete(&self) {
        assert_eq!(self.problems(), "");
        for host in 0..self.hosts.len() {
            assert!(self.read(host).await == numbers(self.written), "host {host}");
        }
        let reports = self.archive(0).verify().await;
        assert_eq!(reports.len(), self.hosts.len());
        for report in reports {
            assert!(report.error.is_empty() && report.findings.is_empty(), "{report:?}");
            assert_eq!(report.entries, self.written);
        }
    }
}
