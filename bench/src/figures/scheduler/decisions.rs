//! Scheduling decisions in this process, constrained by a zone, two traits, a project, an image and a server group,
//! with three weighers.

use std::collections::BTreeMap;
use std::time::Instant;

use scheduler_core::replay::plot::Plot;
use scheduler_core::{
    Amounts, ClassInventory, Group, GroupPolicy, Hosts, Id, Node, Policy, Provider, Request, Server, Weigher, decide,
};

use crate::probe;
use crate::stats::{median, quantile};
use crate::table::{Aim, Row};

/// Rounds of which the median is taken, and decisions in each.
const ROUNDS: usize = 9;
const DECISIONS: u64 = 20_000;
const ZONES: u64 = 3;
/// Default percentage of hosts with free capacity.
const FREE_PERCENT: f64 = 30.0;
const TRAITS: [&str; 2] = ["HW_CPU_X86_AVX2", "COMPUTE_VOLUME_MULTI_ATTACH"];

pub(super) fn measure() -> anyhow::Result<(Vec<Row>, Vec<Plot>)> {
    let mut rows = Vec::new();
    let (mut by_hosts, mut by_capacity) = (Vec::new(), Vec::new());
    for (count, aim) in [(1_000, None), (10_000, Some(100_000.0)), (100_000, Some(50_000.0))] {
        let before = probe::memory(std::process::id())?;
        let hosts = hosts(count, FREE_PERCENT);
        let memory = probe::memory(std::process::id())?.saturating_sub(before);
        let (rate, mut took) = time(&hosts, true);
        let p99 = quantile(&mut took, 0.99);
        let how = "5 filters and 3 weighers, 64 hosts weighed, one thread";
        let row = Row::new(format!("decisions among {count} hosts"), rate, "/s").against(how);
        rows.push(aim.map_or(row.clone(), |aim| row.aim(Aim::AtLeast(aim))));
        let how = format!("half of them within {:.1} µs", median(&took));
        rows.push(Row::new("the same, p99", p99, "µs").aim(Aim::AtMost(100.0)).against(how));
        by_hosts.push((count as f64, 1e6 / rate));
        if count == 100_000 {
            let how = "the scheduler's table, with a server on each host";
            rows.push(Row::new(format!("memory for {count} hosts"), memory as f64 / 1e6, "MB").against(how));
        }
    }
    for free_percent in [0.1, 1.0, 10.0, 50.0, 99.0] {
        let (rate, _) = time(&hosts(10_000, free_percent), false);
        rows.push(Row::new(format!("decisions among 10000 hosts, {free_percent} % of them with capacity"), rate, "/s"));
        by_capacity.push((free_percent, 1e6 / rate));
    }
    let plot = |across: &str, request: &str, points| Plot {
        title: "Choosing a host".into(),
        x_label: across.into(),
        y_label: "µs".into(),
        logarithmic: true,
        lines: vec![(request.into(), points)],
    };
    let plots = vec![
        plot("hosts", "with all filters", by_hosts),
        plot("% of 10,000 hosts with capacity", "without filters", by_capacity),
    ];
    Ok((rows, plots))
}

fn id(number: u64) -> Id {
    u128::from(number).to_be_bytes()
}

fn name(number: u64) -> String {
    format!("n{number:06}")
}

/// Identical hosts, some of them full.
fn hosts(count: u64, free_percent: f64) -> Hosts {
    let mut hosts = Hosts::default();
    hosts.change(|changes| {
        for number in 0..count {
            // Multiples of a number coprime to ten spread the full hosts evenly.
            let is_full = (number * 7919 % count) as f64 * 100.0 / (count as f64) >= free_percent;
            let inventory = |capacity| ClassInventory {
                used: if is_full { capacity } else { 0 },
                ..ClassInventory::plain(capacity)
            };
            let stocks = [("VCPU", 128), ("MEMORY_MB", 512 << 10), ("DISK_GB", 8 << 10)];
            let stocks = stocks.map(|(class, capacity)| (class.to_owned(), inventory(capacity))).to_vec();
            let traits = TRAITS.map(str::to_owned).to_vec();
            changes.provider(id(number), Some(Provider { inventories: stocks, traits, ..Provider::default() }));
            let zone = format!("zone-{}", number % ZONES);
            changes.node(&name(number), Some(Node { provider: id(number), zone, ..Node::default() }));
            let server = Server {
                node: name(number),
                project: format!("project-{}", number % 100),
                image: format!("{:064x}", number % 20),
            };
            changes.server(id(1 << 40 | number), Some(&server));
        }
    });
    hosts.add_shape(&amounts(&hosts));
    hosts
}

fn resources() -> BTreeMap<String, u64> {
    [("VCPU", 2), ("MEMORY_MB", 4096), ("DISK_GB", 20)].map(|(class, amount)| (class.to_owned(), amount)).into()
}

fn amounts(hosts: &Hosts) -> Amounts {
    hosts.amounts(&resources()).expect("every host has these classes")
}

/// Decisions per second, and the duration of each in microseconds. `all` enables every constraint.
fn time(hosts: &Hosts, all: bool) -> (f64, Vec<f64>) {
    let policy = Policy::weighing(&[(Weigher::Spread, 1.0), (Weigher::Images, 0.5), (Weigher::Balance, 0.5)]);
    let plain = Request { resources: resources(), limit: 4, ..Request::default() };
    let group = Group { policy: GroupPolicy::AntiAffinity, hosts: vec![name(1), name(2), name(3)] };
    let wanted = Request {
        zone: Some("zone-1".into()),
        required: TRAITS.map(str::to_owned).to_vec(),
        forbidden: vec!["CUSTOM_OLD".into()],
        group: Some(group),
        project: "project-7".into(),
        image: format!("{:064x}", 7),
        ..plain.clone()
    };
    let mut request = if all { wanted } else { plain };
    let (mut rates, mut took) = (Vec::new(), Vec::with_capacity(ROUNDS * DECISIONS as usize));
    for round in 0..ROUNDS as u64 {
        let begun = Instant::now();
        let mut before = begun;
        for number in 0..DECISIONS {
            request.subject = round * DECISIONS + number;
            let found = decide(hosts, &policy, &request).choices.len();
            assert!(found > 0, "a benchmark request found no host");
            let now = Instant::now();
            took.push((now - before).as_secs_f64() * 1e6);
            before = now;
        }
        rates.push(DECISIONS as f64 / begun.elapsed().as_secs_f64());
    }
    (median(&rates), took)
}
