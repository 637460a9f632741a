//! Human-readable tables for responses.

use std::fmt::Write;

use proto::operator::v1 as wire;
use store::{Generation, Revision};
use telemetry::problems::printable;
use world::Wall;

use super::colours::Colours;

/// Columns as wide as their widest cell; no lines, so that a table can be cut with ordinary tools.
pub(super) fn columns(head: &[&str], rows: &[Vec<String>]) -> String {
    columns_in(Colours::Off, head, rows)
}

/// A table, or nothing if there are no rows.
pub(super) fn tabulate(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() { String::new() } else { columns(head, &rows) }
}

/// Like `columns`, with the STATE or STATUS column coloured.
pub(super) fn columns_in(colours: Colours, head: &[&str], rows: &[Vec<String>]) -> String {
    // A cell may contain a name that a user has chosen.
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let states = head.iter().position(|name| ["STATE", "STATUS"].contains(name));
    let cells = |row: &[String], at: usize| row.get(at).map_or(0, |cell| cell.chars().count());
    let widths: Vec<usize> = head
        .iter()
        .enumerate()
        .map(|(at, name)| rows.iter().map(|row| cells(row, at)).chain([name.len()]).max().unwrap_or(0))
        .collect();
    let mut out = String::new();
    let mut line = |row: &[String]| {
        let cells = row.iter().zip(&widths).enumerate().map(|(at, (cell, width))| {
            let padded = format!("{cell:<width$}");
            // Colour escapes have no width, so they are added after padding.
            if states == Some(at) { colours.paint(cell) + &padded[cell.len()..] } else { padded }
        });
        let text: Vec<String> = cells.collect();
        out.push_str(text.join("  ").trim_end());
        out.push('\n');
    };
    line(&head.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
    rows.iter().for_each(|row| line(row));
    out
}

/// The last line of an audit without findings.
pub(super) const NO_PROBLEMS: &str = "no problems found\n";

/// The findings of an audit.
pub(super) fn audit(response: &wire::AuditResponse) -> String {
    let mut out = format!(
        "revision {}  accounts {}  entries {}  nodes compared {}  views compared {}\n",
        response.revision,
        response.accounts,
        response.entries,
        response.compared.len(),
        response.views.len()
    );
    for silent in &response.silent {
        let _infallible = writeln!(out, "{} was not compared: {}", silent.node, silent.reason);
    }
    for skipped in &response.skipped_views {
        let _infallible = writeln!(out, "the view of {} was skipped: {}", skipped.node, skipped.reason);
    }
    for text in &response.under_way {
        let _infallible = writeln!(out, "in progress: {text}");
    }
    for finding in &response.findings {
        let _infallible = writeln!(out, "\n{}: {}: {}", finding.kind, finding.about, finding.text);
        finding.behind.iter().for_each(|behind| {
            let _infallible = writeln!(out, "    held by: {behind}");
        });
        let _infallible = writeln!(out, "    next: {}", finding.next);
    }
    if response.findings.is_empty() && response.silent.is_empty() {
        out.push_str(NO_PROBLEMS);
    }
    out
}

/// A warning to print above a possibly stale response; empty for a current one.
pub(super) fn as_of(as_of_us: u64, now: Wall) -> String {
    if as_of_us == 0 {
        return String::new();
    }
    let age = now.apparent_since(Wall::from_micros(as_of_us)).as_secs();
    format!("this answer is {age} s old and may be out of date\n\n")
}

/// Formats seconds as a human-readable duration.
pub(super) fn span(secs: u64) -> String {
    match secs {
        0..60 => format!("{secs} s"),
        60..3600 => format!("{} min", secs / 60),
        3600..86_400 => format!("{} h {} min", secs / 3600, secs / 60 % 60),
        _ => format!("{} d {} h", secs / 86_400, secs / 3600 % 24),
    }
}

/// The result of rotating the token signing keys.
pub(super) fn rotated(rotated: &wire::RotateTokenKeysResponse) -> String {
    let retained = match rotated.kept {
        0 => "all earlier tokens are revoked".to_owned(),
        count => format!("tokens of {count} earlier keys stay valid until they expire"),
    };
    format!(
        "each API process signs with a new key from its next login on; {retained}; keys removed: {}\n",
        rotated.removed
    )
}

/// Operations in progress.
pub(super) fn operations(operations: &[wire::Operation], colours: Colours) -> String {
    if operations.is_empty() {
        return "no operations in progress\n".to_owned();
    }
    let row = |operation: &wire::Operation| {
        vec![
            operation.id.clone(),
            operation.kind.clone(),
            operation.subject.clone(),
            owner(operation),
            epoch(operation.epoch),
            state(operation),
            operation.error.clone(),
        ]
    };
    let rows: Vec<_> = operations.iter().map(row).collect();
    columns_in(colours, &["OPERATION", "KIND", "SUBJECT", "OWNER", "EPOCH", "STATE", "LAST ERROR"], &rows)
}

/// The current owner, and the previous one after a takeover.
fn owner(operation: &wire::Operation) -> String {
    match operation.taken_from.as_str() {
        "" => operation.owner.clone(),
        from => format!("{}, taken over from {from}", operation.owner),
    }
}

/// Formats an epoch: its number, prefixed with the cell's generation unless that is the first.
fn epoch(epoch: u64) -> String {
    let generation = Revision::from_u64(epoch).generation();
    let number = epoch - Revision::first_of(generation).as_u64();
    if generation == Generation::FIRST { number.to_string() } else { format!("{generation}.{number}") }
}

fn state(operation: &wire::Operation) -> String {
    if operation.waiting {
        return "waits for another operation".to_owned();
    }
    if operation.queued && operation.step.is_empty() {
        return "waits for its turn".to_owned();
    }
    let step = if operation.step.is_empty() { "in progress" } else { &operation.step };
    let undoing = if operation.undoing { "undoing " } else { "" };
    let failed = if operation.failures > 0 { format!(", failed {} times", operation.failures) } else { String::new() };
    let queued = if operation.queued { ", waits for its turn" } else { "" };
    format!("{undoing}{step}{failed}{queued}")
}

/// One operation.
pub(super) fn operation(response: &wire::ShowWorkResponse) -> String {
    let mut out = String::new();
    if let Some(operation) = &response.work {
        let _infallible = writeln!(
            out,
            "id       {}\nkind     {}\nsubject  {}\nowner    {} (epoch {})\nrequest  {}\nstate    {}",
            operation.id,
            operation.kind,
            operation.subject,
            owner(operation),
            epoch(operation.epoch),
            operation.request_id,
            state(operation)
        );
        for (name, text) in [("error", &operation.error), ("abort", &operation.abort)] {
            if !text.is_empty() {
                let _infallible = writeln!(out, "{name:<9}{text}");
            }
        }
        out.push('\n');
    }
    let row = |line: &wire::JournalLine| {
        let values = [line.number.to_string(), line.event.clone(), line.step.to_string(), epoch(line.epoch)];
        values.into_iter().chain([line.reason.clone()]).collect::<Vec<_>>()
    };
    let rows: Vec<_> = response.journal.iter().map(row).collect();
    out.push_str(&columns(&["ENTRY", "EVENT", "STEP", "EPOCH", "REASON"], &rows));
    out
}

/// Nodes.
pub(super) fn nodes(nodes: &[wire::Node], now: Wall, colours: Colours) -> String {
    let row = |node: &wire::Node| {
        let amounts: Vec<String> =
            node.amounts.iter().map(|amount| format!("{} {}/{}", amount.class, amount.used, amount.capacity)).collect();
        vec![
            node.name.clone(),
            describe_node_state(node),
            node.machine.clone(),
            node.hypervisor.clone(),
            node.zone.clone(),
            node.servers.to_string(),
            amounts.join("  "),
            node.unknown_guests.len().to_string(),
            evidence(&node.evidence, node.since_us, now),
        ]
    };
    let rows: Vec<_> = nodes.iter().map(row).collect();
    let head = ["NODE", "STATE", "MACHINE", "HYPERVISOR", "ZONE", "SERVERS", "CLAIMED", "UNKNOWN GUESTS", "EVIDENCE"];
    let mut out = columns_in(colours, &head, &rows);
    for node in nodes {
        if !node.refused.is_empty() {
            let _infallible = writeln!(out, "{} was refused: {}", node.name, node.refused);
        }
        if !node.self_check_failure.is_empty() {
            let _infallible =
                writeln!(out, "{} cannot start guests: {}", node.name, printable(&node.self_check_failure));
        }
        for guest in node.unknown_guests.iter().map(|guest| printable(guest)) {
            let _infallible =
                writeln!(out, "{} has the guest {guest}, which the cell does not know; it is kept", node.name);
        }
    }
    out
}

fn describe_node_state(node: &wire::Node) -> String {
    match (node.up, node.disabled.is_empty()) {
        (true, true) if !node.self_check_failure.is_empty() => "up, cannot start guests".to_owned(),
        (true, true) => "up".to_owned(),
        (true, false) => format!("up, disabled: {}", node.disabled),
        (false, _) if node.status.is_empty() => "not seen yet".to_owned(),
        (false, _) => node.status.clone(),
    }
}

/// One node: a line for each known attribute, then its capacity.
pub(super) fn describe_node(node: &wire::Node, now: Wall) -> String {
    let attributes = [
        ("name", node.name.clone()),
        ("state", describe_node_state(node)),
        ("evidence", evidence(&node.evidence, node.since_us, now)),
        ("disabled", node.disabled.clone()),
        ("refused", node.refused.clone()),
        ("self-check", node.self_check_failure.clone()),
        ("release", node.release.clone()),
        ("endpoint", node.endpoint.clone()),
        ("machine", node.machine.clone()),
        ("hypervisor", node.hypervisor.clone()),
        ("zone", node.zone.clone()),
        ("servers", node.servers.to_string()),
        ("unknown guests", node.unknown_guests.join(", ")),
    ];
    let mut out = String::new();
    for (name, value) in attributes.iter().filter(|(_, value)| !value.is_empty()) {
        let _infallible = writeln!(out, "{name:<16}{}", printable(value));
    }
    let row = |amount: &wire::Amount| vec![amount.class.clone(), amount.used.to_string(), amount.capacity.to_string()];
    let rows: Vec<_> = node.amounts.iter().map(row).collect();
    out + "\n" + &columns(&["RESOURCE", "CLAIMED", "CAPACITY"], &rows)
}

/// The evidence for a status, and its duration.
pub(super) fn evidence(text: &str, since_us: u64, now: Wall) -> String {
    match since_us {
        0 => text.to_owned(),
        since => format!("{text}, for {}", span(now.apparent_since(Wall::from_micros(since)).as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_operation_says_so() {
        let queued = |step: &str| state(&wire::Operation { step: step.into(), queued: true, ..<_>::default() });
        assert_eq!([queued(""), queued("build on node")], ["waits for its turn", "build on node, waits for its turn"]);
    }

    #[test]
    fn failing_operation_says_where_and_why() {
        let operation = wire::Operation {
            id: "w".into(),
            kind: "server.delete".into(),
            subject: "s".into(),
            owner: "c1".into(),
            taken_from: "c2".into(),
            epoch: 2,
            step: "destroy on node".into(),
            failures: 3,
            error: "the node n1 is down".into(),
            ..wire::Operation::default()
        };
        let want = "OPERATION  KIND           SUBJECT  OWNER                   EPOCH  STATE                            LAST ERROR\n\
                    w          server.delete  s        c1, taken over from c2  2      destroy on node, failed 3 times  the node n1 is down\n";
        assert_eq!(operations(&[operation], Colours::Off), want);
    }

    #[test]
    fn only_states_are_coloured_and_columns_stay_aligned() {
        let rows = [["up", "up", "z"], ["n1", "dead", "z"], ["n2", "left", "z"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        let table = |colours| columns_in(colours, &["NODE", "STATE", "ZONE"], &rows);
        assert_eq!(table(Colours::Off), "NODE  STATE  ZONE\nup    up     z\nn1    dead   z\nn2    left   z\n");
        let coloured =
            "NODE  STATE  ZONE\nup    \x1b[32mup\x1b[0m     z\nn1    \x1b[31mdead\x1b[0m   z\nn2    left   z\n";
        assert_eq!(table(Colours::On), coloured);
    }
}
