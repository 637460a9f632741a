//! Snapshots, reverts and clones of a server whose guest has filled its ephemeral disk, and keeps writing to it.
//!
//! With two disks, the guest is paused for the snapshot. A revert and a clone are timed until the guest begins to boot.

use http::Method;
use serde_json::{Value, json};

use super::options::{Backend, size};
use super::requests::timed;
use super::snapshots::{Subject, WRITE, largest};
use super::testbed::Testbed;
use super::writer::Writer;
use crate::Settings;
use crate::api::text;
use crate::figures::real_server::Server;
use crate::stats::median;
use crate::table::{Aim, Row};

const SERVERS: &str = "/compute/v2.1/servers";

pub(super) async fn measure(settings: &Settings, data_mib: u64) -> anyhow::Result<Vec<Row>> {
    let mut testbed = Testbed::start(settings, Backend::Local, data_mib).await?;
    let count = settings.volumes.repeats.get();
    let mut server = Writer::on_own_disk(&mut testbed, "fill && write_for_ever", data_mib).await?.server;
    server.wait_for_output(WRITE).await?;
    let snapshots = Subject::Server(&mut server).rounds(&mut testbed, count).await?;
    let image = take_snapshot(&mut server).await?;
    let mut reverts = Vec::new();
    let mut clones = Vec::new();
    for _ in 0..count {
        reverts.push(timed(revert(&mut server, &image)).await?.1);
        let (path, seconds) = timed(clone(&mut server, &image)).await?;
        clones.push(seconds);
        server.delete(&path).await?;
    }
    testbed.end().await?;

    let name = format!("server with {} of data", size(data_mib));
    Ok(vec![
        Row::new(format!("{name}: first snapshot"), snapshots.took[0], "s")
            .aim(Aim::AtMost(1.0))
            .against("it makes the disks volumes"),
        Row::new(format!("{name}: snapshot, median of {count}"), median(&snapshots.took), "s").aim(Aim::AtMost(1.0)),
        Row::new(format!("{name}: longest pause of writes"), largest(&snapshots.pauses) * 1000.0, "ms")
            .aim(Aim::AtMost(100.0))
            .against(format!("{:.0} ms without a snapshot", largest(&snapshots.usual) * 1000.0)),
        Row::new(format!("{name}: revert, until it boots"), median(&reverts), "s").aim(Aim::AtMost(2.0)),
        Row::new(format!("{name}: clone, until it boots"), median(&clones), "s").aim(Aim::AtMost(2.0)),
    ])
}

/// Returns the id of its image.
pub(super) async fn take_snapshot(server: &mut Server) -> anyhow::Result<String> {
    let image = text(&act(server, json!({ "createSnapshot": { "name": "measured" } })).await?, "/image_id")?;
    server.becomes(&format!("/image/v2/images/{image}"), "/status", "active").await?;
    Ok(image)
}

async fn revert(server: &mut Server, image: &str) -> anyhow::Result<()> {
    act(server, json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } })).await?;
    server.becomes(&format!("{SERVERS}/{}", server.id), "/server/status", "ACTIVE").await
}

/// Returns the path of the clone.
async fn clone(server: &mut Server, image: &str) -> anyhow::Result<String> {
    let request = json!({ "server": { "name": "clone", "imageRef": image, "networks": "none" } });
    let path = format!("{SERVERS}/{}", text(&server.ask(Method::POST, SERVERS, &request).await?, "/server/id")?);
    server.becomes(&path, "/server/status", "ACTIVE").await?;
    Ok(path)
}

pub(super) async fn act(server: &mut Server, action: Value) -> anyhow::Result<Value> {
    server.ask(Method::POST, &format!("{SERVERS}/{}/action", server.id), &action).await
}
