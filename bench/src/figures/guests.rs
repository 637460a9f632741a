//! Disk and network speed, measured inside guests by `io-bench` of the image `tiny`. The baseline is plain QEMU with the
//! options that Proxmox uses by default, and with the same image, config drives, accelerator and CPU model.
//!
//! Each side has a guest that measures, and a peer on the same network and host. The sides take turns: the other measuring
//! guest is paused.

mod proxmox;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use http::Method;
use serde_json::{Value, json};

use self::proxmox::{Bridge, Guest, Template};
use super::real_server::{OUTPUT_WITHIN, Server};
use crate::Settings;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::stats::median;
use crate::table::{Aim, Row};

const ROUNDS: usize = 3;
const FLAVOR: &str = "m1.tiny";
/// Polling takes CPU time from the guests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PEER_SCRIPT: &str = "#!/bin/sh\nio-bench serve\n";

/// The results of `io-bench`: name, description and unit.
const RESULTS: [(&str, &str, &str); 7] = [
    ("write", "sequential writes", "MiB/s"),
    ("read", "sequential reads", "MiB/s"),
    ("random-write", "random writes of 4 KiB", "/s"),
    ("random-read", "random reads of 4 KiB", "/s"),
    ("send", "TCP to another guest", "MiB/s"),
    ("receive", "TCP from another guest", "MiB/s"),
    ("round-trips", "round trips to another guest", "/s"),
];

/// The guest sleeps after each round, and is paused during that sleep.
fn script(peer: &str) -> String {
    format!(
        r#"#!/bin/sh
(
until nc {peer} 5002 -e io-bench sink; do sleep 1; done
round=0
while :; do
  echo "bench: finished $round."
  sleep 3
  io-bench disk
  io-bench net {peer}
  round=$((round + 1))
done
) < /dev/null > /dev/ttyS0 2>&1 &
"#
    )
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    ensure!(settings.inside, "this benchmark creates a bridge, and needs root for a network namespace of its own");
    let cell = Cell::settled(settings, Plan::qemu(1)).await?;
    let mut admin = Admin::of(&cell).await?;
    let host = text(&cell.operator(&["node", "list"]).await?, "/0/name")?;
    let networks = json!([{ "uuid": network(&mut admin).await? }]);
    let mut peer = Server::start_in(&mut admin, (&host, FLAVOR), &networks, PEER_SCRIPT).await?;
    let (peer_address, peer_mac) = address(&mut peer).await?;
    let mut server = Server::start_in(&mut admin, (&host, FLAVOR), &networks, &script(&peer_address)).await?;
    let (_, mac) = address(&mut server).await?;
    finish_round(0, async || server.console_log().await).await?;
    pause(&mut server, true).await?;

    let (dir, bridge) = (cell.home().with_file_name("bare"), Bridge::create()?);
    let template = Template::of(&cell.home().join("agents").join(&host), &server.id)?;
    let bare_peer = Guest::start(&dir, "peer", &template, &peer.files(&cell, &host)?, &peer_mac)?;
    let mut bare = Guest::start(&dir, "guest", &template, &server.files(&cell, &host)?, &mac)?;
    finish_round(0, async || Ok(bare.console_output())).await?;
    bare.pause(true)?;

    for round in 1..=ROUNDS {
        pause(&mut server, false).await?;
        finish_round(round, async || server.console_log().await).await?;
        pause(&mut server, true).await?;
        bare.pause(false)?;
        finish_round(round, async || Ok(bare.console_output())).await?;
        bare.pause(true)?;
    }
    let (ours, theirs) = (server.console_log().await?, bare.console_output());
    drop((bare, bare_peer, bridge));
    cell.end().await?;
    let row = |(name, what, unit): (&str, &str, &'static str)| -> anyhow::Result<Row> {
        let (ours, theirs) = (results(&ours, name)?, results(&theirs, name)?);
        let row = Row::new(format!("in a guest: {what}"), median(&ours), unit);
        Ok(row.aim(Aim::OfPeer(0.95)).peer(&ours, &theirs).against(template.describe()))
    };
    RESULTS.into_iter().map(row).collect()
}

/// Creates a network without DHCP, so that the baseline's guests take their addresses from the config drives too.
async fn network(admin: &mut Admin) -> anyhow::Result<String> {
    let mut tenant = Server::connected(admin).await?;
    let body = json!({ "network": { "name": "guests" } });
    let id = text(&tenant.ask(Method::POST, "/network/v2.0/networks", &body).await?, "/network/id")?;
    let subnet = json!({ "network_id": id, "ip_version": 4, "cidr": "10.77.0.0/24", "enable_dhcp": false });
    tenant.ask(Method::POST, "/network/v2.0/subnets", &json!({ "subnet": subnet })).await?;
    Ok(id)
}

/// The server's IP and MAC address.
async fn address(server: &mut Server) -> anyhow::Result<(String, String)> {
    let path = format!("/compute/v2.1/servers/{}", server.id);
    let shown = server.ask(Method::GET, &path, &Value::Null).await?;
    let field = |name: &str| text(&shown, &format!("/server/addresses/guests/0/{name}"));
    Ok((field("addr")?, field("OS-EXT-IPS-MAC:mac_addr")?))
}

async fn pause(server: &mut Server, paused: bool) -> anyhow::Result<()> {
    let (action, status) = if paused { ("pause", "PAUSED") } else { ("unpause", "ACTIVE") };
    let path = format!("/compute/v2.1/servers/{}", server.id);
    server.ask(Method::POST, &format!("{path}/action"), &json!({ action: null })).await?;
    server.becomes(&path, "/server/status", status).await
}

async fn finish_round(round: usize, mut console: impl AsyncFnMut() -> anyhow::Result<String>) -> anyhow::Result<()> {
    let (begun, marker) = (Instant::now(), format!("bench: finished {round}."));
    loop {
        let output = console().await?;
        if output.contains(&marker) {
            return Ok(());
        }
        if begun.elapsed() > OUTPUT_WITHIN || output.contains("io-bench: failed") {
            bail!("a guest did not finish round {round}: {output}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The value of one result in each round.
fn results(console: &str, name: &str) -> anyhow::Result<Vec<f64>> {
    let prefix = format!("io-bench: {name} ");
    let value = |line: &str| line.split_once(&prefix)?.1.split(' ').next()?.parse().ok();
    let values: Vec<f64> = console.lines().filter_map(value).collect();
    values.get(..ROUNDS).map(<[f64]>::to_vec).with_context(|| format!("a round lacks `{name}`: {console}"))
}
