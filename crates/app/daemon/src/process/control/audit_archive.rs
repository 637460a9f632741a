//! Starts the archive of the audit log, in a coordinator.

use std::sync::Arc;

use audit_archive::{Archive, Context};
use identity::record::Project;
use signing::Signatures;
use store::{CompleteView, Reader};

use super::base::Base;

/// Starts the archive, whose problems appear in `mainstay status`.
pub(super) fn start(base: &Base, view: &CompleteView, signatures: &Signatures) -> Arc<Archive> {
    let archive = audit_archive::start(Context {
        own: base.membership.own.clone(),
        folder: base.plan.home.path("audit"),
        view: view.clone(),
        ring: Arc::clone(&base.ring),
        peers: Arc::clone(&base.membership.peers),
        directory: Arc::clone(&base.membership.directory),
        settings: Arc::clone(&base.settings),
        signer: Arc::clone(&signatures.signer),
        verifier: Arc::clone(&signatures.verifier),
        buckets: Arc::new(images::S3::new(&base.world)),
        project_ids,
    });
    let reporter = Arc::clone(&archive);
    base.health.add_problem_source(telemetry::problems::ProblemKind::AuditLogDegraded, move || reporter.problems());
    archive
}

/// The projects with this name in any domain and letter case.
fn project_ids(reader: &Reader<'_>, name: &str) -> Vec<String> {
    let name = name.to_lowercase();
    let named = reader.all::<Project>().flatten().filter(|(project, _)| project.name.to_lowercase() == name);
    named.map(|(project, _)| project.id.to_string()).collect()
}
