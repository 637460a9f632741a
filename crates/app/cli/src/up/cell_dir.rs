//! The directory of the cell that `up` starts: its selection and its layout.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context;
use daemon::home::{USER_DIR, adopted};

/// A cell's directory.
pub struct CellDir {
    dir: PathBuf,
}

/// The absolute path of the named directory, or else of `~/.mainstay`. Fails if its cell has been adopted.
pub fn choose(named: Option<&Path>) -> anyhow::Result<CellDir> {
    let dir = match named {
        Some(dir) => dir.to_owned(),
        None => PathBuf::from(std::env::var_os("HOME").context("no HOME in the environment: name one with --home")?)
            .join(USER_DIR),
    };
    adopted::refuse(&dir)?;
    Ok(CellDir { dir: std::path::absolute(dir)? })
}

impl CellDir {
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The configuration file for the `openstack` client.
    pub fn clouds_yaml(&self) -> PathBuf {
        self.dir.join("clouds.yaml")
    }

    /// The client configuration as shell variables; the cell writes it once its API is up.
    pub fn openrc(&self) -> PathBuf {
        self.dir.join("openrc")
    }

    /// Creates the directory, accessible only to its owner, unless it exists.
    pub fn create(&self) -> anyhow::Result<()> {
        let up = self.up();
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&up);
        created.with_context(|| format!("cannot create {}", up.display()))
    }

    /// The directory for the files of `up`: the daemons' log, the first server's key, and the id of the request that
    /// created it.
    pub fn up(&self) -> PathBuf {
        self.dir.join("up")
    }
}
