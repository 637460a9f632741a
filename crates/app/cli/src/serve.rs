//! `mainstay serve`: runs control roles in this process.

use daemon::home::Home;
use daemon::process::control::{self, NO_RESTART, Plan};
use daemon::process::{logs, membership};
use pki::Role;
use world::os::OsHost;

use super::args::Serve;
use super::service::{ready, wait_for_shutdown};

/// Ends a service whose home does not exist, which no restart would change.
fn exit_service_without_home(args: &Serve) {
    let is_absent = args.home.join("cell.json").try_exists().is_ok_and(|exists| !exists);
    if is_absent
        && std::env::var_os("NOTIFY_SOCKET").is_some()
        && let Err(error) = Home::open(&args.home)
    {
        eprintln!("mainstay: {error}. Then start this service again");
        std::process::exit(NO_RESTART);
    }
}

/// Runs them until SIGTERM or SIGINT.
pub fn run(args: &Serve) -> anyhow::Result<()> {
    exit_service_without_home(args);
    let logs = logs::start();
    let runtime = daemon::process::runtime::start()?;
    let foreground = daemon::process::runtime::start_foreground()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &args.home.join("run"));
        Box::pin(super::host::etcd::conversion::complete(&world, &args.home)).await?;
        let mut home = Home::open(&args.home)?;
        home.prepare()?;
        home.encrypt_plaintext_keys(&world)?;
        home.check_authority()?;
        home.cell.listen = args.listen.unwrap_or(home.cell.listen);
        let plan = Plan {
            bootstrap: membership::bootstrap(&home, &args.discovery.bootstrap)?,
            name: home.name_or(args.name.as_deref(), "main"),
            roles: home.roles(&args.roles)?,
            home,
            rpc_listen: args.rpc_listen,
            zone: args.zone.clone(),
            public: args.public.clone(),
            dns_listen: args.dns_listen.clone(),
            join_listen: args.join_listen,
            telemetry: args.telemetry.clone(),
            events: args.events.clone(),
            logs,
            foreground: foreground.handle().clone(),
        };
        let serves_api = [Role::Api, Role::Control].iter().any(|role| plan.roles.contains(role));
        anyhow::ensure!(
            serves_api || args.public.tls_cert.is_none(),
            "--tls-cert needs the role api: leave it out here"
        );
        let running = control::start(&world, plan).await?;
        ready(&format!("{}={}", running.rpc(), running.rpc().endpoint));
        wait_for_shutdown().await?;
        running.stop().await;
        Ok(())
    })
}
