//! Server creates until ACTIVE on three etcd members: the rate, and the cost of a create for each kind of process.
//!
//! etcd's share is counted by its own metrics, so the figures of any two binaries are comparable.

use anyhow::Context;

use super::rounds::CreateLoad;
use crate::cell::{Cell, Plan};
use crate::table::{Aim, Row};
use crate::{Settings, StoreBackend};

const NODES: usize = 500;

/// One of etcd's counters.
struct Counter {
    label: &'static str,
    /// The start of its lines.
    series: &'static str,
    unit: &'static str,
    /// Whether all members count each event, and not only the one that serves the client.
    is_replicated: bool,
}

const COUNTERS: [Counter; 7] = [
    Counter {
        label: "transactions, including reads",
        series: "grpc_server_started_total{grpc_method=\"Txn\"",
        unit: "",
        is_replicated: false,
    },
    Counter {
        label: "transactions that write",
        series: "etcd_server_proposals_committed_total ",
        unit: "",
        is_replicated: true,
    },
    Counter { label: "puts", series: "etcd_mvcc_put_total ", unit: "", is_replicated: true },
    Counter { label: "deletes", series: "etcd_mvcc_delete_total ", unit: "", is_replicated: true },
    Counter { label: "key look-ups in each member", series: "etcd_mvcc_range_total ", unit: "", is_replicated: true },
    Counter {
        label: "bytes to etcd",
        series: "etcd_network_client_grpc_received_bytes_total ",
        unit: "B",
        is_replicated: false,
    },
    Counter {
        label: "bytes from etcd",
        series: "etcd_network_client_grpc_sent_bytes_total ",
        unit: "B",
        is_replicated: false,
    },
];

impl Counter {
    /// Its value for the cluster, from the metrics of all members. `None` if this version of etcd lacks it.
    fn parse(&self, members: &[String]) -> Option<f64> {
        let lines = members.iter().flat_map(|text| text.lines()).filter(|line| line.starts_with(self.series));
        let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        let sum = values.reduce(|sum, value| sum + value)?;
        Some(if self.is_replicated { sum / members.len() as f64 } else { sum })
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let settings = Settings { store: StoreBackend::Cluster, ..settings.clone() };
    let nodes = settings.nodes.unwrap_or(NODES);
    let cell = Cell::settled(&settings, Plan::fake(nodes)).await?;
    let etcd = cell.etcd().context("the cell has no etcd")?;
    let mut load = CreateLoad::connect(&cell, &settings).await?;
    let before = etcd.read_metrics()?;
    let round = load.run_round(&cell).await?;
    let after = etcd.read_metrics()?;
    load.check_all_active().await?;
    cell.end().await?;

    let how = format!("{} clients, {nodes} fake nodes", settings.clients);
    let mut rows = vec![
        Row::new("servers created to ACTIVE", round.rate(), "/s").aim(Aim::AtLeast(1000.0)).against(how),
        Row::new("requests that were refused and repeated", round.refused as f64, ""),
        Row::new("per create: CPU of etcd", round.etcd_ms, "ms").against("all members"),
        Row::new("per create: CPU of the control process", round.control_ms, "ms"),
        Row::new("per create: CPU of the agents", round.agents_ms, "ms"),
        Row::new("per create: CPU of the load generator", round.clients_ms, "ms"),
    ];
    for counter in &COUNTERS {
        let Some(end) = counter.parse(&after) else {
            eprintln!("    this etcd does not count {}", counter.label);
            continue;
        };
        let growth = end - counter.parse(&before).unwrap_or_default();
        rows.push(Row::new(format!("per create: {}", counter.label), growth / round.servers as f64, counter.unit));
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_summed_and_replicated_puts_count_once() {
        let members = [7, 0, 2].map(|calls| {
            format!(
                "# TYPE etcd_mvcc_put_total counter\netcd_mvcc_put_total 1.5e+06\n\
                 grpc_server_started_total{{grpc_method=\"Txn\",grpc_type=\"unary\"}} {calls}\n"
            )
        });
        let [transactions, writes, puts, ..] = COUNTERS.map(|counter| counter.parse(&members));
        assert_eq!([transactions, writes, puts], [Some(9.0), None, Some(1_500_000.0)]);
    }
}
