//! Opens a destination for reading, with the key from the command line or from this host's settings.

use std::path::Path;

use anyhow::Context;
use audit_archive::moment::{self, RangeEnd};
use cell_backup::destination::{Access, Location};
use cell_backup::encryption::RecoveryKey;
use cell_backup::manifest::Manifest;
use cell_backup::offsite::OffsiteSettings;
use cell_backup::repository::Repository;
use pki::UnlockKey;
use world::World;

use crate::args::KeyOptions;

pub struct OpenRepository {
    pub repository: Repository,
    recovery_key: Option<RecoveryKey>,
}

impl OpenRepository {
    /// The unlock key in a snapshot, if it has one, and the recovery key was given.
    pub fn recover_unlock_key(&self, manifest: &Manifest) -> anyhow::Result<Option<UnlockKey>> {
        let Some((key, encrypted)) = self.recovery_key.as_ref().zip(manifest.unlock_key.as_ref()) else {
            return Ok(None);
        };
        Ok(Some(UnlockKey::read(&key.decrypt_unlock_key(encrypted)?)?))
    }
}

pub fn read_key(file: &Path) -> anyhow::Result<RecoveryKey> {
    let read = || -> anyhow::Result<RecoveryKey> {
        Ok(RecoveryKey::parse(&config::text_file::decode_or_latin1(&std::fs::read(file)?)?)?)
    };
    read().with_context(|| format!("cannot use {}", file.display()))
}

pub async fn open(world: &World, location: &Location, options: &KeyOptions) -> anyhow::Result<OpenRepository> {
    let recovery_key = options.recovery_key.as_deref().map(read_key).transpose()?;
    open_with_key(world, location, recovery_key, options.as_of.as_deref()).await
}

pub async fn open_with_key(
    world: &World,
    location: &Location,
    recovery_key: Option<RecoveryKey>,
    as_of: Option<&str>,
) -> anyhow::Result<OpenRepository> {
    let own = daemon::home::which(None).ok().and_then(|home| OffsiteSettings::read(&home).ok().flatten());
    let own = own.filter(|settings| settings.locate().is_ok_and(|own| own == *location));
    let mut access: Access = own.map(|settings| settings.access()).unwrap_or_default();
    access.credentials = blobstore::s3::Credentials::from_environment().ok().or(access.credentials);
    access.key = recovery_key.as_ref().map(RecoveryKey::derive_host_key).or(access.key);
    access.as_of =
        as_of.map(|text| moment::parse(text, world.wall(), RangeEnd::Until)).transpose().context("--as-of")?;
    Ok(OpenRepository { repository: Repository::open(world, location, &access).await?, recovery_key })
}
