//! Closes a connection on which an upgrade, such as to a WebSocket, was refused.
//!
//! hyper hands over the stream of every connection that asked for an upgrade, whatever the response was, and does not
//! shut it down. Dropping the stream would end TLS without `close_notify`, which clients report as an error.

use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;

/// The last refused upgrade of a connection.
#[derive(Clone, Default)]
pub(super) struct RefusedUpgrade(Arc<Mutex<Option<OnUpgrade>>>);

impl RefusedUpgrade {
    pub(super) fn record(&self, upgrade: OnUpgrade) {
        *self.0.lock() = Some(upgrade);
    }

    /// Shuts down the stream, if hyper has handed it over for that upgrade. Call it after HTTP has ended.
    pub(super) async fn close(&self) {
        let Some(upgrade) = self.0.lock().take() else { return };
        if let Ok(stream) = upgrade.await {
            let _client_is_gone = TokioIo::new(stream).shutdown().await;
        }
    }
}
