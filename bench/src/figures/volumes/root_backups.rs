//! The first backup of a server with a large root disk, and later ones after scattered writes to 1 % of its data.

use serde_json::json;

use super::backups::JOB;
use super::options::{Backend, size, volume_gib};
use super::requests::timed;
use super::servers::act;
use super::testbed::Testbed;
use super::writer::Writer;
use crate::Settings;
use crate::api::text;
use crate::figures::real_server::Server;
use crate::stats::median;
use crate::table::{Aim, Row};

/// The data is spread over a disk of at least this size.
const DISK_GIB: u64 = 128;

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let data_mib = settings.volumes.backup_mib;
    let gib = DISK_GIB.max(volume_gib(data_mib) + 1);
    let mut testbed = Testbed::start(settings, Backend::Local, data_mib).await?;
    let mut writer = Writer::on_root_disk(&mut testbed, JOB, data_mib, gib).await?;
    let trigger = testbed.requests.create("volume", &json!({ "size": 1 })).await?;
    let mut seconds = Vec::new();
    for _ in 0..=settings.volumes.repeats.get() {
        writer.attach(&trigger).await?;
        writer.release(&trigger).await?;
        seconds.push(timed(back_up(&mut writer.server)).await?.1);
    }
    testbed.end().await?;

    let full = seconds[0];
    let later = median(&seconds[1..]);
    let name = format!("root disk of {gib} GiB with {} of data", size(data_mib));
    Ok(vec![
        Row::new(format!("{name}: first backup"), data_mib as f64 / full, "MiB/s"),
        Row::new(format!("{name}: backup after 1 % changed, time"), 100.0 * later / full, "%")
            .aim(Aim::AtMost(5.0))
            .against(format!("{later:.2} s, and the first one {full:.1} s")),
    ])
}

async fn back_up(server: &mut Server) -> anyhow::Result<()> {
    let request = json!({ "createBackup": { "name": "measured", "backup_type": "daily", "rotation": 2 } });
    let image = text(&act(server, request).await?, "/image_id")?;
    server.becomes(&format!("/image/v2/images/{image}"), "/status", "active").await
}
