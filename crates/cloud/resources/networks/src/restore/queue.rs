//! Runs the restores that write one record in sequence. Concurrently, each commit would make all others plan again.
//!
//! This only saves work within a process: the store's preconditions still decide.

use tokio::sync::{Mutex, MutexGuard};
use world::ids::uuid::Uuid;

use super::RestoreSubject;
use crate::deleted::Link;
use crate::import::Blueprint;

/// Records share queues by the last byte of their id.
const QUEUES: usize = 32;

/// The queues of one process.
#[derive(Debug, Default)]
pub struct RestoreQueues([Mutex<()>; QUEUES]);

impl RestoreQueues {
    /// Waits until the earlier restores that write the same record have dropped their guards.
    pub async fn enter(&self, subject: &RestoreSubject) -> Option<MutexGuard<'_, ()>> {
        let [.., last] = find_parent(subject)?.into_bytes();
        Some(self.0[usize::from(last) % QUEUES].lock().await)
    }
}

/// The existing resource whose record the restore writes.
fn find_parent(subject: &RestoreSubject) -> Option<Uuid> {
    let link = match subject {
        RestoreSubject::Connection(connection) => &connection.link,
        RestoreSubject::Resource(resource) => {
            let Blueprint::Subnet(subnet) = &resource.blueprint else { return None };
            return Some(*subnet.network.as_uuid());
        }
    };
    Some(match link {
        Link::Rule(group, _) => *group.as_uuid(),
        Link::QosRule(policy, _) => *policy.as_uuid(),
        Link::Policy(policy) => policy.object.id(),
        Link::HostRoute(subnet, _) => *subnet.as_uuid(),
        Link::PortGroup(port, _) | Link::PortAddress(port, _) => *port.as_uuid(),
        Link::Subport(_, subport) => *subport.parent.as_uuid(),
        Link::Interface(router, _) | Link::Gateway(router, ..) | Link::Route(router, ..) => *router.as_uuid(),
        Link::Association(mapping) => *mapping.target.port.as_uuid(),
        // It requires that its router's other forwardings are unchanged.
        Link::Forwarding(mapping, _) => *mapping.target.router.as_uuid(),
    })
}
