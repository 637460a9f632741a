//! The importer of an API process. It starts with the first request, so that other scenarios have no streams of it.

use std::sync::{Arc, OnceLock};

use identity::{Identity, Passwords};
use importer::Services;
use importer::journal::Journals;
use network_status::Statuses;
use rpc::Peers;
use store::Record;
use undo::{UndoRun, Undos};

use super::control::{Control, follow_configuration, vault};

/// The services of one process, once they have started.
pub(super) struct LazyImporter {
    process: String,
    peers: Arc<dyn Peers>,
    /// Read at the start of the process.
    settings: Arc<config::Settings>,
    services: OnceLock<Services>,
}

impl LazyImporter {
    pub(super) fn new(process: String, peers: &Arc<dyn Peers>, settings: &Arc<config::Settings>) -> Arc<LazyImporter> {
        Arc::new(LazyImporter {
            process,
            peers: Arc::clone(peers),
            settings: Arc::clone(settings),
            services: OnceLock::new(),
        })
    }
}

impl Control {
    pub(crate) fn journals(&self) -> Journals {
        Journals::new(self.ring.world(), self.servers.view(), vault())
    }

    pub(crate) fn undos(&self) -> Undos {
        Undos::new(self.import_services().clone(), &self.ring, &self.importer.process, &self.directory)
    }

    /// Executes undos once any process has accepted one.
    pub(super) async fn execute_undos(self) {
        let view = self.servers.view();
        loop {
            let seen = view.revision();
            if view.complete().await.peek(|reader| reader.count(UndoRun::all())) > 0 {
                return self.undos().start();
            }
            view.changed(&[UndoRun::TABLE], seen).await;
        }
    }

    pub(crate) fn import_services(&self) -> &Services {
        self.importer.services.get_or_init(|| {
            let world = self.ring.world();
            let view = self.servers.view();
            let settings = Arc::clone(&self.importer.settings);
            if let Ok(document) = view.try_peek(config::source::document) {
                settings.take(document);
            }
            follow_configuration(world, view, &settings);
            let statuses = Statuses::new(&self.directory, &settings);
            statuses.follow(&self.ring, &self.importer.peers);
            Services {
                world: world.clone(),
                view: store::Writer::new(view),
                settings,
                identity: Identity::new(world, Arc::clone(view), Passwords::simulated()),
                images: Arc::clone(&self.images),
                networks: networks::Networks::new(world, Arc::clone(view)),
                statuses,
                volumes: self.volumes.clone(),
                servers: self.servers.clone(),
                migrations: self.migrations.clone(),
                balancers: self.balancers.clone(),
                key_pairs: keypairs::KeyPairs::new(view),
                is_rehearsal: false,
            }
        })
    }
}
