//! The problems of the QEMU processes that guests run, for the node's health report.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use driver::GuestId;
use driver::known_bugs::{self, TCG_MISSES_PAGES, Version};
use qemu::Running;
use qemu::accel::Accel;
use qemu::process::has_replaced_program;

use crate::guest::guests::Guests;

/// The most servers that one problem names. `mainstay node check` lists all.
const NAMED_MAX: usize = 5;

/// A kind of problem of a guest's QEMU process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QemuProblem {
    /// It has a known bug whose workaround affects tenants.
    BadVersion,
    /// It has a known bug whose workaround is harmless.
    Workaround,
    /// The node has another QEMU by now.
    Outdated,
    /// A cancelled migration has not ended.
    HungMigration,
}

/// Describes the problems of one kind, each with its servers.
pub(crate) fn describe(guests: &Guests, kind: QemuProblem) -> Vec<String> {
    let mut affected: BTreeMap<String, Vec<GuestId>> = BTreeMap::new();
    for (guest, running) in guests.all_tracked() {
        for text in problems_of(guests, &running, kind) {
            affected.entry(text).or_default().push(guest);
        }
    }
    let with_servers = |(text, servers): (String, Vec<GuestId>)| {
        let named: Vec<String> = servers.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        format!("{text}. Servers ({}): {}", servers.len(), named.join(", "))
    };
    affected.into_iter().map(with_servers).collect()
}

fn problems_of(guests: &Guests, running: &Running, kind: QemuProblem) -> Vec<String> {
    let Some(version) = running.known_version() else { return Vec::new() };
    let (major, minor, micro) = *guests.version.lock();
    match kind {
        QemuProblem::BadVersion | QemuProblem::Workaround => known_bugs::of("QEMU", version)
            .filter(|bug| bug.is_harmless == (kind == QemuProblem::Workaround))
            .filter(|bug| **bug != TCG_MISSES_PAGES || guests.kvm.accel() == Accel::Tcg)
            .filter_map(|bug| bug.describe(version))
            .collect(),
        QemuProblem::Outdated if version < Version(major, minor, micro) || has_replaced_program(running.pid()) => {
            vec![format!("QEMU {version} has been replaced, but servers still run it: migrate or hard-reboot them")]
        }
        QemuProblem::HungMigration if running.has_hung_migration.load(Ordering::Relaxed) => {
            vec!["QEMU has not ended a cancelled migration: the next live one needs a hard reboot first".to_owned()]
        }
        QemuProblem::Outdated | QemuProblem::HungMigration => Vec::new(),
    }
}
