//! Each operation on a very large volume, compared with a volume that is twice as large as the same data.
//!
//! The data is spread evenly over each volume. The two sizes alternate.

use harness::ceph::POOL;
use serde_json::json;

use super::options::{Backend, size, volume_gib};
use super::requests::timed;
use super::testbed::{Testbed, time_qemu_img_create};
use super::writer::Writer;
use crate::Settings;
use crate::stats::{median, ratio};
use crate::table::{Aim, Row};

/// Each volume is attached twice.
const JOB: &str = "if [ $((number % 2)) = 1 ]; then fill; else change; fi";
/// The volume type of the node's disk.
const LOCAL: &str = "disks";

/// The seconds that each operation took, in their order.
#[derive(Default)]
struct Times(Vec<(&'static str, f64)>);

impl Times {
    async fn of<T>(&mut self, name: &'static str, run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let (result, seconds) = timed(run).await.map_err(|error| error.context(name))?;
        self.0.push((name, seconds));
        Ok(result)
    }
}

pub(super) async fn measure(settings: &Settings, backend: Backend) -> anyhow::Result<Vec<Row>> {
    let (data_mib, large_gib) = (settings.volumes.sparse_data_mib, settings.volumes.sparse_gib);
    let small_gib = volume_gib(2 * data_mib);
    anyhow::ensure!(large_gib >= small_gib, "--sparse-gib must be at least twice --sparse-data-mib");
    let mut testbed = Testbed::start(settings, backend, 2 * data_mib).await?;
    let local = json!({ "volume_type": { "name": LOCAL, "extra_specs": { "volume_backend_name": "local" } } });
    testbed.requests.post("types", &local).await?;
    let mut writer = Writer::start(&mut testbed, JOB, data_mib).await?;
    let mut idle = Writer::idle(&mut testbed).await?;
    let (mut small, mut large) = (Vec::new(), Vec::new());
    let (mut bare_small, mut bare_large) = (Vec::new(), Vec::new());
    for _ in 0..settings.volumes.repeats.get() {
        for (gib, ours, bare) in [(small_gib, &mut small, &mut bare_small), (large_gib, &mut large, &mut bare_large)] {
            ours.push(Box::pin(operations(&mut testbed, (&mut writer, &mut idle), gib)).await?);
            bare.push(baseline(&testbed, gib)?);
        }
    }
    let peer = if testbed.ceph.is_some() { "rbd" } else { "qemu-img" };
    testbed.end().await?;

    let row = |operation: &str, large: &[f64], small: &[f64]| {
        let name = format!("{}: {large_gib} GiB with {} of data, {operation}", backend.name(), size(data_mib));
        let beside = format!("{:.2} s, and {:.2} s with {small_gib} GiB", median(large), median(small));
        Row::new(name, ratio(large, small), "times").against(beside)
    };
    let column = |rounds: &[Times], at: usize| rounds.iter().map(|times| times.0[at].1).collect::<Vec<_>>();
    let names = small[0].0.iter().map(|(name, _)| *name).enumerate();
    let ours = names.map(|(at, name)| row(name, &column(&large, at), &column(&small, at)).aim(Aim::AtMost(2.0)));
    Ok(ours
        .chain([row(&format!("bare {peer} without data: create, snapshot, delete"), &bare_large, &bare_small)])
        .collect())
}

/// The life of one volume.
async fn operations(
    testbed: &mut Testbed,
    (writer, idle): (&mut Writer, &mut Writer),
    gib: u64,
) -> anyhow::Result<Times> {
    let (mut times, is_in_pool, requests) = (Times::default(), testbed.ceph.is_some(), &mut testbed.requests);
    let volume = times.of("create", requests.create("volume", &json!({ "size": gib }))).await?;
    times.of("first attach", writer.attach(&volume)).await?;
    writer.finish_job().await?;
    let snapshot = times.of("snapshot", requests.snapshot(&volume)).await?;
    let full = times.of("full backup", requests.back_up(&volume, false)).await?;
    times.of("detach", writer.detach(&volume)).await?;
    writer.await_next().await?;
    times.of("attach", writer.attach(&volume)).await?;
    writer.finish_job().await?;
    let incremental = times.of("incremental backup", requests.back_up(&volume, true)).await?;
    writer.release(&volume).await?;

    for (name, source) in [
        ("clone, until attached", json!({ "size": gib, "source_volid": volume })),
        ("volume from its snapshot, until attached", json!({ "size": gib, "snapshot_id": snapshot })),
    ] {
        let create = async {
            let copy = requests.create("volume", &source).await?;
            idle.attach(&copy).await.map(|()| copy)
        };
        let copy = times.of(name, create).await?;
        idle.release(&copy).await?;
        requests.delete("volume", &copy).await?;
    }
    let image = times.of("upload as an image", requests.upload(&volume)).await?;
    requests.delete_image(&image).await?;
    times.of("revert", requests.act(&volume, &json!({ "revert": { "snapshot_id": snapshot } }))).await?;
    times.of("extend", requests.act(&volume, &json!({ "os-extend": { "new_size": gib + 1 } }))).await?;
    times.of("delete its snapshot", requests.delete("snapshot", &snapshot)).await?;
    times.of("delete", requests.delete("volume", &volume)).await?;

    let restore = async {
        let restored = requests.restore(&incremental).await?;
        idle.attach(&restored).await.map(|()| restored)
    };
    let restored = times.of("restore, until attached", restore).await?;
    idle.release(&restored).await?;
    if is_in_pool {
        let retype = json!({ "os-retype": { "new_type": LOCAL, "migration_policy": "on-demand" } });
        times.of("retype to the host's disk", requests.act(&restored, &retype)).await?;
    }
    requests.delete("volume", &restored).await?;
    requests.delete("backup", &incremental).await?;
    times.of("delete its backup", requests.delete("backup", &full)).await?;
    Ok(times)
}

/// The seconds in which the bare tool creates a disk, takes a snapshot, and deletes both.
fn baseline(testbed: &Testbed, gib: u64) -> anyhow::Result<f64> {
    let bytes = format!("{gib}G");
    if testbed.ceph.is_some() {
        let image = format!("{POOL}/bare");
        let created = testbed.time_rbd(&["create", "--size", &bytes, &image])?;
        let taken = testbed.time_rbd(&["snap", "create", "--no-progress", &format!("{image}@first")])?;
        return Ok(created + taken + testbed.remove_from_pool(&image)?);
    }
    let (lower, top, begun) = (testbed.scratch("lower"), testbed.scratch("top"), std::time::Instant::now());
    time_qemu_img_create(&lower, &[&bytes])?;
    time_qemu_img_create(&top, &["-F", "qcow2", "-b", &lower.to_string_lossy()])?;
    [top, lower].iter().try_for_each(std::fs::remove_file)?;
    Ok(begun.elapsed().as_secs_f64())
}
