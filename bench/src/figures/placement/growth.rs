//! How query time grows with the cell and with the query, measured on the engine in this process.
//!
//! Each series varies one parameter of the same cell and query; the plot shows all of them.

use std::collections::BTreeMap;
use std::time::Instant;

use candidates::{CandidateRequest, Forest, Group, Progress};
use placement::provider::used_key;
use placement::{Inventory, Provider};
use scheduler_core::replay::plot::{self, Plot};
use store::{Derived, Entry, Record, Revision, Value};

use super::{TRAITS, id, provider};
use crate::stats::median;
use crate::table::Row;
use crate::{Settings, probe};

/// Number of queries of which the median is taken.
const QUERIES: u64 = 401;
/// Steps between two yields, as in the API.
const SLICE_STEPS: u64 = 20_000;
const PLOT: &str = "placement-candidates.svg";

/// A parameter, its label and its values.
struct Series {
    label: &'static str,
    values: &'static [f64],
    measure: fn(f64) -> f64,
}

const SERIES: [Series; 4] = [
    Series { label: "providers", values: &[100.0, 1_000.0, 10_000.0, 100_000.0], measure: by_providers },
    Series { label: "traits that are required", values: &[1.0, 4.0, 16.0, 48.0], measure: by_traits },
    Series { label: "groups", values: &[1.0, 2.0, 4.0, 8.0, 16.0], measure: by_groups },
    Series { label: "% of the providers with capacity", values: &[0.1, 1.0, 10.0, 50.0, 99.0], measure: by_capacity },
];

pub(super) fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut rows, mut plots) = (Vec::new(), Vec::new());
    for Series { label, values, measure } in SERIES {
        let points: Vec<(f64, f64)> = values.iter().map(|value| (*value, measure(*value))).collect();
        let how = "in this process, one thread, limit 10; 10,000 providers unless stated";
        rows.extend(
            points
                .iter()
                .map(|(value, us)| Row::new(format!("finding candidates, {value} {label}"), *us, "µs").against(how)),
        );
        plots.push(Plot {
            title: "Finding 10 allocation candidates".into(),
            x_label: label.into(),
            y_label: "µs".into(),
            logarithmic: true,
            lines: vec![("median".into(), points)],
        });
    }
    rows.push(memory()?);
    let path = settings.dir.join(PLOT);
    std::fs::write(&path, plot::svg(&plots))?;
    eprintln!("    plotted in {}", path.display());
    Ok(rows)
}

/// The engine's memory per provider, excluding the view's entries.
fn memory() -> anyhow::Result<Row> {
    const COUNT: usize = 100_000;
    let before = probe::memory(std::process::id())?;
    let forest = nodes(COUNT);
    let bytes = probe::memory(std::process::id())?.saturating_sub(before);
    drop(forest);
    let how = format!("{COUNT} providers with three classes and {TRAITS} traits");
    Ok(Row::new("memory for finding candidates", bytes as f64 / COUNT as f64, "B a provider").against(how))
}

fn entry(value: Value) -> Entry {
    Entry { value, created: Revision::ZERO, modified: Revision::ZERO }
}

fn plant(forest: &mut Forest, provider: &Provider) {
    forest.set_entry(&provider.key(), Some(&entry(Value::Record(provider.encode()))));
}

fn nodes(count: usize) -> Forest {
    let mut forest = Forest::default();
    (0..count).for_each(|number| plant(&mut forest, &provider(number)));
    forest.settle();
    forest
}

fn machine() -> Group {
    let resources = [("VCPU", 2), ("MEMORY_MB", 4096), ("DISK_GB", 20)];
    let resources = resources.into_iter().map(|(class, amount)| (class.to_owned(), amount)).collect();
    Group { spread: true, resources, ..Group::default() }
}

/// The median time of a query, in microseconds.
fn time(forest: &Forest, groups: &[Group]) -> f64 {
    let question =
        CandidateRequest { groups: groups.to_vec(), nested: true, limit: Some(10), ..CandidateRequest::default() };
    let one = |number: u64| {
        let begun = Instant::now();
        let mut progress = forest.start_search(&question, number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        while let Progress::More(asking) = progress {
            progress = asking.resume(SLICE_STEPS);
        }
        let found = matches!(&progress, Progress::Done(answer) if answer.candidates().len() == 10);
        assert!(found, "a benchmark query did not return ten candidates");
        begun.elapsed().as_secs_f64() * 1e6
    };
    median(&(0..QUERIES).map(one).collect::<Vec<_>>())
}

fn by_providers(count: f64) -> f64 {
    time(&nodes(count as usize), &[machine()])
}

fn by_traits(count: f64) -> f64 {
    let names = provider(0).traits;
    let required = names.into_iter().take(count as usize).map(|name| [name].into()).collect();
    time(&nodes(10_000), &[Group { required, ..machine() }])
}

/// Each node has sixteen GPUs, and each group requests one.
fn by_groups(count: f64) -> f64 {
    let mut forest = nodes(1_000);
    for number in 0..16_000 {
        let inventories = BTreeMap::from([("VGPU".to_owned(), Inventory::plain(1, 1000))]);
        let gpu =
            Provider { parent: Some(id(number / 16)), inventories, ..Provider::new(id(1_000_000 + number), "card") };
        plant(&mut forest, &gpu);
    }
    forest.settle();
    let gpu = Group { resources: [("VGPU".to_owned(), 1)].into(), ..Group::default() };
    time(&forest, &[vec![machine()], vec![gpu; count as usize]].concat())
}

fn by_capacity(percent: f64) -> f64 {
    let mut forest = nodes(10_000);
    for number in (0..10_000).filter(|number| (number * 7919 % 10_000) as f64 / 100.0 >= percent) {
        let all = provider(number).inventories["VCPU"].capacity();
        forest.set_entry(&used_key(id(number), "VCPU"), Some(&entry(Value::Counter(all))));
    }
    forest.settle();
    time(&forest, &[machine()])
}
