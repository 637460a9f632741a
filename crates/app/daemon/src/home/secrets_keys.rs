//! The keyring that encrypts users' credentials and volume keys, in the homes of control hosts.
//!
//! The initial key is derived from the cell's first CA key, as in earlier releases. The file exists from the first rotation of
//! either key on, and then is the only source.

use anyhow::Context;
use secrets::{Keyring, Vault};
use world::World;

use super::Home;

/// Under `pki/`, encrypted.
const FILE: &str = "secrets.key";

impl Home {
    /// A vault with this home's keys.
    pub fn vault(&self) -> Vault {
        let home = self.clone();
        Vault::with_keyring(move || home.secrets_keys().map_err(|error| format!("{error:#}")))
    }

    /// The keys that this home holds.
    pub fn secrets_keys(&self) -> anyhow::Result<Keyring> {
        if let Some(stored) = self.stored_secrets_keys()? {
            return Ok(stored);
        }
        let initial = Keyring::initial(self.authority()?.unlock_key("users' credentials")?);
        // If the file exists now, that may have been the key of a new CA.
        Ok(self.stored_secrets_keys()?.unwrap_or(initial))
    }

    fn stored_secrets_keys(&self) -> anyhow::Result<Option<Keyring>> {
        let file = self.path("pki").join(FILE);
        if !file.try_exists().with_context(|| format!("cannot read {}", file.display()))? {
            return Ok(None);
        }
        let keyring = Keyring::parse(&self.read_encrypted(FILE)?);
        keyring.map(Some).with_context(|| format!("{} is damaged", file.display()))
    }

    /// Makes the keyring independent of the CA key, which may be replaced afterwards.
    pub fn persist_secrets_keys(&self, world: &World) -> anyhow::Result<()> {
        self.update_secrets_keys(world, Keyring::default(), &[]).map(drop)
    }

    /// Adds the keys of `added`, removes those in `dropped`, and returns the ids of the result.
    pub fn update_secrets_keys(
        &self,
        world: &World,
        added: Keyring,
        dropped: &[String],
    ) -> anyhow::Result<Vec<String>> {
        let lock = self.lock_encrypted_files(world)?;
        let mut keyring = self.secrets_keys()?;
        let before = keyring.ids();
        keyring.merge(added)?;
        keyring.remove(dropped);
        if keyring.ids() != before || !self.path("pki").join(FILE).exists() {
            self.write_encrypted_under(&lock, world, FILE, &keyring.to_text())?;
        }
        Ok(keyring.ids())
    }

    /// Adds the keys of `source`, another home of the cell, which may have rotated since this one was last used.
    pub fn copy_secrets_keys(&self, world: &World, source: &Home) -> anyhow::Result<()> {
        match source.stored_secrets_keys()? {
            Some(keyring) => self.import_secrets_keys(world, &keyring.to_text()),
            None => Ok(()),
        }
    }

    /// The keyring for a control host that joins: a secret.
    pub fn export_secrets_keys(&self) -> anyhow::Result<String> {
        Ok(self.secrets_keys()?.to_text())
    }

    /// Stores the keyring that a joining home has received. It is empty from a cell that has only the derived key.
    pub fn import_secrets_keys(&self, world: &World, text: &str) -> anyhow::Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        let lock = self.lock_encrypted_files(world)?;
        let mut keyring = self.stored_secrets_keys()?.unwrap_or_default();
        keyring.merge(Keyring::parse(text)?)?;
        self.write_encrypted_under(&lock, world, FILE, &keyring.to_text())
    }
}

#[cfg(test)]
mod tests {
    use secrets::INITIAL_KEY;
    use world::os::OsHost;

    use super::super::{HomeOptions, unlock, write_private};
    use super::*;

    #[tokio::test]
    async fn keyring_starts_derived_and_outlives_the_ca_key() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = |name| Home::open_or_create(&world, &dir.path().join(name), &HomeOptions::default()).unwrap();
        let (one, other) = (home("one"), home("other"));
        // As the previous release encrypts.
        let derived = one.authority().unwrap().unlock_key("users' credentials").unwrap();
        let stored = derived.encrypt(&world, "credential x", "the secret");
        let opens = |home: &Home| home.vault().decrypt("x", &stored).is_ok_and(|secret| secret == "the secret");
        assert!(opens(&one) && !opens(&other));

        one.persist_secrets_keys(&world).unwrap();
        write_private(&one.path("pki/authority.crt"), other.read_pki("authority.crt").unwrap().as_bytes()).unwrap();
        one.write_encrypted(&world, unlock::AUTHORITY, &other.read_encrypted(unlock::AUTHORITY).unwrap()).unwrap();
        one.persist_secrets_keys(&world).unwrap();
        let restored = one.open_or_create_with_same_keys(&dir.path().join("restored")).unwrap();
        other.import_secrets_keys(&world, &one.export_secrets_keys().unwrap()).unwrap();
        assert!(opens(&one) && opens(&restored) && opens(&other));

        let (id, added) = Keyring::generate(&world);
        assert_eq!(one.update_secrets_keys(&world, added, &[INITIAL_KEY.to_owned()]).unwrap(), [id.as_str()]);
        restored.copy_secrets_keys(&world, &one).unwrap();
        assert_eq!(restored.secrets_keys().unwrap().ids(), [id.as_str(), INITIAL_KEY]);
        assert!(!opens(&one), "a dropped key is not derived again");
    }
}
