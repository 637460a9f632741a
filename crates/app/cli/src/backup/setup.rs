//! `mainstay backup setup`: tests a destination, shows the recovery key, and turns automatic backups on.
//!
//! The key is shown before anything is stored with it, so an interrupted command can be repeated.

use anyhow::{Context, ensure};
use blobstore::s3::Credentials;
use cell_backup::destination::{Access, Location};
use cell_backup::encryption::RecoveryKey;
use cell_backup::offsite::{FILE, OffsiteSettings};
use cell_backup::repository::Repository;
use daemon::home::{Home, make_dir, write_private};
use proto::operator::v1::SetProtectionRequest;
use serde_json::json;
use world::World;

use super::protection::ProtectionClient;
use super::snapshots::require_outside;
use super::source::refuse_copy;
use crate::args::{BackupSetup, Output};
use crate::stdout;

const DEFAULT_DAYS: u32 = 14;
const LOCK_DAYS_MAX: u32 = 365;
const DEFAULT_RATE_MIB: u32 = 100;

/// Stores the settings among the shared files.
pub fn save(home: &Home, settings: &OffsiteSettings) -> anyhow::Result<()> {
    make_dir(&home.path("shared"))?;
    write_private(&home.path(FILE), &serde_json::to_vec_pretty(settings)?)
}

/// A destination that need not exist yet. A directory gets its absolute path.
pub fn locate(argument: &std::path::Path) -> anyhow::Result<Location> {
    match Location::of(argument)? {
        Some(bucket @ Location::Bucket(_)) => Ok(bucket),
        Some(Location::Directory(_)) | None => {
            Ok(Location::Directory(std::path::absolute(argument)?.components().collect()))
        }
    }
}

pub(super) async fn run(world: &World, home: &Home, args: &BackupSetup, output: Output) -> anyhow::Result<()> {
    ensure!(home.holds_authority(), "{} lacks the cell's keys: run this on a control host", home.path("").display());
    home.check_authority()?;
    Box::pin(refuse_copy(world, home)).await?;
    let client = ProtectionClient::open(world, home)?;
    let is_first = client.get(false).await?.policy.is_empty();
    let previous = OffsiteSettings::read(&home.path(""))?;
    let location = locate(&args.destination)?;
    require_outside(home, &location)?;
    let same_destination = previous.as_ref().filter(|previous| previous.destination == location.to_string());
    let credentials = match (&location, Credentials::from_environment()) {
        (Location::Directory(_), _) => None,
        (Location::Bucket(_), Ok(credentials)) => Some(credentials),
        (Location::Bucket(_), Err(cause)) => {
            Some(same_destination.and_then(|it| it.credentials.clone()).context(cause)?)
        }
    };
    let new_key = RecoveryKey::generate(world);
    let retained_key = previous.as_ref().filter(|_| !args.new_key).map(|previous| previous.key.clone());
    let shown_key = retained_key.is_none().then(|| new_key.to_string());
    let key = retained_key.unwrap_or_else(|| new_key.derive_host_key());
    let access = Access { credentials: credentials.clone(), key: Some(key.clone()), as_of: None };
    let has_lock = Repository::test(world, &location, &access).await?;

    let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let default_lock_days = if has_lock { DEFAULT_DAYS } else { 0 };
    let settings = OffsiteSettings {
        destination: location.to_string(),
        credentials,
        key,
        keep_days: args.keep_days.map(narrow).or(previous.as_ref().map(|it| it.keep_days)).unwrap_or(DEFAULT_DAYS),
        lock_days: args.lock_days.map(narrow).or(same_destination.map(|it| it.lock_days)).unwrap_or(default_lock_days),
        rate_mib: args.rate.map(narrow).or(previous.as_ref().map(|it| it.rate_mib)).unwrap_or(DEFAULT_RATE_MIB),
        written_at: i64::try_from(world.wall().as_secs())?,
    };
    ensure!(
        has_lock || settings.lock_days == 0,
        "{location} has no Object Lock: enable it for the bucket, or pass --lock-days 0"
    );
    ensure!(
        settings.lock_days <= LOCK_DAYS_MAX,
        "--lock-days is at most {LOCK_DAYS_MAX}, because nobody can shorten a lock"
    );
    let concurrency = args.at_once.map_or(0, std::num::NonZeroU32::get);
    client
        .set(SetProtectionRequest {
            scope: String::new(),
            policy: args.policy.clone(),
            concurrency,
            starts_round: is_first,
        })
        .await?;

    let policy = client.get(false).await?.policy;
    let lock = match settings.lock_days {
        0 => "Without Object Lock, whoever controls a control host can erase the backups.".to_owned(),
        days => format!(
            "Object Lock protects each snapshot for at least {days} days. A lifecycle rule must expire noncurrent versions."
        ),
    };
    let key_text = shown_key.as_ref().map_or_else(
        || "The recovery key is unchanged.\n".to_owned(),
        |key| format!("The recovery key is shown only now. Store it outside the site, with the destination and its credentials:\n\n    {key}\n\n"),
    );
    let text = format!(
        "{key_text}Servers and volumes are backed up `{policy}`, and {location} follows the cell within five minutes.\n{lock}\n\
         To see the progress:\n    mainstay backup status\n"
    );
    let value = json!({ "destination": settings.destination, "recovery_key": shown_key, "policy": policy, "lock_days": settings.lock_days });
    stdout::print(output, &text, &value)?;
    save(home, &settings)?;
    Repository::open_or_create(world, &location, &home.cell_id(), &access).await.map(drop)
}
