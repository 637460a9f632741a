//! A client that watches one liveness instance and records each status update with its arrival time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use pki::{Identity, Role};
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use proto::liveness::v1::{Listing, Names, StatusKind, WatchRequest};
use rpc::tls::{Credentials, TlsPeers};
use rpc::{Peers as _, Target};
use telemetry::{Cx, Ring};
use world::os::OsHost;

const CONNECTED_WITHIN: Duration = Duration::from_secs(20);

/// One status update for a process.
#[derive(Clone, Debug)]
pub struct Event {
    /// When it arrived.
    pub at: Instant,
    /// The process: ROLE/NAME.
    pub process: String,
    /// `alive`, `suspected`, `unreachable`, `dead` or `left`.
    pub status: &'static str,
    /// The peers that could not reach it, or saw it exit.
    pub by: Vec<String>,
    /// The session, which distinguishes processes of the same name.
    pub session: u64,
    /// The revision of the configuration that it runs.
    pub config: u64,
}

#[derive(Default)]
struct WatchState {
    events: Vec<Event>,
    now: BTreeMap<String, Event>,
    /// Why the watch has ended.
    ended: Option<String>,
}

/// Watches with the operator's certificate, until it is dropped.
pub struct Watcher {
    state: Arc<Mutex<WatchState>>,
    runtime: Option<tokio::runtime::Runtime>,
}

impl Watcher {
    /// Watches the instance at `address` of the cell in `home`.
    ///
    /// # Panics
    /// If the home is not that of a cell.
    pub fn new(home: &Path, address: &str) -> Watcher {
        let state = Arc::new(Mutex::new(WatchState::default()));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let (identity, credentials) = crate::certificates::load_operator(home);
        let world = OsHost::world(runtime.handle().clone(), home);
        let target = Target { role: Role::Liveness, name: String::new(), endpoint: address.to_owned() };
        let update = Arc::clone(&state);
        runtime.spawn(async move {
            let ended = watch(&world, identity, &credentials, &target, &update).await;
            update.lock().unwrap_or_else(PoisonError::into_inner).ended = Some(ended);
        });
        Watcher { state, runtime: Some(runtime) }
    }

    fn with<T>(&self, read: impl FnOnce(&WatchState) -> T) -> T {
        read(&self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The current status of every process.
    pub fn now(&self) -> BTreeMap<String, Event> {
        self.with(|state| state.now.clone())
    }

    /// The current status of `process`; empty if it is not listed.
    pub fn status(&self, process: &str) -> &'static str {
        self.with(|state| state.now.get(process).map_or("", |event| event.status))
    }

    /// All updates, in order.
    pub fn events(&self) -> Vec<Event> {
        self.with(|state| state.events.clone())
    }

    /// All updates for `process`, in order.
    pub fn events_of(&self, process: &str) -> Vec<Event> {
        self.with(|state| state.events.iter().filter(|event| event.process == process).cloned().collect())
    }

    /// Why the watch ended, if it has.
    pub fn ended(&self) -> Option<String> {
        self.with(|state| state.ended.clone())
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn watch(
    world: &world::World,
    own: Identity,
    credentials: &Credentials,
    target: &Target,
    state: &Mutex<WatchState>,
) -> String {
    let ring = Ring::new(world, "watcher");
    let peers = match TlsPeers::new(world, own, credentials) {
        Ok(peers) => peers,
        Err(error) => return error.to_string(),
    };
    let cx = Cx::root(&ring, None, world.now() + CONNECTED_WITHIN);
    let mut client = LivenessServiceClient::new(peers.channel(target, &cx)).max_decoding_message_size(64 << 20);
    let mut stream = match client.watch(WatchRequest { roles: vec!["*".into()], seen: None }).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => return status.message().to_owned(),
    };
    loop {
        match stream.message().await {
            Ok(Some(update)) => {
                let Some(names) = update.names else { continue };
                apply(&mut state.lock().unwrap_or_else(PoisonError::into_inner), names);
            }
            Ok(None) => return "the instance ended the watch".into(),
            Err(status) => return status.message().to_owned(),
        }
    }
}

fn apply(state: &mut WatchState, names: Names) {
    let at = Instant::now();
    for listing in names.listings {
        let event = event(at, &listing);
        state.now.insert(event.process.clone(), event.clone());
        state.events.push(event);
    }
    for name in names.forgotten {
        state.now.remove(&format!("{}/{}", name.role, name.name));
    }
}

fn event(at: Instant, listing: &Listing) -> Event {
    let process = listing.who.as_ref().map(|process| format!("{}/{}", process.role, process.name)).unwrap_or_default();
    let (status, by) = listing.status.as_ref().map(|update| (update.kind(), update.by.clone())).unwrap_or_default();
    let status = match status {
        StatusKind::Unspecified => "",
        StatusKind::Alive => "alive",
        StatusKind::Suspected => "suspected",
        StatusKind::Unreachable => "unreachable",
        StatusKind::Dead => "dead",
        StatusKind::Left => "left",
    };
    let config = listing.facts.as_ref().map_or(0, |facts| facts.config);
    Event { at, process, status, by, session: listing.session, config }
}
