//! Publishes the effects of a process's limits: in its health report, for `mainstay status`, and as metrics.

use std::sync::Arc;
use std::time::Duration;

use proto::health::v1::LimitedClient;
use rpc::Health;
use store::View;
use store::tally::OwnerKind;
use store_admin::space::{Assessment, Monitor, Quota};
use telemetry::metrics::{Metric, Metrics, table};
use throttle::{Load, Report, Subject, Total};
use world::World;

/// The most pairs of a client and a limit in a health report.
const CLIENTS_MAX: usize = 64;
/// The most projects in the labels of a metric.
const PROJECTS_MAX: usize = 10;

/// A metric, and the function that reads its value from a `T`.
type Reading<T> = (&'static Metric, fn(&T) -> f64);

/// Publishes the refusals, delays and queues in `report`.
pub fn publish_limits(world: &World, report: &Report, health: &Health, metrics: &Metrics) {
    let (clock, recent) = (world.clone(), report.clone());
    health.limited(move || recent.recent(clock.now(), CLIENTS_MAX).into_iter().map(to_wire).collect());

    let totals: [Reading<Total>; 3] = [
        (&table::LIMIT_REFUSED, |total| total.refused as f64),
        (&table::LIMIT_DELAYED, |total| total.delayed as f64),
        (&table::LIMIT_DELAY, |total| total.waited.as_secs_f64()),
    ];
    for (metric, value) in totals {
        let report = report.clone();
        metrics.read(metric, move || report.totals().iter().map(|it| (vec![it.limit.to_owned()], value(it))).collect());
    }
    let loads: [Reading<Load>; 3] = [
        (&table::LIMIT_CONCURRENCY, |load| load.limit as f64),
        (&table::LIMIT_RUNNING, |load| load.running as f64),
        (&table::LIMIT_QUEUED, |load| load.queued as f64),
    ];
    for (metric, value) in loads {
        let report = report.clone();
        metrics.read(metric, move || {
            report.loads().into_iter().map(|(name, load)| (vec![name.to_owned()], value(&load))).collect()
        });
    }
    let (clock, report) = (world.clone(), report.clone());
    metrics.read(&table::LIMITED_PROJECTS, move || {
        let recent = report.recent(clock.now(), usize::MAX).into_iter();
        let projects = recent.filter(|it| matches!(it.who, Subject::Project(_))).take(PROJECTS_MAX);
        let samples = projects.flat_map(|it| {
            [("refused", it.refused), ("delayed", it.delayed)]
                .map(|(outcome, count)| ([it.limit, it.who.name(), outcome].map(str::to_owned).to_vec(), count as f64))
        });
        samples.collect()
    });
}

fn to_wire(limited: throttle::LimitedSubject) -> LimitedClient {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    LimitedClient {
        limit: limited.limit.to_owned(),
        kind: limited.who.kind().to_owned(),
        id: limited.who.name().to_owned(),
        refused: limited.refused,
        delayed: limited.delayed,
        longest_wait_us: micros(limited.longest_wait),
        first_ago_us: micros(limited.lasted),
        last_ago_us: micros(limited.ago),
    }
}

/// Publishes the size of the store and its limits.
pub fn publish_store_size(monitor: &Arc<Monitor>, view: &Arc<View>, metrics: &Metrics) {
    let sizes: [Reading<Assessment>; 3] = [
        (&table::STORE_SIZE, |store| store.size as f64),
        (&table::STORE_LIMIT, |store| store.limit() as f64),
        (&table::STORE_FULL, |store| f64::from(u8::from(store.is_full()))),
    ];
    for (metric, value) in sizes {
        let monitor = Arc::clone(monitor);
        metrics.read(metric, move || {
            // A scrape does not wait: the next one shows the result.
            drop(monitor.measure());
            vec![(Vec::new(), value(&monitor.assess()))]
        });
    }
    let etcd: [Reading<Quota>; 3] = [
        (&table::ETCD_FILE, |quota| quota.file as f64),
        (&table::ETCD_IN_USE, |quota| quota.in_use as f64),
        (&table::ETCD_QUOTA, |quota| quota.limit as f64),
    ];
    for (metric, value) in etcd {
        let monitor = Arc::clone(monitor);
        metrics
            .read(metric, move || Vec::from_iter(monitor.assess().capacity.quota().map(|it| (Vec::new(), value(it)))));
    }
    let view = Arc::clone(view);
    metrics.read(&table::STORE_PROJECTS, move || {
        let Ok(view) = view.try_complete() else { return Vec::new() };
        let largest = view.peek(|reader| reader.tally().map(|tally| tally.largest(OwnerKind::Project, PROJECTS_MAX)));
        let largest = largest.into_iter().flatten();
        largest.map(|(project, usage)| (vec![project.to_string()], store_admin::space::size_of(usage) as f64)).collect()
    });
}
