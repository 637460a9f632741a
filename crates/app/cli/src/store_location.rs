//! Store locations on the command line, such as `embedded:HOME`, and helpers for filling a store.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use coordinator::CarryMode;
use daemon::home::{Home, StoredAt, make_dir};
use daemon::process::etcd_store;
use pki::Role;
use store::engine::Engine;
use store::{Entry, Generation, Key, KeyRange, Store};
use store_format::{Mark, State};
use world::World;

/// A store that can be named on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLocation {
    /// The embedded store in this home.
    Embedded(PathBuf),
    /// A store on etcd, with these client URLs.
    Etcd(Vec<String>),
}

impl FromStr for StoreLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<StoreLocation, String> {
        match text.split_once(':') {
            Some(("embedded", home)) if !home.is_empty() => {
                // Normalize the path: the marks in the source and target stores identify the home by it.
                let home = std::path::absolute(home).map_err(|error| format!("{home:?}: {error}"))?;
                Ok(StoreLocation::Embedded(home.components().collect()))
            }
            Some(("etcd", _)) => match text.parse()? {
                StoredAt::Etcd(members) => Ok(StoreLocation::Etcd(members)),
                StoredAt::Embedded => Err(format!("{text:?} is not an etcd location")),
            },
            Some(_) | None => Err(format!("{text:?} is neither embedded:HOME nor etcd:URL,…")),
        }
    }
}

impl std::fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StoreLocation::Embedded(home) => write!(f, "embedded:{}", home.display()),
            StoreLocation::Etcd(members) => write!(f, "{}", StoredAt::Etcd(members.clone())),
        }
    }
}

/// A store that is open for a copy.
pub struct OpenStore {
    pub store: Arc<dyn Store>,
    engine: Option<Engine>,
}

impl OpenStore {
    fn embedded(engine: Engine) -> OpenStore {
        OpenStore { store: Arc::new(engine.clone()), engine: Some(engine) }
    }

    /// Closes the store cleanly.
    pub async fn close(self) {
        if let Some(engine) = self.engine {
            engine.close().await;
        }
    }
}

impl StoreLocation {
    /// The home of an embedded store.
    pub fn home(&self) -> Option<&Path> {
        match self {
            StoreLocation::Embedded(home) => Some(home),
            StoreLocation::Etcd(_) => None,
        }
    }

    /// This location in the form that a home records.
    pub fn stored_at(&self) -> StoredAt {
        match self {
            StoreLocation::Embedded(_) => StoredAt::Embedded,
            StoreLocation::Etcd(members) => StoredAt::Etcd(members.clone()),
        }
    }

    /// Opens an existing store with the keys of `key_home`.
    pub async fn open(&self, world: &World, key_home: &Home) -> anyhow::Result<OpenStore> {
        match self {
            StoreLocation::Embedded(home) => {
                let path = file(home);
                if !path.exists() {
                    bail!("there is no store in {}", home.display());
                }
                let engine = store_embedded::open(&path, exit_on_store_failure)
                    .context("cannot open the store; is its cell stopped?")?;
                Ok(OpenStore::embedded(engine))
            }
            StoreLocation::Etcd(members) => {
                let store = etcd_store::open(world, key_home, members, Role::Control).await?;
                Ok(OpenStore { store: Arc::new(store), engine: None })
            }
        }
    }

    /// Opens or creates the target store of a copy or restore. It gets `generation`, unless it already has a later one.
    pub async fn open_to_fill(
        &self,
        world: &World,
        key_home: &Home,
        generation: Generation,
    ) -> anyhow::Result<(OpenStore, Generation)> {
        match self {
            StoreLocation::Embedded(home) => {
                let path = file(home);
                path.parent().map_or(Ok(()), make_dir)?;
                let engine = store_embedded::open(&path, exit_on_store_failure).context("cannot open the target")?;
                let found = engine.head().await?.generation();
                // Do not raise the generation of a live cell's store: the caller rejects it, or finds it already
                // filled.
                if found >= generation || !is_fillable(&engine).await? {
                    return Ok((OpenStore::embedded(engine), found));
                }
                engine.close().await;
                let engine = store_embedded::open_at(&path, generation, exit_on_store_failure)
                    .context("cannot open the target")?;
                Ok((OpenStore::embedded(engine), generation))
            }
            StoreLocation::Etcd(members) => {
                let opened = |store| OpenStore { store: Arc::new(store), engine: None };
                let (store, found) = etcd_store::open_to_fill(world, key_home, members, Generation::FIRST).await?;
                if found >= generation || !is_fillable(&store).await? {
                    return Ok((opened(store), found));
                }
                let (store, generation) = etcd_store::open_to_fill(world, key_home, members, generation).await?;
                Ok((opened(store), generation))
            }
        }
    }
}

/// Whether a store is empty, partly filled, or abandoned after a copy.
pub async fn is_fillable(store: &dyn Store) -> anyhow::Result<bool> {
    match Mark::of(store).await? {
        Some((mark, _)) => Ok(mark.state != State::Complete),
        None => Ok(store.range(&KeyRange::all(), 1).await?.entries.is_empty()),
    }
}

/// The path of a home's embedded store.
pub fn file(home: &Path) -> PathBuf {
    home.join("store/cell.db")
}

fn exit_on_store_failure(reason: String) {
    eprintln!("mainstay: the store failed ({reason}); run this again");
    std::process::exit(70);
}

/// Returns the function that rewrites a record when it is copied into another store.
pub fn carry(how: CarryMode) -> impl Fn(&Key, &Entry) -> Result<Option<Bytes>, String> + Sync {
    let is_restore = matches!(how, CarryMode::Restored);
    let pin = move |key: &Key, entry: &Entry| recycle_bin::pin_after_restore(key, entry).filter(|_| is_restore);
    move |key, entry| match coordinator::carry(key, entry, how)?.or_else(|| pin(key, entry)) {
        Some(changed) => Ok(Some(changed)),
        None => config::carry(key, entry),
    }
}

/// The generation that follows all of these.
pub fn next_generation(known: impl IntoIterator<Item = Generation>) -> anyhow::Result<Generation> {
    let newest = known.into_iter().max().unwrap_or(Generation::FIRST);
    newest.next().with_context(|| format!("generation {newest} is the highest possible one"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_has_one_name_however_it_is_written() {
        let name = |text: &str| text.parse::<StoreLocation>().unwrap().to_string();
        assert_eq!(name("embedded:/var//lib/mainstay/"), "embedded:/var/lib/mainstay");
        assert_eq!(name("etcd:https://b:1,https://a:1"), name("etcd:https://a:1,https://b:1"));
    }
}
