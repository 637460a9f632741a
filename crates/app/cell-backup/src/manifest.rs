//! The manifest of a snapshot: its chunks, and the data that it lacks.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use blobstore::Sha256;
use serde::{Deserialize, Serialize};
use store::{Generation, Revision};

use crate::inventory::Counts;
use crate::text;

/// The version of the repository's layout and of manifests.
pub(crate) const FORMAT: u32 = 1;
/// That of an encrypted repository, which earlier releases must refuse.
pub(crate) const ENCRYPTED_FORMAT: u32 = 2;
/// The hexadecimal digits of the manifest's checksum in a snapshot's id.
const CHECKSUM_DIGITS: usize = 12;

/// The SHA-256 of `bytes`, in hexadecimal.
pub fn checksum(bytes: &[u8]) -> String {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    digest.update(bytes);
    Sha256::of(digest).to_string()
}

/// Identifies a cell. Two cells may have the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellId {
    /// Its name.
    pub name: String,
    /// The random tag that it got at its creation.
    pub tag: String,
}

/// One file below `data/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) sha256: String,
    pub(crate) size_bytes: u64,
}

/// Data of a snapshot that is absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    /// The data and the reason.
    pub text: String,
    /// Whether a backup should include it.
    pub is_failure: bool,
}

impl Omission {
    pub(crate) fn failure(text: String) -> Omission {
        Omission { text, is_failure: true }
    }
}

/// The content of one snapshot. A list of chunks stands for their concatenation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) format: u32,
    /// The cell, in case `repository.json` is lost. Release 0.2.0 does not record it.
    #[serde(default)]
    pub(crate) cell: Option<CellId>,
    /// The process of the control host whose unlock key encrypts the keys and settings.
    pub host: String,
    /// The time of the records, in microseconds since 1970.
    pub created_us: u64,
    /// Their revision.
    pub revision: u64,
    /// The release that the cell ran.
    pub release: String,
    /// A checksum of the certificates of the cell's CAs, which a rotation changes.
    pub authorities: String,
    /// The resources in the records.
    pub counts: Counts,
    /// The absent data, apart from that which no backup includes.
    pub omissions: Vec<Omission>,
    /// A backup file of the store.
    pub(crate) records: Vec<Chunk>,
    /// The encrypted archive of the home's files.
    pub(crate) keys: Vec<Chunk>,
    /// The encrypted archive of the files outside the home.
    pub(crate) settings: Vec<Chunk>,
    /// Segment files of the audit log.
    pub(crate) audit_log: Vec<Vec<Chunk>>,
    /// The blobs of images and volume backups, by their SHA-256.
    pub(crate) blobs: Blobs,
    /// In an encrypted repository, pages of JSON replace `blobs`, so that frequent snapshots share that list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) blob_pages: Vec<Chunk>,
    /// The size of the blobs in those pages.
    #[serde(default)]
    pub(crate) paged_bytes: u64,
    /// The host's unlock key, which only the recovery key opens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<String>,
    /// The destination's time when all chunks were there, in seconds since 1970; 0 in earlier releases.
    #[serde(default)]
    pub(crate) confirmed_at: i64,
    /// The time until which all its files are locked, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked_until: Option<i64>,
}

/// The chunks of blobs, by the blobs' SHA-256.
pub(crate) type Blobs = BTreeMap<String, Vec<Chunk>>;

impl Manifest {
    /// The generation of the cell.
    pub fn generation(&self) -> Generation {
        Revision::from_u64(self.revision).generation()
    }

    /// Its chunks, apart from those that its pages list.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        let single = [&self.records, &self.keys, &self.settings, &self.blob_pages];
        single.into_iter().chain(&self.audit_log).chain(self.blobs.values()).flatten()
    }

    /// The size of all of its data.
    pub fn size_bytes(&self) -> u64 {
        self.chunks().map(|chunk| chunk.size_bytes).sum::<u64>() + self.paged_bytes
    }

    /// Whether it has all the data that a backup should include.
    pub fn is_complete(&self) -> bool {
        !self.omissions.iter().any(|omission| omission.is_failure)
    }

    /// All data that a restore does not bring back.
    pub fn not_included(&self) -> Vec<String> {
        let unlock_key = format!("the unlock key of {}, without which this snapshot's keys cannot be read", self.host);
        let omissions = self.omissions.iter().map(|omission| omission.text.clone());
        self.counts
            .on_nodes()
            .into_iter()
            .chain(self.unlock_key.is_none().then_some(unlock_key))
            .chain(omissions)
            .collect()
    }
}

/// A manifest with its id.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The time of its creation, and the beginning of the manifest's checksum.
    pub id: String,
    /// Its content.
    pub manifest: Manifest,
}

impl Snapshot {
    /// The snapshot, and the content of its file.
    pub(crate) fn encode(manifest: Manifest) -> anyhow::Result<(Snapshot, Vec<u8>)> {
        let content = serde_json::to_vec(&manifest)?;
        let time = text::time(manifest.created_us).replace(['-', ':'], "");
        let id = format!("{time}-{}", &checksum(&content)[..CHECKSUM_DIGITS]);
        Ok((Snapshot { id, manifest }, content))
    }

    pub(crate) fn decode(id: &str, content: &[u8]) -> anyhow::Result<Snapshot> {
        ensure!(id.ends_with(&checksum(content)[..CHECKSUM_DIGITS]), "its checksum does not match");
        let manifest: Manifest = serde_json::from_slice(content).context("a newer release may have written it")?;
        ensure!(manifest.format <= ENCRYPTED_FORMAT, "a newer release has written it");
        Ok(Snapshot { id: id.to_owned(), manifest })
    }
}
