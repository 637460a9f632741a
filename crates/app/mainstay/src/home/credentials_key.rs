//! The key that encrypts the credentials that users store in the cell, such as EC2 key pairs.
//!
//! It is derived from the CA key, which every control host has. So all API processes get the same key, and there is
//! nothing extra to distribute, store or lose.

use pki::UnlockKey;

use super::Home;

impl Home {
    /// Derives the key. The error is a human-readable message.
    pub fn credentials_key(&self) -> Result<UnlockKey, String> {
        let key = self.authority().and_then(|authority| Ok(authority.unlock_key("users' credentials")?));
        key.map_err(|error| format!("{error:#}"))
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::super::HomeOptions;
    use super::*;

    #[tokio::test]
    async fn key_is_shared_within_a_cell_only() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = |name| Home::open_or_create(&world, &dir.path().join(name), &HomeOptions::default()).unwrap();
        let (one, other) = (home("one"), home("other"));
        let beside = one.open_or_create_with_same_keys(&dir.path().join("beside")).unwrap();
        let encrypted = one.credentials_key().unwrap().encrypt(&world, "x", "the secret");
        assert_eq!(beside.credentials_key().unwrap().decrypt("x", &encrypted).as_deref(), Ok("the secret"));
        assert!(other.credentials_key().unwrap().decrypt("x", &encrypted).is_err());
    }
}
