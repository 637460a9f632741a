//! Bounds the logins that wait for one provider or directory, and frees their admission slots for local logins.

use std::net::IpAddr;

use parking_lot::Mutex;

/// The most logins of one process that wait for one provider or directory.
const WAITING_MAX: usize = 128;
/// The share of one client address, so that its flood does not lock out the others.
const WAITING_PER_CLIENT_MAX: usize = 64;

/// The limit of waiting logins is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many logins are already waiting for a response")]
pub struct TooManyWaiting;

/// The limit for one provider, directory or other external service.
#[derive(Default)]
pub struct WaitLimit {
    /// The address of each waiting login.
    clients: Mutex<Vec<Option<IpAddr>>>,
}

impl WaitLimit {
    /// Exchanges the current request's admission slot for a permit. Call it before waiting for the network.
    pub fn enter(&self) -> Result<WaitPermit<'_>, TooManyWaiting> {
        let client = world::origin::current().and_then(|origin| origin.client);
        let mut clients = self.clients.lock();
        let own = clients.iter().filter(|waiting| **waiting == client).count();
        if clients.len() >= WAITING_MAX || own >= WAITING_PER_CLIENT_MAX {
            return Err(TooManyWaiting);
        }
        clients.push(client);
        world::origin::release_slot();
        Ok(WaitPermit { limit: self, client })
    }
}

/// Counts one login as waiting until it is dropped.
pub struct WaitPermit<'a> {
    limit: &'a WaitLimit,
    client: Option<IpAddr>,
}

impl Drop for WaitPermit<'_> {
    fn drop(&mut self) {
        let mut clients = self.limit.clients.lock();
        if let Some(index) = clients.iter().position(|waiting| *waiting == self.client) {
            clients.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use world::origin::{Origin, scope};

    use super::*;

    async fn flood(limit: &WaitLimit, host: u8) -> Vec<WaitPermit<'_>> {
        let origin = Origin { client: Some(IpAddr::from([192, 0, 2, host])), ..Origin::default() };
        scope(Arc::new(origin), async { std::iter::from_fn(|| limit.enter().ok()).collect() }).await
    }

    #[tokio::test]
    async fn one_client_takes_half_of_the_permits() {
        let limit = WaitLimit::default();
        let permits = [flood(&limit, 1).await, flood(&limit, 2).await, flood(&limit, 3).await];
        assert_eq!(permits.each_ref().map(Vec::len), [64, 64, 0]);
        drop(permits);
        assert_eq!(flood(&limit, 1).await.len(), 64);
    }
}
