//! Limits the sockets of the agent's health checks, so that tenants cannot exhaust its descriptors.
//!
//! A balancer has a share of the node's limit. Checks beyond either limit wait, in their order of arrival.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The most sockets of one balancer.
const BALANCER_SOCKETS_MAX: u16 = 256;

/// The limit of a node, and that of one of its balancers. Clones share both.
#[derive(Clone)]
pub(crate) struct SocketLimit {
    node: Arc<Semaphore>,
    balancer: Arc<Semaphore>,
    batch_max: u16,
}

impl SocketLimit {
    pub(crate) fn new(node_max: u16) -> SocketLimit {
        let (node_max, batch_max) = (node_max.max(1), node_max.clamp(1, BALANCER_SOCKETS_MAX));
        let [node, balancer] = [node_max, batch_max].map(|max| Arc::new(Semaphore::new(max.into())));
        SocketLimit { node, balancer, batch_max }
    }

    /// The limit of a further balancer on the same node.
    pub(crate) fn for_balancer(&self) -> SocketLimit {
        SocketLimit { balancer: Arc::new(Semaphore::new(self.batch_max())), ..self.clone() }
    }

    /// The most sockets that can be acquired at once.
    pub(crate) fn batch_max(&self) -> usize {
        self.batch_max.into()
    }

    /// Waits until `count` sockets may be open, for as long as the result exists.
    pub(crate) async fn acquire(&self, count: usize) -> [SemaphorePermit<'_>; 2] {
        let count = u32::try_from(count).unwrap_or(u32::MAX).min(self.batch_max.into());
        let own = self.balancer.acquire_many(count).await.expect("the semaphore is never closed");
        [own, self.node.acquire_many(count).await.expect("the semaphore is never closed")]
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn balancer_and_node_limits_both_apply() {
        let node = SocketLimit::new(300);
        let (first, second) = (node.for_balancer(), node.for_balancer());
        let held = first.acquire(256).now_or_never().unwrap();
        assert!(first.acquire(1).now_or_never().is_none());
        assert!(second.acquire(45).now_or_never().is_none());
        assert!(second.acquire(44).now_or_never().is_some());
        drop(held);
        assert!(second.acquire(256).now_or_never().is_some());
    }
}
