//! Boots a guest on the node through the API, measures it, and migrates it live.
//!
//! The guest reports on its serial console, so the check needs no route to it. It prints a rising counter from a script
//! that runs only at its first boot: a higher number after the migration proves that it has kept running.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use crate::bench;
use crate::cloud::{Cloud, Service, items, text};
use crate::report::{Finding, Report};
use crate::resources::{Resources, Template};

/// The time limit of each wait. It suffices for an emulated guest.
const WAIT_MAX: Duration = Duration::from_secs(180);
const TICK: &str = "node-check: tick ";

/// The options of a check.
pub struct Options<'a> {
    /// The node; `None`: the one with an address of this host.
    pub node: Option<&'a str>,
    /// For measurements: a directory on the file system of the guests' disks.
    pub bench_dir: Option<&'a Path>,
    /// Set by a signal. The check then deletes its resources and ends.
    pub is_interrupted: &'a AtomicBool,
}

/// Runs the checks, and deletes the resources of this run and of earlier ones.
pub fn check(cloud: &dyn Cloud, options: &Options<'_>, report: &mut Report<'_>) {
    let found = cloud.get(Service::Compute, "/os-hypervisors/detail").and_then(|list| {
        let nodes: Vec<Value> =
            items(&list["hypervisors"]).filter(|it| it["hypervisor_type"] == "QEMU").cloned().collect();
        let own = own_node(&nodes, options.node)?.clone();
        Ok((lock(name(&own))?, own, nodes))
    });
    let (_lock, own, nodes) = match found {
        Ok(found) => found,
        Err(error) => {
            let fix = "use an administrator's openrc, and name a node of `mainstay node list` with --node";
            return report.add(Finding::failed("agent", format!("{error:#}"), fix));
        }
    };
    report.add(agent(&own));
    let is_destination = |it: &Value| name(it) != name(&own) && it["state"] == "up" && it["status"] == "enabled";
    let run = Run { cloud, options, resources: Resources::new(cloud, name(&own)), node: name(&own) };
    let vcpus = own["vcpus"].as_u64().unwrap_or(1).clamp(1, 2);
    match run.boot(vcpus, report) {
        Ok(server) if nodes.iter().any(is_destination) => report.add(run.migrate(&server).unwrap_or_else(|error| {
            Finding::failed(
                "live migration",
                format!("{error:#}"),
                "see `mainstay status`, and docs/operator/migration.md",
            )
        })),
        Ok(_) => report.add(Finding::warning("live migration", "not tested: no other node is up", "add a node")),
        Err(error) => {
            report.add(Finding::failed("guest", format!("{error:#}"), "see `mainstay status`, and the agent's log"))
        }
    }
    report.add(match run.resources.delete() {
        Ok(()) => Finding::ok("cleanup", "the check's servers, network and flavor are deleted"),
        Err(error) => Finding::failed("cleanup", format!("{error:#}"), "run the check again"),
    });
}

fn name(node: &Value) -> &str {
    text(&node["hypervisor_hostname"])
}

fn own_node<'a>(nodes: &'a [Value], named: Option<&str>) -> anyhow::Result<&'a Value> {
    if let Some(named) = named {
        return nodes
            .iter()
            .find(|it| name(it) == named.trim())
            .with_context(|| format!("the cell has no QEMU node {named}"));
    }
    // Only a local address can be bound. Nothing is sent.
    let is_local =
        |node: &&Value| text(&node["host_ip"]).parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok());
    let mut local = nodes.iter().filter(is_local);
    let first = local.next().context("no QEMU node of the cell has an address of this host")?;
    ensure!(local.all(|other| other["host_ip"] == first["host_ip"]), "several nodes have addresses of this host");
    Ok(first)
}

/// Excludes a second check of `node`, which would delete the resources of this one.
fn lock(node: &str) -> anyhow::Result<std::fs::File> {
    let path = std::env::temp_dir().join(format!("mainstay-node-check-{}.lock", node.replace('/', "_")));
    let file = std::fs::File::options().create(true).append(true).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    file.try_lock().with_context(|| format!("another check of {node} is running"))?;
    Ok(file)
}

/// The agent's own view of the node.
fn agent(node: &Value) -> Finding {
    let (name, fact) = (name(node), |key: &str| text(&node["cpu_info"][key]));
    if node["state"] != "up" {
        return Finding::failed("agent", format!("{name} is down"), "start mainstay-agent");
    }
    if fact("acceleration") != "kvm" {
        return Finding::failed(
            "agent",
            format!("{name} emulates its guests: {}", fact("kvm")),
            "fix KVM, and restart the agent",
        );
    }
    if !fact("io_fallbacks").is_empty() {
        return Finding::warning(
            "agent",
            format!("{name} has {}", fact("io_fallbacks")),
            "restart the agent after the change",
        );
    }
    let best = fact("cpu_models").rsplit(',').find(|model| !model.is_empty());
    let model = best.map_or_else(String::new, |model| format!("; its best CPU model is {model}"));
    Finding::ok("agent", format!("{name} uses KVM, {}{model}", fact("io")))
}

/// The highest counter on a console.
fn last_tick(console: &str) -> Option<u64> {
    console.lines().filter_map(|line| line.split_once(TICK)?.1.trim().parse().ok()).max()
}

struct Run<'a> {
    cloud: &'a dyn Cloud,
    options: &'a Options<'a>,
    resources: Resources<'a>,
    node: &'a str,
}

impl Run<'_> {
    /// Boots the guest that is migrated afterwards, and returns its id.
    fn boot(&self, vcpus: u64, report: &mut Report<'_>) -> anyhow::Result<String> {
        self.resources.delete().context("cannot delete the resources of an earlier check")?;
        let template = self.resources.prepare(vcpus)?;
        let begun = steps::now();
        let first = self.start(&template, if self.options.bench_dir.is_some() { "io-bench serve\n" } else { "" })?;
        report.add(Finding::ok("guest", format!("booted on {} in {:.1} s", self.node, begun.elapsed().as_secs_f64())));
        if let Some(dir) = self.options.bench_dir {
            let shown = self.server(&first)?;
            let networks = shown["addresses"].as_object().into_iter().flat_map(serde_json::Map::values);
            let address = networks.flat_map(items).find_map(|it| text(&it["addr"]).parse::<IpAddr>().ok());
            let script = bench::script(&address.context("the guest has no address")?.to_string());
            let second = self.start(&template, &script)?;
            bench::findings(&self.console(&second)?, dir).into_iter().for_each(|finding| report.add(finding));
        }
        Ok(first)
    }

    /// Creates a server, and waits until it has run `commands`.
    fn start(&self, template: &Template, commands: &str) -> anyhow::Result<String> {
        let script = format!("#!/bin/sh\n{commands}n=0\nwhile :; do n=$((n + 1)); echo \"{TICK}$n\"; sleep 1; done\n");
        let id = self.resources.create_server(template, &script)?;
        self.wait("the server to be ACTIVE", || {
            let server = self.server(&id)?;
            Ok(if server["status"] == "ACTIVE" { Ok(()) } else { Err(format!("it is {}", server["status"])) })
        })?;
        self.wait_for_tick(&id, 0)?;
        Ok(id)
    }

    fn migrate(&self, id: &str) -> anyhow::Result<Finding> {
        let (before, begun) = (last_tick(&self.console(id)?).unwrap_or(0), steps::now());
        self.action(id, &json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } }))?;
        let host = self.wait("the end of the migration", || {
            let server = self.server(id)?;
            let is_over = server["status"] == "ACTIVE" && server["OS-EXT-STS:task_state"].is_null();
            Ok(if is_over { Ok(text(&server["OS-EXT-SRV-ATTR:host"]).to_owned()) } else { Err("it is running".into()) })
        })?;
        let seconds = begun.elapsed().as_secs_f64();
        if host == self.node {
            let actions = self.cloud.get(Service::Compute, &format!("/servers/{id}/os-instance-actions"))?;
            let fix =
                format!("`mainstay trace {}` shows the cause", text(&actions["instanceActions"][0]["request_id"]));
            return Ok(Finding::failed("live migration", format!("the server has stayed on {host}"), fix));
        }
        let arrived = last_tick(&self.console(id)?).unwrap_or(0);
        self.wait_for_tick(id, before.max(arrived))?;
        Ok(Finding::ok("live migration", format!("to {host} in {seconds:.1} s; the guest has kept running")))
    }

    fn wait_for_tick(&self, id: &str, after: u64) -> anyhow::Result<()> {
        self.wait("output of the guest", || {
            let console = self.console(id)?;
            let last_line = || console.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("none").to_owned();
            Ok(if last_tick(&console).is_some_and(|tick| tick > after) { Ok(()) } else { Err(last_line()) })
        })
    }

    fn wait<T>(&self, condition: &str, probe: impl Fn() -> anyhow::Result<Result<T, String>>) -> anyhow::Result<T> {
        steps::wait_for(condition, WAIT_MAX, || {
            ensure!(!self.options.is_interrupted.load(Ordering::Relaxed), "the check was interrupted");
            probe()
        })
    }

    fn server(&self, id: &str) -> anyhow::Result<Value> {
        let server = self.cloud.get(Service::Compute, &format!("/servers/{id}"))?["server"].take();
        if server["status"] == "ERROR" {
            bail!("the server has failed: {}", text(&server["fault"]["message"]));
        }
        Ok(server)
    }

    fn console(&self, id: &str) -> anyhow::Result<String> {
        Ok(text(&self.action(id, &json!({ "os-getConsoleOutput": { "length": 200 } }))?["output"]).to_owned())
    }

    fn action(&self, id: &str, body: &Value) -> anyhow::Result<Value> {
        self.cloud.post(Service::Compute, &format!("/servers/{id}/action"), body)
    }
}
