//! The durations of spans, by name and outcome.
//!
//! Names are static, so the series of successful spans are cached by the address of the name. A name whose slot is taken
//! is looked up each time.

use std::sync::OnceLock;
use std::time::Duration;

use crate::metrics::{DurationSeries, Histogram, Metrics, table};

/// A prime, so that aligned addresses use all slots.
const SLOTS: usize = 509;

/// A name, and its series unless the name is not measured.
type Slot = OnceLock<(&'static str, Option<DurationSeries>)>;

pub(crate) struct SpanMetrics {
    seconds: Histogram,
    slots: Vec<Slot>,
}

impl SpanMetrics {
    pub(crate) fn new(metrics: &Metrics) -> SpanMetrics {
        SpanMetrics { seconds: metrics.histogram(&table::SPANS), slots: (0..SLOTS).map(|_| Slot::new()).collect() }
    }

    pub(crate) fn record(&self, name: &'static str, is_error: bool, took: Duration) {
        if !is_error {
            let find = || (name, is_measured(name).then(|| self.seconds.series(&[name, "ok"])));
            let (cached, series) = self.slots[name.as_ptr().addr() % SLOTS].get_or_init(find);
            if std::ptr::eq(*cached, name) {
                if let Some(series) = series {
                    series.record(took);
                }
                return;
            }
        }
        if is_measured(name) {
            self.seconds.record(&[name, if is_error { "error" } else { "ok" }], took);
        }
    }
}

/// Calls (`/package.Service/Method`) are counted where they are served, by their verdict.
fn is_measured(name: &str) -> bool {
    !name.starts_with('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_share_a_slot_have_their_own_series() {
        let (metrics, long) = (Metrics::default(), "boot server");
        let (spans, short) = (SpanMetrics::new(&metrics), &long[..4]);
        for (name, is_error) in [(long, false), (short, false), (long, false), (long, true), ("/a.B/C", false)] {
            spans.record(name, is_error, Duration::ZERO);
        }
        let text = metrics.render();
        let counts: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("mainstay_span_seconds_count")).collect();
        let expected = [
            r#"{span="boot",outcome="ok"} 1"#,
            r#"{span="boot server",outcome="error"} 1"#,
            r#"{span="boot server",outcome="ok"} 2"#,
        ];
        assert_eq!(counts, expected);
    }
}
