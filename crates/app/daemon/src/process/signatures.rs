//! Connects signing and verification to the certificates of a process.

use std::sync::Arc;

use coordinator::Coordinator;
use rpc::Health;
use rpc::tls::Credentials;
use signing::{Refusals, Signatures, Signer, Verifier};
use telemetry::metrics::Metrics;
use telemetry::problems::ProblemKind;
use world::World;

use super::certificates::Certificates;

/// The signatures of a control process, whose refusals appear in `mainstay status`.
pub fn start(
    world: &World,
    credentials: &Credentials,
    metrics: &Metrics,
    health: &Health,
) -> anyhow::Result<Signatures> {
    let refusals = reported_refusals(world, metrics, health);
    let signer = Signer::new(world, credentials)?;
    Ok(Signatures { verifier: Verifier::for_signer(&signer, authorities(credentials)), signer, refusals })
}

/// The refusals of a process. The latest one is a problem in `health`, and so in `mainstay status`.
pub fn reported_refusals(world: &World, metrics: &Metrics, health: &Health) -> Arc<Refusals> {
    let refusals = Refusals::new(world, metrics);
    let reported = Arc::clone(&refusals);
    health.add_problem_source(ProblemKind::SignatureRefused, move || Vec::from_iter(reported.problem()));
    refusals
}

/// The verifier of one node.
pub fn verifier(credentials: &Credentials) -> Arc<Verifier> {
    Verifier::new(authorities(credentials))
}

/// Returns every CA that the cell has had: an operation may be older than the current one.
fn authorities(credentials: &Credentials) -> impl Fn() -> String + Send + Sync + use<> {
    let credentials = credentials.clone();
    move || credentials.trust().all_pem()
}

/// Passes the retired CAs to `coordinator`, now and after each change.
pub fn follow_retired_authorities(
    credentials: &Credentials,
    certificates: &Certificates,
    coordinator: &Arc<Coordinator>,
) {
    let (credentials, coordinator) = (credentials.clone(), Arc::clone(coordinator));
    let update = move || {
        let trust = credentials.trust();
        let hashes = trust.retired.iter().filter_map(|retired| pki::fingerprint(&retired.certificate_pem).ok());
        coordinator.retire_authorities(hashes.collect());
    };
    update();
    certificates.on_change(move || {
        update();
        Ok(())
    });
}
