//! The files of a repository: its cell, snapshots, chunks and generations.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use blobstore::Sha256;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use store::Generation;
use world::World;

use crate::destination::{Access, Destination, ListedFile, Location};
use crate::encryption::{HostKey, OVERHEAD_BYTES};
pub use crate::manifest::CellId;
use crate::manifest::{Blobs, Chunk, ENCRYPTED_FORMAT, FORMAT, Manifest, Snapshot, checksum};
use crate::transfers::ChunkReader;

const MARKER: &str = "repository.json";
pub(crate) const DATA: &str = "data";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const LOCKS: &str = "locks";
/// No cell has this name, which is not a DNS name.
const ENCRYPTED_NAME: &str = "(encrypted)";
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
#[derive(Clone)]
pub struct Repository {
    pub(crate) destination: Destination,
    /// The cell; `None` if `repository.json` is lost, and release 0.2.0 has written all snapshots.
    cell: Option<CellId>,
    /// The key of an encrypted repository.
    pub(crate) key: Option<HostKey>,
}

/// A repository needs its recovery key.
#[derive(Debug, thiserror::Error)]
#[error("{0} is encrypted: give its key with --recovery-key FILE")]
pub struct KeyRequired(String);

/// An encrypted repository names its key in place of its cell.
fn identify(key: &HostKey) -> CellId {
    CellId { name: ENCRYPTED_NAME.to_owned(), tag: key.compute_id() }
}

fn check_key(location: &Location, marked: &CellId, key: Option<&HostKey>) -> anyhow::Result<()> {
    match (marked.name == ENCRYPTED_NAME, key) {
        (true, None) => Err(KeyRequired(location.to_string()).into()),
        (true, Some(key)) if identify(key) != *marked => {
            bail!("{location} is encrypted with another recovery key: give that key, or use another destination")
        }
        (false, Some(_)) => {
            bail!(
                "{location} has backups without a recovery key: restore them with `mainstay restore`, or use another destination"
            )
        }
        (true, Some(_)) | (false, None) => Ok(()),
    }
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
    ensure!(
        marker.format <= ENCRYPTED_FORMAT,
        "a newer release has written the backups in {location}: use that release"
    );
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
    pub async fn open(world: &World, location: &Location, access: &Access) -> anyhow::Result<Repository> {
        let destination = Destination::open(world, location, access).await?;
        let cell = read_marker(&destination).await?;
        cell.iter().try_for_each(|marked| check_key(location, marked, access.key.as_ref()))?;
        if cell.is_some() && access.key.is_none() {
            return Ok(Repository { destination, cell, key: None });
        }
        let (repository, snapshots) = Repository::without_marker(destination, access.key.clone()).await?;
        let hint = if access.key.is_some() {
            " If its objects were deleted or overwritten, add --as-of with a time before that"
        } else {
            ""
        };
        ensure!(
            snapshots > 0 || cell.is_some(),
            "{location} has no backups: it lacks {MARKER}. Is the path right?{hint}"
        );
        Ok(repository)
    }

    /// Takes the cell from the snapshots, and also returns their number.
    async fn without_marker(destination: Destination, key: Option<HostKey>) -> anyhow::Result<(Repository, usize)> {
        let mut repository = Repository { destination, cell: None, key };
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
    pub async fn open_or_create(
        world: &World,
        location: &Location,
        cell: &CellId,
        access: &Access,
    ) -> anyhow::Result<Repository> {
        location.prepare(&[DATA, SNAPSHOTS, LOCKS, GENERATIONS])?;
        Repository::claim(Destination::open(world, location, access).await?, cell, access.key.clone()).await
    }

    /// Writes, reads and deletes a file in a destination for a new encrypted repository, or that of `access`. Returns whether it
    /// has Object Lock.
    ///
    /// # Errors
    /// If that fails, or the destination has other backups.
    pub async fn test(world: &World, location: &Location, access: &Access) -> anyhow::Result<bool> {
        location.prepare(&[DATA, SNAPSHOTS, LOCKS])?;
        let destination = Destination::open(world, location, access).await?;
        match read_marker(&destination).await? {
            Some(marked) => check_key(location, &marked, access.key.as_ref())?,
            None => check_unused(&destination).await?,
        }
        let path = format!("{LOCKS}/test-{}", hex::encode(world.random::<8>()));
        let content = Bytes::copy_from_slice(&world.random::<32>());
        destination.put_locked(path.clone(), content.clone(), None).await?;
        let read = destination.get(&path).await?;
        destination.delete(path).await?;
        ensure!(
            read == Some(content),
            "{location} does not return a file that was just written: use another destination"
        );
        destination.has_object_lock().await
    }

    /// Whether the directory has a repository. An absent mount has none.
    pub fn is_in(directory: &std::path::Path) -> bool {
        directory.join(MARKER).exists()
    }

    pub(crate) async fn claim(
        destination: Destination,
        cell: &CellId,
        key: Option<HostKey>,
    ) -> anyhow::Result<Repository> {
        let Some(owner) = read_marker(&destination).await? else {
            check_unused(&destination).await?;
            let (repository, _) = Repository::without_marker(destination, key).await?;
            repository.check_cell(cell)?;
            let marker = match &repository.key {
                Some(key) => Marker { format: ENCRYPTED_FORMAT, cell: identify(key) },
                None => Marker { format: FORMAT, cell: cell.clone() },
            };
            repository
                .destination
                .put_locked(MARKER.to_owned(), serde_json::to_vec_pretty(&marker)?.into(), None)
                .await?;
            return Ok(Repository { cell: Some(cell.clone()), ..repository });
        };
        check_key(&destination.location, &owner, key.as_ref())?;
        let owner = if key.is_some() { cell.clone() } else { owner };
        let repository = Repository { destination, cell: Some(owner), key };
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
            let content = self.decrypt(&path, content).context("it is damaged, or has another recovery key");
            match content.and_then(|content| Snapshot::decode(id, &content)) {
                Ok(snapshot) => list.snapshots.push(snapshot),
                Err(error) => list.unreadable.push(format!("{}/{path} cannot be read: {error:#}", self.location())),
            }
        }
        list.snapshots.sort_by_key(|it| std::cmp::Reverse((it.manifest.revision, it.manifest.created_us)));
        Ok(list)
    }

    /// Makes a snapshot exist.
    pub(crate) async fn commit(&self, manifest: Manifest) -> anyhow::Result<Snapshot> {
        let format = if self.key.is_some() { ENCRYPTED_FORMAT } else { FORMAT };
        let (snapshot, content) = Snapshot::encode(Manifest { format, cell: self.cell.clone(), ..manifest })?;
        self.write(snapshot_path(&snapshot.id), content.into(), snapshot.manifest.locked_until).await?;
        Ok(snapshot)
    }

    /// Writes a chunk or a manifest.
    pub(crate) async fn write(&self, path: String, content: Bytes, locked_until: Option<i64>) -> anyhow::Result<()> {
        let file = match &self.key {
            Some(key) => key.encrypt(self.world(), &path, &content),
            None => content,
        };
        self.destination.put_locked(path, file, locked_until).await
    }

    fn decrypt(&self, path: &str, file: Bytes) -> Option<Bytes> {
        match &self.key {
            Some(key) => key.decrypt(path, file),
            None => Some(file),
        }
    }

    /// The name of a chunk with this content.
    pub(crate) fn name(&self, content: &[u8]) -> String {
        self.key.as_ref().map_or_else(|| checksum(content), |key| key.name(content))
    }

    /// The blobs of a snapshot.
    pub(crate) async fn read_blobs(&self, manifest: &Manifest) -> anyhow::Result<Blobs> {
        let (blobs, mut damaged) = self.read_intact_blobs(manifest).await?;
        damaged.pop().map_or(Ok(blobs), |damage| Err(damage.into()))
    }

    /// The blobs of a snapshot, without those on damaged pages of its list. Also returns the damage.
    pub(crate) async fn read_intact_blobs(&self, manifest: &Manifest) -> anyhow::Result<(Blobs, Vec<Damage>)> {
        let mut blobs = manifest.blobs.clone();
        let mut damaged = Vec::new();
        let mut pages = ChunkReader::new(self, &manifest.blob_pages);
        for _ in &manifest.blob_pages {
            match pages.read_next().await {
                Ok(page) => blobs.extend(serde_json::from_slice::<Blobs>(&page)?),
                Err(error) => damaged.push(error.downcast()?),
            }
        }
        Ok((blobs, damaged))
    }

    pub(crate) async fn read_page(&self, page: &Chunk) -> anyhow::Result<Blobs> {
        Ok(serde_json::from_slice(&self.read_chunk(page).await?)?)
    }

    /// The size of each stored chunk, by its name.
    pub(crate) async fn chunk_sizes(&self) -> anyhow::Result<BTreeMap<String, u64>> {
        Ok(self.list_chunks().await?.into_iter().map(|it| (it.name, it.size_bytes)).collect())
    }

    /// The stored chunks, with the sizes of their content.
    pub(crate) async fn list_chunks(&self) -> anyhow::Result<Vec<ListedFile>> {
        let overhead = if self.key.is_some() { OVERHEAD_BYTES } else { 0 };
        let files = self.destination.list(DATA).await?.into_iter().filter(|it| it.name.parse::<Sha256>().is_ok());
        Ok(files.map(|it| ListedFile { size_bytes: it.size_bytes.saturating_sub(overhead), ..it }).collect())
    }

    /// Reads and checks a chunk. The error is a [`Damage`] if a retry cannot help.
    pub(crate) async fn read_chunk(&self, chunk: &Chunk) -> anyhow::Result<Bytes> {
        let path = chunk_path(&chunk.sha256);
        let problem = match self.destination.get(&path).await?.map(|file| self.decrypt(&path, file)) {
            // The encryption authenticates both the name and the content.
            Some(Some(content)) if self.key.is_some() || checksum(&content) == chunk.sha256 => return Ok(content),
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
