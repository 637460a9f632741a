//! Inserts and ejects CDs. A CD is a volume, which is created from its image, and deleted when it is ejected.

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use telemetry::problems::printable;
use world::ids::uuid::Uuid;

use super::{Client, IMAGES, Report, SERVERS, poll};

const VOLUMES: &str = "/volume/v3/volumes";
/// The metadata key of a volume that `insert` has created.
const MARKER: &str = "delete_on_eject";
const GIB: u64 = 1 << 30;

#[derive(Deserialize)]
struct Image {
    id: String,
    name: Option<String>,
    disk_format: Option<String>,
    size: Option<u64>,
    virtual_size: Option<u64>,
    min_disk: u64,
}

#[derive(Deserialize)]
struct Attachment {
    #[serde(rename = "volumeId")]
    volume: String,
    device: String,
}

pub(super) fn insert(client: &Client, server: &str, image: &str) -> anyhow::Result<Report> {
    let server = client.find_server(server)?;
    let image = find_image(client, image)?;
    let name = image.name.unwrap_or_else(|| image.id.clone());
    ensure!(image.disk_format.as_deref() == Some("iso"), "the image {name:?} does not have the disk format iso");
    let gib = image.virtual_size.or(image.size).unwrap_or_default().div_ceil(GIB).max(image.min_disk).max(1);
    let request = json!({ "name": name, "imageRef": image.id, "size": gib, "metadata": { MARKER: "true" } });
    let created = client.0.post(VOLUMES, &json!({ "volume": request }))?;
    let volume = created["volume"]["id"].as_str().context("the response has no id")?;
    let attached = attach(client, &server.id, volume);
    if attached.is_err() {
        let _the_first_error_counts = client.0.delete(&format!("{VOLUMES}/{volume}"));
    }
    let device = attached?;
    let text = printable(&format!("inserted {name} into {} as {device}", server.name)) + "\n";
    Ok(Report { text, value: json!({ "server": server.id, "volume": volume, "device": device }) })
}

/// Returns the device name.
fn attach(client: &Client, server: &str, volume: &str) -> anyhow::Result<String> {
    await_volume(client, volume)?;
    let request = json!({ "volumeId": volume, "device": "/dev/cdrom", "delete_on_termination": true });
    let path = format!("{SERVERS}/{server}/os-volume_attachments");
    let response = client.0.post(&path, &json!({ "volumeAttachment": request }))?;
    if await_volume(client, volume)?["status"] == "available" {
        client.await_action(server, "attach_volume")?;
        bail!("the CD was ejected meanwhile");
    }
    Ok(response["volumeAttachment"]["device"].as_str().unwrap_or_default().to_owned())
}

pub(super) fn eject(client: &Client, server: &str, device: Option<&str>) -> anyhow::Result<Report> {
    let server = client.find_server(server)?;
    let path = format!("{SERVERS}/{}/os-volume_attachments", server.id);
    let mut cds: Vec<Attachment> = serde_json::from_value(client.0.get(&path, &[])?["volumeAttachments"].take())?;
    let is_named = |cd: &Attachment, name: &str| cd.device.ends_with(&name.trim().to_ascii_lowercase());
    cds.retain(|cd| servers::is_cd_device(&cd.device) && device.is_none_or(|name| is_named(cd, name)));
    let mut ejected = Vec::new();
    for cd in cds {
        client.0.delete(&format!("{path}/{}", cd.volume))?;
        let volume = await_volume(client, &cd.volume)?;
        if volume["status"] != "available" {
            client.await_action(&server.id, "detach_volume")?;
        } else if volume["metadata"][MARKER] == "true" {
            let deleted = client.0.delete(&format!("{VOLUMES}/{}", cd.volume));
            deleted.with_context(|| format!("ejected {}, but its volume {} remains", cd.device, cd.volume))?;
        }
        ejected.push(cd.device);
    }
    if device.is_none() {
        match client.0.post(&format!("{SERVERS}/{}/action", server.id), &json!({ "ejectImage": null })) {
            Ok(_) => {
                client.await_action(&server.id, "ejectImage")?;
                ejected.push("its image".to_owned());
            }
            // Most servers have no such image.
            Err(error) if ejected.is_empty() => return Err(error.context("the server has no CD to eject")),
            Err(_) => {}
        }
    }
    ensure!(!ejected.is_empty(), "the server has no such CD. See `openstack server volume list`");
    let text = printable(&format!("ejected {} from {}", ejected.join(", "), server.name)) + "\n";
    Ok(Report { text, value: json!({ "server": server.id, "ejected": ejected }) })
}

/// Returns the volume when no request changes it.
pub(super) fn await_volume(client: &Client, id: &str) -> anyhow::Result<Value> {
    let is_changing = |status: &str| (status.ends_with("ing") && !status.starts_with("error")) || status == "reserved";
    poll(|| {
        let volume = client.0.get(&format!("{VOLUMES}/{id}"), &[])?["volume"].take();
        Ok((!volume["status"].as_str().is_some_and(is_changing)).then_some(volume))
    })
}

fn find_image(client: &Client, text: &str) -> anyhow::Result<Image> {
    if let Ok(id) = Uuid::parse_str(text.trim()) {
        return Ok(serde_json::from_value(client.0.get(&format!("{IMAGES}/{id}"), &[])?)?);
    }
    let mut named: Vec<Image> = serde_json::from_value(client.0.get(IMAGES, &[("name", text)])?["images"].take())?;
    ensure!(named.len() <= 1, "several images are named {text:?}. Use an id");
    named.pop().with_context(|| format!("the project has no image {text:?}. See `openstack image list`"))
}
