//! The VNIs that identify the traffic of networks and routers between nodes.
//!
//! Each gets one when it is created. A coordinator assigns them to those created by an earlier release.

use proto::network::state::v1 as pb;
use store::{About, AuditClass, Key, KeyRange, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};
use world::World;
use world::ids::uuid::Uuid;

use crate::error::NetError;
use crate::plan::Plan;
use crate::record::network::Network;
use crate::record::router::Router;
use crate::standard::{bits, uuid};

/// VNIs have 24 bits. The lowest are left for the operator's own devices.
const LOWEST: u32 = 4096;
const HIGHEST: u32 = 0x00ff_ffff;
/// Maximum draws for a VNI. With a million networks, one draw in sixteen collides.
const DRAWS: usize = 32;

/// The VNI of a network or router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The id of the network or router.
    pub owner: Uuid,
    /// The VNI.
    pub number: u32,
}

impl Record for Segment {
    const TABLE: &'static str = "segment/";
    const ABOUT: About<Segment> =
        About::new("segment", WrittenBy::Both, RecordLimit::Parent("one per network or router"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = pb::Segment;
    type Id = Uuid;

    fn id(&self) -> String {
        self.owner.to_string()
    }

    fn to_stored(&self) -> pb::Segment {
        pb::Segment { owner: bits(&self.owner), number: self.number }
    }

    fn from_stored(stored: pb::Segment) -> Result<Segment, String> {
        Ok(Segment { owner: uuid(&stored.owner)?, number: stored.number })
    }
}

/// Prefix of all VNI claims.
const NUMBERS: &str = "segment-number/";

/// The claim of a VNI. Its value is the owner, as an aid when inspecting the store.
fn claim(number: u32) -> Key {
    Key::from(format!("{NUMBERS}{number}"))
}

/// The VNI of the network or router with this id.
pub fn of(reader: &Reader<'_>, owner: &Uuid) -> Result<Option<u32>, NetError> {
    Ok(reader.shared::<Segment>(owner)?.map(|(segment, _)| segment.number))
}

/// Allocates a VNI for a new network or router.
pub(crate) fn allocate(plan: &mut Plan<'_>, owner: Uuid) -> Result<(), NetError> {
    let preferred = plan.given.as_ref().and_then(|given| given.vni);
    allocate_in(plan.reader, plan.world, &mut plan.txn, owner, preferred)
}

fn allocate_in(
    reader: &Reader<'_>,
    world: &World,
    txn: &mut Txn,
    owner: Uuid,
    preferred: Option<u32>,
) -> Result<(), NetError> {
    let draw = || LOWEST + u32::from_le_bytes(world.random()) % (HIGHEST - LOWEST + 1);
    let free = |number: &u32| {
        let key = claim(*number);
        reader.entry(&key).is_none() && !txn.ops.iter().any(|op| *op.key() == key)
    };
    let number = preferred.into_iter().chain(std::iter::repeat_with(draw).take(DRAWS)).find(free);
    let number = number.ok_or_else(|| NetError::Invalid("No VNI is free for another network or router".into()))?;
    let segment = Segment { owner, number };
    txn.create(claim(number), bits(&owner));
    txn.create(segment.key(), segment.encode());
    Ok(())
}

/// Releases the VNI of a deleted network or router.
pub(crate) fn release(plan: &mut Plan<'_>, owner: &Uuid) -> Result<(), NetError> {
    if let Some((segment, revision)) = plan.reader.get::<Segment>(owner)? {
        plan.txn.remove(segment.key(), revision);
        plan.txn.delete(claim(segment.number));
    }
    Ok(())
}

/// One transaction that allocates VNIs for up to `most` networks and routers without one. `None` if all have one.
pub fn allocate_missing(reader: &Reader<'_>, world: &World, most: usize) -> Result<Option<Txn>, NetError> {
    let mut txn = Txn::new();
    let mut allocated = 0;
    for table in [Network::TABLE, Router::TABLE] {
        for (key, entry) in reader.range(KeyRange::prefix(table.as_bytes())) {
            let Some(owner) = key.as_bytes().get(table.len()..).and_then(|id| Uuid::try_parse_ascii(id).ok()) else {
                continue;
            };
            if allocated < most && reader.entry_of::<Segment>(&owner).is_none() {
                txn.unchanged(key.clone(), entry.modified);
                allocate_in(reader, world, &mut txn, owner, None)?;
                allocated += 1;
            }
        }
    }
    Ok((allocated > 0).then_some(txn))
}
