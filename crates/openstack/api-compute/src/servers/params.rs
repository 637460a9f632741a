//! Query parameters of server lists: one table drives both filtering and the API description.
//!
//! Unknown parameters are ignored before 2.75 and rejected since. A parameter that the caller may not use is ignored.

use api::list::SEARCH;
use api::{Microversion, Param, Parameters};

use super::order::{Field, TimeField};

/// The effect of a parameter.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    /// Controls scope, pagination or sorting, and is read together with other parameters.
    Scope,
    /// A pattern that the name must match.
    Name,
    /// A part of the name, the id or an address.
    Search,
    /// A pattern that the description must match.
    Description,
    /// A pattern that an address must match.
    Address { v6: bool },
    /// A status.
    Status,
    /// The server id.
    Id,
    /// The earliest time of the last change.
    Since,
    /// The latest time of the last change.
    Before,
    /// Whether the server is locked.
    Locked,
    /// A list of tags: whether any one suffices, and whether the match is negated.
    Tags { any: bool, not: bool },
    /// Whether the server has a config drive.
    ConfigDrive,
    /// The exact value of a field.
    Is(Field),
    /// A timestamp, or a prefix of one.
    At(TimeField),
    /// Whether the disk's partition is grown: `AUTO` or `MANUAL`.
    DiskConfig,
    /// Not a valid filter; the request is rejected.
    Refused,
}

/// A parameter.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParamSpec {
    pub(super) name: &'static str,
    pub(super) effect: Effect,
    doc: &'static str,
    /// The first microversion (minor) in which it takes effect.
    since: u16,
    /// The first microversion (minor) in which it takes effect for non-administrators.
    non_admin_since: u16,
}

impl ParamSpec {
    const fn new(name: &'static str, effect: Effect, doc: &'static str) -> ParamSpec {
        ParamSpec { name, effect, doc, since: 1, non_admin_since: 1 }
    }

    const fn since(self, minor: u16) -> ParamSpec {
        ParamSpec { since: minor, ..self }
    }

    const fn for_non_admins_since(self, minor: u16) -> ParamSpec {
        ParamSpec { non_admin_since: minor, ..self }
    }

    const fn for_admins(self) -> ParamSpec {
        ParamSpec { non_admin_since: u16::MAX, ..self }
    }

    /// Whether it has an effect for this caller.
    pub(super) fn is_usable(&self, version: Microversion, admin: bool) -> bool {
        version.at_least(2, self.since) && (admin || version.at_least(2, self.non_admin_since))
    }
}

const REFUSED: &str = "Rejected: not a valid filter, as in Nova. For administrators.";

/// All parameters.
pub(super) const PARAMS: &[ParamSpec] = &[
    ParamSpec::new("all_tenants", Effect::Scope, "The servers of all projects. For administrators."),
    ParamSpec::new("project_id", Effect::Scope, "With `all_tenants`: only the servers of this project."),
    ParamSpec::new("tenant_id", Effect::Scope, "The old name of `project_id`."),
    ParamSpec::new("limit", Effect::Scope, "The maximum number of servers in the response, up to 1000."),
    ParamSpec::new("marker", Effect::Scope, "The id of the last server on the previous page."),
    ParamSpec::new("sort_key", Effect::Scope, "A field to sort by, `created_at` by default. May be repeated."),
    ParamSpec::new("sort_dir", Effect::Scope, "`asc` or `desc` (default), for each `sort_key`."),
    ParamSpec::new("name", Effect::Name, "A case-insensitive regular expression that matches part of the name."),
    ParamSpec::new("display_name", Effect::Name, "The same as `name`."),
    ParamSpec::new(SEARCH.name, Effect::Search, SEARCH.doc),
    ParamSpec::new("status", Effect::Status, "A status such as `ACTIVE`. May be repeated."),
    ParamSpec::new("flavor", Effect::Is(Field::Flavor), "The id of the flavor."),
    ParamSpec::new("image", Effect::Is(Field::Image), "The id of the image."),
    ParamSpec::new("ip", Effect::Address { v6: false }, "A regular expression that matches part of an IPv4 address."),
    ParamSpec::new("ip6", Effect::Address { v6: true }, "The same for IPv6. For administrators; since 2.5 for all.")
        .for_non_admins_since(5),
    ParamSpec::new(
        "reservation_id",
        Effect::Is(Field::Reservation),
        "The reservation id of the request that created the servers.",
    ),
    ParamSpec::new(
        "changes-since",
        Effect::Since,
        "The earliest time of the last change. Servers that were deleted since then are listed, too.",
    ),
    ParamSpec::new("changes-before", Effect::Before, "The latest time of the last change. Since 2.66.").since(66),
    ParamSpec::new("locked", Effect::Locked, "Whether the server is locked. Since 2.73.").since(73),
    ParamSpec::new(
        "tags",
        Effect::Tags { any: false, not: false },
        "Comma-separated tags; the server must have all. Since 2.26.",
    )
    .since(26),
    ParamSpec::new(
        "tags-any",
        Effect::Tags { any: true, not: false },
        "Tags; the server must have at least one. Since 2.26.",
    )
    .since(26),
    ParamSpec::new(
        "not-tags",
        Effect::Tags { any: false, not: true },
        "Tags; the server must lack at least one. Since 2.26.",
    )
    .since(26),
    ParamSpec::new(
        "not-tags-any",
        Effect::Tags { any: true, not: true },
        "Tags; the server must have none. Since 2.26.",
    )
    .since(26),
    ParamSpec::new("uuid", Effect::Id, "The id. For administrators.").for_admins(),
    ParamSpec::new("host", Effect::Is(Field::Host), "The host. For administrators.").for_admins(),
    ParamSpec::new("node", Effect::Is(Field::Host), "The same as `host`.").for_admins(),
    ParamSpec::new(
        "launch_index",
        Effect::Is(Field::LaunchIndex),
        "The server's index in its create request. For administrators.",
    )
    .for_admins(),
    ParamSpec::new("access_ip_v4", Effect::Is(Field::AccessV4), "Its `accessIPv4`. For administrators.").for_admins(),
    ParamSpec::new("access_ip_v6", Effect::Is(Field::AccessV6), "Its `accessIPv6`. For administrators.").for_admins(),
    ParamSpec::new("description", Effect::Description, "A regular expression in the description. For administrators.")
        .for_admins(),
    ParamSpec::new("display_description", Effect::Description, "The same as `description`.").for_admins(),
    ParamSpec::new("deleted", Effect::Scope, "Whether to list only deleted servers. For administrators.").for_admins(),
    ParamSpec::new("soft_deleted", Effect::Scope, "Whether to include soft-deleted servers; there are none.")
        .for_admins(),
    ParamSpec::new(
        "availability_zone",
        Effect::Is(Field::Zone),
        "The availability zone. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new(
        "config_drive",
        Effect::ConfigDrive,
        "Whether it has a config drive. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new(
        "hostname",
        Effect::Is(Field::HostName),
        "The host name in the guest. For administrators; since 2.90 for all.",
    )
    .for_non_admins_since(90),
    ParamSpec::new(
        "key_name",
        Effect::Is(Field::KeyName),
        "The name of its key pair. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new("power_state", Effect::Is(Field::PowerState), "A number. For administrators; since 2.83 for all.")
        .for_non_admins_since(83),
    ParamSpec::new(
        "task_state",
        Effect::Is(Field::TaskState),
        "The task in progress. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new(
        "user_id",
        Effect::Is(Field::User),
        "The user that created it. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new("vm_state", Effect::Is(Field::VmState), "Such as `active`. For administrators; since 2.83 for all.")
        .for_non_admins_since(83),
    ParamSpec::new("progress", Effect::Is(Field::Progress), "0 to 100. For administrators; since 2.83 for all.")
        .for_non_admins_since(83),
    ParamSpec::new(
        "created_at",
        Effect::At(TimeField::Created),
        "When it was created. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new(
        "launched_at",
        Effect::At(TimeField::Launched),
        "When it first ran. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new(
        "terminated_at",
        Effect::At(TimeField::Terminated),
        "When it was deleted. For administrators; since 2.83 for all.",
    )
    .for_non_admins_since(83),
    ParamSpec::new("image_ref", Effect::Is(Field::Image), "The same as `image`. For administrators.").for_admins(),
    ParamSpec::new("locked_by", Effect::Is(Field::LockedBy), "`owner` or `admin`. For administrators.").for_admins(),
    ParamSpec::new("auto_disk_config", Effect::DiskConfig, "`AUTO` or `MANUAL`. For administrators.").for_admins(),
    ParamSpec::new("kernel_id", Effect::Is(Field::Kernel), "No server has one. For administrators.").for_admins(),
    ParamSpec::new("ramdisk_id", Effect::Is(Field::Kernel), "No server has one. For administrators.").for_admins(),
    ParamSpec::new("root_device_name", Effect::Is(Field::RootDevice), "Such as `/dev/vda`. For administrators.")
        .for_admins(),
    ParamSpec::new("block_device_mapping", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("info_cache", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("metadata", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("pci_devices", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("security_groups", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("services", Effect::Refused, REFUSED).for_admins(),
    ParamSpec::new("system_metadata", Effect::Refused, REFUSED).for_admins(),
];

const DESCRIBED: [Param; PARAMS.len()] = {
    let mut all = [const { Param::new("", "") }; PARAMS.len()];
    let mut at = 0;
    while at < PARAMS.len() {
        all[at] = Param::new(PARAMS[at].name, PARAMS[at].doc);
        at += 1;
    }
    all
};

/// Query parameters of server lists.
pub(crate) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &DESCRIBED;
}
