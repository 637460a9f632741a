//! `mainstay server attach-backup`.

use anyhow::{Context, bail};
use serde_json::json;
use telemetry::problems::printable;

use super::cds::await_volume;
use super::{Client, Report, SERVERS};

pub(super) fn attach(client: &Client, server: &str, backup: &str) -> anyhow::Result<Report> {
    let server = client.find_server(server)?;
    let request = json!({ "volumeAttachment": { "volumeId": backup.trim(), "delete_on_termination": true } });
    let response = client.0.post(&format!("{SERVERS}/{}/os-volume_attachments", server.id), &request)?;
    let volume = response["volumeAttachment"]["volumeId"].as_str().context("the response has no volume")?;
    let device = response["volumeAttachment"]["device"].as_str().unwrap_or_default();
    if await_volume(client, volume)?["status"] == "available" {
        client.await_action(&server.id, "attach_volume")?;
        bail!("the volume {volume} was detached meanwhile");
    }
    let text = printable(&format!("attached the volume {volume} to {} as {device}", server.name)) + "\n";
    Ok(Report { text, value: json!({ "server": server.id, "volume": volume, "device": device }) })
}
