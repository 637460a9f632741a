//! A guest writes numbered records to two volumes, while its scheduled backups run and its agent is killed.
//!
//! The phases of a backup are too short to be hit by chance. So the control process is suspended as soon as the node's
//! files show a phase, and the agent is killed only if it has stayed there. Otherwise the next backup is tried.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{Cell, Guests, Signal, pause, signal, until, written_bytes};

const POLICY: &str = "every 2 seconds, keep 50";
/// Writes each record durably to the first volume, and then to the second.
const WRITE: &str = r"#!/bin/sh
umask 022
( n=0
while :; do
  for disk in /dev/vdb /dev/vdc; do
    printf '%511d\n' $((n + 1)) | dd of=$disk bs=512 seek=$n conv=notrunc,fsync || exit
  done
  n=$((n + 1))
  echo $n >> /tmp/written
done ) > /dev/null 2>&1 &
";
/// Counts the records of each volume, up to the first one that is missing or wrong.
const COUNT: &str = r"#!/bin/sh
umask 022
count() { tr '\0' '\n' < $1 | awk '$1 != NR { exit } { n = NR } END { print n + 0 }'; }
echo $(count /dev/vdb) $(count /dev/vdc) > /tmp/counts
";
/// Allows for several backups on a busy machine.
const WITHIN: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The time for the agent to finish the commands that it has received.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// A phase of a server backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillPoint {
    /// The guest is paused. The control process is killed too.
    Paused,
    /// The guest is paused, and only one of the volumes is captured.
    BetweenCaptures,
    /// The guest runs again, and the capture of its root disk is streamed.
    RootDiskStream,
    /// A volume's capture is streamed. It needs an earlier backup.
    VolumeStream,
}

/// Kills the agent at each of `points`, and restores that backup, or the next one if it has failed.
///
/// # Panics
/// If the guest stays paused, or a restored server lacks records or has volumes of different moments.
pub fn back_up_and_restore(points: &[KillPoint]) {
    let mut writer = Writer::start();
    // No backup that starts from now on may have fewer records.
    let mut written = writer.written_beyond(0);
    writer.set_policy(POLICY);
    let mut backups: Vec<(String, u64)> = Vec::new();
    for &point in points {
        writer.hold_at(point);
        let written_since = writer.kill_at(point, written);
        let interrupted = writer.backups().into_iter().next();
        let image = until("a backup is complete", WITHIN, || {
            let is_new = |image: &String| backups.iter().all(|(earlier, _)| earlier != image);
            let newest = writer.backups().into_iter().next().filter(is_new).ok_or("none has started")?;
            writer.guests.admin.await_image(&newest).map(|_| newest).ok_or_else(|| "it has failed".to_owned())
        });
        let has_survived = interrupted.as_ref() == Some(&image);
        println!("{point:?}: the backup has {}", if has_survived { "completed" } else { "failed" });
        let is_stream = matches!(point, KillPoint::RootDiskStream | KillPoint::VolumeStream);
        assert!(has_survived || !is_stream, "an interrupted stream resumes");
        backups.push((image, std::mem::replace(&mut written, written_since)));
    }
    writer.set_policy("off");
    let guests = &writer.guests;
    writer.backups().iter().for_each(|image| drop(guests.admin.await_image(image)));
    guests.admin.reaches(&writer.server, "ACTIVE");
    guests.delete(&writer.server);

    let restore = |(image, _): &(String, u64)| {
        let mut body = guests.server("restored", COUNT);
        body["server"]["imageRef"] = json!(image);
        guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id")
    };
    let restored: Vec<String> = backups.iter().map(restore).collect();
    for ((server, (_, before)), point) in restored.iter().zip(&backups).zip(points) {
        guests.admin.reaches(server, "ACTIVE");
        let counts = guests.ssh_output(&guests.address(server), "grep ' ' /tmp/counts");
        let parsed: Vec<u64> = counts.split(' ').map(|count| count.parse().expect("a number")).collect();
        let [first, second] = parsed[..] else { panic!("two numbers: {counts}") };
        println!("{point:?}: the volumes have {first} and {second} records, after {before}");
        assert!(second >= *before && (first == second || first == second + 1), "{point:?}: {counts}, after {before}");
        guests.delete(server);
    }
    writer.backups().iter().for_each(|image| drop(guests.admin.delete(&format!("/image/v2/images/{image}")).is(204)));
    guests.end_empty();
}

/// The server that writes the records, in a cell of its own.
struct Writer {
    guests: Guests,
    server: String,
    address: String,
    /// The directories of its volumes on the node.
    volumes: Vec<PathBuf>,
}

impl Writer {
    fn start() -> Writer {
        let mut guests = Guests::start(Cell::of_guests());
        let (is_set, output) = guests.cell.operator_text(&["config", "set", "volume.backup_interval_min_seconds", "1"]);
        assert!(is_set, "{output}");
        let mut body = guests.server("writer", WRITE);
        let blank = json!({
            "source_type": "blank", "destination_type": "volume", "volume_size": 1, "delete_on_termination": true,
        });
        body["server"]["block_device_mapping_v2"] = json!([blank, blank]);
        let server = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        guests.servers.push(server.clone());
        guests.admin.reaches(&server, "ACTIVE");
        let (listed, dir) = (guests.admin.get("/volume/v3/volumes").is(200), guests.machine.node().join("volumes"));
        let volumes = (0..2).map(|at| dir.join(listed.text(&format!("/volumes/{at}/id")))).collect();
        Writer { address: guests.address(&server), guests, server, volumes }
    }

    fn set_policy(&self, policy: &str) {
        let metadata = json!({ "metadata": { "mainstay:backup": policy } });
        self.guests.admin.post(&format!("/compute/v2.1/servers/{}/metadata", self.server), &metadata).is(200);
    }

    /// The images of the scheduled backups, newest first.
    fn backups(&self) -> Vec<String> {
        let listed = self.guests.admin.get("/image/v2/images?backup_type=scheduled&sort=created_at:desc&limit=100");
        let images = listed.is(200).body["images"].as_array().cloned().expect("a list");
        images.iter().map(|image| image["id"].as_str().expect("an id").to_owned()).collect()
    }

    /// Waits until both volumes have more than `count` records, and returns their number.
    fn written_beyond(&self, count: u64) -> u64 {
        until("the guest writes", WITHIN, || {
            let last = self.guests.login.run(&self.address, "tail -n 1 /tmp/written")?;
            last.parse().ok().filter(|written| *written > count).ok_or(last)
        })
    }

    /// Suspends the control process while a backup is at `point`.
    fn hold_at(&self, point: KillPoint) {
        let (control, qemu) = (self.guests.cell.dev_pid(), self.guests.machine.process(&self.server));
        let (agent, begun) = (self.agent(), Instant::now());
        loop {
            assert!(begun.elapsed() < WITHIN, "no backup was held at {point:?}: {:?}", self.backups());
            if self.is_at(point, agent) {
                signal(control, Signal::STOP);
                pause(SETTLE_TIME);
                let bytes = written_bytes(qemu);
                pause(SETTLE_TIME);
                // A pause is recorded before it takes effect.
                if self.is_at(point, agent) && (!self.is_paused() || written_bytes(qemu) == bytes) {
                    return;
                }
                signal(control, Signal::CONT);
            }
            pause(POLL_INTERVAL);
        }
    }

    /// Kills the agent that is held at `point`, and restarts the cell. Returns the number of records before the restart.
    fn kill_at(&mut self, point: KillPoint, written: u64) -> u64 {
        let is_control_killed = point == KillPoint::Paused;
        if is_control_killed {
            self.guests.cell.kill_all();
        } else {
            signal(self.agent(), Signal::KILL);
            self.guests.cell.wait_agents_exit();
        }
        // Only an agent clears the record.
        let is_in_pause = matches!(point, KillPoint::Paused | KillPoint::BetweenCaptures);
        assert_eq!(self.is_paused(), is_in_pause, "whether the agent died during the pause");
        // No agent runs, so only the watchdog can have resumed the guest.
        let written = self.written_beyond(written);
        if is_control_killed {
            self.guests.cell.run();
        } else {
            signal(self.guests.cell.dev_pid(), Signal::CONT);
        }
        written
    }

    fn agent(&self) -> u32 {
        until("the agent runs", WITHIN, || self.guests.cell.agent_pid().ok_or_else(|| "it does not".to_owned()))
    }

    fn is_at(&self, point: KillPoint, agent: u32) -> bool {
        let captures =
            |volume: &PathBuf| read(volume.join("chain.json"))["captures"].as_object().map_or(0, |it| it.len());
        // The capture of the previous backup is retained until the next one is complete.
        let is_captured = || self.volumes.iter().all(|volume| captures(volume) > 1);
        let is_data_volume = |dir: &PathBuf| self.volumes.contains(dir);
        match point {
            KillPoint::Paused => self.is_paused(),
            KillPoint::BetweenCaptures => self.is_paused() && captures(&self.volumes[0]) != captures(&self.volumes[1]),
            // The root disk is the node's only other volume.
            KillPoint::RootDiskStream => !self.is_paused() && !self.list_streamed(agent).iter().all(is_data_volume),
            KillPoint::VolumeStream => {
                is_captured() && !self.is_paused() && self.list_streamed(agent).iter().any(is_data_volume)
            }
        }
    }

    /// The directories of the volumes that the agent reads through `qemu-nbd`.
    fn list_streamed(&self, agent: u32) -> Vec<PathBuf> {
        let volumes = self.guests.machine.node().join("volumes");
        list_children(agent, "qemu-nbd")
            .iter()
            .filter_map(|process| std::fs::read_dir(process.join("fd")).ok())
            .flatten()
            .filter_map(|descriptor| std::fs::read_link(descriptor.ok()?.path()).ok())
            .filter_map(|file| Some(volumes.join(file.strip_prefix(&volumes).ok()?.iter().next()?)))
            .collect()
    }

    /// Whether the node has recorded that it pauses the guest.
    fn is_paused(&self) -> bool {
        read(self.guests.machine.node().join(format!("guests/{}/quiesce.json", self.server)))["paused_by"].is_array()
    }
}

/// The content of a JSON file; null if there is none.
fn read(path: PathBuf) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default()
}

/// The directories in `/proc` of the live children of `parent` that run `program`.
fn list_children(parent: u32, program: &str) -> Vec<PathBuf> {
    let name = format!("({program})");
    let parent = parent.to_string();
    let is_child = |process: &PathBuf| {
        let stat = std::fs::read_to_string(process.join("stat")).unwrap_or_default();
        let fields: Vec<&str> = stat.split(' ').take(4).collect();
        matches!(fields[..], [_, its_name, state, its_parent] if its_name == name && state != "Z" && its_parent == parent)
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().map(|process| process.path()).filter(is_child).collect()
}
