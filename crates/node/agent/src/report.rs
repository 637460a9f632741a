//! A node's part of a diagnostic bundle: its log, its recordings, and the driver's evidence.
//!
//! A running node reports from memory. For a stopped agent the same files are produced from its directory, which is only
//! read. Everything is redacted twice: by the core when it is encoded, and by type when it is added.

mod files;
mod select;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::UNIX_EPOCH;

use agent_core::State;
use agent_core::recording::Recording;
use async_trait::async_trait;
use bytes::Bytes;
use diagnostics::{Part, Provider, Request};
use driver::GuestStart;
use prost::Message;
use proto::agent::recording::v1::NodeReport;
use world::Wall;

use crate::log_history::LogHistory;
use crate::node::Node;
use crate::recordings::FailedRecordings;
use crate::{journal, recordings};
use select::Evidence;

const PROVIDER: &str = "node";

/// The provider of the part of a running node.
pub fn diagnostics_provider(node: &Arc<Node>) -> Arc<dyn Provider> {
    Arc::new(RunningNode(Arc::downgrade(node)))
}

/// The provider for all nodes of the stopped agent whose directory is `dir`. `starts`: those that its driver has stored.
pub fn offline_diagnostics_provider(dir: &Path, starts: Vec<GuestStart>) -> Arc<dyn Provider> {
    Arc::new(StoppedAgent { dir: dir.to_path_buf(), starts })
}

struct RunningNode(Weak<Node>);

#[async_trait]
impl Provider for RunningNode {
    fn name(&self) -> &'static str {
        PROVIDER
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        if let Some(node) = self.0.upgrade() {
            files::add(of_node(&node, request).await, part);
        }
    }
}

/// The report of a running node, in order of importance and without a size limit.
pub(crate) async fn of_node(node: &Node, request: &Request) -> NodeReport {
    let driver = node.config.driver.hypervisor.diagnostics().await;
    let (name, now) = (node.name(), node.world.wall());
    let mut recordings = node.journal.recordings.of_node(name);
    for open in node.open_recordings().iter().map(|raw| raw.encode(name, &node.config.release, now)) {
        // A copy of it may have been stored at an earlier failure.
        recordings.retain(|stored| stored.subject != open.subject || !open.events.starts_with(&stored.events));
        recordings.push(open);
    }
    let state = node.live().into_iter().map(|entry| (name.to_owned(), entry)).collect();
    let log = node.journal.history.lock().since(Some(name), request.since);
    let report = Evidence { state, log, recordings, starts: driver.starts }.select(request);
    NodeReport { node: name.to_owned(), versions: driver.versions, ..report }
}

struct StoppedAgent {
    dir: PathBuf,
    starts: Vec<GuestStart>,
}

#[async_trait]
impl Provider for StoppedAgent {
    fn name(&self) -> &'static str {
        PROVIDER
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        let (report, problems) = of_directory(&self.dir, self.starts.clone(), request);
        problems.into_iter().for_each(|problem| part.omit(problem));
        files::add(report, part);
    }
}

/// The report on the files in `dir`, and a sentence for each log that cannot be read.
pub(crate) fn of_directory(dir: &Path, starts: Vec<GuestStart>, request: &Request) -> (NodeReport, Vec<String>) {
    let mut problems = Vec::new();
    let mut read = |name: &str| {
        read_log(&dir.join(name)).unwrap_or_else(|error| {
            if error.kind() != std::io::ErrorKind::NotFound {
                problems.push(format!("{name} cannot be read: {error}"));
            }
            (Vec::new(), request.since)
        })
    };
    let (records, modified) = read(journal::LOG);
    let mut states: BTreeMap<String, State> = BTreeMap::new();
    for (node, entry) in records.iter().filter_map(|record| agent_core::decode(record.clone()).ok()) {
        states.entry(node).or_default().apply(&entry);
    }
    // Records without a node concern the whole log.
    states.remove("");
    let state = states.iter().flat_map(|(node, state)| state.live().into_iter().map(move |it| (node.clone(), it)));
    let failed = FailedRecordings::from_log(read(recordings::LOG).0).encoded(None);
    let evidence = Evidence {
        state: state.collect(),
        log: LogHistory::restored(&records, modified).since(None, request.since),
        recordings: failed.into_iter().filter_map(|encoded| Recording::decode(encoded).ok()).collect(),
        starts,
    };
    (evidence.select(request), problems)
}

/// The complete records of a log, and the time of its last write.
fn read_log(path: &Path) -> std::io::Result<(Vec<Bytes>, Wall)> {
    let modified = std::fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (records, _) = world::frames::parse(&std::fs::read(path)?);
    Ok((records, Wall::from_micros(0) + modified))
}
