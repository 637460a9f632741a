//! The token signing key of a process, encrypted in its home. Each process has its own file, so processes of one home
//! share no key.
//!
//! Losing the file or the unlock key loses only the signing key: without the file the process generates a new one, and
//! earlier tokens stay valid.

use std::sync::Arc;

use identity::SigningKey;
use identity::signing::KeyStore;
use world::World;

use super::Home;

/// The encrypted key file of one process.
struct EncryptedKeyFile {
    world: World,
    home: Home,
    /// Under `pki/`.
    file: String,
}

impl Home {
    /// The storage for the token signing key of the process `own`.
    pub fn token_key(&self, world: &World, own: &pki::Identity) -> Arc<dyn KeyStore> {
        let file = format!("token-{}-{}.key", own.role, own.name);
        Arc::new(EncryptedKeyFile { world: world.clone(), home: self.clone(), file })
    }
}

impl KeyStore for EncryptedKeyFile {
    fn load(&self) -> Result<Option<SigningKey>, String> {
        let file = self.home.path("pki").join(&self.file);
        if !file.exists() {
            return Ok(None);
        }
        let advice = format!("if it is lost for good, remove {}, and a new one is created", file.display());
        let text = self.home.read_encrypted(&self.file).map_err(|error| format!("{error:#}; {advice}"))?;
        let mut seed = [0; 32];
        let read = hex::decode_to_slice(text.trim(), &mut seed);
        read.map_err(|_| format!("{} contains no token signing key; {advice}", file.display()))?;
        Ok(Some(SigningKey::new(seed)))
    }

    fn save(&self, key: &SigningKey) -> Result<(), String> {
        let written = self.home.write_encrypted(&self.world, &self.file, &hex::encode(key.seed));
        written.map_err(|error| format!("{error:#}"))
    }
}

#[cfg(test)]
mod tests {
    use pki::Role;
    use world::os::OsHost;

    use super::super::{HomeOptions, unlock};
    use super::*;

    #[tokio::test]
    async fn each_process_has_its_own_encrypted_key() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let key_store = |role, name| home.token_key(&world, &home.identity(role, name));
        let (one, two) = (key_store(Role::Api, "one"), key_store(Role::Control, "one"));
        assert_eq!(one.load(), Ok(None));
        let (mine, yours) = (SigningKey::new([1; 32]), SigningKey::new([2; 32]));
        one.save(&mine).unwrap();
        two.save(&yours).unwrap();
        assert_eq!((one.load(), two.load()), (Ok(Some(mine.clone())), Ok(Some(yours))));
        let on_disk = std::fs::read_to_string(home.path("pki/token-api-one.key")).unwrap();
        assert!(!on_disk.contains(&hex::encode(mine.seed)), "{on_disk}");

        // Another process's file is rejected, even if copied under this process's name.
        std::fs::copy(home.path("pki/token-control-one.key"), home.path("pki/token-api-one.key")).unwrap();
        let error = one.load().unwrap_err();
        assert!(error.contains("remove") && error.contains("token-api-one.key"), "{error}");
        // A home without an unlock key and without encrypted files creates a new unlock key.
        for file in [unlock::OWN, "pki/authority.key", "pki/token-api-one.key"] {
            std::fs::remove_file(home.path(file)).unwrap();
        }
        one.save(&mine).unwrap();
        assert_eq!(one.load(), Ok(Some(mine)));
    }
}
