//! The unmodified `openstack` client, at pinned versions, against whole cells. This is the broadest test, because a
//! third party defines every expectation.
//!
//! There are three cells. The first has fake guests ([`families`]): it runs each family of commands and checks the
//! results and the error messages. The second runs a real guest under QEMU ([`guest`]): a user's first server, from the
//! key pair to the last deletion, after which nothing may be left on the machine. The third has no nodes, and is
//! compared with OpenStack's own placement service ([`original`]).
//!
//! Other third-party tools have their own suites: [`terraform`], [`ansible`], [`prometheus`], [`horizon`],
//! [`consoles`], [`schemas`], [`heat`], [`tempest`], [`sso`]. In [`flood`], Terraform and the client work on an overloaded
//! cell.

pub(super) mod acme;
pub(super) mod ansible;
mod balancer;
mod cell;
pub(super) mod combinations;
mod compute;
pub(super) mod consistency;
pub(super) mod consoles;
mod extensions;
mod families;
pub(super) mod flood;
mod guest;
pub(super) mod heat;
pub(super) mod horizon;
mod key_manager;
pub(super) mod neighbours;
mod network;
mod openstack;
mod original;
mod output;
pub(super) mod pages;
mod part_suite;
mod placement;
pub(super) mod prometheus;
mod scheduler;
pub(super) mod schemas;
pub(super) mod sso;
pub(super) mod takeover;
pub(super) mod tempest;
pub(super) mod terraform;
pub(super) mod undo;
mod walk;

use crate::python;

/// Runs the stage. Reports every family that failed, not only the first.
pub(super) fn client() -> anyhow::Result<()> {
    let programs = python::environment("openstack")?;
    let mut failed = families::walk(&programs)?;
    if let Err(error) = guest::walk(&programs) {
        failed.push(format!("a real guest: {error:#}"));
    }
    if let Err(error) = original::walk() {
        failed.push(format!("comparison with upstream placement: {error:#}"));
    }
    if !failed.is_empty() {
        anyhow::bail!("{} of the client's test groups failed:\n{}", failed.len(), failed.join("\n"));
    }
    Ok(())
}
