//! A balancer's network namespace, and the user that is derived from it.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The uids under which HAProxy runs: below those of guests, and without accounts.
const USERS_FIRST: u32 = 1_900_000_000;
const USERS: u32 = 1 << 26;

/// An open network namespace.
pub(crate) struct Namespace {
    file: File,
    inode: u64,
}

impl Namespace {
    pub(crate) fn open(path: &Path) -> io::Result<Namespace> {
        let file = File::open(path)?;
        Ok(Namespace { inode: file.metadata()?.ino(), file })
    }

    /// Distinguishes it from all other namespaces that exist.
    pub(crate) fn inode(&self) -> u64 {
        self.inode
    }

    /// The uid of its processes. The kernel gives a namespace the lowest free inode number, which stays in use while a
    /// process is inside. So no two balancers on a host share a uid, whichever agents they belong to.
    pub(crate) fn user(&self) -> u32 {
        USERS_FIRST + (self.inode % u64::from(USERS)) as u32
    }

    /// Runs `action` on a thread inside the namespace. The sockets and processes that it creates stay there.
    pub(crate) fn enter<T: Send>(&self, action: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("balancer-ns".into()).spawn_scoped(scope, || {
                move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network))?;
                action()
            })?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
