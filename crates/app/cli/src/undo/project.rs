//! `mainstay project show` and `purge`.

use anyhow::ensure;
use proto::undo::v1 as wire;
use serde_json::json;

use super::client::call;
use super::{count_items, explain_retention, list_section, name_item};
use crate::args::Output;
use crate::args::undo::{ProjectArgs, ProjectCommand, ProjectPurgeArgs};
use crate::client::Cell;
use crate::{stdout, table};

/// The resources in one request.
const BATCH_MAX: usize = 10_000;

/// Runs the command. `false`: a purge has left a resource that it should have deleted.
pub fn run(args: &ProjectArgs) -> anyhow::Result<bool> {
    let cell = Cell::select(&args.ask)?;
    match &args.command {
        ProjectCommand::Show { project } => {
            let shown = fetch(&cell, project)?;
            stdout::print(args.ask.output, &describe(&shown, "KIND", &shown.resources), &json!(shown))?;
            Ok(true)
        }
        ProjectCommand::Purge(options) => purge(&cell, args.ask.output, options),
    }
}

fn fetch(cell: &Cell, project: &str) -> anyhow::Result<wire::ShowProjectResponse> {
    let request = wire::ShowProjectRequest { project: project.to_owned() };
    call(cell, async |mut client| client.show_project(request).await)
}

fn purge(cell: &Cell, output: Output, options: &ProjectPurgeArgs) -> anyhow::Result<bool> {
    let shown = fetch(cell, &options.project)?;
    let (planned, secrets): (Vec<_>, Vec<_>) = shown.resources.iter().cloned().partition(|it| it.has_undo);
    let mut plan = describe(&shown, "DELETE", &planned);
    plan += &list_section("These have no undo, and stay until the project is deleted", secrets.iter().map(name));
    plan += &format!("\n{}", explain_retention(shown.retention_seconds));
    if options.plan || planned.is_empty() {
        stdout::print(output, &plan, &json!({ "plan": shown }))?;
        return Ok(true);
    }
    stdout::progress(output, &plan)?;
    let total = planned.len();
    let is_confirmed = options.yes || api_client::prompt::confirm(&format!("Delete {}?", count_items(total)));
    ensure!(is_confirmed, "nothing was deleted. Confirm the plan on a terminal, or pass --yes");

    let remaining = delete_all(cell, &shown.project_id, planned)?;
    let mut text = format!("deleted {} of {total}\n", total.saturating_sub(remaining.len()));
    text += &list_section("Not deleted", remaining.iter().map(|it| format!("{}: {}", name(it), it.error)));
    stdout::print(output, &text, &json!({ "plan": shown, "remaining": remaining }))?;
    Ok(remaining.is_empty())
}

/// Repeats the request while it makes progress: a call has a time limit, and resources of one kind can use each other.
fn delete_all(
    cell: &Cell,
    project: &str,
    mut pending: Vec<wire::ProjectResource>,
) -> anyhow::Result<Vec<wire::ProjectResource>> {
    loop {
        let mut remaining = Vec::new();
        for batch in pending.chunks(BATCH_MAX) {
            let resource_ids = batch.iter().map(|it| it.id.clone()).collect();
            let request = wire::PurgeProjectRequest { project_id: project.to_owned(), resource_ids };
            remaining.extend(call(cell, async |mut client| client.purge_project(request).await)?.remaining);
        }
        if remaining.len() >= pending.len() {
            return Ok(remaining);
        }
        pending = remaining;
    }
}

fn describe(project: &wire::ShowProjectResponse, heading: &str, resources: &[wire::ProjectResource]) -> String {
    let rows: Vec<_> = resources.iter().map(|it| vec![it.kind.clone(), it.name.clone(), it.id.clone()]).collect();
    let body =
        if rows.is_empty() { "no resources\n".to_owned() } else { table::columns(&[heading, "NAME", "ID"], &rows) };
    format!("project {}{}\n\n{body}", project.project_id, if project.is_deleted { " (deleted)" } else { "" })
}

fn name(resource: &wire::ProjectResource) -> String {
    name_item(&resource.kind, &resource.id, &resource.name)
}
