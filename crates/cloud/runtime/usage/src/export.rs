//! A report as CSV (RFC 4180) and as JSON, with the same field names.

use proto::usage::v1::{ProjectUsage, ReportUsageResponse, Total};
use serde_json::{Map, Value, json};

use crate::month::{Month, timestamp};

/// The characters with which spreadsheets begin a formula, also in their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
/// The characters at which a spreadsheet that expects another separator begins a new cell, even within quotes.
const CELL_BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// A project's figures by name. Hours are rounded to six decimals.
pub fn figures(project: &ProjectUsage) -> [(&'static str, f64); 17] {
    let total = |total: Option<Total>| total.unwrap_or_default();
    let (servers, volumes, snapshots) = (total(project.servers), total(project.volumes), total(project.snapshots));
    let (backups, images, floating_ips) = (total(project.backups), total(project.images), total(project.floating_ips));
    let exact = [
        ("servers", servers.count as f64),
        ("server_hours", servers.hours),
        ("vcpu_hours", servers.vcpu_hours),
        ("memory_gib_hours", servers.memory_gib_hours),
        ("disk_gib_hours", servers.storage_gib_hours),
        ("volumes", volumes.count as f64),
        ("volume_gib_hours", volumes.storage_gib_hours),
        ("snapshots", snapshots.count as f64),
        ("snapshot_gib_hours", snapshots.storage_gib_hours),
        ("backups", backups.count as f64),
        ("backup_gib_hours", backups.storage_gib_hours),
        ("images", images.count as f64),
        ("image_gib_hours", images.storage_gib_hours),
        ("floating_ips", floating_ips.count as f64),
        ("floating_ip_hours", floating_ips.hours),
        ("load_balancers", total(project.load_balancers).count as f64),
        ("load_balancer_hours", total(project.load_balancers).hours),
    ];
    exact.map(|(name, figure)| (name, (figure * 1e6).round() / 1e6))
}

/// The counted period, as two times in RFC 3339.
pub fn period(report: &ReportUsageResponse) -> [String; 2] {
    [report.from_us, report.until_us].map(timestamp)
}

/// A header, and one row for each project.
///
/// # Errors
/// None is expected: the rows have equal lengths, and are written to memory.
pub fn to_csv(month: Month, report: &ReportUsageResponse) -> Result<String, csv::Error> {
    let mut bytes = Vec::new();
    let mut writer = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(&mut bytes);
    let head = ["month", "from", "until", "complete", "project_id", "project_name", "project_deleted"];
    writer.write_record(head.into_iter().chain(figures(&ProjectUsage::default()).map(|(name, _)| name)))?;
    for project in &report.projects {
        let ([from, until], complete) = (period(report), report.gaps.is_empty().to_string());
        let (id, name) = (without_formulas(&project.id), without_formulas(&project.name));
        let texts = [month.to_string(), from, until, complete, id, name, project.is_deleted.to_string()];
        writer.write_record(texts.into_iter().chain(figures(project).map(|(_, figure)| figure.to_string())))?;
    }
    writer.flush()?;
    drop(writer);
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The whole report, with names unchanged.
pub fn to_json(month: Month, report: &ReportUsageResponse) -> Value {
    let project = |project: &ProjectUsage| {
        let number =
            |name: &str, figure: f64| if name.ends_with("_hours") { json!(figure) } else { json!(figure as u64) };
        let figures = figures(project).map(|(name, figure)| (name, number(name, figure)));
        let about = [
            ("project_id", json!(project.id)),
            ("project_name", json!(project.name)),
            ("project_deleted", json!(project.is_deleted)),
        ];
        about.into_iter().chain(figures).map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>()
    };
    let [from, until] = period(report);
    json!({
        "month": month.to_string(), "from": from, "until": until, "complete": report.gaps.is_empty(),
        "gaps": report.gaps, "projects": report.projects.iter().map(project).collect::<Vec<_>>(),
    })
}

/// `text` with an apostrophe wherever a spreadsheet could take a cell for a formula.
fn without_formulas(text: &str) -> String {
    let is_ignored =
        |char: char| char.is_whitespace() || char.is_control() || matches!(char, '"' | '\u{feff}' | '\u{200b}');
    let mut safe = String::new();
    if text.trim_start_matches(' ').starts_with(['\t', '\r']) {
        safe.push('\'');
    }
    for cell in text.split_inclusive(CELL_BREAKS) {
        if cell.trim_start_matches(is_ignored).starts_with(FORMULA_STARTS) {
            safe.push('\'');
        }
        safe.push_str(cell);
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_survive_csv_and_are_never_formulas() {
        let names = [
            ("Acme, \"Inc\"\nBüro", "Acme, \"Inc\"\nBüro"),
            ("a-b=c", "a-b=c"),
            ("=1+1", "'=1+1"),
            ("+1", "'+1"),
            ("-1", "'-1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            (" \u{a0}=1", "' \u{a0}=1"),
            ("\tx", "'\tx"),
            (" \rx", "' \rx"),
            ("\n=1", "\n'=1"),
            ("a;=1", "a;'=1"),
        ];
        let servers = Some(Total { count: 2, hours: 1e-6, vcpu_hours: 1440.0 / 7.0, ..Total::default() });
        let project = |(name, _): &(&str, &str)| ProjectUsage {
            id: "=id".into(),
            name: (*name).to_owned(),
            servers,
            ..ProjectUsage::default()
        };
        let report = ReportUsageResponse { projects: names.iter().map(project).collect(), ..<_>::default() };
        let text = to_csv(Month::new(2026, 11).unwrap(), &report).unwrap();
        assert!(text.starts_with("month,from,until,complete,project_id,") && text.ends_with(",0\r\n"), "{text}");
        let rows: Vec<_> = csv::Reader::from_reader(text.as_bytes()).records().map(Result::unwrap).collect();
        assert_eq!(rows.iter().map(|row| &row[5]).collect::<Vec<_>>(), names.map(|(_, safe)| safe));
        assert_eq!([0, 4, 7, 8, 9].map(|column| &rows[0][column]), ["2026-11", "'=id", "2", "0.000001", "205.714286"]);
        assert_eq!(to_json(Month::new(2026, 11).unwrap(), &report)["projects"][2]["project_name"], "=1+1");
    }
}
