//! Snapshots under load, and volumes from a large image, compared with one `qemu-img` copy of the same file.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;

use crate::api::text;
use crate::figures::real_server::Server;
use crate::peers::qemu::tool;
use crate::stats::median;
use crate::table::{Aim, Row};

/// Number of repetitions.
const ROUNDS: usize = 3;
/// How long a guest's writes are watched without a snapshot.
const UNDISTURBED: Duration = Duration::from_secs(3);

/// The server fills `volume`, which is stored in `file`, and keeps writing to it.
pub(super) async fn measure(
    server: &mut Server,
    volume: &str,
    (file, dir): (&Path, &Path),
) -> anyhow::Result<Vec<Row>> {
    server.attach(volume).await?;
    server.wait_for_output("bench: filled.").await?;
    // With its first snapshot, the volume becomes several files.
    let bare = (0..ROUNDS).map(|_| copy(file, &dir.join("copy"))).collect::<anyhow::Result<Vec<_>>>()?;
    let (mut took, mut stalls, mut usual) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        rustix::fs::sync();
        let before = writes(server).await?.len();
        tokio::time::sleep(UNDISTURBED).await;
        let undisturbed = writes(server).await?;
        usual.push(longest_pause(&undisturbed[before..]));
        took.push(server.snapshot(volume).await?);
        tokio::time::sleep(UNDISTURBED / 6).await;
        stalls.push(longest_pause(&writes(server).await?[undisturbed.len() - 1..]));
    }
    let upload = json!({ "os-volume_upload_image": { "image_name": "large", "disk_format": "qcow2", "force": true } });
    let image = server.ask(Method::POST, &format!("/volume/v3/volumes/{volume}/action"), &upload).await?;
    let image = text(&image, "/os-volume_upload_image/image_id")?;
    server.volume_is(volume, "in-use").await?;
    server.detach(volume).await?;
    server.volume_is(volume, "available").await?;
    let mut cloned = Vec::new();
    // The first round also downloads the image to the host.
    for _ in 0..=ROUNDS {
        rustix::fs::sync();
        let begun = Instant::now();
        let clone = server.volume(&json!({ "imageRef": image })).await?;
        server.attach(&clone).await?;
        server.volume_is(&clone, "in-use").await?;
        cloned.push(begun.elapsed().as_secs_f64());
    }
    let bare = median(&bare);
    Ok(vec![
        Row::new("snapshot of 1 GiB under load: writes stall for", median(&stalls) - median(&usual), "s")
            .aim(Aim::AtMost(0.3))
            .against(format!("more than the longest pause without one, {:.2} s", median(&usual))),
        Row::new("the same until it is available", median(&took), "s")
            .against(format!("qemu-img convert takes {bare:.2} s")),
        Row::new("a volume from an image of 1 GiB until it is attached", median(&cloned[1..]), "s")
            .aim(Aim::AtMost(0.3))
            .against("the same"),
    ])
}

/// The completion times of the guest's writes, by its own clock.
async fn writes(server: &mut Server) -> anyhow::Result<Vec<f64>> {
    let output = server.console_log().await?;
    let time = |line: &str| line.split_once("bench: at ")?.1.trim().strip_suffix('.')?.parse().ok();
    Ok(output.lines().filter_map(time).collect())
}

fn longest_pause(writes: &[f64]) -> f64 {
    writes.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

/// The seconds that a durable copy takes.
fn copy(from: &Path, to: &Path) -> anyhow::Result<f64> {
    rustix::fs::sync();
    let begun = Instant::now();
    tool(Command::new("qemu-img").args(["convert", "-U", "-f", "qcow2", "-O", "qcow2"]).arg(from).arg(to))?;
    std::fs::File::open(to)?.sync_all()?;
    let took = begun.elapsed().as_secs_f64();
    std::fs::remove_file(to)?;
    Ok(took)
}
