//! Counts, amounts and durations of a process, in Prometheus' text format.
//!
//! Every metric is declared in one [`table`], from which the manual's page is generated. Its family is created once and
//! held by the code that counts; reading renders all families. Numbers that are already known elsewhere (such as the
//! operations in flight) are read on request, by [`Metrics::read`]. Names follow Prometheus' rules: base units
//! (seconds, bytes) and a `_total` suffix for counters. The values of a label must come from a small fixed set.

pub mod table;

use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use world::BoxFuture;

use crate::short_text::ShortText;

/// Upper bounds of the buckets of a duration, in microseconds: powers of four from 64 µs to about 67 s.
const BUCKETS_US: [u64; BUCKETS] =
    [64, 256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304, 16_777_216, 67_108_864];
/// Upper bounds of the buckets of a size: powers of two.
const BUCKETS_COUNT: [u64; BUCKETS] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024];
const BUCKETS: usize = 11;
/// Separates the label values in a series' key, and occurs in none of them.
const SEPARATOR: char = '\u{1f}';

#[derive(Default)]
struct Series {
    /// Events of a histogram, the count of a counter, the level of a gauge.
    count: AtomicU64,
    sum: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only rises.
    Counter,
    /// Rises and falls.
    Gauge,
    /// A histogram of durations.
    Seconds,
    /// A histogram of sizes.
    Sizes,
}

impl MetricKind {
    /// The Prometheus type name.
    pub fn type_name(self) -> &'static str {
        match self {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Seconds | MetricKind::Sizes => "histogram",
        }
    }
}

/// The declaration of a metric. Only the [`table`] can declare one.
#[derive(Debug)]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// Its type.
    pub kind: MetricKind,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    doc: &'static str,
}

impl Metric {
    /// Its help text.
    pub fn help(&self) -> &'static str {
        self.doc.trim()
    }
}

/// Label values and a number, read at scrape time.
pub type Sample = (Vec<String>, f64);
type ReadFn = Box<dyn Fn() -> Vec<Sample> + Send + Sync>;
type RefreshFn = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

struct Family {
    metric: &'static Metric,
    series: RwLock<AllSeries>,
    read: Option<ReadFn>,
}

/// The series of a family by key: in order for rendering, and hashed for counting.
#[derive(Default)]
struct AllSeries {
    sorted: BTreeMap<String, Arc<Series>>,
    hashed: HashMap<String, Arc<Series>>,
}

/// All families of a process. Cloning shares them.
#[derive(Clone, Default)]
pub struct Metrics {
    families: Arc<RwLock<BTreeMap<&'static str, Arc<Family>>>>,
    refreshes: Arc<RwLock<Vec<RefreshFn>>>,
}

/// Counts events.
#[derive(Clone)]
pub struct Counter(Arc<Family>);

/// A level that rises and falls.
#[derive(Clone)]
pub struct Gauge(Arc<Series>);

/// Counts and times events, or counts and sizes them.
#[derive(Clone)]
pub struct Histogram(Arc<Family>);

/// One series of a [`Histogram`] of durations. Recording needs no lookup and no lock.
pub(crate) struct DurationSeries(Arc<Series>);

/// Keeps a [`Gauge`] incremented until it is dropped.
pub struct GaugeGuard(Arc<Series>);

impl Metrics {
    /// A counter, created on the first call.
    pub fn counter(&self, metric: &'static Metric) -> Counter {
        Counter(self.family(metric, &[MetricKind::Counter], None))
    }

    /// A gauge without labels, created on the first call.
    pub fn gauge(&self, metric: &'static Metric) -> Gauge {
        Gauge(self.family(metric, &[MetricKind::Gauge], None).with_series(&[], Arc::clone))
    }

    /// A histogram of durations or sizes, created on the first call.
    pub fn histogram(&self, metric: &'static Metric) -> Histogram {
        Histogram(self.family(metric, &[MetricKind::Seconds, MetricKind::Sizes], None))
    }

    /// A counter or gauge whose values `read` returns at each scrape.
    pub fn read(&self, metric: &'static Metric, read: impl Fn() -> Vec<Sample> + Send + Sync + 'static) {
        drop(self.family(metric, &[MetricKind::Counter, MetricKind::Gauge], Some(Box::new(read))));
    }

    /// Registers `refresh`, which collects values that take time, for [`Metrics::read`] callbacks to return.
    pub fn before_scrape(&self, refresh: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        self.refreshes.write().push(Box::new(refresh));
    }

    /// One future for each function of [`Metrics::before_scrape`]. An endpoint runs them before [`Metrics::render`].
    pub fn refreshes(&self) -> Vec<BoxFuture<'static, ()>> {
        self.refreshes.read().iter().map(|refresh| refresh()).collect()
    }

    fn family(&self, metric: &'static Metric, kinds: &[MetricKind], read: Option<ReadFn>) -> Arc<Family> {
        debug_assert!(kinds.contains(&metric.kind), "{} is a {}", metric.name, metric.kind.type_name());
        let mut families = self.families.write();
        let make = || Arc::new(Family { metric, series: RwLock::default(), read });
        Arc::clone(families.entry(metric.name).or_insert_with(make))
    }

    /// Everything in Prometheus' text exposition format, version 0.0.4.
    pub fn render(&self) -> String {
        // Copied out, because a read callback may itself create a family.
        let families: Vec<_> = self.families.read().values().cloned().collect();
        let mut out = String::new();
        for family in families {
            let Metric { name, kind, labels: names, .. } = family.metric;
            let _infallible =
                writeln!(out, "# HELP {name} {}\n# TYPE {name} {}", family.metric.help(), kind.type_name());
            for (values, number) in family.read.iter().flat_map(|read| read()) {
                let labels = label_text(names, values.iter().map(String::as_str));
                let _infallible = writeln!(out, "{name}{} {number}", braces(&labels, None));
            }
            for (values, series) in &family.series.read().sorted {
                let labels = label_text(names, values.split(SEPARATOR));
                render_series(&mut out, name, *kind, &labels, series);
            }
        }
        out
    }
}

fn label_text<'a>(labels: &[&str], values: impl Iterator<Item = &'a str>) -> String {
    let mut text = String::new();
    for (label, value) in labels.iter().zip(values) {
        let comma = if text.is_empty() { "" } else { "," };
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let _infallible = write!(text, "{comma}{label}=\"{value}\"");
    }
    text
}

fn braces(labels: &str, le: Option<&str>) -> String {
    let le = le.map(|bound| format!("le=\"{bound}\"")).unwrap_or_default();
    match (labels.is_empty(), le.is_empty()) {
        (true, true) => String::new(),
        (false, false) => format!("{{{labels},{le}}}"),
        (true, false) | (false, true) => format!("{{{labels}{le}}}"),
    }
}

fn render_series(out: &mut String, name: &str, kind: MetricKind, labels: &str, series: &Series) {
    let unit = |number: u64| match kind {
        MetricKind::Seconds => Duration::from_micros(number).as_secs_f64().to_string(),
        MetricKind::Counter | MetricKind::Gauge | MetricKind::Sizes => number.to_string(),
    };
    let bounds = match kind {
        MetricKind::Counter | MetricKind::Gauge => {
            let count = series.count.load(Ordering::Relaxed);
            let _infallible = writeln!(out, "{name}{} {count}", braces(labels, None));
            return;
        }
        MetricKind::Seconds => BUCKETS_US,
        MetricKind::Sizes => BUCKETS_COUNT,
    };
    let mut below = 0;
    for (bound, bucket) in bounds.iter().zip(&series.buckets) {
        below += bucket.load(Ordering::Relaxed);
        let _infallible = writeln!(out, "{name}_bucket{} {below}", braces(labels, Some(&unit(*bound))));
    }
    // Read after the buckets, and while others count: it may still be behind them, and the format forbids that.
    let count = series.count.load(Ordering::Relaxed).max(below);
    let (all, plain) = (braces(labels, Some("+Inf")), braces(labels, None));
    let sum = unit(series.sum.load(Ordering::Relaxed));
    let _infallible = writeln!(out, "{name}_bucket{all} {count}\n{name}_sum{plain} {sum}\n{name}_count{plain} {count}");
}

/// Writes the key of the series with these label values.
fn write_key(key: &mut impl Write, values: &[&str]) -> fmt::Result {
    for (at, value) in values.iter().enumerate() {
        if at > 0 {
            key.write_char(SEPARATOR)?;
        }
        key.write_str(value)?;
    }
    Ok(())
}

impl Family {
    /// Passes the series with these label values to `update`, and creates it first if necessary.
    fn with_series<T>(&self, values: &[&str], update: impl FnOnce(&Arc<Series>) -> T) -> T {
        let (mut short, mut long) = (ShortText::default(), String::new());
        let key = if write_key(&mut short, values).is_ok() {
            short.as_str()
        } else {
            let _infallible = write_key(&mut long, values);
            long.as_str()
        };
        if let Some(series) = self.series.read().hashed.get(key) {
            return update(series);
        }
        let mut all = self.series.write();
        let series = Arc::clone(all.sorted.entry(key.to_owned()).or_default());
        all.hashed.insert(key.to_owned(), Arc::clone(&series));
        update(&series)
    }
}

impl Counter {
    /// One more event with these label values, in the order of the labels.
    pub fn count(&self, values: &[&str]) {
        self.add(values, 1);
    }

    /// Adds `more` events.
    pub fn add(&self, values: &[&str], more: u64) {
        self.0.with_series(values, |series| series.count.fetch_add(more, Ordering::Relaxed));
    }
}

impl Gauge {
    /// Increments the gauge until the returned guard is dropped.
    pub fn hold(&self) -> GaugeGuard {
        self.0.count.fetch_add(1, Ordering::Relaxed);
        GaugeGuard(Arc::clone(&self.0))
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Histogram {
    /// One more event with these label values that took `span`. For durations.
    pub fn record(&self, values: &[&str], span: Duration) {
        self.0.with_series(values, |series| series.record(span));
    }

    /// One more event with these label values, of `size` things. For sizes.
    pub fn size(&self, values: &[&str], size: u64) {
        self.0.with_series(values, |series| series.observe(size, &BUCKETS_COUNT));
    }

    /// The series with these label values, created on the first call. For durations.
    pub(crate) fn series(&self, values: &[&str]) -> DurationSeries {
        DurationSeries(self.0.with_series(values, Arc::clone))
    }
}

impl DurationSeries {
    /// One more event that took `span`.
    pub(crate) fn record(&self, span: Duration) {
        self.0.record(span);
    }
}

impl Series {
    fn record(&self, span: Duration) {
        self.observe(u64::try_from(span.as_micros()).unwrap_or(u64::MAX), &BUCKETS_US);
    }

    fn observe(&self, number: u64, bounds: &[u64; BUCKETS]) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(number, Ordering::Relaxed);
        if let Some(at) = bounds.iter().position(|bound| number <= *bound) {
            self.buckets[at].fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn metric(name: &'static str, kind: MetricKind, labels: &'static [&'static str]) -> Metric {
        Metric { name, kind, labels, doc: " For tests." }
    }

    #[test]
    fn buckets_are_cumulative_and_labels_are_escaped() {
        static CALLS: Metric = metric("calls_seconds", MetricKind::Seconds, &["method", "verdict"]);
        let metrics = Metrics::default();
        let calls = metrics.histogram(&CALLS);
        calls.record(&["a\"b", "ok"], Duration::from_micros(100));
        calls.record(&["a\"b", "ok"], Duration::from_secs(1000));
        let text = metrics.render();
        let labels = "method=\"a\\\"b\",verdict=\"ok\"";
        assert!(text.contains(&format!("calls_seconds_bucket{{{labels},le=\"0.000064\"}} 0\n")), "{text}");
        assert!(text.contains(&format!("calls_seconds_bucket{{{labels},le=\"67.108864\"}} 1\n")), "{text}");
        assert!(text.contains(&format!("calls_seconds_bucket{{{labels},le=\"+Inf\"}} 2\n")), "{text}");
        assert!(text.contains(&format!("calls_seconds_sum{{{labels}}} 1000.0001\n")), "{text}");
    }

    #[test]
    fn long_label_values_have_their_own_series() {
        static CALLS: Metric = metric("calls_total", MetricKind::Counter, &["method", "verdict"]);
        let (metrics, long) = (Metrics::default(), "m".repeat(300));
        ["ok", "no", "ok"].into_iter().for_each(|verdict| metrics.counter(&CALLS).count(&[&long, verdict]));
        let series =
            |verdict: &str, count: u32| format!("calls_total{{method=\"{long}\",verdict=\"{verdict}\"}} {count}\n");
        assert!(metrics.render().ends_with(&[series("no", 1), series("ok", 2)].concat()), "{}", metrics.render());
    }

    #[test]
    fn gauges_fall_and_callbacks_run_at_each_scrape() {
        static OPEN: Metric = metric("open", MetricKind::Gauge, &[]);
        static OPERATIONS: Metric = metric("works", MetricKind::Gauge, &["kind"]);
        let metrics = Metrics::default();
        let open = metrics.gauge(&OPEN);
        let held = open.hold();
        let asked = AtomicU64::new(0);
        metrics.read(&OPERATIONS, move || vec![(vec!["boot".into()], asked.fetch_add(1, Ordering::Relaxed) as f64)]);
        let text = metrics.render();
        assert!(text.contains("# HELP open For tests.\n# TYPE open gauge\nopen 1\n"), "{text}");
        assert!(text.contains("works{kind=\"boot\"} 0\n"), "{text}");
        drop(held);
        let text = metrics.render();
        assert!(text.contains("\nopen 0\n") && text.contains("works{kind=\"boot\"} 1\n"), "{text}");
    }
}
