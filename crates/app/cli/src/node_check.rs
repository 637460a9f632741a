//! `mainstay node check`: provides credentials, signals and output to the crate `node-check`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use node_check::{Cloud, Finding, Report, guest, host};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use super::args::{ClientArgs, NodeCheck};
use super::stdout;
use super::up::api::{Api, Service};

/// The home of the package's agent.
const NODE_HOME: &str = "/var/lib/mainstay-node";
/// The last microversion that shows the facts of a hypervisor.
const COMPUTE_VERSION: &str = "2.87";

/// Returns whether no check has failed.
pub fn run(client: &ClientArgs, args: &NodeCheck) -> anyhow::Result<bool> {
    let print = |finding: &Finding| drop(stdout::progress(client.output, &finding.to_string()));
    let mut report = Report::new(&print);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    report.add(runtime.block_on(host::kvm()));
    host::kernel(Path::new("/"))
        .into_iter()
        .chain([host::ntp(), host::secure_boot()])
        .chain(host::check_swtpm_profile(Path::new("/")))
        .chain(node_check::versions::check())
        .for_each(|finding| report.add(finding));

    let home = daemon::home::which(client.home.as_deref()).ok();
    let openrc = args.openrc.clone().or_else(|| Some(home.as_ref()?.join("openrc")).filter(|file| file.exists()));
    let fix = "copy openrc and the certificate that it names from a control host's home, and pass --openrc FILE";
    match openrc.map(|file| Api::login(&file)) {
        Some(Ok(api)) => {
            let node_home = Some(PathBuf::from(NODE_HOME)).filter(|dir| dir.exists());
            let dir = client.home.clone().or(node_home).or(home).unwrap_or_else(|| ".".into());
            let is_interrupted = watch_signals(runtime)?;
            let options = guest::Options {
                node: args.node.as_deref(),
                bench_dir: args.bench.then_some(dir.as_path()),
                is_interrupted: &is_interrupted,
            };
            guest::check(&api.with_compute_version(COMPUTE_VERSION), &options, &mut report);
        }
        Some(Err(error)) => {
            report.add(Finding::failed("cell", format!("{error:#}"), format!("start the cell, or {fix}")))
        }
        None if args.bench || args.node.is_some() => report.add(Finding::failed("cell", "no credentials", fix)),
        None => report.add(Finding::warning("cell", "no credentials, so no guest was booted", fix)),
    }
    stdout::print(client.output, "", &report.to_json())?;
    Ok(report.has_passed())
}

/// A flag that the first signal sets. The second one ends the process, and the next check deletes the resources.
fn watch_signals(runtime: tokio::runtime::Runtime) -> anyhow::Result<Arc<AtomicBool>> {
    let (mut interrupt, mut terminate) = {
        let _entered = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let flag = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&flag);
    std::thread::spawn(move || {
        loop {
            runtime.block_on(async {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            });
            if shared.swap(true, Ordering::Relaxed) {
                std::process::exit(1);
            }
            eprintln!("Deleting the check's resources. Interrupt again to leave that to the next check.");
        }
    });
    Ok(flag)
}

fn catalog_service(service: node_check::Service) -> Service {
    match service {
        node_check::Service::Compute => Service::Compute,
        node_check::Service::Image => Service::Image,
        node_check::Service::Network => Service::Network,
    }
}

impl Cloud for Api {
    fn project(&self) -> &str {
        &self.project
    }

    fn get(&self, service: node_check::Service, path: &str) -> anyhow::Result<Value> {
        Api::get(self, catalog_service(service), path)
    }

    fn post(&self, service: node_check::Service, path: &str, body: &Value) -> anyhow::Result<Value> {
        Api::post(self, catalog_service(service), path, body)
    }

    fn delete(&self, service: node_check::Service, path: &str) -> anyhow::Result<()> {
        let response = Api::delete(self, catalog_service(service), path)?;
        let status = response.status;
        ensure!(matches!(status, 200..300 | 404), "DELETE {path} was answered with {status}: {}", response.body);
        Ok(())
    }
}
