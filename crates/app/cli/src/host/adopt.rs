//! Adopts the cell of `mainstay up` as the installed cell, while its guests keep running.
//!
//! QEMU and HAProxy have their own cgroups and users, get their files as descriptors, and name backing files relatively. So
//! the node's directory can be renamed under them, and the next agent finds them as after any restart.
//!
//! The marker in the old home is the commit point. Before it, that home is complete and `up` can start it again. After it,
//! no command opens that home, and the journal leads a repeated `host setup` to the remaining steps.

mod files;
mod network;
mod options;
mod source;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::home::{Home, INSTALLED, adopted};
use serde::{Deserialize, Serialize};
use steps::wait_for;
use store_embedded::{Lock, OpenError};

use self::files::Relocation;
use super::local::{LocalHost, NODE_HOME, report};
use crate::up::{cell_dir, daemons};
use crate::{store_location, this_program};

/// The only node of the cell.
const NODE: &str = "node-1";
/// Exists from just before the commit point until the adoption is finished.
const JOURNAL: &str = "/var/lib/mainstay-adoption.json";
/// The kernel releases the lock of a stopped daemon only after it has freed its memory.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// An agent reports its release within seconds of its start.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(60);

/// A cell that is to be adopted, or whose adoption was interrupted. This is also the content of the journal.
#[derive(Debug, Serialize, Deserialize)]
pub struct Adoption {
    /// The old home.
    source: PathBuf,
    /// The name of the cell.
    cell: String,
}

/// Finds and checks the cell in `from`, or else the one that `mainstay up` has made for this user. Changes nothing.
pub fn find(from: Option<&Path>) -> anyhow::Result<Option<Adoption>> {
    let journal: Option<Adoption> = qemu::files::read(Path::new(JOURNAL))?;
    if let Some(interrupted) = journal.filter(Adoption::is_committed) {
        let named = from.and_then(|dir| dir.canonicalize().ok());
        ensure!(
            named.is_none_or(|dir| dir == interrupted.source),
            "the adoption of the cell in {} was interrupted: repeat this command without --from",
            interrupted.source.display()
        );
        return Ok(Some(interrupted));
    }
    let Some(dir) = source::choose(from)? else { return Ok(None) };
    let home = Home::open(&dir)?;
    let adoption = Adoption { source: dir.canonicalize()?, cell: home.cell.name.clone() };
    let checked = source::check(&home, NODE).and_then(|()| adoption.plan_relocation().check());
    checked.with_context(|| format!("the cell in {} cannot be adopted", dir.display()))?;
    Ok(Some(adoption))
}

impl Adoption {
    /// The name under which the node must join, since the records of its servers have it.
    pub fn node_name(&self) -> String {
        NODE.to_owned()
    }

    /// Stops the cell's daemons, and moves its state and its options to where the services expect them.
    pub fn move_home(&self, host: &LocalHost) -> anyhow::Result<()> {
        if !self.is_committed() {
            self.stage(host)?;
        }
        let relocation = self.plan_relocation();
        if relocation.is_staged() {
            report("moving the node's disks");
            relocation.move_node()?;
            report("moving the cell's home");
            relocation.publish()?;
        }
        Ok(())
    }

    /// Completes the adoption, once the control process and the agent run as services. Raises the format level.
    pub fn finish(&self, home: &Home) -> anyhow::Result<()> {
        report("assigning the local external network to this host");
        network::restrict_bridge(home, NODE)?;
        report("finishing the adoption");
        finish_upgrade()?;
        Ok(qemu::files::remove_synced(Path::new(JOURNAL))?)
    }

    fn is_committed(&self) -> bool {
        // The operator may have deleted the old home after it was moved.
        adopted::is_marked(&self.source)
            || Home::open(Path::new(INSTALLED)).is_ok_and(|home| home.cell.name == self.cell)
    }

    fn plan_relocation(&self) -> Relocation<'_> {
        Relocation { source: &self.source, control: Path::new(INSTALLED), node: Path::new(NODE_HOME) }
    }

    /// All steps up to the commit point.
    fn stage(&self, host: &LocalHost) -> anyhow::Result<()> {
        let home = Home::open(&self.source)?;
        let cell = cell_dir::choose(Some(&self.source))?;
        report(&format!("adopting the cell in {}", self.source.display()));
        // First, because only the running daemon may know them.
        options::save(&home, &daemons::read_invocation(&cell)?, host.address)?;
        report("stopping the daemons of `mainstay up`; guests keep running");
        daemons::stop(&cell, |_| {})?;
        self.copy_and_commit(&home).with_context(|| {
            let dir = self.source.display();
            format!("the cell in {dir} is stopped, but not adopted (`mainstay up --home {dir}` starts it again)")
        })
    }

    fn copy_and_commit(&self, home: &Home) -> anyhow::Result<()> {
        report("copying the cell's keys, records and images");
        drop(self.lock_store()?);
        network::save_gateway(home)?;
        // A daemon that started now would write records that the copy lacks.
        let _lock = self.lock_store()?;
        let relocation = self.plan_relocation();
        relocation.stage(&home.cell)?;
        qemu::files::write(Path::new(JOURNAL), self).with_context(|| format!("cannot write {JOURNAL}"))?;
        relocation.commit()
    }

    fn lock_store(&self) -> anyhow::Result<Option<Lock>> {
        let store = store_location::file(&self.source);
        wait_for("the store to be closed", UNLOCK_TIMEOUT, || match Lock::acquire_existing(&store) {
            Err(error @ OpenError::InUse { .. }) => Ok(Err(error.to_string())),
            acquired => Ok(Ok(acquired?)),
        })
    }
}

/// The previous release may have made the cell. All its processes now run this one, whose format the `host` commands need.
fn finish_upgrade() -> anyhow::Result<()> {
    wait_for("`mainstay upgrade finish`", UPGRADE_TIMEOUT, || {
        let mut command = Command::new(this_program::path()?);
        Ok(files::run(command.args(["upgrade", "finish", "--home", INSTALLED])).map_err(|error| error.to_string()))
    })
}
