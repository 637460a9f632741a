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
    /// The format level of the cell, as this process knows it.
    FORMAT_LEVEL = "mainstay_format_level", Gauge [];
    /// Requests to the public API.
    HTTP = "mainstay_http_seconds", Seconds ["method", "route", "status"];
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
    /// Transactions that shared one sync of the embedded store.
    STORE_GROUPS = "mainstay_store_group_commits", Sizes [];
    /// Time to write and sync a group of transactions to the embedded store.
    STORE_SYNCS = "mainstay_store_sync_seconds", Seconds [];
    /// Stored records that this process cannot decode. Garbage collection is paused while there are any.
    UNREADABLE_RECORDS = "mainstay_unreadable_records", Gauge [];
    /// The store's revision that this process's view shows. Processes that differ for long do not follow the store.
    VIEW_REVISION = "mainstay_view_revision", Gauge [];
    /// Operations in progress, by workflow and state: running, waiting, failing, or undoing.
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
