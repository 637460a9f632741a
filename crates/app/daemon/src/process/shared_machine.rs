//! Device naming for agents that share a machine.
//!
//! The first agent of a home uses the cell's plain names, like a sole agent, so its guests keep their devices across
//! upgrades. Each further agent includes its node's name in them. The choice is made once, before the agent creates
//! anything, and is stored in its directory.

use std::path::Path;

use anyhow::Context;

use crate::home::{Home, write_private};

/// An agent whose directory contains this file uses node-specific names.
const MARK: &str = "own-names";
/// The driver's directory, which exists once the driver has been opened.
const GUESTS: &str = "guests";

/// Chooses the naming for the agent in the existing directory `dir`. Two new agents that start concurrently may see
/// each other; then both use node-specific names.
pub fn choose_naming(home: &Home, dir: &Path) -> anyhow::Result<()> {
    if dir.join(MARK).exists() || dir.join(GUESTS).exists() {
        return Ok(());
    }
    let entries = std::fs::read_dir(home.path("agents")).context("cannot list the agents")?;
    for entry in entries {
        if entry?.path().file_name() != dir.file_name() {
            return write_private(&dir.join(MARK), b"");
        }
    }
    Ok(())
}

/// The node name that the agent in `dir` includes in its names; `None` if it uses the cell's plain names.
pub fn own_name(dir: &Path) -> Option<String> {
    let name = dir.file_name().filter(|_| dir.join(MARK).exists())?;
    Some(name.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::{HomeOptions, make_dir};

    #[tokio::test]
    async fn first_agent_keeps_the_cells_names() {
        let tmp = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), tmp.path());
        let options = HomeOptions::default();
        let home = Home::open_or_create(&world, &tmp.path().join("home"), &options).unwrap();
        let start = |name: &str| {
            let dir = home.path("agents").join(name);
            make_dir(&dir).unwrap();
            choose_naming(&home, &dir).unwrap();
            let own = own_name(&dir);
            make_dir(&dir.join(GUESTS)).unwrap();
            own
        };
        assert_eq!(start("node-1"), None);
        assert_eq!(start("node-2").as_deref(), Some("node-2"));
        assert_eq!((start("node-1"), start("node-2").as_deref()), (None, Some("node-2")), "the choice is permanent");
        // A single-node cell to which a second node is added.
        std::fs::remove_dir_all(home.path("agents")).unwrap();
        make_dir(&home.path("agents/node-1/guests")).unwrap();
        make_dir(&home.path("agents/node-2")).unwrap();
        assert_eq!(start("node-1"), None);
        assert_eq!(start("node-2").as_deref(), Some("node-2"));
    }
}
