//! `mainstay server`: a tenant's commands that `openstack` lacks. Each is made of the public APIs' requests.

mod backups;
mod cds;
mod snapshots;

use std::time::Duration;

use anyhow::{Context, bail};
use serde::Deserialize;
use serde_json::Value;
use world::ids::uuid::Uuid;

use super::args::disks::{ServerArgs, ServerCommand};
use super::client::choice::Choice;
use super::remote::{self, Account, ProjectSession};
use super::stdout;

const SERVERS: &str = "/compute/v2.1/servers";
const IMAGES: &str = "/image/v2/images";
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct Server {
    id: String,
    name: String,
    status: String,
    #[serde(rename = "OS-EXT-STS:task_state")]
    task: Option<String>,
}

/// What a command prints, as text and as JSON.
struct Report {
    text: String,
    value: Value,
}

pub fn run(args: &ServerArgs) -> anyhow::Result<()> {
    let Choice::Remote(Account::Cloud(cloud)) = Choice::resolve(&args.ask)? else {
        bail!("this command acts in a tenant's project: pass --os-cloud NAME, or set OS_CLOUD");
    };
    let session = remote::log_in_to_project(&cloud, args.project.as_deref());
    let client = Client(session.with_context(|| format!("cannot use {}", cloud.source))?);
    let report = match &args.command {
        ServerCommand::Snapshot { server, name } => client.report_snapshot(server, name.as_deref())?,
        ServerCommand::Snapshots { server } => client.report_snapshots(server.as_deref())?,
        ServerCommand::Revert { server, snapshot, yes } => client.revert(server, snapshot, *yes)?,
        ServerCommand::Clone { server, name, snapshot } => client.clone_server(server, name, snapshot.as_deref())?,
        ServerCommand::DeleteSnapshot { server, snapshot } => client.delete_snapshot(server, snapshot)?,
        ServerCommand::AttachBackup { server, backup } => backups::attach(&client, server, backup)?,
        ServerCommand::InsertCd { server, image } => cds::insert(&client, server, image)?,
        ServerCommand::EjectCd { server, device } => cds::eject(&client, server, device.as_deref())?,
    };
    stdout::print(args.ask.output, &report.text, &report.value)
}

struct Client(ProjectSession);

impl Client {
    /// Waits until the server's latest action with this name has ended, and fails with its cause.
    fn await_action(&self, server: &str, name: &str) -> anyhow::Result<Server> {
        let path = format!("{SERVERS}/{server}");
        let ended =
            poll(|| Ok(Some(self.show_server(server)?).filter(|it| it.task.is_none() && it.status != "BUILD")))?;
        let actions = self.0.get(&format!("{path}/os-instance-actions"), &[])?;
        let latest = actions["instanceActions"].as_array().into_iter().flatten().find(|it| it["action"] == name);
        if let Some(cause) = latest.and_then(|action| action["message"].as_str()) {
            bail!("the server {server} is {}: {cause}", ended.status);
        }
        Ok(ended)
    }

    fn show_server(&self, id: &str) -> anyhow::Result<Server> {
        Ok(serde_json::from_value(self.0.get(&format!("{SERVERS}/{id}"), &[])?["server"].take())?)
    }

    fn find_server(&self, text: &str) -> anyhow::Result<Server> {
        self.show_server(&self.find_server_id(text)?)
    }

    /// An id need not exist: snapshots outlive their server.
    fn find_server_id(&self, text: &str) -> anyhow::Result<String> {
        if let Ok(id) = Uuid::parse_str(text.trim()) {
            return Ok(id.to_string());
        }
        // The filter is a regular expression.
        let pattern: String = text.chars().map(|it| if it.is_alphanumeric() { it } else { '.' }).collect();
        let listed = self.0.get(SERVERS, &[("name", &pattern)])?;
        let named: Vec<&Value> =
            listed["servers"].as_array().into_iter().flatten().filter(|it| it["name"] == text).collect();
        match named.as_slice() {
            [only] => Ok(only["id"].as_str().unwrap_or_default().to_owned()),
            [] => bail!("the project has no server {text:?}. See `openstack server list`"),
            _ => bail!("several servers are named {text:?}. Use an id"),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a command waits in real time, and a tenant's has no runtime")]
fn poll<T>(mut check: impl FnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    let mut pause = POLL_INTERVAL_MIN;
    loop {
        if let Some(result) = check()? {
            return Ok(result);
        }
        std::thread::sleep(pause);
        pause = (pause + POLL_INTERVAL_MIN).min(POLL_INTERVAL_MAX);
    }
}
