//! `mainstay top`.

use std::time::Duration;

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
    #[arg(long, default_value = "1", value_parser = interval)]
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

fn interval(text: &str) -> Result<Duration, String> {
    let text = text.to_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let per_second = match unit.trim() {
        "" | "s" | "sec" | "second" | "seconds" => Some(1.0),
        "ms" => Some(1000.0),
        _ => None,
    };
    let seconds = number.trim().parse::<f64>().ok().zip(per_second).map(|(number, per_second)| number / per_second);
    let seconds = seconds.filter(|seconds| (0.1..=5.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or_else(|| "give 0.1 to 5 seconds, such as 2, 0.5s or 500ms".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_has_optional_units_and_bounds() {
        assert_eq!(["0.5", "0.5s", "500 MS"].map(interval), [0; 3].map(|_| Ok(Duration::from_millis(500))));
        assert!(["0", "6", "1m", "nan", "", "-1"].map(interval).iter().all(Result::is_err));
    }
}
