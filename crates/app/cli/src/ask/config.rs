//! `mainstay config`: its requests, and the responses as tables and JSON. JSON has the stored names of keys.

use std::fmt::Write;

use config::keys::display_name;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::Status;

use crate::request::ConfigRequest;
use crate::table::columns;

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(
    client: &mut OperatorServiceClient<Channel>,
    request: ConfigRequest,
) -> Result<(String, Value), Status> {
    Ok(match request {
        ConfigRequest::Get(request) => {
            let response = client.get_config(request).await?.into_inner();
            (values(&response), values_json(&response))
        }
        ConfigRequest::Set(request) => {
            let set = client.set_config(request).await?.into_inner();
            let mut text = applied_changes(set.revision, &set.changes);
            if !set.note.is_empty() {
                let _infallible = writeln!(text, "note: {}", set.note);
            }
            let mut value = applied_changes_json(set.revision, &set.changes);
            value["note"] = set.note.into();
            (text, value)
        }
        ConfigRequest::Unset(request) => {
            let unset = client.unset_config(request).await?.into_inner();
            (applied_changes(unset.revision, &unset.changes), applied_changes_json(unset.revision, &unset.changes))
        }
        ConfigRequest::Rollback(request) => {
            let rolled = client.rollback_config(request).await?.into_inner();
            (applied_changes(rolled.revision, &rolled.changes), applied_changes_json(rolled.revision, &rolled.changes))
        }
        ConfigRequest::History(request) => {
            let history = client.config_history(request).await?.into_inner();
            let all = history.changes.iter().map(change_json).collect::<Vec<_>>();
            (changes(&history), json!({ "changes": all, "reaches": history.reaches }))
        }
        ConfigRequest::Explain(request) => {
            let location = scope_label(&request);
            let explained = client.explain_config(request).await?.into_inner();
            (explanation(&explained, &location), explanation_json(&explained))
        }
    })
}

fn values(response: &wire::GetConfigResponse) -> String {
    if response.values.is_empty() {
        return "no key is set, all have their defaults (`mainstay config get --all` shows them)\n".to_owned();
    }
    let row = |value: &wire::ConfigValue| {
        let scope = if value.scope.is_empty() { "default" } else { &value.scope };
        let unapplied = if value.unapplied.is_empty() { "" } else { "not applied: " };
        vec![
            display_name(&value.key).to_owned(),
            scope.to_owned(),
            value.value.clone(),
            value.unit.clone(),
            format!("{unapplied}{}", value.unapplied),
        ]
    };
    let rows: Vec<_> = response.values.iter().map(row).collect();
    let table = columns(&["KEY", "SCOPE", "VALUE", "UNIT", ""], &rows);
    format!("{table}revision {}\n", response.revision)
}

fn applied_changes(revision: u64, changes: &[wire::ConfigChange]) -> String {
    if changes.is_empty() {
        return format!("nothing to change at revision {revision}\n");
    }
    let mut text = String::new();
    for change in changes {
        let (old, new) = (or_dash(&change.old), or_dash(&change.new));
        let _infallible = writeln!(text, "{} for {}: {old} -> {new}", display_name(&change.key), change.scope);
    }
    let _infallible = writeln!(text, "revision {revision}");
    text
}

fn or_dash(text: &Option<String>) -> String {
    text.clone().unwrap_or_else(|| "-".to_owned())
}

fn changes(history: &wire::ConfigHistoryResponse) -> String {
    if history.changes.is_empty() {
        return "no changes\n".to_owned();
    }
    let row = |change: &wire::ConfigChange| {
        let why = change.rolled_back_to.map(|to| format!("back to {to}")).unwrap_or_default();
        vec![
            change.revision.to_string(),
            format_timestamp(change.at_us),
            change.who.clone(),
            display_name(&change.key).to_owned(),
            change.scope.clone(),
            or_dash(&change.old),
            or_dash(&change.new),
            why,
        ]
    };
    let rows: Vec<_> = history.changes.iter().map(row).collect();
    columns(&["REVISION", "WHEN", "AUTHOR", "KEY", "SCOPE", "OLD", "NEW", ""], &rows)
}

/// Formats a timestamp as ISO 8601 in UTC.
fn format_timestamp(micros: u64) -> String {
    api::time::rfc3339(world::Wall::from_micros(micros))
}

fn scope_label(request: &wire::ExplainConfigRequest) -> String {
    let named = [("node", &request.node), ("role", &request.role), ("zone", &request.zone)];
    let named: Vec<String> =
        named.iter().filter(|(_, name)| !name.is_empty()).map(|(level, name)| format!("{level} {name}")).collect();
    if named.is_empty() { "the cell".to_owned() } else { named.join(", ") }
}

fn explanation(explained: &wire::ExplainConfigResponse, location: &str) -> String {
    let mut text = format!("{}\n  {}\n\n", display_name(&explained.key), explained.doc);
    let unit = if explained.unit.is_empty() { String::new() } else { format!(" ({})", explained.unit) };
    let facts = [
        ("type", format!("{}{unit}, version {} of its schema", explained.r#type, explained.schema)),
        ("allowed", explained.range.clone()),
        ("default", explained.default.clone()),
        ("scopes", explained.scopes.join(", ")),
    ];
    for (name, fact) in facts {
        let _infallible = writeln!(text, "{name:<9}{fact}");
    }
    let row = |layer: &wire::ConfigLayer| {
        let why = match (layer.unapplied.is_empty(), layer.scope == explained.winner, layer.reaches) {
            (false, _, _) => format!("not applied: {}", layer.unapplied),
            (true, true, _) => "wins".to_owned(),
            (true, false, true) => "overridden by a more specific value".to_owned(),
            (true, false, false) => "does not apply here".to_owned(),
        };
        vec![layer.scope.clone(), layer.value.clone(), why]
    };
    let mut rows: Vec<_> = explained.layers.iter().map(row).collect();
    let by_default = if explained.winner.is_empty() { "wins" } else { "overridden" };
    rows.push(vec!["default".to_owned(), explained.default.clone(), by_default.to_owned()]);
    let _infallible = writeln!(text, "\n{}", columns(&["SCOPE", "VALUE", ""], &rows));
    let _infallible = writeln!(text, "value for {location}: {}", explained.value);
    text
}

fn values_json(response: &wire::GetConfigResponse) -> Value {
    let value = |value: &wire::ConfigValue| {
        json!({ "key": value.key, "scope": value.scope, "value": value.value, "unit": value.unit,
                "schema": value.schema, "unapplied": value.unapplied })
    };
    json!({ "revision": response.revision, "values": response.values.iter().map(value).collect::<Vec<_>>() })
}

fn change_json(change: &wire::ConfigChange) -> Value {
    json!({ "revision": change.revision, "at_us": change.at_us, "who": change.who, "key": change.key,
            "scope": change.scope, "old": change.old, "new": change.new, "rolled_back_to": change.rolled_back_to })
}

fn applied_changes_json(revision: u64, changes: &[wire::ConfigChange]) -> Value {
    json!({ "revision": revision, "changes": changes.iter().map(change_json).collect::<Vec<_>>() })
}

fn explanation_json(explained: &wire::ExplainConfigResponse) -> Value {
    let layer = |layer: &wire::ConfigLayer| json!({ "scope": layer.scope, "value": layer.value, "reaches": layer.reaches, "unapplied": layer.unapplied });
    json!({
        "key": explained.key, "doc": explained.doc, "type": explained.r#type, "unit": explained.unit,
        "range": explained.range, "default": explained.default, "scopes": explained.scopes,
        "schema": explained.schema, "value": explained.value, "winner": explained.winner, "zone": explained.zone,
        "layers": explained.layers.iter().map(layer).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_dates() {
        for (secs, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_827_696, "2000-02-29T12:34:56Z"),
            (1_772_323_199, "2026-02-28T23:59:59Z"),
            (1_772_323_200, "2026-03-01T00:00:00Z"),
        ] {
            assert_eq!(format_timestamp(secs * 1_000_000), text);
        }
    }

    #[test]
    fn explanation_shows_the_winning_scope() {
        let layer = |scope: &str, value: &str, reaches| wire::ConfigLayer {
            scope: scope.into(),
            value: value.into(),
            reaches,
            unapplied: String::new(),
        };
        let explained = wire::ExplainConfigResponse {
            key: "k".into(),
            doc: "Its purpose.".into(),
            r#type: "integer".into(),
            unit: "operations".into(),
            range: "1 to 9".into(),
            default: "3".into(),
            scopes: vec!["cell".into(), "node".into()],
            schema: 1,
            layers: vec![layer("node/n1", "5", true), layer("node/n2", "6", false), layer("cell", "4", true)],
            value: "5".into(),
            winner: "node/n1".into(),
            zone: String::new(),
        };
        let text = explanation(&explained, "node n1");
        for line in [
            "type     integer (operations), version 1 of its schema\n",
            "node/n1  5      wins\n",
            "node/n2  6      does not apply here\n",
            "cell     4      overridden by a more specific value\n",
            "default  3      overridden\n",
            "value for node n1: 5\n",
        ] {
            assert!(text.contains(line), "{line:?}: {text}");
        }
    }
}
