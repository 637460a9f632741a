//! Which nodes attend this process: whose stream stands, and where their agents answer. Kept in memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_spec::GuestId;
use parking_lot::Mutex;
use pki::Role;
use rpc::Target;
use tokio::sync::Notify;

use crate::guests::UnknownGuest;

/// The nodes that attend this process.
#[derive(Default)]
pub struct Attendance {
    nodes: Mutex<Nodes>,
    changed: Notify,
}

#[derive(Default)]
struct Nodes {
    /// By node, every stream that stands, by the number of its arrival. A call of a life of the agent that is over may be
    /// served after one of its present life, and ends later: neither must hide the other.
    attending: BTreeMap<String, BTreeMap<u64, AgentStream>>,
    /// Nodes that were not taken in, and why; those that came after all are in `attending`.
    refused: BTreeMap<String, String>,
    /// Arrivals and departures so far.
    changes: u64,
}

impl Nodes {
    /// The newest of the streams of `node`.
    fn newest(&self, node: &str) -> Option<&AgentStream> {
        self.attending.get(node)?.last_key_value().map(|(_, stream)| stream)
    }
}

/// How a node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// One that was away for a moment has another number.
    number: u64,
    /// The life of its agent, if it tells that.
    pub(crate) life: Option<u64>,
}

/// The stream of an agent that attends.
#[derive(Clone, Debug)]
struct AgentStream {
    endpoint: String,
    life: Option<u64>,
    guests: Brought,
}

/// The guests that a node had when it came.
#[derive(Clone, Debug, Default)]
pub(crate) struct Brought {
    pub(crate) all: BTreeSet<GuestId>,
    pub(crate) unknown: Vec<UnknownGuest>,
}

impl Attendance {
    /// Nobody yet.
    pub fn new() -> Arc<Attendance> {
        Arc::new(Attendance::default())
    }

    /// Where the agent of `node` answers, if the node attends.
    pub fn target(&self, node: &str) -> Option<Target> {
        let nodes = self.nodes.lock();
        let stream = nodes.newest(node)?;
        Some(Target { role: Role::Agent, name: node.to_owned(), endpoint: stream.endpoint.clone() })
    }

    /// Waits until `node` attends. Without end: whoever waits has a bound of its own.
    pub async fn arrival(&self, node: &str) -> Target {
        let mut seen = 0;
        loop {
            if let Some(target) = self.target(node) {
                return target;
            }
            seen = self.changed(seen).await;
        }
    }

    /// All nodes that attend.
    pub fn all(&self) -> Vec<String> {
        self.nodes.lock().attending.keys().cloned().collect()
    }

    /// All nodes that attend, and how each has come.
    pub fn arrivals(&self) -> BTreeMap<String, Arrival> {
        let nodes = self.nodes.lock();
        let newest = |(node, streams): (&String, &BTreeMap<u64, AgentStream>)| {
            let (number, stream) = streams.last_key_value()?;
            Some((node.clone(), Arrival { number: *number, life: stream.life }))
        };
        nodes.attending.iter().filter_map(newest).collect()
    }

    /// Guests on `node` that the cell does not know.
    pub fn unknown_guests(&self, node: &str) -> Vec<UnknownGuest> {
        self.nodes.lock().newest(node).map(|stream| stream.guests.unknown.clone()).unwrap_or_default()
    }

    /// Removes the guests for which `is_known` holds from the unknown ones of `node`.
    pub fn recognize(&self, node: &str, is_known: impl Fn(&str) -> bool) {
        for stream in self.nodes.lock().attending.get_mut(node).into_iter().flat_map(BTreeMap::values_mut) {
            stream.guests.unknown.retain(|unknown| !is_known(&unknown.guest));
        }
    }

    /// The nodes that attend and had `guest` when they came. It may have left them since.
    pub fn came_with(&self, guest: GuestId) -> Vec<String> {
        let nodes = self.nodes.lock();
        let had = |node: &&String| nodes.newest(node).is_some_and(|stream| stream.guests.all.contains(&guest));
        nodes.attending.keys().filter(had).cloned().collect()
    }

    /// Why `node` was not taken in when it last came, if it was not.
    pub fn refusal(&self, node: &str) -> Option<String> {
        self.nodes.lock().refused.get(node).cloned()
    }

    /// Every node that was not taken in when it last came.
    pub fn all_refused(&self) -> BTreeMap<String, String> {
        self.nodes.lock().refused.clone()
    }

    /// Waits until there have been more than `seen` arrivals and departures, and returns how many there were.
    pub async fn changed(&self, seen: u64) -> u64 {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let changes = self.nodes.lock().changes;
            if changes > seen {
                return changes;
            }
            changed.await;
        }
    }

    pub(crate) fn refused(&self, node: &str, reason: String) {
        self.nodes.lock().refused.insert(node.to_owned(), reason);
    }

    pub(crate) fn arrived(&self, node: &str, endpoint: &str, life: Option<u64>, guests: Brought) -> u64 {
        let mut nodes = self.nodes.lock();
        nodes.refused.remove(node);
        nodes.changes += 1;
        let number = nodes.changes;
        let stream = AgentStream { endpoint: endpoint.to_owned(), life, guests };
        nodes.attending.entry(node.to_owned()).or_default().insert(number, stream);
        drop(nodes);
        self.changed.notify_waiters();
        number
    }

    pub(crate) fn left(&self, node: &str, number: u64) {
        let mut nodes = self.nodes.lock();
        let Some(streams) = nodes.attending.get_mut(node) else { return };
        if streams.remove(&number).is_none() {
            return;
        }
        if streams.is_empty() {
            nodes.attending.remove(node);
        }
        nodes.changes += 1;
        drop(nodes);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_call_of_an_earlier_life_hides_nothing_when_it_ends() {
        let attendance = Attendance::new();
        let present = attendance.arrived("n1", "present:1", Some(2), Brought::default());
        let late = attendance.arrived("n1", "earlier:1", Some(1), Brought::default());
        attendance.left("n1", late);
        assert_eq!(attendance.target("n1").map(|target| target.endpoint), Some("present:1".into()));
        attendance.left("n1", present);
        assert_eq!(attendance.all(), Vec::<String>::new());
    }
}
