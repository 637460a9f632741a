//! Converts the embedded store to an etcd with one member.
//!
//! The command prepares an empty etcd while the cell serves, writes a request into the home, and restarts the control service. The
//! service copies the records before it starts. So the API pauses only for the copy, and never depends on the command:
//!
//! | an interruption leaves | the service then |
//! | --- | --- |
//! | no request | serves from the embedded store. The next command starts over |
//! | a request, and an active embedded store | copies at its next start. If that fails, it withdraws the request and serves |
//! | a request, and an abandoned embedded store | copies at each start, until it succeeds |
//! | a request, and etcd in `cell.json` | removes the request |

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};
use daemon::home::{Home, INSTALLED, write_private};
use daemon::process::{etcd_store, etcd_users, etcd_voters};
use world::World;

use super::membership::LocalMember;
use super::service::{self, Service};
use crate::backup::block_on;
use crate::host::local::{LocalHost, report};
use crate::host::units;
use crate::restore::copy_cell;
use crate::store_location::StoreLocation;

/// In the home: the client URL of the prepared member.
pub(super) const REQUEST: &str = "store/conversion.request";
/// In the home: why the service has withdrawn the request.
pub(super) const FAILURE: &str = "run/conversion.error";

/// Converts the installed cell, unless it is on etcd. Afterwards the control service runs.
pub fn convert(host: &LocalHost) -> anyhow::Result<()> {
    let dir = Path::new(INSTALLED);
    // A second command would otherwise reset the member while it is being filled.
    let lock = fs::File::open(dir.join("store")).context("cannot open the directory of the store")?;
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive)
        .context("cannot lock the directory of the store")?;
    // Read before the home: the service records the new store first, and then removes the request.
    let is_requested = dir.join(REQUEST).exists();
    let home = Home::open(dir)?;
    if !home.cell.store.is_embedded() {
        return units::start(units::CONTROL);
    }
    if home.cell.joined.is_some() {
        bail!("the embedded store is on the host that created the cell: run this there");
    }
    if is_requested {
        units::start(units::ETCD)?;
    } else {
        service::check_program()?;
        // A cell that serves from the embedded store proves that any etcd data on this host is outdated.
        units::start(units::CONTROL)?;
        if let Err(error) = block_on(async |world| Box::pin(prepare(world, &home, host)).await) {
            return abandon(error);
        }
        write_private(&home.path(REQUEST), service::client_url(host.address).as_bytes())?;
    }
    report("copying the cell to etcd; the API pauses");
    // A service that is still starting is already copying.
    if units::is_active(units::CONTROL) {
        units::restart(units::CONTROL)?;
    } else {
        units::start(units::CONTROL)?;
    }
    if !Home::open(dir)?.cell.store.is_embedded() {
        return Ok(());
    }
    if dir.join(REQUEST).exists() {
        bail!("mainstay-control has started without copying the cell to etcd: run this again");
    }
    abandon(anyhow::Error::msg(fs::read_to_string(home.path(FAILURE)).unwrap_or_default()))
}

async fn prepare(world: &World, home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    report("starting the first etcd member");
    let mut service = Service { world, home, host };
    service.reset()?;
    etcd_voters::forget(home)?;
    service.start_cluster()?;
    report("creating the users of etcd");
    let members = [service::client_url(host.address)];
    etcd_users::establish_at(world, home, &members).await?;
    etcd_store::open_admin_at(world, home, &members)?.mark_managed().await?;
    // systemd does not sync the link that enables the unit, and after a power cut the cell needs it.
    rustix::fs::syncfs(fs::File::open("/etc/systemd/system")?).context("cannot sync /etc")
}

/// Stops the unused member, for which the control service would wait at each boot.
fn abandon(cause: anyhow::Error) -> anyhow::Result<()> {
    let _the_cause_matters_more = units::disable(units::ETCD);
    Err(cause.context("the cell was not converted to etcd, and still uses its embedded store"))
}

/// Performs a requested conversion of the home `dir`, before its control process opens the store.
pub async fn complete(world: &World, dir: &Path) -> anyhow::Result<()> {
    if !dir.join(REQUEST).exists() {
        return Ok(());
    }
    let home = Home::open(dir)?;
    let request = home.path(REQUEST);
    if home.cell.store.is_embedded() {
        let url = fs::read_to_string(&request).with_context(|| format!("cannot read {}", request.display()))?;
        // The same name as on the command line, with which `store copy` can bring the cell back.
        let from = StoreLocation::Embedded(home.path("").components().collect());
        match Box::pin(copy_cell(world, &from, &StoreLocation::Etcd(vec![url]))).await {
            Ok(copied) => tracing::info!(entries = copied.entries, "the cell was converted to etcd"),
            Err(error) => {
                if !Box::pin(is_active(world, &home, &from)).await {
                    return Err(
                        error.context("the conversion to etcd is unfinished: check `systemctl status mainstay-etcd`")
                    );
                }
                let cause = format!("{error:#}");
                tracing::error!(cause, "the cell was not converted to etcd");
                let _also_in_the_log = write_private(&home.path(FAILURE), cause.as_bytes());
            }
        }
    }
    let removed = fs::remove_file(&request).and_then(|()| fs::File::open(home.path("store"))?.sync_all());
    removed.with_context(|| format!("cannot remove {}", request.display()))
}

/// Whether the cell can still run on the store at `location`.
async fn is_active(world: &World, home: &Home, location: &StoreLocation) -> bool {
    let Ok(opened) = location.open(world, home).await else { return false };
    let is_active = store_format::mark::check(&*opened.store).await.is_ok();
    opened.close().await;
    is_active
}
