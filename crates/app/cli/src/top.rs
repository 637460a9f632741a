//! `mainstay top`: the current resource use of nodes and servers.

use std::io::IsTerminal;
use std::time::Duration;

use proto::operator::v1::top_service_client::TopServiceClient;
use proto::operator::v1::{GetTopRequest, GetTopResponse, ResourceUse, TopNode, TopOrder, TopServer};
use serde_json::{Value, json};
use telemetry::problems::printable;

use super::args::{Output, TopArgs, TopSort};
use super::client::{self, Connection};
use super::{stdout, table};

/// The coordinator stops asking nodes well before this.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause between two refreshes of the display.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
const ROWS_WHILE_REFRESHING: u32 = 15;
const ROWS_ONCE: u32 = 1000;
/// The table names this many nodes that were not measured; JSON has all.
const UNMEASURED_SHOWN_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 40;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// `mainstay top`.
pub fn run(args: &TopArgs) -> anyhow::Result<()> {
    let is_json = matches!(args.ask.output, Output::Json);
    let refreshes = !args.once && !is_json && std::io::stdout().is_terminal();
    let order = match args.sort {
        TopSort::Cpu => TopOrder::Unspecified,
        TopSort::Memory => TopOrder::Memory,
        TopSort::Disk => TopOrder::Disk,
        TopSort::Network => TopOrder::Network,
    };
    let request = GetTopRequest {
        node: args.node.clone().unwrap_or_default(),
        order: order.into(),
        limit: args.limit.unwrap_or(if refreshes { ROWS_WHILE_REFRESHING } else { ROWS_ONCE }),
        interval_ms: u32::try_from(args.interval.as_millis())?,
    };
    client::run(&args.ask, async |connection| {
        let top = measure(connection, request.clone()).await?;
        let mut text = if is_json { serde_json::to_string_pretty(&to_json(&top))? + "\n" } else { to_tables(&top) };
        if !refreshes {
            return stdout::write(&text).map(drop);
        }
        while stdout::write(&format!("{CLEAR_SCREEN}{text}"))? {
            connection.world().sleep(REFRESH_PAUSE).await;
            text = match measure(connection, request.clone()).await {
                Ok(top) => to_tables(&top),
                Err(error) => format!("{error:#}\n"),
            };
        }
        Ok(())
    })
}

async fn measure(connection: &Connection, request: GetTopRequest) -> anyhow::Result<GetTopResponse> {
    let coordinator = connection.coordinator().await?;
    let mut client = TopServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX)).max_decoding_message_size(64 << 20);
    coordinator.reply(client.get_top(request).await)
}

fn to_json(top: &GetTopResponse) -> Value {
    let with_use = |mut row: Value, resources: Option<ResourceUse>| {
        let used = resources.unwrap_or_default();
        row["cpus"] = json!(used.cpus);
        row["cpus_used"] = json!(used.cpus_used);
        row["memory_bytes"] = json!(used.memory_bytes);
        row["memory_used_bytes"] = json!(used.memory_used_bytes);
        row["read_bytes_per_second"] = json!(used.read_rate);
        row["write_bytes_per_second"] = json!(used.write_rate);
        row["receive_bytes_per_second"] = json!(used.receive_rate);
        row["transmit_bytes_per_second"] = json!(used.transmit_rate);
        row
    };
    let node = |node: &TopNode| {
        let row = json!({
            "name": node.name, "servers": node.servers,
            "storage_bytes": node.storage_bytes, "storage_free_bytes": node.storage_free_bytes,
        });
        with_use(row, node.resources)
    };
    let server = |server: &TopServer| {
        let row = json!({
            "id": server.id, "name": server.name, "project": server.project, "node": server.node,
            "unresponsive": server.is_unresponsive,
        });
        with_use(row, server.resources)
    };
    json!({
        "nodes": top.nodes.iter().map(node).collect::<Vec<_>>(),
        "servers": top.servers.iter().map(server).collect::<Vec<_>>(),
        "nodes_measured": top.nodes_measured,
        "servers_measured": top.servers_measured,
        "unmeasured": top.unmeasured,
    })
}

fn to_tables(top: &GetTopResponse) -> String {
    const USE: [&str; 8] = ["CPUS", "CPU%", "MEMORY", "USED", "READ/S", "WRITE/S", "RX/S", "TX/S"];
    let node = |node: &TopNode| {
        let (about, free) = ([printable(&node.name), node.servers.to_string()], size(node.storage_free_bytes as f64));
        about.into_iter().chain(use_cells(node.resources, true)).chain([free]).collect::<Vec<_>>()
    };
    let server = |server: &TopServer| {
        let name = printable(&server.name.chars().take(NAME_CHARS_MAX).collect::<String>());
        let name = if server.is_unresponsive { format!("{name} (unresponsive)") } else { name };
        let cells = use_cells(server.resources, !server.is_unresponsive);
        [name, printable(&server.node)].into_iter().chain(cells).chain([server.id.clone()]).collect::<Vec<_>>()
    };
    let head = |first: [&'static str; 2], last| first.into_iter().chain(USE).chain([last]).collect::<Vec<_>>();
    let mut out = format!(
        "{} of {} nodes and {} of {} running servers\n",
        top.nodes.len(),
        top.nodes_measured as usize + top.unmeasured.len(),
        top.servers.len(),
        top.servers_measured
    );
    for node in top.unmeasured.iter().take(UNMEASURED_SHOWN_MAX) {
        out += &format!("{} was not measured: {}\n", printable(&node.name), printable(&node.reason));
    }
    if top.unmeasured.len() > UNMEASURED_SHOWN_MAX {
        let more = top.unmeasured.len() - UNMEASURED_SHOWN_MAX;
        out += &format!("{more} more nodes were not measured: --json lists them\n");
    }
    let nodes = (head(["NODE", "SERVERS"], "FREE DISK"), top.nodes.iter().map(node).collect::<Vec<_>>());
    let servers = (head(["SERVER", "NODE"], "ID"), top.servers.iter().map(server).collect::<Vec<_>>());
    for (head, rows) in [nodes, servers].into_iter().filter(|(_, rows)| !rows.is_empty()) {
        out += &format!("\n{}", table::columns(&head, &rows));
    }
    out
}

/// As in `top`, 100 % is one CPU.
fn use_cells(resources: Option<ResourceUse>, has_disk_rates: bool) -> [String; 8] {
    let used = resources.unwrap_or_default();
    let disk = |rate: f64| if has_disk_rates { size(rate) } else { "-".to_owned() };
    [
        used.cpus.to_string(),
        format!("{:.1}", used.cpus_used * 100.0),
        size(used.memory_bytes as f64),
        size(used.memory_used_bytes as f64),
        disk(used.read_rate),
        disk(used.write_rate),
        size(used.receive_rate),
        size(used.transmit_rate),
    ]
}

/// Bytes with a binary prefix and no space, as `ls -h` prints them.
fn size(bytes: f64) -> String {
    let units = [("T", 40), ("G", 30), ("M", 20), ("K", 10)].map(|(name, shift)| (name, (1_u64 << shift) as f64));
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1}{name}", bytes / unit),
        None => format!("{bytes:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::UnmeasuredNode;

    use super::*;

    #[test]
    fn tables_escape_names_and_list_silent_nodes() {
        let resources = ResourceUse {
            cpus: 2,
            cpus_used: 1.5,
            memory_bytes: 1 << 30,
            memory_used_bytes: 3 << 19,
            receive_rate: 2048.0,
            ..ResourceUse::default()
        };
        let (id, name, node) = ("7".to_owned(), "web\x1b[2J\n".to_owned(), "n1".to_owned());
        let server = TopServer { id, name, node, resources: Some(resources), ..TopServer::default() };
        let silent = |number| UnmeasuredNode { name: format!("n{number}"), reason: "no answer".into() };
        let top =
            GetTopResponse { servers: vec![server], unmeasured: (2..14).map(silent).collect(), ..Default::default() };
        let text = to_tables(&top);
        assert!(text.contains("n2 was not measured: no answer\n") && text.contains("2 more nodes"), "{text}");
        let row: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
        assert!(row[0].starts_with("web") && !text.contains('\x1b'), "{text}");
        assert_eq!(row[1..], ["n1", "2", "150.0", "1.0G", "1.5M", "0", "0", "2.0K", "0", "7"]);
    }
}
