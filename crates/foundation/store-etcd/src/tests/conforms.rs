//! The suite that every engine must pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use store::conformance::{self, Subject};
use store::{Store, View};
use test_servers::etcd::Etcd;
use world::World;

use super::{start, store, world};
use crate::cluster::CallError;

struct OnEtcd {
    etcd: Etcd,
    cells: AtomicUsize,
    /// The views of the cells, if they have some.
    views: Option<parking_lot::Mutex<Vec<Arc<View>>>>,
}

impl OnEtcd {
    fn cell(&self) -> crate::EtcdStore {
        store(&self.etcd, &self.cells.fetch_add(1, Ordering::Relaxed).to_string())
    }
}

#[async_trait]
impl Subject for OnEtcd {
    fn world(&self) -> World {
        world()
    }

    async fn open_empty(&self) -> Arc<dyn Store> {
        let cell = Arc::new(self.cell());
        if let Some(views) = &self.views {
            let view = View::open(&world(), Arc::clone(&cell) as Arc<dyn Store>, Vec::new()).await.unwrap();
            cell.attach(&view);
            views.lock().push(view);
        }
        cell
    }

    async fn forget_history(&self, store: &Arc<dyn Store>) {
        let newest = store.head().await.unwrap().as_u64();
        let compacted: Result<(), CallError> = self.cell().reader.etcd.compact(newest).await;
        compacted.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conforms_over_mutual_tls() {
    conformance::run(&OnEtcd { etcd: start(1), cells: AtomicUsize::new(0), views: None }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conforms_with_a_view_attached() {
    let views = Some(parking_lot::Mutex::default());
    conformance::run(&OnEtcd { etcd: start(1), cells: AtomicUsize::new(0), views }).await;
}
