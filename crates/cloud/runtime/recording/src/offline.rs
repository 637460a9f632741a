//! The outside of a replay: no time passes, no task runs, and neither a disk nor a peer responds.

use std::future::pending;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use rpc::{Channel, Peers, Target, Wire};
use telemetry::Cx;
use tonic::Status;
use tonic::body::Body;
use world::{BoxFuture, Disk, DiskError, Folder, Host, Log, Mono, Wall, World};

/// A world in which nothing happens.
pub fn world() -> World {
    World::new(Arc::new(Offline))
}

/// Peers that never respond.
pub fn peers() -> Arc<dyn Peers> {
    Arc::new(Offline)
}

struct Offline;

impl Host for Offline {
    fn spawn(&self, _name: &'static str, _task: BoxFuture<'static, ()>) {}

    fn now(&self) -> Mono {
        Mono::START
    }

    fn wall(&self) -> Wall {
        Wall::default()
    }

    fn sleep_until(&self, _when: Mono) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.fill(0);
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(Offline)
    }
}

#[async_trait]
impl Disk for Offline {
    async fn open_log(&self, _name: &str) -> Result<(Arc<dyn Log>, Vec<Bytes>), DiskError> {
        pending().await
    }

    async fn open_folder(&self, _path: &Path) -> Result<Option<Arc<dyn Folder>>, DiskError> {
        pending().await
    }
}

impl Peers for Offline {
    fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
        Channel::wrapping(Arc::new(Offline), cx)
    }
}

impl Wire for Offline {
    fn send(&self, _request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(pending())
    }
}
