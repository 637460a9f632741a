//! Keeps the fence files and other shared files of all control hosts equal, so that an operator writes each on one of them.
//!
//! Each host saves a version with each file. A local edit gets a higher one than any host has, and a host fetches any file that
//! has a higher one than its own. No clock takes part.
//!
//! A missing file counts as deleted only in a directory that has the [`MARKER`]. A host that has lost a directory fetches it again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use anyhow::Context;
use bytes::Bytes;
use members::host::HostState;
use proto::join::v1::HostSettings;

use super::client::HostClient;
use super::local::report;
use super::settings::{self, SHARED_DIRS};

/// Written into a directory once it has all its files.
const MARKER: &str = ".synchronized";

/// The saved settings of the control hosts, by name.
type Saved = BTreeMap<String, HostSettings>;

#[derive(Debug, Default, PartialEq)]
struct Merge {
    versions: BTreeMap<String, u64>,
    /// The files to write; `None`: to delete.
    fetched: BTreeMap<String, Option<Bytes>>,
}

fn find_content(settings: &HostSettings, path: &str) -> Option<Bytes> {
    settings.files.iter().find(|file| file.path == path).map(|file| file.content.clone())
}

/// `incomplete` has the directories without the marker.
fn merge(own: &str, local: &HostSettings, saved: &Saved, incomplete: &[&str]) -> Merge {
    let paths = saved
        .values()
        .chain([local])
        .flat_map(|it| it.files.iter().map(|file| &file.path).chain(it.shared_versions.keys()));
    let is_shared = |path: &&String| {
        SHARED_DIRS.iter().any(|dir| Path::new(path).parent() == Some(Path::new(dir))) && !path.ends_with("..")
    };
    let mut merge = Merge::default();
    for path in paths.filter(is_shared).collect::<BTreeSet<_>>() {
        let version_of = |settings: &HostSettings| settings.shared_versions.get(path).copied().unwrap_or_default();
        // A file that was too large to be saved is not deleted.
        let complete = saved.iter().filter(|(_, settings)| !settings.omitted.contains(path));
        // Of two concurrent edits, that of the later name wins.
        let newest = complete.map(|(_, settings)| settings).max_by_key(|settings| version_of(settings));
        let Some(newest) = newest.filter(|_| !local.omitted.contains(path)) else { continue };
        let content = find_content(local, path);
        let own_saved = saved.get(own).and_then(|settings| find_content(settings, path));
        let is_edited = content != own_saved;
        let mut version = version_of(newest);
        if content.is_none() && incomplete.iter().any(|dir| Path::new(path).starts_with(dir)) {
            let restored = if version > 0 { find_content(newest, path) } else { own_saved };
            merge.fetched.extend(restored.map(|content| (path.clone(), Some(content))));
        } else if content != find_content(newest, path) || (is_edited && version == 0) {
            if is_edited {
                version += 1;
            } else if version > 0 {
                merge.fetched.insert(path.clone(), find_content(newest, path));
            }
        }
        // Files that an earlier release has left different stay so until their next edit.
        merge.versions.extend((version > 0).then(|| (path.clone(), version)));
    }
    merge
}

/// Fetches the newer files of other hosts, and gives `local` its versions. `false`: it is outdated, and must be read again.
pub fn synchronize(client: &HostClient<'_>, own: &str, local: &mut HostSettings) -> anyhow::Result<bool> {
    let mut saved = Saved::new();
    for host in client.list()? {
        if host.name == own || (!host.control.is_empty() && host.state == HostState::Joined.as_str()) {
            let found = client.get(&host.name)?;
            // Settings that a node has saved must not configure a control process.
            if !found.is_saved_by_node {
                saved.insert(host.name, settings::unpack(&found.settings)?);
            }
        }
    }
    // A directory that is lost while it is read has no marker either, since that is looked up later.
    let incomplete: Vec<&str> = SHARED_DIRS.into_iter().filter(|dir| !Path::new(dir).join(MARKER).exists()).collect();
    let Merge { versions, fetched } = merge(own, local, &saved, &incomplete);
    local.shared_versions = versions.into_iter().collect();
    for (path, content) in &fetched {
        report(&format!("fetching the change of {path}"));
        write_as_owner(Path::new(path), content.as_deref()).with_context(|| format!("cannot change {path}"))?;
    }
    if !fetched.is_empty() {
        return Ok(false);
    }
    for dir in incomplete.into_iter().map(Path::new).filter(|dir| dir.is_dir()) {
        write_as_owner(&dir.join(MARKER), Some(&[])).with_context(|| format!("cannot change {}", dir.display()))?;
    }
    Ok(true)
}

/// The user mainstay owns the directory, and could otherwise direct root's writes elsewhere with a link.
fn write_as_owner(path: &Path, content: Option<&[u8]>) -> anyhow::Result<()> {
    let user = nix::unistd::User::from_name("mainstay")?.context("the user mainstay does not exist")?;
    let dir = path.parent().context("it is not in a directory")?;
    // `host join` and operators create it as root.
    if let Ok(opened) = fs::File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(dir) {
        std::os::unix::fs::fchown(opened, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
    }
    let write = || -> io::Result<()> {
        rustix::thread::set_thread_groups(&[])?;
        rustix::thread::set_thread_gid(rustix::fs::Gid::from_raw(user.gid.as_raw()))?;
        rustix::thread::set_thread_uid(rustix::fs::Uid::from_raw(user.uid.as_raw()))?;
        let Some(content) = content else { return fs::remove_file(path) };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut staged = tempfile::NamedTempFile::new_in(dir)?;
        staged.write_all(content)?;
        staged.as_file().sync_all()?;
        staged.persist(path)?;
        fs::File::open(dir)?.sync_all()
    };
    Ok(std::thread::scope(|scope| scope.spawn(write).join()).expect("the write does not panic")?)
}

#[cfg(test)]
mod tests {
    use proto::join::v1::HostFile;

    use super::*;

    const PATH: &str = "/var/lib/mainstay/fence/n1";

    /// Settings whose file has this content, or is missing if that is empty.
    fn describe(content: &'static str, version: u64) -> HostSettings {
        let file = HostFile { path: PATH.into(), content: content.into(), ..HostFile::default() };
        HostSettings {
            files: Vec::from_iter((!content.is_empty()).then_some(file)),
            shared_versions: [(PATH.to_owned(), version)].into_iter().collect(),
            ..HostSettings::default()
        }
    }

    fn save(own: HostSettings, other: HostSettings) -> Saved {
        Saved::from([("c1".to_owned(), own), ("c2".to_owned(), other)])
    }

    #[test]
    fn lost_directory_is_fetched_again() {
        for (saved, version, fetched) in [
            (save(describe("old", 1), describe("old", 1)), Some(1), Some("old")),
            (save(describe("old", 1), describe("new", 2)), Some(2), Some("new")),
            (save(describe("old", 1), describe("", 2)), Some(2), None),
            (save(describe("mine", 0), describe("theirs", 0)), None, Some("mine")),
        ] {
            let merged = merge("c1", &describe("", 0), &saved, &SHARED_DIRS);
            assert_eq!(merged.versions.get(PATH).copied(), version);
            assert_eq!(merged.fetched.get(PATH), fetched.map(|it| Some(Bytes::from(it))).as_ref());
        }
    }

    #[test]
    fn edit_spreads_and_is_never_overwritten_unsaved() {
        for (local, own, other, version, fetched) in [
            ("new", ("", 0), ("", 0), Some(1), None),
            ("", ("", 0), ("new", 1), Some(1), Some("new")),
            // The file was fetched, and its version is not saved yet.
            ("new", ("", 0), ("new", 1), Some(1), None),
            ("mine", ("old", 1), ("theirs", 2), Some(3), None),
            ("", ("old", 1), ("old", 1), Some(2), None),
            ("old", ("old", 1), ("", 2), Some(2), Some("")),
            ("mine", ("mine", 2), ("theirs", 2), Some(2), Some("theirs")),
            ("mine", ("mine", 0), ("theirs", 0), None, None),
        ] {
            let merged =
                merge("c1", &describe(local, 0), &save(describe(own.0, own.1), describe(other.0, other.1)), &[]);
            assert_eq!(merged.versions.get(PATH).copied(), version, "{local} {own:?} {other:?}");
            assert_eq!(merged.fetched.get(PATH).map(|it| it.clone().unwrap_or_default()), fetched.map(Bytes::from));
        }
    }
}
