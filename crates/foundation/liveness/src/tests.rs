//! Instances and sessions over real sockets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use names::{Directory, Listing, Status};
use parking_lot::Mutex;
use pki::{Authority, Identity, Role};
use rpc::tls::{Credentials, Listener, TcpProber, TlsPeers};
use rpc::{Limits, Peers, Server, Target};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use world::os::OsHost;
use world::{Mono, World};

use crate::core::{Settings, WatchFilter};
use crate::{ConfigDocument, Instance, Options, Session, SessionOptions};

const SOON: Duration = Duration::from_secs(10);

struct Lab {
    world: World,
    authority: Authority,
    /// Of all instances.
    metrics: Metrics,
}

/// A simulated process: a runtime of its own, which is dropped to kill it.
struct TestProcess<T> {
    thing: T,
    runtime: Option<tokio::runtime::Runtime>,
}

impl<T> Drop for TestProcess<T> {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn spawn_process<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    begin: impl FnOnce(World) -> F,
) -> TestProcess<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = OsHost::world(runtime.handle().clone(), std::path::Path::new("/nonexistent"));
    let (begun, thing) = std::sync::mpsc::channel();
    let beginning = begin(world.clone());
    world.spawn("begin", async move { begun.send(beginning.await).unwrap() });
    TestProcess { thing: thing.recv().unwrap(), runtime: Some(runtime) }
}

impl Lab {
    fn new() -> Lab {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        Lab { world, authority, metrics: Metrics::default() }
    }

    fn identity(role: Role, name: &str) -> Identity {
        Identity { cell: "c.mainstay".into(), role, name: name.into() }
    }

    fn credentials(&self, identity: &Identity) -> Credentials {
        let issued = self.authority.issue(&self.world, identity).unwrap();
        Credentials::new(&issued, &self.authority.certificate_pem).unwrap()
    }

    /// An instance that follows those at `others`, and its address.
    fn instance(&self, name: &str, at: &str, others: &[Target]) -> TestProcess<(Arc<Instance>, Target)> {
        let identity = Lab::identity(Role::Liveness, name);
        let credentials = self.credentials(&identity);
        let (name, at, others) = (name.to_owned(), at.to_owned(), others.to_vec());
        let metrics = self.metrics.clone();
        spawn_process(|world| async move {
            let ring = Ring::new(&world, identity.to_string());
            let at = at.parse().unwrap();
            // The previous owner of this address may not have released it yet.
            let free = async {
                loop {
                    match Listener::bind(at).await {
                        Ok(listener) => break listener,
                        Err(_) => world.sleep(Duration::from_millis(20)).await,
                    }
                }
            };
            let listener = world.timeout(SOON, free).await.expect("the address is free");
            let target = Target { role: Role::Liveness, name, endpoint: listener.address().to_string() };
            let peers = TlsPeers::new(&world, identity.clone(), &credentials).unwrap();
            let prober = Arc::new(TcpProber::new(&world));
            let options = Options {
                own: identity,
                settings: Settings::default(),
                peers,
                prober,
                ring: Arc::clone(&ring),
                bootstrap: others,
            };
            let instance = Instance::start(&world, options);
            let routes = Routes::new(instance.service());
            let server = Server::new(&ring, &metrics, Limits::default(), routes.prepare());
            listener.serve(&world, server, &credentials).unwrap();
            (instance, target)
        })
    }

    /// A process of an agent: it listens, and has a session.
    fn agent(&self, name: &str, bootstrap: &[Target]) -> TestProcess<Process> {
        self.process(Lab::identity(Role::Agent, name), &[Role::Agent], bootstrap)
    }

    fn process(&self, identity: Identity, roles: &[Role], bootstrap: &[Target]) -> TestProcess<Process> {
        self.process_at(None, identity, roles, bootstrap)
    }

    /// A process that claims to answer at `endpoint`.
    fn process_at(
        &self,
        endpoint: Option<String>,
        identity: Identity,
        roles: &[Role],
        bootstrap: &[Target],
    ) -> TestProcess<Process> {
        let credentials = self.credentials(&identity);
        let (roles, bootstrap) = (roles.iter().copied().collect::<BTreeSet<_>>(), bootstrap.to_vec());
        spawn_process(|world| async move {
            let ring = Ring::new(&world, identity.to_string());
            let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let endpoint = endpoint.unwrap_or(socket.local_addr().unwrap().to_string());
            let listing = Listing {
                zone: "z".into(),
                machine: format!("machine of {}", identity.name),
                release: "1".into(),
                ..Listing::new(identity.clone(), roles, endpoint)
            };
            let configured = Arc::new(Mutex::new(0));
            let revision = Arc::clone(&configured);
            let peers: Arc<dyn Peers> = TlsPeers::new(&world, identity, &credentials).unwrap();
            let offer = SessionOptions {
                listing,
                watch: WatchFilter::All,
                local: None,
                bootstrap,
                peers,
                prober: Arc::new(TcpProber::new(&world)),
                ring,
                configured: Box::new(move |config| *revision.lock() = config.revision),
            };
            Process { session: Session::start(&world, offer), _socket: socket, configured }
        })
    }

    async fn until(&self, condition: &str, holds: impl Fn() -> bool + Send + Sync) {
        let world = self.world.clone();
        let held = async {
            while !holds() {
                world.sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(self.world.timeout(SOON, held).await.is_ok(), "timed out waiting until {condition}");
    }

    /// Waits until `process`, which gets no session, reports all of `why`.
    async fn expect_session_errors(&self, process: &TestProcess<Process>, why: &[&str]) {
        let begun = self.world.now();
        loop {
            let message = process.thing.session.ready(Duration::from_millis(500)).await.unwrap_err().to_string();
            if why.iter().all(|part| message.contains(part)) {
                return;
            }
            assert!(self.world.now() < begun + SOON, "{message}");
        }
    }
}

struct Process {
    session: Arc<Session>,
    _socket: tokio::net::TcpListener,
    configured: Arc<Mutex<u64>>,
}

fn status(directory: &Directory, role: Role, name: &str) -> Option<Status> {
    directory.get(role, name).map(|listing| listing.status.clone())
}

/// The status of the agent `name` according to an instance.
fn seen(instance: &Instance, name: &str) -> Option<Status> {
    let all = instance.all();
    all.iter().find(|listing| listing.identity.name == name).map(|listing| listing.status.clone())
}

async fn wait(within: Duration) {
    #[expect(clippy::disallowed_methods, reason = "the test's own patience")]
    tokio::time::sleep(within).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_survives_its_instance_unnoticed() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let two = lab.instance("two", "127.0.0.1:0", std::slice::from_ref(&one.thing.1));
    let address = one.thing.1.clone();
    // `one` would learn of `two` only from its session, and `two` has none here; so `two` is given `one`'s address at
    // the start.
    let nameless = Target { name: "one".into(), ..address.clone() };
    let agent = lab.agent("n1", &[nameless, two.thing.1.clone()]);
    let session = Arc::clone(&agent.thing.session);
    session.ready(SOON).await.unwrap();
    session.wait_established().await;
    lab.until("both know the agent", || seen(&two.thing.0, "n1").is_some()).await;
    let (number, with) = session.established().unwrap();
    assert_eq!(number, 1);
    assert_eq!(with.endpoint, address.endpoint);

    let watched = Arc::clone(&two.thing.0);
    let seen_gone = Arc::new(Mutex::new(Vec::new()));
    let (log, stop) = (Arc::clone(&seen_gone), Arc::new(std::sync::atomic::AtomicBool::new(false)));
    let stopped = Arc::clone(&stop);
    let watching = std::thread::spawn(move || {
        while !stopped.load(std::sync::atomic::Ordering::Relaxed) {
            match seen(&watched, "n1") {
                Some(Status::Alive) => {}
                other => log.lock().push(other),
            }
            std::thread::yield_now();
        }
    });
    drop(one);
    lab.until("it is resumed at the other", || {
        session.established().is_some_and(|(_, with)| with.endpoint != address.endpoint)
    })
    .await;
    assert_eq!(session.established().unwrap().0, 1, "it is the same session");
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    watching.join().unwrap();
    assert_eq!(*seen_gone.lock(), Vec::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_is_detected_and_leave_is_not_death() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let at = [one.thing.1.clone()];
    let observer = lab.process(Lab::identity(Role::Control, "main"), &Role::PARTS, &at);
    let (dying, leaving) = (lab.agent("n1", &at), lab.agent("n2", &at));
    let directory = Arc::clone(observer.thing.session.directory());
    let of = |name: &str| status(&directory, Role::Agent, name);
    lab.until("both are there", || of("n1").is_some() && of("n2").is_some()).await;
    // Others may see a session before its own process does, which can leave only after that.
    leaving.thing.session.wait_established().await;
    leaving.thing.session.leave(SOON).await;
    lab.until("it has left", || matches!(of("n2"), Some(Status::Left { .. }))).await;
    drop(dying);
    lab.until("it is dead", || matches!(of("n1"), Some(Status::Dead { .. }))).await;
    drop(leaving);
    wait(Duration::from_millis(100)).await;
    assert!(matches!(of("n2"), Some(Status::Left { .. })));
    // The next process with that name gets a new session.
    let next = lab.agent("n1", &at);
    next.thing.session.wait_established().await;
    assert_eq!(next.thing.session.established().unwrap().0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_in_use_is_not_given_to_another_until_it_is_free() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let at = [one.thing.1.clone()];
    let first = lab.agent("n1", &at);
    first.thing.session.wait_established().await;
    let claimant = lab.agent("n1", &at);
    claimant.thing.session.ready(SOON).await.unwrap();
    wait(Duration::from_millis(300)).await;
    assert_eq!(claimant.thing.session.established(), None, "it hears of others, and has no session");
    assert!(first.thing.session.established().is_some());
    drop(first);
    claimant.thing.session.wait_established().await;
    // No process can play a role that its certificate does not cover.
    let impostor = lab.process(Lab::identity(Role::Agent, "n9"), &[Role::Store], &at);
    lab.expect_session_errors(&impostor, &[&at[0].endpoint, "may not play store"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn facts_and_config_propagate_across_instances() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let two = lab.instance("two", "127.0.0.1:0", std::slice::from_ref(&one.thing.1));
    let agents =
        [lab.agent("n1", std::slice::from_ref(&one.thing.1)), lab.agent("n2", std::slice::from_ref(&two.thing.1))];
    for agent in &agents {
        agent.thing.session.wait_established().await;
    }
    one.thing.0.publish(ConfigDocument { revision: 7, document: Default::default() });
    one.thing.0.publish(ConfigDocument { revision: 6, document: Default::default() });
    lab.until("both have it", || agents.iter().all(|agent| *agent.thing.configured.lock() == 7)).await;
    agents[0].thing.session.report(|listing| listing.config = 7);
    agents[0].thing.session.wait_reported().await;
    let observer = lab.process(Lab::identity(Role::Control, "main"), &Role::PARTS, std::slice::from_ref(&two.thing.1));
    let directory = observer.thing.session.directory();
    lab.until("others know", || directory.get(Role::Agent, "n1").is_some_and(|known| known.config == 7)).await;
    let directory_of_n2 = agents[1].thing.session.directory();
    assert_eq!(directory_of_n2.get(Role::Agent, "n1"), None, "a node hears of no other node");
}

#[tokio::test(flavor = "multi_thread")]
async fn session_error_names_each_failed_address() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let wrong = Target { role: Role::Liveness, name: "one".into(), endpoint: "127.0.0.1:1".into() };
    let lost = lab.agent("n1", std::slice::from_ref(&wrong));
    lab.expect_session_errors(&lost, &["127.0.0.1:1: ", "refused"]).await;
    let found = lab.agent("n2", &[wrong, one.thing.1.clone()]);
    found.thing.session.ready(SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_instance_at_a_known_address_is_found() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let address = one.thing.1.endpoint.clone();
    let any_name = [Target { role: Role::Liveness, name: String::new(), endpoint: address.clone() }];
    let itself = lab.process_at(
        Some(address.clone()),
        Lab::identity(Role::Liveness, "one"),
        &[Role::Liveness],
        std::slice::from_ref(&one.thing.1),
    );
    let agent = lab.agent("n1", &any_name);
    agent.thing.session.ready(SOON).await.unwrap();
    agent.thing.session.wait_established().await;
    let known = Arc::clone(agent.thing.session.directory());
    lab.until("it knows the instance by name", || !known.of(Role::Liveness).is_empty()).await;
    drop((one, itself));
    lab.until("that is lost", || agent.thing.session.established().is_none()).await;
    let two = lab.instance("two", &address, &[]);
    lab.until("the other is found", || seen(&two.thing.0, "n1") == Some(Status::Alive)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_knows_when_it_is_complete() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let early = lab.process(Lab::identity(Role::Control, "early"), &Role::PARTS, std::slice::from_ref(&one.thing.1));
    let complete_from = |process: &TestProcess<Process>| process.thing.session.directory().complete_from();
    lab.until("the completion time is known", || complete_from(&early).is_some()).await;
    // Clocks of processes begin at their start. The instance is as young as this one.
    let grace = Settings::default().grace;
    let after_start = |from: Mono| from.as_nanos() - 1_000_000_000;
    let young = complete_from(&early).map(after_start).unwrap();
    assert!(u128::from(young) > (grace / 2).as_nanos(), "{young} ns after its start");
    wait(grace / 2).await;
    let late = lab.process(Lab::identity(Role::Control, "late"), &Role::PARTS, std::slice::from_ref(&one.thing.1));
    lab.until("the completion time is known", || complete_from(&late).is_some()).await;
    let old = complete_from(&late).map(after_start).unwrap();
    assert!(u128::from(old) < (grace * 3 / 4).as_nanos(), "{old} ns after its start");
    drop(one);
    lab.until("it gets no more updates", || complete_from(&early).is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_with_a_late_session_is_followed_back() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let first = [one.thing.1.clone()];
    let two = lab.instance("two", "127.0.0.1:0", &first);
    let _agent = lab.agent("n1", &first);
    lab.until("two follows one", || seen(&two.thing.0, "n1").is_some()).await;
    let second = [two.thing.1.clone()];
    let identity = Lab::identity(Role::Liveness, "two");
    let _session = lab.process_at(Some(second[0].endpoint.clone()), identity, &[Role::Liveness], &second);
    lab.until("one follows two", || seen(&one.thing.0, "two").is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn former_address_of_an_instance_does_not_silence_it() {
    let lab = Lab::new();
    let before = lab.instance("two", "127.0.0.1:0", &[]);
    let one = lab.instance("one", "127.0.0.1:0", std::slice::from_ref(&before.thing.1));
    let agent = lab.agent("n1", std::slice::from_ref(&before.thing.1));
    lab.until("one follows two", || seen(&one.thing.0, "n1").is_some()).await;
    drop((before, agent));
    lab.until("one has lost two", || seen(&one.thing.0, "n1") != Some(Status::Alive)).await;

    let after = lab.instance("two", "127.0.0.2:0", std::slice::from_ref(&one.thing.1));
    let moved = [after.thing.1.clone()];
    let identity = Lab::identity(Role::Liveness, "two");
    let _session = lab.process_at(Some(moved[0].endpoint.clone()), identity, &[Role::Liveness], &moved);
    lab.until("one follows two again", || seen(&one.thing.0, "two") == Some(Status::Alive)).await;
    one.thing.0.set(Settings { grace: Duration::ZERO, silent_for: Duration::ZERO, ..Settings::default() });
    // The former address is called again meanwhile.
    wait(Duration::from_secs(4)).await;
    assert_eq!(seen(&one.thing.0, "two"), Some(Status::Alive));
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_know_only_a_third_find_each_other() {
    let lab = Lab::new();
    let one = lab.instance("one", "127.0.0.1:0", &[]);
    let first = [one.thing.1.clone()];
    let two = lab.instance("two", "127.0.0.1:0", &first);
    let three = lab.instance("three", "127.0.0.1:0", &first);
    let _sessions = [&two.thing.1, &three.thing.1].map(|own| {
        let identity = Lab::identity(Role::Liveness, &own.name);
        lab.process_at(Some(own.endpoint.clone()), identity, &[Role::Liveness], std::slice::from_ref(own))
    });
    lab.until("two follows three", || seen(&two.thing.0, "three") == Some(Status::Alive)).await;
    lab.until("three follows two", || seen(&three.thing.0, "two") == Some(Status::Alive)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_does_not_call_itself_for_each_session() {
    let lab = Lab::new();
    let own = [lab.instance("one", "127.0.0.1:0", &[]).thing.1.clone()];
    let begun = lab.world.now();
    let _instance = lab.instance("one", &own[0].endpoint, &own);
    let count_calls = || {
        let text = lab.metrics.render();
        let counts = text.lines().filter(|line| line.contains("_count{") && line.contains("/Exchange"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    lab.until("it has called its own address", || count_calls() > 0).await;
    let mut agents = Vec::new();
    for number in 0..10 {
        agents.push(lab.agent(&format!("n{number}"), &own));
        agents[number].thing.session.ready(SOON).await.unwrap();
        lab.world.sleep(Duration::from_millis(100)).await;
    }
    let calls = count_calls();
    assert!(calls <= 1 + lab.world.now().since(begun).as_secs() / 2, "{calls} calls");
}
