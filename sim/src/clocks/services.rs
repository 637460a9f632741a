//! The services that depend on time and that other scenarios omit: logins, the audit archive, automatic fencing, and the clock check.

use std::collections::BTreeMap;
use std::sync::Arc;

use audit_archive::Archive;
use config::Settings;
use identity::signing::MemoryKeyStore;
use identity::{Identity, Passwords, Signer};
use operator::clock::ClockCheck;
use operator::{AutomaticFencing, FencePrograms};
use parking_lot::Mutex;
use secrets::Vault;
use tempfile::TempDir;
use tonic::service::Routes;

use crate::cell::extension::ProcessParts;
use crate::cell::{Cell, Daemon};

/// The services of the newest process of each name.
pub(super) struct Services {
    pub(super) identities: Mutex<BTreeMap<Daemon, Arc<Identity>>>,
    pub(super) archives: Mutex<BTreeMap<Daemon, Arc<Archive>>>,
    pub(super) health: Mutex<BTreeMap<Daemon, rpc::Health>>,
    token_keys: Mutex<BTreeMap<Daemon, Arc<MemoryKeyStore>>>,
    /// The product only checks that a node's file exists. The simulated fencer never reads it.
    fence_devices: TempDir,
}

impl Services {
    pub(super) fn install(cell: &Arc<Cell>) -> Arc<Services> {
        let fence_devices = TempDir::new().expect("a temporary directory");
        for node in cell.nodes() {
            std::fs::write(fence_devices.path().join(node), "").expect("the directory is writable");
        }
        let services = Arc::new(Services {
            identities: Mutex::default(),
            archives: Mutex::default(),
            health: Mutex::default(),
            token_keys: Mutex::default(),
            fence_devices,
        });
        let installed = Arc::clone(&services);
        let extended = Arc::clone(cell);
        *cell.extension.lock() = Some(Box::new(move |parts, routes| installed.start(&extended, parts, routes)));
        services
    }

    fn start(&self, cell: &Cell, parts: ProcessParts, routes: Routes) -> Routes {
        let ProcessParts { daemon, own, ring, view, peers, directory, owners } = parts;
        if !matches!(daemon, Daemon::Api(_) | Daemon::Coordinator(_)) {
            return routes;
        }
        let world = ring.world().clone();
        let settings = Settings::defaults();
        let health = rpc::Health::new(&world, "simulated", Vec::new());
        let guard = cell.guards.get(daemon).expect("a control process has a guard");
        ClockCheck {
            guard,
            is_new: false,
            own: own.clone(),
            ring: Arc::clone(&ring),
            peers: Arc::clone(&peers),
            directory: Arc::clone(&directory),
        }
        .start(&health);
        self.health.lock().insert(daemon, health.clone());
        if matches!(daemon, Daemon::Api(_)) {
            let key = Arc::clone(self.token_keys.lock().entry(daemon).or_default());
            let keys = (Signer::new(own.to_string(), key), Vault::in_memory(&world));
            let identity = Identity::with(&world, view, Passwords::simulated(), keys, &[], &settings);
            world.spawn("token clock", Arc::clone(&identity).watch_clock());
            self.identities.lock().insert(daemon, identity);
            return routes;
        }
        let view = view.try_complete().expect("coordinators start after the load");
        let fencing = AutomaticFencing {
            view: view.clone(),
            programs: FencePrograms::new(&world, &settings, self.fence_devices.path().to_owned()),
            migrations: migration::Migrations::new(&view, &owners),
            ring: Arc::clone(&ring),
            directory: Arc::clone(&directory),
            settings: Arc::clone(&settings),
            prober: cell.net.prober(&own.name),
            peers: Arc::clone(&peers),
            own: own.clone(),
        };
        fencing.start(&health);
        let archive = audit_archive::start(audit_archive::Context {
            folder: "audit".into(),
            signer: signing::simulated::signer(&world, own.clone()),
            verifier: signing::simulated::verifier(),
            // Unused, because no export is configured.
            buckets: Arc::new(images::S3::new(&world)),
            project_ids: |_, _| Vec::new(),
            own,
            view,
            ring,
            peers,
            directory,
            settings,
        });
        self.archives.lock().insert(daemon, Arc::clone(&archive));
        routes.add_service(health.service()).add_service(audit_archive::service(&archive))
    }
}
