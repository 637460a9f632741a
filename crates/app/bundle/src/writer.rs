//! Writes the archive as a stream. The manifest comes last, so an incomplete file has none.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::manifest::{self, FileEntry, Manifest};

pub(crate) struct Writer<W: Write> {
    archive: tar::Builder<GzEncoder<W>>,
    pub(crate) manifest: Manifest,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W, manifest: Manifest) -> Writer<W> {
        Writer { archive: tar::Builder::new(GzEncoder::new(out, Compression::new(3))), manifest }
    }

    /// Adds a file, unless the path is taken.
    pub(crate) fn add(&mut self, path: String, content: &[u8]) -> io::Result<()> {
        if !self.manifest.files.contains_key(&path) {
            self.append(&path, content)?;
            self.manifest.files.insert(path, FileEntry::of(content));
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Manifest> {
        self.manifest.processes.sort_by(|one, other| one.process.cmp(&other.process));
        let text = serde_json::to_string_pretty(&self.manifest)? + "\n";
        self.append(manifest::FILE, text.as_bytes())?;
        self.archive.into_inner()?.finish()?.flush()?;
        Ok(self.manifest)
    }

    fn append(&mut self, path: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.manifest.created_us / 1_000_000);
        self.archive.append_data(&mut header, format!("{}/{path}", manifest::ROOT), content)
    }
}
