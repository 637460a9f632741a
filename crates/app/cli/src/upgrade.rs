//! `mainstay upgrade status` and `finish`.
//!
//! `finish` has three steps, and can be repeated after a crash in any of them: it updates the rights in etcd, lets a
//! coordinator raise the format level, and waits until all connected processes enforce it.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use daemon::home::Home;
use daemon::process::etcd_users;
use pki::Role;
use proto::release::Format;
use proto::upgrade::v1 as wire;
use proto::upgrade::v1::upgrade_service_client::UpgradeServiceClient;
use rpc::{Channel, Verdict};
use serde_json::{Value, json};
use world::World;

use super::args::{Output, Upgrade, UpgradeCommand};
use super::client::{self, Cell, Connection, Process};
use super::{host_only, stdout, table};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long `finish` waits for all connected processes to enforce the new level.
const CONFIRM_WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// `mainstay upgrade`.
pub fn run(args: &Upgrade) -> anyhow::Result<()> {
    let status = match &args.command {
        UpgradeCommand::Status => {
            client::run(&args.ask, async |connection| Ok(Coordinator::find(connection).await?.1))?
        }
        UpgradeCommand::Finish { ignore } => {
            let home = host_only::open_home(&args.ask, "upgrade finish")?;
            Cell::from(&home).run(async |connection| {
                let (coordinator, _) = Coordinator::find(connection).await?;
                Box::pin(finish(connection.world(), &home, &coordinator, ignore)).await
            })?
        }
    };
    let text = match args.ask.output {
        Output::Table => to_table(&status),
        Output::Json => serde_json::to_string_pretty(&to_json(&status))? + "\n",
    };
    stdout::write(&text).map(drop)
}

/// A coordinator that has the upgrade service.
struct Coordinator {
    process: Process,
}

impl Coordinator {
    /// Prefers the coordinator on this machine, which may still run the previous release.
    async fn find(connection: &Connection) -> anyhow::Result<(Coordinator, wire::GetStatusResponse)> {
        let mut coordinator = Coordinator { process: connection.coordinator().await? };
        let first_error = match coordinator.status(&[]).await {
            Ok(status) => return Ok((coordinator, status)),
            Err(error) => error,
        };
        for other in connection.list_processes(Role::Coordinator).await.unwrap_or_default() {
            coordinator.process = other;
            if let Ok(status) = coordinator.status(&[]).await {
                return Ok((coordinator, status));
            }
        }
        Err(first_error)
    }

    fn client(&self) -> UpgradeServiceClient<Channel> {
        UpgradeServiceClient::new(self.process.channel(ANSWER_WAIT_MAX)).max_decoding_message_size(64 << 20)
    }

    async fn status(&self, ignore: &[String]) -> anyhow::Result<wire::GetStatusResponse> {
        let answer = self.client().get_status(wire::GetStatusRequest { ignore: ignore.to_vec() }).await;
        Ok(answer
            .map_err(|status| anyhow!("{}: {}", self.process.target, rpc::Error::from(status).reason))?
            .into_inner())
    }
}

async fn finish(
    world: &World,
    home: &Home,
    coordinator: &Coordinator,
    ignore: &[String],
) -> anyhow::Result<wire::GetStatusResponse> {
    let status = coordinator.status(ignore).await?;
    if status.newest_format != Format::CURRENT.number() {
        bail!(
            "{} runs another release than this command: run it on a host with the newest release",
            coordinator.process.target
        );
    }
    if !status.blockers.is_empty() {
        bail!("the upgrade cannot be finished:\n  {}\nnext step: {}", status.blockers.join("\n  "), status.next_step);
    }
    let repeat = "the upgrade may not be finished: run this command again";
    etcd_users::update_rights(world, home).await.context(repeat)?;
    let finished = coordinator.client().finish(wire::FinishRequest { ignore: ignore.to_vec() }).await;
    match finished.map_err(rpc::Error::from) {
        Ok(_) => confirmed(world, coordinator).await,
        Err(error) if error.verdict == Verdict::No => bail!("{}", error.reason),
        Err(error) => Err(anyhow!("{}", error.reason).context(repeat)),
    }
}

/// The status once every connected process enforces the new level.
async fn confirmed(world: &World, coordinator: &Coordinator) -> anyhow::Result<wire::GetStatusResponse> {
    let deadline = world.now() + CONFIRM_WAIT_MAX;
    loop {
        let status =
            coordinator.status(&[]).await.context("the format level is raised, but its effect is not confirmed")?;
        let late =
            status.processes.iter().filter(|process| process.connected && process.enforced_format < status.format);
        let late: Vec<&str> = late.map(|process| process.identity.as_str()).collect();
        if late.is_empty() {
            return Ok(status);
        }
        if world.now() >= deadline {
            bail!(
                "the cell has format {}, but {} did not confirm it: check `mainstay status`, then run this command again",
                status.format,
                late.join(", ")
            );
        }
        world.sleep(POLL_PAUSE).await;
    }
}

fn to_table(status: &wire::GetStatusResponse) -> String {
    let row = |process: &wire::Process| {
        let state = if process.connected { "connected" } else { "offline" };
        let release = if process.release.is_empty() { "unknown" } else { &process.release };
        let format = if process.format == 0 { "unknown".to_owned() } else { process.format.to_string() };
        vec![process.identity.clone(), state.to_owned(), release.to_owned(), format]
    };
    let mut processes: Vec<_> = status.processes.iter().collect();
    processes.sort_by_key(|process| process.identity.starts_with("agent/"));
    let rows: Vec<_> = processes.into_iter().map(row).collect();
    format!(
        "cell format {}  newest format {}\n\n{}\nnext step: {}\n",
        status.format,
        status.newest_format,
        table::columns(&["PROCESS", "STATE", "RELEASE", "NEWEST FORMAT"], &rows),
        status.next_step
    )
}

fn to_json(status: &wire::GetStatusResponse) -> Value {
    let known = |level: u32| (level > 0).then_some(level);
    let process = |process: &wire::Process| {
        json!({
            "identity": process.identity, "release": process.release, "format": known(process.format),
            "connected": process.connected, "enforced_format": known(process.enforced_format),
        })
    };
    json!({
        "format": status.format, "newest_format": status.newest_format, "blockers": status.blockers,
        "next_step": status.next_step, "processes": status.processes.iter().map(process).collect::<Vec<_>>(),
    })
}
