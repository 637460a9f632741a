//! The `openstack` client as a user has it, unmodified and at pinned versions, against whole cells: the widest test that
//! there is, because every word it hears was chosen by somebody else.
//!
//! Three cells. One runs guests that only pretend ([`families`]): there each family of commands is walked, what comes back
//! is looked at, and so is what is said to a mistake. The second runs a real one under QEMU ([`guest`]): what a user does
//! with a first server, from the key pair to the last deletion, after which nothing may be left on the machine. The third has
//! no nodes: there OpenStack's own placement service says what should be answered ([`original`]).
//!
//! Other programs that people have are suites of their own: [`terraform`], [`ansible`], [`prometheus`], [`horizon`], [`consoles`].

pub(super) mod ansible;
mod cell;
mod compute;
pub(super) mod consoles;
mod families;
mod guest;
pub(super) mod horizon;
mod network;
mod openstack;
mod original;
pub(super) mod pages;
mod placement;
pub(super) mod prometheus;
mod said;
mod scheduler;
pub(super) mod terraform;

use std::net::{Ipv4Addr, TcpListener};

use anyhow::Context;

use crate::python;

/// The stage. Complains of every family that failed, not only of the first.
pub(super) fn client() -> anyhow::Result<()> {
    let programs = python::environment("openstack")?;
    let mut failed = families::walk(&programs)?;
    if let Err(error) = guest::walk(&programs) {
        failed.push(format!("a real guest: {error:#}"));
    }
    if let Err(error) = original::walk() {
        failed.push(format!("beside the original: {error:#}"));
    }
    if !failed.is_empty() {
        anyhow::bail!("{} of the client's walks failed:\n{}", failed.len(), failed.join("\n"));
    }
    Ok(())
}

/// A port on which nobody listens. It lies below those that the kernel gives to outgoing connections, so none of them takes
/// it before the server does that it is for.
fn free_port() -> anyhow::Result<u16> {
    let free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    (30_000..32_000).find(free).context("no port from 30000 to 31999 is free")
}
