//! Server creates until ACTIVE on a cluster: the rate, and the cost of a create for each kind of process.
//!
//! etcd's share is counted by its own metrics, so the figures of any two binaries are comparable.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::creates::drain;
use super::rounds::ROUND_SECONDS;
use crate::cluster::{self, Cluster};
use crate::http_client::Connection;
use crate::table::{Aim, Row};
use crate::{Settings, load};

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
    let span = Duration::from_secs(settings.seconds.unwrap_or(ROUND_SECONDS));
    ensure!(!span.is_zero() && settings.clients > 0, "--seconds and --clients must be at least 1");
    let cluster = Cluster::start(settings).await?;
    let (mut admin, clients) = cluster.connect(settings).await?;
    let (mut connections, bodies): (Vec<_>, Vec<_>) = clients.into_iter().map(|it| (it.connection, it.server)).unzip();

    let refused = Cell::new(0);
    let create = async |client: usize, connection: &mut Connection| {
        let refusals = load::create_patiently(connection, &bodies[client]).await?;
        refused.set(refused.get() + refusals);
        Ok(())
    };
    let before = cluster.read_etcd_metrics()?;
    let cpu_before = cluster.read_cpu_times()?;
    let begun = Instant::now();
    let load = load::each(&mut connections, span, create).await?;
    drain(&mut admin).await?;
    let seconds = begun.elapsed().as_secs_f64();
    let cpu = cluster.read_cpu_times()?;
    let after = cluster.read_etcd_metrics()?;
    let active = admin.servers("ACTIVE").await?.len();
    ensure!(active == load.took_ms.len(), "{} servers were accepted, but {active} are ACTIVE", load.took_ms.len());

    let servers = active as f64;
    let rate = Row::new("servers created to ACTIVE", servers / seconds, "/s").aim(Aim::AtLeast(1000.0));
    let mut rows = vec![
        rate.against(cluster::describe_load(settings)),
        Row::new("requests that were refused and repeated", refused.get() as f64, ""),
        Row::new("per create: CPU of etcd", (cpu.etcd - cpu_before.etcd) / servers, "ms").against("all members"),
        Row::new("per create: CPU of the control processes", (cpu.control - cpu_before.control) / servers, "ms"),
        Row::new("per create: CPU of the agents", (cpu.agents - cpu_before.agents) / servers, "ms"),
        Row::new("per create: CPU of the load generator", load.own_cpu_ms / servers, "ms"),
    ];
    for counter in &COUNTERS {
        let Some(end) = counter.parse(&after) else {
            eprintln!("    this etcd does not count {}", counter.label);
            continue;
        };
        let growth = end - counter.parse(&before).unwrap_or_default();
        rows.push(Row::new(format!("per create: {}", counter.label), growth / servers, counter.unit));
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
