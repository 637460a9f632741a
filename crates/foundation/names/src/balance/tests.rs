//! Calls by role over real connections, while processes start, stop and refuse.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use pki::Authority;
use proto_cloud::scheduler::v1::scheduler_service_client::SchedulerServiceClient;
use proto_cloud::scheduler::v1::scheduler_service_server::{SchedulerService, SchedulerServiceServer};
use proto_cloud::scheduler::v1::{SelectRequest, SelectResponse};
use rpc::tls::{Credentials, Listener, TlsPeers};
use rpc::{Limits, Server, Verdict};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tokio::sync::Semaphore;
use tonic::service::Routes;
use world::os::OsHost;
use world::{Wall, World};

use super::*;
use crate::directory::{Change, Version};

const CELL: &str = "c.mainstay";

fn identity(role: Role, name: &str) -> Identity {
    Identity { cell: CELL.into(), role, name: name.into() }
}

fn world_on(runtime: &tokio::runtime::Handle) -> World {
    OsHost::world(runtime.clone(), std::path::Path::new("/nonexistent"))
}

/// A process with a runtime of its own, so that it can end as suddenly as a real one.
struct Process {
    runtime: tokio::runtime::Runtime,
    server: Server,
    served: TestService,
    listing: Listing,
}

/// Answers with its own address, when it has a permit.
#[derive(Clone)]
struct TestService {
    endpoint: Arc<str>,
    calls: Arc<AtomicUsize>,
    may_answer: Arc<Semaphore>,
}

#[tonic::async_trait]
impl SchedulerService for TestService {
    async fn select(&self, _: tonic::Request<SelectRequest>) -> Result<tonic::Response<SelectResponse>, Status> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let _permit = self.may_answer.acquire().await.unwrap();
        tokio::task::yield_now().await;
        Ok(tonic::Response::new(SelectResponse { hosts: vec![self.endpoint.to_string()], ..SelectResponse::default() }))
    }
}

impl Process {
    fn start(authority: &Authority, name: &str, session: u64) -> Process {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (world, me) = (world_on(runtime.handle()), identity(Role::Scheduler, name));
        let credentials = Credentials::new(&authority.issue(&world, &me).unwrap(), &authority.certificate_pem).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        runtime.spawn(async move {
            let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
            let endpoint: Arc<str> = listener.address().to_string().into();
            let served = TestService { endpoint, calls: Arc::default(), may_answer: Arc::new(Semaphore::new(1000)) };
            let routes = Routes::new(SchedulerServiceServer::new(served.clone()));
            let server = Server::new(&Ring::new(&world, "s"), &Metrics::default(), Limits::default(), routes);
            listener.serve(&world, server.clone(), &credentials).unwrap();
            sender.send((server, served)).unwrap();
        });
        let (server, served) = receiver.recv().unwrap();
        let listing = Listing {
            session,
            release: "1".into(),
            ..Listing::new(me, [Role::Scheduler], served.endpoint.to_string())
        };
        Process { runtime, server, served, listing }
    }

    fn end(self) {
        self.runtime.shutdown_background();
    }
}

/// A process that calls others, and its directory.
struct Caller {
    world: World,
    ring: Arc<Ring>,
    authority: Authority,
    directory: Arc<Directory>,
    number: AtomicU64,
    peers: Arc<BalancedPeers>,
}

impl Caller {
    fn new() -> Arc<Caller> {
        let world = world_on(&tokio::runtime::Handle::current());
        let authority = Authority::create(&world, CELL).unwrap();
        let me = identity(Role::Coordinator, "main");
        let issued = authority.issue(&world, &me).unwrap();
        let credentials = Credentials::new(&issued, &authority.certificate_pem).unwrap();
        let (directory, inner) = (Directory::new(), TlsPeers::new(&world, me.clone(), &credentials).unwrap());
        directory.replace(Version { instance: 1, number: 0 }, []);
        let here = LocalProcess { identity: me, roles: BTreeSet::from([Role::Coordinator]), zone: String::new() };
        let peers = BalancedPeers::new(inner, &directory, here);
        let ring = Ring::new(&world, "main");
        Arc::new(Caller { world, ring, authority, directory, number: AtomicU64::new(0), peers })
    }

    fn apply(&self, change: Change) {
        let after = self.number.fetch_add(1, Ordering::Relaxed);
        self.directory.apply(after, Version { instance: 1, number: after + 1 }, [change]).unwrap();
    }

    fn put(&self, listing: &Listing) {
        self.apply(Change::Put(Arc::new(listing.clone())));
    }

    /// Returns which process answered.
    async fn call(&self, target: &Target, within: Duration) -> Result<String, Error> {
        let cx = Cx::root(&self.ring, None, self.world.now() + within);
        let answer =
            SchedulerServiceClient::new(self.peers.channel(target, &cx)).select(SelectRequest::default()).await;
        Ok(answer?.into_inner().hosts.remove(0))
    }

    async fn any(&self) -> Result<String, Error> {
        self.call(&Target::any(Role::Scheduler), Duration::from_secs(30)).await
    }

    async fn pause(&self, millis: u64) {
        self.world.sleep(Duration::from_millis(millis)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_moves_under_load_and_no_call_fails() {
    let caller = Caller::new();
    let mut old = Process::start(&caller.authority, "s", 1);
    caller.put(&old.listing);
    let (stop, failures) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
    let calls = Arc::new(AtomicUsize::new(0));
    let (ended, mut longest) = (Arc::new(Semaphore::new(0)), Duration::ZERO);
    for _ in 0..200 {
        let (caller, stop, failures) = (Arc::clone(&caller), Arc::clone(&stop), Arc::clone(&failures));
        let (calls, ended, world) = (Arc::clone(&calls), Arc::clone(&ended), caller.world.clone());
        world.spawn("caller", async move {
            while !stop.load(Ordering::Relaxed) {
                calls.fetch_add(1, Ordering::Relaxed);
                if let Err(error) = caller.any().await {
                    failures.lock().push(error);
                }
            }
            ended.add_permits(1);
        });
    }
    for session in 2..8 {
        caller.pause(50).await;
        let silent = Listing { serving: false, ..old.listing.clone() };
        match session % 3 {
            // The successor starts before the old one leaves.
            0 => {}
            // There is no process for a while, and the directory shows that.
            1 => caller.put(&silent),
            // The directory does not show the change.
            _ => {}
        }
        let make = || Process::start(&caller.authority, "s", session);
        let fresh = if session % 3 == 0 { Some(make()) } else { None };
        fresh.iter().for_each(|fresh| caller.put(&fresh.listing));
        let begun = caller.world.now();
        old.server.begin_shutdown();
        caller.world.timeout(Duration::from_secs(10), old.server.drained()).await.unwrap();
        old.end();
        let fresh = fresh.unwrap_or_else(|| {
            let fresh = make();
            caller.put(&fresh.listing);
            fresh
        });
        longest = longest.max(caller.world.now().since(begun));
        let all = async {
            while fresh.served.calls.load(Ordering::Relaxed) < 400 {
                caller.pause(1).await;
            }
        };
        caller.world.timeout(Duration::from_secs(10), all).await.expect("the new one is called");
        old = fresh;
    }
    stop.store(true, Ordering::Relaxed);
    // Each call ends by its own limit, and is a failure then.
    let _all = ended.acquire_many(200).await.unwrap();
    let calls = calls.load(Ordering::Relaxed);
    let failures = std::mem::take(&mut *failures.lock());
    // A call may fail after its waiting time if this machine is paused while there is no server.
    let excused = longest > WAIT_MAX / 2 && failures.iter().all(|error| error.verdict == Verdict::NotNow);
    assert!(failures.is_empty() || excused, "{} of {calls}: {:?}", failures.len(), failures.first());
    old.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn least_busy_is_chosen_and_refusing_is_skipped() {
    let caller = Caller::new();
    let (one, two) = (Process::start(&caller.authority, "a", 1), Process::start(&caller.authority, "b", 1));
    caller.put(&one.listing);
    // Calls to this one take long.
    let held = one.served.may_answer.acquire_many(1000).await.unwrap();
    for _ in 0..3 {
        let busy = Arc::clone(&caller);
        caller.world.spawn("slow call", async move { drop(busy.any().await) });
    }
    while one.served.calls.load(Ordering::Relaxed) < 3 {
        caller.pause(1).await;
    }
    caller.put(&two.listing);
    // With no alternative, a slow first connection is not abandoned.
    let other = Target { name: "b".into(), ..Target::any(Role::Scheduler) };
    assert_eq!(caller.call(&other, Duration::from_secs(30)).await.unwrap(), *two.served.endpoint);
    for _ in 0..20 {
        assert_eq!(caller.any().await.unwrap(), *two.served.endpoint);
    }
    drop(held);
    // A process by its name, wherever it is.
    let named = Target { name: "a".into(), ..Target::any(Role::Scheduler) };
    assert_eq!(caller.call(&named, Duration::from_secs(5)).await.unwrap(), *one.served.endpoint);
    // It has ended, and the directory does not show that yet.
    let gone = one.served.endpoint.to_string();
    one.end();
    while std::net::TcpStream::connect(&gone).is_ok() {
        caller.pause(1).await;
    }
    // A call that was already sent to it has an unknown outcome, which the caller has to judge; no other call fails.
    let mut doubtful = 0;
    for _ in 0..20 {
        match caller.any().await {
            Ok(by) => assert_eq!(by, *two.served.endpoint),
            Err(error) => {
                assert_eq!(error.verdict, Verdict::Unknown, "{error:?}");
                doubtful += 1;
            }
        }
    }
    assert!(doubtful <= 1, "{doubtful} calls to the stopped process");
    two.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overloaded_process_is_skipped_for_another() {
    let caller = Caller::new();
    let (full, free) = (Process::start(&caller.authority, "a", 1), Process::start(&caller.authority, "b", 1));
    full.server.calls().resize(0);
    caller.put(&full.listing);
    // The higher load makes it the second choice.
    caller.put(&Listing { load: 1000, ..free.listing.clone() });
    let other = Target { name: "b".into(), ..Target::any(Role::Scheduler) };
    caller.call(&other, Duration::from_secs(30)).await.unwrap();
    for _ in 0..10 {
        assert_eq!(caller.any().await.unwrap(), *free.served.endpoint);
    }
    free.server.calls().resize(0);
    assert_eq!(caller.any().await.unwrap_err().verdict, Verdict::NotNow);
    full.end();
    free.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_waits_and_its_error_lists_candidates() {
    let caller = Caller::new();
    let short = Duration::from_millis(100);
    let any = Target::any(Role::Scheduler);
    let refused = caller.call(&any, short).await.unwrap_err();
    assert_eq!(
        (refused.verdict, &*refused.reason),
        (Verdict::NotNow, "cannot find any scheduler: no such process is known")
    );

    let process = Process::start(&caller.authority, "s", 1);
    let left = Listing { status: Known::Left { since: Wall::from_micros(1) }, ..process.listing.clone() };
    caller.put(&left);
    caller.put(&Listing { identity: identity(Role::Scheduler, "t"), serving: false, ..process.listing.clone() });
    let refused = caller.call(&any, short).await.unwrap_err();
    let endpoint = &process.served.endpoint;
    let says = format!(
        "cannot call any scheduler: scheduler/s at {endpoint} is left: it said that it was leaving, or was removed; \
         scheduler/t at {endpoint} is alive, not serving"
    );
    assert_eq!(refused, Error::not_now(says));
    // One of that name, which has left: there is nothing to wait for.
    let named = Target { name: "s".into(), ..any };
    let begun = caller.world.now();
    caller.call(&named, Duration::from_secs(30)).await.unwrap_err();
    assert!(caller.world.now().since(begun) < Duration::from_secs(1));

    let (waiting, later) = (caller.any(), async {
        caller.pause(50).await;
        caller.put(&process.listing);
    });
    let (answer, ()) = tokio::join!(waiting, later);
    assert_eq!(answer.unwrap(), **endpoint);
    process.end();
}
