//! The files of a repository: its cell, snapshots, chunks and generations.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use blobstore::Sha256;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use store::Generation;
use world::World;

use crate::destination::{Destination, Location};
pub use crate::manifest::CellId;
use crate::manifest::{Chunk, FORMAT, Manifest, Snapshot, checksum};

const MARKER: &str = "repository.json";
pub(crate) const DATA: &str = "data";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const LOCKS: &str = "locks";
const GENERATIONS: &str = "generations";

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    cell: CellId,
}

/// A file of the repository is absent or has other content than its name states.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Damage(pub(crate) String);

/// The snapshots of a repository.
#[derive(Default)]
pub struct SnapshotList {
    /// The newest first, by the revision of their records, because hosts' clocks may differ.
    pub snapshots: Vec<Snapshot>,
    /// One message for each manifest that cannot be read.
    pub unreadable: Vec<String>,
}

impl SnapshotList {
    /// The snapshot whose id begins with `id`, or the newest.
    ///
    /// # Errors
    /// Unless exactly one matches.
    pub fn select(&self, id: Option<&str>) -> anyhow::Result<&Snapshot> {
        let Some(id) = id.map(str::trim).filter(|id| !id.eq_ignore_ascii_case("latest")) else {
            return self.snapshots.first().context("the destination has no readable snapshot: no backup has completed");
        };
        let prefix = id.trim_end_matches(".json").to_ascii_lowercase();
        let matches = self.snapshots.iter().filter(|snapshot| snapshot.id.to_ascii_lowercase().starts_with(&prefix));
        match matches.collect::<Vec<_>>()[..] {
            [snapshot] => Ok(snapshot),
            ref found => {
                bail!("{} snapshots have an id that begins with {id:?}: see `mainstay backup list`", found.len())
            }
        }
    }
}

/// A destination with the backups of one cell.
pub struct Repository {
    pub(crate) destination: Destination,
    /// The cell; `None` if `repository.json` is lost, and release 0.2.0 has written all snapshots.
    cell: Option<CellId>,
}

pub(crate) fn chunk_path(sha256: &str) -> String {
    format!("{DATA}/{}/{sha256}", sha256.get(..2).unwrap_or_default())
}

pub(crate) fn snapshot_path(id: &str) -> String {
    format!("{SNAPSHOTS}/{id}.json")
}

async fn read_marker(destination: &Destination) -> anyhow::Result<Option<CellId>> {
    let Some(content) = destination.get(MARKER).await? else { return Ok(None) };
    let location = &destination.location;
    let Ok(marker) = serde_json::from_slice::<Marker>(&content) else {
        ensure!(has_manifests(destination).await?, "{location}/{MARKER} is damaged, or belongs to another program");
        return Ok(None);
    };
    ensure!(marker.format <= FORMAT, "a newer release has written the backups in {location}: use that release");
    Ok(Some(marker.cell))
}

async fn has_manifests(destination: &Destination) -> anyhow::Result<bool> {
    Ok(destination.list(SNAPSHOTS).await?.iter().any(|file| file.name.ends_with(".json")))
}

/// Refuses a destination without a marker that has another program's data. restic names its files as chunks are named here, so a
/// prune would delete them.
async fn check_unused(destination: &Destination) -> anyhow::Result<()> {
    if destination.list(DATA).await?.is_empty() {
        return Ok(());
    }
    // The marker may have been lost, or another host may have begun the first backup meanwhile.
    ensure!(
        has_manifests(destination).await? || read_marker(destination).await?.is_some(),
        "{}/{DATA} has files of another program, which a prune could delete: use an empty directory or folder",
        destination.location
    );
    Ok(())
}

impl Repository {
    /// Opens an existing repository, and changes nothing.
    ///
    /// # Errors
    /// If the destination cannot be read, or has none.
    pub async fn open(world: &World, location: &Location) -> anyhow::Result<Repository> {
        let destination = Destination::open(world, location)?;
        let cell = read_marker(&destination).await?;
        if cell.is_some() {
            return Ok(Repository { destination, cell });
        }
        let (repository, snapshots) = Repository::without_marker(destination).await?;
        ensure!(snapshots > 0, "{location} has no backups: it lacks {MARKER}. Is the path right?");
        Ok(repository)
    }

    /// Takes the cell from the snapshots, and also returns their number.
    async fn without_marker(destination: Destination) -> anyhow::Result<(Repository, usize)> {
        let mut repository = Repository { destination, cell: None };
        let snapshots = repository.snapshots().await?.snapshots;
        repository.cell = snapshots.iter().find_map(|snapshot| snapshot.manifest.cell.clone());
        Ok((repository, snapshots.len()))
    }

    /// The name of its cell.
    pub fn cell_name(&self) -> &str {
        self.cell.as_ref().map_or("(unknown)", |cell| &cell.name)
    }

    /// Whether [`Repository::check_cell`] can tell cells apart.
    pub fn knows_cell(&self) -> bool {
        self.cell.is_some()
    }

    /// Opens the repository of `cell`, or creates it.
    ///
    /// # Errors
    /// If the destination cannot be written, or belongs to another cell or program.
    pub async fn open_or_create(world: &World, location: &Location, cell: &CellId) -> anyhow::Result<Repository> {
        location.prepare(&[DATA, SNAPSHOTS, LOCKS, GENERATIONS])?;
        Repository::claim(Destination::open(world, location)?, cell).await
    }

    pub(crate) async fn claim(destination: Destination, cell: &CellId) -> anyhow::Result<Repository> {
        let Some(owner) = read_marker(&destination).await? else {
            check_unused(&destination).await?;
            let (repository, _) = Repository::without_marker(destination).await?;
            repository.check_cell(cell)?;
            let destination = repository.destination;
            let marker = serde_json::to_vec_pretty(&Marker { format: FORMAT, cell: cell.clone() })?;
            destination.put(MARKER.to_owned(), marker.into()).await?;
            return Ok(Repository { destination, cell: Some(cell.clone()) });
        };
        let repository = Repository { destination, cell: Some(owner) };
        repository.check_cell(cell)?;
        Ok(repository)
    }

    /// Checks that the backups are those of `cell`.
    ///
    /// # Errors
    /// If not.
    pub fn check_cell(&self, cell: &CellId) -> anyhow::Result<()> {
        let Some(own @ CellId { name, tag }) = &self.cell else { return Ok(()) };
        let location = self.location();
        ensure!(
            own == cell,
            "{location} has the backups of another cell, {name} (tag {tag}), and the home is that of {} (tag {}): use another \
             destination or another home",
            cell.name,
            cell.tag
        );
        Ok(())
    }

    /// Its address.
    pub fn location(&self) -> &Location {
        &self.destination.location
    }

    pub(crate) fn world(&self) -> &World {
        &self.destination.world
    }

    /// Reads all manifests.
    ///
    /// # Errors
    /// If the destination cannot be read.
    pub async fn snapshots(&self) -> anyhow::Result<SnapshotList> {
        let mut list = SnapshotList::default();
        for file in self.destination.list(SNAPSHOTS).await? {
            let Some(id) = file.name.strip_suffix(".json") else { continue };
            let path = snapshot_path(id);
            // Another host may have deleted it since the listing.
            let Some(content) = self.destination.get(&path).await? else { continue };
            match Snapshot::decode(id, &content) {
                Ok(snapshot) => list.snapshots.push(snapshot),
                Err(error) => list.unreadable.push(format!("{}/{path} cannot be read: {error:#}", self.location())),
            }
        }
        list.snapshots.sort_by_key(|it| std::cmp::Reverse((it.manifest.revision, it.manifest.created_us)));
        Ok(list)
    }

    /// Makes a snapshot exist.
    pub(crate) async fn commit(&self, manifest: Manifest) -> anyhow::Result<Snapshot> {
        let (snapshot, content) = Snapshot::encode(Manifest { cell: self.cell.clone(), ..manifest })?;
        self.destination.put(snapshot_path(&snapshot.id), content.into()).await?;
        Ok(snapshot)
    }

    /// The size of each stored chunk, by its checksum.
    pub(crate) async fn chunk_sizes(&self) -> anyhow::Result<BTreeMap<String, u64>> {
        let files = self.destination.list(DATA).await?;
        Ok(files
            .into_iter()
            .filter(|it| it.name.parse::<Sha256>().is_ok())
            .map(|it| (it.name, it.size_bytes))
            .collect())
    }

    /// Reads and checks a chunk. The error is a [`Damage`] if a retry cannot help.
    pub(crate) async fn read_chunk(&self, chunk: &Chunk) -> anyhow::Result<Bytes> {
        let path = chunk_path(&chunk.sha256);
        let problem = match self.destination.get(&path).await? {
            Some(content) if checksum(&content) == chunk.sha256 => return Ok(content),
            Some(_) => "has a wrong checksum",
            None => "is missing",
        };
        Err(Damage(format!("{}/{path} {problem}", self.location())).into())
    }

    /// The highest generation that a restore by release 0.3.0 has recorded here.
    ///
    /// # Errors
    /// If the destination cannot be read.
    pub async fn restored_generation(&self) -> anyhow::Result<Generation> {
        let files = self.destination.list(GENERATIONS).await?;
        Ok(files.iter().filter_map(|file| Generation::new(file.name.parse().ok()?)).max().unwrap_or(Generation::FIRST))
    }
}
