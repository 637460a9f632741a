//! `mainstay usage`: one month's usage by project, as a table, CSV or JSON.

use std::time::Duration;

use anyhow::anyhow;
use proto::usage::v1::usage_service_client::UsageServiceClient;
use proto::usage::v1::{ProjectUsage, ReportUsageRequest, ReportUsageResponse, Total};
use usage::{Month, export};

use super::args::{Output, UsageArgs};
use super::client::{self, Connection};
use super::{stdout, table};

/// A coordinator reads the whole month's log.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(300);

/// `mainstay usage`.
pub fn run(args: &UsageArgs) -> anyhow::Result<()> {
    client::run(&args.ask, async |connection| print_report(connection, args).await)
}

async fn print_report(connection: &Connection, args: &UsageArgs) -> anyhow::Result<()> {
    let month =
        Month::parse(&args.month.join(" "), connection.world().wall()).map_err(|error| anyhow!("--month: {error}"))?;
    let project = args.project.clone().unwrap_or_default();
    let coordinator = connection.coordinator().await?;
    let mut client = UsageServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX)).max_decoding_message_size(64 << 20);
    let request = ReportUsageRequest { year: month.year(), month: month.number(), project };
    let report = coordinator.reply(client.report_usage(request).await)?;
    let text = if args.csv {
        report.gaps.iter().for_each(|gap| eprintln!("mainstay: warning: {month} is incomplete: {gap}"));
        export::to_csv(month, &report)?
    } else if matches!(args.ask.output, Output::Json) {
        serde_json::to_string_pretty(&export::to_json(month, &report))? + "\n"
    } else {
        to_table(month, &report)
    };
    stdout::write(&text).map(drop)
}

fn to_table(month: Month, report: &ReportUsageResponse) -> String {
    let [from, until] = export::period(report);
    let gaps: String = report.gaps.iter().map(|gap| format!("incomplete: {gap}\n")).collect();
    let rows: Vec<_> = report.projects.iter().flat_map(rows_of).collect();
    let head = ["PROJECT", "ID", "RESOURCE", "COUNT", "HOURS", "VCPU HOURS", "MEMORY GIB HOURS", "STORAGE GIB HOURS"];
    let body = if rows.is_empty() { "no usage\n".to_owned() } else { table::columns(&head, &rows) };
    format!("month {month}  from {from}  until {until}\n{gaps}\n{body}")
}

/// One row for each type of resource that the project has used.
fn rows_of(project: &ProjectUsage) -> Vec<Vec<String>> {
    let name = if project.name.is_empty() { "-".to_owned() } else { printable(&project.name) };
    let name = if project.is_deleted { format!("{name} (deleted)") } else { name };
    let hours = |hours: f64| if hours > 0.0 { format!("{hours:.2}") } else { "-".to_owned() };
    let row = |(resource, total): (&str, Option<Total>)| {
        let total = total?;
        let about = [name.clone(), printable(&project.id), resource.to_owned(), total.count.to_string()];
        let sums = [total.hours, total.vcpu_hours, total.memory_gib_hours, total.storage_gib_hours].map(hours);
        Some([about, sums].concat())
    };
    let totals = [
        ("servers", project.servers),
        ("volumes", project.volumes),
        ("snapshots", project.snapshots),
        ("backups", project.backups),
        ("images", project.images),
        ("floating IPs", project.floating_ips),
        ("load balancers", project.load_balancers),
    ];
    totals.into_iter().filter_map(row).collect()
}

/// `text` with escapes for the characters that control a terminal or the direction of text.
fn printable(text: &str) -> String {
    let is_hidden = |char: char| char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars()
        .map(|char| if is_hidden(char) { char.escape_default().to_string() } else { char.to_string() })
        .collect()
}
