//! Adds the problems of a node's networks, exports, disk and QEMU processes to the health report of its agent.

use driver_qemu::{QemuDriver, QemuProblem};
use telemetry::problems::ProblemKind;

pub fn report(health: &rpc::Health, driver: &QemuDriver) {
    // These come first, because a report is truncated.
    let networks = driver.clone();
    health.add_problem_source(ProblemKind::NetworkSetupFailing, move || networks.describe_network_problems());
    let lease = driver.clone();
    health.add_problem_source(ProblemKind::LeaseExpired, move || lease.describe_lease_problems());
    let exports = driver.clone();
    health.add_problem_source(ProblemKind::VolumeExportFailing, move || exports.describe_export_problems());
    let disk = driver.clone();
    health.add_problem_source(ProblemKind::NodeDiskNearlyFull, move || disk.describe_low_space());
    for (kind, problem) in [
        (ProblemKind::KnownBadVersion, QemuProblem::BadVersion),
        (ProblemKind::VersionWorkaround, QemuProblem::Workaround),
        (ProblemKind::GuestQemuOutdated, QemuProblem::Outdated),
        (ProblemKind::GuestCannotMigrate, QemuProblem::HungMigration),
    ] {
        let driver = driver.clone();
        health.add_problem_source(kind, move || driver.describe_problems(problem));
    }
}
