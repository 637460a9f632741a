//! The smallest engine: a journal that keeps nothing. For tests of code that uses a store.

use async_trait::async_trait;
use world::World;

use crate::core::{Core, Pending};
use crate::engine::{AppendError, Engine, Journal};
use crate::{Generation, Revision};

/// A journal that writes nothing; the state is only in the engine's memory.
#[derive(Debug, Default)]
pub struct NullJournal;

#[async_trait]
impl Journal for NullJournal {
    async fn append(&mut self, _group: &Pending) -> Result<(), AppendError> {
        Ok(())
    }
}

/// An empty store that lives as long as its handles, with its committer running in `world`.
pub fn open(world: &World) -> Engine {
    open_at(world, Generation::FIRST)
}

/// The same, of this generation.
pub fn open_at(world: &World, generation: Generation) -> Engine {
    let (engine, committer) = Engine::new(Core::open([], Revision::first_of(generation)), NullJournal);
    world.spawn("store committer", async move {
        // A journal that keeps nothing cannot fail.
        let _never = committer.run().await;
    });
    engine
}
