//! Lists the processes of a cell without its store: those that any liveness instance knows, and those of this host.

use std::collections::BTreeMap;
use std::time::Duration;

use diagnostics::{Diagnostics, one_line};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use names::{Listing, Status as Liveness};
use pki::Role;
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use proto::liveness::v1::{Names, WatchRequest};
use rpc::{Channel, Target};
use tonic::{Response, Status};

use super::calls::Caller;
use super::{Plan, TEXT_BYTES_MAX};

/// How long other instances may take after the first has answered. One that has just started knows few processes.
const OTHER_INSTANCES_WAIT_MAX: Duration = Duration::from_millis(500);
const NAMES_BYTES_MAX: usize = 64 << 20;

/// A process to ask.
pub(super) struct Process<'a> {
    /// `ROLE/NAME`, safe as a path.
    pub(super) name: String,
    pub(super) target: Target,
    pub(super) release: String,
    pub(super) is_coordinator: bool,
    /// Its liveness, unless it is alive.
    pub(super) suspicion: Option<String>,
    /// Its directory, if it is on this host.
    pub(super) files: Option<&'a Diagnostics>,
}

impl<'a> Process<'a> {
    fn new(target: Target, release: &str) -> Process<'a> {
        Process {
            name: safe_name(target.role, &target.name),
            is_coordinator: [Role::Control, Role::Coordinator].contains(&target.role),
            target,
            release: release.to_owned(),
            suspicion: None,
            files: None,
        }
    }

    pub(super) fn is_agent(&self) -> bool {
        self.target.role == Role::Agent
    }
}

pub(super) fn safe_name(role: Role, name: &str) -> String {
    match diagnostics::is_valid_name(name) && !name.contains('/') {
        true => format!("{role}/{name}"),
        false => format!("{role}/hex-{}", hex::encode(&name.as_bytes()[..name.len().min(60)])),
    }
}

pub(super) async fn processes<'a>(
    caller: &Caller<'_>,
    plan: &'a Plan,
    omissions: &mut Vec<String>,
) -> Vec<Process<'a>> {
    let mut all: BTreeMap<String, Process<'a>> = BTreeMap::new();
    for listing in listings(caller, plan, omissions).await {
        let (role, name) = (listing.identity.role, listing.identity.name.clone());
        let target = listing.target().unwrap_or(Target { role, name, endpoint: String::new() });
        let process = Process {
            is_coordinator: listing.roles.contains(&Role::Coordinator),
            suspicion: (!matches!(listing.status, Liveness::Alive)).then(|| listing.status.to_string()),
            ..Process::new(target, &listing.release)
        };
        if process.suspicion.is_none() || !all.contains_key(&process.name) {
            all.insert(process.name.clone(), process);
        }
    }
    for local in &plan.local {
        let found = Process::new(local.target.clone(), &local.release);
        let process = all.entry(found.name.clone()).or_insert(found);
        process.files = Some(&local.files);
        if !local.target.endpoint.is_empty() && process.suspicion.is_some() {
            process.target = local.target.clone();
        }
    }
    all.into_values().collect()
}

async fn listings(caller: &Caller<'_>, plan: &Plan, omissions: &mut Vec<String>) -> Vec<Listing> {
    if let Err(reason) = &plan.peers {
        let reason = one_line(reason, TEXT_BYTES_MAX);
        omissions.push(format!("only this host's files were read, because it has no operator certificate: {reason}"));
        return Vec::new();
    }
    let mut calls = FuturesUnordered::new();
    for instance in &plan.instances {
        calls.push(async move { (instance, caller.call(instance, |channel| list(channel, &plan.cell)).await) });
    }
    let (mut listings, mut errors, mut deadline) = (Vec::new(), Vec::new(), None);
    let give_up = caller.world().now() + plan.timeout;
    loop {
        let pause = caller.world().sleep_until(deadline.unwrap_or(give_up));
        let Either::Left((Some((instance, answer)), _)) = select(calls.next(), pause).await else {
            break;
        };
        match answer {
            Ok(found) => {
                listings.extend(found);
                deadline = deadline.or(Some(caller.world().now() + OTHER_INSTANCES_WAIT_MAX));
            }
            Err(failure) => errors.push(format!("{}: {}", instance.endpoint, failure.reason)),
        }
    }
    if deadline.is_none() {
        let errors = if errors.is_empty() { String::new() } else { format!(" ({})", errors.join("; ")) };
        let errors = one_line(&errors, 4 * TEXT_BYTES_MAX);
        omissions.push(format!(
            "the processes of other hosts are unknown, because no liveness instance answered{errors}. Run `mainstay \
             bundle` on each host"
        ));
    }
    listings
}

/// The first complete listing of an instance.
async fn list(channel: Channel, cell: &str) -> Result<Response<Vec<Listing>>, Status> {
    let mut client = LivenessServiceClient::new(channel).max_decoding_message_size(NAMES_BYTES_MAX);
    let mut stream = client.watch(WatchRequest { roles: Vec::new(), seen: None }).await?.into_inner();
    let mut all = Vec::new();
    loop {
        let message = stream.message().await?.ok_or_else(|| Status::unavailable("it closed the stream"))?;
        let Names { listings, more, .. } = message.names.unwrap_or_default();
        all.extend(listings.into_iter().filter_map(|listing| liveness::from_wire(cell, listing)));
        if !more {
            return Ok(Response::new(all));
        }
    }
}
