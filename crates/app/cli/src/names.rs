//! `mainstay names`: lists the cell's processes, as reported by any reachable liveness instance.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use liveness::NoInstance;
use names::Listing;
use pki::Role;
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use proto::liveness::v1::{Names, WatchRequest};
use serde_json::{Value, json};
use tonic::Streaming;
use world::World;

use super::args::{Names as Asked, NamesCommand, Output};
use super::client::{self, Connection};
use super::colours::Colours;
use super::stdout;
use super::table::{columns_in, evidence};

/// Timeout for the start of the response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum message size.
const NAMES_BYTES_MAX: usize = 64 << 20;

type Listings = BTreeMap<(String, String), Listing>;

/// Queries and prints. Fails if no process with the requested role accepts calls.
pub fn run(args: &Asked) -> anyhow::Result<()> {
    client::run(&args.ask, async |connection| {
        let world = connection.world();
        let role = match &args.command {
            NamesCommand::List { role } | NamesCommand::Watch { role } => *role,
            NamesCommand::Resolve { role } => Some(*role),
        };
        let mut stream = open(connection, role).await?;
        let mut known = Listings::new();
        apply_next_update(&mut stream, connection.cell.name(), &mut known).await?;
        match &args.command {
            NamesCommand::List { .. } => print(args.ask.output, known.values().collect(), world),
            NamesCommand::Resolve { role } => {
                let serving = known.values().filter(|listing| listing.takes_calls()).collect::<Vec<_>>();
                if serving.is_empty() {
                    let statuses = known.values().map(|listing| format!("{} is {}", listing.identity, listing.status));
                    let statuses = statuses.collect::<Vec<_>>().join(", ");
                    anyhow::bail!("no process with the role {role} accepts calls now; known: {statuses}");
                }
                print(args.ask.output, serving, world)
            }
            NamesCommand::Watch { .. } => {
                print(args.ask.output, known.values().collect(), world)?;
                loop {
                    let before = known.clone();
                    apply_next_update(&mut stream, connection.cell.name(), &mut known).await?;
                    if !changes(args.ask.output, &before, &known)? {
                        return Ok(());
                    }
                }
            }
        }
    })
}

/// The processes with `role`, or all, whatever their status.
pub async fn list(connection: &Connection, role: Option<Role>) -> anyhow::Result<Vec<Listing>> {
    let mut stream = open(connection, role).await?;
    let mut known = Listings::new();
    apply_next_update(&mut stream, connection.cell.name(), &mut known).await?;
    Ok(known.into_values().collect())
}

/// Watches the processes with `role` on the first instance that responds.
async fn open(
    connection: &Connection,
    role: Option<Role>,
) -> anyhow::Result<Streaming<proto::liveness::v1::WatchResponse>> {
    let mut errors = BTreeMap::new();
    for instance in connection.list_liveness_instances()? {
        let client = LivenessServiceClient::new(instance.channel(ANSWER_WAIT_MAX));
        let mut client = client.max_decoding_message_size(NAMES_BYTES_MAX);
        let roles = role.iter().map(Role::to_string).collect();
        match client.watch(WatchRequest { roles, seen: None }).await {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(status) => drop(errors.insert(instance.target.endpoint, rpc::Error::from(status).reason)),
        }
    }
    Err(NoInstance(errors).into())
}

/// Applies the next update, reading all of its parts.
async fn apply_next_update(
    stream: &mut Streaming<proto::liveness::v1::WatchResponse>,
    cell: &str,
    known: &mut Listings,
) -> anyhow::Result<()> {
    let mut first = true;
    loop {
        let message = stream
            .message()
            .await
            .map_err(rpc::Error::from)?
            .context("the liveness instance closed the stream; run the command again")?;
        let Names { whole, listings, forgotten, more, .. } = message.names.unwrap_or_default();
        if whole && first {
            known.clear();
        }
        first = false;
        for gone in forgotten {
            known.remove(&(gone.role, gone.name));
        }
        let listings = listings.into_iter().filter_map(|message| liveness::from_wire(cell, message));
        known.extend(
            listings.map(|listing| ((listing.identity.role.to_string(), listing.identity.name.clone()), listing)),
        );
        if !more {
            return Ok(());
        }
    }
}

fn print(output: Output, listings: Vec<&Listing>, world: &World) -> anyhow::Result<()> {
    let text = match output {
        Output::Json => serde_json::to_string_pretty(&listings.into_iter().map(value).collect::<Vec<_>>())? + "\n",
        Output::Table => {
            let row = |listing: &Listing| {
                let roles = listing.roles.iter().map(Role::to_string).collect::<Vec<_>>();
                let since = listing.status.since().map_or(0, |since| since.as_micros());
                vec![
                    listing.identity.to_string(),
                    listing.status.to_string(),
                    roles.join(","),
                    listing.endpoints.get(Listing::RPC).cloned().unwrap_or_default(),
                    listing.zone.clone(),
                    listing.machine.clone(),
                    if listing.serving { "yes" } else { "no" }.to_owned(),
                    format!("{}.{}", listing.load / 10, listing.load % 10),
                    listing.session.to_string(),
                    evidence(&listing.status.evidence(), since, world.wall()),
                ]
            };
            let head = [
                "PROCESS", "STATUS", "ROLES", "ENDPOINT", "ZONE", "MACHINE", "SERVES", "LOAD %", "SESSION", "EVIDENCE",
            ];
            columns_in(Colours::of_stdout(), &head, &listings.into_iter().map(row).collect::<Vec<_>>())
        }
    };
    stdout::write(&text).map(drop)
}

/// Prints one line for each process that changed. Returns whether standard output is still open.
fn changes(output: Output, before: &Listings, now: &Listings) -> anyhow::Result<bool> {
    let gone = before.iter().filter(|(key, _)| !now.contains_key(*key)).map(|(_, listing)| (listing, true));
    let new =
        now.iter().filter(|(key, listing)| before.get(*key) != Some(listing)).map(|(_, listing)| (listing, false));
    for (listing, gone) in gone.chain(new) {
        let line = match (output, gone) {
            (Output::Json, true) => json!({ "who": listing.identity.to_string(), "forgotten": true }).to_string(),
            (Output::Json, false) => value(listing).to_string(),
            (Output::Table, true) => format!("{} is no longer listed", listing.identity),
            (Output::Table, false) => {
                let endpoint = listing.endpoints.get(Listing::RPC).cloned().unwrap_or_default();
                let serves = if listing.serving { "" } else { ", accepts no calls" };
                let why = listing.status.evidence();
                let why = if why.is_empty() { why } else { format!(": {why}") };
                format!("{} is {} at {endpoint}{serves}{why}", listing.identity, listing.status)
            }
        };
        if !stdout::write(&format!("{line}\n"))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn value(listing: &Listing) -> Value {
    json!({
        "who": listing.identity.to_string(), "session": listing.session, "status": listing.status.name(),
        "evidence": listing.status.evidence(), "since_us": listing.status.since().map(|since| since.as_micros()),
        "roles": listing.roles.iter().map(Role::to_string).collect::<Vec<_>>(), "endpoints": listing.endpoints,
        "zone": listing.zone, "machine": listing.machine, "release": listing.release, "load": listing.load,
        "speaks": [listing.speaks.least, listing.speaks.most], "serving": listing.serving, "config": listing.config,
    })
}
