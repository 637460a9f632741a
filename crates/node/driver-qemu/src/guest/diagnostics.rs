//! Evidence of guest starts: QEMU's version, command line and own output.
//!
//! The undo of a failed build removes the guest's directory, so a failed start is copied to `failed-starts`. The command
//! line contains no secret, because keys are passed as descriptors. The serial console is never read here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::hardware::Hardware;
use driver::{CEPH, Diagnostics, DriverError, GuestId, GuestStart, Run};
use qemu::tools::run_tool;
use qemu::{Result, files, qemu_log};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::layout::{GuestDir, Layout};

/// The latest start, in a guest's directory.
const START_FILE: &str = "start.json";
/// The number of guests whose latest failed start is retained.
const FAILED_STARTS_MAX: usize = 64;
/// The retained end of QEMU's output.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;
const VERSION_WAIT_MAX: Duration = Duration::from_millis(1500);
const VERSION_CHARS_MAX: usize = 300;
/// An agent's own `PATH` often lacks the directories of administration commands.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StartRecord {
    run: u64,
    time_us: u64,
    version: String,
    command_line: Vec<String>,
    output: String,
    error: Option<String>,
}

impl StartRecord {
    /// `None` also if the file is damaged: it is only evidence.
    fn read(path: &Path) -> Option<StartRecord> {
        files::read(path).ok().flatten()
    }

    /// The latest start of the guest in `dir`, with the output so far.
    fn latest(dir: &GuestDir) -> Option<StartRecord> {
        let record = StartRecord::read(&dir.join(START_FILE))?;
        let output = qemu_log(dir.path()).last(OUTPUT_BYTES_MAX).unwrap_or_default();
        Some(StartRecord { output: String::from_utf8_lossy(&output).into_owned(), ..record })
    }

    fn of(self, guest: GuestId) -> GuestStart {
        let StartRecord { time_us, version, command_line, output, error, .. } = self;
        GuestStart { guest, time_us, version, command_line, output, error }
    }
}

/// The starts that are recorded in a driver's directory, in the order of [`Diagnostics::starts`]. It only reads files, so
/// the agent may be running or stopped.
pub fn stored_starts(state_dir: &Path) -> Vec<GuestStart> {
    let Ok(layout) = Layout::at(state_dir) else { return Vec::new() };
    let failed = files::ids_in::<GuestId>(&failed_starts(&layout)).unwrap_or_default();
    let mut starts: Vec<_> = failed.into_iter().filter_map(|guest| failed_start(&layout, guest)).collect();
    starts.sort_by_key(|start| std::cmp::Reverse(start.time_us));
    let guests = layout.all_guests().unwrap_or_default().into_iter();
    starts.extend(guests.filter_map(|guest| Some(StartRecord::latest(&layout.guest(guest))?.of(guest))));
    starts
}

/// The latest failed start of `guest`, if it is retained.
pub(crate) fn failed_start(layout: &Layout, guest: GuestId) -> Option<GuestStart> {
    Some(StartRecord::read(&failed_starts(layout).join(guest.to_string()))?.of(guest))
}

fn failed_starts(layout: &Layout) -> PathBuf {
    layout.root().join("failed-starts")
}

/// Stores `record` durably, after removing the oldest files to stay within the limit.
fn store_failed_start(layout: &Layout, guest: GuestId, record: &StartRecord) -> std::io::Result<()> {
    let dir = failed_starts(layout);
    std::fs::create_dir_all(&dir)?;
    let stored = std::fs::read_dir(&dir)?.filter_map(|entry| {
        let entry = entry.ok()?;
        Some((entry.metadata().ok()?.modified().ok()?, entry.path()))
    });
    let mut stored: Vec<_> = stored.collect();
    stored.sort();
    for (_, path) in stored.iter().rev().skip(FAILED_STARTS_MAX - 1) {
        files::remove_if_exists(path)?;
    }
    files::write(&dir.join(guest.to_string()), record)
}

impl Guests {
    /// Records the arguments with which QEMU is about to start. A start waits for no sync of this, and does not fail
    /// without it.
    pub(crate) fn record_start(&self, dir: &GuestDir, run: Run, arguments: &[String]) {
        let record = StartRecord {
            run: run.0,
            time_us: self.world.wall().as_micros(),
            version: self.last_known_version(),
            command_line: [&[self.tools.qemu.display().to_string()], arguments].concat(),
            ..StartRecord::default()
        };
        let encoded = serde_json::to_vec(&record).expect("strings and numbers serialize to JSON");
        if let Err(error) = std::fs::write(dir.join(START_FILE), encoded) {
            tracing::debug!(%error, "the command line of a guest cannot be recorded");
        }
    }

    /// Retains the evidence of a failed start, if it got as far as QEMU.
    pub(crate) async fn retain_failed_run(&self, guest: GuestId, run: Run, error: &DriverError) {
        if let Some(record) = StartRecord::latest(&self.layout.guest(guest)).filter(|record| record.run == run.0) {
            self.retain_failure(guest, record, error).await;
        }
    }

    /// [`HardwareRecord::fresh`] for a new guest. It runs QEMU, so a broken installation fails here first.
    pub(crate) async fn fresh_hardware(&self, spec: &driver::GuestSpec, wanted: &Hardware) -> Result<HardwareRecord> {
        let (guest, model) = (spec.id, self.cpu_models.choose(&spec.assignment));
        let fresh = HardwareRecord::fresh(&self.tools, wanted, &model).await;
        if let Err(error) = &fresh {
            let command_line = vec![self.tools.qemu.display().to_string(), "-machine".to_owned(), "help".to_owned()];
            self.retain_failure(guest, StartRecord { command_line, ..StartRecord::default() }, error).await;
        }
        fresh
    }

    async fn retain_failure(&self, guest: GuestId, record: StartRecord, error: &DriverError) {
        // QEMU may have been replaced since the last self-check.
        let current = self.program_version(&self.tools.qemu, "--version").await;
        let version = current.unwrap_or_else(|_| format!("unknown; last seen: {}", self.last_known_version()));
        let time_us = self.world.wall().as_micros();
        let record = StartRecord { time_us, version, error: Some(error.to_string()), ..record };
        if let Err(error) = store_failed_start(&self.layout, guest, &record) {
            tracing::warn!(server = %guest, %error, "the command line and output of a failed QEMU cannot be retained");
        }
    }

    pub(crate) async fn diagnostics(&self) -> Diagnostics {
        let programs = [
            ("qemu", self.tools.qemu.as_path(), "--version"),
            ("qemu-img", self.tools.qemu_img.as_path(), "--version"),
            ("ip", Path::new("ip"), "-V"),
            ("nft", Path::new("nft"), "--version"),
            ("wg", Path::new("wg"), "--version"),
        ];
        let mut queries = Vec::new();
        for (_, program, flag) in programs {
            queries.push(self.program_version(program, flag));
        }
        let found = futures_util::future::join_all(queries).await;
        let mut versions = BTreeMap::new();
        for ((name, ..), version) in programs.into_iter().zip(found) {
            versions.insert(name.to_owned(), version.unwrap_or_else(|error| format!("unknown: {error}")));
        }
        let kernel = std::fs::read_to_string("/proc/version");
        versions.extend(kernel.ok().map(|kernel| ("kernel".to_owned(), first_line(kernel.as_bytes()))));
        versions.extend(self.storage.ceph.as_ref().map(|ceph| (CEPH.to_owned(), ceph.release.clone())));
        let root = self.layout.root().to_path_buf();
        let starts = files::off_thread("read guest starts", move || Ok(stored_starts(&root))).await;
        Diagnostics { versions, starts: starts.unwrap_or_default() }
    }

    fn last_known_version(&self) -> String {
        let (major, minor, micro) = *self.version.lock();
        format!("{major}.{minor}.{micro}")
    }

    /// The first line that `program` prints for `flag`, or the reason for its failure.
    async fn program_version(&self, program: &Path, flag: &str) -> Result<String, String> {
        let mut command = Command::new(program);
        command.arg(flag).env("PATH", PATH).env("LC_ALL", "C");
        let output = self.world.timeout(VERSION_WAIT_MAX, run_tool(&mut command)).await;
        let output = output.map_err(|_| "it does not answer".to_owned())?.map_err(|error| error.to_string())?;
        if output.status.success() { Ok(first_line(&output.stdout)) } else { Err(first_line(&output.stderr)) }
    }
}

fn first_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output).lines().next().unwrap_or_default().chars().take(VERSION_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use driver::{Exporter, GuestSpec, Volume};
    use qemu::failed;

    use super::*;
    use crate::guest::argv::{self, Plan, VolumeBackend};
    use crate::tests_support;

    #[tokio::test]
    async fn failed_start_outlives_its_guest_within_a_limit() {
        let state = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), state.path());
        let guests = tests_support::guests(&world, state.path());
        let guest = GuestId::random(&world);
        let dir = guests.layout.guest(guest);
        std::fs::create_dir_all(dir.path()).unwrap();
        guests.record_start(&dir, Run(3), &["-m".to_owned(), "64M".to_owned()]);
        std::fs::write(dir.join("qemu.log"), "cannot allocate memory\n").unwrap();
        std::fs::write(dir.join("console.log"), "a tenant's output\n").unwrap();

        guests.retain_failed_run(guest, Run(4), &failed!("a volume is missing")).await;
        assert_eq!(failed_start(&guests.layout, guest), None, "QEMU was not started for that run");
        assert_eq!(stored_starts(state.path()).iter().map(|start| &start.error).collect::<Vec<_>>(), [&None]);
        guests.retain_failed_run(guest, Run(3), &failed!("QEMU did not start")).await;
        dir.remove().unwrap();
        let starts = stored_starts(state.path());
        let [start] = starts.as_slice() else { panic!("{starts:?}") };
        assert_eq!(start.command_line, ["qemu-system-x86_64", "-m", "64M"]);
        assert_eq!((&*start.output, start.error.as_deref()), ("cannot allocate memory\n", Some("QEMU did not start")));

        let others: Vec<_> = (0..FAILED_STARTS_MAX + 1).map(|_| GuestId::random(&world)).collect();
        for other in &others {
            store_failed_start(&guests.layout, *other, &StartRecord::default()).unwrap();
        }
        assert_eq!(stored_starts(state.path()).len(), FAILED_STARTS_MAX);
        assert!(failed_start(&guests.layout, others[FAILED_STARTS_MAX]).is_some());
    }

    #[test]
    fn command_line_has_no_key_and_no_data_of_a_tenant() {
        let exporter = Exporter { node: "n2".into(), host: "192.0.2.1".into(), port: 10809, key: "PLANTED".into() };
        let volume = "00000000-0000-4000-8000-000000000001".parse().unwrap();
        let spec = GuestSpec {
            name: "PLANTED".into(),
            meta_data: "PLANTED".into(),
            network_data: "PLANTED".into(),
            user_data: b"PLANTED".to_vec(),
            contents: vec![b"PLANTED".to_vec()],
            volumes: vec![Volume { exporter: Some(exporter.clone()), ..tests_support::volume(volume) }],
            ..tests_support::spec()
        };
        let volumes = vec![VolumeBackend::Nbd(exporter, 20)];
        let plan = Plan { volumes, secrets: vec![Some(21)], key: Some(22), ..tests_support::plan(&spec) };
        let line = argv::argv(&plan, &mut tests_support::hardware_record()).join(" ");
        assert!(line.contains("192.0.2.1") && line.contains("/proc/self/fd/21") && line.contains("/proc/self/fd/22"));
        assert!(!line.contains("PLANTED"), "{line}");
    }
}
