//! `mainstay server`: a tenant's snapshots, reverts and clones. Each is made of the public APIs' requests.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::backup::SNAPSHOT_PROPERTY;
use telemetry::problems::printable;
use world::ids::uuid::Uuid;

use super::args::disks::{ServerArgs, ServerCommand};
use super::client::choice::Choice;
use super::remote::{self, Account, ProjectSession};
use super::stdout;
use super::table::columns;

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

/// The image of a server snapshot.
#[derive(Deserialize)]
struct Snapshot {
    id: String,
    name: Option<String>,
    status: String,
    created_at: String,
    #[serde(rename = "instance_uuid", default)]
    server: String,
}

impl Snapshot {
    fn to_json(&self) -> Value {
        let Snapshot { id, name, status, created_at, server } = self;
        json!({ "id": id, "name": name, "status": status, "created_at": created_at, "server": server })
    }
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
    };
    stdout::print(args.ask.output, &report.text, &report.value)
}

struct Client(ProjectSession);

impl Client {
    fn report_snapshot(&self, server: &str, name: Option<&str>) -> anyhow::Result<Report> {
        let server = self.find_server(server)?;
        let numbered = || self.list_snapshots(Some(&server.id)).map(|all| choose_name(&all));
        let name = name.map_or_else(numbered, |name| Ok(name.to_owned()))?;
        let snapshot = self.take_snapshot(&server, &name)?;
        let text = printable(&format!("took the snapshot {name} ({}) of {}", snapshot.id, server.name)) + "\n";
        Ok(Report { text, value: json!({ "snapshot": snapshot.to_json() }) })
    }

    fn report_snapshots(&self, server: Option<&str>) -> anyhow::Result<Report> {
        let server = server.map(|server| self.find_server_id(server)).transpose()?;
        let snapshots = self.list_snapshots(server.as_deref())?;
        let row = |it: &Snapshot| {
            vec![
                it.name.clone().unwrap_or_default(),
                it.created_at.clone(),
                it.status.clone(),
                it.id.clone(),
                it.server.clone(),
            ]
        };
        let rows: Vec<_> = snapshots.iter().map(row).collect();
        let text = match rows.is_empty() {
            true => "no snapshots\n".to_owned(),
            false => columns(&["NAME", "CREATED (UTC)", "STATUS", "ID", "SERVER"], &rows),
        };
        Ok(Report { text, value: json!({ "snapshots": snapshots.iter().map(Snapshot::to_json).collect::<Value>() }) })
    }

    fn revert(&self, server: &str, snapshot: &str, is_confirmed: bool) -> anyhow::Result<Report> {
        let server = self.find_server(server)?;
        let snapshot = self.find_snapshot(&server.id, snapshot)?;
        let question =
            printable(&format!("Replace the disks of {} with those of {}?", server.name, snapshot.created_at));
        ensure!(
            is_confirmed || api_client::prompt::confirm(&question),
            "nothing was changed. Confirm on a terminal, or pass --yes"
        );
        let rebuild = json!({ "imageRef": snapshot.id, "metadata": { "mainstay:restore": "all-disks" } });
        self.0.post(&format!("{SERVERS}/{}/action", server.id), &json!({ "rebuild": rebuild }))?;
        let reverted = self.await_action(&server.id, "rebuild")?;
        let text = printable(&format!("reverted {}, which is {}", server.name, reverted.status)) + "\n";
        Ok(Report { text, value: json!({ "server": server.id, "status": reverted.status }) })
    }

    fn clone_server(&self, server: &str, name: &str, snapshot: Option<&str>) -> anyhow::Result<Report> {
        let source = match snapshot {
            Some(snapshot) => self.find_snapshot(&self.find_server_id(server)?, snapshot)?,
            None => self.take_snapshot(&self.find_server(server)?, &format!("source of {name:.200}"))?,
        };
        // The snapshot supplies the flavor, the networks and the other attributes.
        let request = json!({ "server": { "name": name, "imageRef": source.id, "networks": "auto" } });
        let created = self.0.post(SERVERS, &request).and_then(|created| {
            self.await_action(created["server"]["id"].as_str().context("the response has no id")?, "create")
        });
        let deleted = if snapshot.is_none() { self.0.delete(&format!("{IMAGES}/{}", source.id)) } else { Ok(()) };
        let clone = created?;
        deleted.with_context(|| format!("created {}, but its temporary snapshot {} remains", clone.id, source.id))?;
        let text = printable(&format!("created {} ({}), which is {}", clone.name, clone.id, clone.status)) + "\n";
        Ok(Report { text, value: json!({ "server": clone.id, "status": clone.status }) })
    }

    fn delete_snapshot(&self, server: &str, snapshot: &str) -> anyhow::Result<Report> {
        let snapshot = self.find_snapshot(&self.find_server_id(server)?, snapshot)?;
        self.0.delete(&format!("{IMAGES}/{}", snapshot.id))?;
        Ok(Report {
            text: format!("deleted the snapshot {}\n", snapshot.id),
            value: json!({ "snapshot": snapshot.to_json() }),
        })
    }

    fn take_snapshot(&self, server: &Server, name: &str) -> anyhow::Result<Snapshot> {
        let begun =
            self.0.post(&format!("{SERVERS}/{}/action", server.id), &json!({ "createSnapshot": { "name": name } }))?;
        let id = begun["image_id"].as_str().context("the response has no image")?;
        let found = poll(|| {
            let found = self.list_snapshots(Some(&server.id))?.into_iter().find(|it| it.id == id);
            Ok(found.as_ref().is_none_or(|it| it.status == "active").then_some(found))
        })?;
        // The image of a failed snapshot is deleted just before its action ends.
        found.map_or_else(
            || self.await_action(&server.id, "createSnapshot").and(Err(anyhow::anyhow!("it was deleted"))),
            Ok,
        )
    }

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

    fn find_snapshot(&self, server: &str, text: &str) -> anyhow::Result<Snapshot> {
        let mut found = self.list_snapshots(Some(server))?;
        found.retain(|it| it.id.eq_ignore_ascii_case(text.trim()) || it.name.as_deref() == Some(text));
        ensure!(found.len() <= 1, "several of its snapshots are named {text:?}. Use an id");
        found.pop().with_context(|| format!("the server has no snapshot {text:?}. See `mainstay server snapshots`"))
    }

    fn list_snapshots(&self, server: Option<&str>) -> anyhow::Result<Vec<Snapshot>> {
        let mut snapshots: Vec<Snapshot> = Vec::new();
        loop {
            let mut query = vec![(SNAPSHOT_PROPERTY, "true"), ("owner", &self.0.project)];
            query.extend(server.map(|id| ("instance_uuid", id)));
            query.extend(snapshots.last().map(|last| ("marker", last.id.as_str())));
            let mut page = self.0.get(IMAGES, &query)?;
            snapshots.extend(serde_json::from_value::<Vec<Snapshot>>(page["images"].take())?);
            if page["next"].is_null() {
                return Ok(snapshots);
            }
        }
    }
}

/// The first numbered name that no snapshot has.
fn choose_name(existing: &[Snapshot]) -> String {
    let mut names = (existing.len() + 1..).map(|number| format!("snapshot-{number}"));
    names.find(|name| existing.iter().all(|it| it.name.as_ref() != Some(name))).unwrap_or_default()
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
