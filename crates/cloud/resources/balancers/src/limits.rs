//! The limits of one balancer, beyond those of [`node_spec::balancer`].

/// The most pools. Each has a record of members, and one transaction creates or deletes all of them.
pub const POOLS_MAX: usize = 60;
/// The most subnets with members, besides those of the VIPs. Each needs a port.
pub const MEMBER_SUBNETS_MAX: usize = 16;
/// The most members in all of HAProxy's backends, where each takes about 4 KiB. A pool may have several backends.
pub const BACKEND_MEMBERS_MAX: usize = 10_000;
/// The most additional VIPs. They are addresses of the VIP port.
pub const ADDITIONAL_VIPS_MAX: usize = networks::port::FIXED_IPS_MAX - 1;
/// The most tags of an object.
pub const TAGS_MAX: usize = 255;
/// The most characters of a name, a description or a tag, as in Octavia.
pub const TEXT_CHARS_MAX: usize = 255;
/// The largest record that a request may write. The rest of the store's limit is for workflows and deletions.
pub const RECORD_BYTES_MAX: usize = store::port::LIMITS.value_bytes - 8 * 1024;
