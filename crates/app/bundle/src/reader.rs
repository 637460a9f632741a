//! Reads a bundle into memory. The file may come from anywhere, so it is never unpacked to disk, and its size is limited.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use diagnostics::one_line;
use flate2::read::GzDecoder;
use prost::Message;
use proto::recording::v1::Recording;

use crate::manifest::{self, FileEntry, Manifest};

/// More than the collector writes.
const UNPACKED_BYTES_MAX: u64 = 384 << 20;
const FILES_MAX: usize = 400_000;
const PATH_BYTES_MAX: usize = 1024;
const MANIFEST_BYTES_MAX: usize = 96 << 20;
/// Decoded messages take a multiple of their encoded size.
const RECORDING_BYTES_MAX: usize = 8 << 20;
const RECORDINGS_BYTES_MAX: usize = 64 << 20;
const SHOWN_BYTES_MAX: usize = 200;

/// A bundle cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be opened.
    #[error("cannot open the bundle {path}: {reason}")]
    Open {
        /// The file.
        path: String,
        /// The operating system's error.
        reason: io::Error,
    },
    /// It is not a complete, unchanged bundle.
    #[error("the file is not an intact bundle: {0}. Copy it again, or collect a new one with `mainstay bundle`")]
    Damaged(String),
    /// A later release wrote it.
    #[error("the bundle has version {0}, and this release reads version {known}: use a newer release", known = manifest::VERSION)]
    TooNew(u64),
}

fn damaged(reason: impl std::fmt::Display) -> ReadError {
    ReadError::Damaged(one_line(&reason.to_string(), SHOWN_BYTES_MAX))
}

/// The verified content of a bundle.
#[derive(Debug)]
pub struct Bundle {
    manifest: Manifest,
    files: BTreeMap<String, Vec<u8>>,
}

impl Bundle {
    /// Reads the file at `path`, and checks every file against the manifest.
    pub fn open(path: &Path) -> Result<Bundle, ReadError> {
        let file = File::open(path).map_err(|reason| ReadError::Open { path: path.display().to_string(), reason })?;
        Bundle::read(file)
    }

    /// The same for a stream.
    pub fn read(input: impl Read) -> Result<Bundle, ReadError> {
        let mut files = unpack(input, UNPACKED_BYTES_MAX)?;
        let text = files.remove(manifest::FILE).ok_or_else(|| damaged("it has no manifest"))?;
        let manifest = parse_manifest(&text)?;
        files.retain(|path, _| manifest.files.contains_key(path));
        for (path, expected) in &manifest.files {
            let content = files.get(path).ok_or_else(|| damaged(format_args!("{path} is missing")))?;
            if FileEntry::of(content) != *expected {
                return Err(damaged(format_args!("{path} does not match its checksum")));
            }
        }
        Ok(Bundle { manifest, files })
    }

    /// The table of contents.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The file `name` of the process `ROLE/NAME`.
    pub fn file(&self, process: &str, name: &str) -> Option<&[u8]> {
        self.files.get(&manifest::path_of(process, name)).map(Vec::as_slice)
    }

    /// The files of all processes: the process, the name and the content.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str, &[u8])> {
        self.files.iter().filter_map(|(path, content)| {
            let path = path.strip_prefix("processes/")?;
            let (end, _) = path.match_indices('/').nth(1)?;
            Some((&path[..end], &path[end + 1..], content.as_slice()))
        })
    }

    /// The recordings of all coordinators.
    pub fn recordings(&self) -> Result<Vec<Recording>, ReadError> {
        let (mut recordings, mut bytes) = (Vec::new(), 0);
        for (process, name, content) in self.files() {
            if process.starts_with("agent/") || !name.starts_with("recordings/") || !name.ends_with(".pb") {
                continue;
            }
            bytes += content.len();
            if content.len() > RECORDING_BYTES_MAX || bytes > RECORDINGS_BYTES_MAX {
                return Err(damaged("its recordings are too large"));
            }
            let decoded = Recording::decode(content);
            recordings.push(decoded.map_err(|error| damaged(format_args!("{name} of {process}: {error}")))?);
        }
        Ok(recordings)
    }
}

fn parse_manifest(text: &[u8]) -> Result<Manifest, ReadError> {
    /// The only field that every layout has.
    #[derive(serde::Deserialize)]
    struct VersionField {
        version: u64,
    }
    if text.len() > MANIFEST_BYTES_MAX {
        return Err(damaged("its manifest is too large"));
    }
    let invalid = |error: serde_json::Error| damaged(format_args!("its manifest is invalid: {error}"));
    let VersionField { version } = serde_json::from_slice(text).map_err(invalid)?;
    if version > u64::from(manifest::VERSION) {
        return Err(ReadError::TooNew(version));
    }
    serde_json::from_slice(text).map_err(invalid)
}

/// The files by their paths below the root directory.
fn unpack(input: impl Read, bytes_max: u64) -> Result<BTreeMap<String, Vec<u8>>, ReadError> {
    let mut archive = tar::Archive::new(GzDecoder::new(input).take(bytes_max));
    let files = read_entries(&mut archive);
    let mut rest = archive.into_inner();
    // The checksum of gzip is at the end.
    let files = files.and_then(|files| io::copy(&mut rest, &mut io::sink()).map(|_| files));
    if rest.limit() == 0 {
        return Err(damaged(format_args!("it unpacks to more than {} MiB", bytes_max >> 20)));
    }
    files.map_err(damaged)
}

fn read_entries(archive: &mut tar::Archive<impl Read>) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        if kind.is_dir() {
            continue;
        }
        let path = entry.path_bytes();
        let path = String::from_utf8_lossy(&path[..path.len().min(PATH_BYTES_MAX)]).into_owned();
        let name = path.trim_start_matches("./").strip_prefix(manifest::ROOT).and_then(|rest| rest.strip_prefix('/'));
        let is_plain = |name: &&str| kind.is_file() && name.split('/').all(diagnostics::is_valid_name);
        let Some(name) = name.filter(is_plain).filter(|name| !files.contains_key(*name)) else {
            return Err(io::Error::other(format!("it has the unexpected entry {path}")));
        };
        if files.len() == FILES_MAX {
            return Err(io::Error::other("it has too many files"));
        }
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        content.shrink_to_fit();
        files.insert(name.to_owned(), content);
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use flate2::write::GzEncoder;

    use super::*;
    use crate::writer::Writer;

    fn written(version: u32, change: impl FnOnce(&mut Manifest)) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = Writer::new(&mut out, Manifest { version, ..Manifest::default() });
        writer.add(manifest::path_of("agent/n1", "guests/1/output.txt"), b"text").unwrap();
        change(&mut writer.manifest);
        writer.finish().unwrap();
        out
    }

    fn crafted(path: &str, kind: tar::EntryType, content: &[u8]) -> Vec<u8> {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        archive.append(&header, content).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    }

    fn refusal(bytes: &[u8]) -> String {
        Bundle::read(bytes).unwrap_err().to_string()
    }

    #[test]
    fn written_files_are_read_back() {
        let bundle = Bundle::read(&written(1, |_| ())[..]).unwrap();
        assert_eq!(bundle.files().collect::<Vec<_>>(), [("agent/n1", "guests/1/output.txt", &b"text"[..])]);
        assert_eq!(bundle.file("agent/n1", "guests/1/output.txt"), Some(&b"text"[..]));
    }

    #[test]
    fn truncated_changed_and_newer_bundles_are_refused() {
        let whole = written(1, |_| ());
        for length in 0..whole.len() {
            assert!(refusal(&whole[..length]).contains("not an intact bundle"), "{length}");
        }
        let other = FileEntry::of(b"other");
        let changed = written(1, |manifest| manifest.files.values_mut().for_each(|entry| *entry = other.clone()));
        assert!(refusal(&changed).contains("output.txt does not match its checksum"));
        let lacking = written(1, |manifest| drop(manifest.files.insert("cell/status.json".into(), other.clone())));
        assert!(refusal(&lacking).contains("cell/status.json is missing"));
        assert!(refusal(&written(2, |_| ())).contains("version 2"));
    }

    #[test]
    fn links_foreign_paths_and_bombs_are_refused() {
        for (path, kind) in [
            ("mainstay-bundle/../x", tar::EntryType::Regular),
            ("/etc/x", tar::EntryType::Regular),
            ("mainstay-bundle/\u{1b}[2J", tar::EntryType::Regular),
            ("mainstay-bundle/x", tar::EntryType::Symlink),
        ] {
            let error = refusal(&crafted(path, kind, b""));
            assert!(error.contains("unexpected entry") && !error.contains('\u{1b}'), "{error}");
        }
        let large = crafted("mainstay-bundle/x", tar::EntryType::Regular, &vec![0; 2 << 20]);
        assert!(unpack(&large[..], 1 << 20).unwrap_err().to_string().contains("more than 1 MiB"));
        assert!(refusal(&large).contains("no manifest"));
    }
}
