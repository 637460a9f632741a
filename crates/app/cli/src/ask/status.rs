//! The cell's status: the request, with failover to other coordinators, and its output.

use std::fmt::Write;
use std::time::Duration;

use pki::Role;
use proto::operator::v1 as wire;
use serde_json::{Value, json};
use telemetry::problems::{Notice, Severity, merge_notices, printable};
use world::Wall;

use crate::client::{Connection, Process};
use crate::colours::Colours;
use crate::table::{as_of, columns_in, evidence, span};
use crate::{capacity, overload};

/// A coordinator answers within 6 s, however many processes hang.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most coordinators that are asked after the first.
const FAILOVERS_MAX: usize = 2;
/// The maximum number of agents that are listed individually.
const AGENTS_SHOWN_MAX: usize = 16;

/// Asks any coordinator.
pub async fn fetch(connection: &Connection) -> anyhow::Result<wire::GetStatusResponse> {
    fetch_from(connection, &connection.coordinator().await?).await
}

/// Asks `first`, or else another coordinator, which can then report that `first` hangs.
pub async fn fetch_from(connection: &Connection, first: &Process) -> anyhow::Result<wire::GetStatusResponse> {
    let mut answer = request(first).await;
    if answer.is_err() {
        let listed = connection.list_processes(Role::Coordinator).await.unwrap_or_default();
        let others = listed.into_iter().filter(|other| other.target != first.target);
        for other in others.take(FAILOVERS_MAX) {
            if let Ok(status) = request(&other).await {
                answer = Ok(status);
                break;
            }
        }
    }
    answer
}

async fn request(coordinator: &Process) -> anyhow::Result<wire::GetStatusResponse> {
    coordinator.reply(super::connect(coordinator, ANSWER_WAIT_MAX).get_status(wire::GetStatusRequest {}).await)
}

pub fn describe_replicas(
    wire::LackingImage { sha256, holders, there, wanted, used_by }: &wire::LackingImage,
) -> String {
    let holders = if holders.is_empty() { "no host".to_owned() } else { holders.join(", ") };
    let users = if used_by.is_empty() { format!("blob {sha256}") } else { used_by.join(", ") };
    format!("the content of {users} has {there} of {wanted} replicas, on {holders}")
}

pub fn to_text(status: &wire::GetStatusResponse, now: Wall, colours: Colours) -> String {
    let store =
        status.store.as_ref().map(|store| format!("  store {} of {} MiB", store.bytes >> 20, store.limit_bytes >> 20));
    let mut out = describe_impacts(status, now);
    let _infallible = write!(
        out,
        "cell {}  release {}  format {}  generation {}  revision {}  configuration {}\n\
         servers {}  nodes {} of {} up  operations in progress {} ({} failing){}\n{}\n",
        status.cell,
        status.release,
        proto::release::Format::new(status.format),
        status.generation,
        status.revision,
        status.config,
        status.servers,
        status.nodes_up,
        status.nodes,
        status.works,
        status.works_failing,
        store.unwrap_or_default(),
        status.bin.as_ref().map(describe_bin).unwrap_or_default(),
    );
    out.push_str(&as_of(status.as_of_us, now));
    for problem in status.problems.iter().filter(|problem| !is_impact(problem) && !is_notice(problem)) {
        let _infallible = writeln!(out, "trouble: {} [{}]", printable(&problem.message), problem.kind); // The prefix is kept for compatibility.
    }
    if !status.problems.iter().all(is_notice) {
        out.push('\n');
    }
    out += &capacity::describe_for_status(status.forecast.as_ref());
    out += &processes(status, now, colours);
    if !status.etcd_members.is_empty() {
        let rows: Vec<_> = status.etcd_members.iter().map(etcd_row).collect();
        let head = ["ETCD MEMBER", "ADDRESS", "STATE", "ROLE", "VERSION", "SIZE", "LAG", "ALARMS"];
        let _infallible = write!(out, "\n{}", columns_in(colours, &head, &rows));
    }
    if let Some(first) = status.certificates.iter().min_by_key(|certificate| certificate.expires_us) {
        let (purpose, holder) = (&first.purpose, printable(&first.holder));
        let _infallible = match Wall::from_micros(first.expires_us).apparent_since(now).as_secs() {
            0 => writeln!(out, "\nthe {purpose} certificate of {holder} has expired"),
            left => writeln!(out, "\nthe next certificate expires in {}: {purpose} of {holder}", span(left)),
        };
    }
    out + &overload::tables(status, now) + &describe_notices(status)
}

/// They come last, since they need no action.
fn describe_notices(status: &wire::GetStatusResponse) -> String {
    let notices = status.problems.iter().filter(|problem| is_notice(problem)).cloned();
    let notices: Vec<Notice> =
        notices.map(|wire::Problem { kind, subject, message, .. }| Notice { kind, subject, message }).collect();
    let mut lines = String::new();
    for notice in merge_notices(&notices) {
        let _infallible = writeln!(lines, "notice: {} [{}]", printable(&notice.message), notice.kind);
    }
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

fn describe_bin(bin: &wire::BinSummary) -> String {
    let retention = if bin.retention_seconds == 0 { "off".to_owned() } else { span(bin.retention_seconds) };
    let [data, releasing] = [bin.data_bytes, bin.releasing_bytes].map(|bytes| bytes.div_ceil(recycle_bin::GIB));
    let releasing = if releasing == 0 { String::new() } else { format!("  being erased {releasing} GiB") };
    format!(
        "recycle bin: retention {retention}  entries {}  data {data} GiB  public addresses {}{releasing}\n",
        bin.entries, bin.addresses
    )
}

fn is_notice(problem: &wire::Problem) -> bool {
    problem.severity == Severity::Notice.name()
}

fn is_impact(problem: &wire::Problem) -> bool {
    !problem.cause.is_empty() && !is_notice(problem)
}

/// The tenants' resources that do not serve; empty if all do.
fn describe_impacts(status: &wire::GetStatusResponse, now: Wall) -> String {
    let mut lines = String::new();
    for problem in status.problems.iter().filter(|problem| is_impact(problem)) {
        let age = span(now.apparent_since(Wall::from_micros(problem.since_us)).as_secs());
        let _infallible = writeln!(lines, "trouble: for {age}, {} [{}]", printable(&problem.message), problem.kind); // The prefix is for compatibility.
    }
    if lines.is_empty() {
        return lines;
    }
    format!(
        "TENANTS ARE AFFECTED: {} of {} servers are down or unstable\n{lines}\n",
        status.servers_down, status.servers
    )
}

fn processes(status: &wire::GetStatusResponse, now: Wall, colours: Colours) -> String {
    // In a large cell, healthy agents are summarized in one line; `node list` shows them all.
    let is_healthy = |process: &wire::Process| {
        process.up && process.serving && process.release == status.release && process.config == status.config
    };
    let (agents, control): (Vec<_>, Vec<_>) =
        status.processes.iter().partition(|process| process.identity.starts_with("agent/"));
    let shown_agents: Vec<_> = match agents.len() {
        0..=AGENTS_SHOWN_MAX => agents.clone(),
        _ => agents.iter().copied().filter(|process| !is_healthy(process)).collect(),
    };
    let hidden = agents.len() - shown_agents.len();
    let rows: Vec<_> = control.into_iter().chain(shown_agents).map(|one| process_row(one, status.config)).collect();
    let head = ["PROCESS", "ROLES", "STATE", "RELEASE", "UP FOR", "VIEW", "CONFIG", "ENDPOINT", "METRICS"];
    let mut out = columns_in(colours, &head, &rows);
    if hidden > 0 {
        let _infallible = writeln!(out, "and {hidden} more agents, all up, with this release and configuration");
    }
    for process in status.processes.iter().filter(|process| !process.evidence.is_empty()) {
        let why = evidence(&process.evidence, process.since_us, now);
        let _infallible = writeln!(out, "{} is {}: {why}", process.identity, process.status);
    }
    for process in status.processes.iter().filter(|process| !process.error.is_empty()) {
        let _infallible = writeln!(out, "{} does not answer: {}", process.identity, printable(&process.error));
    }
    out
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

fn process_row(process: &wire::Process, config: u64) -> Vec<String> {
    let state = match (process.up, process.serving) {
        (true, true) => "up",
        (true, false) => "starting",
        (false, _) if process.error.is_empty() => process.status.as_str(),
        (false, _) => "no answer",
    };
    vec![
        process.identity.clone(),
        process.roles.join(","),
        state.to_owned(),
        or_dash(&process.release),
        if process.up { span(process.uptime_us / 1_000_000) } else { "-".to_owned() },
        match (process.views_loaded, process.revision) {
            (true, revision) => revision.to_string(),
            (false, 0) => "-".to_owned(),
            (false, _) => format!("loading, {} so far", process.view_entries),
        },
        if process.config < config { format!("{} (behind)", process.config) } else { process.config.to_string() },
        or_dash(&process.endpoint),
        or_dash(&process.metrics),
    ]
}

fn etcd_row(member: &wire::EtcdMember) -> Vec<String> {
    let state = match (member.responds, member.healthy) {
        (true, true) => "up",
        (true, false) => "no reads",
        (false, _) => "no answer",
    };
    let role = match (member.leader, member.learner) {
        (true, _) => "leader",
        (false, true) => "learner",
        (false, false) => "follower",
    };
    let size = format!("{:.1} MiB", member.size_bytes as f64 / f64::from(1 << 20));
    let details = [role.to_owned(), member.version.clone(), size, member.lag.to_string()];
    let details = details.map(|detail| if member.version.is_empty() { "-".to_owned() } else { detail });
    let known = [or_dash(&member.name), member.address.clone(), state.to_owned()];
    known.into_iter().chain(details).chain([or_dash(&member.alarms.join(","))]).collect()
}

pub fn to_json(status: &wire::GetStatusResponse) -> Value {
    let process = |process: &wire::Process| {
        json!({ "identity": process.identity, "roles": process.roles, "up": process.up, "release": process.release,
                "endpoint": process.endpoint, "uptime_us": process.uptime_us, "serving": process.serving,
                "views_loaded": process.views_loaded, "revision": process.revision, "view_entries": process.view_entries,
                "metrics": process.metrics, "clock_skew_us": process.clock_skew_us,
                "error": process.error, "status": process.status, "evidence": process.evidence,
                "since_us": process.since_us, "config": process.config, "behind": process.config < status.config,
                "zone": process.zone, "machine": process.machine, "load": process.load })
    };
    json!({
        "images_lacking": status.images_lacking,
        "cell": status.cell, "release": status.release, "revision": status.revision, "works": status.works,
        "works_failing": status.works_failing, "servers": status.servers, "servers_down": status.servers_down,
        "nodes": status.nodes,
        "nodes_up": status.nodes_up, "config": status.config, "generation": status.generation,
        "format": proto::release::Format::new(status.format).number(), "as_of_us": status.as_of_us, "troubles": status.troubles,
        "store": status.store, "bin": status.bin, "limited": status.limited,
        "problems": status.problems, "etcd_members": status.etcd_members, "certificates": status.certificates,
        "forecast": status.forecast,
        "processes": status.processes.iter().map(process).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_of_a_problem_are_escaped() {
        let problem = wire::Problem {
            kind: "unclassified".into(),
            severity: "warning".into(),
            message: "agent/n1 does not answer\x1b[2J".into(),
            ..<_>::default()
        };
        let status = wire::GetStatusResponse { problems: vec![problem], ..<_>::default() };
        let text = to_text(&status, Wall::from_micros(0), Colours::Off);
        assert!(text.contains("\ntrouble: agent/n1 does not answer\\u{1b}[2J [unclassified]\n"), "{text}");
    }
}
