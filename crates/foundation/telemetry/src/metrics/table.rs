//! The table of all metrics. To add one, add a line here and count it with [`Metrics`].
//!
//! [`Metrics`]: super::Metrics

use super::{Metric, MetricKind};

/// Declares each metric once: as a static, and as a row of [`TABLE`]. Its comment is its help text.
macro_rules! table {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $kind:ident [$($label:literal),*];)+) => {
        $($(#[doc = $doc])+ pub static $name: Metric =
            Metric { name: $text, kind: MetricKind::$kind, labels: &[$($label),*], doc: concat!($($doc),+) };)+

        /// Every metric, in the order of their names.
        pub static TABLE: &[&Metric] = &[$(&$name),+];
    };
}

table! {
    /// Always 1. The labels are the version and commit of this process, and the newest format level that it supports.
    BUILD_INFO = "mainstay_build_info", Gauge ["version", "commit", "format"];
    /// Events, by outcome: published, dropped (queue full), or unsigned.
    BUS_EVENTS = "mainstay_bus_events_total", Counter ["outcome"];
    /// The size of the largest database file of etcd's members, including free pages.
    ETCD_FILE = "mainstay_etcd_file_bytes", Gauge [];
    /// The part of etcd's database that holds records and history.
    ETCD_IN_USE = "mainstay_etcd_in_use_bytes", Gauge [];
    /// The lowest quota of etcd's members.
    ETCD_QUOTA = "mainstay_etcd_quota_bytes", Gauge [];
    /// The format level of the cell, as this process knows it.
    FORMAT_LEVEL = "mainstay_format_level", Gauge [];
    /// Requests to the public API.
    HTTP = "mainstay_http_seconds", Seconds ["method", "route", "status"];
    /// The requests or operations that a limit currently allows at the same time.
    LIMIT_CONCURRENCY = "mainstay_limit_concurrency", Gauge ["limit"];
    /// Time that delayed requests have waited for a limit.
    LIMIT_DELAY = "mainstay_limit_delay_seconds_total", Counter ["limit"];
    /// Requests that a limit has delayed.
    LIMIT_DELAYED = "mainstay_limit_delayed_total", Counter ["limit"];
    /// Requests or operations in the queue of a limit.
    LIMIT_QUEUED = "mainstay_limit_queued", Gauge ["limit"];
    /// Requests that a limit has refused.
    LIMIT_REFUSED = "mainstay_limit_refused_total", Counter ["limit"];
    /// Requests or operations that a limit has admitted, and that have not ended.
    LIMIT_RUNNING = "mainstay_limit_running", Gauge ["limit"];
    /// Requests of the last one to two minutes, by outcome: refused or delayed. Only the 10 heaviest pairs of limit and project id.
    LIMITED_PROJECTS = "mainstay_limited_project_requests", Gauge ["limit", "project", "outcome"];
    /// Appends to the agent's log.
    LOG_APPENDS = "mainstay_log_appends_total", Counter [];
    /// Time spent writing and syncing the agent's log.
    LOG_BUSY = "mainstay_log_busy_seconds_total", Counter [];
    /// Bytes written to the agent's log.
    LOG_BYTES = "mainstay_log_bytes_total", Counter [];
    /// Syncs of the agent's log. Appends share them.
    LOG_SYNCS = "mainstay_log_syncs_total", Counter [];
    /// Spans offered to the trace collector, by outcome: sent, dropped (queue full), or given up.
    OTLP_SPANS = "mainstay_otlp_spans_total", Counter ["outcome"];
    /// Calls of other processes being served.
    RPC_OPEN = "mainstay_rpc_in_flight", Gauge [];
    /// Calls of other processes refused before they began.
    RPC_REFUSED = "mainstay_rpc_refused_total", Counter ["reason"];
    /// Calls of other processes served, by method and verdict: ok, no, not-now, or unknown.
    RPC_SERVED = "mainstay_rpc_served_seconds", Seconds ["method", "verdict"];
    /// Operations and node commands refused because of their signatures, by target (operation or command) and reason.
    SIGNATURE_REFUSALS = "mainstay_signature_refusals_total", Counter ["target", "reason"];
    /// Steps of requests, by name.
    SPANS = "mainstay_span_seconds", Seconds ["span", "outcome"];
    /// Bytes of keys and values written to the embedded store.
    STORE_BYTES = "mainstay_store_bytes_total", Counter [];
    /// Transactions committed to the embedded store.
    STORE_COMMITS = "mainstay_store_commits_total", Counter [];
    /// 1 while creates are refused because the store is full, otherwise 0.
    STORE_FULL = "mainstay_store_full", Gauge [];
    /// Transactions that shared one sync of the embedded store.
    STORE_GROUPS = "mainstay_store_group_commits", Sizes [];
    /// The size of all records from which creates are refused.
    STORE_LIMIT = "mainstay_store_limit_bytes", Gauge [];
    /// The size of the records of the 10 largest projects, by id.
    STORE_PROJECTS = "mainstay_store_project_bytes", Gauge ["project"];
    /// The size of all records in the store.
    STORE_SIZE = "mainstay_store_size_bytes", Gauge [];
    /// Time to write and sync a group of transactions to the embedded store.
    STORE_SYNCS = "mainstay_store_sync_seconds", Seconds [];
    /// Stored records that this process cannot decode. Garbage collection is paused while there are any.
    UNREADABLE_RECORDS = "mainstay_unreadable_records", Gauge [];
    /// The store's revision that this process's view shows. Processes that differ for long do not follow the store.
    VIEW_REVISION = "mainstay_view_revision", Gauge [];
    /// Operations in progress, by workflow and state: running, queued, waiting, failing, or undoing.
    OPERATIONS = "mainstay_works", Gauge ["kind", "state"];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_in_order_and_named_as_prometheus_asks() {
        assert!(TABLE.is_sorted_by(|one, two| one.name < two.name));
        for metric in TABLE {
            assert!(metric.name.starts_with("mainstay_") && metric.help().ends_with('.'), "{metric:?}");
            assert_eq!(metric.name.ends_with("_total"), metric.kind == MetricKind::Counter, "{metric:?}");
        }
    }
}
