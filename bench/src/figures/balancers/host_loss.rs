//! The loss of a load balancer's host, in a cell whose hosts are network namespaces. It blocks.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use harness::rig::external::{BRIDGE, ExternalNetwork};
use harness::rig::{Host, Rig, Shape};
use harness::{Partition, until};
use serde_json::{Value, json};

use super::traffic::{self, Client, Load};
use super::{API, ROUNDS, SPAN, WITHIN};
use crate::stats::median;
use crate::table::{Aim, Row};

/// The clients that resolve the floating IP while a stale host is on the external network.
const RESOLUTIONS: usize = 20;

/// A cell with one load balancer.
struct Site {
    rig: Rig,
    control: Host,
    outside: ExternalNetwork,
    balancer: String,
    address: SocketAddr,
}

pub(super) fn measure(binary: &Path, dir: &Path) -> anyhow::Result<Vec<Row>> {
    harness::use_program(&std::path::absolute(binary)?);
    let dir = tempfile::Builder::new().prefix("hosts-").tempdir_in(std::path::absolute(dir)?)?;
    let mut site = Site::new(dir.path())?;
    let outages = (0..ROUNDS).map(|_| site.lose_host()).collect::<anyhow::Result<Vec<f64>>>()?;
    let longest = outages.iter().copied().fold(0.0, f64::max);
    let lost = Row::new("the outage when a load balancer's host dies", median(&outages), "s");
    let stale = Row::new("new clients that fail after its host has lost only the cell", site.lose_cell()?, "clients");
    Ok(vec![
        lost.aim(Aim::AtMost(3.0)).against(format!("the longest of {ROUNDS}: {longest:.2} s")),
        stale.aim(Aim::AtMost(0.0)).against(format!("of {RESOLUTIONS}, each with an empty ARP cache")),
    ])
}

impl Site {
    fn new(dir: &Path) -> anyhow::Result<Site> {
        let number = 2 + u8::try_from(std::process::id() % 250)?;
        let rig = Rig::build(number, dir, Shape { control: 1, nodes: 2, real: true, small_disks: false }, &mut |_| {});
        let (outside, control) = (ExternalNetwork::create(&rig), rig.control().swap_remove(0));
        let configured = rig.command(&control, &["config", "set", "network.physnets", &format!("bench:{BRIDGE}")]);
        configured.map_err(anyhow::Error::msg)?;
        let (admin, gateway) = (rig.admin(&control), outside.address(1));
        let create = |kind: &str, body: Value| {
            // The API may not know the physical network yet.
            until(&format!("a {kind} is created"), WITHIN, || {
                let answer = admin.post(&format!("/network/v2.0/{kind}s"), &json!({ kind: body }));
                if answer.status == 201 { Ok(answer.body[kind].clone()) } else { Err(answer.body.to_string()) }
            })
        };
        let flat =
            json!({ "router:external": true, "provider:network_type": "flat", "provider:physical_network": "bench" });
        let (external, network) = (create("network", flat), create("network", json!({ "name": "web" })));
        let public = json!({
            "network_id": external["id"], "ip_version": 4, "cidr": outside.range(), "gateway_ip": gateway,
            "enable_dhcp": false,
        });
        create("subnet", public);
        let subnet = create("subnet", json!({ "network_id": network["id"], "ip_version": 4, "cidr": "10.47.0.0/24" }));
        let router = create("router", json!({ "external_gateway_info": { "network_id": external["id"] } }));
        let path = format!("/network/v2.0/routers/{}/add_router_interface", router["id"].as_str().unwrap_or_default());
        admin.ask("PUT", &path, Some(&json!({ "subnet_id": subnet["id"] }))).map_err(anyhow::Error::msg)?.is(200);

        let members = [json!({ "address": gateway, "protocol_port": traffic::serve(&gateway)? })];
        let pool = json!({ "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "members": members });
        let listener = json!({ "protocol": "HTTP", "protocol_port": 80, "default_pool": pool });
        let body = json!({ "loadbalancer": { "vip_subnet_id": subnet["id"], "listeners": [listener] } });
        let created = admin.post(&format!("{API}/loadbalancers"), &body).is(201);
        let port = created.text("/loadbalancer/vip_port_id");
        let floating = create("floatingip", json!({ "floating_network_id": external["id"], "port_id": port }));
        let floating = floating["floating_ip_address"].as_str().context("a floating IP has an address")?;
        let (balancer, address) = (created.text("/loadbalancer/id"), SocketAddr::new(floating.parse()?, 80));
        Ok(Site { rig, control, outside, balancer, address })
    }

    /// Waits until the load balancer is active and `is_expected` of its state, and responds. Returns its host.
    fn serving(&self, is_expected: impl Fn(&Value) -> bool) -> Host {
        until("the load balancer serves", WITHIN, || {
            let state = self.rig.operator(&self.control, &["why", &self.balancer])?;
            let host = self.rig.hosts().into_iter().find(|host| state["node"] == host.name());
            let host = host.filter(|_| state["status"] == "ACTIVE" && is_expected(&state));
            Client::probe(self.address).map_err(|error| format!("{error}: {state}"))?;
            host.ok_or_else(|| state.to_string())
        })
    }

    fn settled(&self) -> Host {
        self.rig.all_nodes_up(&self.control);
        self.serving(|state| state["stale_nodes"] == json!([]))
    }

    /// Returns the seconds without a response.
    fn lose_host(&mut self) -> anyhow::Result<f64> {
        let (host, load) = (self.settled(), Load::start_probes(self.address));
        self.rig.power_off(&host);
        self.outside.cable(&host.name(), false);
        // Operator commands would compete for the CPU.
        let mut failures = 0;
        while Client::probe(self.address).is_err() {
            failures += 1;
            ensure!(failures < 1000, "no other node serves the load balancer");
            std::thread::sleep(SPAN / 40);
        }
        self.serving(|state| state["node"] != host.name());
        let outage = load.stop().longest_gap.as_secs_f64();
        self.outside.cable(&host.name(), true);
        self.rig.power_on(&host);
        Ok(outage)
    }

    /// Returns the number of clients that fail.
    fn lose_cell(&self) -> anyhow::Result<f64> {
        let host = self.settled();
        self.rig.partition(&host, Partition::Both);
        self.serving(|state| state["node"] != host.name());
        // The new host's announcements end.
        std::thread::sleep(SPAN * 2);
        let (floating, mut failures) = (self.address.ip().to_string(), 0.0);
        for _ in 0..RESOLUTIONS {
            ensure!(
                Command::new("ip").args(["neighbour", "flush", "to", &floating]).status()?.success(),
                "ip has failed"
            );
            if Client::probe_within(self.address, SPAN).is_err() || self.outside.answering(&floating) == host.name() {
                failures += 1.0;
            }
        }
        Ok(failures)
    }
}
