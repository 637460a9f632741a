//! Reports a `bootstrap.json` that has become invalid, before a restart fails on it.

use telemetry::problems::ProblemKind;

use crate::home::Home;

/// Adds the file's error to the health report of the process.
pub fn report_problems(home: &Home, health: &rpc::Health) {
    let home = home.clone();
    health.add_problem_source(ProblemKind::BootstrapFileInvalid, move || {
        let error = home.bootstrap().err();
        error.map(|error| format!("{error:#}; correct the file, or the process cannot restart")).into_iter().collect()
    });
}
