//! The TPM and the UEFI variables of a guest with firmware state. Both are encrypted with the guest's key, which
//! the agent sets before each start.
//!
//! ```text
//! guests/<id>/firmware/variables.luks   its UEFI variables
//! guests/<id>/firmware/tpm/             the state directory of its swtpm, owned by the guest's user
//! guests/<id>/firmware/tpm.lock         locked by its swtpm
//! guests/<id>/firmware/fingerprint      identifies their key
//! guests/<id>/firmware/rebuild          the target of its last rebuild
//! guests/<id>/firmware/previous.luks    its variables before that rebuild
//! guests/<id>/firmware.<fingerprint>/   the state of a key that the store has lost
//! ```

mod key_change;
mod rebuild;
pub(crate) mod tpm;
mod variables;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::hardware::{Firmware, Hardware, Properties};
use driver::security::{SECURE_BOOT, SECURE_BOOT_TRAIT, TPM_MODEL, TPM_TRAITS, TPM_VERSION};
use driver::{DriverError, FirmwareState, GuestId, GuestSpec, Security, Watcher};
use qemu::files::remove_synced;
use qemu::firmware::{UefiFirmware, UefiVariant};
use qemu::{Context, Result, Running, failed, refused, secure_boot};
use world::World;

use crate::layout::{GuestDir, Layout};

/// How often the files of a running guest are checked for changes. Neither QEMU nor swtpm reports them.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The file of the variables, in the state directory.
const VARIABLES: &str = "variables.luks";

/// The inode and the modification time of the variables and of the TPM state, if they exist.
pub(crate) type Stamps = [Option<(u64, i64, i64)>; 2];

/// The firmware of a node's guests.
pub(crate) struct NodeFirmware {
    world: World,
    layout: Layout,
    qemu_img: PathBuf,
    /// The keys of guests. They exist only in memory.
    keys: parking_lot::Mutex<BTreeMap<GuestId, String>>,
}

/// The files that a guest's QEMU inherits.
#[derive(Default)]
pub(crate) struct FirmwareFiles {
    /// The code and the variables of UEFI.
    pub(crate) flash: Option<(OwnedFd, OwnedFd)>,
    /// The key of the variables, if they are encrypted.
    pub(crate) key: Option<OwnedFd>,
    /// The socket between QEMU and swtpm.
    pub(crate) tpm: Option<(UnixStream, UnixStream)>,
}

fn state_dir(dir: &GuestDir) -> PathBuf {
    dir.join("firmware")
}

fn variables_file(dir: &GuestDir) -> PathBuf {
    state_dir(dir).join(VARIABLES)
}

fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).context(&format!("cannot read {}", path.display())),
    }
}

fn state_files(dir: &GuestDir) -> [PathBuf; 2] {
    [variables_file(dir), tpm::state_file(&state_dir(dir))]
}

pub(crate) fn stamps(dir: &GuestDir) -> Stamps {
    state_files(dir).map(|path| path.symlink_metadata().ok().map(|it| (it.ino(), it.mtime(), it.mtime_nsec())))
}

/// Removes the parts of a stopped guest's state that were not written since `before`. Its next start restores them from
/// the stored copy.
pub(crate) fn discard_unchanged(dir: &GuestDir, before: &Stamps) -> Result<()> {
    for ((path, now), before) in state_files(dir).iter().zip(stamps(dir)).zip(before) {
        if now.is_some() && now == *before {
            remove_synced(path)?;
        }
    }
    Ok(())
}

/// Copies the UEFI variables and the TPM state of a stopped guest.
pub(crate) fn copy_state(from: &GuestDir, to: &GuestDir) -> Result<()> {
    rebuild::copy(&from.nvram(), &to.nvram())?;
    let source = state_dir(from);
    let target = state_dir(to);
    if !source.exists() {
        return Ok(());
    }
    std::fs::create_dir_all(&target).context("cannot copy the guest's firmware state")?;
    for name in [key_change::FINGERPRINT, VARIABLES] {
        rebuild::copy(&source.join(name), &target.join(name))?;
    }
    // A damaged TPM must not prevent a rebuild. The store has its last good state.
    tpm::ensure_state(&target, &tpm::read_state(&source).unwrap_or_default())
}

fn has_secure_boot() -> bool {
    UefiFirmware::find(UefiVariant::SecureBoot).is_some()
}

pub(crate) fn require_uefi(variant: UefiVariant) -> Result<UefiFirmware> {
    UefiFirmware::find(variant).ok_or_else(refuse_uefi)
}

fn refuse_uefi() -> DriverError {
    refused!(FirmwareUnavailable, "hw_firmware_type uefi needs the package ovmf, which this node lacks")
}

/// The traits of this node for TPMs and Secure Boot.
pub(crate) fn traits() -> impl Iterator<Item = String> {
    let tpm = tpm::is_installed().then_some(TPM_TRAITS).into_iter().flatten();
    tpm.chain(has_secure_boot().then_some(SECURE_BOOT_TRAIT)).map(str::to_owned)
}

/// The hardware of a process that only receives a stopped guest's disks. The state arrives through the store.
pub(crate) fn without_state(hardware: &Properties) -> Properties {
    let mut rest = hardware.clone();
    if Security::of(hardware).has_state() {
        rest.retain(|key, _| {
            ![TPM_VERSION, TPM_MODEL, SECURE_BOOT, driver::security::VARIABLES, "hw_firmware_type"]
                .contains(&key.as_str())
        });
    }
    rest
}

impl NodeFirmware {
    pub(crate) fn new(world: &World, layout: &Layout, qemu_img: &Path) -> NodeFirmware {
        NodeFirmware {
            world: world.clone(),
            layout: layout.clone(),
            qemu_img: qemu_img.to_owned(),
            keys: <_>::default(),
        }
    }

    pub(crate) fn set_key(&self, guest: GuestId, key: &str) {
        self.keys.lock().insert(guest, key.to_owned());
    }

    pub(crate) fn forget_key(&self, guest: GuestId) {
        self.keys.lock().remove(&guest);
    }

    fn key(&self, guest: GuestId) -> Result<String> {
        let key = self.keys.lock().get(&guest).cloned();
        key.ok_or_else(|| failed!("the key of the server's TPM state and UEFI variables was not loaded"))
    }

    /// Creates the missing parts of a stopped guest's state from `stored`, or as those of a new guest.
    pub(crate) async fn ensure(&self, spec: &GuestSpec, stored: &FirmwareState) -> Result<()> {
        let (dir, wanted) = (self.layout.guest(spec.id), wanted(spec)?);
        if wanted.security.tpm.is_some() && !tpm::is_installed() {
            return Err(refused!("a TPM needs the package swtpm, which this node lacks"));
        }
        key_change::ensure_dir(&state_dir(&dir), &self.key(spec.id)?)?;
        if wanted.firmware == Firmware::Uefi && !variables_file(&dir).exists() {
            let content =
                if stored.variables.is_empty() { initial_variables(&wanted)? } else { stored.variables.clone() };
            variables::write(self, &variables_file(&dir), &self.key(spec.id)?, &content).await?;
        }
        match wanted.security.tpm {
            Some(_) => tpm::ensure_state(&state_dir(&dir), &stored.tpm),
            None => Ok(()),
        }
    }

    /// Creates the variables for another operating system, without replacing the present ones.
    pub(crate) async fn stage_variables(&self, spec: &GuestSpec) -> Result<()> {
        let (file, wanted) = (state_dir(&self.layout.guest(spec.id)).join(rebuild::STAGED), wanted(spec)?);
        if wanted.firmware != Firmware::Uefi || !wanted.security.has_state() {
            return remove_synced(&file);
        }
        variables::write(self, &file, &self.key(spec.id)?, &initial_variables(&wanted)?).await
    }

    /// Replaces the variables with the staged ones. The TPM stays: it may have the keys of volumes.
    pub(crate) fn commit_variables(&self, spec: &GuestSpec) -> Result<()> {
        rebuild::commit(&state_dir(&self.layout.guest(spec.id)), &rebuild::target(spec))
    }

    /// Restores the previous variables, if `spec` rolls back a rebuild.
    pub(crate) fn roll_back_variables(&self, spec: &GuestSpec) -> Result<()> {
        if spec.rescue.is_some() {
            return Ok(());
        }
        rebuild::roll_back(&state_dir(&self.layout.guest(spec.id)), &rebuild::target(spec))
    }

    /// Reads a guest's state, and makes it durable on this node. State that `key` cannot decrypt counts as absent.
    pub(crate) async fn read(&self, guest: GuestId, key: &str) -> Result<FirmwareState> {
        let dir = self.layout.guest(guest);
        if key_change::has_other_key(&state_dir(&dir), key)? {
            return Ok(FirmwareState::default());
        }
        let variables = variables::read(self, &variables_file(&dir), key).await?;
        let tpm = qemu::files::off_thread("read a TPM's state", move || tpm::read_state(&state_dir(&dir))).await?;
        Ok(FirmwareState { variables, tpm })
    }

    pub(crate) fn open(&self, guest: GuestId, dir: &GuestDir, wanted: &Hardware) -> Result<FirmwareFiles> {
        let (mut files, is_encrypted) = (FirmwareFiles::default(), wanted.security.has_state());
        let open = |path: &Path, write: bool| {
            let opened = File::options().read(true).write(write).open(path);
            opened.map(OwnedFd::from).context(&format!("cannot open {}", path.display()))
        };
        if wanted.firmware == Firmware::Uefi {
            let variant = if wanted.security.secure_boot { UefiVariant::SecureBoot } else { UefiVariant::Plain };
            let code = require_uefi(variant)?.code;
            let variables = if is_encrypted { variables_file(dir) } else { dir.nvram() };
            files.flash = Some((open(&code, false)?, open(&variables, true)?));
            if is_encrypted {
                files.key = Some(in_memory(self.key(guest)?.as_bytes())?.into());
            }
        }
        if wanted.security.tpm.is_some() {
            files.tpm = Some(UnixStream::pair().context("cannot connect the guest's TPM")?);
        }
        Ok(files)
    }

    /// Reports changes of a running guest's state to the current `watcher`, and ends its swtpm after its QEMU.
    pub(crate) fn supervise(
        &self,
        (guest, dir): (GuestId, &GuestDir),
        running: &Arc<Running>,
        watcher: impl Fn() -> Option<Arc<dyn Watcher>> + Send + 'static,
    ) {
        if state_dir(dir).exists() {
            let task = watch(self.world.clone(), (guest, dir.clone()), Arc::downgrade(running), watcher);
            self.world.spawn("guest's firmware", task);
        }
    }
}

fn wanted(spec: &GuestSpec) -> Result<Hardware> {
    Hardware::from_properties(&spec.hardware).map_err(DriverError::refused)
}

fn initial_variables(wanted: &Hardware) -> Result<Vec<u8>> {
    if wanted.security.secure_boot {
        let template = secure_boot::find_template().ok_or_else(refuse_uefi)?;
        return secure_boot::read_template(&template)
            .map_err(|error| refused!("Secure Boot needs {}: {error}", template.display()));
    }
    let template = require_uefi(UefiVariant::Plain)?.template;
    std::fs::read(&template).map_err(|error| refused!("UEFI needs {}: {error}", template.display()))
}

/// An anonymous in-memory file with this content, positioned at its start.
fn in_memory(content: &[u8]) -> Result<File> {
    let create = || -> std::io::Result<File> {
        let mut file = File::from(rustix::fs::memfd_create("firmware", rustix::fs::MemfdFlags::CLOEXEC)?);
        file.write_all(content)?;
        file.rewind()?;
        Ok(file)
    };
    create().context("cannot pass the guest's firmware state in memory")
}

async fn watch(
    world: World,
    (guest, dir): (GuestId, GuestDir),
    running: Weak<Running>,
    watcher: impl Fn() -> Option<Arc<dyn Watcher>>,
) {
    let mut seen = None;
    loop {
        let is_over = running.upgrade().is_none_or(|running| running.is_over());
        let now = Some(stamps(&dir));
        if let Some(watcher) = watcher().filter(|_| now != seen) {
            seen = now;
            watcher.firmware_state_changed(guest);
        }
        if is_over {
            break;
        }
        world.sleep(CHECK_INTERVAL).await;
    }
    if let Err(error) = tpm::end_if_orphaned(&world, &dir).await {
        tracing::warn!(%guest, %error, "a stopped guest's swtpm still runs");
    }
}
