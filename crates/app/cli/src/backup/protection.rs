//! `mainstay backup status`, `now` and `policy`.

use std::time::Duration;

use anyhow::{Context, ensure};
use cell_backup::offsite::OffsiteSettings;
use cell_backup::text::{count, time};
use daemon::home::Home;
use proto::operator::v1 as wire;
use proto::operator::v1::protection_service_client::ProtectionServiceClient;
use rpc::Channel;
use serde_json::json;
use telemetry::problems::printable;
use tonic::{Response, Status};
use world::World;

use super::sync::copy_changes;
use crate::args::Output;
use crate::client::Connection;
use crate::stdout::{self, progress};
use crate::table::columns;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MESSAGE_BYTES_MAX: usize = 256 << 20;
const NOT_SET_UP: &str = "backups are not set up: run `mainstay backup setup DESTINATION`";

pub struct ProtectionClient(Connection);

impl ProtectionClient {
    pub fn open(world: &World, home: &Home) -> anyhow::Result<ProtectionClient> {
        Connection::open(world, home.into()).map(ProtectionClient)
    }

    async fn call<T>(
        &self,
        send: impl AsyncFnOnce(ProtectionServiceClient<Channel>) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let coordinator = Box::pin(self.0.coordinator()).await?;
        let client = ProtectionServiceClient::new(coordinator.channel(CALL_TIMEOUT));
        coordinator.reply(Box::pin(send(client.max_decoding_message_size(MESSAGE_BYTES_MAX))).await)
    }

    pub async fn get(&self, lists_resources: bool) -> anyhow::Result<wire::GetProtectionResponse> {
        self.call(async |mut client| client.get_protection(wire::GetProtectionRequest { lists_resources }).await).await
    }

    pub async fn set(&self, request: wire::SetProtectionRequest) -> anyhow::Result<()> {
        self.call(async |mut client| client.set_protection(request).await).await.map(drop)
    }

    pub async fn report(&self, request: wire::ReportOffsiteCopyRequest) -> anyhow::Result<()> {
        self.call(async |mut client| client.report_offsite_copy(request).await).await.map(drop)
    }

    pub async fn recover(&self, request: wire::RecoverServerRequest) -> anyhow::Result<wire::RecoverServerResponse> {
        self.call(async |mut client| client.recover_server(request).await).await
    }
}

fn format_time(micros: u64) -> String {
    if micros == 0 { "never".to_owned() } else { time(micros) }
}

pub(super) async fn show(world: &World, home: &Home, output: Output) -> anyhow::Result<()> {
    let state = ProtectionClient::open(world, home)?.get(true).await?;
    let describe = |resource: &wire::ProtectedResource| {
        let note = if resource.is_backing_up {
            "a backup is due or running"
        } else if !resource.failure.is_empty() {
            &resource.failure
        } else if resource.awaits_copy {
            "a newer backup is being copied"
        } else {
            "-"
        };
        let policy = if resource.policy.is_empty() { "off" } else { &resource.policy };
        let survives = if resource.survives_host { "yes" } else { "no" };
        [&resource.kind, &resource.id, &resource.name, survives, &format_time(resource.offsite_us), policy, note]
            .map(printable)
            .to_vec()
    };
    let header = ["KIND", "ID", "NAME", "SURVIVES ITS HOST", "COPY OUTSIDE THE SITE", "POLICY", "NOTE"];
    let destination = OffsiteSettings::read(&home.path(""))?.map(|settings| settings.destination);
    let heading = match &destination {
        Some(destination) => format!("{destination} has the records of {}", format_time(state.copied_us)),
        None => NOT_SET_UP.to_owned(),
    };
    let text = format!("{heading}\n\n{}", columns(&header, &state.resources.iter().map(describe).collect::<Vec<_>>()));
    let mut value = serde_json::to_value(&state)?;
    value["destination"] = json!(destination);
    stdout::print(output, &text, &value)
}

pub(super) async fn set_policy(
    world: &World,
    home: &Home,
    id: &str,
    policy: &str,
    output: Output,
) -> anyhow::Result<()> {
    let client = ProtectionClient::open(world, home)?;
    ensure!(!client.get(false).await?.policy.is_empty(), NOT_SET_UP);
    ensure!(!id.trim().is_empty(), "the id is empty: name a project, a server or a volume");
    let scope = id.trim().to_ascii_lowercase();
    let policy = if policy.trim().eq_ignore_ascii_case("default") { "" } else { policy };
    client
        .set(wire::SetProtectionRequest { scope: scope.clone(), policy: Some(policy.to_owned()), ..<_>::default() })
        .await?;
    let stored = client.get(false).await?.exceptions.remove(&scope);
    let text = format!("{} has the policy `{}`\n", printable(&scope), stored.as_deref().unwrap_or("default"));
    stdout::print(output, &text, &json!({ "id": scope, "policy": stored }))
}

/// Returns whether all backups have succeeded.
pub(super) async fn back_up_all(world: &World, home: &Home, output: Output) -> anyhow::Result<bool> {
    let settings = OffsiteSettings::read(&home.path(""))?.context(NOT_SET_UP)?;
    Box::pin(super::source::refuse_copy(world, home)).await?;
    let client = ProtectionClient::open(world, home)?;
    client.set(wire::SetProtectionRequest { starts_round: true, ..<_>::default() }).await?;
    let mut reported = 0;
    loop {
        let running = client.get(true).await?.resources.iter().filter(|resource| resource.is_backing_up).count() as u64;
        if running == 0 {
            break;
        }
        if std::mem::replace(&mut reported, running) != running {
            progress(output, &format!("waiting for {}\n", count(running, "backup")))?;
        }
        world.sleep(POLL_INTERVAL).await;
    }
    progress(output, &format!("copying to {}\n", settings.destination))?;
    while !Box::pin(copy_changes(world, home, &settings, false)).await? {
        world.sleep(POLL_INTERVAL).await;
    }
    let mut resources = client.get(true).await?.resources;
    resources.retain(|resource| !resource.policy.is_empty());
    let describe = |resource: &wire::ProtectedResource| {
        let cause = Some(resource.failure.as_str()).filter(|failure| !failure.is_empty());
        let cause = cause.or(resource.awaits_copy.then_some("the destination lacks its newest backup"))?;
        Some(printable(&format!("{} {:?} ({}): {cause}", resource.kind, resource.name, resource.id)))
    };
    let failures: Vec<String> = resources.iter().filter_map(describe).collect();
    let copied = resources.iter().filter(|resource| resource.offsite_us > 0 && describe(resource).is_none()).count();
    let text = format!(
        "{}the destination has a current backup of {copied} of {} servers and volumes\n",
        super::report::lines("failed: ", &failures),
        resources.len()
    );
    stdout::print(output, &text, &json!({ "copied": copied, "failures": failures }))?;
    Ok(failures.is_empty())
}
