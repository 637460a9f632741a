//! The ids of the resources on a node.

world::uuid_id! {
    /// The id of a guest; equal to the server's id in the API.
    pub struct GuestId;
}

world::uuid_id! {
    /// A volume, as in the API.
    pub struct VolumeId;
}

world::uuid_id! {
    /// A network, as in the API.
    pub struct NetworkId;
}

world::uuid_id! {
    /// A port, as in the API.
    pub struct PortId;
}

world::uuid_id! {
    /// The API id of a security group that rules use as their remote group.
    pub struct GroupId;
}

world::uuid_id! {
    /// An image that awaits content, as in the API.
    pub struct ImageId;
}

world::uuid_id! {
    /// One period in which a guest is frozen or paused, so that its disks can be copied.
    pub struct QuiesceId;
}

world::uuid_id! {
    /// A load balancer, as in the API.
    pub struct BalancerId;
}

world::uuid_id! {
    /// A listener of a load balancer, as in the API.
    pub struct ListenerId;
}

world::uuid_id! {
    /// A pool of a load balancer, as in the API.
    pub struct PoolId;
}

world::uuid_id! {
    /// A member of a load balancer's pool, as in the API.
    pub struct MemberId;
}

world::uuid_id! {
    /// An L7 policy, as in the API.
    pub struct PolicyId;
}

world::uuid_id! {
    /// An L7 rule, as in the API.
    pub struct RuleId;
}

world::uuid_id! {
    /// A TLS file of a load balancer. Other content has another id.
    pub struct TlsFileId;
}

/// The position of the cell generation in a store revision, and in the epoch of an operation.
pub const GENERATION_SHIFT: u32 = 40;
