//! Encryption at rest for a control host's secrets, under an unlock key that may be stored elsewhere.
//!
//! The unlock key is the file named by `--unlock-key`, or the systemd credential `mainstay-unlock`, or `unlock.key` in
//! the home. The last protects only copies of the home that exclude this file, such as a backup. Commands run by root
//! decrypt the credential themselves.
//!
//! During a [`rotation`] that file has several keys, the newest first. Readers try each, and take no lock.

pub mod key_file;
pub mod rotation;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use pki::{DecryptError, UnlockKey};
use rustix::fs::{FlockOperation, flock};
use world::World;

use self::key_file::parse_keys;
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
/// How long a writer of encrypted files waits for another.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The keys that rotations have sent to this process. A systemd credential does not change until a restart.
static RECEIVED: Mutex<Vec<UnlockKey>> = Mutex::new(Vec::new());

/// The file that the command line names.
static NAMED: OnceLock<PathBuf> = OnceLock::new();

/// Uses `file` as the unlock key for every home that this process opens.
pub fn set_file(file: PathBuf) {
    let _first_wins = NAMED.set(file);
}

/// The file that the command line names, if any.
pub fn named_file() -> Option<&'static Path> {
    NAMED.get().map(PathBuf::as_path)
}

/// The path of the unlock key of the home `dir`.
fn unlock_file(dir: &Path) -> PathBuf {
    if let Some(named) = NAMED.get() {
        return named.clone();
    }
    let credential_file = std::env::var_os("CREDENTIALS_DIRECTORY").map(|dir| Path::new(&dir).join(CREDENTIAL));
    credential_file.filter(|file| file.exists()).unwrap_or_else(|| dir.join(OWN))
}

/// The keys in the unlock file or the credential of the home `dir`, which need not exist yet; at least one.
pub fn stored_keys(dir: &Path) -> anyhow::Result<Vec<UnlockKey>> {
    let file = unlock_file(dir);
    let text = match fs::read(&file) {
        Ok(bytes) => config::text_file::decode_or_latin1(&bytes)
            .with_context(|| format!("{} is not an unlock key", file.display()))?,
        Err(_) if file == dir.join(OWN) && Path::new(ENCRYPTED_CREDENTIAL).exists() => {
            decrypt_credential(Path::new(ENCRYPTED_CREDENTIAL))?
        }
        Err(error) => {
            return Err(error).with_context(|| {
                format!("cannot read the unlock key {}; specify its path with --unlock-key FILE", file.display())
            });
        }
    };
    parse_keys(&text).with_context(|| format!("cannot use the unlock key {}", file.display()))
}

/// Lets this process use `key` once a rotation has encrypted the home with it.
pub fn receive_key(key: UnlockKey) {
    let mut received = RECEIVED.lock().unwrap_or_else(PoisonError::into_inner);
    received.retain(|known| known.write() != key.write());
    received.push(key);
}

/// The exclusive right to write a home's encrypted files, among all processes.
pub(super) struct WriteLock {
    _directory: fs::File,
}

impl Home {
    /// The path of the unlock key.
    pub fn unlock_file(&self) -> PathBuf {
        unlock_file(&self.dir)
    }

    fn stored_unlock_keys(&self) -> anyhow::Result<Vec<UnlockKey>> {
        stored_keys(&self.dir)
    }

    /// Runs `read` with the key that encrypts this home's files, while no process changes `pki/`.
    pub fn with_keys_locked<T>(
        &self,
        world: &World,
        read: impl FnOnce(&UnlockKey) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let _locks = (self.lock_pki()?, self.lock_encrypted_files(world)?);
        read(&self.encrypting_key("")?)
    }

    /// The key that decrypts `encrypted`, the content of the file `name`, and the secret.
    fn decrypt(&self, name: &str, encrypted: &str) -> anyhow::Result<(UnlockKey, String)> {
        let mut keys = self.stored_unlock_keys()?;
        keys.extend(RECEIVED.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned());
        let mut result = Err(DecryptError::WrongKey);
        for key in keys {
            result = result.or_else(|_| key.decrypt(name, encrypted).map(|secret| (key.clone(), secret)));
        }
        result.with_context(|| {
            let (file, unlock) = (self.path("pki").join(name), self.unlock_file());
            format!("cannot open {} with the unlock key {}", file.display(), unlock.display())
        })
    }

    /// The key for writing the file `name`: the one that decrypts the CA key. So a process that has missed a rotation
    /// fails, and does not write a file that no stored key decrypts.
    fn encrypting_key(&self, name: &str) -> anyhow::Result<UnlockKey> {
        let authority = self.read_pki(AUTHORITY).ok().filter(|text| UnlockKey::is_encrypted(text));
        match authority.map(|text| self.decrypt(AUTHORITY, &text)) {
            Some(Ok((key, _))) => Ok(key),
            Some(Err(error)) if name != AUTHORITY => Err(error),
            Some(Err(_)) | None => Ok(self.stored_unlock_keys()?.swap_remove(0)),
        }
    }

    /// Creates the unlock key in the home if none exists. If several processes create it concurrently, one wins and
    /// all use its key. No key is created if encrypted files exist, because a new key could not decrypt them.
    fn ensure_unlock_key(&self, world: &World) -> anyhow::Result<()> {
        let own = self.path(OWN);
        let is_encrypted = |name| self.read_pki(name).is_ok_and(|text| UnlockKey::is_encrypted(&text));
        if self.unlock_file() != own || own.exists() || ENCRYPTED_FILES.into_iter().any(is_encrypted) {
            return Ok(());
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
        Ok(())
    }

    /// Waits until no other thread or process writes encrypted files.
    pub(super) fn lock_encrypted_files(&self, world: &World) -> anyhow::Result<WriteLock> {
        let dir = self.path("");
        let directory = fs::File::open(&dir).with_context(|| format!("cannot open {}", dir.display()))?;
        let deadline = world.now() + LOCK_WAIT_MAX;
        while let Err(error) = flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            ensure!(
                error == rustix::io::Errno::WOULDBLOCK && world.now() < deadline,
                "cannot lock {} ({error}): is a `mainstay keys` command suspended?",
                dir.display()
            );
            #[expect(clippy::disallowed_methods, reason = "all access to a home blocks, and is not simulated")]
            std::thread::sleep(LOCK_PAUSE);
        }
        Ok(WriteLock { _directory: directory })
    }

    /// Encrypts `secret` and stores it as `name` under `pki/`.
    pub fn write_encrypted(&self, world: &World, name: &str, secret: &str) -> anyhow::Result<()> {
        self.write_encrypted_under(&self.lock_encrypted_files(world)?, world, name, secret)
    }

    /// The same for a caller that has the lock.
    pub(super) fn write_encrypted_under(
        &self,
        _lock: &WriteLock,
        world: &World,
        name: &str,
        secret: &str,
    ) -> anyhow::Result<()> {
        self.ensure_unlock_key(world)?;
        let encrypted = self.encrypting_key(name)?.encrypt(world, name, secret);
        write_private(&self.path("pki").join(name), encrypted.as_bytes())
    }

    /// Reads and decrypts `name`. A plaintext file from an earlier release is also accepted.
    pub fn read_encrypted(&self, name: &str) -> anyhow::Result<String> {
        let mut text = self.read_pki(name)?;
        while UnlockKey::is_encrypted(&text) {
            let error = match self.decrypt(name, &text) {
                Ok((_, secret)) => return Ok(secret),
                Err(error) => error,
            };
            // A rotation may have replaced both the file and its key since the file was read.
            if std::mem::replace(&mut text, self.read_pki(name)?) == text {
                return Err(error);
            }
        }
        Ok(text)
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
fn decrypt_credential(file: &Path) -> anyhow::Result<String> {
    let opened = Command::new("systemd-creds").args(["decrypt", "--name", CREDENTIAL]).arg(file).arg("-").output();
    let opened = opened.context("cannot run systemd-creds")?;
    let stderr = String::from_utf8_lossy(&opened.stderr);
    ensure!(opened.status.success(), "cannot open the unlock key {}: {}", file.display(), stderr.trim());
    config::text_file::decode_or_latin1(&opened.stdout)
        .with_context(|| format!("{} is not an unlock key", file.display()))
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
