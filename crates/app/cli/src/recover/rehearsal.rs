//! `mainstay recover --rehearse`: boots all servers on one spare host, in batches.
//!
//! Only this command reads the destination, and it never writes there. The restored cell runs in [`isolate`]'s namespaces, which have
//! no interface to the outside and no network file system. That alone keeps it from production's nodes, fence devices, pools,
//! webhooks and LAN. Each batch begins with fresh records, so no server has to be deleted.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use cell_backup::destination::Location;
use cell_backup::recovery::{Plan, PlannedServer};
use daemon::home::{Home, write_private};
use proto::coordinator::v1::GetDiagnosticsRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use serde::{Deserialize, Serialize};
use serde_json::json;
use telemetry::problems::printable;
use world::World;

use super::plan::{self, Capacity};
use super::records::{SiteMap, abandon_site};
use super::servers::{Outcome, restore_all};
use super::{Journal, Source, Stage, require_new_host};
use crate::args::Recover;
use crate::backup::block_on;
use crate::client::Connection;
use crate::host::local::report;
use crate::table::columns;
use crate::{stdout, this_program};

const HOME: &str = "/var/lib/mainstay-rehearsal";
const BLOBS: &str = "images/blobs";
/// The helper's result.
const RESULT_FILE: &str = "rehearsal.json";
/// As many as `network.physnets` can name.
const BRIDGES: usize = 32;
const BRIDGE_PREFIX: &str = "rehearsal";
/// The memory of a QEMU process beyond its guest's.
const OVERHEAD_MIB: u64 = 256;
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
struct BootResult {
    #[serde(flatten)]
    outcome: Outcome,
    has_booted: bool,
}

pub(super) fn name_bridge(number: usize) -> String {
    format!("{BRIDGE_PREFIX}{number}")
}

/// Splits the servers, in their order, into batches that fit this host. One that does not fit alone is tried anyway.
fn split_into_batches<'a>(
    servers: &'a [PlannedServer],
    capacity: &Capacity,
    vcpus: u64,
) -> Vec<Vec<&'a PlannedServer>> {
    let mut batches: Vec<Vec<&PlannedServer>> = Vec::new();
    for server in servers.iter().filter(|server| server.has_data()) {
        let fits = |batch: &&mut Vec<&PlannedServer>| {
            let sum =
                |amount: fn(&PlannedServer) -> u64| batch.iter().copied().chain([server]).map(amount).sum::<u64>();
            // The node reserves a part of both for the host.
            sum(|it| it.ram_mib + OVERHEAD_MIB) <= capacity.ram_mib * 3 / 4
                && sum(|it| it.disk_gib << 30) <= capacity.free_bytes * 3 / 4
                && sum(|it| it.vcpus.into()) <= vcpus * 2
        };
        match batches.last_mut().filter(fits) {
            Some(batch) => batch.push(server),
            None => batches.push(vec![server]),
        }
    }
    batches
}

/// Removes all but the blobs, which the next batch needs too.
fn reset(dir: &Path) -> anyhow::Result<()> {
    let saved = dir.with_extension("blobs");
    fs::rename(dir.join(BLOBS), &saved)?;
    fs::remove_dir_all(dir)?;
    daemon::home::make_dir(dir)?;
    daemon::home::make_dir(&dir.join("images"))?;
    Ok(fs::rename(saved, dir.join(BLOBS))?)
}

fn remove(dir: &Path) -> anyhow::Result<()> {
    for dir in [dir.to_owned(), dir.with_extension("blobs")].iter().filter(|dir| dir.exists()) {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(())
}

/// `false`: a server that should run has not booted.
pub(super) fn run(args: &Recover) -> anyhow::Result<bool> {
    require_new_host()?;
    let _lock = crate::host::local::lock()?;
    let dir = Path::new(HOME);
    remove(dir)?;
    let result = block_on(async |world| Box::pin(rehearse(world, args, dir)).await);
    remove(dir)?;
    result
}

async fn rehearse(world: &World, args: &Recover, dir: &Path) -> anyhow::Result<bool> {
    let source = Source::open(world, args, args.snapshot.as_deref()).await?;
    let map = SiteMap::parse(args, &source.plan)?;
    let text = plan::describe(world, &source, &map, dir)?;
    if args.consent.plan {
        return stdout::print(args.output.get(), &text, &json!({ "snapshot": source.snapshot, "plan": source.plan }))
            .map(|()| true);
    }
    report(text.trim_end());
    let started = world.now();
    let (_, plan) = source.restore(world, args, dir).await?;
    let download = world.now().since(started);
    let batches =
        split_into_batches(&plan.servers, &Capacity::measure(dir)?, std::thread::available_parallelism()?.get() as u64);
    let mut results: Vec<BootResult> = Vec::new();
    for (number, batch) in (1..).zip(&batches) {
        report(&format!("batch {number} of {}", batches.len()));
        reset(dir)?;
        let (home, _) = source.restore(world, args, dir).await?;
        Box::pin(abandon_site(world, &home, &plan, &map)).await?;
        fs::remove_file(home.path(cell_backup::offsite::FILE))?;
        let plan = Plan { servers: batch.iter().copied().cloned().collect(), ..Plan::default() };
        let snapshot = source.snapshot.clone();
        Journal {
            stage: Stage::Servers,
            snapshot,
            map: map.clone(),
            plan,
            old_processes: Vec::new(),
            finished: <_>::default(),
        }
        .save(dir)?;
        let status = isolate(dir, source.opened.repository.location())?.status().context("cannot run `unshare`")?;
        ensure!(status.success(), "the rehearsal's cell has failed with {status}");
        results.extend(serde_json::from_slice::<Vec<BootResult>>(&fs::read(dir.join(RESULT_FILE))?)?);
    }
    let total = world.now().since(started);
    let estimate = download + (total - download) / u32::try_from(plan.nodes.clamp(1, batches.len().max(1)))?;
    let describe = |result: &BootResult| {
        let verdict = result.outcome.problem.as_deref().unwrap_or(if result.has_booted {
            "booted"
        } else {
            "restored; its boot is not checked"
        });
        [&result.outcome.id, &result.outcome.name, verdict].map(printable).to_vec()
    };
    let booted = results.iter().filter(|result| result.has_booted).count();
    let text = format!(
        "{}\n{booted} of {} servers have booted. The download took {} s, and all {} s. With as many hosts as the site has, a recovery \
         would take about {} min, and the time to form their cluster\n",
        columns(&["ID", "NAME", "RESULT"], &results.iter().map(describe).collect::<Vec<_>>()),
        plan.servers.len(),
        download.as_secs(),
        total.as_secs(),
        estimate.as_secs().div_ceil(60)
    );
    stdout::print(
        args.output.get(),
        &text,
        &json!({ "servers": results, "booted": booted, "estimate_seconds": estimate.as_secs() }),
    )?;
    Ok(results.iter().all(|result| result.outcome.problem.is_none()))
}

/// The command that runs the helper without any way out. All its processes end with it.
fn isolate(dir: &Path, destination: &Location) -> anyhow::Result<Command> {
    // `/run` has the sockets of the host's services. A cgroup is named after its server, whose original may run on this machine.
    // The arguments are the destination, this program and the home.
    let script = format!(
        "umount --all --lazy --types nfs,nfs4,cifs,smb3,ceph,glusterfs,fuse.ceph,fuse.sshfs,fuse.glusterfs
         mount -t tmpfs run /run
         mount -t tmpfs -o ro hidden /sys/fs/cgroup
         if [ -d \"$1\" ]; then mount -t tmpfs -o ro hidden \"$1\"; fi
         ip link set lo up
         for number in $(seq 0 {}); do ip link add {BRIDGE_PREFIX}$number up type bridge; done
         \"$2\" rehearsal-helper \"$3\"",
        BRIDGES - 1
    );
    let hidden = if let Location::Directory(directory) = destination { directory.as_path() } else { Path::new("") };
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", &script, "sh"]);
    command.arg(hidden).arg(this_program::path()?).arg(dir);
    // The environment has the destination's credentials.
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .stdin(Stdio::null())
        .stdout(std::io::stderr());
    Ok(command)
}

pub fn run_helper(dir: &Path) -> anyhow::Result<()> {
    let mut journal = Journal::read(dir)?
        .filter(|journal| journal.map.is_rehearsal)
        .context("this is not the home of a rehearsal")?;
    let log = fs::File::create(dir.join("log"))?;
    let mut cell = Command::new(this_program::path()?);
    cell.args(["dev", "--nodes", "1", "--listen", "127.0.0.1:8774", "--home"])
        .arg(dir)
        .stdout(Stdio::piped())
        .stderr(log);
    let mut cell = cell.spawn().context("cannot start the cell")?;
    let mut lines =
        std::io::BufRead::lines(std::io::BufReader::new(cell.stdout.take().context("the cell has no output")?));
    let is_ready = lines.by_ref().map_while(Result::ok).any(|line| line.starts_with("ready"));
    ensure!(is_ready, "the cell has not started: {}", fs::read_to_string(dir.join("log"))?);
    let home = Home::open(dir)?;
    let results = block_on(async |world| {
        let at_once = std::num::NonZeroUsize::new(journal.plan.servers.len()).context("the batch is empty")?;
        let outcomes = Box::pin(restore_all(world, &home, &mut journal, at_once)).await?;
        let connection = Connection::open(world, (&home).into())?;
        let deadline = world.now() + BOOT_TIMEOUT;
        let mut results = Vec::new();
        for mut outcome in outcomes {
            let has_nic = journal.plan.servers.iter().any(|server| server.id == outcome.id && server.has_nic);
            let is_checked = has_nic && outcome.problem.is_none() && outcome.state == "active";
            let mut has_booted = false;
            while is_checked && !has_booted {
                has_booted = Box::pin(has_sent_packets(&connection, &outcome.id)).await.unwrap_or(false);
                if !has_booted && world.now() >= deadline {
                    outcome.problem = Some(format!("its guest has sent no packet within {} s", BOOT_TIMEOUT.as_secs()));
                    break;
                }
                world.sleep(POLL_INTERVAL * u32::from(!has_booted)).await;
            }
            results.push(BootResult { outcome, has_booted });
        }
        Ok(results)
    });
    cell.kill()?;
    cell.wait()?;
    write_private(&dir.join(RESULT_FILE), &serde_json::to_vec(&results?)?)
}

/// NICs have no boot ROM, so a packet comes from the guest's OS.
async fn has_sent_packets(connection: &Connection, server: &str) -> anyhow::Result<bool> {
    let coordinator = connection.coordinator().await?;
    let request = GetDiagnosticsRequest { server: store::fields::bytes(&server.parse()?) };
    let response = ServersServiceClient::new(coordinator.channel(CALL_TIMEOUT)).get_diagnostics(request).await;
    let nics = coordinator.reply(response)?.stats.map(|stats| stats.nics).unwrap_or_default();
    Ok(nics.iter().any(|nic| nic.transmitted.is_some_and(|sent| sent.packets > 0)))
}
