//! A node that is known to be off: its power was cut, or a person has said so. Only then may its servers start elsewhere.
//!
//! Liveness says nothing of guests, and a timer is no fence. A fence ends when the node's agent attends again.

use async_trait::async_trait;
use placement::Node;
use proto::compute::state::v1 as stored;
use store::{About, DecodeError, Reader, Record, Revision, WrittenBy};
use world::Wall;

/// A node is off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The node.
    pub node: String,
    /// The last life of its agent before that.
    pub life: u64,
    /// Who has said so.
    pub by: String,
    /// When.
    pub at: Wall,
}

impl Fence {
    /// The fence of `node`, if it has not been back since.
    pub fn of(reader: &Reader<'_>, node: &str) -> Result<Option<(Fence, Revision)>, DecodeError> {
        let life = reader.get::<Node>(&node)?.map(|(node, _)| node.life);
        Ok(reader.get::<Fence>(&node)?.filter(|(fence, _)| Some(fence.life) == life))
    }
}

/// Cuts the power of nodes.
#[async_trait]
pub trait Fencer: Send + Sync {
    /// When this has returned without an error, the node is off. May be called again.
    async fn power_off(&self, node: &str) -> Result<(), String>;
}

impl Record for Fence {
    const TABLE: &'static str = "srv/fence/";
    const ABOUT: About<Fence> = About::new("fence", WrittenBy::Both);
    type Stored = stored::Fence;

    fn id(&self) -> String {
        self.node.clone()
    }

    fn to_stored(&self) -> stored::Fence {
        stored::Fence { node: self.node.clone(), life: self.life, by: self.by.clone(), at_us: self.at.as_micros() }
    }

    fn from_stored(stored: stored::Fence) -> Result<Fence, String> {
        Ok(Fence { node: stored.node, life: stored.life, by: stored.by, at: Wall::from_micros(stored.at_us) })
    }
}
