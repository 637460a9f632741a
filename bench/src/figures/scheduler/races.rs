//! How often concurrent schedulers conflict in a nearly full cell.

use scheduler_core::replay::plot::Plot;
use scheduler_core::replay::{Cell, Race, race};
use scheduler_core::{Policy, Request};

use crate::table::Row;

const HOSTS: u64 = 1_000;
const CLAIMS: u64 = 50_000;
/// How many claims a view lags behind; at a thousand per second, that many milliseconds.
const LAG: usize = 20;
const CANDIDATES: usize = 4;
/// Fill levels: one in this many slots is free.
const LEFT: [(&str, u64); 2] = [("99 % full", 100), ("99.9 % full", 1_000)];

pub(super) fn measure() -> (Vec<Row>, Plot) {
    let (mut rows, mut points) = (Vec::new(), Vec::new());
    for (full, of) in LEFT {
        for schedulers in [1, 2, 4, 8] {
            let collisions = collide(schedulers, of);
            let each = |count: u64| 100.0 * count as f64 / CLAIMS as f64;
            let how = format!(
                "decisions that had to be repeated; {:.2} % of the claims took a second candidate or a later \
                 one; views are {LAG} claims behind, {HOSTS} hosts, {CANDIDATES} candidates",
                each(collisions.tries),
            );
            let label = format!("lost races of {schedulers} schedulers, {full}");
            rows.push(Row::new(label, each(collisions.lost), "%").against(how));
            if of == LEFT[0].1 {
                points.push((schedulers as f64, each(collisions.tries).max(0.1)));
            }
        }
    }
    let plot = Plot {
        title: "Candidates that were gone".into(),
        x_label: "schedulers".into(),
        y_label: "%".into(),
        logarithmic: true,
        lines: vec![(LEFT[0].0.into(), points)],
    };
    (rows, plot)
}

fn collide(schedulers: usize, of: u64) -> scheduler_core::replay::race::Collisions {
    let mut truth = Cell::common(HOSTS).hosts();
    let resources = [("VCPU".to_owned(), 4), ("MEMORY_MB".to_owned(), 8192), ("DISK_GB".to_owned(), 40)].into();
    let request = Request { resources, ..Request::default() };
    let amounts = truth.amounts(&request.resources).expect("every host has these classes");
    truth.add_shape(&amounts);
    let hosts: Vec<_> = truth.iter().collect();
    let mut claims: Vec<_> = Vec::new();
    for host in hosts {
        claims.extend(std::iter::from_fn(|| truth.allocate(host, &amounts)));
    }
    let left = claims.len() as u64 / of;
    for at in 0..left as usize {
        // Use a large stride, since `swap_remove` puts the last claim in the position of the removed one.
        let gone = claims.swap_remove(at * 7919 % claims.len());
        truth.release(&gone);
    }
    let terms = Race { schedulers, lag: LAG, claims: CLAIMS, candidates: CANDIDATES, seed: 1 };
    race(&mut truth, &Policy::default(), &[request], claims, &terms)
}
