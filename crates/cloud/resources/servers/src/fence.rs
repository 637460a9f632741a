//! Fencing: a node is known to be off because its power was cut or an operator confirmed it. Only then may its servers
//! start elsewhere, and their volumes on NFS be released.
//!
//! An *isolation* is weaker: the node's [lease](node_spec::lease) has expired. It permits only the evacuation of servers
//! whose disks are all in Ceph, and [`Fence::of`] ignores it.
//!
//! Liveness says nothing about guests, and a timeout is not a fence. A fence ends when the node's agent reconnects.

use placement::Node;
use proto::compute::state::v1 as stored;
use store::{About, DecodeError, Reader, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy};
use world::Wall;

/// The record that a node is powered off, or isolated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The node.
    pub node: String,
    /// The last incarnation of its agent before the fence.
    pub incarnation: u64,
    /// The operator or program that confirmed it.
    pub by: String,
    /// The time of the fence.
    pub at: Wall,
    /// Whether the node may still run.
    pub is_isolation: bool,
}

impl Fence {
    /// The record that `node` is off, unless it has reconnected since.
    pub fn of(reader: &Reader<'_>, node: &str) -> Result<Option<(Fence, Revision)>, DecodeError> {
        Ok(Fence::or_isolation_of(reader, node)?.filter(|(fence, _)| !fence.is_isolation))
    }

    /// The same, or the record that it is isolated.
    pub fn or_isolation_of(reader: &Reader<'_>, node: &str) -> Result<Option<(Fence, Revision)>, DecodeError> {
        let incarnation = reader.get::<Node>(node)?.map(|(node, _)| node.incarnation);
        Ok(reader.get::<Fence>(node)?.filter(|(fence, _)| Some(fence.incarnation) == incarnation))
    }

    /// Whether `node` is fenced. If so, `txn` commits only while it is.
    pub(crate) fn require(reader: &Reader<'_>, node: &str, txn: &mut Txn) -> Result<bool, DecodeError> {
        let (Some((fence, revision)), Some((node, node_revision))) =
            (Fence::of(reader, node)?, reader.get::<Node>(node)?)
        else {
            return Ok(false);
        };
        txn.unchanged(fence.key(), revision).unchanged(node.key(), node_revision);
        Ok(true)
    }
}

impl Record for Fence {
    const TABLE: &'static str = "srv/fence/";
    const ABOUT: About<Fence> =
        About::new("fence", WrittenBy::Both, RecordLimit::Operators).with_redaction(Redaction::Included);
    type Stored = stored::Fence;
    type Id = str;

    fn id(&self) -> String {
        self.node.clone()
    }

    fn to_stored(&self) -> stored::Fence {
        stored::Fence {
            node: self.node.clone(),
            incarnation: self.incarnation,
            by: self.by.clone(),
            at_us: self.at.as_micros(),
            is_isolation: self.is_isolation,
        }
    }

    fn from_stored(stored: stored::Fence) -> Result<Fence, String> {
        Ok(Fence {
            node: stored.node,
            incarnation: stored.incarnation,
            by: stored.by,
            at: Wall::from_micros(stored.at_us),
            is_isolation: stored.is_isolation,
        })
    }
}
