//! Collects the bundles that operators download in the console, one at a time.
//!
//! Each has a thread and a runtime of its own, so compression delays no request. The archive goes to a file without a name:
//! a slow download then stalls no process's answer, and a crash leaves nothing behind.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek};
use std::sync::Arc;
use std::time::Duration;

use api_console::{BundleCollector, BundleDownload, BundleError, BundleOptions, BundleResult};
use bundle::CollectError;
use bytes::Bytes;
use futures_util::future::{Either, select};
use names::Directory;
use pki::{Identity, Role};
use rpc::tls::Credentials;
use telemetry::Ring;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use world::os::OsHost;

use super::base::Base;
use crate::home::Home;
use crate::process::bundle_plan;

const CHUNK_BYTES: usize = 64 << 10;
/// The chunks that wait in memory for the client.
const CHUNKS_MAX: usize = 4;
/// A client that accepts no chunk for this long loses its download, so that it does not block other bundles.
const STALL_MAX: Duration = Duration::from_secs(60);
/// As for the main thread, on which the command collects.
const STACK_BYTES: usize = 8 << 20;

/// The parts of this process that a collection uses.
#[derive(Clone)]
struct Collection {
    home: Home,
    own: Identity,
    credentials: Credentials,
    directory: Arc<Directory>,
}

pub(super) fn collector(base: &Base) -> BundleCollector {
    let template = Collection {
        home: base.plan.home.clone(),
        own: base.membership.own.clone(),
        credentials: base.credentials.clone(),
        directory: Arc::clone(&base.membership.directory),
    };
    let running = Arc::new(Semaphore::new(1));
    Box::new(move |options: BundleOptions| {
        let permit = Arc::clone(&running).try_acquire_owned().map_err(|_| BundleError::Busy)?;
        let (collection, (reply, result)) = (template.clone(), oneshot::channel());
        let thread = std::thread::Builder::new().name("bundle".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || collection.run(options, reply, permit)).map_err(failed)?;
        Ok(result)
    })
}

fn failed(error: io::Error) -> BundleError {
    BundleError::Failed(error.to_string())
}

impl Collection {
    /// Holds `permit` until the file is closed.
    fn run(&self, options: BundleOptions, mut reply: oneshot::Sender<BundleResult>, permit: OwnedSemaphorePermit) {
        match self.collect(options, &mut reply) {
            Ok((file, bytes)) => {
                let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
                let is_awaited = reply.send(Ok(BundleDownload { bytes, chunks })).is_ok();
                if is_awaited {
                    send_file(file, &sender, STALL_MAX);
                }
            }
            Err(error) => {
                drop(permit);
                let _no_receiver = reply.send(Err(error));
            }
        }
    }

    /// Returns the rewound file and its size. Stops as soon as the request is cancelled.
    fn collect(
        &self,
        BundleOptions { since, server, timeout }: BundleOptions,
        reply: &mut oneshot::Sender<BundleResult>,
    ) -> Result<(File, u64), BundleError> {
        let dir = self.home.path("run");
        let mut file = tempfile::tempfile_in(&dir).map_err(failed)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let world = OsHost::world(runtime.handle().clone(), &dir);
        let written = Box::pin(async {
            let caller = Ok((self.own.clone(), self.credentials.clone()));
            let mut plan = Box::pin(bundle_plan::of(&world, &self.home, caller, since, server, timeout)).await;
            for instance in self.directory.of(Role::Liveness).iter().filter_map(|listing| listing.target()) {
                bundle_plan::add_instance(&mut plan.instances, &instance.endpoint);
            }
            let ring = Ring::new(&world, self.own.to_string());
            Box::pin(bundle::collect(&ring, &plan, BufWriter::new(&file))).await
        });
        let outcome = runtime.block_on(async move {
            match select(written, Box::pin(reply.closed())).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right(_) => Err(CollectError::Write(io::ErrorKind::ConnectionAborted.into())),
            }
        });
        outcome.map_err(|error| match error {
            CollectError::NoServer(server) => BundleError::UnknownServer(server),
            CollectError::Write(error) => failed(error),
        })?;
        let bytes = file.metadata().map_err(failed)?.len();
        file.rewind().map_err(failed)?;
        Ok((file, bytes))
    }
}

/// Returns at the end of the file, after an error, or when the client has disconnected or stalled.
fn send_file(mut file: impl Read, sender: &mpsc::Sender<io::Result<Bytes>>, stall_max: Duration) {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build() else { return };
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let chunk = match file.read(&mut buffer) {
            Ok(0) => return,
            read => read.map(|length| Bytes::copy_from_slice(&buffer[..length])),
        };
        let is_last = chunk.is_err();
        if runtime.block_on(sender.send_timeout(chunk, stall_max)).is_err() || is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_client_ends_the_download() {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        send_file(io::repeat(0), &sender, Duration::from_millis(10));
        assert_eq!(chunks.len(), CHUNKS_MAX);
    }
}
