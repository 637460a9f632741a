//! Encrypted volumes: their data is a LUKS disk, on any backend. Only their guest's QEMU decrypts it.
//!
//! So copies, snapshots, resizes and migrations need no key: they handle ciphertext. The LUKS header takes up to 2 MiB
//! of the volume.
//!
//! Keys are stored in memory and on a tmpfs, never on a disk next to the data. The next agent finds them there. After a
//! host boot they arrive with the next command.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use driver::{DriverError, Encryption, FailureCode, VolumeId};
use qemu::files::{private, write_atomic};
use qemu::{Context, Result, spawn_error};
use tokio::io::AsyncWriteExt;

use crate::qemu_img::QemuImg;
use crate::verify::DiskName;

/// A tmpfs on every host with systemd.
const MEMORY: &str = "/run/mainstay/volume-keys";
/// An upper bound of the LUKS header size.
const HEADER_BYTES: u64 = 2 << 20;
/// The key is random, so key derivation need not slow down guessing.
const ITERATIONS_MS: u32 = 10;
/// The number of attempts, and QEMU's message when a retry helps.
const TRIES_MAX: u32 = 10;
const CLOCK_JUMPED: &str = "accurate CPU usage";
/// The secret object for QEMU's tools: the key is read from stdin.
const SECRET: &str = "secret,id=key,file=/dev/stdin";

/// The keys of encrypted volumes.
#[derive(Default)]
pub struct Keys {
    /// The directory where the next agent finds them; `None`: not persisted.
    dir: Option<PathBuf>,
    known: parking_lot::Mutex<BTreeMap<VolumeId, String>>,
}

impl Keys {
    /// Only an agent that runs as root passes them on to the next one.
    pub fn open(root: bool) -> Keys {
        let dir = root.then(|| PathBuf::from(MEMORY));
        let created = |dir: &PathBuf| std::fs::create_dir_all(dir).and_then(|()| private(dir)).is_ok();
        Keys { dir: dir.filter(created), known: parking_lot::Mutex::default() }
    }

    /// Stores the key of a volume.
    pub fn insert(&self, volume: VolumeId, key: &str) -> Result<()> {
        if self.known.lock().insert(volume, key.to_owned()).as_deref() == Some(key) {
            return Ok(());
        }
        let Some(dir) = &self.dir else { return Ok(()) };
        write_atomic(&dir.join(volume.to_string()), key.as_bytes())
            .context("cannot store the key of a volume in memory")
    }

    /// The key of a volume, or the refusal to use the volume without it.
    pub fn get(&self, volume: VolumeId) -> Result<String> {
        if let Some(key) = self.known.lock().get(&volume) {
            return Ok(key.clone());
        }
        let stored = self.dir.as_ref().and_then(|dir| std::fs::read_to_string(dir.join(volume.to_string())).ok());
        stored.ok_or_else(|| {
            let text = format!(
                "the key of the encrypted volume {volume} is unavailable since the host was booted: start the \
                 server"
            );
            DriverError::refused(text)
        })
    }

    /// Removes the key of a volume.
    pub fn forget(&self, volume: VolumeId) {
        self.known.lock().remove(&volume);
        if let Some(dir) = &self.dir {
            let _may_not_be_there = std::fs::remove_file(dir.join(volume.to_string()));
        }
    }
}

impl QemuImg {
    /// Encrypts the disk in the qcow2 file `path`, whose final size is `bytes`. `is_empty`: it has no data.
    pub(crate) async fn encrypt(
        &self,
        path: &Path,
        bytes: u64,
        (encryption, key): (Encryption, &str),
        is_empty: bool,
    ) -> Result<()> {
        let (luks, encrypted) = (path.with_extension("luks"), path.with_extension("sealed")); // compatibility
        let payload_bytes = bytes.saturating_sub(HEADER_BYTES);
        if !is_empty && self.virtual_bytes(path).await? > payload_bytes {
            let text = "an encrypted volume has 2 MiB less usable space than its size: the image does not fit, use a \
                 larger volume";
            return Err(DriverError::refused(text));
        }
        let cipher = if encryption.bits == 512 { "aes-256" } else { "aes-128" };
        let options =
            format!("key-secret=key,cipher-alg={cipher},cipher-mode=xts,ivgen-alg=plain64,iter-time={ITERATIONS_MS}");
        let written = async {
            let (file, size) = (luks.to_string_lossy(), payload_bytes.to_string());
            let words = ["create", "-q", "-f", "luks", "--object", SECRET, "-o", &options, &file, &size];
            let mut tries = 0;
            while let Err(error) = self.with_key(key, &words).await {
                tries += 1;
                // `qemu-img` benchmarks the CPU briefly, and fails if the clock jumps.
                if tries == TRIES_MAX || !error.to_string().contains(CLOCK_JUMPED) {
                    return Err(error);
                }
            }
            if !is_empty {
                let from = format!("driver=qcow2,file.driver=file,file.filename={}", text(path));
                let into = format!("driver=luks,key-secret=key,file.driver=file,file.filename={}", text(&luks));
                let words =
                    ["convert", "-q", "-n", "--object", SECRET, "--image-opts", &from, "--target-image-opts", &into];
                self.with_key(key, &words).await?;
            }
            self.copy("cannot encrypt the volume", DiskName::raw(&luks), &["-O", "qcow2"], &encrypted).await
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&luks);
        written?;
        std::fs::rename(&encrypted, path).context_as(FailureCode::StorageBackendFailed, "cannot encrypt the volume")
    }

    async fn with_key(&self, key: &str, words: &[&str]) -> Result<()> {
        let mut command = self.command("cannot encrypt the volume", words, &[]).await?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut running = command.kill_on_drop(true).spawn().map_err(|error| spawn_error(&self.qemu_img, &error))?;
        if let Some(mut input) = running.stdin.take() {
            // If it has exited, its stderr gives the reason.
            let _may_have_ended = input.write_all(key.as_bytes()).await;
        }
        let output = running
            .wait_with_output()
            .await
            .context_as(FailureCode::StorageBackendFailed, "cannot encrypt the volume")?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(DriverError::Refused(
            qemu::tool_failure("cannot encrypt the volume", &stderr).or_code(FailureCode::StorageBackendFailed),
        ))
    }
}

fn text(path: &Path) -> String {
    // QEMU separates options by commas.
    path.to_string_lossy().replace(',', ",,")
}
