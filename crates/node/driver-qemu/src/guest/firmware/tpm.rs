//! A guest's swtpm: a process with the user and the cgroups of its QEMU, which encrypts its own state.
//!
//! It exits when its QEMU disconnects, but not if that QEMU has never initialized it. So it holds a lock, by which the
//! agent finds and kills a leftover.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::GuestId;
use qemu::accel::Accel;
use qemu::files::{private, remove_synced, rename_synced, write_atomic};
use qemu::{Context, Launch, Result, failed, process, refused, spawn_error};
use rustix::fs::OFlags;
use world::World;

use super::{NodeFirmware, in_memory, state_dir};
use crate::layout::GuestDir;

const PROGRAM: &str = "swtpm";
const STATE_FILE: &str = "tpm2-00.permall";
/// More than the non-volatile memory of libtpms.
const STATE_BYTES_MAX: u64 = 1 << 20;
/// How long swtpm may take to exit by itself, and after it was killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Its descriptors: 3 is its lock, 4 its state directory, 5 its socket to QEMU, 6 and 7 the key. The migration key
/// encrypts the state in the memory file of a suspended guest.
const ARGUMENTS: [&str; 11] = [
    "socket",
    "--tpm2",
    "--terminate",
    "--tpmstate",
    "dir=/proc/self/fd/4,mode=0600",
    "--ctrl",
    "type=unixio,clientfd=5",
    "--key",
    "fd=6,format=hex,mode=aes-256-cbc",
    "--migration-key",
    "fd=7,format=hex,mode=aes-256-cbc",
];

pub(super) fn is_installed() -> bool {
    ["/usr/sbin", "/usr/bin", "/sbin", "/bin"].iter().any(|dir| Path::new(dir).join(PROGRAM).is_file())
}

pub(super) fn state_file(state_dir: &Path) -> PathBuf {
    state_dir.join("tpm").join(STATE_FILE)
}

fn lock_file(dir: &GuestDir) -> PathBuf {
    state_dir(dir).join("tpm.lock")
}

/// Creates the state directory of a stopped guest with the `stored` state, unless it has one. Without any, swtpm
/// creates a new TPM.
pub(super) fn ensure_state(state_dir: &Path, stored: &[u8]) -> Result<()> {
    if !read_state(state_dir)?.is_empty() {
        return Ok(());
    }
    // The guest's user controls the old directory, so nothing is written into it.
    let (fresh, dir) = (state_dir.join("tpm.new"), state_dir.join("tpm"));
    let create = || {
        for leftover in [&fresh, &dir].into_iter().filter(|path| path.exists()) {
            std::fs::remove_dir_all(leftover)?;
        }
        std::fs::create_dir(&fresh)?;
        private(&fresh)?;
        if !stored.is_empty() {
            write_atomic(&fresh.join(STATE_FILE), stored)?;
        }
        rename_synced(&fresh, &dir)
    };
    create().context("cannot create the state of the guest's TPM")
}

/// Opens the state file. The guest's user may have replaced it with a link to a file of the host.
fn open_state(state_dir: &Path) -> Result<Option<File>> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = match File::options().read(true).custom_flags(flags).open(state_file(state_dir)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) => None,
        opened => Some(opened.context("cannot open the state of the guest's TPM")?),
    };
    let is_valid =
        |file: &File| file.metadata().is_ok_and(|it| it.is_file() && it.nlink() <= 1 && it.len() <= STATE_BYTES_MAX);
    file.filter(is_valid).map(Some).ok_or_else(|| refused!("the state of the guest's TPM is not a valid file"))
}

/// The encrypted state, which swtpm replaces atomically but does not sync; empty if there is none.
pub(super) fn read_state(state_dir: &Path) -> Result<Vec<u8>> {
    let mut state = Vec::new();
    if let Some(file) = open_state(state_dir)? {
        let read = (&file).take(STATE_BYTES_MAX).read_to_end(&mut state);
        let synced = read.and_then(|_| file.sync_all()).and_then(|()| File::open(state_dir.join("tpm"))?.sync_all());
        synced.context("cannot read the state of the guest's TPM")?;
    }
    Ok(state)
}

/// The properties that swtpm shares with its QEMU.
pub(crate) struct Confinement<'a> {
    pub(crate) user: Option<u32>,
    pub(crate) groups: &'a [PathBuf],
    pub(crate) log: &'a OwnedFd,
}

/// Starts swtpm. The caller holds the guest's lock.
pub(crate) fn start(node: &NodeFirmware, guest: GuestId, socket: UnixStream, shared: &Confinement<'_>) -> Result<()> {
    const CANNOT: &str = "cannot start the guest's TPM";
    let (dir, key) = (node.layout.guest(guest), node.key(guest)?);
    let lock = process::lock(&lock_file(&dir)).context(CANNOT)?;
    let lock = lock.ok_or_else(|| failed!("{CANNOT}: its previous swtpm still runs"))?;
    // swtpm's own lock file belongs to the guest's previous user, who differs after an undo.
    remove_synced(&state_dir(&dir).join("tpm/.lock"))?;
    let state = File::open(state_dir(&dir).join("tpm")).context(CANNOT)?;
    for file in open_state(&state_dir(&dir))?.iter().chain([&state]) {
        std::os::unix::fs::fchown(file, shared.user, shared.user).context(CANNOT)?;
    }
    let (state_key, migration_key) = (in_memory(key.as_bytes())?, in_memory(key.as_bytes())?);
    let descriptors: [OwnedFd; 5] = [lock.into(), state.into(), socket.into(), state_key.into(), migration_key.into()];
    let launch = Launch {
        program: Path::new(PROGRAM),
        argv: ARGUMENTS.map(str::to_owned).into(),
        descriptors: descriptors.into_iter().zip(3..).collect(),
        log: shared.log.try_clone().context(CANNOT)?,
        groups: shared.groups.to_vec(),
        user: shared.user,
        // It needs no access to `/dev/kvm`.
        accel: Accel::Tcg,
        background: false,
    };
    let process = launch.spawn().map_err(|error| spawn_error(Path::new("/bin/sh"), &error))?;
    node.world.spawn("guest's swtpm", async move {
        if process.ended().await.is_ok() {
            process.reap();
        }
    });
    Ok(())
}

/// Ends the guest's swtpm, unless the guest runs or is being started.
pub(crate) async fn end_if_orphaned(world: &World, dir: &GuestDir) -> Result<()> {
    let is_free = |path: &Path| process::lock(path).map(|lock| lock.is_some());
    if !lock_file(dir).exists() || is_free(&lock_file(dir)).map_err(process::scan_error)? {
        return Ok(());
    }
    match process::lock(&dir.lock()).map_err(process::scan_error)? {
        Some(_guest_lock) => end(world, dir).await,
        None => Ok(()),
    }
}

/// Ends the guest's swtpm, if it has one. The caller holds the guest's lock.
pub(crate) async fn end(world: &World, dir: &GuestDir) -> Result<()> {
    let (lock, start) = (lock_file(dir), world.now());
    while lock.exists() && process::lock(&lock).map_err(process::scan_error)?.is_none() {
        let waited = world.now().since(start);
        if waited > EXIT_TIMEOUT + KILL_TIMEOUT {
            return Err(failed!("the guest's swtpm does not end although it was killed: it may wait for its disk"));
        }
        if waited > EXIT_TIMEOUT {
            process::kill_lock_holder(PROGRAM, &lock).context("cannot kill the guest's swtpm")?;
        }
        world.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_state_takes_precedence_and_links_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        ensure_state(dir.path(), b"").unwrap();
        assert_eq!(read_state(dir.path()), Ok(Vec::new()));
        ensure_state(dir.path(), b"first").unwrap();
        ensure_state(dir.path(), b"older").unwrap();
        assert_eq!(read_state(dir.path()), Ok(b"first".to_vec()));

        std::fs::rename(state_file(dir.path()), dir.path().join("other")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("other"), state_file(dir.path())).unwrap();
        assert!(read_state(dir.path()).is_err());
    }
}
