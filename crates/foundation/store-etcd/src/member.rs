//! One member of etcd, and the connections to it.

use std::time::Duration;

use tonic::Status;
use world::World;

use crate::connection::{Connection, unsent};
use crate::endpoint::Endpoint;

/// The connect timeout.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The purpose of a connection.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Calls,
    Watches,
}

/// A connection, once it is established.
type Slot = tokio::sync::Mutex<Option<Connection>>;

pub(crate) struct Member {
    pub(crate) endpoint: Endpoint,
    calls: Slot,
    /// Separate from calls: a watcher that does not read must not block unary responses.
    watches: Slot,
}

impl Member {
    pub(crate) fn new(endpoint: Endpoint) -> Member {
        Member { endpoint, calls: Slot::default(), watches: Slot::default() }
    }

    fn slot(&self, purpose: Purpose) -> &Slot {
        match purpose {
            Purpose::Calls => &self.calls,
            Purpose::Watches => &self.watches,
        }
    }

    /// The open connection, or a new one.
    pub(crate) async fn connection(&self, world: &World, purpose: Purpose) -> Result<Connection, Status> {
        let connecting = async {
            // Concurrent callers wait for the same attempt.
            let mut slot = self.slot(purpose).lock().await;
            if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
                return Ok(connection.clone());
            }
            // Boxed: a handshake is large, and most calls find a connection.
            let connection = match purpose {
                Purpose::Calls => Box::pin(Connection::connect(world, &self.endpoint)).await?,
                Purpose::Watches => Box::pin(Connection::connect_for_watches(world, &self.endpoint)).await?,
            };
            *slot = Some(connection.clone());
            Ok(connection)
        };
        let late = |_| Err(unsent(format!("cannot connect to {} in time", self.endpoint)));
        world.timeout(CONNECT_WAIT_MAX, connecting).await.unwrap_or_else(late)
    }

    /// The next call connects again. Calls in progress keep their connection.
    pub(crate) fn disconnect(&self, purpose: Purpose) {
        drop(self.slot(purpose).try_lock().map(|mut connection| connection.take()));
    }

    /// Aborts `connection`, and the watch connection too unless that was already done.
    pub(crate) async fn abort(&self, connection: &Connection) {
        connection.abort();
        let first = self.calls.lock().await.take_if(|current| current.is(connection)).is_some();
        if first && let Some(watches) = self.watches.lock().await.take() {
            watches.abort();
        }
    }
}
