//! The control loop under overload.

use std::time::Duration;

use futures_util::future::join_all;

use super::model::{CAPACITY, Cell, Manners, Outcome};
use super::project;
use crate::{Cause, Class, Flow, RetryState};

const NO_PAUSE: Duration = Duration::ZERO;

fn served(outcomes: &[Outcome]) -> usize {
    outcomes.iter().filter(|outcome| outcome.refusal.is_none()).count()
}

fn of(outcomes: &[Outcome], flow: &Flow) -> Vec<Outcome> {
    outcomes.iter().filter(|outcome| outcome.flow == *flow).cloned().collect()
}

/// The 99th percentile of the latency in milliseconds, of a flow that was never refused.
fn p99(outcomes: &[Outcome], flow: &Flow) -> u128 {
    let own = of(outcomes, flow);
    assert_eq!(served(&own), own.len(), "{flow:?} was refused");
    let mut latencies: Vec<_> = own.iter().map(|outcome| outcome.latency.as_millis()).collect();
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100]
}

/// 1,900 clients; of several projects, half have three times as many as the others.
fn flood(cell: &Cell, projects: usize, manners: Manners) {
    for number in 0..projects {
        let clients = if projects == 1 { 1900 } else { 950 / projects * (1 + number % 2 * 2) };
        cell.clients(clients, &project(number), Class::Create, manners, NO_PAUSE);
    }
}

fn quiet_tenants(cell: &Cell) {
    cell.clients(1, &project("reader"), Class::Read, Manners::Obeys, Duration::from_millis(50));
    cell.clients(1, &project("creator"), Class::Create, Manners::Obeys, Duration::from_millis(250));
}

#[test]
fn flood_keeps_goodput_latency_and_shares() {
    for (projects, manners, percent) in
        [(1, Manners::Obeys, 90), (1, Manners::Ignores, 80), (50, Manners::Obeys, 90), (50, Manners::Ignores, 80)]
    {
        world_sim::run(async move {
            let cell = Cell::new();
            flood(&cell, projects, manners);
            quiet_tenants(&cell);
            cell.measure(4).await;
            let outcomes = cell.measure(5).await;
            let (goodput, list, create) =
                (served(&outcomes) / 5, p99(&outcomes, &project("reader")), p99(&outcomes, &project("creator")));
            let case = format!("{projects} {manners:?}: {goodput}/s, list {list} ms, create {create} ms");
            assert!(goodput >= CAPACITY * percent / 100 && list < 80 && create < 120, "{case}");
            let shares: Vec<_> = (0..projects).map(|number| served(&of(&outcomes, &project(number)))).collect();
            let equal = shares.iter().sum::<usize>() / projects;
            assert!(shares.iter().all(|share| share.abs_diff(equal) <= equal / 10), "{case}: {shares:?}");
            assert!(outcomes.iter().all(|outcome| outcome.refusal.is_none_or(|cause| cause == Cause::OverShare)));
            assert!(cell.admission.size().0 < 1100, "{case}");
            assert!(cell.report.totals()[0].refused > 0);

            cell.stop_clients();
            cell.measure(3).await;
            assert_eq!(cell.admission.size().0, 0, "{case}");
        });
    }
}

#[test]
fn slow_store_gets_more_concurrency() {
    world_sim::run(async {
        let cell = Cell::new();
        flood(&cell, 1, Manners::Obeys);
        quiet_tenants(&cell);
        cell.measure(2).await;
        cell.set_flush(50);
        cell.measure(8).await;
        let slow = cell.measure(4).await;
        let goodput = served(&slow) / 4;
        assert!(goodput >= CAPACITY * 80 / 100, "{goodput}/s");

        cell.set_flush(2);
        cell.measure(10).await;
        let list = p99(&cell.measure(3).await, &project("reader"));
        assert!(list < 60, "the limit stays high: {list} ms");
    });
}

#[test]
fn outage_is_refused_with_503_and_recovers() {
    world_sim::run(async {
        let cell = Cell::new();
        flood(&cell, 50, Manners::Ignores);
        cell.measure(2).await;
        cell.stop_store(10);
        cell.measure(5).await;
        let down = cell.measure(5).await;
        assert!(down.iter().filter(|outcome| outcome.refusal == Some(Cause::Overloaded)).count() > down.len() * 9 / 10);
        assert!(cell.admission.size().0 < 1300, "{:?}", cell.admission.size());
        quiet_tenants(&cell);
        cell.measure(2).await;
        let after = cell.measure(3).await;
        let (goodput, list) = (served(&after) / 3, p99(&after, &project("reader")));
        assert!(goodput >= CAPACITY * 80 / 100 && list < 80, "{goodput}/s, list {list} ms");
    });
}

#[test]
fn closed_loop_clients_are_never_refused() {
    world_sim::run(async {
        let cell = Cell::new();
        cell.clients(64, &project("busy"), Class::Create, Manners::Obeys, NO_PAUSE);
        cell.measure(1).await;
        let outcomes = cell.measure(3).await;
        assert_eq!(served(&outcomes), outcomes.len());
        assert!(outcomes.len() / 3 >= CAPACITY * 97 / 100, "{}", outcomes.len() / 3);
    });
}

#[test]
fn burst_is_served_on_a_flooded_slow_cell() {
    world_sim::run(async {
        let cell = Cell::new();
        cell.set_flush(200);
        flood(&cell, 50, Manners::Obeys);
        cell.measure(2).await;
        let (flow, retry) = (project("terraform"), RetryState::default());
        let results = join_all((0..128).map(|_| cell.request(&flow, Class::Create, &retry))).await;
        assert_eq!(results.iter().filter(|result| result.is_err()).count(), 0);
    });
}

#[test]
fn higher_priorities_do_not_starve_creates() {
    for (flow, class) in [(project("reader"), Class::Read), (Flow::Administrator("admin".into()), Class::Delete)] {
        world_sim::run(async move {
            let cell = Cell::new();
            cell.clients(600, &flow, class, Manners::Ignores, NO_PAUSE);
            cell.clients(64, &project("busy"), Class::Create, Manners::Obeys, NO_PAUSE);
            cell.clients(1, &project("quiet"), Class::Create, Manners::Obeys, Duration::from_millis(250));
            cell.measure(3).await;
            let outcomes = cell.measure(3).await;
            let (first, busy) = (served(&of(&outcomes, &flow)), served(&of(&outcomes, &project("busy"))));
            assert!(first > 0 && busy >= CAPACITY * 3 / 25, "{class:?}: {first} and {busy}");
            assert!(p99(&outcomes, &project("quiet")) < 150, "{class:?}");
        });
    }
}
