//! The rows of one scenario: its measurements beside their targets and its capacity run.

use super::FACTOR;
use super::flood::Retry;
use super::quiet::{Sample, median_ms};
use super::run::{Outcome, RECOVERY_MAX, Snapshot};
use crate::stats::quantile;
use crate::table::{Aim, Row};

/// A load counts as offered if this share of it was sent.
const OFFERED_SHARE: f64 = 0.95;

pub fn rows(scenario: &str, capacity: &Outcome, flooded: &Outcome) -> Vec<Row> {
    let mut rows = load(capacity, flooded);
    rows.extend(quiet_tenant(capacity, flooded));
    rows.extend(shares(&flooded.active));
    rows.push(memory(capacity, flooded));
    let drain = format!("the last accepted server was ACTIVE after {:.1} s", flooded.drain.as_secs_f64());
    let note = if flooded.recovery.is_some() { drain } else { format!("still not normal then; {drain}") };
    let recovery = flooded.recovery.unwrap_or(RECOVERY_MAX).as_secs_f64();
    rows.push(Row::new("normal latency after the load", recovery, "s").aim(Aim::AtMost(2.0)).against(note));
    rows.into_iter().map(|row| Row { what: format!("{scenario}: {}", row.what), ..row }).collect()
}

fn load(capacity: &Outcome, flooded: &Outcome) -> Vec<Row> {
    let counts = flooded.end.counts.clone().since(&flooded.start.counts);
    let rate = |count: u64| count as f64 / flooded.seconds();
    let sent = rate(counts.accepted + counts.refused + counts.failed);
    let demand = flooded.setup.demand;
    let shortfall = match demand.retry {
        _ if sent >= OFFERED_SHARE * FACTOR * capacity.goodput() => "",
        Retry::Obey => ", and waited for responses or Retry-After",
        Retry::Ignore => ", but COULD NOT SEND THAT: the cell held their requests, or the CPUs were too few",
    };
    let offered = format!("{sent:.0}/s; {} clients demanded {FACTOR} times{shortfall}", demand.clients);
    let refused = format!(
        "mean Retry-After {:.1} s; {:.0}/s accepted; {} new connections",
        counts.retry_after_s as f64 / counts.refused.max(1) as f64,
        rate(counts.accepted),
        counts.connections,
    );
    let closed_loop = format!(
        "{} clients in a closed loop, {} refusals; {}",
        capacity.setup.demand.clients,
        capacity.end.counts.refused,
        cpu(capacity)
    );
    let target = match demand.retry {
        Retry::Obey => 0.9,
        Retry::Ignore => 0.7,
    };
    let total = &flooded.end.counts;
    let failures = format!("{} servers in ERROR. {}", flooded.failed_servers, excerpt(total.first_failure.as_deref()));
    vec![
        Row::new("capacity", capacity.goodput(), "/s").against(closed_loop),
        Row::new("offered", sent / capacity.goodput(), "× capacity").against(offered),
        Row::new("refused", rate(counts.refused), "/s").against(refused),
        Row::new("goodput", flooded.goodput(), "/s")
            .aim(Aim::OfPeer(target))
            .peer(&[flooded.goodput()], &[capacity.goodput()])
            .against(cpu(flooded)),
        Row::new("failures other than refusals", total.failed as f64 + flooded.failed_servers as f64, "")
            .aim(Aim::AtMost(0.0))
            .against(failures.trim_end()),
    ]
}

/// The CPUs in use: a run beside a compiler measures both.
fn cpu(outcome: &Outcome) -> String {
    let cpus = |ms: fn(&Snapshot) -> f64| (ms(&outcome.end) - ms(&outcome.start)) / 1000.0 / outcome.seconds();
    let (cell, own) = (cpus(|at| at.cell_cpu_ms), cpus(|at| at.own_cpu_ms));
    let others = (cpus(|at| at.machine_cpu_ms) - cell - own).max(0.0);
    format!("CPUs: cell {cell:.2}, clients {own:.2}, other programs {others:.2}")
}

fn quiet_tenant(capacity: &Outcome, flooded: &Outcome) -> Vec<Row> {
    let (idle, onset, loaded) = (&flooded.idle, &flooded.onset, &flooded.loaded);
    let beside = |idle: &[Sample], at_capacity: &[Sample]| {
        format!("idle {:.1}, at capacity {:.1}", median_ms(idle).unwrap_or(f64::NAN), percentile(at_capacity, 0.5))
    };
    let tail = |samples: &[Sample], at_capacity: f64, onset: &[Sample]| {
        let slowest = median_ms(onset).map(|_| format!("; slowest in the warm-up {:.0}", percentile(onset, 1.0)));
        format!("of {}; at capacity {at_capacity:.1}{}", samples.len(), slowest.unwrap_or_default())
    };
    let mut slowest = tail(&loaded.creates, percentile(&capacity.loaded.creates, 1.0), &onset.creates);
    if flooded.on_slow_nodes > 0 {
        slowest.push_str(&format!("; without {} on slow nodes", flooded.on_slow_nodes));
    }
    let all = [&onset.lists, &onset.creates, &loaded.lists, &loaded.creates].into_iter().flatten();
    let failures: Vec<&str> = all.filter_map(|sample| sample.failure.as_deref()).collect();
    vec![
        Row::new("quiet list, p50", percentile(&loaded.lists, 0.5), "ms")
            .against(beside(&idle.lists, &capacity.loaded.lists)),
        Row::new("quiet list, p99", percentile(&loaded.lists, 0.99), "ms").aim(Aim::AtMost(25.0)).against(tail(
            &loaded.lists,
            percentile(&capacity.loaded.lists, 0.99),
            &onset.lists,
        )),
        Row::new("quiet create to ACTIVE, p50", percentile(&loaded.creates, 0.5), "ms")
            .against(beside(&idle.creates, &capacity.loaded.creates)),
        Row::new("quiet create to ACTIVE, slowest", percentile(&loaded.creates, 1.0), "ms")
            .aim(Aim::AtMost(250.0))
            .against(slowest),
        Row::new("quiet requests refused or failed", failures.len() as f64, "")
            .aim(Aim::AtMost(0.0))
            .against(excerpt(failures.first().copied())),
    ]
}

/// A percentile of the durations of the samples that did not fail. Without any it is NaN, which misses every target.
fn percentile(samples: &[Sample], share: f64) -> f64 {
    let mut took: Vec<f64> = samples.iter().filter(|sample| sample.failure.is_none()).map(Sample::ms).collect();
    if took.is_empty() { f64::NAN } else { quantile(&mut took, share) }
}

/// The start of an error message, on one line.
fn excerpt(message: Option<&str>) -> String {
    message.unwrap_or_default().chars().take(160).map(|c| if c.is_control() || c == '|' { ' ' } else { c }).collect()
}

/// The largest deviation of a busy project from an equal share, if there are several.
fn shares(active: &[u64]) -> Option<Row> {
    let (least, most) = (*active.iter().min()? as f64, *active.iter().max()? as f64);
    let equal = active.iter().sum::<u64>() as f64 / active.len() as f64;
    let deviation = 100.0 * (most - equal).max(equal - least) / equal;
    let note = format!("{least} to {most} servers per project; half of them have three times as many clients");
    (active.len() > 1)
        .then(|| Row::new("deviation from equal shares", deviation, "%").aim(Aim::AtMost(10.0)).against(note))
}

/// Memory growth in the second half of the load, without the cost of its servers in the capacity run.
fn memory(capacity: &Outcome, flooded: &Outcome) -> Row {
    let growth = |from: &Snapshot, to: &Snapshot| {
        (to.memory as f64 - from.memory as f64, (to.counts.accepted - from.counts.accepted) as f64)
    };
    let (bytes, servers) = growth(&capacity.middle, &capacity.end);
    let per_server = (bytes / servers.max(1.0)).max(0.0);
    let (bytes, servers) = growth(&flooded.middle, &flooded.end);
    let share = 100.0 * (bytes - servers * per_server) / flooded.middle.memory as f64;
    let total = |end: &Snapshot| format!("{:.0} MB with {} servers", end.memory as f64 / 1e6, end.counts.accepted);
    let note = format!(
        "in the second half, beyond {:.1} kB per server; at the end {}, at capacity {}",
        per_server / 1e3,
        total(&flooded.end),
        total(&capacity.end),
    );
    Row::new("memory growth", share, "%").aim(Aim::AtMost(10.0)).against(note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_project_furthest_from_an_equal_share_counts() {
        assert_eq!(shares(&[110, 110, 80]).unwrap().measured, 20.0);
        assert_eq!(shares(&[130, 90, 80]).unwrap().measured, 30.0);
        assert!(shares(&[500]).is_none());
    }
}
