//! `mainstay top`.

use std::time::Duration;

use daemon::flag_values::parse_sample_interval;

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct TopArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// Measure only this node and its servers.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub node: Option<String>,
    /// The resource by which rows are sorted, heaviest first.
    #[arg(long, value_enum, default_value = "cpu", ignore_case = true)]
    pub sort: TopSort,
    /// The maximum number of nodes, and of servers [default: 15 while the display refreshes, otherwise 1000].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: Option<u32>,
    /// The time between the two measurements, from 0.1 to 5 seconds: 2, 0.5s or 500ms.
    #[arg(long, default_value = "1", value_parser = parse_sample_interval)]
    pub interval: Duration,
    /// Print once and exit, as with --json or when the output is not a terminal.
    #[arg(long)]
    pub once: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum TopSort {
    Cpu,
    #[value(alias = "mem", alias = "ram")]
    Memory,
    #[value(alias = "io")]
    Disk,
    #[value(alias = "net")]
    Network,
}
