//! `mainstay shutdown`: stops all servers, then powers off the nodes, and the control hosts last.
//!
//! The cell has the progress, so the command can be repeated after an interruption.

use std::collections::BTreeSet;
use std::time::Duration;

use ::names::Listing;
use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::host_power_service_client::HostPowerServiceClient;
use proto::operator::v1::shutdown_service_client::ShutdownServiceClient;
use rpc::Channel;
use serde_json::json;

use super::args::shutdown::ShutdownArgs;
use super::client::{Connection, Process};
use super::{ask, host_only, names, stdout};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);
const POWER_OFF_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A guest gets a minute to shut down, so a longer wait is for another operation.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(300);
const CONCURRENT_CALLS: usize = 64;

/// Runs the command. `false`: it lacks `--yes`, or a host was not reached.
pub fn run(args: &ShutdownArgs) -> anyhow::Result<bool> {
    host_only::open_cell(&args.ask, "shutdown")?.run(async |connection| {
        let shutdown = Shutdown { connection: connection.clone(), coordinator: connection.coordinator().await? };
        if args.cancel { shutdown.cancel(args).await } else { Box::pin(shutdown.execute(args)).await }
    })
}

struct Shutdown {
    connection: Connection,
    coordinator: Process,
}

impl Shutdown {
    fn client(&self) -> ShutdownServiceClient<Channel> {
        ShutdownServiceClient::new(self.coordinator.channel(ANSWER_WAIT_MAX))
    }

    async fn cancel(&self, args: &ShutdownArgs) -> anyhow::Result<bool> {
        let mut released = 0;
        loop {
            let response = self.client().release_servers(wire::ReleaseServersRequest {}).await;
            match self.coordinator.reply(response)?.released {
                0 => break,
                batch => released += batch,
            }
        }
        stdout::print(
            args.ask.output,
            &format!("servers that start again: {released}\n"),
            &json!({ "servers": released }),
        )?;
        Ok(true)
    }

    async fn execute(&self, args: &ShutdownArgs) -> anyhow::Result<bool> {
        let plan = self.request_stop(wire::StopServersRequest { plan: true }).await?;
        let unreachable = if args.yes { self.stop_servers().await? } else { plan.unreachable_nodes };
        let mut lines = vec![format!("servers {}: {}", if args.yes { "stopped" } else { "to stop" }, plan.remaining)];
        lines.extend(
            unreachable.iter().map(|node| format!("{node} is not connected, so its servers cannot be stopped")),
        );
        let mut is_complete = unreachable.is_empty();
        let mut hosts = Vec::new();
        let stages = if args.servers_only { Default::default() } else { self.list_stages().await? };
        for stage in stages {
            let calls = stage.iter().map(async |process| {
                if args.yes { self.power_off(process).await } else { Ok("its host is to be powered off") }
            });
            let results: Vec<_> = stream::iter(calls).buffered(CONCURRENT_CALLS).collect().await;
            for (process, result) in stage.iter().zip(results) {
                is_complete &= result.is_ok();
                let result = result.map_or_else(|error| format!("power its host off yourself: {error}"), str::to_owned);
                lines.push(format!("{}: {result}", process.identity));
                hosts.push(json!({ "process": process.identity.to_string(), "result": result }));
            }
        }
        lines.push(match args.yes {
            true => "the servers start again with their hosts, or after `mainstay shutdown --cancel`".to_owned(),
            false => "nothing was changed; add --yes to shut down".to_owned(),
        });
        let value = json!({ "executed": args.yes, "servers": plan.remaining, "unreachable_nodes": unreachable, "hosts": hosts });
        stdout::print(args.ask.output, &(lines.join("\n") + "\n"), &value)?;
        Ok(args.plan || (args.yes && is_complete))
    }

    async fn request_stop(&self, request: wire::StopServersRequest) -> anyhow::Result<wire::StopServersResponse> {
        self.coordinator.reply(self.client().stop_servers(request).await)
    }

    /// Returns the nodes whose servers could not be stopped.
    async fn stop_servers(&self) -> anyhow::Result<Vec<String>> {
        let world = self.connection.world();
        let mut fewest = u32::MAX;
        let mut progressed = world.now();
        loop {
            let progress = self.request_stop(wire::StopServersRequest { plan: false }).await?;
            if progress.remaining == 0 {
                return Ok(progress.unreachable_nodes);
            }
            if progress.remaining < fewest {
                fewest = progress.remaining;
                progressed = world.now();
                eprintln!("stopping servers: {fewest} left");
            }
            ensure!(
                world.now().since(progressed) < PROGRESS_WAIT_MAX,
                "these servers do not stop, so no host was powered off: {}. See `mainstay operation list`, then repeat this \
                 command or run it with --cancel",
                progress.examples.join(", ")
            );
            world.sleep(POLL_INTERVAL).await;
        }
    }

    /// The processes of the hosts without a control role, and those of the others.
    async fn list_stages(&self) -> anyhow::Result<[Vec<Listing>; 2]> {
        let mut processes = names::list(&self.connection, None).await?;
        processes.retain(|process| !process.status.is_final());
        if !processes.iter().all(Listing::takes_calls) {
            // A dead host stays listed as unreachable after its removal. The status omits it.
            let status = Box::pin(ask::status::fetch_from(&self.connection, &self.coordinator)).await?;
            let members: BTreeSet<String> = status.processes.into_iter().map(|process| process.identity).collect();
            processes.retain(|process| process.takes_calls() || members.contains(&process.identity.to_string()));
        }
        let control: BTreeSet<String> =
            processes.iter().filter(|it| it.identity.role != Role::Agent).map(|it| it.machine.clone()).collect();
        Ok(processes.into_iter().partition::<Vec<_>, _>(|process| !control.contains(&process.machine)).into())
    }

    async fn power_off(&self, process: &Listing) -> anyhow::Result<&'static str> {
        let target = process.target().filter(|_| process.takes_calls()).context("it does not answer")?;
        let host = self.connection.address(target);
        let mut client = HostPowerServiceClient::new(host.channel(POWER_OFF_WAIT_MAX));
        let response = host.reply(client.power_off(wire::PowerOffRequest {}).await)?;
        Ok(if response.requested {
            "its host is powering off"
        } else {
            "it does not run as the package's service: stop it yourself"
        })
    }
}
