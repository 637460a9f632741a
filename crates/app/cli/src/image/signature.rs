//! Verifies the detached OpenPGP signature of a checksum file, with `gpgv`.
//!
//! The built-in keys are their distributions' public keys, as Debian's packages `ubuntu-keyring` and `distribution-gpg-keys`
//! have them. `gpg --show-keys` lists the files in `keys`.

use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use anyhow::{Context, ensure};
use base64::Engine as _;

pub const UBUNTU_KEYS: &[u8] = include_bytes!("keys/ubuntu.gpg");
pub const ROCKY_KEYS: &[u8] = include_bytes!("keys/rocky.gpg");
pub const ALMALINUX_KEYS: &[u8] = include_bytes!("keys/almalinux.gpg");

/// The keys that may have signed a checksum file.
pub struct Signers {
    /// In OpenPGP's binary form.
    pub keys: Vec<u8>,
    /// Whether a checksum file without a signature is refused.
    pub is_required: bool,
}

/// Why a signature is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    #[error("gpgv is not installed: apt-get install gpgv")]
    NoProgram,
    #[error("cannot run gpgv")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Invalid(String),
}

impl Signers {
    /// The keys in a file, which is binary or ASCII-armoured.
    pub fn read(file: &Path) -> anyhow::Result<Signers> {
        let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let text = String::from_utf8_lossy(&bytes);
        let keys = if text.contains("-----BEGIN PGP") { dearmour(&text) } else { Some(bytes) };
        // The first byte of every OpenPGP packet has its highest bit set.
        let keys = keys.unwrap_or_default();
        ensure!(keys.first().is_some_and(|byte| *byte >= 0x80), "{} has no OpenPGP public key", file.display());
        Ok(Signers { keys, is_required: true })
    }

    pub fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), SignatureError> {
        // Also its home, so that it trusts none of the user's keys.
        let dir = tempfile::tempdir()?;
        for (name, content) in [("keys", self.keys.as_slice()), ("signature", signature), ("data", data)] {
            fs::write(dir.path().join(name), content)?;
        }
        let mut gpgv = Command::new("gpgv");
        gpgv.args(["--homedir", ".", "--keyring", "./keys", "signature", "data"]).current_dir(dir.path());
        let output = match gpgv.stdin(Stdio::null()).output() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(SignatureError::NoProgram),
            output => output?,
        };
        let report = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if output.status.success() { Ok(()) } else { Err(SignatureError::Invalid(report)) }
    }
}

/// The binary form of all public keys in `text`, which `gpgv` needs.
fn dearmour(text: &str) -> Option<Vec<u8>> {
    let mut keys = Vec::new();
    for block in text.split("-----BEGIN PGP PUBLIC KEY BLOCK-----").skip(1) {
        // The data lies between the headers and the checksum.
        let lines = block.lines().map(str::trim).take_while(|line| !line.starts_with(['=', '-']));
        let data: String = lines.filter(|line| !line.contains(':')).collect();
        keys.extend(base64::engine::general_purpose::STANDARD.decode(data).ok()?);
    }
    Some(keys)
}
