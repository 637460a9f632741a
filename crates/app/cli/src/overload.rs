//! The tables of `mainstay status` for limited clients and for the largest owners of records.

use proto::operator::v1 as wire;
use world::Wall;

use super::table::{columns, span};

/// The tables that apply, each after an empty line.
pub(super) fn tables(status: &wire::GetStatusResponse, now: Wall) -> String {
    let mut out = String::new();
    if !status.limited.is_empty() {
        let ago = |at_us: u64| format!("{} ago", span(now.apparent_since(Wall::from_micros(at_us)).as_secs()));
        let row = |client: &wire::LimitedClient| {
            vec![
                label(&client.kind, &client.id, &client.name, &client.domain),
                printable(&client.limit),
                client.refused.to_string(),
                client.delayed.to_string(),
                if client.delayed == 0 { "-".to_owned() } else { format!("{} ms", client.longest_wait_us / 1000) },
                ago(client.since_us),
                ago(client.last_us),
            ]
        };
        let head = ["LIMITED CLIENT", "LIMIT", "REFUSED", "DELAYED", "LONGEST WAIT", "SINCE", "LAST"];
        out = format!("\n{}", columns(&head, &status.limited.iter().map(row).collect::<Vec<_>>()));
    }
    if let Some(store) = status.store.as_ref().filter(|store| store.low && !store.largest.is_empty()) {
        let row = |owner: &wire::OwnerSize| {
            vec![
                label(&owner.kind, &owner.id, &owner.name, &owner.domain),
                owner.id.clone(),
                owner.records.to_string(),
                format!("{:.1} MiB", owner.bytes as f64 / f64::from(1 << 20)),
            ]
        };
        out.push('\n');
        out +=
            &columns(&["LARGEST OWNER", "ID", "RECORDS", "SIZE"], &store.largest.iter().map(row).collect::<Vec<_>>());
    }
    out
}

fn label(kind: &str, id: &str, name: &str, domain: &str) -> String {
    printable(&match (name, domain) {
        ("", _) => format!("{kind} {id}"),
        (_, "") => format!("{kind} {name}"),
        (_, _) => format!("{kind} {name} (domain {domain})"),
    })
}

/// Escapes the characters with which a name could add lines or control the terminal.
fn printable(text: &str) -> String {
    let is_plain = |letter: char| matches!(letter, '"' | '\'' | '\\');
    text.chars()
        .map(|letter| if is_plain(letter) { letter.to_string() } else { letter.escape_debug().to_string() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_project_is_shown_by_its_escaped_name() {
        let client = wire::LimitedClient {
            limit: "store-size".into(),
            kind: "project".into(),
            name: "Jörg's\n\x1b[2J".into(),
            domain: "Default".into(),
            refused: 7,
            since_us: 10_000_000,
            last_us: 198_000_000,
            ..wire::LimitedClient::default()
        };
        let status = wire::GetStatusResponse { limited: vec![client], ..wire::GetStatusResponse::default() };
        let text = tables(&status, Wall::from_micros(200_000_000));
        let row = text.lines().last().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(row, r"project Jörg's\n\u{1b}[2J (domain Default) store-size 7 0 - 3 min ago 2 s ago");
        assert_eq!(tables(&wire::GetStatusResponse::default(), Wall::from_micros(0)), "");
    }
}
