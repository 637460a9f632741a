//! The importer of a running cell, without a source cloud.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use harness::source_project::SourceProject;
use pki::Role;
use rpc::tls::TlsPeers;
use rpc::{Channel, Peers, Target};
use takeover::cell::{Begin, Cell, CellError, Phase, Run};
use takeover::client::{Connector, RpcCell};
use takeover::document::{Document, Inventory};
use telemetry::{Cx, Ring};
use tokio::runtime::{Builder, Runtime};
use world::os::OsHost;

use crate::certificates::load_operator;

/// Connects to the control process of `mainstay dev` as its operator.
///
/// # Panics
/// If no such cell runs in `home`.
pub fn connect(home: &Path) -> RpcCell {
    let note = std::fs::read(home.join("run/control-main.json")).expect("a control process");
    let note: serde_json::Value = serde_json::from_slice(&note).expect("its description");
    let endpoint = note["endpoint"].as_str().expect("its endpoint").to_owned();
    connect_to(home, vec![endpoint])
}

/// Connects as the operator of `home` to the first of these RPC addresses, and after a failure to the next.
///
/// # Panics
/// If `home` has no operator.
pub fn connect_to(home: &Path, endpoints: Vec<String>) -> RpcCell {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let world = OsHost::world(runtime.handle().clone(), home);
    let (identity, credentials) = load_operator(home);
    let connector = TlsConnector {
        peers: runtime.block_on(async { TlsPeers::new(&world, identity, &credentials) }).expect("a TLS client"),
        endpoints,
        ring: Ring::new(&world, "importer"),
    };
    RpcCell::new(runtime, world, Box::new(connector))
}

/// The documents of `projects`.
///
/// # Panics
/// If the harness writes them in another form than the product reads.
pub fn collect_documents(projects: impl IntoIterator<Item = SourceProject>) -> Inventory {
    let documents = projects.into_iter().flat_map(SourceProject::list_documents);
    documents.map(|document| serde_json::from_value::<Document>(document).expect("a document")).collect()
}

/// Begins a run of the cell's only journal, `shop`, for the first [`SourceProject`].
pub fn begin(cell: &RpcCell, phase: Phase) -> Result<Run, CellError> {
    let epoch = cell.list_journals()?.pop().map_or(0, |journal| journal.epoch);
    let projects = vec![SourceProject::default().id()];
    let begin = Begin { journal: "shop".into(), source: "old".into(), projects, phase, epoch, options: "{}".into() };
    Ok(cell.begin(&begin)?.run())
}

struct TlsConnector {
    peers: Arc<TlsPeers>,
    endpoints: Vec<String>,
    ring: Arc<Ring>,
}

impl Connector for TlsConnector {
    fn connect(&self, runtime: &Runtime, timeout: Duration, failures: u64) -> Result<Channel, CellError> {
        let _context = runtime.enter();
        let position = usize::try_from(failures).unwrap_or_default() % self.endpoints.len();
        let target = Target { role: Role::Api, name: String::new(), endpoint: self.endpoints[position].clone() };
        Ok(self.peers.channel(&target, &Cx::root(&self.ring, None, self.ring.world().now() + timeout)))
    }
}
