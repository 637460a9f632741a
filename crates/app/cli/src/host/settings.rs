//! The archive of a host's settings files: what it contains, which host receives which file, and its installation.

#[cfg(test)]
mod tests;

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use bytes::Bytes;
use members::host::SETTINGS_BYTES_MAX;
use nix::unistd::{Group, User};
use prost::Message;
use proto::join::v1::{HostFile, HostSettings};

use crate::backup::host_files::certificate_files;
use crate::env_file::{EnvFile, SETTINGS_DIR};

const FENCE_DIR: &str = "/var/lib/mainstay/fence";
/// The directories that stay equal on all control hosts. The user mainstay owns them.
pub const SHARED_DIRS: [&str; 2] = [FENCE_DIR, "/var/lib/mainstay/shared"];
const OFFERS_DIR: &str = "/var/lib/mainstay-node/offers";
const CONTROL_FILE: &str = "/etc/mainstay/control.env";
const AGENT_FILE: &str = "/etc/mainstay/agent.env";
const SECURE_BOOT_FILE: &str = "/etc/mainstay/secure-boot-vars.fd";

/// Each host generates these itself.
const GENERATED_PATHS: [&str; 3] = ["/etc/mainstay/host.env", "/etc/mainstay/quorum", "/etc/mainstay/bus"];
/// The variables that identify one machine, or its etcd member.
const GENERATED_VARIABLES: [&str; 9] = [
    "ETCD_INITIAL_CLUSTER_TOKEN",
    "ETCD_FORCE_NEW_CLUSTER",
    "ADDRESS",
    "HOST",
    "NODE",
    "NAME",
    "CLUSTER",
    "STATE",
    "MAINSTAY_UNLOCK_KEY",
];

/// A template of UEFI variables has half of this.
const FILE_BYTES_MAX: u64 = 1 << 20;
const UNCOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The hosts that a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// It describes one node's hardware.
    OneNode,
    AllNodes,
    /// It may contain secrets of the cell.
    ControlHosts,
}

pub fn classify(file: &HostFile) -> Scope {
    match file.path.as_str() {
        SECURE_BOOT_FILE => Scope::AllNodes,
        path if path == AGENT_FILE || Path::new(path).starts_with(OFFERS_DIR) => Scope::OneNode,
        _ => Scope::ControlHosts,
    }
}

fn resolve(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn is_env_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "env")
}

/// The files of the API's certificate, which may be in any directory.
fn list_certificates(settings: &HostSettings) -> Vec<PathBuf> {
    let control = settings.files.iter().find(|file| file.path == CONTROL_FILE);
    control.map(|file| certificate_files(&file.content)).unwrap_or_default()
}

/// Reads the settings of the host at `address`, whose file system begins at `root`.
pub fn collect(root: &Path, address: IpAddr) -> anyhow::Result<HostSettings> {
    let mut settings = HostSettings { address: address.to_string(), ..HostSettings::default() };
    for dir in [SETTINGS_DIR, OFFERS_DIR].into_iter().chain(SHARED_DIRS) {
        add_path(root, Path::new(dir), &mut settings)?;
    }
    for path in list_certificates(&settings) {
        add_path(root, &path, &mut settings)?;
    }
    settings.files.sort_by(|one, other| one.path.cmp(&other.path));
    settings.files.dedup();
    settings.omitted.sort();
    Ok(settings)
}

fn add_path(root: &Path, path: &Path, settings: &mut HostSettings) -> anyhow::Result<()> {
    let source = resolve(root, path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_temporary = name.starts_with('.') || name.ends_with('~') || path.extension().is_some_and(|it| it == "new");
    if is_temporary || GENERATED_PATHS.iter().any(|generated| path == Path::new(generated)) {
        return Ok(());
    }
    // The user mainstay owns the shared directories, and must not make root read other files. Elsewhere only root creates links.
    let follows_links = !SHARED_DIRS.iter().any(|dir| path.starts_with(dir));
    let metadata = match if follows_links { fs::metadata(&source) } else { fs::symlink_metadata(&source) } {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        found => found.with_context(|| format!("cannot read {}", source.display()))?,
    };
    if metadata.is_dir() {
        return fs::read_dir(&source)?.try_for_each(|entry| add_path(root, &path.join(entry?.file_name()), settings));
    }
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX || path.to_str().is_none() {
        settings.omitted.push(path.display().to_string());
        return Ok(());
    }
    let mut content = Vec::new();
    let flags = if follows_links { 0 } else { libc::O_NOFOLLOW };
    let read = fs::File::options()
        .read(true)
        .custom_flags(flags)
        .open(&source)
        .and_then(|mut file| file.read_to_end(&mut content));
    read.with_context(|| format!("cannot read {}", source.display()))?;
    if is_env_file(path) {
        let mut file = EnvFile::parse(path, &content)?;
        GENERATED_VARIABLES.iter().for_each(|name| file.remove(name));
        content = file.render().into_bytes();
    }
    // An unlock key must stay apart from everything that the cell stores.
    if daemon::home::unlock::key_file::starts_with_key(&content) {
        settings.omitted.push(path.display().to_string());
    } else if !content.is_empty() {
        // By name, since system users have other ids on another machine.
        let owner = User::from_uid(metadata.uid().into())?.map(|user| user.name).unwrap_or_default();
        let group = Group::from_gid(metadata.gid().into())?.map(|group| group.name).unwrap_or_default();
        let path = path.display().to_string();
        settings.files.push(HostFile { path, content: content.into(), mode: metadata.mode() & 0o777, owner, group });
    }
    Ok(())
}

/// Compresses the settings. While they exceed the limit, the largest files are moved to the omitted ones.
pub fn pack(settings: &mut HostSettings) -> anyhow::Result<Bytes> {
    let compress = |bytes: &[u8]| zstd::bulk::compress(bytes, zstd::DEFAULT_COMPRESSION_LEVEL);
    loop {
        let archive = compress(&settings.encode_to_vec())?;
        if archive.len() <= SETTINGS_BYTES_MAX && settings.encoded_len() <= UNCOMPRESSED_BYTES_MAX {
            return Ok(archive.into());
        }
        ensure!(!settings.files.is_empty(), "{SETTINGS_DIR} and {FENCE_DIR} have too many files to be saved");
        settings.files.sort_by_cached_key(|file| {
            (!is_env_file(Path::new(&file.path)), compress(&file.content).map_or(usize::MAX, |bytes| bytes.len()))
        });
        // A share at a time, so that thousands of files need few rounds.
        let retained = settings.files.len() - settings.files.len().div_ceil(50);
        settings.omitted.extend(settings.files.drain(retained..).map(|file| file.path));
    }
}

pub fn unpack(archive: &[u8]) -> anyhow::Result<HostSettings> {
    if archive.is_empty() {
        return Ok(HostSettings::default());
    }
    let damaged = "the host's saved settings are damaged: `mainstay host add --fresh` discards them";
    let bytes = zstd::bulk::decompress(archive, UNCOMPRESSED_BYTES_MAX).context(damaged)?;
    HostSettings::decode(bytes.as_slice()).context(damaged)
}

/// Writes the files that the host at `address` lacks, and returns their paths. Its existing files take precedence.
pub fn install(root: &Path, settings: &HostSettings, address: IpAddr) -> anyhow::Result<Vec<String>> {
    let certificates = list_certificates(settings);
    let mut installed = Vec::new();
    for file in &settings.files {
        let path = Path::new(&file.path);
        let is_known = [SETTINGS_DIR, OFFERS_DIR].iter().chain(&SHARED_DIRS).any(|dir| path.starts_with(dir))
            || certificates.iter().any(|it| it == path);
        ensure!(
            is_known && !path.components().any(|part| part == Component::ParentDir),
            "the saved settings contain {:?}, which is no settings file: `mainstay host add --fresh` discards them",
            file.path
        );
        let target = resolve(root, path);
        if fs::symlink_metadata(&target).is_ok() {
            continue;
        }
        let mut file = file.clone();
        if let Some(previous) = settings.address.parse().ok().filter(|_| is_env_file(path)) {
            file.content = replace_listen_address(&String::from_utf8_lossy(&file.content), previous, address).into();
        }
        write_file(&target, &file).with_context(|| format!("cannot write {}", target.display()))?;
        installed.push(file.path);
    }
    Ok(installed)
}

/// Replaces the address in options such as `--dns-listen`. In other options it names a server, which stays where it is.
fn replace_listen_address(text: &str, previous: IpAddr, own: IpAddr) -> String {
    let with_colon = |address: IpAddr| if address.is_ipv6() { format!("[{address}]:") } else { format!("{address}:") };
    let mut parts = text.split("-listen");
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let value = part.trim_start_matches(|char: char| char.is_whitespace() || "=\\\"'".contains(char));
        let count = usize::from(value.starts_with(&with_colon(previous)));
        replaced.extend(["-listen", &part.replacen(&with_colon(previous), &with_colon(own), count)]);
    }
    replaced
}

fn write_file(target: &Path, file: &HostFile) -> anyhow::Result<()> {
    let owner = User::from_name(&file.owner)?.map(|user| user.uid.as_raw());
    let group = Group::from_name(&file.group)?.map(|group| group.gid.as_raw());
    let dir = target.parent().context("it is not in a directory")?;
    create_dirs(dir)?;
    let mut staged = tempfile::NamedTempFile::new_in(dir)?;
    staged.write_all(&file.content)?;
    std::os::unix::fs::fchown(staged.as_file(), owner, group)?;
    staged.as_file().set_permissions(Permissions::from_mode(file.mode & 0o777))?;
    staged.as_file().sync_all()?;
    staged.persist(target)?;
    Ok(fs::File::open(dir)?.sync_all()?)
}

/// Creates directories that only root and the control service can enter: the original ones may have been all that protected a key.
fn create_dirs(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_dirs)?;
    fs::create_dir(dir)?;
    std::os::unix::fs::lchown(dir, None, Group::from_name("mainstay")?.map(|group| group.gid.as_raw()))?;
    Ok(fs::set_permissions(dir, Permissions::from_mode(0o750))?)
}
