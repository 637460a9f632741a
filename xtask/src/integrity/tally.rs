//! The log of a scenario, and its counts of operations and faults.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Category {
    /// An operation has completed.
    Operation,
    /// A fault has taken effect.
    Fault,
    /// The cell has refused a request, or a fault has missed its target.
    Skip,
}

pub(super) struct Tally {
    started: Instant,
    minutes_max: Option<u64>,
    counts: Mutex<BTreeMap<Category, BTreeMap<String, usize>>>,
}

impl Tally {
    #[expect(clippy::disallowed_methods, reason = "real guests run in real time")]
    pub(super) fn new(minutes_max: Option<u64>) -> Tally {
        Tally { started: Instant::now(), minutes_max, counts: Mutex::default() }
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        self.minutes_max.is_some_and(|minutes| self.started.elapsed().as_secs() / 60 >= minutes)
    }

    pub(super) fn log(&self, text: &str) {
        let thread = std::thread::current();
        println!("{:7.1} {} {text}", self.started.elapsed().as_secs_f64(), thread.name().unwrap_or_default());
    }

    /// Counts an event by its name. `details` is only logged.
    pub(super) fn record(&self, category: Category, name: &str, details: &str) {
        self.log(&format!("  {category:?}: {name} {details}"));
        let mut counts = self.counts.lock().expect("no thread panics with the lock");
        *counts.entry(category).or_default().entry(name.to_owned()).or_default() += 1;
    }

    pub(super) fn print(&self) {
        for (category, counts) in self.counts.lock().expect("no thread panics with the lock").iter() {
            println!("{category:?}s: {}", counts.values().sum::<usize>());
            for (name, count) in counts {
                println!("{count:7}  {name}");
            }
        }
    }
}
