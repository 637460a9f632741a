//! The record of an ended placement, whose node may still use the load balancer's addresses.

use balancers::BalancerId;
use proto::balancer::state::v1 as stored;
pub(crate) use store::fields::bytes;
use store::{
    About, AuditClass, DecodeError, Key, KeyRange, Reader, Record, RecordLimit, Redaction, Revision, WrittenBy,
};
use world::ids::uuid::Uuid;

/// An instance that a node must remove. The record outlives its load balancer. It is deleted when the node confirms the
/// removal, is fenced or removed, or gets the load balancer again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleInstance {
    /// The load balancer.
    pub balancer: BalancerId,
    /// The node.
    pub node: String,
    /// The placement epoch.
    pub epoch: u64,
}

impl StaleInstance {
    /// The stale instances of a load balancer.
    pub fn of(reader: &Reader<'_>, balancer: BalancerId) -> Result<Vec<(StaleInstance, Revision)>, DecodeError> {
        let range = KeyRange::prefix(StaleInstance::key_on(balancer, "").as_bytes());
        reader.range(range).map(|(_, entry)| StaleInstance::decode_entry(entry)).collect()
    }

    pub(crate) fn key_on(balancer: BalancerId, node: &str) -> Key {
        StaleInstance::key_of(&format!("{balancer}/{node}"))
    }
}

impl Record for StaleInstance {
    const TABLE: &'static str = "lb/stale/";
    const ABOUT: About<StaleInstance> = About::new(
        "stale load balancer instance",
        WrittenBy::Cell,
        RecordLimit::Parent("one per load balancer that has left an unreachable node"),
    )
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::Internal);
    type Stored = stored::StaleInstance;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.balancer, self.node)
    }

    fn to_stored(&self) -> stored::StaleInstance {
        stored::StaleInstance { balancer: bytes(self.balancer.as_uuid()), node: self.node.clone(), epoch: self.epoch }
    }

    fn from_stored(stored: stored::StaleInstance) -> Result<StaleInstance, String> {
        let balancer = Uuid::from_slice(&stored.balancer).map_err(|error| error.to_string())?;
        Ok(StaleInstance { balancer: BalancerId::from_uuid(balancer), node: stored.node, epoch: stored.epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_instance_survives_its_stored_form() {
        let stale = StaleInstance { balancer: BalancerId::from_uuid(Uuid::from_u128(7)), node: "n1".into(), epoch: 3 };
        assert_eq!(stale.key(), StaleInstance::key_on(stale.balancer, "n1"));
        assert_eq!(StaleInstance::decode(&stale.encode()), Ok(stale));
    }
}
