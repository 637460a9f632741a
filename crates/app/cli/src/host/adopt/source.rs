//! Finds the home of `mainstay up`, and decides whether the services can run its cell.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use daemon::home::{Cell, DriverKind, Home, INSTALLED, USER_DIR, adopted, unlock};

use crate::up::daemons;

/// The position of the home directory in a line of `passwd`.
const HOME_FIELD: usize = 5;

/// The home to adopt, if any.
pub(super) fn choose(from: Option<&Path>) -> anyhow::Result<Option<PathBuf>> {
    let installed = Path::new(INSTALLED);
    if has_cell(installed) {
        // The control service would assign the guests' files to its own user.
        ensure!(
            !installed.join("up/log").exists() || !installed.join("agents/node-1/guests").exists(),
            "`mainstay up` has made its cell in {INSTALLED}, which the services need: stop it with `mainstay down --home \
             {INSTALLED}`, rename that directory, and name it with --from"
        );
        if let Some(dir) = from.filter(|dir| !adopted::is_marked(dir)) {
            bail!("{} cannot be adopted, because this host has a cell in {INSTALLED}: leave --from out", dir.display());
        }
        return Ok(None);
    }
    if let Some(dir) = from {
        ensure!(
            has_cell(dir) || adopted::is_marked(dir),
            "there is no cell in {}: --from names the home of `mainstay up`, such as ~/{USER_DIR}",
            dir.display()
        );
        return Ok(Some(dir.to_owned()));
    }
    let mut found = list_usual_homes();
    ensure!(found.len() <= 1, "there are several cells, {found:?}: choose one with --from");
    // A new cell beside it would look as if the servers were lost.
    if found.is_empty()
        && let Some(other) = daemons::list_running_homes()?.into_iter().find(|dir| has_cell(dir))
    {
        bail!(
            "a cell runs in {0}: adopt it with --from {0}, or stop it with `mainstay down --home {0}`",
            other.display()
        );
    }
    Ok(found.pop_first())
}

fn has_cell(dir: &Path) -> bool {
    dir.join("cell.json").exists()
}

/// The homes that `mainstay up` would have used. It retains the user's `HOME` when it calls sudo, which `sudo mainstay` does not.
fn list_usual_homes() -> BTreeSet<PathBuf> {
    let users = [std::env::var_os("HOME").map(PathBuf::from), find_sudo_users_dir()];
    let named = std::env::var_os("MAINSTAY_HOME").map(PathBuf::from);
    let homes = users.into_iter().flatten().map(|dir| dir.join(USER_DIR)).chain(named);
    homes.filter(|dir| has_cell(dir)).filter_map(|dir| dir.canonicalize().ok()).collect()
}

fn find_sudo_users_dir() -> Option<PathBuf> {
    let entry = Command::new("getent").arg("passwd").arg(std::env::var_os("SUDO_UID")?).output().ok()?;
    String::from_utf8(entry.stdout).ok()?.split(':').nth(HOME_FIELD).map(PathBuf::from)
}

/// Fails unless the services can run the cell of `home`, with `node` as its only node.
pub(super) fn check(home: &Home, node: &str) -> anyhow::Result<()> {
    let agents: Vec<String> = qemu::files::ids_in(&home.path("agents")).context("cannot list its nodes")?;
    let is_rootless = fs::metadata(home.path("agents").join(node).join("lock")).is_ok_and(|lock| lock.uid() != 0);
    let obstacle = find_obstacle(&home.cell, agents.iter().any(|name| name != node))
        .or(is_rootless.then_some("it runs without root, so its guests have no networks"));
    if let Some(obstacle) = obstacle {
        bail!(
            "{obstacle}. For a new cell, stop it with `mainstay down --home {}`, and rename or delete that directory",
            home.path("").display()
        );
    }
    let own_key = home.path(unlock::OWN);
    ensure!(own_key.exists(), "the services would lack its unlock key: copy that to {}", own_key.display());
    home.authority().map(drop)
}

fn find_obstacle(cell: &Cell, has_other_nodes: bool) -> Option<&'static str> {
    let obstacles = [
        (cell.joined.is_some(), "it was created elsewhere, and this home has only joined it"),
        (cell.driver == DriverKind::Fake, "it has the fake driver, and the services run real guests"),
        (cell.nodes > 1 || has_other_nodes, "it has several nodes on this machine, and a host runs one"),
        (!cell.store.is_embedded(), "its store is on etcd, and only an embedded store can be moved"),
    ];
    obstacles.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;
    use daemon::home::HomeOptions;

    #[tokio::test]
    async fn only_a_cell_with_one_real_node_is_adopted() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let mut home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let read_refusal = |home: &Home| check(home, "node-1").unwrap_err().to_string();
        check(&home, "node-1").unwrap();
        fs::remove_file(home.path(unlock::OWN)).unwrap();
        assert!(read_refusal(&home).contains("unlock key"));
        fs::create_dir(home.path("agents/node-2")).unwrap();
        assert!(read_refusal(&home).contains("several nodes"));
        home.cell.driver = DriverKind::Fake;
        assert!(read_refusal(&home).contains("fake driver"));
    }
}
