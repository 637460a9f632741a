//! The Prometheus metrics of a cell's processes.

use std::collections::BTreeSet;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cell::Cell;

/// The addresses of the metrics endpoints.
pub struct Metrics(BTreeSet<String>);

impl Metrics {
    /// Of all processes of a cell.
    pub async fn of(cell: &Cell) -> anyhow::Result<Metrics> {
        let status = cell.operator(&["status"]).await?;
        let processes = status["processes"].as_array().into_iter().flatten();
        // Nodes in one process have one address.
        Ok(Metrics(processes.filter_map(|process| process["metrics"].as_str().map(str::to_owned)).collect()))
    }

    /// The sum of a metric over all processes, for the series whose labels match.
    pub async fn sum(&self, name: &str, fits: impl Fn(&str) -> bool) -> anyhow::Result<f64> {
        let mut sum = 0.0;
        for address in &self.0 {
            let mut socket = TcpStream::connect(address).await?;
            socket.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await?;
            let mut text = String::new();
            socket.read_to_string(&mut text).await?;
            let series = text.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
            let values = series.filter(|(labels, _)| labels.starts_with('{') && fits(labels));
            sum += values.filter_map(|(_, value)| value.parse::<f64>().ok()).sum::<f64>();
        }
        Ok(sum)
    }
}
