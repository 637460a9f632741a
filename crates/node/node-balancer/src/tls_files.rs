//! The certificates and private keys of a node's balancers, in a directory that only the agent can enter.
//!
//! HAProxy never opens these files: it inherits copies of its own balancer's as descriptors.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use node_spec::balancer::{BalancerId, TlsFile, TlsFileId};
use qemu::{Context, Result, failed, files};

/// A tmpfs on every host with systemd.
const MEMORY: &str = "/run/mainstay/balancer-keys";
/// The name of a file while it is written.
const PARTIAL: &str = "partial";

/// The directory of TLS files. Calls that change it must not overlap.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    dir: PathBuf,
}

impl TlsFiles {
    /// The files in `dir`, which exists only while there are any.
    pub(crate) fn new(dir: PathBuf) -> TlsFiles {
        TlsFiles { dir }
    }

    /// Files that a boot erases, of the agent with this state directory. Several agents may share a host.
    pub fn in_memory(state_dir: &Path) -> Result<TlsFiles> {
        let found = fs::create_dir_all(state_dir).and_then(|()| fs::metadata(state_dir));
        let found = found.context("cannot examine the agent's state directory")?;
        // Unlike the path, this has only one spelling.
        Ok(TlsFiles::new(Path::new(MEMORY).join(format!("{}-{}", found.dev(), found.ino()))))
    }

    /// Stores a file of `balancer`.
    pub fn store(&self, balancer: BalancerId, file: &TlsFile) -> Result<()> {
        let partial = self.dir.join(PARTIAL);
        let store = || {
            // The parents are shared with other programs, and retain the usual mode.
            self.dir.parent().map_or(Ok(()), fs::create_dir_all)?;
            DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
            fs::write(&partial, &file.pem)?;
            fs::rename(&partial, self.locate(balancer, file.id))
        };
        store().context(&format!("cannot store a TLS file in {}", self.dir.display()))
    }

    /// All files, each with its balancer. Removes the remains of a write that a crash has interrupted.
    pub fn list(&self) -> Result<BTreeSet<(BalancerId, TlsFileId)>> {
        let names = files::remove_if_exists(&self.dir.join(PARTIAL)).and_then(|()| files::ids_in::<String>(&self.dir));
        let names = match names {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            names => names.context("cannot list the TLS files")?,
        };
        let pairs = names.iter().filter_map(|name| name.split_once('.'));
        Ok(pairs.filter_map(|(balancer, file)| Some((balancer.parse().ok()?, file.parse().ok()?))).collect())
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, balancer: BalancerId, file: TlsFileId) -> Result<()> {
        for path in [self.locate(balancer, file), self.dir.join(PARTIAL)] {
            files::remove_if_exists(&path).context("cannot remove a TLS file")?;
        }
        let _may_have_other_files = fs::remove_dir(&self.dir);
        Ok(())
    }

    /// The content of a file. Its absence is a transient failure, since a resent command delivers it again.
    pub(crate) fn read(&self, balancer: BalancerId, file: TlsFileId) -> Result<String> {
        fs::read_to_string(self.locate(balancer, file)).map_err(|error| {
            failed!("cannot read TLS file {file}: {error}. Any change of the load balancer sends it again")
        })
    }

    fn locate(&self, balancer: BalancerId, file: TlsFileId) -> PathBuf {
        self.dir.join(format!("{balancer}.{file}"))
    }
}
