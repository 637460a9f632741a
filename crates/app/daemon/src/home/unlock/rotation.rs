//! Replaces the unlock key of a home, while its processes run.
//!
//! The new key is stored beside the old ones, each encrypted file is replaced, and then the old keys are removed. After a crash
//! the stored keys decrypt every file, and the next rotation removes them all. The old key never encrypts the new one.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use pki::UnlockKey;
use world::World;

use super::{CREDENTIAL, ENCRYPTED_CREDENTIAL, NAMED, OWN, decrypt_credential, parse_keys};
use crate::home::{Home, INSTALLED, write_private};

/// A location from which processes load the unlock key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyLocation {
    File(PathBuf),
    /// Encrypted by `systemd-creds`.
    Credential(PathBuf),
}

/// One durable write.
enum Step {
    /// Copies a key file outside the home, which other homes may share.
    SavePrevious(PathBuf),
    /// Stores this text as the unlock keys.
    StoreKeys(KeyLocation, String),
    /// Replaces a file in `pki/` by this ciphertext.
    Replace(String, String),
    /// Removes a temporary file that a crash has left in `pki/`.
    Remove(String),
}

/// The result of a rotation.
#[derive(Debug, Default)]
pub struct RotationResult {
    /// The number of re-encrypted files.
    pub files: usize,
    /// The files that have the new key.
    pub key_files: Vec<PathBuf>,
    /// The systemd credential that has it.
    pub credential: Option<PathBuf>,
    /// The files that have the previous key.
    pub previous: Vec<PathBuf>,
}

impl Home {
    /// Fails unless the unlock key can be rotated, and changes nothing.
    pub fn check_unlock_rotation(&self, world: &World) -> anyhow::Result<()> {
        let _locks = (self.lock_pki()?, self.lock_encrypted_files(world)?);
        self.plan_rotation(world, &UnlockKey::generate(world)).map(drop)
    }

    /// Makes `next` the only unlock key. Processes that do not read the key file again must have received it.
    pub fn rotate_unlock_key(&self, world: &World, next: &UnlockKey) -> anyhow::Result<RotationResult> {
        let _locks = (self.lock_pki()?, self.lock_encrypted_files(world)?);
        let mut rotated = RotationResult::default();
        for step in self.plan_rotation(world, next)? {
            self.execute(&step)?;
            match step {
                Step::SavePrevious(file) => rotated.previous.push(with_suffix(&file, ".previous")),
                Step::StoreKeys(KeyLocation::File(file), _) if rotated.key_files.contains(&file) => {}
                Step::StoreKeys(KeyLocation::File(file), _) => rotated.key_files.push(file),
                Step::StoreKeys(KeyLocation::Credential(file), _) => rotated.credential = Some(file),
                Step::Replace(..) => rotated.files += 1,
                Step::Remove(_) => {}
            }
        }
        Ok(rotated)
    }

    fn plan_rotation(&self, world: &World, next: &UnlockKey) -> anyhow::Result<Vec<Step>> {
        let known: Vec<String> = self.stored_unlock_keys()?.iter().map(UnlockKey::write).collect();
        let locations = self.key_locations(&known)?;
        let store = |text: String| locations.iter().map(move |at| Step::StoreKeys(at.clone(), text.clone()));
        let mut steps = Vec::new();
        for location in &locations {
            if let KeyLocation::File(file) = location
                && !file.starts_with(self.path(""))
            {
                steps.push(Step::SavePrevious(file.clone()));
            }
        }
        steps.extend(store(format!("{}\n{}", next.write(), known.join("\n"))));
        for (name, text) in self.encrypted_files()? {
            if name.ends_with(".new") {
                steps.push(Step::Remove(name));
                continue;
            }
            let (_, secret) = self.decrypt(&name, &text).context("move this file out of pki/ if it is not needed")?;
            let encrypted = next.encrypt(world, &name, &secret);
            steps.push(Step::Replace(name, encrypted));
        }
        steps.extend(store(next.write()));
        Ok(steps)
    }

    /// The locations that have one of the `known` keys. A service and a command may use different ones.
    fn key_locations(&self, known: &[String]) -> anyhow::Result<Vec<KeyLocation>> {
        let has_key =
            |text: &str| parse_keys(text).is_ok_and(|keys| keys.iter().any(|key| known.contains(&key.write())));
        let mut locations = Vec::new();
        for file in NAMED.get().cloned().into_iter().chain([self.path(OWN)]) {
            let Ok(file) = fs::canonicalize(file) else { continue };
            let is_current = file.is_file() && config::text_file::read(&file).is_ok_and(|text| has_key(&text));
            let location = KeyLocation::File(file);
            if is_current && !locations.contains(&location) {
                locations.push(location);
            }
        }
        let credential = Path::new(ENCRYPTED_CREDENTIAL);
        if credential.exists() {
            match decrypt_credential(credential) {
                Ok(text) if has_key(&text) => locations.push(KeyLocation::Credential(credential.to_owned())),
                Err(error) if self.path("") == Path::new(INSTALLED) => return Err(error.context("run this as root")),
                Ok(_) | Err(_) => {}
            }
        }
        ensure!(
            !locations.is_empty(),
            "the unlock key {} cannot be replaced: name the file that it is loaded from with --unlock-key FILE",
            self.unlock_file().display()
        );
        Ok(locations)
    }

    /// The names and contents of the encrypted files in `pki/`.
    fn encrypted_files(&self) -> anyhow::Result<Vec<(String, String)>> {
        let (dir, mut found) = (self.path("pki"), Vec::new());
        let skipped = [ErrorKind::NotFound, ErrorKind::InvalidData, ErrorKind::IsADirectory];
        for entry in fs::read_dir(&dir).with_context(|| format!("cannot list {}", dir.display()))? {
            let entry = entry?;
            match fs::read_to_string(entry.path()) {
                Ok(text) if UnlockKey::is_encrypted(&text) => {
                    found.push((entry.file_name().to_string_lossy().into_owned(), text));
                }
                Err(error) if !skipped.contains(&error.kind()) => {
                    return Err(error).with_context(|| format!("cannot read {}", entry.path().display()));
                }
                Ok(_) | Err(_) => {}
            }
        }
        found.sort();
        Ok(found)
    }

    fn execute(&self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::SavePrevious(file) => replace(&with_suffix(file, ".previous"), file, &fs::read(file)?),
            Step::StoreKeys(KeyLocation::File(file), text) => replace(file, file, text.as_bytes()),
            Step::StoreKeys(KeyLocation::Credential(file), text) => {
                let (draft, encrypted) = (with_suffix(file, ".draft"), encrypt_credential(text)?);
                replace(&draft, file, &encrypted)?;
                let read_back = decrypt_credential(&draft);
                fs::remove_file(&draft).with_context(|| format!("cannot remove {}", draft.display()))?;
                ensure!(read_back? == *text, "systemd-creds does not decrypt the new key as it was encrypted");
                replace(file, file, &encrypted)
            }
            Step::Replace(name, encrypted) => write_private(&self.path("pki").join(name), encrypted.as_bytes()),
            Step::Remove(name) => match fs::remove_file(self.path("pki").join(name)) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    Err(error).context(format!("cannot remove {name}"))
                }
                Ok(()) | Err(_) => Ok(()),
            },
        }
    }
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Replaces `file` atomically, with the owner and mode of `model`: the services' user must still be able to read it.
fn replace(file: &Path, model: &Path, content: &[u8]) -> anyhow::Result<()> {
    let fresh = with_suffix(file, ".new");
    let write = || -> std::io::Result<()> {
        let model = fs::metadata(model)?;
        let _absent_or_removed = fs::remove_file(&fresh);
        let mut out = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&fresh)?;
        out.write_all(content)?;
        fchown(&out, Some(model.uid()), Some(model.gid()))?;
        out.set_permissions(model.permissions())?;
        out.sync_all()?;
        fs::rename(&fresh, file)?;
        file.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Binds `text` to this machine.
fn encrypt_credential(text: &str) -> anyhow::Result<Vec<u8>> {
    let mut command = Command::new("systemd-creds");
    command.args(["encrypt", "--name", CREDENTIAL, "-", "-"]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context("cannot run systemd-creds")?;
    let sent = child.stdin.take().context("systemd-creds has no input")?.write_all(text.as_bytes());
    let output = child.wait_with_output().context("cannot run systemd-creds")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && sent.is_ok(), "systemd-creds cannot encrypt the new key: {}", stderr.trim());
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::atomic::{AtomicBool, Ordering};

    use world::os::OsHost;

    use super::super::{AUTHORITY, receive_key};
    use super::*;
    use crate::home::HomeOptions;

    fn new_home(dir: &Path) -> (World, Home) {
        let world = OsHost::world(tokio::runtime::Handle::current(), dir);
        let home = Home::open_or_create(&world, &dir.join("home"), &HomeOptions::default()).unwrap();
        home.write_encrypted(&world, "token.key", "token").unwrap();
        (world, home)
    }

    #[tokio::test]
    async fn crash_after_any_step_leaves_all_files_readable() {
        let dir = tempfile::tempdir().unwrap();
        let (world, home) = new_home(dir.path());
        let authority = home.read_encrypted(AUTHORITY).unwrap();
        for done in 0..=4 {
            let old = home.stored_unlock_keys().unwrap().remove(0);
            let steps = home.plan_rotation(&world, &UnlockKey::generate(&world)).unwrap();
            assert_eq!(steps.len(), 4);
            steps[..done].iter().for_each(|step| home.execute(step).unwrap());
            assert_eq!(home.read_encrypted(AUTHORITY).unwrap(), authority);
            assert_eq!(home.read_encrypted("token.key").unwrap(), "token");
            home.write_encrypted(&world, "token.key", "token").unwrap();
            // A crash within a write.
            fs::copy(home.path("pki/token.key"), home.path("pki/other.new")).unwrap();

            let next = UnlockKey::generate(&world);
            assert_eq!(home.rotate_unlock_key(&world, &next).unwrap().files, 2);
            assert_eq!(fs::read_to_string(home.path(OWN)).unwrap(), next.write());
            for (name, text) in home.encrypted_files().unwrap() {
                assert!(next.decrypt(&name, &text).is_ok() && old.decrypt(&name, &text).is_err(), "{name}");
            }
        }
    }

    #[tokio::test]
    async fn concurrent_reads_and_writes_never_fail() {
        let dir = tempfile::tempdir().unwrap();
        let (world, home) = new_home(dir.path());
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    home.read_encrypted(AUTHORITY).unwrap();
                }
            });
            let writer = scope.spawn(|| {
                for number in (0..10).map(|number| number.to_string()) {
                    home.write_encrypted(&world, "token.key", &number).unwrap();
                    assert_eq!(home.read_encrypted("token.key").unwrap(), number);
                }
            });
            let rotated =
                (0..10).try_for_each(|_| home.rotate_unlock_key(&world, &UnlockKey::generate(&world)).map(drop));
            is_done.store(true, Ordering::Relaxed);
            rotated.unwrap();
            writer.join().unwrap();
        });
        assert_eq!(home.read_encrypted("token.key").unwrap(), "9");
    }

    #[tokio::test]
    async fn process_with_a_stale_key_needs_the_received_one() {
        let dir = tempfile::tempdir().unwrap();
        let (world, home) = new_home(dir.path());
        let (stale, next) = (fs::read(home.path(OWN)).unwrap(), UnlockKey::generate(&world));
        home.rotate_unlock_key(&world, &next).unwrap();
        // As a systemd credential appears to a running service.
        fs::write(home.path(OWN), stale).unwrap();
        assert!(home.write_encrypted(&world, "token.key", "lost").is_err());
        receive_key(next.clone());
        home.write_encrypted(&world, "token.key", "new").unwrap();
        assert_eq!(next.decrypt("token.key", &home.read_pki("token.key").unwrap()).as_deref(), Ok("new"));
    }

    #[tokio::test]
    async fn key_file_outside_the_home_is_replaced_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let (world, home) = new_home(dir.path());
        let (outside, old) = (dir.path().join("cell.key"), fs::read(home.path(OWN)).unwrap());
        fs::rename(home.path(OWN), &outside).unwrap();
        fs::set_permissions(&outside, fs::Permissions::from_mode(0o440)).unwrap();
        std::os::unix::fs::symlink(&outside, home.path(OWN)).unwrap();

        fs::copy(home.path("pki/token.key"), home.path("pki/token.key.bak")).unwrap();
        let error = format!("{:#}", home.rotate_unlock_key(&world, &UnlockKey::generate(&world)).unwrap_err());
        assert!(error.contains("token.key.bak") && fs::read(&outside).unwrap() == old, "{error}");
        fs::remove_file(home.path("pki/token.key.bak")).unwrap();

        let next = UnlockKey::generate(&world);
        let rotated = home.rotate_unlock_key(&world, &next).unwrap();
        assert!(home.path(OWN).is_symlink() && fs::read_to_string(&outside).unwrap() == next.write());
        assert_eq!(fs::metadata(&outside).unwrap().mode() & 0o777, 0o440);
        assert_eq!(fs::read(&rotated.previous[0]).unwrap(), old);
    }
}
