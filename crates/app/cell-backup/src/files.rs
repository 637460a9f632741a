//! A control host's small files, as tar archives that are encrypted with its unlock key.
//!
//! Some of these files are secret and not encrypted on the host: the TLS keys of the operator, of processes and of the API,
//! `admin-password`, and the credentials of fence devices and buckets. No archive contains the unlock key.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::UnlockKey;
use world::World;
use world::os::users::find_name;

use crate::manifest::Omission;

/// The limit on the files of one archive, which is in memory as a whole.
const ARCHIVE_BYTES_MAX: u64 = 64 << 20;
/// Ends a loop of symbolic links.
const DEPTH_MAX: usize = 8;

/// The two archives of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveKind {
    /// Files of the home, with paths relative to it.
    Keys,
    /// Files outside the home, with paths relative to `/`.
    Settings,
}

impl ArchiveKind {
    /// The name that its encryption authenticates.
    fn name(self) -> &'static str {
        match self {
            ArchiveKind::Keys => "backup of keys",
            ArchiveKind::Settings => "backup of settings",
        }
    }

    /// The tar file in `encrypted`, if one of `keys` opens it.
    pub fn decrypt(self, encrypted: &str, keys: &[UnlockKey]) -> Option<Vec<u8>> {
        keys.iter().find_map(|key| STANDARD.decode(key.decrypt(self.name(), encrypted).ok()?).ok())
    }
}

/// A host's part of a snapshot.
pub struct EncryptedFiles {
    /// The process of the host.
    pub host: String,
    /// A checksum of the certificates of the cell's CAs.
    pub authorities: String,
    /// The archive [`ArchiveKind::Keys`].
    pub keys: String,
    /// The archive [`ArchiveKind::Settings`].
    pub settings: String,
    /// The unlock key, if the repository has a recovery key to encrypt it with.
    pub unlock_key: Option<String>,
    /// The files that could not be added.
    pub omissions: Vec<Omission>,
}

/// Collects the files of one archive.
pub struct ArchiveBuilder<'a> {
    kind: ArchiveKind,
    root: &'a Path,
    key: &'a UnlockKey,
    excluded: &'a [PathBuf],
    tar: tar::Builder<Vec<u8>>,
    size_bytes: u64,
    omissions: Vec<Omission>,
}

impl<'a> ArchiveBuilder<'a> {
    /// An archive of files below `root`, apart from those in `excluded` and those that contain `key`.
    pub fn new(kind: ArchiveKind, root: &'a Path, key: &'a UnlockKey, excluded: &'a [PathBuf]) -> ArchiveBuilder<'a> {
        let tar = tar::Builder::new(Vec::new());
        ArchiveBuilder { kind, root, key, excluded, tar, size_bytes: 0, omissions: Vec::new() }
    }

    /// Adds a file, or a directory with its content. A file that cannot be read becomes an omission.
    pub fn add(&mut self, path: &Path) {
        self.add_at_depth(path, 0);
    }

    fn add_at_depth(&mut self, path: &Path, depth: usize) {
        match self.try_add(path, depth) {
            // A temporary file may vanish after its directory was listed.
            Err(error) if error.kind() == ErrorKind::NotFound && depth > 0 => {}
            Err(error) => self.omissions.push(Omission::failure(format!("the file {path:?}: {error}"))),
            Ok(()) => {}
        }
    }

    fn try_add(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        if self.excluded.iter().any(|excluded| excluded == path) {
            return Ok(());
        }
        let (link, metadata) = (fs::symlink_metadata(path)?, fs::metadata(path)?);
        // Root reads a home, whose owner must not obtain other users' files through a link.
        if link.is_symlink() && link.uid() != 0 && link.uid() != metadata.uid() {
            return Err(io::Error::other("it is a link to a file of another user"));
        }
        let name = path.strip_prefix(self.root).map_err(io::Error::other)?;
        if metadata.is_dir() {
            if depth >= DEPTH_MAX {
                return Err(io::Error::other("its directories are nested too deeply"));
            }
            let children = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
            let mut children = children.collect::<io::Result<Vec<PathBuf>>>()?;
            children.sort();
            self.tar.append_data(&mut header(&metadata, 0)?, name, io::empty())?;
            children.iter().for_each(|child| self.add_at_depth(child, depth + 1));
        } else if metadata.is_file() {
            if self.size_bytes + metadata.len() > ARCHIVE_BYTES_MAX {
                return Err(io::Error::other("the settings of a host are limited to 64 MiB; move it elsewhere"));
            }
            let content = fs::read(path)?;
            if !String::from_utf8_lossy(&content).to_ascii_lowercase().contains(&self.key.write()) {
                self.size_bytes += content.len() as u64;
                self.tar.append_data(&mut header(&metadata, content.len())?, name, &content[..])?;
            }
        }
        Ok(())
    }

    /// The encrypted archive, and the files that it lacks.
    ///
    /// # Errors
    /// If the archive cannot be encoded.
    pub fn finish(self, world: &World) -> anyhow::Result<(String, Vec<Omission>)> {
        let tar = STANDARD.encode(self.tar.into_inner()?);
        Ok((self.key.encrypt(world, self.kind.name(), &tar), self.omissions))
    }
}

/// Includes the names of owner and group, whose numbers differ between hosts.
fn header(metadata: &Metadata, size_bytes: usize) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    header.set_metadata(metadata);
    header.set_size(size_bytes as u64);
    header.set_username(&find_name("/etc/passwd", metadata.uid()).unwrap_or_default())?;
    header.set_groupname(&find_name("/etc/group", metadata.gid()).unwrap_or_default())?;
    Ok(header)
}

/// A file from an archive.
pub struct ArchivedFile {
    /// Its relative path.
    pub path: PathBuf,
    /// Its content.
    pub content: Vec<u8>,
    /// Whether its owner may run it.
    pub is_executable: bool,
}

/// The regular files in a tar file.
///
/// # Errors
/// If it is damaged, or a path would leave the target directory.
pub fn unpack(tar: &[u8]) -> anyhow::Result<Vec<ArchivedFile>> {
    let (mut archive, mut files) = (tar::Archive::new(tar), Vec::new());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (path, mut content) = (entry.path()?.into_owned(), Vec::new());
        ensure!(path.components().all(|part| matches!(part, Component::Normal(_))), "{path:?} is not a relative path");
        if entry.header().entry_type().is_file() {
            entry.read_to_end(&mut content)?;
            files.push(ArchivedFile { path, content, is_executable: entry.header().mode()? & 0o100 != 0 });
        }
    }
    Ok(files)
}

/// The segment files in the folder of an audit log's replica, oldest first.
pub(crate) fn segment_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("cannot list {}", folder.display()))?,
    };
    let is_segment = |entry: &fs::DirEntry| audit_archive::backup::is_segment(&entry.file_name().to_string_lossy());
    let mut files: Vec<PathBuf> = entries.flatten().filter(is_segment).map(|entry| entry.path()).collect();
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_is_encrypted_and_never_has_the_unlock_key() {
        world_sim::run(async {
            let (world, dir) = (world_sim::world(), tempfile::tempdir().unwrap());
            let (key, other, pki) = (UnlockKey::generate(&world), UnlockKey::generate(&world), dir.path().join("pki"));
            fs::create_dir(&pki).unwrap();
            for (name, content) in [("operator.key", "secret"), ("copy", &*key.write()), ("excluded", "")] {
                fs::write(pki.join(name), content).unwrap();
            }
            std::os::unix::fs::symlink(pki.join("operator.key"), pki.join("link")).unwrap();
            let excluded = [pki.join("excluded")];
            let mut builder = ArchiveBuilder::new(ArchiveKind::Keys, dir.path(), &key, &excluded);
            builder.add(&pki);
            builder.add(&dir.path().join("absent"));
            let (encrypted, omissions) = builder.finish(&world).unwrap();
            assert!(matches!(&omissions[..], [one] if one.is_failure && one.text.contains("absent")), "{omissions:?}");

            assert_eq!(ArchiveKind::Keys.decrypt(&encrypted, std::slice::from_ref(&other)), None);
            let keys = [other, key];
            assert_eq!(ArchiveKind::Settings.decrypt(&encrypted, &keys), None);
            let files = unpack(&ArchiveKind::Keys.decrypt(&encrypted, &keys).unwrap()).unwrap();
            let files: Vec<_> = files.iter().map(|file| (file.path.to_str().unwrap(), &file.content[..])).collect();
            assert_eq!(files, [("pki/link", &b"secret"[..]), ("pki/operator.key", &b"secret"[..])]);
        });
    }
}
