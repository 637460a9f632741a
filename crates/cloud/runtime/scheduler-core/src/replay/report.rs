//! The results of a trace under several policies, side by side.

use std::fmt::Write;

use crate::replay::plot::Plot;
use crate::replay::run::{Outcome, Sample};
use crate::replay::trace::Size;

const HOUR_MS: f64 = 3_600_000.0;

/// A policy's name and its outcome on the trace.
pub type PolicyRun = (String, Outcome);

/// A table of the deterministic results.
pub fn table(runs: &[PolicyRun]) -> String {
    let mut rows = vec![row("", runs, |outcome| outcome.0.clone())];
    let mut add = |name: &str, cell: &dyn Fn(&Outcome) -> String| rows.push(row(name, runs, |one| cell(&one.1)));
    add("servers that came", &|outcome| outcome.arrived.to_string());
    add("refused", &|outcome| share(outcome.refused, outcome.arrived));
    add("refused, in processors", &|outcome| share(outcome.vcpus.1, outcome.vcpus.0));
    for (name, of) in SHARES {
        add(name, &|outcome| per_cent(outcome.mean(of)));
    }
    let large = runs.first().map(|(_, outcome)| outcome.large).unwrap_or_default();
    add(&format!("capacity for servers of {}", size(large)), &|outcome| {
        format!("{:.0}", outcome.mean(|sample| sample.large as f64))
    });
    let sizes = runs.iter().flat_map(|(_, outcome)| outcome.sizes.iter());
    let mut refused: Vec<Size> = sizes.filter(|(_, (_, refused))| *refused > 0).map(|(size, _)| *size).collect();
    refused.sort_unstable();
    refused.dedup();
    for one in refused {
        add(&format!("refused of {}", size(one)), &|outcome| {
            let (arrived, refused) = outcome.sizes.get(&one).copied().unwrap_or_default();
            share(refused, arrived)
        });
    }
    columns(&rows)
}

/// A table of decision latencies, which vary between runs.
pub fn times(runs: &[PolicyRun]) -> String {
    let micros = |nanos: u64| format!("{:.1} us", nanos as f64 / 1000.0);
    let mut rows = vec![row("a decision took", runs, |one| one.0.clone())];
    for (name, per_mille) in [("half of them", 500), ("99 of 100", 990), ("999 of 1000", 999)] {
        rows.push(row(name, runs, |one| micros(one.1.latency_ns(per_mille))));
    }
    columns(&rows)
}

type Share = (&'static str, fn(&Sample) -> f64);

const SHARES: [Share; 4] = [
    ("processors in use", |sample| sample.vcpus),
    ("memory in use", |sample| sample.memory),
    ("hosts in use", |sample| sample.hosts),
    ("free processors in fragments", |sample| sample.fragmented),
];

/// Plots over time, by file name.
pub fn plots(runs: &[PolicyRun]) -> Vec<(&'static str, String)> {
    let plot = |title: &str, up: &str, of: &dyn Fn(&Sample) -> f64| {
        let line = |(name, outcome): &PolicyRun| {
            (
                name.clone(),
                outcome.samples.iter().map(|sample| (sample.at_ms as f64 / (24.0 * HOUR_MS), of(sample))).collect(),
            )
        };
        let (title, up, across) = (title.to_owned(), up.to_owned(), "days".to_owned());
        Plot { title, y_label: up, x_label: across, logarithmic: false, lines: runs.iter().map(line).collect() }.svg()
    };
    vec![
        ("used.svg", plot("vCPUs in use", "%", &|sample| sample.vcpus * 100.0)),
        ("refused.svg", plot("rejected so far, in vCPUs", "%", &|sample| sample.refused * 100.0)),
        ("fragments.svg", plot("free vCPUs that no large server could use", "%", &|sample| sample.fragmented * 100.0)),
        ("hosts.svg", plot("hosts in use", "%", &|sample| sample.hosts * 100.0)),
        ("large.svg", plot("large servers that would have fitted", "servers", &|sample| sample.large as f64)),
    ]
}

/// Every sample as comma-separated values, for other plotting tools.
pub fn series(runs: &[PolicyRun]) -> String {
    let mut out = "policy,at_s,vcpus_used,memory_used,hosts_used,large_free,fragments,refused\n".to_owned();
    for (name, outcome) in runs {
        for Sample { at_ms, vcpus, memory, hosts, large, fragmented: lost, refused } in &outcome.samples {
            let _infallible = writeln!(
                out,
                "\"{name}\",{},{vcpus:.6},{memory:.6},{hosts:.6},{large},{lost:.6},{refused:.6}",
                at_ms / 1000
            );
        }
    }
    out
}

/// A size, formatted for a table.
pub fn size(size: Size) -> String {
    format!("{} VCPU, {} GiB", size.vcpus, size.memory_mib >> 10)
}

fn share(part: u64, of: u64) -> String {
    per_cent(part as f64 / of.max(1) as f64)
}

fn per_cent(share: f64) -> String {
    format!("{:.2} %", share * 100.0)
}

fn row(name: &str, runs: &[PolicyRun], cell: impl Fn(&PolicyRun) -> String) -> Vec<String> {
    std::iter::once(name.to_owned()).chain(runs.iter().map(cell)).collect()
}

/// Pads columns to their widest cell; numbers are right-aligned.
fn columns(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let mut out = String::new();
    for row in rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let width = width(column).unwrap_or_default();
            let _infallible = match column {
                0 => write!(line, "{cell:<width$}"),
                _ => write!(line, "  {cell:>width$}"),
            };
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use crate::{Policy, Weigher};

    use super::*;
    use crate::replay::cell::Cell;
    use crate::replay::generate::{TraceSpec, generate};
    use crate::replay::run::run;

    #[test]
    fn policies_stand_side_by_side() {
        let cell = Cell::common(20);
        let trace = generate(&TraceSpec { seed: 5, arrivals: 3000, days: 5, load: 100 }, &cell);
        let runs: Vec<PolicyRun> = [("spread", Weigher::Spread), ("pack", Weigher::Pack)]
            .map(|(name, weigher)| {
                (name.to_owned(), run(&trace, &cell, &mut Policy::weighing(&[(weigher, 1.0)]), &|| 0))
            })
            .into();
        let table = table(&runs);
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[0].ends_with("pack") && lines.iter().all(|line| line.len() <= lines[1].len()), "{table}");
        assert!(table.contains("refused of 64 VCPU"), "{table}");
        assert!(times(&runs).contains("0.0 us") && series(&runs).lines().count() > 400);
        assert!(plots(&runs).iter().all(|(name, svg)| name.ends_with(".svg") && svg.contains("pack")));
    }
}
