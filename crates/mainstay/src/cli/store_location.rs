//! Stores that commands name, such as `embedded:HOME`, and what it takes to fill one of them.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use coordinator::Carried;
use pki::Role;
use store::engine::Engine;
use store::{Entry, Generation, Key, KeyRange, Store};
use store_format::{Mark, State};
use world::World;

use crate::home::{Home, StoredAt, make_dir};
use crate::process::etcd_store;

/// A store that can be named on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLocation {
    /// The one in this home.
    Embedded(PathBuf),
    /// One on etcd, whose members answer clients at these URLs.
    Etcd(Vec<String>),
}

impl FromStr for StoreLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<StoreLocation, String> {
        match text.split_once(':') {
            Some(("embedded", home)) if !home.is_empty() => {
                // The same home has one name, however it is written: the marks of both ends know it by that.
                let home = std::path::absolute(home).map_err(|error| format!("{home:?}: {error}"))?;
                Ok(StoreLocation::Embedded(home.components().collect()))
            }
            Some(("etcd", _)) => match text.parse()? {
                StoredAt::Etcd(members) => Ok(StoreLocation::Etcd(members)),
                StoredAt::Embedded => Err(format!("{text:?} is no place on etcd")),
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

/// A store that a copy holds open.
pub struct Opened {
    pub store: Arc<dyn Store>,
    engine: Option<Engine>,
}

impl Opened {
    fn embedded(engine: Engine) -> Opened {
        Opened { store: Arc::new(engine.clone()), engine: Some(engine) }
    }

    /// Lets go of it, with everything in its place.
    pub async fn close(self) {
        if let Some(engine) = self.engine {
            engine.close().await;
        }
    }
}

impl StoreLocation {
    /// The home that it is in, if it is in one.
    pub fn home(&self) -> Option<&Path> {
        match self {
            StoreLocation::Embedded(home) => Some(home),
            StoreLocation::Etcd(_) => None,
        }
    }

    /// How a home whose cell is here says where its store is.
    pub fn stored_at(&self) -> StoredAt {
        match self {
            StoreLocation::Embedded(_) => StoredAt::Embedded,
            StoreLocation::Etcd(members) => StoredAt::Etcd(members.clone()),
        }
    }

    /// Opens a store that must be there, with the keys of `whose`.
    pub async fn open(&self, world: &World, whose: &Home) -> anyhow::Result<Opened> {
        match self {
            StoreLocation::Embedded(home) => {
                let path = file(home);
                if !path.exists() {
                    bail!("there is no store in {}", home.display());
                }
                let engine =
                    store_embedded::open(&path, broken).context("cannot open the store; is its cell stopped?")?;
                Ok(Opened::embedded(engine))
            }
            StoreLocation::Etcd(members) => {
                let store = etcd_store::open(world, whose, members, Role::Control).await?;
                Ok(Opened { store: Arc::new(store), engine: None })
            }
        }
    }

    /// Opens the store that a copy or restore fills, made where there is none: of `generation`, or of a later one that it
    /// has already.
    pub async fn open_to_fill(
        &self,
        world: &World,
        whose: &Home,
        generation: Generation,
    ) -> anyhow::Result<(Opened, Generation)> {
        match self {
            StoreLocation::Embedded(home) => {
                let path = file(home);
                path.parent().map_or(Ok(()), make_dir)?;
                let engine = store_embedded::open(&path, broken).context("cannot open the target")?;
                let found = engine.head().await?.generation();
                // One that is a cell is not raised: whoever fills it refuses it, or finds that it is filled already.
                if found >= generation || !is_to_fill(&engine).await? {
                    return Ok((Opened::embedded(engine), found));
                }
                engine.close().await;
                let engine = store_embedded::open_at(&path, generation, broken).context("cannot open the target")?;
                Ok((Opened::embedded(engine), generation))
            }
            StoreLocation::Etcd(members) => {
                let opened = |store| Opened { store: Arc::new(store), engine: None };
                let (store, found) = etcd_store::open_to_fill(world, whose, members, Generation::FIRST).await?;
                if found >= generation || !is_to_fill(&store).await? {
                    return Ok((opened(store), found));
                }
                let (store, generation) = etcd_store::open_to_fill(world, whose, members, generation).await?;
                Ok((opened(store), generation))
            }
        }
    }
}

/// Whether a store is empty, was begun to be filled, or was left by its cell.
pub async fn is_to_fill(store: &dyn Store) -> anyhow::Result<bool> {
    match Mark::of(store).await? {
        Some((mark, _)) => Ok(mark.state != State::Here),
        None => Ok(store.range(&KeyRange::all(), 1).await?.entries.is_empty()),
    }
}

/// Where the embedded store of a home is.
pub fn file(home: &Path) -> PathBuf {
    home.join("store/cell.db")
}

fn broken(reason: String) {
    eprintln!("mainstay: the store failed ({reason}); run this again");
    std::process::exit(70);
}

/// What must change in a record on its way into another store.
pub fn carry(how: Carried) -> impl Fn(&Key, &Entry) -> Result<Option<Bytes>, String> + Sync {
    move |key, entry| match coordinator::carry(key, entry, how)? {
        Some(changed) => Ok(Some(changed)),
        None => config::carry(key, entry),
    }
}

/// The generation after all of these.
pub fn after(known: impl IntoIterator<Item = Generation>) -> anyhow::Result<Generation> {
    let newest = known.into_iter().max().unwrap_or(Generation::FIRST);
    newest.next().with_context(|| format!("generation {newest} is the last one that there is"))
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
