//! The table of contents of a bundle.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The version of the layout. It changes only if an earlier reader would misread a bundle.
pub(crate) const VERSION: u32 = 1;
/// The directory in the archive that has all files.
pub(crate) const ROOT: &str = "mainstay-bundle";
pub(crate) const FILE: &str = "manifest.json";

/// The content of `manifest.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// The version of the layout.
    pub version: u32,
    /// The cell's name.
    pub cell: String,
    /// The release that collected the bundle.
    pub release: String,
    /// When the collection began, in microseconds since 1970.
    pub created_us: u64,
    /// The same as text.
    pub created: String,
    /// The start of the period.
    pub since: String,
    /// The server that was selected, if any.
    pub server: Option<String>,
    /// The ids of the resources whose data came first.
    pub subjects: Vec<String>,
    /// One sentence for each item that is missing, beside those of a process.
    pub omissions: Vec<String>,
    /// Every known process, also those that did not answer.
    pub processes: Vec<ProcessEntry>,
    /// All other files, by path.
    pub files: BTreeMap<String, FileEntry>,
}

/// A process, or a node of an agent process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessEntry {
    /// `ROLE/NAME`. Its files are in `processes/ROLE/NAME`.
    pub process: String,
    /// Its release; empty if it is unknown.
    pub release: String,
    /// Whether it answered.
    pub outcome: Outcome,
    /// Why it did not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// Whether its files were read from the home of the collecting host instead.
    #[serde(default)]
    pub from_home: bool,
    /// One sentence for each item that was cut or could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omissions: Vec<String>,
}

/// The result of asking a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// It sent its part.
    Answered,
    /// It runs a release without bundles.
    OlderRelease,
    /// It is stopped, unreachable or too slow.
    NoAnswer,
}

/// The size and checksum of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    /// Its size.
    pub bytes: u64,
    /// Its SHA-256, as hexadecimal digits.
    pub sha256: String,
}

impl FileEntry {
    pub(crate) fn of(content: &[u8]) -> FileEntry {
        let digest = ring::digest::digest(&ring::digest::SHA256, content);
        FileEntry { bytes: content.len() as u64, sha256: hex::encode(digest) }
    }
}

/// The path of a process's file.
pub(crate) fn path_of(process: &str, name: &str) -> String {
    format!("processes/{process}/{name}")
}
