//! Collects a bundle in three rounds: it lists the processes, asks the control processes for the subjects, and fetches the parts.
//!
//! The sizes of all parts are fixed before any is fetched, and each is written as it arrives, so memory and file are bounded
//! for any number of nodes. A process that fails in one round is not asked again.

mod calls;
mod discover;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use diagnostics::{Diagnostics, one_line, timestamp};
use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use proto::diagnostics::v1::{CollectRequest, CollectResponse, FindSubjectsRequest, FindSubjectsResponse};
use rpc::{Peers, Target};
use telemetry::Ring;
use world::Wall;

use self::calls::{Caller, Failure};
use self::discover::Process;
use crate::manifest::{self, Manifest, Outcome, ProcessEntry};
use crate::writer::Writer;

/// The space for the parts of all control processes, and for those of all nodes.
const GROUP_BYTES_MAX: usize = 96 << 20;
const CONTROL_BYTES_MAX: usize = 32 << 20;
const NODE_BYTES_MAX: usize = 4 << 20;
/// The additional space of the process that supplies the records.
const RECORDS_BYTES_MAX: usize = 32 << 20;
/// So many nodes that the subjects involve get at least this space.
const INVOLVED_NODES_MAX: usize = 16;
const INVOLVED_BYTES_MIN: usize = 2 << 20;
const SUBJECTS_MAX: usize = 256;
const CONCURRENT_CALLS_MAX: usize = 256;
/// After this many timeouts, the remaining processes are not asked.
const TIMEOUTS_MAX: u32 = 12;
const TEXT_BYTES_MAX: usize = 300;

/// The choices of the operator, and the knowledge of the collecting host.
pub struct Plan {
    /// The cell's name.
    pub cell: String,
    /// The release of the collector.
    pub release: String,
    /// The start of the period.
    pub since: Wall,
    /// The id or name of a server.
    pub server: Option<String>,
    /// The time that a process has to answer.
    pub timeout: Duration,
    /// Channels with an operator's certificate, or the reason why this host has none.
    pub peers: Result<Arc<dyn Peers>, String>,
    /// Liveness instances.
    pub instances: Vec<Target>,
    /// The processes that have run from this host's home.
    pub local: Vec<LocalProcess>,
    /// The files of the home itself, and the records of a stopped embedded store.
    pub host: Diagnostics,
}

/// A process of the collecting host.
pub struct LocalProcess {
    /// Its role and name, and its address unless it has exited.
    pub target: Target,
    /// The release of its latest start.
    pub release: String,
    /// Reads its directory, in case it does not answer.
    pub files: Diagnostics,
}

/// No bundle was written.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    /// The selected server is unknown.
    #[error("there is no server, deleted server or recorded operation for {0:?}. Specify an id, or leave out --server")]
    NoServer(String),
    /// The output failed.
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// The results of the second round.
#[derive(Default)]
struct Selection {
    subjects: Vec<String>,
    nodes: BTreeSet<String>,
    /// The process with the newest view; [`HOST`] for the home's own store.
    source: Option<String>,
    /// The control processes that answered.
    answered: BTreeSet<String>,
    failures: BTreeMap<String, Failure>,
}

const HOST: &str = "host";
/// The directory of the files that describe the whole cell.
const CELL: &str = "cell/";

/// Writes a bundle to `out`, and returns its manifest. Processes that do not answer are not an error.
pub async fn collect(ring: &Arc<Ring>, plan: &Plan, out: impl Write) -> Result<Manifest, CollectError> {
    let (world, caller) = (ring.world(), Caller::new(ring, plan));
    let mut manifest = Manifest {
        version: manifest::VERSION,
        cell: plan.cell.clone(),
        release: plan.release.clone(),
        created_us: world.wall().as_micros(),
        created: timestamp(world.wall()),
        since: timestamp(plan.since),
        server: plan.server.clone(),
        ..Manifest::default()
    };
    let processes = discover::processes(&caller, plan, &mut manifest.omissions).await;
    let selection = select(&caller, plan, &processes).await?;
    if selection.source.is_none() {
        manifest
            .omissions
            .push("there are no records, because no process that answered has a view of the store".into());
    }
    if plan.server.is_some() && selection.subjects.is_empty() {
        manifest.omissions.push("the server could not be looked up, so the bundle is not limited to it".into());
    }
    manifest.subjects.clone_from(&selection.subjects);
    let mut writer = Writer::new(out, manifest);
    let is_coordinator = |process: &&Process<'_>| process.is_coordinator && selection.answered.contains(&process.name);
    let coordinator = processes.iter().filter(is_coordinator).max_by_key(|process| selection.is_source(&process.name));
    let status = Box::pin(status::fetch(&caller, coordinator.map(|process| &process.target)));
    let (status, written) = join(status, write_parts(&caller, plan, &processes, &selection, &mut writer)).await;
    written?;
    status.write(&mut writer)?;
    let host = plan.host.collect(selection.request(plan, HOST, CONTROL_BYTES_MAX), plan.timeout).await;
    let omissions = write_files(&mut writer, host, selection.is_source(HOST), |name| format!("{HOST}/{name}"))?;
    writer.manifest.omissions.extend(omissions);
    Ok(writer.finish()?)
}

async fn select(caller: &Caller<'_>, plan: &Plan, processes: &[Process<'_>]) -> Result<Selection, CollectError> {
    let request =
        FindSubjectsRequest { since_us: plan.since.as_micros(), server: plan.server.clone().unwrap_or_default() };
    let controls: Vec<&Process<'_>> = processes.iter().filter(|process| !process.is_agent()).collect();
    let calls: Vec<_> = controls.iter().map(|process| caller.find_subjects(&process.target, &request)).collect();
    let answers = join_all(calls).await;
    let mut selection = Selection::default();
    let mut found = vec![(HOST, plan.host.find_subjects(&request, plan.timeout).await)];
    for (process, answer) in controls.into_iter().zip(answers) {
        match answer {
            Ok(answer) => {
                selection.answered.insert(process.name.clone());
                found.push((&process.name, answer));
            }
            Err(failure) => {
                selection.failures.insert(process.name.clone(), failure);
                if let Some(files) = process.files {
                    found.push((HOST, files.find_subjects(&request, plan.timeout).await));
                }
            }
        }
    }
    found.sort_by_key(|(_, answer)| std::cmp::Reverse(answer.revision));
    selection.source = found.first().filter(|(_, answer)| answer.revision > 0).map(|(name, _)| (*name).to_owned());
    found.into_iter().for_each(|(_, answer)| selection.add(answer));
    match plan.server.as_ref().filter(|_| selection.subjects.is_empty()) {
        Some(server) if selection.source.is_some() => return Err(CollectError::NoServer(server.clone())),
        Some(server) => selection.subjects.extend(server.parse::<servers::ServerId>().ok().map(|id| id.to_string())),
        None => {}
    }
    Ok(selection)
}

impl Selection {
    fn add(&mut self, found: FindSubjectsResponse) {
        for subject in found.subjects {
            if self.subjects.len() < SUBJECTS_MAX && !self.subjects.contains(&subject) {
                self.subjects.push(subject);
            }
        }
        for node in found.nodes {
            if self.nodes.len() < INVOLVED_NODES_MAX {
                self.nodes.insert(node);
            }
        }
    }

    fn is_source(&self, process: &str) -> bool {
        self.source.as_deref() == Some(process)
    }

    fn request(&self, plan: &Plan, process: &str, bytes_max: usize) -> CollectRequest {
        let includes_records = self.is_source(process);
        CollectRequest {
            since_us: plan.since.as_micros(),
            subjects: self.subjects.clone(),
            only_subjects: plan.server.is_some() && !self.subjects.is_empty(),
            includes_records,
            bytes_max: (bytes_max + if includes_records { RECORDS_BYTES_MAX } else { 0 }) as u64,
        }
    }
}

async fn write_parts(
    caller: &Caller<'_>,
    plan: &Plan,
    processes: &[Process<'_>],
    selection: &Selection,
    writer: &mut Writer<impl Write>,
) -> io::Result<()> {
    let nodes = processes.iter().filter(|process| process.is_agent()).count();
    let node_bytes = (GROUP_BYTES_MAX / nodes.max(1)).min(NODE_BYTES_MAX);
    let control_bytes = (GROUP_BYTES_MAX / (processes.len() - nodes).max(1)).min(CONTROL_BYTES_MAX);
    if node_bytes < INVOLVED_BYTES_MIN {
        writer.manifest.omissions.push(format!(
            "each of the {nodes} nodes has {} KiB, and up to {INVOLVED_NODES_MAX} nodes of the subjects have {} KiB",
            node_bytes >> 10,
            INVOLVED_BYTES_MIN >> 10
        ));
    }
    let is_involved = |process: &Process<'_>| process.is_agent() && selection.nodes.contains(&process.target.name);
    let mut ordered: Vec<&Process<'_>> = processes.iter().collect();
    ordered.sort_by_key(|process| (process.is_agent(), !is_involved(process), process.suspicion.is_some()));
    let give_up = caller.world().now() + plan.timeout * TIMEOUTS_MAX;
    let mut fetches = Vec::new();
    for process in ordered {
        let bytes_max = match (process.is_agent(), is_involved(process)) {
            (false, _) => control_bytes,
            (true, true) => node_bytes.max(INVOLVED_BYTES_MIN),
            (true, false) => node_bytes,
        };
        fetches.push(async move {
            let request = selection.request(plan, &process.name, bytes_max);
            let answer = match selection.failures.get(&process.name) {
                Some(failure) => Err(failure.clone()),
                None if caller.world().now() >= give_up => Err(Failure::no_answer("it was not asked in time")),
                None => Box::pin(caller.collect(&process.target, request.clone())).await,
            };
            let from_home = match (process.files, answer.is_err()) {
                (Some(files), true) => Some(files.collect(request, plan.timeout).await),
                (Some(_) | None, _) => None,
            };
            (process, answer, from_home)
        });
    }
    let mut results = stream::iter(fetches).buffer_unordered(CONCURRENT_CALLS_MAX);
    while let Some((process, answer, from_home)) = results.next().await {
        let mut entry = ProcessEntry {
            process: process.name.clone(),
            release: one_line(&process.release, TEXT_BYTES_MAX),
            outcome: Outcome::Answered,
            error: String::new(),
            from_home: from_home.is_some(),
            omissions: Vec::new(),
        };
        let part = answer.unwrap_or_else(|Failure { outcome, reason }| {
            let evidence =
                process.suspicion.as_ref().map(|status| format!(" (liveness: {status})")).unwrap_or_default();
            (entry.outcome, entry.error) = (outcome, one_line(&(reason + &evidence), TEXT_BYTES_MAX));
            from_home.unwrap_or_default()
        });
        let is_source = selection.is_source(&process.name);
        entry.omissions = write_files(writer, part, is_source, |name| manifest::path_of(&process.name, name))?;
        writer.manifest.processes.push(entry);
    }
    Ok(())
}

/// Returns the part's omissions. Only the source of the records may add to the files of the whole cell.
fn write_files(
    writer: &mut Writer<impl Write>,
    part: CollectResponse,
    is_source: bool,
    path_of: impl Fn(&str) -> String,
) -> io::Result<Vec<String>> {
    for file in part.files {
        let path = if is_source && file.name.starts_with(CELL) { file.name } else { path_of(&file.name) };
        writer.add(path, &file.content)?;
    }
    Ok(part.omissions)
}
