//! `mainstay recover`: brings a cell back on new hosts, from the destination of `backup setup` and the recovery key.
//!
//! A journal in the home records the stage, and each stage can be repeated. The command pauses before the servers if the lost site
//! had more hosts or pools, and continues when it is run again.
//!
//! - `plan` describes the recovery. `records` corrects the restored records before the cell starts.
//! - `servers` restores the servers. `rehearsal` does all that in isolation.

mod plan;
mod records;
pub mod rehearsal;
mod servers;

use std::collections::BTreeSet;
use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use blobstore::s3::Credentials;
use cell_backup::destination::Location;
use cell_backup::encryption::RecoveryKey;
use cell_backup::extract;
use cell_backup::offsite::OffsiteSettings;
use cell_backup::recovery::{Plan, SiteRecords};
use cell_backup::repository::SnapshotList;
use config::{Scope, keys};
use daemon::home::{Home, INSTALLED, StoredAt, make_dir, write_private};
use pki::Role;
use serde::{Deserialize, Serialize};
use serde_json::json;
use world::World;

use self::records::SiteMap;
use crate::args::host::SetupArgs;
use crate::args::{Recover, Restore, SnapshotOptions};
use crate::backup::opening::{self, OpenRepository};
use crate::backup::{self, block_on};
use crate::client::Cell;
use crate::host::client::HostClient;
use crate::host::local::{self, NODE_HOME, report};
use crate::host::setup::SetUpHost;
use crate::{cell_config, host, stdout};

const JOURNAL: &str = "recovery.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Restoring,
    Starting,
    Servers,
}

#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    stage: Stage,
    snapshot: String,
    map: SiteMap,
    plan: Plan,
    /// The control processes of the lost site.
    old_processes: Vec<String>,
    /// The ids of the servers that need no further request.
    finished: BTreeSet<String>,
}

impl Journal {
    fn read(home: &Path) -> anyhow::Result<Option<Journal>> {
        let file = home.join(JOURNAL);
        qemu::files::read(&file).with_context(|| format!("cannot read {}", file.display()))
    }

    fn save(&self, home: &Path) -> anyhow::Result<()> {
        make_dir(home)?;
        write_private(&home.join(JOURNAL), &serde_json::to_vec(self)?)
    }
}

/// A snapshot whose records were read.
struct Source {
    opened: OpenRepository,
    list: SnapshotList,
    snapshot: String,
    records: SiteRecords,
    /// As far as the destination's list of files shows.
    plan: Plan,
}

impl Source {
    async fn open(world: &World, args: &Recover, snapshot: Option<&str>) -> anyhow::Result<Source> {
        let destination = args.destination.as_deref().context("name the destination of `mainstay backup setup`")?;
        let location = backup::setup::locate(destination)?;
        let key = match &args.key.recovery_key {
            Some(file) => opening::read_key(file)?,
            None => RecoveryKey::parse(
                &api_client::prompt::read_secret("Recovery key").context("give the key with --recovery-key FILE")?,
            )?,
        };
        let opened = opening::open_with_key(world, &location, Some(key), args.key.as_of.as_deref()).await?;
        let list = opened.repository.snapshots().await?;
        eprint!("{}", backup::report::lines("mainstay: warning: ", &list.unreadable));
        let hint = "if the bucket's objects were deleted or overwritten, add --as-of with a time before that";
        let selected = list.select(snapshot).context(hint)?;
        let scratch = tempfile::tempdir_in("/var/tmp")?;
        let file = scratch.path().join("records");
        let inventory = extract::records(&opened.repository, &selected.manifest, &file).await?;
        let records = SiteRecords::read(BufReader::new(fs::File::open(&file)?))?;
        let stored = extract::list_blobs(&opened.repository, &selected.manifest).await?;
        let plan = records.plan(&inventory.list_users_of(|hash| !stored.contains(&hash)));
        Ok(Source { snapshot: selected.id.clone(), opened, list, records, plan })
    }

    /// Restores the snapshot into `dir`, and plans again with the data that has proved intact.
    async fn restore(&self, world: &World, args: &Recover, dir: &Path) -> anyhow::Result<(Home, Plan)> {
        let snapshot =
            SnapshotOptions { id: Some(self.snapshot.clone()), store: Some(StoredAt::Embedded), ..<_>::default() };
        let request = Restore {
            home: dir.to_owned(),
            from: PathBuf::new(),
            keys_from: None,
            min_generation: self.find_generation_floor()?,
            yes_new_generation: true,
            snapshot,
            output: args.output.clone(),
        };
        let (home, restored) =
            Box::pin(crate::restore::snapshot::restore_for_recovery(world, &request, &self.opened, &self.list)).await?;
        eprint!("{}", backup::report::lines("damaged: ", &restored.damaged));
        let lacking = restored.inventory.list_users_of(|hash| !home.path(format!("images/blobs/{hash}")).exists());
        // The devices of the lost site would confirm the power-off of a new host with an old name.
        if home.path("fence").exists() {
            fs::remove_dir_all(home.path("fence"))?;
        }
        Ok((home, self.records.plan(&lacking)))
    }

    /// Leaves out the generations that the lost site may have begun after its last snapshot, so that it can never write a later one.
    fn find_generation_floor(&self) -> anyhow::Result<u64> {
        const MARGIN: u64 = 4;
        Ok(self.list.select(None)?.manifest.generation().as_u64() + MARGIN)
    }
}

/// `false`: some servers did not return.
pub fn run(args: &Recover) -> anyhow::Result<bool> {
    if args.rehearse {
        return rehearsal::run(args);
    }
    let dir = Path::new(INSTALLED);
    let journal = if args.consent.plan { None } else { Journal::read(dir)? };
    let mut journal = match journal {
        Some(journal) if journal.stage != Stage::Restoring => journal,
        begun => match block_on(async |world| Box::pin(restore_cell(world, args, begun)).await)? {
            Some(journal) => journal,
            None => return Ok(true),
        },
    };
    if journal.stage == Stage::Starting {
        start_cell(args, &journal)?;
        journal.stage = Stage::Servers;
        journal.save(dir)?;
        if journal.plan.nodes > 1 || journal.map.has_pools() {
            let text = plan::describe_pause(&journal.plan, &journal.map);
            return stdout::print(args.output.get(), &text, &json!({ "servers": [], "is_paused": true }))
                .map(|()| true);
        }
    }
    let home = local::open_control_home()?;
    let outcomes =
        block_on(async |world| Box::pin(servers::restore_all(world, &home, &mut journal, args.at_once)).await)?;
    let is_complete = outcomes.iter().all(|outcome| outcome.problem.is_none());
    if is_complete {
        fs::remove_file(dir.join(JOURNAL))?;
    }
    stdout::print(
        args.output.get(),
        &plan::describe_outcomes(&journal.plan, &outcomes),
        &json!({ "servers": outcomes, "is_paused": false }),
    )?;
    Ok(is_complete)
}

/// `None`: the operator has only asked for the plan.
async fn restore_cell(world: &World, args: &Recover, begun: Option<Journal>) -> anyhow::Result<Option<Journal>> {
    let dir = Path::new(INSTALLED);
    let snapshot = begun.as_ref().map(|journal| journal.snapshot.as_str()).or(args.snapshot.as_deref());
    if begun.is_none() && !args.consent.plan {
        host::units::check_installed()?;
        require_new_host()?;
    }
    // Its servers may have data by now, which the corrections would give up.
    ensure!(
        begun.is_none() || local::find_home(NODE_HOME)?.is_none(),
        "the cell was started before its recovery was prepared: remove {INSTALLED} and {NODE_HOME}, and repeat this command"
    );
    let source = Source::open(world, args, snapshot).await?;
    let mut journal = match begun {
        Some(journal) => journal,
        None => {
            let map = SiteMap::parse(args, &source.plan)?;
            let text = plan::describe(world, &source, &map, dir)?;
            if !args.consent.confirm(
                args.output.get(),
                &text,
                &json!({ "snapshot": source.snapshot, "plan": source.plan }),
            )? {
                return Ok(None);
            }
            map.require_complete(&source.plan)?;
            let snapshot = source.snapshot.clone();
            Journal {
                stage: Stage::Restoring,
                snapshot,
                map,
                plan: Plan::default(),
                old_processes: Vec::new(),
                finished: BTreeSet::new(),
            }
        }
    };
    journal.save(dir)?;
    let (home, plan) = source.restore(world, args, dir).await?;
    report("giving up the hosts and disks of the lost site");
    journal.old_processes = Box::pin(records::abandon_site(world, &home, &plan, &journal.map)).await?;
    if let Some(settings) = OffsiteSettings::read(dir)? {
        // The lost site's credentials may be revoked.
        let location = source.opened.repository.location();
        let credentials = Credentials::from_environment().ok().filter(|_| matches!(location, Location::Bucket(_)));
        let written_at = i64::try_from(world.wall().as_secs())?;
        backup::setup::save(
            &home,
            &OffsiteSettings { destination: location.to_string(), credentials, written_at, ..settings },
        )?;
    }
    journal.plan = plan;
    journal.stage = Stage::Starting;
    journal.save(dir)?;
    Ok(Some(journal))
}

fn require_new_host() -> anyhow::Result<()> {
    for dir in [INSTALLED, NODE_HOME] {
        if let Some(home) = local::find_home(dir)? {
            bail!(
                "this host belongs to the cell {}, in {dir}: run this on a host with only the packages",
                home.cell.name
            );
        }
    }
    ensure!(rustix::process::geteuid().is_root(), "this needs root: run it with sudo");
    Ok(())
}

fn start_cell(args: &Recover, journal: &Journal) -> anyhow::Result<()> {
    let setup = SetupArgs {
        name: args.name.clone(),
        cell: None,
        virtual_ip: None,
        from: None,
        no_node: false,
        replace_node: false,
        machine: args.machine.clone(),
    };
    let SetUpHost { home, host: this_host, .. } = host::setup::set_up(&setup)?;
    if let Some(interface) = crate::lan::find_common_interface(&Cell::from(&home))? {
        report("connecting to the LAN");
        if let Err(error) = host::join::connect_lan(&interface, &[this_host.address], &this_host) {
            report(&format!(
                "warning: this host is not connected to the LAN: {error:#}. Correct that, and run `mainstay lan connect`"
            ));
        }
    }
    let own = home.name_or(None, "main");
    for name in journal.old_processes.iter().filter(|name| **name != own) {
        report(&format!("removing the lost control process {name}"));
        HostClient::new(&home).remove_process(Role::Control, name, true)?;
    }
    cell_config::set(&Cell::from(&home), keys::REPLACES_ORIGINAL.spec(), &Scope::Cell, "true".to_owned())?;
    if args.virtual_ip.is_some() {
        host::setup::set_up(&SetupArgs { virtual_ip: args.virtual_ip, ..setup })?;
    }
    Ok(())
}
