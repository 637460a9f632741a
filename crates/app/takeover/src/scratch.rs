//! A cell in memory, on which `plan` rehearses an import, so that its refusals are those of a real cell.
//!
//! It has a new cell's records and the real service, but no nodes and no coordinator. It opens no socket.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use identity::{BootstrapParams, Identity, Passwords, REGION};
use images::Images;
use importer::{Action, Services};
use pki::Role;
use rpc::{Channel, Wire};
use secrets::Vault;
use store::{Record, Txn, View, Writer};
use store_format::Mark;
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tonic::service::Routes;
use world::World;
use world::os::OsHost;

use crate::cell::{Begin, Cell, CellError, Phase, Run};
use crate::client::{Connector, RpcCell};
use crate::manifest::{Failure, Manifest};
use crate::service::Takeover;

/// The name of the cell, of its process and of its journal.
const NAME: &str = "rehearsal";

/// Creates all items in a scratch cell, and returns the failures.
pub fn rehearse(manifest: &Manifest<'_>) -> Result<Vec<Failure>, CellError> {
    let scratch = ScratchCell::start()?;
    manifest.apply(scratch.cell(), &scratch.begin()?, Action::Create, &|_, _| {})
}

/// A cell that ends when it is dropped.
pub struct ScratchCell {
    services: Services,
    client: RpcCell,
    _directory: TempDir,
}

impl ScratchCell {
    /// Starts an empty cell.
    pub fn start() -> Result<ScratchCell, CellError> {
        let directory = tempfile::tempdir().map_err(explain)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(explain)?;
        let world = OsHost::world(runtime.handle().clone(), directory.path());
        let services = runtime.block_on(Box::pin(open_services(&world, directory.path())))?;
        let connector = runtime.block_on(async { LocalConnector::new(&services) });
        Ok(ScratchCell { services, client: RpcCell::new(runtime, world, Box::new(connector)), _directory: directory })
    }

    /// Its client.
    pub fn cell(&self) -> &RpcCell {
        &self.client
    }

    /// Its services.
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Runs a call of its services.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.client.block_on(future)
    }

    /// Begins a run that permits every action. It can be called once.
    pub fn begin(&self) -> Result<Run, CellError> {
        let begin = Begin {
            journal: NAME.to_owned(),
            source: NAME.to_owned(),
            projects: Vec::new(),
            phase: Phase::Prepare,
            epoch: 0,
            options: String::new(),
        };
        Ok(self.client.begin(&begin)?.run())
    }
}

fn explain(error: impl fmt::Display) -> CellError {
    CellError::Refused(format!("the rehearsal cannot start: {error}. It needs a writable directory in TMPDIR"))
}

async fn open_services(world: &World, directory: &Path) -> Result<Services, CellError> {
    let view = View::open(world, Arc::new(store::memory::open(world)), records::indexes()).await.map_err(explain)?;
    let mut txn = Txn::new();
    txn.create(Mark::KEY, Mark::of_new_cell(view.revision().generation(), world.wall()).encode());
    view.store().commit(txn).await.map_err(explain)?;
    // No client can reach this cell, so its administrator's password protects nothing.
    let identity = Identity::new(world, Arc::clone(&view), Passwords::simulated());
    let identity = identity.with_ledgers(&[&servers::ComputeQuotas, &networks::NetworkQuotas]);
    identity
        .bootstrap(&BootstrapParams { admin_password: NAME.into(), region: REGION.into() })
        .await
        .map_err(explain)?;
    servers::bootstrap(&view).await.map_err(explain)?;
    let images = Images::open(world, Arc::clone(&view), &directory.join("images"), images::Limits::default()).await;
    let owners = dispatch::Owners::new(|| vec![NAME.to_owned()]);
    Ok(Services {
        world: world.clone(),
        view: Writer::new(&view),
        settings: config::Settings::defaults(),
        identity,
        images: images.map_err(explain)?,
        networks: networks::Networks::new(world, Arc::clone(&view)),
        statuses: network_status::Statuses::default(),
        volumes: volumes::Volumes::new(world, &view, &owners, Arc::new(servers::ServerRecords)),
        servers: servers::Servers::new(&view, &owners),
        migrations: migration::Migrations::new(&view, &owners),
        balancers: balancer_workflows::Balancers::new(&view, &<_>::default(), &owners, Vault::in_memory(world)),
        key_pairs: keypairs::KeyPairs::new(&view),
        is_rehearsal: true,
    })
}

/// Calls the service as an operator, within this process.
struct LocalConnector {
    wire: Arc<dyn Wire>,
    ring: Arc<Ring>,
}

impl LocalConnector {
    fn new(services: &Services) -> LocalConnector {
        let ring = Ring::new(&services.world, NAME);
        let routes = Takeover::new(services.clone(), Vault::in_memory(&services.world)).add_services(Routes::default());
        let server = rpc::Server::new(&ring, &Metrics::default(), rpc::Limits::default(), routes.prepare());
        let operator = pki::Identity { cell: NAME.to_owned(), role: Role::Operator, name: NAME.to_owned() };
        LocalConnector { wire: server.local(operator), ring }
    }
}

impl Connector for LocalConnector {
    fn connect(&self, _runtime: &Runtime, timeout: Duration, _failures: u64) -> Result<Channel, CellError> {
        Ok(Channel::new(Arc::clone(&self.wire), &Cx::root(&self.ring, None, self.ring.world().now() + timeout)))
    }
}
