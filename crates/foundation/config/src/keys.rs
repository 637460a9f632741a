//! The table of all keys. To add one, add a line here and read it with [`Settings`].
//!
//! [`Settings`]: crate::Settings

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::clients::ClientKeys;
use crate::key::{
    Key, Spec, boolean, bucket, choice, client_keys, duration, integer, local, name, networks, nfs_pools, origins,
    physnets, pools, ratio, role_names, syslog, unicast_address, urls, webhook, weights, words,
};
use crate::networks::Networks;
use crate::scope::Level::{self, Cell, Node, Role, Zone};
use crate::value::{Bucket, NfsPools, Physnets, Pools, Ratio, RoleNames, Syslog, Unit, Weights, Words};

/// For keys that concern every process.
const ANYWHERE: &[Level] = &[Cell, Zone, Role, Node];
/// For keys that concern nodes, whichever process decides about them.
const NODES: &[Level] = &[Cell, Zone, Node];
/// For keys that concern processes of one role, and may differ between zones.
const ZONES: &[Level] = &[Cell, Zone];
/// For keys on which all processes must agree.
const CELL: &[Level] = &[Cell];

/// The longest validity of a token, in hours.
pub const TOKEN_HOURS_MAX: u64 = 24;
/// The longest retention of the recycle bin, in days.
pub const BIN_RETENTION_DAYS_MAX: u64 = 365;

/// Filters that can exclude hosts.
const FILTERS: &[&str] = &["aggregates", "groups", "tenants", "traits", "zones"];
/// Weighers that can rank them.
const WEIGHERS: &[&str] = &["balance", "groups", "holes", "images", "pack", "spread", "tenants", "traits", "zones"];

/// Declares each key once: as a static of its type, and as a row of [`TABLE`].
macro_rules! table {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty = $text:literal, $shape:expr, schema $schema:literal, $levels:ident;)+) => {
        $($(#[doc = $doc])+ pub static $name: Key<$type> = Key::new($text, concat!($($doc),+), $shape, $schema, $levels);)+

        /// Every key, in the order of their names.
        pub static TABLE: &[&Spec] = &[$($name.spec()),+];
    };
}

table! {
    /// The maximum number of client connections of one API process. At the limit, the project or client address with
    /// the most connections loses one. Capped at half of the process's open file limit.
    API_CONNECTIONS_MAX: u64 = "api.connections_max", integer("connections", 16, 1_000_000, 2048), schema 1, ZONES;
    /// Origins whose web pages may use the public API from a browser. Empty: none.
    API_ORIGINS: Arc<str> = "api.origins", origins(64), schema 1, ZONES;
    /// The header in which trusted proxies name the client. The other header is ignored.
    API_PROXY_HEADER: &'static str = "api.proxy_header",
        choice(&["x-forwarded-for", "forwarded"], "x-forwarded-for"), schema 1, ZONES;
    /// Addresses and networks of the HTTP proxies whose api.proxy_header is believed. Empty: a client's address is that
    /// of its connection. An entry with a port applies only to API processes that listen on that port.
    API_TRUSTED_PROXIES: Networks = "api.trusted_proxies", networks(64), schema 1, ZONES;
    /// An unused address in a subnet of all control hosts. One healthy host holds it, and the catalog names it unless
    /// --public-url is set. Empty: none.
    API_VIRTUAL_IP: Option<IpAddr> = "api.virtual_ip", unicast_address(), schema 1, CELL;
    /// The VRRP router id of api.virtual_ip. Cells on one link need different ones. 0: the last byte of the address.
    API_VIRTUAL_ROUTER_ID: u64 = "api.virtual_router_id", integer("VRID", 0, 255, 0), schema 1, CELL;
    /// An S3 bucket that receives the audit log as JSON lines. Empty: none. Coordinators read the credentials from their
    /// environment.
    AUDIT_BUCKET: Option<Bucket> = "audit.bucket", bucket(), schema 1, CELL;
    /// How long audit log entries are retained. Usage reports reach back no further.
    AUDIT_RETENTION_DAYS: u64 = "audit.retention_days", integer("days", 1, 36_500, 400), schema 1, CELL;
    /// A syslog receiver for the audit log. Empty: none.
    AUDIT_SYSLOG: Option<Syslog> = "audit.syslog", syslog(), schema 1, CELL;
    /// How many entries with data the recycle bin retains for all projects, and how many without.
    BIN_CELL_ENTRIES: u64 = "bin.cell_entries", integer("entries", 1, 10_000_000, 50_000), schema 1, CELL;
    /// Whether a search for the id of a server in the recycle bin finds it, as `openstack server restore ID` requires.
    /// `openstack server show ID` sends the same requests, so it then shows the status `DELETED` instead of failing.
    FIND_DELETED_SERVERS: bool = "bin.find_servers_by_id", boolean(false), schema 1, CELL;
    /// How many entries with data the recycle bin retains per project, and how many without.
    BIN_PROJECT_ENTRIES: u64 = "bin.project_entries", integer("entries", 1, 10_000_000, 10_000), schema 1, CELL;
    /// The maximum size of a project's disks, images and backups in the recycle bin.
    BIN_PROJECT_GIB: u64 = "bin.project_gib", integer("GiB", 1, 1_000_000_000, 100_000), schema 1, CELL;
    /// How long a deleted resource can be restored, unless its project has its own retention. 0: deletions are final. A change
    /// applies to later deletions.
    BIN_RETENTION: Duration = "bin.retention_seconds",
        duration(Unit::Seconds, 0, BIN_RETENTION_DAYS_MAX * 86_400, Duration::from_secs(86_400)), schema 1, CELL;
    /// `mainstay restore` sets it to false. Until it is true, the cell takes no backup of itself, changes no bucket, exports no
    /// audit log, runs no fence program, has no virtual IP, and gives new nodes no pools. Never set it in a rehearsal.
    REPLACES_ORIGINAL: bool = "cell.replaces_original", boolean(true), schema 1, CELL;
    /// How long a guest may take to release a volume or a NIC that is being detached. The request is repeated meanwhile.
    DEVICE_RELEASE: u64 = "compute.device_release_seconds", integer("seconds", 1, 3600, 160), schema 1, CELL;
    /// The overcommit ratio for a node's memory.
    MEMORY_RATIO: Ratio = "compute.memory_ratio", ratio(100, 16_000, 1000), schema 1, NODES;
    /// Memory of a node that is reserved for the host.
    RESERVED_MEMORY: u64 = "compute.reserved_memory_mib", integer("MiB", 0, 16 << 20, 0), schema 1, NODES;
    /// The overcommit ratio for a node's CPUs. Most guests are idle most of the time.
    VCPU_RATIO: Ratio = "compute.vcpu_ratio", ratio(100, 64_000, 16_000), schema 1, NODES;
    /// Whether coordinators record operations, so that `mainstay replay` can run them again from a bundle.
    RECORD_OPERATIONS: bool = "coordinator.record_operations", boolean(true), schema 1, ZONES;
    /// The most commands that one coordinator has in progress on nodes, and the most operations that it computes at the
    /// same time. Others wait, in equal shares by project.
    OPERATIONS_MAX: u64 = "coordinator.works_max", integer("operations", 1, 65_536, 1024), schema 1, ZONES;
    /// How long DNS clients may cache an answer.
    DNS_TTL: Duration = "dns.ttl_seconds", duration(Unit::Seconds, 0, 3600, Duration::from_secs(1)), schema 1, CELL;
    /// How long a login through an identity provider authorizes a user, unless the provider has its own
    /// `authorization_ttl`. The user's tokens, credentials and trusts then stop working until the next login.
    AUTHORIZATION_MINUTES: u64 = "identity.authorization_minutes",
        integer("minutes", 1, 5_256_000, 1440), schema 1, CELL;
    /// The roles that the managers and administrators of a domain may grant in it, in addition to manager, member and
    /// reader. A role that implies admin or service is never granted.
    DOMAIN_ROLES: RoleNames = "identity.domain_grantable_roles", role_names(64), schema 1, CELL;
    /// The number of users of an identity provider, and of projects in a domain, at which logins create no more.
    FEDERATED_USERS_MAX: u64 = "identity.federated_users_max",
        integer("users", 1, 1_000_000_000, 100_000), schema 1, CELL;
    /// How many wrong passwords or passcodes in a row lock a user. 0: any number may be tried.
    LOCKOUT_FAILURES: u64 = "identity.lockout_failures", integer("failures", 0, 1000, 0), schema 1, CELL;
    /// How long a user stays locked. 0: until an administrator enables the user again.
    LOCKOUT_SPAN: Duration = "identity.lockout_seconds",
        duration(Unit::Seconds, 0, 31_536_000, Duration::from_secs(1800)), schema 1, CELL;
    /// Whether users must replace a password that an administrator has set before they can log in.
    PASSWORD_CHANGE_FIRST: bool = "identity.password_change_first", boolean(false), schema 1, CELL;
    /// How long a new password is valid. 0: it does not expire.
    PASSWORD_DAYS: u64 = "identity.password_days", integer("days", 0, 3650, 0), schema 1, CELL;
    /// How many of a user's most recent passwords, including the current one, cannot be reused. 0: all can be reused.
    PASSWORD_HISTORY: u64 = "identity.password_history", integer("passwords", 0, 24, 0), schema 1, CELL;
    /// How long users must keep a password that they chose themselves. 0: they can change it at any time.
    PASSWORD_MIN_DAYS: u64 = "identity.password_min_days", integer("days", 0, 3650, 0), schema 1, CELL;
    /// The name of the cell's region in the catalog. Clients that state another region find no endpoints.
    REGION_NAME: Arc<str> = "identity.region", name("RegionOne"), schema 1, CELL;
    /// How long new tokens are valid. A token that was issued in exchange for another expires no later than that one.
    TOKEN_SPAN: Duration = "identity.token_hours",
        duration(Unit::Hours, 1, TOKEN_HOURS_MAX, Duration::from_secs(3600)), schema 1, CELL;
    /// The dashboards that may receive a token after a login through an identity provider, each as the exact URL in its
    /// `origin` parameter: `https://HOST/auth/websso/` for Horizon. The console needs no entry.
    TRUSTED_DASHBOARDS: Arc<str> = "identity.trusted_dashboards", urls(), schema 1, CELL;
    /// An S3 bucket that stores a replica of each image and backup. Empty: none. The API processes read the credentials
    /// from their environment.
    IMAGE_BUCKET: Option<Bucket> = "image.bucket", bucket(), schema 1, CELL;
    /// The number of replicas of each image, each on a different API process, if there are enough. The replica in
    /// image.bucket counts as one.
    IMAGE_COPIES: u64 = "image.copies", integer("copies", 1, 5, 2), schema 1, CELL;
    /// Non-public addresses and networks, optionally with ports, from which users may import images, such as a mirror
    /// in your data centre. An entry without a port allows all ports. Public addresses are always allowed on ports 80
    /// and 443.
    IMAGE_IMPORT_FROM: Networks = "image.import_from", networks(64), schema 1, CELL;
    /// How often every replica of an image or a backup is read and compared with its checksum, also in a bucket.
    IMAGE_SCRUB_INTERVAL: Duration = "image.scrub_interval_seconds",
        duration(Unit::Seconds, 1, 315_360_000, Duration::from_secs(30 * 86_400)), schema 1, CELL;
    /// The rate at which each API process reads for that. 0 disables the scrub.
    IMAGE_SCRUB_RATE: u64 = "image.scrub_rate_mib", integer("MiB per second", 0, 100_000, 20), schema 1, CELL;
    /// How long an API process may be down before its images are replicated elsewhere.
    IMAGE_SETTLE: Duration = "image.settle_seconds",
        duration(Unit::Seconds, 1, 86_400, Duration::from_secs(60)), schema 1, CELL;
    /// The maximum size of an image's file, before and after unpacking. It applies to server snapshots, shelved servers
    /// and uploaded volumes too.
    IMAGE_SIZE_MAX_GIB: u64 = "image.size_max_gib", integer("GiB", 1, 65_536, 65_536), schema 1, CELL;
    /// The maximum number of address groups of a project.
    LIMIT_ADDRESS_GROUPS: u64 = "limits.address_groups",
        integer("address groups", 0, 1_000_000_000, 100), schema 1, CELL;
    /// The maximum number of address scopes of a project whose quota address_scope is not set.
    LIMIT_ADDRESS_SCOPES: u64 = "limits.address_scopes",
        integer("address scopes", 0, 1_000_000_000, 1000), schema 1, CELL;
    /// The maximum number of application credentials of a user.
    LIMIT_APPLICATION_CREDENTIALS: u64 = "limits.application_credentials",
        integer("credentials", 0, 1_000_000_000, 1000), schema 1, CELL;
    /// The maximum number of unused console tickets of a project. The projects of a domain may have ten times as many
    /// together.
    LIMIT_CONSOLE_TICKETS: u64 = "limits.console_tickets",
        integer("tickets", 1, 1_000_000_000, 5000), schema 1, CELL;
    /// The maximum number of EC2, TOTP and other credentials of a user.
    LIMIT_CREDENTIALS: u64 = "limits.credentials",
        integer("credentials", 0, 1_000_000_000, 1000), schema 1, CELL;
    /// How many ids of deleted images are retained per project. A retained id cannot be used for a new image.
    LIMIT_DELETED_IMAGES: u64 = "limits.deleted_images",
        integer("ids", 1, 1_000_000_000, 10_000), schema 1, CELL;
    /// How many deleted servers are retained per project. The cell retains five times as many in total.
    LIMIT_DELETED_SERVERS: u64 = "limits.deleted_servers",
        integer("servers", 1, 1_000_000_000, 10_000), schema 1, CELL;
    /// The maximum size of the records of a domain, with its projects and users. Resources of ordinary size that have a
    /// quota do not count.
    LIMIT_DOMAIN_MIB: u64 = "limits.domain_mib",
        integer("MiB", 1, 1_000_000_000, 384), schema 1, CELL;
    /// The maximum number of groups in a domain. It applies to the domain's managers, and not to administrators.
    LIMIT_GROUPS: u64 = "limits.groups",
        integer("groups", 0, 1_000_000_000, 5000), schema 1, CELL;
    /// The size of a domain's server actions, or of its ids of deleted images, above which they are trimmed to 16 per
    /// server or project in the projects that have more than a fiftieth of it.
    LIMIT_HISTORY_MIB: u64 = "limits.history_mib",
        integer("MiB", 1, 1_000_000_000, 100), schema 1, CELL;
    /// The maximum size of a project's requests with an idempotency key of the last day. The projects of a domain may
    /// have three times as much together.
    LIMIT_IDEMPOTENCY_KIB: u64 = "limits.idempotency_kib",
        integer("KiB", 1, 1_000_000_000, 100_000), schema 1, CELL;
    /// The maximum number of images of a project whose quota image_count_total is not set.
    LIMIT_IMAGES: u64 = "limits.images",
        integer("images", 0, 1_000_000_000, 10_000), schema 1, CELL;
    /// The maximum size of the records of a project. Resources of ordinary size that have a quota do not count.
    LIMIT_PROJECT_MIB: u64 = "limits.project_mib",
        integer("MiB", 1, 1_000_000_000, 64), schema 1, CELL;
    /// The maximum number of projects in a domain. It applies to the domain's managers, and not to administrators.
    LIMIT_PROJECTS: u64 = "limits.projects",
        integer("projects", 0, 1_000_000_000, 500), schema 1, CELL;
    /// How many revocations of single tokens are stored per user, and ten times as many per domain. Above that,
    /// revoking a token also revokes the user's older tokens.
    LIMIT_REVOKED_TOKENS: u64 = "limits.revoked_tokens",
        integer("tokens", 1, 1_000_000_000, 50_000), schema 1, CELL;
    /// The maximum number of secrets of a project, and of containers, unless its key manager quota is set.
    LIMIT_SECRETS: u64 = "limits.secrets", integer("secrets", 0, 1_000_000_000, 2000), schema 1, CELL;
    /// How many actions are retained per server. A new action replaces the oldest.
    LIMIT_SERVER_ACTIONS: u64 = "limits.server_actions",
        integer("actions", 16, 1_000_000_000, 500), schema 1, CELL;
    /// The maximum number of subnet pools of a project whose quota subnetpool is not set.
    LIMIT_SUBNET_POOLS: u64 = "limits.subnet_pools",
        integer("subnet pools", 0, 1_000_000_000, 1000), schema 1, CELL;
    /// The maximum number of trunks of a project whose quota trunk is not set.
    LIMIT_TRUNKS: u64 = "limits.trunks", integer("trunks", 0, 1_000_000_000, 1000), schema 1, CELL;
    /// The maximum number of trusts of a trustor.
    LIMIT_TRUSTS: u64 = "limits.trusts",
        integer("trusts", 0, 1_000_000_000, 10_000), schema 1, CELL;
    /// The maximum size of the records of a user or group: credentials, trusts, key pairs, role assignments and
    /// memberships.
    LIMIT_USER_MIB: u64 = "limits.user_mib",
        integer("MiB", 1, 1_000_000_000, 16), schema 1, CELL;
    /// The maximum number of users in a domain. It applies to the domain's managers, and not to administrators.
    LIMIT_USERS: u64 = "limits.users",
        integer("users", 0, 1_000_000_000, 10_000), schema 1, CELL;
    /// How many messages about failed volume operations are retained per project. A new message replaces the oldest.
    LIMIT_VOLUME_MESSAGES: u64 = "limits.volume_messages",
        integer("messages", 1, 10_000, 200), schema 1, CELL;
    /// How long a process may take to reconnect before it counts as unreachable.
    LIVENESS_GRACE: Duration = "liveness.grace_ms",
        duration(Unit::Millis, 1000, 60_000, Duration::from_millis(3000)), schema 1, CELL;
    /// The least severe messages that are logged. A process that was started with MAINSTAY_LOG ignores this.
    LOG_LEVEL: &'static str = "log.level",
        choice(&["off", "error", "warn", "info", "debug", "trace"], "info"), schema 1, ANYWHERE;
    /// The keys of the clients that may read metrics over TLS. `mainstay monitoring` adds and removes them.
    METRICS_CLIENTS: ClientKeys = "metrics.clients", client_keys(16), schema 1, CELL;
    /// Whether QEMU slows down the vCPUs of a guest that changes its memory faster than a live migration sends it.
    MIGRATION_AUTO_CONVERGE: bool = "migration.auto_converge", boolean(true), schema 1, NODES;
    /// The most that one migration sends per second, of disks or memory. 0: no limit. The source's value applies.
    MIGRATION_BANDWIDTH: u64 = "migration.bandwidth_mib", integer("MiB per second", 0, 1 << 20, 0), schema 1, NODES;
    /// The number of parallel connections (multifd) for the memory of a live migration. The destination's value applies.
    MIGRATION_CHANNELS: u64 = "migration.channels", integer("connections", 1, 16, 4), schema 1, NODES;
    /// The longest pause at the end of a live migration. The allowed pause starts at 300 ms, and rises to this value
    /// while the migration does not converge. The source's value applies.
    MIGRATION_DOWNTIME_MAX: Duration = "migration.downtime_max_ms",
        duration(Unit::Millis, 10, 2_000_000, Duration::from_secs(2)), schema 1, NODES;
    /// The network for migrations of servers, in which each node uses its own address: `10.9.0.0/24`. A node without
    /// such an address refuses migrations. Empty: the addresses of the agents.
    MIGRATION_NETWORK: Networks = "migration.network", networks(8), schema 1, NODES;
    /// The action at migration.timeout_seconds: "abort" leaves the server on its source, and "force" pauses it until
    /// the rest of its memory is sent.
    MIGRATION_TIMEOUT_ACTION: &'static str = "migration.timeout_action", choice(&["abort", "force"], "abort"), schema 1, NODES;
    /// How long a live migration may send memory. 0: ten minutes, plus 30 seconds for each GiB of memory, or more under
    /// a low migration.bandwidth_mib. The source's value applies.
    MIGRATION_TIMEOUT: Duration = "migration.timeout_seconds",
        duration(Unit::Seconds, 0, 604_800, Duration::ZERO), schema 1, NODES;
    /// Encryption of guest traffic between nodes. With "wireguard", networks do not extend to nodes that lack support
    /// for it. "off" sends plaintext: use it only on a trusted underlay network.
    NETWORK_ENCRYPTION: &'static str = "network.encryption", choice(&["wireguard", "off"], "wireguard"), schema 1, CELL;
    /// The NIC or bond that `mainstay lan connect` has bridged, for hosts that join later. `auto`: the one with the host's
    /// address.
    LAN_INTERFACE: Arc<str> = "network.lan_interface", name("auto"), schema 1, CELL;
    /// The MTU of the underlay network between nodes. New tenant networks get this MTU minus the encapsulation
    /// overhead.
    UNDERLAY_MTU: u64 = "network.mtu", integer("bytes", 1500, 9216, 1500), schema 1, CELL;
    /// The physical networks of nodes, each with its host bridge: `physnet1:br-ex, physnet2:br-lan`. Administrators
    /// create provider networks on them, such as external networks.
    PHYSNETS: Physnets = "network.physnets", physnets(32), schema 1, NODES;
    /// How long a node must be unreachable before its fence program is run. 0: only on an operator's request.
    FENCE_SPAN: Duration = "node.fence_seconds", duration(Unit::Seconds, 0, 86_400, Duration::from_secs(60)), schema 1, CELL;
    /// How long a node with a lease in Ceph, and without a fence device, must be unreachable before that lease is revoked. Its
    /// servers start elsewhere 26 seconds later. 0: only on an operator's request, as also if node.fence_seconds is 0.
    ISOLATION_SPAN: Duration = "node.isolation_seconds",
        duration(Unit::Seconds, 0, 86_400, Duration::from_secs(5)), schema 1, CELL;
    /// The maximum number of concurrent RPCs that one process serves. Further calls are refused, and retried by their
    /// callers.
    CALLS_MAX: u64 = "rpc.calls_max", integer("calls", 64, 1_000_000, 4096), schema 1, ANYWHERE;
    /// Filters that exclude hosts for a server, in addition to free capacity and health. A zone's value applies to requests for
    /// that zone.
    FILTERS_OF_HOSTS: Words = "scheduler.filters",
        words(FILTERS, "aggregates, groups, tenants, traits, zones"), schema 1, ZONES;
    /// The address of a policy program on the scheduler's machine, which chooses hosts instead of the scheduler. Empty: none.
    POLICY_PROGRAM: Arc<str> = "scheduler.program", local(), schema 1, CELL;
    /// How long the policy program may take for a decision. After that the scheduler decides itself.
    POLICY_PROGRAM_WAIT: Duration = "scheduler.program_wait_ms",
        duration(Unit::Millis, 1, 1000, Duration::from_millis(50)), schema 1, CELL;
    /// How many suitable hosts are weighed for a decision, at most.
    HOSTS_WEIGHED: u64 = "scheduler.sample", integer("hosts", 1, 4096, 64), schema 1, ZONES;
    /// Weighers of a policy in shadow mode, which decides without effect. `mainstay sched shadow` compares it with the real
    /// one.
    SHADOW_WEIGHERS: Weights = "scheduler.shadow", weights(WEIGHERS, ""), schema 1, CELL;
    /// The address of a policy program in shadow mode, instead of weighers.
    SHADOW_PROGRAM: Arc<str> = "scheduler.shadow_program", local(), schema 1, CELL;
    /// How much each weigher counts when suitable hosts are ranked. A zone's value applies to requests for that zone.
    WEIGHERS_OF_HOSTS: Weights = "scheduler.weighers", weights(WEIGHERS, "groups=2, spread=1"), schema 1, ZONES;
    /// Whether a server that has stopped without its tenant's request is started again. Its metadata can override that.
    /// In a cell of an earlier release it is false until it is set.
    AUTO_RESTART: bool = "server.auto_restart", boolean(true), schema 1, CELL;
    /// The least time between two automatic starts on one node.
    RESTART_INTERVAL: u64 = "server.restart_interval_ms", integer("milliseconds", 0, 600_000, 1000), schema 1, CELL;
    /// The pool for the root disks of new servers: a Ceph or NFS pool. Such a server migrates without a copy of its
    /// disk, and is evacuated with its data. Empty: the hosts' local disks.
    ROOT_DISK_POOL: Pools = "server.root_disk_pool", pools(1), schema 1, CELL;
    /// The URL to which new and resolved problems are posted. `file:/PATH` names a file with the URL on each control host,
    /// which hides it from nodes. Empty: none.
    WEBHOOK: Arc<str> = "status.webhook", webhook(), schema 1, CELL;
    /// The size of all records from which creates are refused. A small disk or etcd quota lowers it. Each control process
    /// holds all records in memory.
    STORE_SIZE_LIMIT: u64 = "store.size_limit_mib", integer("MiB", 1, 1 << 20, 2048), schema 1, CELL;
    /// The shortest interval of a backup policy. Existing policies with a shorter one run at this interval.
    BACKUP_INTERVAL_MIN: u64 = "volume.backup_interval_min_seconds",
        integer("seconds", 1, 86_400, 900), schema 1, CELL;
    /// The NFS pools for volumes, each with the directory where the nodes have mounted its share. A volume type selects one
    /// with `volume_backend_name`.
    NFS_POOLS: NfsPools = "volume.nfs_pools", nfs_pools(32), schema 1, NODES;
    /// The Ceph pools that nodes share with an OpenStack cloud, whose disks `mainstay import openstack` adopts. A volume
    /// type selects one with `volume_backend_name`.
    OPENSTACK_POOLS: Pools = "volume.openstack_pools", pools(32), schema 1, NODES;
    /// The default pool for new volumes whose type names no backend: one of `volume.pools`, `volume.nfs_pools` or
    /// `volume.openstack_pools`. Empty: the hosts' local disks.
    DEFAULT_POOL: Pools = "volume.pool", pools(1), schema 1, CELL;
    /// The Ceph pools for volumes that nodes can access. A volume type selects one with `volume_backend_name`.
    POOLS: Pools = "volume.pools", pools(32), schema 1, NODES;
}

/// Keys that operators see under another name than the stored one, which is unchanged for compatibility with the
/// previous release: the stored name, and the displayed name.
const DISPLAY_NAMES: [(&str, &str); 3] = [
    ("coordinator.works_max", "coordinator.operations_max"),
    ("image.copies", "image.replicas"),
    ("image.settle_seconds", "image.replication_delay_seconds"),
];

/// The name to display for a key's stored name.
pub fn display_name(key: &str) -> &str {
    DISPLAY_NAMES.iter().find(|(stored, _)| *stored == key).map_or(key, |(_, displayed)| displayed)
}

/// The stored name of a key that is given under either of its names.
pub fn stored_name(key: &str) -> &str {
    DISPLAY_NAMES.iter().find(|(_, displayed)| *displayed == key).map_or(key, |(stored, _)| stored)
}

/// The key with this stored name.
pub fn find(name: &str) -> Option<&'static Spec> {
    TABLE.binary_search_by(|spec| spec.name.cmp(name)).ok().map(|position| TABLE[position])
}

/// The display name of the key that is most like `name`, if any is similar.
pub fn nearest(name: &str) -> Option<&'static str> {
    let distance = |known: &str| {
        // A name that is so much longer is not a typing error.
        let start: String = name.chars().take(2 * known.len()).collect();
        strsim::levenshtein(&start, known)
    };
    let close = TABLE.iter().map(|spec| display_name(spec.name)).map(|known| (distance(known), known)).min()?;
    (close.0 <= close.1.len() / 2).then_some(close.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_defaults_are_valid() {
        assert!(TABLE.is_sorted_by(|one, two| one.name < two.name));
        for spec in TABLE {
            let text = spec.kind.write(&spec.default());
            assert_eq!(spec.kind.parse(&text), Some(spec.default()), "{}", spec.name);
            assert!(spec.levels.is_sorted() && spec.levels.contains(&Cell) && spec.schema > 0, "{}", spec.name);
            assert!(spec.doc.trim().ends_with('.'), "{}: {}", spec.name, spec.doc);
        }
    }

    #[test]
    fn renamed_keys_are_found_under_both_names() {
        for (stored, displayed) in DISPLAY_NAMES {
            assert!(find(stored).is_some() && find(displayed).is_none(), "{stored}");
            assert_eq!(
                [stored_name(stored), stored_name(displayed), display_name(stored)],
                [stored, stored, displayed]
            );
        }
    }

    #[test]
    fn typo_suggests_the_nearest_key() {
        assert_eq!(nearest("compute.vpcu_ratio"), Some("compute.vcpu_ratio"));
        assert_eq!(nearest("vcpu_ratio"), Some("compute.vcpu_ratio"));
        assert_eq!(nearest("log.levle"), Some("log.level"));
        assert_eq!(nearest("colour"), None);
        assert_eq!(nearest(&"x".repeat(100_000)), None);
    }
}
