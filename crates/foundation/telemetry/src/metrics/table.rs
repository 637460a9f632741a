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
    /// Resources that servers hold on the nodes that accept servers, in the unit of the resource class.
    ALLOCATED = "mainstay_allocated_resources", Gauge ["zone", "class"];
    /// The size of the disks, images and backups in the recycle bin, by state: retained or releasing.
    BIN_BYTES = "mainstay_bin_data_bytes", Gauge ["state"];
    /// Deleted resources and connections that can be restored.
    BIN_ENTRIES = "mainstay_bin_entries", Gauge [];
    /// Entries that this process has released from the recycle bin. Every reason but expired is an early release.
    BIN_RELEASES = "mainstay_bin_releases_total", Counter ["reason"];
    /// Contents of images and backups without a reachable replica.
    BLOBS_UNAVAILABLE = "mainstay_blobs_unavailable", Gauge [];
    /// Contents of images and backups with too few reachable replicas.
    BLOBS_UNDER_REPLICATED = "mainstay_blobs_under_replicated", Gauge [];
    /// Always 1. The labels are the version and commit of this process, and the newest format level that it supports.
    BUILD_INFO = "mainstay_build_info", Gauge ["version", "commit", "format"];
    /// Events, by outcome: published, dropped (queue full), or unsigned.
    BUS_EVENTS = "mainstay_bus_events_total", Counter ["outcome"];
    /// The capacity of the nodes that accept servers, including overcommit, in the unit of the resource class.
    CAPACITY = "mainstay_capacity_resources", Gauge ["zone", "class"];
    /// When a certificate expires, in seconds since 1970.
    CERTIFICATE_EXPIRY = "mainstay_certificate_expiry_timestamp_seconds", Gauge ["holder", "certificate"];
    /// The least by which the clock of a process is ahead of the control hosts' clocks.
    CLOCK_SKEW = "mainstay_clock_skew_seconds", Gauge ["peer"];
    /// Commits of this process to etcd, and their shortcuts and retries, by event. Many of lost_race show contention.
    ETCD_ENGINE_EVENTS = "mainstay_etcd_engine_events_total", Counter ["event"];
    /// The size of the largest database file of etcd's members, including free pages.
    ETCD_FILE = "mainstay_etcd_file_bytes", Gauge [];
    /// The part of etcd's database that holds records and history.
    ETCD_IN_USE = "mainstay_etcd_in_use_bytes", Gauge [];
    /// 1 if a member of etcd is the leader, otherwise 0.
    ETCD_MEMBER_LEADER = "mainstay_etcd_member_leader", Gauge ["member"];
    /// 1 if a member of etcd responds, otherwise 0.
    ETCD_MEMBER_UP = "mainstay_etcd_member_up", Gauge ["member"];
    /// The lowest quota of etcd's members.
    ETCD_QUOTA = "mainstay_etcd_quota_bytes", Gauge [];
    /// The format level of the cell, as this process knows it.
    FORMAT_LEVEL = "mainstay_format_level", Gauge [];
    /// CPU time of a guest's process. The labels are the ids of its server and project.
    GUEST_CPU = "mainstay_guest_cpu_seconds_total", Counter ["node", "server", "project"];
    /// Bytes of a guest's disk, by direction: read or write. The disk is root, rescue, cd, config-drive, or the id of a volume.
    GUEST_DISK_BYTES = "mainstay_guest_disk_bytes_total", Counter ["node", "server", "project", "disk", "direction"];
    /// Failed requests of a guest's disk.
    GUEST_DISK_ERRORS = "mainstay_guest_disk_errors_total", Counter ["node", "server", "project", "disk"];
    /// Requests of a guest's disk, by direction: read or write.
    GUEST_DISK_REQUESTS = "mainstay_guest_disk_requests_total", Counter ["node", "server", "project", "disk", "direction"];
    /// The memory size of a running guest.
    GUEST_MEMORY = "mainstay_guest_memory_bytes", Gauge ["node", "server", "project"];
    /// The host memory that a guest's process occupies.
    GUEST_MEMORY_RESIDENT = "mainstay_guest_memory_resident_bytes", Gauge ["node", "server", "project"];
    /// Bytes of a guest's NIC, by direction as the guest sees it: receive or transmit.
    GUEST_NETWORK_BYTES = "mainstay_guest_network_bytes_total", Counter ["node", "server", "project", "port", "direction"];
    /// Dropped packets of a guest's NIC, by direction: receive or transmit.
    GUEST_NETWORK_DROPS = "mainstay_guest_network_drops_total", Counter ["node", "server", "project", "port", "direction"];
    /// Packets of a guest's NIC, by direction: receive or transmit.
    GUEST_NETWORK_PACKETS = "mainstay_guest_network_packets_total", Counter ["node", "server", "project", "port", "direction"];
    /// 1 if a guest's QEMU did not respond in time, otherwise 0. Its disk metrics are then missing.
    GUEST_UNRESPONSIVE = "mainstay_guest_unresponsive", Gauge ["node", "server", "project"];
    /// The number of vCPUs of a running guest.
    GUEST_VCPUS = "mainstay_guest_vcpus", Gauge ["node", "server", "project"];
    /// Busy time of all CPUs of a node's host.
    HOST_CPU = "mainstay_host_cpu_seconds_total", Counter ["node"];
    /// The number of CPUs of a node's host.
    HOST_CPUS = "mainstay_host_cpus", Gauge ["node"];
    /// Bytes of all disks of a node's host, by direction: read or write.
    HOST_DISK_BYTES = "mainstay_host_disk_bytes_total", Counter ["node", "direction"];
    /// The memory size of a node's host.
    HOST_MEMORY = "mainstay_host_memory_bytes", Gauge ["node"];
    /// The memory of a node's host that is not available to new processes.
    HOST_MEMORY_USED = "mainstay_host_memory_used_bytes", Gauge ["node"];
    /// Bytes of all physical NICs of a node's host, by direction: receive or transmit.
    HOST_NETWORK_BYTES = "mainstay_host_network_bytes_total", Counter ["node", "direction"];
    /// The size of the file system that holds a node's disks.
    HOST_STORAGE = "mainstay_host_storage_bytes", Gauge ["node"];
    /// The free space of the file system that holds a node's disks.
    HOST_STORAGE_FREE = "mainstay_host_storage_free_bytes", Gauge ["node"];
    /// Requests to the public API.
    HTTP = "mainstay_http_seconds", Seconds ["method", "route", "status"];
    /// When this control host last completed a scheduled backup, in seconds since 1970. Missing if it never has.
    LAST_BACKUP = "mainstay_last_backup_timestamp_seconds", Gauge [];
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
    /// 0 if an operator has disabled or drained a node, otherwise 1.
    NODE_ENABLED = "mainstay_node_enabled", Gauge ["node"];
    /// 0 if a node cannot start guests, otherwise 1.
    NODE_SELF_CHECK = "mainstay_node_self_check_ok", Gauge ["node"];
    /// Servers on a node.
    NODE_SERVERS = "mainstay_node_servers", Gauge ["node"];
    /// 1 if a node's agent is alive, otherwise 0. Removed nodes are not listed.
    NODE_UP = "mainstay_node_up", Gauge ["node"];
    /// Nodes, by state: up (accepts servers), disabled, failing (cannot start guests), or down.
    NODES = "mainstay_nodes", Gauge ["state"];
    /// Operations of the whole cell whose current step has failed, and is retried.
    OPERATIONS_STUCK = "mainstay_operations_stuck", Gauge [];
    /// Spans offered to the trace collector, by outcome: sent, dropped (queue full), or given up.
    OTLP_SPANS = "mainstay_otlp_spans_total", Counter ["outcome"];
    /// Problems in `mainstay status`, by kind and subject. Only the first 500 subjects of each kind.
    PROBLEM_SUBJECTS = "mainstay_problem_subjects", Gauge ["kind", "severity", "subject"];
    /// Problems in `mainstay status`, by kind. Every kind is listed, with 0 if it is absent.
    PROBLEMS = "mainstay_problems", Gauge ["kind", "severity"];
    /// Calls of other processes being served.
    RPC_OPEN = "mainstay_rpc_in_flight", Gauge [];
    /// Calls of other processes refused before they began.
    RPC_REFUSED = "mainstay_rpc_refused_total", Counter ["reason"];
    /// Calls of other processes served, by method and verdict: ok, no, not-now, or unknown.
    RPC_SERVED = "mainstay_rpc_served_seconds", Seconds ["method", "verdict"];
    /// Servers of the cell.
    SERVERS = "mainstay_servers", Gauge [];
    /// Operations and node commands refused because of their signatures, by target (operation or command) and reason.
    SIGNATURE_REFUSALS = "mainstay_signature_refusals_total", Counter ["target", "reason"];
    /// Steps of requests, by name.
    SPANS = "mainstay_span_seconds", Seconds ["span", "outcome"];
    /// The age of the status from which this process derives the metrics of the whole cell.
    STATUS_AGE = "mainstay_status_age_seconds", Gauge [];
    /// 1 if the store responds to this process, otherwise 0.
    STORE_AVAILABLE = "mainstay_store_available", Gauge [];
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
    /// Reloads of this process's view, by cause: gap (its watch could not continue), or audit (it differed from the store).
    VIEW_RELOADS = "mainstay_view_reloads_total", Counter ["cause"];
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
