//! Splits the home of `mainstay up` into the homes of the two services. Each step can be repeated after a crash.
//!
//! The control process is stopped, so its files can be copied. The node's files are open in running guests, and never leave
//! their file system.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use daemon::home::{Cell, adopted, make_dir, write_private};

const CELL_FILE: &str = "cell.json";
const AGENTS: &str = "agents";
const OFFERS: &str = "offers";
/// The directory in the control home that has the copy until it is published.
const STAGING: &str = ".adoption";
/// The entries that the control service does not get, or writes itself.
const NOT_COPIED: [&str; 8] = [AGENTS, OFFERS, CELL_FILE, "up", "run", "clouds.yaml", "openrc", "lost+found"];
/// The files that clients may still read in the old home.
const CLIENT_FILES: [&str; 3] = ["clouds.yaml", "openrc", "pki/authority.crt"];

/// The old home and the two new ones.
pub(super) struct Relocation<'a> {
    pub(super) source: &'a Path,
    pub(super) control: &'a Path,
    pub(super) node: &'a Path,
}

impl Relocation<'_> {
    /// Fails if the move would replace data.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.source.to_str().is_some(), "its path is not UTF-8: rename it");
        for home in [self.control, self.node] {
            ensure!(!self.source.starts_with(home), "it is in {}, which a service needs: move it", home.display());
        }
        let of_control = self.list_copied()?.into_iter().map(|name| self.control.join(name));
        for path in of_control.chain([CELL_FILE, AGENTS].map(|name| self.node.join(name))) {
            ensure!(!exists(&path), "{} is left from another cell: move it away", path.display());
        }
        Ok(())
    }

    /// Copies the files of the control process, without changing the old home.
    pub(super) fn stage(&self, cell: &Cell) -> anyhow::Result<()> {
        self.copy(cell).inspect_err(|_| {
            // The disk may be full. Commands would also prefer an empty control home to the old one.
            let _next_run_removes_it = remove(&self.control.join(STAGING)).and_then(|()| fs::remove_dir(self.control));
        })
    }

    fn copy(&self, cell: &Cell) -> anyhow::Result<()> {
        let staging = self.control.join(STAGING);
        // The cell may have run since an earlier copy.
        remove(&staging)?;
        make_dir(self.control)?;
        make_dir(&staging)?;
        for name in self.list_copied()? {
            link_or_copy(&self.source.join(&name), &staging.join(&name))?;
        }
        // The node joins with a new key, which the cell can revoke.
        for node in cell.node_names() {
            remove(&staging.join(format!("pki/agent-{node}.key")))?;
            remove(&staging.join(format!("pki/agent-{node}.crt")))?;
        }
        // Otherwise `mainstay dev` in this home would start the node a second time, without its guests.
        let cell = Cell { nodes: 0, ..cell.clone() };
        write_private(&staging.join(CELL_FILE), &serde_json::to_vec_pretty(&cell)?)?;
        sync_tree(&staging)
    }

    /// Closes the old home to all commands.
    pub(super) fn commit(&self) -> anyhow::Result<()> {
        write_private(&self.source.join(adopted::MARKER), format!("{}.\n", adopted::EXPLANATION).as_bytes())
    }

    /// Whether a copy waits to be published.
    pub(super) fn is_staged(&self) -> bool {
        self.control.join(STAGING).exists()
    }

    /// Moves the node's directory to its home, or links it from there.
    pub(super) fn move_node(&self) -> anyhow::Result<()> {
        make_dir(self.node)?;
        let agents = self.node.join(AGENTS);
        if !exists(&agents) {
            if self.source.join(OFFERS).exists() {
                link_or_copy(&self.source.join(OFFERS), &self.node.join(OFFERS))?;
                sync_tree(&self.node.join(OFFERS))?;
            }
            self.move_agents(&agents)
                .with_context(|| format!("cannot move the node's disks to {}", agents.display()))?;
        }
        // In a user's directory, it was assigned to that user.
        chown(&agents, Some(rustix::process::geteuid().as_raw()), None)?;
        sync(self.node)
    }

    fn move_agents(&self, target: &Path) -> anyhow::Result<()> {
        let old = self.source.join(AGENTS);
        // Outside the old home, which looks as if it could be deleted.
        let beside = PathBuf::from(format!("{}-disks", self.source.display()));
        let location = if old.is_symlink() {
            old.canonicalize()?
        } else if !old.exists() {
            // An interrupted run has renamed it.
            beside.canonicalize()?
        } else if try_rename(&old, target)? {
            return Ok(());
        } else if !exists(&beside) && try_rename(&old, &beside)? {
            beside
        } else {
            old
        };
        sync(&location.join(".."))?;
        eprintln!(
            "mainstay: note: the guests' disks stay on their file system, in {}, and {} links there. Do not delete that \
             directory, and make sure that it is mounted at boot",
            location.display(),
            target.display()
        );
        Ok(symlink(&location, target)?)
    }

    /// Makes the copy the control home, and deletes its originals.
    pub(super) fn publish(&self) -> anyhow::Result<()> {
        let staging = self.control.join(STAGING);
        let mut names = list(&staging)?;
        // A home counts as complete once it has this file.
        names.sort_by_key(|name| name == CELL_FILE);
        for name in names {
            let original = self.source.join(&name);
            // For example a mount point. The cell is down meanwhile, and does not need it.
            if let Err(error) = remove(&original) {
                eprintln!("mainstay: note: {} is no longer used, but cannot be deleted: {error}", original.display());
            }
            let target = self.control.join(&name);
            qemu::files::rename_synced(&staging.join(&name), &target)
                .with_context(|| format!("cannot create {}", target.display()))?;
        }
        remove(&self.source.join("run"))?;
        remove(&self.source.join(OFFERS))?;
        make_dir(&self.source.join("pki"))?;
        for name in CLIENT_FILES {
            let link = self.source.join(name);
            let linked = remove(&link).and_then(|()| symlink(self.control.join(name), &link));
            linked.with_context(|| format!("cannot replace {}", link.display()))?;
        }
        sync(self.source)?;
        Ok(fs::remove_dir(&staging)?)
    }

    fn list_copied(&self) -> anyhow::Result<Vec<OsString>> {
        let mut names = list(self.source)?;
        names.retain(|name| NOT_COPIED.iter().all(|excluded| name != *excluded));
        Ok(names)
    }
}

/// Runs a program. The error has its message.
pub(super) fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    Ok(())
}

/// Hard links take neither time nor space, but work only within a mount.
fn link_or_copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let copy = |method: &str| -> anyhow::Result<()> {
        remove(to)?;
        // A copy that outlived this process would write into that of the next one.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        // -H follows `from` if it is a symbolic link: the control service can write only in its home.
        run(command.args(["cp", "--archive", "-H", method, "--no-target-directory"]).args([from, to]))
    };
    copy("--link").or_else(|_| copy("--reflink=auto"))
}

/// Returns false if `from` is in another mount, or is one.
fn try_rename(from: &Path, to: &Path) -> io::Result<bool> {
    match fs::rename(from, to) {
        Err(error) if [ErrorKind::CrossesDevices, ErrorKind::ResourceBusy].contains(&error.kind()) => Ok(false),
        renamed => renamed.map(|()| true),
    }
}

/// Also true for a dangling link.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn list(dir: &Path) -> anyhow::Result<Vec<OsString>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

/// Removes a file or a tree, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { qemu::files::remove_if_exists(path) }
}

/// Makes a file, or the entries of a directory, durable.
fn sync(path: &Path) -> anyhow::Result<()> {
    File::open(path)?.sync_all().with_context(|| format!("cannot sync {}", path.display()))
}

/// Syncs file by file: `syncfs` would also wait for the writes of all guests, while the API is down.
fn sync_tree(path: &Path) -> anyhow::Result<()> {
    let file_type = path.symlink_metadata()?.file_type();
    if file_type.is_dir() {
        list(path)?.iter().try_for_each(|name| sync_tree(&path.join(name)))?;
    }
    if file_type.is_dir() || file_type.is_file() { sync(path) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use world::os::OsHost;

    use super::*;
    use daemon::home::{Home, HomeOptions};

    /// Moves a home from one directory to another, with each step twice. Returns the location of the node's files.
    fn relocate(old_parent: &Path, new_parent: &Path) -> PathBuf {
        let source = old_parent.join("old");
        let world = OsHost::world(tokio::runtime::Handle::current(), old_parent);
        let home = Home::open_or_create(&world, &source, &HomeOptions::default()).unwrap();
        let mut disk = File::create(home.path("agents/disk")).unwrap();
        let control = new_parent.join("control");
        let node = new_parent.join("node");
        let relocation = Relocation { source: &source, control: &control, node: &node };
        for content in ["first", "second"] {
            write_private(&Home::open(&source).unwrap().path("store/cell.db"), content.as_bytes()).unwrap();
            relocation.check().unwrap();
            relocation.stage(&home.cell).unwrap();
        }
        relocation.commit().unwrap();
        relocation.move_node().unwrap();
        relocation.move_node().unwrap();
        // An obstacle ends the first attempt before its last entry.
        fs::create_dir(control.join(CELL_FILE)).unwrap();
        relocation.publish().unwrap_err();
        fs::remove_dir(control.join(CELL_FILE)).unwrap();
        relocation.publish().unwrap();

        disk.write_all(b"a running guest").unwrap();
        assert_eq!(fs::read_to_string(node.join("agents/disk")).unwrap(), "a running guest");
        assert_eq!(fs::read_to_string(control.join("store/cell.db")).unwrap(), "second");
        let authority = Home::open(&control).unwrap().authority().unwrap();
        assert_eq!(home.read_pki("authority.crt").unwrap(), authority.certificate_pem);
        let mut left = list(&source).unwrap();
        left.sort();
        assert_eq!(left, ["adopted", "clouds.yaml", "openrc", "pki"]);
        assert!(relocation.check().is_err(), "the new homes are taken");
        node.join(AGENTS).canonicalize().unwrap()
    }

    #[tokio::test]
    async fn home_is_split_while_its_disks_are_open() {
        let dir = tempfile::tempdir().unwrap();
        assert!(relocate(dir.path(), dir.path()).ends_with("node/agents"));
    }

    #[tokio::test]
    async fn open_disks_stay_on_their_file_system() {
        let old = tempfile::tempdir_in("/tmp").unwrap();
        let new = tempfile::tempdir_in("/dev/shm").unwrap();
        assert!(relocate(old.path(), new.path()).ends_with("old-disks"));
    }
}
