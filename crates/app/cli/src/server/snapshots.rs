//! Snapshots, reverts and clones.

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::backup::SNAPSHOT_PROPERTY;
use telemetry::problems::printable;

use super::{Client, IMAGES, Report, SERVERS, Server, poll};
use crate::table::columns;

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

impl Client {
    pub(super) fn report_snapshot(&self, server: &str, name: Option<&str>) -> anyhow::Result<Report> {
        let server = self.find_server(server)?;
        let numbered = || self.list_snapshots(Some(&server.id)).map(|all| choose_name(&all));
        let name = name.map_or_else(numbered, |name| Ok(name.to_owned()))?;
        let snapshot = self.take_snapshot(&server, &name)?;
        let text = printable(&format!("took the snapshot {name} ({}) of {}", snapshot.id, server.name)) + "\n";
        Ok(Report { text, value: json!({ "snapshot": snapshot.to_json() }) })
    }

    pub(super) fn report_snapshots(&self, server: Option<&str>) -> anyhow::Result<Report> {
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

    pub(super) fn revert(&self, server: &str, snapshot: &str, is_confirmed: bool) -> anyhow::Result<Report> {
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

    pub(super) fn clone_server(&self, server: &str, name: &str, snapshot: Option<&str>) -> anyhow::Result<Report> {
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

    pub(super) fn delete_snapshot(&self, server: &str, snapshot: &str) -> anyhow::Result<Report> {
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
