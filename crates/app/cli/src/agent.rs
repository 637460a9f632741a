//! `mainstay agent`: runs the agents of one or more nodes in this process.

use anyhow::{Context, bail};
use daemon::home::{Home, make_dir};
use daemon::process::agents::{self, Plan};
use daemon::process::logs;
use tokio::io::AsyncReadExt;
use world::os::OsHost;

use super::args::Agent;
use super::service::{ready, wait_for_shutdown};
use super::up::bridge::Bridge;

/// Runs the agents until SIGTERM or SIGINT or, if requested, until standard input closes.
pub fn run(args: &Agent) -> anyhow::Result<()> {
    let logs = logs::start();
    let home = Home::open(&args.home)?;
    home.prepare()?;
    if let Some(gateway) = args.local_gateway {
        Bridge::of(&home.cell.tag).restore(gateway);
    }
    let dir = home.path("agents").join(args.nodes.first().context("no node is specified")?);
    make_dir(&dir)?;
    let runtime = daemon::process::runtime::start_for_agents()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &dir);
        let plan = Plan {
            home,
            dir,
            nodes: args.nodes.clone(),
            driver: args.driver,
            bootstrap: args.discovery.bootstrap.clone(),
            machine: args.machine.clone(),
            rpc_listen: args.rpc_listen,
            resume_guests_after_boot: args.resume_guests_after_boot,
            boot_id_file: args.boot_id_file.clone(),
            share: args.share.clone(),
            cpu: args.cpu.clone(),
            fake: args.fake.clone(),
            telemetry: args.telemetry.clone(),
            logs,
        };
        let running = agents::start(&world, &plan).await?;
        ready(&format!("{} nodes", args.nodes.len()));
        let input = async {
            if args.exit_on_stdin_close {
                let mut rest = Vec::new();
                let _ends_either_way = tokio::io::stdin().read_to_end(&mut rest).await;
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            () = input => {}
            ended = wait_for_shutdown() => ended?,
            error = running.failed() => bail!("the agent's log failed ({error}); the process exits, start it again"),
        }
        running.stop().await;
        anyhow::Ok(())
    })?;
    // All operations in progress are in the log, so there is nothing to wait for.
    runtime.shutdown_background();
    Ok(())
}
