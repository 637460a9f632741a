//! Applies the phases of a CA rotation to the files of a home.
//!
//! ```text
//! pki/authority.crt        the trusted CAs, the issuing one first
//! pki/authority.key        the key of the issuing CA, on control hosts; encrypted
//! pki/authority-next.key   the key of its successor, during the first phase; encrypted
//! pki/authority.rotation   the phase that was applied last, the cross-certificates and the retired CAs
//! ```
//!
//! etcd's CA has the same files under the name `quorum`. After a crash between two writes, the home works as in one of
//! the two phases, and applying the phase again completes it.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use members::rotation::{AuthorityKind, Phase, Rotation};
use pki::Authority;
use store::Record;
use world::World;

use super::{Home, write_private};

fn file_name(kind: AuthorityKind, suffix: &str) -> String {
    match kind {
        AuthorityKind::Cell => format!("authority{suffix}"),
        AuthorityKind::Etcd => format!("quorum{suffix}"),
    }
}

impl Home {
    fn ca_file(&self, kind: AuthorityKind, suffix: &str) -> PathBuf {
        self.path("pki").join(file_name(kind, suffix))
    }

    /// The certificates of the trusted CAs of `kind`, the issuing one first.
    pub fn trusted_pem(&self, kind: AuthorityKind) -> anyhow::Result<String> {
        self.read_pki(&file_name(kind, ".crt"))
    }

    /// Whether a certificate is from the CA of `kind` that issues now.
    pub fn is_from_issuer(&self, kind: AuthorityKind, certificate_pem: &str) -> bool {
        self.trusted_pem(kind).is_ok_and(|trusted| pki::names_issuer(certificate_pem, &trusted))
    }

    /// The phase that this home has applied last; `None` if the CA was never rotated.
    pub fn rotation(&self, kind: AuthorityKind) -> anyhow::Result<Option<Rotation>> {
        let file = self.ca_file(kind, ".rotation");
        match fs::read(&file) {
            Ok(bytes) => Rotation::decode(&bytes).map(Some).with_context(|| {
                format!("{} is damaged: replace it with the file of another host of the cell", file.display())
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
        }
    }

    /// The key of the new CA of `rotation`, if this home has it.
    pub fn new_key_of(&self, rotation: &Rotation) -> anyhow::Result<Option<String>> {
        for suffix in ["-next.key", ".key"] {
            if self.ca_file(rotation.kind, suffix).exists() {
                let key = self.read_encrypted(&file_name(rotation.kind, suffix))?;
                if Authority::load(&self.cell.name, &rotation.new, &key).is_ok() {
                    return Ok(Some(key));
                }
            }
        }
        Ok(None)
    }

    /// Applies a phase, unless this home is further. A control host needs the new `key` with the first phase.
    pub fn apply_rotation(&self, world: &World, rotation: &Rotation, key: Option<&str>) -> anyhow::Result<()> {
        let _lock = self.lock_pki()?;
        let kind = rotation.kind;
        let applied = self.rotation(kind)?.filter(|applied| applied.step >= rotation.step);
        let is_same = applied.as_ref().is_none_or(|applied| applied.new == rotation.new);
        ensure!(is_same, "this host has applied a later rotation of {kind}");
        let rotation = applied.as_ref().unwrap_or(rotation);
        let trusted = self.trusted_pem(kind)?;
        if applied.is_some() && trusted == rotation.trusted_pem() {
            // The last write was made, so the other processes of this home need no access to the keys.
            return Ok(());
        }
        let follows = match rotation.phase {
            Phase::Trust => pki::certificates(&trusted).first() == pki::certificates(&rotation.old).first(),
            Phase::Issue | Phase::Retire | Phase::Done => pki::contains(&trusted, &rotation.new),
        };
        ensure!(follows, "this host has missed a phase of the rotation of {kind}, and must join the cell again");
        if self.ca_file(kind, ".key").exists() {
            self.store_new_key(world, rotation, key)?;
        }
        write_private(&self.ca_file(kind, ".rotation"), &rotation.encode())?;
        write_private(&self.ca_file(kind, ".crt"), rotation.trusted_pem().as_bytes())
    }

    /// Stores the new key beside the old one in the first phase, and in its place in later ones.
    fn store_new_key(&self, world: &World, rotation: &Rotation, received: Option<&str>) -> anyhow::Result<()> {
        let kind = rotation.kind;
        let key = match received {
            Some(key) => key.to_owned(),
            None => self.new_key_of(rotation)?.context(
                "this host has not received the new key, which only members and the host that created the cell receive",
            )?,
        };
        Authority::load(&self.cell.name, &rotation.new, &key).context("the key is not that of the new CA")?;
        if rotation.phase == Phase::Trust {
            if kind == AuthorityKind::Cell {
                // Until then, the key of stored secrets may be derived from the old CA key.
                self.persist_secrets_keys(world)?;
            }
            return self.write_encrypted(world, &file_name(kind, "-next.key"), &key);
        }
        self.write_encrypted(world, &file_name(kind, ".key"), &key)?;
        self.remove_ca_file(kind, "-next.key")
    }

    /// Replaces the rotations of a home that joins with those of the cell.
    pub(super) fn adopt_rotations(&self, rotations: &[Rotation]) -> anyhow::Result<()> {
        for kind in AuthorityKind::ALL {
            self.remove_ca_file(kind, "-next.key")?;
            match rotations.iter().find(|rotation| rotation.kind == kind) {
                Some(rotation) => write_private(&self.ca_file(kind, ".rotation"), &rotation.encode())?,
                None => self.remove_ca_file(kind, ".rotation")?,
            }
        }
        Ok(())
    }

    fn remove_ca_file(&self, kind: AuthorityKind, suffix: &str) -> anyhow::Result<()> {
        let file = self.ca_file(kind, suffix);
        match fs::remove_file(&file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", file.display()))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
