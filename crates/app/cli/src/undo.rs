//! `mainstay undo`: shows the plan, asks, and follows the undo, which the cell completes even without this command.

pub mod bin;
mod client;
pub mod project;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context, ensure};
use proto::undo::v1 as wire;
use serde_json::json;
use telemetry::problems::printable;

use self::client::BinClient;
use super::args::Output;
use super::args::undo::UndoArgs;
use super::{stdout, table};

/// The failed requests for progress, a second apart, that the command tolerates. A control process may be restarting.
const FAILURES_MAX: u32 = 60;

/// Runs the command. `false`: a selected resource has a conflict, or was not restored.
pub fn run(args: &UndoArgs) -> anyhow::Result<bool> {
    let output = args.ask.output;
    let client = BinClient::open(&args.ask, args.project.as_deref())?;
    let mut selection = wire::Selection {
        project: client.project.clone(),
        since: [args.since.as_slice(), &args.since_words].concat().join(" "),
        resources: split_ids(&args.resource),
        adapt: args.adapt,
    };
    let plan = client.plan(&selection)?;
    let count = |status: &str| plan.items.iter().filter(|item| item.status == status).count();
    let restorable = count("restore");
    let conflicts = count("conflict");
    if args.plan || restorable == 0 {
        stdout::print(output, &describe_plan(&plan), &json!({ "plan": plan }))?;
        return Ok(conflicts == 0);
    }
    stdout::progress(output, &describe_plan(&plan))?;
    let is_confirmed = args.yes || api_client::prompt::confirm(&format!("Restore {}?", count_items(restorable)));
    ensure!(is_confirmed, "nothing was restored. Confirm the plan on a terminal, or pass --yes");
    // An age would by now mean a later time.
    selection.since.clone_from(&plan.since);
    let begun = client.begin(&selection, (!args.yes).then_some(plan.digest.as_str()))?;
    stdout::progress(output, &format!("\nundo {} has begun, and continues if this command ends\n", begun.id))?;
    let undo = follow(&client, begun, output)?;
    let problems = undo.problems.iter().map(|it| format!("{}: {}", name_item(&it.kind, &it.id, &it.name), it.reason));
    let mut text = format!("restored {} of {}\n", undo.restored, undo.total) + &list_section("Failed", problems);
    // Without a confirmation, the cell has planned again, and may have found more conflicts.
    let is_complete = conflicts == 0 && undo.restored == undo.total && undo.total >= restorable as u64;
    if !is_complete {
        text += "\nThe undo is incomplete. Fix the causes, and repeat it before the rest expires.\n";
    }
    stdout::print(output, &text, &json!({ "plan": plan, "undo": undo }))?;
    Ok(is_complete)
}

/// Splits the values that are lists of ids. A name may contain commas and spaces.
fn split_ids(values: &[String]) -> Vec<String> {
    let mut references = Vec::new();
    for value in values {
        let words: Vec<String> = value.replace(',', " ").split_whitespace().map(str::to_owned).collect();
        let is_list = !words.is_empty() && words.iter().all(|word| world::ids::uuid::Uuid::parse_str(word).is_ok());
        references.extend(if is_list { words } else { vec![value.clone()] });
    }
    references
}

#[expect(clippy::disallowed_methods, reason = "a command waits in real time, and a tenant's has no runtime")]
fn follow(client: &BinClient, mut undo: wire::Undo, output: Output) -> anyhow::Result<wire::Undo> {
    let mut failures = 0;
    let mut pause = Duration::from_millis(50);
    while undo.status == "running" {
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_secs(1));
        match client.fetch_progress(&undo.id) {
            Ok(next) => {
                if next.status == "running" && next.restored > undo.restored && std::io::stdout().is_terminal() {
                    stdout::progress(output, &format!("restored {} of {}\n", next.restored, next.total))?;
                }
                undo = next;
                failures = 0;
            }
            Err(_) if failures < FAILURES_MAX => failures += 1,
            Err(error) => {
                return Err(error).context("the undo continues in the cell; --plan shows its remaining items");
            }
        }
    }
    Ok(undo)
}

fn describe_plan(plan: &wire::Plan) -> String {
    let since =
        if plan.since.is_empty() { String::new() } else { format!("  since {} UTC", shorten_time(&plan.since)) };
    let mut text = printable(&format!("project {}{since}", plan.project_id)) + "\n\n";
    let with_status = |status: &'static str| plan.items.iter().filter(move |item| item.status == status);
    let rows: Vec<_> = with_status("restore")
        .map(|item| vec![item.kind.clone(), shorten_time(&item.deleted_at), item.name.clone(), item.id.clone()])
        .collect();
    if rows.is_empty() {
        text += "nothing to restore\n";
    } else {
        text += &table::columns(&["RESTORE", "DELETED (UTC)", "NAME", "ID"], &rows);
    }
    if plan.items.is_empty() {
        text += &explain_retention(plan.retention_seconds);
        text += "`mainstay bin list` shows any earlier deletions, with their times in UTC\n";
    }
    let explain =
        |item: &wire::PlanItem, text: &str| format!("{}: {text}", name_item(&item.kind, &item.id, &item.name));
    let notes = plan.items.iter().flat_map(|item| item.notes.iter().map(move |note| explain(item, note)));
    text += &list_section("Firewall rules that return", plan.firewall_rules.iter().cloned());
    text += &list_section("Public addresses that return", plan.public_addresses.iter().cloned());
    text += &list_section("Sharing that returns", plan.sharing.iter().cloned());
    text += &list_section("Notes", notes);
    text += &list_section("Skipped", with_status("skipped").map(|item| explain(item, &item.reason)));
    text += &list_section("Conflicts", with_status("conflict").map(|item| explain(item, &item.reason)));
    let adaptable = plan.items.iter().filter(|item| !item.alternative.is_empty());
    text + &list_section("With --adapt", adaptable.map(|item| explain(item, &item.alternative)))
}

fn explain_retention(seconds: u64) -> String {
    match seconds {
        0 => "deletions are not retained; an operator enables that with `mainstay bin retention`\n".to_owned(),
        _ => format!("deletions are retained for {}\n", describe_retention(seconds)),
    }
}

/// It is never rounded, because it promises when data is erased.
fn describe_retention(seconds: u64) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    match units.into_iter().find(|(unit, _)| seconds > *unit && seconds.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{} {name}", seconds / unit),
        None if seconds == 0 => "off".to_owned(),
        None => format!("{seconds} s"),
    }
}

/// A heading with indented lines, which can contain names that users have chosen. Empty without lines.
fn list_section(heading: &str, lines: impl Iterator<Item = String>) -> String {
    let body: String = lines.map(|line| format!("  {}\n", printable(&line))).collect();
    if body.is_empty() { body } else { format!("\n{heading}:\n{body}") }
}

fn name_item(kind: &str, id: &str, name: &str) -> String {
    if name.is_empty() { format!("{kind} {id}") } else { format!("{kind} {id} ({name})") }
}

fn count_items(count: usize) -> String {
    format!("{count} item{}", if count == 1 { "" } else { "s" })
}

/// An RFC 3339 time in whole seconds. It is rounded down, so that as `--since` it includes its deletion.
fn shorten_time(time: &str) -> String {
    time.split('.').next().unwrap_or(time).replace('T', " ")
}
