//! Reports the records that this process cannot decode: in `mainstay status`, in a metric and in its log.

use rpc::Health;
use store::{CompleteView, Reader};
use telemetry::metrics::{Metrics, table};
use telemetry::problems::ProblemKind;

/// Records that a report names.
const NAMED_MAX: usize = 5;

/// Reports undecodable records for as long as the process runs.
pub(super) fn report(view: &CompleteView, health: &Health, metrics: &Metrics) {
    if let Some(problem) = view.peek(problem) {
        tracing::error!("{problem}");
    }
    let reported = view.clone();
    let counted = view.clone();
    health.add_problem_source(ProblemKind::UnreadableRecords, move || Vec::from_iter(reported.peek(problem)));
    metrics.read(&table::UNREADABLE_RECORDS, move || {
        vec![(Vec::new(), counted.peek(|reader| reader.unreadable().len()) as f64)]
    });
}

fn problem(reader: &Reader<'_>) -> Option<String> {
    let count = reader.unreadable().len();
    let named: Vec<_> = reader.unreadable().take(NAMED_MAX).map(|(key, cause)| format!("{key} ({cause})")).collect();
    let more = if count > NAMED_MAX { format!(" and {} more", count - NAMED_MAX) } else { String::new() };
    (count > 0).then(|| {
        format!(
            "cannot read the records {}{more}. Requests that need them fail, and garbage collection is paused. Install the \
             release that wrote them, or restore a backup if they are damaged",
            named.join(", ")
        )
    })
}
