//! Adds the problems of a node's QEMU processes to the health report of its agent.

use driver_qemu::{QemuDriver, QemuProblem};
use telemetry::problems::ProblemKind;

pub fn report(health: &rpc::Health, driver: &QemuDriver) {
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
