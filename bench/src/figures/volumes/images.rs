//! Volumes from a cached image, from the request until they are attached, compared with a qcow2 overlay or an RBD clone.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, anyhow};
use harness::Client;
use harness::ceph::POOL;
use serde_json::{Value, json};

use super::options::{Backend, PIECE_MIB, size, volume_gib};
use super::requests::timed;
use super::testbed::{Testbed, time_qemu_img_create};
use super::writer::Writer;
use crate::Settings;
use crate::api::text;
use crate::peers::qemu::tool;
use crate::stats::median;
use crate::table::{Aim, Row};

const UPLOAD_WITHIN: Duration = Duration::from_secs(600);

pub(super) async fn measure(settings: &Settings, backend: Backend, data_mib: u64) -> anyhow::Result<Vec<Row>> {
    let mut testbed = Testbed::start(settings, backend, data_mib).await?;
    let file = testbed.scratch("image.qcow2");
    write_image(&file, data_mib)?;
    let request = json!({ "size": volume_gib(data_mib), "imageRef": upload(&testbed, &file)? });
    let mut writer = Writer::idle(&mut testbed).await?;
    let (mut took, mut again, mut bare) = (Vec::new(), Vec::new(), Vec::new());
    // The first round fills the cache.
    for _ in 0..=settings.volumes.repeats.get() {
        let create = async {
            let volume = testbed.requests.create("volume", &request).await?;
            writer.attach(&volume).await.map(|()| volume)
        };
        let (volume, seconds) = timed(create).await?;
        took.push(seconds);
        writer.release(&volume).await?;
        again.push(timed(writer.attach(&volume)).await?.1);
        writer.release(&volume).await?;
        bare.push(baseline(&testbed, &file, &volume)?);
    }
    let peer = if testbed.ceph.is_some() { "rbd clone" } else { "qemu-img create -b" };
    testbed.end().await?;

    let name = format!("{}: volume from an image of {}, until attached", backend.name(), size(data_mib));
    Ok(vec![
        Row::new(format!("{name}, cached"), median(&took[1..]), "s")
            .aim(Aim::AtMost(0.5))
            .peer(&took[1..], &bare[1..])
            .against(format!("{peer}; attaching an existing volume takes {:.2} s", median(&again))),
        Row::new(format!("{name}, the first"), took[0], "s").against("it fills the cache"),
    ])
}

/// Writes an image without zeros. It is compressed, so that only the cache needs space for all of its data.
fn write_image(file: &Path, data_mib: u64) -> anyhow::Result<()> {
    let piece = file.with_extension("raw");
    std::fs::write(&piece, vec![b'x'; usize::try_from(PIECE_MIB << 20)?])?;
    let mut convert = Command::new("qemu-img");
    convert.args(["convert", "-c", "-f", "raw", "-O", "qcow2", "-o", "compression_type=zstd"]);
    tool(convert.args((0..data_mib / PIECE_MIB).map(|_| &piece)).arg(file))
}

/// Returns the id of the image.
fn upload(testbed: &Testbed, file: &Path) -> anyhow::Result<String> {
    let (url, authority) =
        (format!("https://{}", testbed.cell.address()), testbed.cell.home().join("pki/authority.crt"));
    let client = Client::with_timeout(&url, &authority, UPLOAD_WITHIN).with_token(&testbed.admin.token);
    let image = json!({ "name": "large", "disk_format": "qcow2", "container_format": "bare" });
    let created = client.ask("POST", "/image/v2/images", Some(&image)).map_err(|error| anyhow!(error))?;
    let id = text(&created.body, "/id")?;
    let (path, octets) = (format!("/image/v2/images/{id}/file"), [("content-type", "application/octet-stream")]);
    let stored = client.send("PUT", &path, &octets, Some(&std::fs::read(file)?)).map_err(|error| anyhow!(error))?;
    anyhow::ensure!(stored.status == 204, "the image was refused: {}", stored.body);
    Ok(id)
}

/// The seconds in which the bare tool derives a disk from the image `file`, or from the parent of `volume` in the pool.
fn baseline(testbed: &Testbed, file: &Path, volume: &str) -> anyhow::Result<f64> {
    if testbed.ceph.is_none() {
        return time_qemu_img_create(&testbed.scratch("overlay"), &["-F", "qcow2", "-b", &file.to_string_lossy()]);
    }
    let info = testbed.rbd(&["info", "--format=json", &format!("{POOL}/volume-{volume}")])?.output()?;
    let info: Value = serde_json::from_slice(&info.stdout).context("the volume is not in the pool")?;
    let parent = format!("{POOL}/{}@{}", text(&info, "/parent/image")?, text(&info, "/parent/snapshot")?);
    let clone = format!("{POOL}/bare");
    let took = testbed.time_rbd(&["clone", "--rbd-default-clone-format=2", &parent, &clone])?;
    testbed.remove_from_pool(&clone)?;
    Ok(took)
}
