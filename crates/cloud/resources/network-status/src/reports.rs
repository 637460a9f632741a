//! The confirmations that coordinators have reported to this process.
//!
//! One coordinator pushes a change at once, and the others learn the result seconds later. So any one confirmation counts.

use std::collections::BTreeMap;

use nodes::confirmation::Confirmation;
use proto::coordinator::v1::WatchConfirmationsResponse;

/// The content of one coordinator's stream.
#[derive(Default)]
struct Report {
    /// The store revision that it accounts for.
    revision: u64,
    nodes: BTreeMap<String, Confirmation>,
}

#[derive(Default)]
pub(crate) struct Reports {
    /// By coordinator, while its stream is open.
    live: BTreeMap<String, Report>,
    /// By node, the last confirmation from a stream that has ended, with its revision. A coordinator's restart thus
    /// changes no status.
    retained: BTreeMap<String, (u64, Confirmation)>,
}

impl Reports {
    pub(crate) fn apply(&mut self, coordinator: &str, message: &WatchConfirmationsResponse) {
        let report = self.live.entry(coordinator.to_owned()).or_default();
        report.revision = report.revision.max(message.revision);
        for node in &message.disconnected {
            report.nodes.remove(node);
            self.retained.remove(node);
        }
        for confirmation in &message.nodes {
            report.nodes.insert(confirmation.node.clone(), confirmation.into());
            self.retained.remove(&confirmation.node);
        }
    }

    /// Records that `coordinator` is no longer followed.
    pub(crate) fn ended(&mut self, coordinator: &str) {
        let Report { revision, nodes } = self.live.remove(coordinator).unwrap_or_default();
        for (node, confirmation) in nodes {
            if self.retained.get(&node).is_none_or(|(retained, _)| *retained <= revision) {
                self.retained.insert(node, (revision, confirmation));
            }
        }
    }

    /// Whether a confirmation of `node` that accounts for `revision` passes `test`; `None`: the node has none at all.
    pub(crate) fn confirm(&self, node: &str, revision: u64, test: impl Fn(&Confirmation) -> bool) -> Option<bool> {
        let passes = |(at, confirmation): (u64, &Confirmation)| at >= revision && test(confirmation);
        let live = self.live.values().filter_map(|report| Some((report.revision, report.nodes.get(node)?)));
        live.map(passes).max().or_else(|| self.retained.get(node).map(|(at, confirmation)| passes((*at, confirmation))))
    }
}
