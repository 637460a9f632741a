//! The generation of the cell in etcd: a key beside its data, written once, before any data.

use store::{Generation, ReadError};
use world::World;

use crate::cluster::{CallError, Cluster};
use crate::keys::Keys;
use crate::open;
use crate::settings::{OpenError, Settings};
use crate::wire::{self, pb};

/// The generation cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum GenerationError {
    /// The settings cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// etcd does not answer; the call may be retried.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The key does not contain a generation.
    #[error("etcd holds {0:?} where the generation of the cell should be; is the prefix shared with something else?")]
    Damaged(String),
}

/// The generation of the cell under the prefix of `settings`, whose own generation is ignored; the first one if there is none.
pub async fn generation(world: &World, settings: Settings) -> Result<Generation, GenerationError> {
    let (cluster, keys) = open::cluster(world, settings)?;
    read(&cluster, &keys).await
}

/// Raises the generation to that of `settings`, before the store is filled. Returns the resulting generation: a later
/// one is not lowered. Idempotent.
pub async fn raise(world: &World, settings: Settings) -> Result<Generation, GenerationError> {
    let wanted = Generation::new(u64::from(settings.generation)).unwrap_or(Generation::MAX);
    let (cluster, keys) = open::cluster(world, settings)?;
    let stored = read(&cluster, &keys).await?;
    if stored >= wanted {
        return Ok(stored);
    }
    let put = wire::put(keys.generation(), wanted.to_string().into_bytes().into());
    let request = pb::TxnRequest { success: vec![put], ..pb::TxnRequest::default() };
    cluster.change(request).await.map_err(unreadable)?;
    Ok(wanted)
}

async fn read(cluster: &Cluster, keys: &Keys) -> Result<Generation, GenerationError> {
    let question = wire::read(wire::range(keys.generation()));
    let request = pb::TxnRequest { success: vec![question], ..pb::TxnRequest::default() };
    let answer = cluster.read(request).await.map_err(unreadable)?;
    let Some(stored) = wire::ranges(answer.responses).flat_map(|range| range.kvs).next() else {
        return Ok(Generation::FIRST);
    };
    let text = String::from_utf8_lossy(&stored.value).into_owned();
    text.parse().ok().and_then(Generation::new).ok_or(GenerationError::Damaged(text))
}

fn unreadable(error: CallError) -> ReadError {
    ReadError { reason: error.to_string() }
}
