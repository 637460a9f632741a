//! Restores a snapshot from a directory or a bucket: the keys, then images and audit log, and the records last.
//!
//! The cell cannot start before its records are complete, so it never starts without its files. Each step skips the work that an
//! earlier run has finished.

use std::fs;

use anyhow::{Context, bail, ensure};
use cell_backup::destination::Location;
use cell_backup::extract;
use cell_backup::files::{self, ArchiveKind};
use cell_backup::inventory::Inventory;
use cell_backup::manifest::Snapshot;
use cell_backup::repository::{Repository, SnapshotList};
use daemon::home::{Home, StoredAt, make_dir, unlock, write_private};
use daemon::process::etcd_users;
use pki::UnlockKey;
use serde_json::json;
use store::Generation;
use store_format::{Mark, State};
use world::World;

use super::records::{self, RecordsFile};
use crate::args::Restore;
use crate::backup::opening::{self, OpenRepository};
use crate::backup::report;
use crate::stdout::{self, progress};
use crate::store_location::{self, StoreLocation};

/// The records, between their download and the end of the restore.
const RECORDS: &str = "run/restore.records";

/// `mainstay restore --from DESTINATION`. `false`: some content is damaged, and the rest was restored.
pub(super) async fn restore(world: &World, args: &Restore, location: &Location) -> anyhow::Result<bool> {
    let output = args.output.get();
    let opened = opening::open(world, location, &args.snapshot.key).await?;
    let repository = &opened.repository;
    let list = repository.snapshots().await?;
    eprint!("{}", report::lines("mainstay: warning: ", &list.unreadable));
    let snapshot = list.select(args.snapshot.id.as_deref())?;
    let (text, mut value) = report::of_snapshot(repository, snapshot);
    progress(output, &text)?;

    let existing = args.home.join("cell.json").exists().then(|| Home::open(&args.home)).transpose()?;
    let keys_from = args.keys_from.as_deref().map(Home::open).transpose()?;
    let requested =
        Generation::new(args.min_generation).with_context(|| format!("--min-generation {}", args.min_generation))?;
    let mut known = vec![requested, repository.restored_generation().await?];
    known.extend(list.snapshots.iter().map(|snapshot| snapshot.manifest.generation()));
    for home in existing.iter().chain(&keys_from) {
        repository.check_cell(&home.cell_id())?;
        if !repository.knows_cell() {
            progress(
                output,
                "warning: repository.json is lost, and the snapshots do not name their cell: check that it is this one\n",
            )?;
        }
        known.push(home.generation()?);
    }
    let generation = store_location::next_generation(known)?;
    if !args.yes_new_generation && !args.snapshot.keys_only {
        return Err(records::unconfirmed(generation));
    }

    let restorer = Restorer { world, args, opened: &opened, repository, list: &list, snapshot };
    let mut home = restorer.home(existing, keys_from.as_ref()).await?;
    restorer.write_settings().await?;
    let store = args.snapshot.store.clone().unwrap_or_else(|| keys_from.as_ref().unwrap_or(&home).cell.store.clone());
    value["home"] = home.path("").display().to_string().into();
    value["store"] = store.to_string().into();
    if args.snapshot.keys_only {
        let finish = "run this command with --yes-new-generation in place of --keys-only";
        let next =
            [if store.is_embedded() { finish.to_owned() } else { format!("{}; then {finish}", start_etcd(&store)) }];
        value["next"] = json!(next);
        stdout::print(output, &report::lines("next: ", &next), &value)?;
        return Ok(true);
    }

    check_store_change(&home, &store)?;
    let restored = Box::pin(restorer.data(&home, &store, generation)).await;
    let _absent_or_removed = fs::remove_file(home.path(RECORDS));
    let RestoredData { inventory, damaged, generation } = restored?;
    if let Some(keys_from) = &keys_from {
        keys_from.note_generation(generation)?;
    }
    if home.cell.store != store {
        home.set_store_location(store.clone())?;
    }
    let next = next_steps(&home, &inventory);
    let text = format!(
        "{}the cell is restored in {}, with its records in the store {store}, as generation {generation}\n{}",
        report::lines("damaged, and not restored: ", &damaged),
        home.path("").display(),
        report::lines("next: ", &next)
    );
    value["restored_generation"] = generation.as_u64().into();
    value["damaged"] = json!(damaged);
    value["next"] = json!(next);
    stdout::print(output, &text, &value)?;
    Ok(damaged.is_empty())
}

/// Restores the snapshot of `args` into the embedded store of a new home, or completes that.
pub async fn restore_for_recovery(
    world: &World,
    args: &Restore,
    opened: &OpenRepository,
    list: &SnapshotList,
) -> anyhow::Result<(Home, RestoredData)> {
    let snapshot = list.select(args.snapshot.id.as_deref())?;
    let restorer = Restorer { world, args, opened, repository: &opened.repository, list, snapshot };
    let existing = args.home.join("cell.json").exists().then(|| Home::open(&args.home)).transpose()?;
    let home = restorer.home(existing, None).await?;
    // With an earlier time, the list lacks the generations that the lost cell has reached since.
    let floor = Generation::new(args.min_generation).context("the generation is too high")?;
    let generation =
        store_location::next_generation(list.snapshots.iter().map(|it| it.manifest.generation()).chain([floor]))?;
    let restored = Box::pin(restorer.data(&home, &StoredAt::Embedded, generation)).await;
    let _absent_or_removed = fs::remove_file(home.path(RECORDS));
    Ok((home, restored?))
}

/// Refuses to give a running home another store: its processes would continue with the old one, and restart with the new one.
fn check_store_change(home: &Home, store: &StoredAt) -> anyhow::Result<()> {
    ensure!(
        home.cell.store == *store || home.processes().unwrap_or_default().is_empty(),
        "the cell in {} is running with the store {}: stop it, or restore into another home with --home",
        home.path("").display(),
        home.cell.store
    );
    Ok(())
}

fn start_etcd(store: &StoredAt) -> String {
    format!(
        "start empty members for the store {store}, with certificates from `mainstay quorum member` (docs/operator/recovery.md)"
    )
}

fn next_steps(home: &Home, inventory: &Inventory) -> Vec<String> {
    let others = inventory.control_members.iter().filter(|(role, name)| !home.is_member(*role, name));
    let is_installed = records::is_installed(home);
    let rejoin = others.map(|(role, name)| {
        if is_installed {
            return format!(
                "for the host of {role}/{name}, run `mainstay host remove HOST --control-only --powered-off` and `mainstay host \
                 add HOST --role control` here, and the printed line there. Omit --control-only if it has lost its node's home too"
            );
        }
        format!(
            "if {role}/{name} has lost its home, run `mainstay node remove {name} --role {role} --force` here, and `mainstay join` \
             there; otherwise only start it"
        )
    });
    let start = format!("start this host: {}", records::start_command(home));
    let check = "nodes reconnect by themselves; check with `mainstay status` and `mainstay audit`".to_owned();
    [start, records::describe_confirmation()].into_iter().chain(rejoin).chain([check]).collect()
}

pub struct RestoredData {
    pub inventory: Inventory,
    /// The content that could not be restored.
    pub damaged: Vec<String>,
    generation: Generation,
}

struct Restorer<'a> {
    world: &'a World,
    args: &'a Restore,
    opened: &'a OpenRepository,
    repository: &'a Repository,
    list: &'a SnapshotList,
    snapshot: &'a Snapshot,
}

impl Restorer<'_> {
    fn say(&self, text: &str) -> anyhow::Result<()> {
        progress(self.args.output.get(), text)
    }

    /// The home with the cell's keys. Existing keys are never replaced: they are at least as new as the backup's.
    async fn home(&self, existing: Option<Home>, keys_from: Option<&Home>) -> anyhow::Result<Home> {
        if let Some(home) = existing {
            self.say(&format!("{} has the cell's keys already\n", home.path("").display()))?;
            home.check_authority()?;
            return Ok(home);
        }
        if let Some(keys_from) = keys_from {
            let mut home = keys_from.open_or_create_with_same_keys(&self.args.home)?;
            home.set_store_location(self.args.snapshot.store.as_ref().unwrap_or(&keys_from.cell.store).clone())?;
            return Ok(home);
        }
        let keys = self.unlock_keys()?;
        let (source, archive) = self.open_archive(ArchiveKind::Keys, &keys).await?;
        let (store, generation) = (self.args.snapshot.store.as_ref(), self.snapshot.manifest.generation());
        let home = Home::from_backup(&self.args.home, files::unpack(&archive)?, &keys, store, generation)?;
        let (host, dir) = (&source.manifest.host, home.path(""));
        self.say(&format!("restored the keys of {host} from snapshot {} into {}\n", source.id, dir.display()))?;
        if self.list.snapshots.first().is_some_and(|newest| newest.manifest.authorities != source.manifest.authorities)
        {
            self.say(
                "warning: a CA was rotated after that snapshot, so every node must join again (docs/operator/recovery.md)\n",
            )?;
        }
        Ok(home)
    }

    fn unlock_keys(&self) -> anyhow::Result<Vec<UnlockKey>> {
        let host = &self.snapshot.manifest.host;
        if let Some(key) = self.opened.recover_unlock_key(&self.snapshot.manifest)? {
            if !self.args.home.join("cell.json").exists() {
                make_dir(&self.args.home)?;
                write_private(&self.args.home.join(unlock::OWN), key.write().as_bytes())?;
            }
            return Ok(vec![key]);
        }
        unlock::stored_keys(&self.args.home).with_context(|| {
            format!("the snapshot's keys are encrypted with the unlock key of {host}, which it does not include")
        })
    }

    /// Decrypts an archive. Any snapshot with the newest CAs will do, because each host has its own unlock key, and nodes trust
    /// only those CAs.
    async fn open_archive(&self, kind: ArchiveKind, keys: &[UnlockKey]) -> anyhow::Result<(&Snapshot, Vec<u8>)> {
        let newest = self.list.snapshots.first().unwrap_or(self.snapshot);
        let all = [self.snapshot].into_iter().chain(&self.list.snapshots);
        let current = all.filter(|snapshot| snapshot.manifest.authorities == newest.manifest.authorities);
        let mut unreadable = None;
        for snapshot in current.chain([self.snapshot]) {
            match extract::archive(self.repository, &snapshot.manifest, kind).await.map(|it| kind.decrypt(&it, keys)) {
                Ok(Some(archive)) => return Ok((snapshot, archive)),
                Ok(None) => {}
                Err(error) => unreadable = unreadable.or(Some(error)),
            }
        }
        if let Some(error) = unreadable {
            return Err(error);
        }
        let Snapshot { id, manifest } = self.snapshot;
        bail!(
            "the unlock key does not open snapshot {id}: it needs the key that {} had at that time. The file of --unlock-key may \
             have several keys, one per line. Or choose an older snapshot from `mainstay backup list` with --snapshot",
            manifest.host
        )
    }

    async fn write_settings(&self) -> anyhow::Result<()> {
        let Some(file) = &self.args.snapshot.settings_to else { return Ok(()) };
        let (source, archive) = self.open_archive(ArchiveKind::Settings, &self.unlock_keys()?).await?;
        write_private(&std::path::absolute(file)?, &archive)?;
        self.say(&format!("wrote the settings of {} to {}, unencrypted\n", source.manifest.host, file.display()))
    }

    /// Restores images, audit log and records.
    async fn data(&self, home: &Home, store: &StoredAt, generation: Generation) -> anyhow::Result<RestoredData> {
        let (repository, manifest) = (self.repository, &self.snapshot.manifest);
        let location = match store {
            StoredAt::Embedded => StoreLocation::Embedded(home.path("")),
            StoredAt::Etcd(members) => StoreLocation::Etcd(members.clone()),
        };
        let origin = format!("snapshot {}", self.snapshot.id);
        let finished = self.check_store(home, &location, &origin).await?;

        home.prepare()?;
        let (path, blobs, audit) = (home.path(RECORDS), home.path("images/blobs"), home.path("audit"));
        let inventory = extract::records(repository, manifest, &path).await?;
        self.say(&records::missing_keys(&inventory, home))?;
        self.say("restoring images, volume backups and the audit log\n")?;
        make_dir(&blobs)?;
        make_dir(&audit)?;
        let mut damaged = extract::blobs(repository, manifest, &inventory, &blobs).await?;
        damaged.extend(extract::audit_log(repository, manifest, &inventory, &audit).await?);

        let generation = match finished {
            Some(generation) => {
                self.say("the store was restored from this snapshot before, and its records stay as they are\n")?;
                generation
            }
            None => {
                self.say("restoring the records\n")?;
                RecordsFile { path, origin, inventory: &inventory }
                    .fill(self.world, home, &location, generation)
                    .await?
            }
        };
        // The rights of etcd's users depend on the restored format level.
        self.create_etcd_users(home, &location).await?;
        Ok(RestoredData { inventory, damaged, generation })
    }

    async fn create_etcd_users(&self, home: &Home, location: &StoreLocation) -> anyhow::Result<()> {
        let StoreLocation::Etcd(members) = location else { return Ok(()) };
        // Users are identified by their certificates.
        if !members.iter().any(|member| member.starts_with("https://")) {
            return Ok(());
        }
        Box::pin(etcd_users::establish(self.world, home, Some(&location.stored_at()))).await
    }

    /// Fails unless the store may be filled. Returns its generation if it was filled from `origin` already.
    async fn check_store(
        &self,
        home: &Home,
        location: &StoreLocation,
        origin: &str,
    ) -> anyhow::Result<Option<Generation>> {
        let fix = match location {
            StoreLocation::Embedded(dir) => {
                home.may_hold_store()?;
                records::set_aside(&store_location::file(dir)).await?;
                format!("move {} away, or restore into another home", dir.join("store").display())
            }
            StoreLocation::Etcd(_) => {
                if let Err(error) = self.create_etcd_users(home, location).await {
                    bail!("{error:#}. Next, {}; then run this again", start_etcd(&location.stored_at()));
                }
                "stop all control hosts, and replace the members of etcd with empty ones (docs/operator/recovery.md)"
                    .to_owned()
            }
        };
        let (target, _) = location.open_to_fill(self.world, home, Generation::FIRST).await?;
        let (mark, is_fillable) = (Mark::of(&*target.store).await, store_location::is_fillable(&*target.store).await);
        target.close().await;
        let is_fillable = is_fillable?;
        match mark? {
            Some((mark, _)) if mark.state == State::Complete && mark.location == origin => Ok(Some(mark.generation)),
            Some(_) | None if is_fillable => Ok(None),
            Some(_) | None => bail!("the store {location} holds a cell, which a restore never overwrites: {fix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;
    use daemon::home::HomeOptions;

    #[test]
    fn store_of_a_running_home_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let world = OsHost::world(runtime.handle().clone(), dir.path());
        let mut home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        home.cell.store = StoredAt::Etcd(Vec::new());
        check_store_change(&home, &StoredAt::Embedded).unwrap();

        make_dir(&home.path("run")).unwrap();
        let process = json!({ "endpoint": "", "pid": std::process::id() });
        fs::write(home.path("run/control-main.json"), process.to_string()).unwrap();
        let refused = check_store_change(&home, &StoredAt::Embedded).unwrap_err().to_string();
        assert!(refused.contains("is running"), "{refused}");
        check_store_change(&home, &home.cell.store).unwrap();
    }
}
