//! Reports an external key manager that this process cannot use, before a tenant's request fails on it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use identity::Identity;
use identity::ops::key_manager::TABLES;
use parking_lot::Mutex;
use store::View;
use telemetry::problems::{ProblemKind, printable};
use world::World;

use super::base::Base;
use crate::process::http_post::HttpEndpoint;

const INTERVAL: Duration = Duration::from_secs(60);
const INTERVAL_WHILE_FAILING: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(8);

pub(super) fn start(base: &Base, view: &Arc<View>, identity: Arc<Identity>) {
    let problem: Arc<Mutex<Option<String>>> = Arc::default();
    let reported = Arc::clone(&problem);
    base.health.add_problem_source(ProblemKind::KeyManagerFailing, move || Vec::from_iter(reported.lock().clone()));
    let world = base.world.clone();
    let view = Arc::clone(view);
    base.world.spawn("key manager check", async move {
        loop {
            let seen = view.revision();
            let fault = match Box::pin(identity.find_external_key_manager()).await {
                Ok(Some(url)) => Box::pin(check(&world, &url)).await.err(),
                Ok(None) => {
                    *problem.lock() = None;
                    view.changed(&TABLES, seen).await;
                    continue;
                }
                // A store that does not answer is a problem of its own.
                Err(_) => None,
            };
            let interval = if fault.is_some() { INTERVAL_WHILE_FAILING } else { INTERVAL };
            *problem.lock() = fault.map(|fault| {
                format!(
                    "cannot use the key manager, so load balancers get no new certificates: {}. Check its server, and its \
                     endpoints in the catalog",
                    printable(&format!("{fault:#}"))
                )
            });
            let _changed_or_due = world.timeout(interval, view.changed(&TABLES, seen)).await;
        }
    });
}

async fn check(world: &World, url: &str) -> anyhow::Result<()> {
    let uri = url.parse().context("its endpoint is not a URL")?;
    let endpoint = HttpEndpoint::new(world, &uri, 80, || Ok(String::from_utf8(rpc::authorities::system_bundle()?)?))?;
    let response = world.timeout(TIMEOUT, endpoint.get()).await;
    let status = response.ok().with_context(|| format!("{} does not answer", endpoint.address))??.status;
    // The request has no token.
    ensure!(!status.is_server_error(), "{} answers {status}", endpoint.address);
    Ok(())
}
