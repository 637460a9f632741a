//! Encryption at rest for a control host's secrets, under an unlock key that may be stored elsewhere.
//!
//! The unlock key is the file named by `--unlock-key`, or the systemd credential `mainstay-unlock`, or `unlock.key` in
//! the home. The last protects only copies of the home that exclude this file, such as a backup. Commands run by root
//! decrypt the credential themselves.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, bail, ensure};
use pki::UnlockKey;
use world::World;

use super::{Home, write_private};

/// The credential's name.
const CREDENTIAL: &str = "mainstay-unlock";
/// The path of the systemd credential, encrypted for this machine.
const ENCRYPTED_CREDENTIAL: &str = "/etc/credstore.encrypted/mainstay-unlock";
/// The file within the home.
pub const OWN: &str = "unlock.key";
/// The files under `pki/` that are encrypted.
const ENCRYPTED_FILES: [&str; 2] = [AUTHORITY, QUORUM];
pub const AUTHORITY: &str = "authority.key";
pub const QUORUM: &str = "quorum.key";

/// The file that the command line names.
static NAMED: OnceLock<PathBuf> = OnceLock::new();

/// Uses `file` as the unlock key for every home that this process opens.
pub fn set_file(file: PathBuf) {
    let _first_wins = NAMED.set(file);
}

impl Home {
    /// The path of the unlock key.
    pub fn unlock_file(&self) -> PathBuf {
        if let Some(named) = NAMED.get() {
            return named.clone();
        }
        let credential_file = std::env::var_os("CREDENTIALS_DIRECTORY").map(|dir| Path::new(&dir).join(CREDENTIAL));
        credential_file.filter(|file| file.exists()).unwrap_or_else(|| self.path(OWN))
    }

    fn unlock_key(&self) -> anyhow::Result<UnlockKey> {
        let file = self.unlock_file();
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(_) if file == self.path(OWN) && Path::new(ENCRYPTED_CREDENTIAL).exists() => credential()?,
            Err(error) => {
                return Err(error).with_context(|| {
                    format!("cannot read the unlock key {}; specify its path with --unlock-key FILE", file.display())
                });
            }
        };
        UnlockKey::read(&text).with_context(|| format!("{} is not an unlock key", file.display()))
    }

    /// The unlock key, created in the home if none exists. If several processes create it concurrently, one wins and
    /// all use its key. No key is created if encrypted files exist, because a new key could not decrypt them.
    fn unlock_key_or_new(&self, world: &World) -> anyhow::Result<UnlockKey> {
        let own = self.path(OWN);
        let is_encrypted = |name| self.read_pki(name).is_ok_and(|text| UnlockKey::is_encrypted(&text));
        if self.unlock_file() != own || own.exists() || ENCRYPTED_FILES.into_iter().any(is_encrypted) {
            return self.unlock_key();
        }
        let draft = self.path(format!("unlock.{}.draft", hex::encode(world.random::<8>())));
        write_private(&draft, UnlockKey::generate(world).write().as_bytes())?;
        let linked = fs::hard_link(&draft, &own);
        fs::remove_file(&draft).with_context(|| format!("cannot remove {}", draft.display()))?;
        match linked {
            Ok(()) => eprintln!(
                "mainstay: the keys in this home are encrypted with {}, which is stored beside them. That \
                 protects only against a copy of the rest of the home: leave that file out of backups, or keep \
                 it elsewhere and name it with --unlock-key (or as the systemd credential {CREDENTIAL})",
                own.display()
            ),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error).with_context(|| format!("cannot create {}", own.display())),
        }
        self.unlock_key()
    }

    /// Encrypts `secret` and stores it as `name` under `pki/`.
    pub fn write_encrypted(&self, world: &World, name: &str, secret: &str) -> anyhow::Result<()> {
        let encrypted = self.unlock_key_or_new(world)?.encrypt(world, name, secret);
        write_private(&self.path("pki").join(name), encrypted.as_bytes())
    }

    /// Reads and decrypts `name`. A plaintext file from an earlier release is also accepted.
    pub fn read_encrypted(&self, name: &str) -> anyhow::Result<String> {
        let text = self.read_pki(name)?;
        if !UnlockKey::is_encrypted(&text) {
            return Ok(text);
        }
        let opened = self.unlock_key()?.decrypt(name, &text);
        opened.with_context(|| {
            let (file, unlock) = (self.path("pki").join(name), self.unlock_file());
            format!("cannot open {} with the unlock key {}", file.display(), unlock.display())
        })
    }

    /// Encrypts the keys that an earlier release left in plaintext.
    pub fn encrypt_plaintext_keys(&self, world: &World) -> anyhow::Result<()> {
        for name in ENCRYPTED_FILES {
            let Ok(text) = self.read_pki(name) else { continue };
            if !UnlockKey::is_encrypted(&text) {
                self.write_encrypted(world, name, &text)?;
                tracing::info!(name, "encrypted a key that was stored in plaintext");
            }
        }
        Ok(())
    }

    /// Whether this home has the CA key.
    pub fn holds_authority(&self) -> bool {
        self.path("pki").join(AUTHORITY).exists()
    }

    /// Fails early, with the reason, if the CA key exists but cannot be used.
    pub fn check_authority(&self) -> anyhow::Result<()> {
        if self.holds_authority() && self.authority().is_err() {
            self.authority().map(drop).context("the authority's key cannot be used")?;
            bail!("the authority's key cannot be used");
        }
        Ok(())
    }
}

/// Decrypts the credential for a command run by root; systemd passes it only to services.
fn credential() -> anyhow::Result<String> {
    let opened = Command::new("systemd-creds").args(["decrypt", ENCRYPTED_CREDENTIAL, "-"]).output();
    let opened = opened.context("cannot run systemd-creds")?;
    let stderr = String::from_utf8_lossy(&opened.stderr);
    ensure!(opened.status.success(), "cannot open the unlock key {ENCRYPTED_CREDENTIAL}: {}", stderr.trim());
    String::from_utf8(opened.stdout).with_context(|| format!("{ENCRYPTED_CREDENTIAL} is not an unlock key"))
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::super::HomeOptions;
    use super::*;

    #[tokio::test]
    async fn stored_keys_are_encrypted_also_in_old_homes() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let plain = home.authority().unwrap().key_pem;
        let on_disk = || home.read_pki(AUTHORITY).unwrap();
        assert!(UnlockKey::is_encrypted(&on_disk()) && !on_disk().contains("PRIVATE KEY"));

        // The state that an earlier release leaves.
        fs::remove_file(home.path(OWN)).unwrap();
        write_private(&home.path("pki").join(AUTHORITY), plain.as_bytes()).unwrap();
        assert_eq!(home.authority().unwrap().key_pem, plain);
        home.encrypt_plaintext_keys(&world).unwrap();
        assert!(UnlockKey::is_encrypted(&on_disk()));
        assert_eq!(home.authority().unwrap().key_pem, plain);

        // A copy of the home without the unlock key is useless, and the error names the missing key.
        let unlock = fs::read(home.path(OWN)).unwrap();
        fs::remove_file(home.path(OWN)).unwrap();
        let error = format!("{:#}", home.check_authority().unwrap_err());
        assert!(error.contains("--unlock-key"), "{error}");
        write_private(&home.path(OWN), UnlockKey::generate(&world).write().as_bytes()).unwrap();
        let error = format!("{:#}", home.check_authority().unwrap_err());
        assert!(error.contains("encrypted with another"), "{error}");
        write_private(&home.path(OWN), &unlock).unwrap();
        home.check_authority().unwrap();
    }
}
