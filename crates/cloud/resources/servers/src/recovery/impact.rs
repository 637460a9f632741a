//! The servers and volumes that do not serve, each with its cause and its fix.

use std::collections::BTreeMap;

use node_spec::FailureCode;
use node_spec::pool::{PoolReport, display_name};
use placement::Node;
use store::Reader;
use telemetry::problems::{Fix, Impact, ProblemKind};
use volumes::pool_content::BY_POOL;
use volumes::volume::BY_HOST;
use volumes::{Attachment, VolumeRecord};
use world::Wall;

use super::rules::{self, Blocker};
use super::schedule::STABLE_AFTER;
use crate::location::BY_NODE;
use crate::restart_policy::RestartPolicy;
use crate::server::{Loss, Outage, Server};

/// The most resources that are described for each cause, because a read delays updates of the view.
pub const DESCRIBED_MAX: usize = 2000;
/// The number of crashes that make a loop.
const CRASH_LOOP: u32 = 3;

/// A node whose agent does not serve.
#[derive(Clone, Debug)]
pub struct DownNode {
    /// When that began, if known.
    pub since: Option<Wall>,
    /// Its state, as the predicate of a sentence.
    pub state: &'static str,
    /// The fix.
    pub fix: String,
}

/// Such nodes by name.
pub type DownNodes = BTreeMap<String, DownNode>;

/// The servers that are off, paused, lost or unreachable without their tenants' requests.
pub fn of_servers(reader: &Reader<'_>, down: &DownNodes) -> Vec<Impact> {
    // A later cause replaces an earlier one.
    let mut found = BTreeMap::new();
    let stalled = crate::reports::stalled(reader).into_values().flatten().take(DESCRIBED_MAX);
    for (server, _) in stalled.filter_map(|id| reader.get::<Server>(&id).ok().flatten()) {
        let fix =
            Fix::CheckStorage { server: &server.id, node: &server.node.as_deref().unwrap_or_default() }.to_string();
        found.insert(
            server.id,
            describe(
                &server,
                Some(server.updated),
                server.stall().map(|stall| stall.reason.clone()).unwrap_or_default(),
                fix,
            ),
        );
    }
    let outages = rules::read_outages(reader)
        .filter_map(|(server, _)| Some((server.id, describe_outage(reader, &server, down)?)));
    found.extend(outages.take(DESCRIBED_MAX));
    let unreachable = down.iter().flat_map(|(name, node)| {
        let servers =
            reader.by::<Server>(BY_NODE, name).flatten().filter(|(server, _)| server.should_run() && !server.is_lost());
        servers.map(move |(server, _)| {
            (server.id, describe(&server, node.since, format!("its host {name} {}", node.state), node.fix.clone()))
        })
    });
    found.extend(unreachable.take(DESCRIBED_MAX));
    found.into_values().collect()
}

fn describe(server: &Server, since: Option<Wall>, cause: String, fix: String) -> Impact {
    Impact {
        kind: ProblemKind::ServerDown,
        resource: "server",
        id: server.id.to_string(),
        name: server.name.clone(),
        project: server.project.to_string(),
        since,
        cause,
        fix,
    }
}

fn describe_outage(reader: &Reader<'_>, server: &Server, down: &DownNodes) -> Option<Impact> {
    let id = server.id;
    if let Some(Loss { fault, .. }) = server.state.loss() {
        let fix = match user_error::code_of(&fault.message) == FailureCode::GuestLost {
            true => Fix::HardReboot { server: &id }.to_string(),
            false => describe_rebuild(reader, server),
        };
        let impact = describe(server, Some(fault.at), fault.message.to_string(), fix);
        return Some(Impact { kind: ProblemKind::ServerLost, ..impact });
    }
    let outage = server.outage.as_deref()?;
    let since = Some(outage.since);
    let Some(node) = server.node.as_deref() else {
        let fix = Fix::AwaitPlacement { server: &id }.to_string();
        return server.task.is_none().then(|| describe(server, since, outage.cause.to_string(), fix));
    };
    let mut impact = if outage.crashes >= CRASH_LOOP {
        let cause = format!("it has crashed {} times on {node}: {}", outage.crashes, outage.cause);
        let next = match server.is_down() {
            true => describe_next_step(reader, server, outage, down),
            false => {
                format!("It runs again, and this ends after {} minutes without a crash", STABLE_AFTER.as_secs() / 60)
            }
        };
        Impact {
            kind: ProblemKind::ServerCrashLoop,
            ..describe(server, since, cause, format!("{}. {next}", Fix::EndCrashLoop { server: &id, node: &node }))
        }
    } else if server.is_down() {
        describe(
            server,
            since,
            format!("it is off on {node}: {}", outage.cause),
            describe_next_step(reader, server, outage, down),
        )
    } else {
        return None;
    };
    // A start that fails is the cell's problem again.
    if outage.is_caused_by(FailureCode::GuestPanicked) && (outage.last_error.is_empty() || !server.is_down()) {
        impact.kind = ProblemKind::GuestPanicked;
    }
    Some(impact)
}

/// The repair that returns the most data to a server that has lost its root disk.
fn describe_rebuild(reader: &Reader<'_>, lost: &Server) -> String {
    let server = &lost.id;
    let backups = crate::backup::of_server(reader, &lost.project, lost.id).unwrap_or_default();
    let fix = match (backups.first().map(|(backup, _)| &backup.id), lost.boots_from_volume()) {
        (Some(backup), false) => Fix::RollBack { server, backup },
        (Some(backup), true) => Fix::RollBackBootVolume { server, backup },
        (None, false) => Fix::Rebuild { server },
        (None, true) => Fix::RebuildBootVolume { server },
    };
    fix.to_string()
}

/// The repair of a lost volume. Deleting it would prevent the rollback of its server.
fn describe_volume_repair(reader: &Reader<'_>, volume: &VolumeRecord) -> String {
    let attachment = reader.get::<Attachment>(&volume.id).ok().flatten();
    let server = attachment.and_then(|(attachment, _)| reader.get::<Server>(&attachment.server.into()).ok().flatten());
    if let Some((server, _)) = server.filter(|(server, _)| server.is_lost()) {
        return Fix::RepairServerFirst { server: &server.id }.to_string();
    }
    match volumes::find_latest_backup(reader, volume.id).ok().flatten() {
        Some(backup) => Fix::RestoreVolume { volume: &volume.id, backup: &backup }.to_string(),
        None => Fix::DeleteVolume { volume: &volume.id }.to_string(),
    }
}

fn describe_next_step(reader: &Reader<'_>, server: &Server, outage: &Outage, down: &DownNodes) -> String {
    match rules::find_blocker(reader, server, &|node| !down.contains_key(node)) {
        Some(off @ Blocker::Disabled) => format!("{off}. {}", Fix::Start { server: &server.id }),
        Some(blocker) => blocker.to_string(),
        None if !outage.last_error.is_empty() => {
            format!("Its start is repeated until this is fixed: {}", outage.last_error)
        }
        None if server.task.is_some() => "It is being started, or has another operation".to_owned(),
        None if outage.crashes > 1 => "It starts again after a delay".to_owned(),
        None if RestartPolicy::of(&server.metadata).order.is_some() => {
            "It waits for its start order and delay".to_owned()
        }
        None => "It is queued for a start".to_owned(),
    }
}

/// The volumes that are lost or on a node that is down, and the attached ones whose pool their node cannot use.
pub fn of_volumes(reader: &Reader<'_>, nodes: &[Node], down: &DownNodes) -> Vec<Impact> {
    let on_host = |name| reader.by::<VolumeRecord>(BY_HOST, name).flatten().map(|(volume, _)| volume);
    let mut found = BTreeMap::new();
    let mut add = |volume: &VolumeRecord, since, cause, fix: &str| {
        // An own disk on a host is reported with its server.
        if volume.as_volume().is_some() && !volume.is_local_server_disk() {
            let impact = Impact {
                kind: ProblemKind::VolumeDown,
                resource: "volume",
                id: volume.id.to_string(),
                name: volume.name.clone(),
                project: volume.project.to_string(),
                since,
                cause,
                fix: fix.to_owned(),
            };
            found.insert(volume.id, impact);
        }
    };
    for volume in down.keys().flat_map(|name| on_host(name.as_str())).take(DESCRIBED_MAX) {
        if let Some((name, node)) = volume.host().and_then(|host| down.get_key_value(host)) {
            add(&volume, node.since, format!("its host {name} {}", node.state), &node.fix);
        }
    }
    let on_removed = nodes.iter().filter(|node| node.is_retired()).flat_map(|node| on_host(node.name.as_str()));
    for volume in on_removed.chain(volumes::content::missing_on_hosts(reader)).take(DESCRIBED_MAX) {
        add(
            &volume,
            None,
            format!("its data was lost on {}", volume.host().unwrap_or_default()),
            &describe_volume_repair(reader, &volume),
        );
    }
    for pool in config::pools::known(reader) {
        let marker = volumes::pool::marker(reader, &pool);
        let up = nodes.iter().filter(|node| !node.is_retired() && !down.contains_key(&node.name));
        let faults: BTreeMap<&str, String> = up
            .filter_map(|node| {
                Some((
                    node.name.as_str(),
                    volumes::pool::fault(PoolReport::of(&node.facts, &pool)?, marker.as_deref())?,
                ))
            })
            .collect();
        if faults.is_empty() {
            continue;
        }
        let attached = reader
            .by::<VolumeRecord>(BY_POOL, &pool)
            .flatten()
            .filter(|(volume, _)| reader.entry_of::<Attachment>(&volume.id).is_some());
        let affected =
            attached.filter_map(|(volume, _)| Some((faults.get_key_value(volume.node.as_deref()?)?, volume)));
        for ((node, fault), volume) in affected.take(DESCRIBED_MAX) {
            add(
                &volume,
                None,
                format!("{node} cannot use its pool {}: {fault}", display_name(&pool)),
                &Fix::RepairPool { node }.to_string(),
            );
        }
    }
    found.into_values().collect()
}
