//! A real guest from its image to its removal through the public API, with the agent replaced in between.
//!
//! Needs QEMU and the guest image `tiny`; the failure message names whichever is missing.

#![expect(clippy::unwrap_used, reason = "a test fails by it")]

mod console_session;
mod encrypted;
#[path = "../../src/tests_support/fixtures.rs"]
mod fixtures;
mod nbd_export;
mod nics;
mod scsi;
mod volumes;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::{
    DriverError, GuestId, GuestSpec, Hypervisor, ImageFormat, ImageRef, ImageSource, NetworkId, NetworkState, Nic,
    ObservedState, PortId, Run, StopCause, Watcher,
};
use driver_qemu::{Config, Networking, QemuDriver, Share};
use qemu::accel::Acceleration;
use qemu::tools::Tools;
use world::World;

const BOOT: Duration = Duration::from_secs(300);

struct File(PathBuf);

#[async_trait]
impl ImageSource for File {
    async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<(), DriverError> {
        std::fs::copy(&self.0, into).map(drop).map_err(|error| DriverError::Failed(error.to_string().into()))
    }
}

struct EndRecorder(tokio::sync::mpsc::UnboundedSender<(GuestId, Run, StopCause)>);

impl Watcher for EndRecorder {
    fn ended(&self, guest: GuestId, run: Run, cause: StopCause) {
        self.0.send((guest, run, cause)).unwrap();
    }

    fn stalled(&self, _: GuestId, _: Run, _: Option<driver::Failure>) {}

    fn changed(&self) {}
}

/// The image `tiny`, as built by `cargo xtask`.
fn tiny() -> PathBuf {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/guest/tiny.qcow2");
    let path = std::env::var_os("MAINSTAY_TINY").map_or(built, PathBuf::from);
    assert!(
        path.exists(),
        "{} is missing: build it with `cargo xtask guest-image`, or name one in MAINSTAY_TINY",
        path.display()
    );
    path
}

fn describe(path: &Path) -> ImageRef {
    let bytes = std::fs::read(path).unwrap();
    ImageRef {
        sha256: hex::encode(ring::digest::digest(&ring::digest::SHA256, &bytes)),
        format: ImageFormat::Qcow2,
        size_bytes: bytes.len() as u64,
        virtual_size_bytes: u64::from_be_bytes(bytes[24..32].try_into().unwrap()),
        packed: false,
    }
}

fn spec(world: &World, image: ImageRef) -> (GuestSpec, NetworkState) {
    let id = GuestId::random(world);
    let nic = Nic { port: PortId::random(world), network: NetworkId::random(world), ..fixtures::spec().nics.remove(0) };
    let spec = GuestSpec {
        id,
        image,
        nics: vec![nic],
        meta_data: format!(r#"{{"uuid": "{id}", "hostname": "named-by-drive", "name": "named-by-drive"}}"#),
        user_data: b"#!/bin/sh\nip -4 addr show | sed -n 's/.*inet 10.9/address: 10.9/p' > /dev/ttyS0\n".to_vec(),
        ..fixtures::spec()
    };
    // IPv4 only.
    let mut network = fixtures::network(&spec);
    Arc::make_mut(&mut network.spec).subnets.truncate(1);
    let port = Arc::make_mut(&mut network.ports[0]);
    port.addresses.truncate(1);
    port.host_name = "named-by-drive".into();
    (spec, network)
}

async fn open(world: &World, dir: &Path, networking: Networking) -> QemuDriver {
    let config = Config {
        state_dir: dir.to_path_buf(),
        boot_id: "a boot".into(),
        tools: Tools::default(),
        networking,
        share: Share::default(),
        acceleration: Acceleration::default(),
        processor: None,
        withheld_cpu_flags: Vec::new(),
    };
    QemuDriver::open(world.clone(), config).await.unwrap()
}

async fn wait_for_console(world: &World, driver: &QemuDriver, guest: GuestId, text: &str) {
    let seen = async {
        while !driver.console(guest, 1 << 20).await.unwrap().contains(text) {
            world.sleep(Duration::from_millis(50)).await;
        }
    };
    if world.timeout(BOOT, seen).await.is_err() {
        panic!("no {text:?} on the console: {}", driver.console(guest, 4000).await.unwrap());
    }
}

/// Command lines and users of all processes that name the guest.
fn processes(guest: GuestId) -> Vec<(u32, u32)> {
    use std::os::unix::fs::MetadataExt;
    let marker = format!("guest={guest}-run-");
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if String::from_utf8_lossy(&line).contains(&marker) {
            found.push((entry.file_name().to_str().unwrap().parse().unwrap(), entry.metadata().unwrap().uid()));
        }
    }
    found
}

/// Kills the guest's process if the test fails to.
struct Cleanup(GuestId);

impl Drop for Cleanup {
    fn drop(&mut self) {
        for (pid, _) in processes(self.0) {
            let process = rustix::process::Pid::from_raw(pid as i32).unwrap();
            let _it_may_have_ended = rustix::process::kill_process(process, rustix::process::Signal::KILL);
        }
    }
}

/// The tag of this test's devices on the node.
const TAG: &str = "qdrv";

/// The network of a node: its own as root, QEMU's user mode otherwise.
fn networking() -> Networking {
    if root() { Networking::Node(node_net::Config { tag: TAG.into(), node: None }) } else { Networking::User }
}

fn root() -> bool {
    rustix::process::geteuid().is_root()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_guest_outlives_its_agent_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (spec, network) = spec(&world, describe(&source.0));
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    if root() {
        node_net::destroy_all(TAG).unwrap();
    }

    // The first agent builds and starts it; each step is idempotent.
    let agent = open(&world, dir.path(), networking()).await;
    agent.watch(Arc::new(EndRecorder(sender.clone())));
    agent.driver().network.ensure_network(&network).await.unwrap();
    for _ in 0..2 {
        agent.ensure_prepared(&spec, &source).await.unwrap();
    }
    for _ in 0..2 {
        agent.ensure_running(&spec, Run(1)).await.unwrap();
    }
    let before = processes(guest);
    assert_eq!(before.len(), 1, "one process to a guest");
    assert!(!root() || before[0].1 >= 2_000_000_000, "it runs under a user of its own");

    // Another takes over while it boots, and finds the same process.
    drop(agent);
    let agent = open(&world, dir.path(), networking()).await;
    agent.watch(Arc::new(EndRecorder(sender.clone())));
    agent.driver().network.ensure_network(&network).await.unwrap();
    let found = agent.find().await.unwrap();
    assert_eq!((found.len(), found[0].guest, found[0].observed), (1, guest, ObservedState::Running(Run(1))));
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    assert!(
        matches!(agent.ensure_running(&spec, Run(0)).await, Err(DriverError::Refused(_))),
        "an earlier run is over"
    );
    wait_for_console(&world, &agent, guest, "address: 10.9.0.5").await;
    wait_for_console(&world, &agent, guest, "named-by-drive login:").await;
    assert_eq!(processes(guest), before);

    agent.ensure_paused(guest, true).await.unwrap();
    assert_eq!(agent.find().await.unwrap()[0].observed, ObservedState::Paused(Run(1)));
    let export = dir.path().join("export.qcow2");
    agent.export_disk(guest, &export).await.unwrap();
    agent.ensure_paused(guest, false).await.unwrap();
    let exported = describe(&export);
    assert_eq!(exported.virtual_size_bytes, 1 << 30);
    assert!(
        exported.size_bytes > spec.image.size_bytes / 2 && exported.size_bytes < 300 << 20,
        "{} bytes",
        exported.size_bytes
    );

    // A stop by the power button is not reported to the watcher; a kill from outside is.
    agent.ensure_stopped(guest, Some(Duration::from_secs(30))).await.unwrap();
    assert_eq!(processes(guest), []);
    assert_eq!(agent.find().await.unwrap()[0].observed, ObservedState::Stopped);
    assert!(agent.console(guest, 4096).await.unwrap().contains("Power down"), "the guest OS shut down by itself");
    agent.ensure_running(&spec, Run(2)).await.unwrap();
    let process = rustix::process::Pid::from_raw(processes(guest)[0].0 as i32).unwrap();
    rustix::process::kill_process(process, rustix::process::Signal::KILL).unwrap();
    let event = world.timeout(Duration::from_secs(10), receiver.recv()).await.unwrap().unwrap();
    assert_eq!(
        event,
        (
            guest,
            Run(2),
            StopCause::Died(driver::failure!(GuestProcessEnded, "its QEMU process was killed by signal 9"))
        )
    );

    for _ in 0..2 {
        agent.ensure_absent(guest).await.unwrap();
    }
    agent.driver().network.ensure_no_network(network.spec.id).await.unwrap();
    assert_eq!(agent.find().await.unwrap(), []);
    assert_eq!(std::fs::read_dir(dir.path().join("guests")).unwrap().count(), 0);
    let groups = ["", "memory/", "cpu/", "pids/", "unified/"]
        .map(|part| PathBuf::from(format!("/sys/fs/cgroup/{part}mainstay/{guest}")));
    assert!(groups.iter().all(|group| !group.exists()), "no control group is left");
    assert!(receiver.try_recv().is_err(), "nothing else was reported");
}

#[tokio::test]
async fn guest_reports_power_off_and_failed_starts_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let _cleanup = Cleanup(spec.id);
    spec.user_data = [&spec.user_data[..], b"echo off it goes > /dev/ttyS0\npoweroff\n"].concat();
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.watch(Arc::new(EndRecorder(sender)));
    agent.driver().network.ensure_network(&network).await.unwrap();
    let unprepared = agent.ensure_running(&spec, Run(1)).await;
    assert!(matches!(&unprepared, Err(DriverError::Failed(text)) if text.contains("not prepared")), "{unprepared:?}");

    agent.ensure_prepared(&spec, &source).await.unwrap();
    let mac = std::mem::replace(&mut spec.nics[0].mac, "not a mac".into());
    match agent.ensure_running(&spec, Run(1)).await {
        Err(DriverError::Refused(text)) => assert!(text.contains("mac"), "{text}"),
        other => panic!("{other:?}"),
    }
    spec.nics[0].mac = mac;
    agent.ensure_running(&spec, Run(2)).await.unwrap();
    let event = world.timeout(BOOT, receiver.recv()).await.unwrap().unwrap();
    assert_eq!(event, (spec.id, Run(2), StopCause::PoweredOff));
    let console = agent.console(spec.id, 1 << 20).await.unwrap();
    assert!(console.contains("address: 10.9.0.5") && console.contains("off it goes"), "{console}");
    assert_eq!(agent.find().await.unwrap()[0].observed, ObservedState::Stopped);

    let export = dir.path().join("export.qcow2");
    agent.export_disk(spec.id, &export).await.unwrap();
    assert!(describe(&export).size_bytes > spec.image.size_bytes / 2);
    agent.ensure_absent(spec.id).await.unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("guests")).unwrap().count(), 0);
}

/// The image has no UEFI boot loader. The firmware reports that on the console, which shows that it runs and has probed
/// the disk.
#[tokio::test]
async fn guest_with_uefi_and_other_devices_keeps_its_hardware() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let _cleanup = Cleanup(spec.id);
    let wanted =
        [("hw_firmware_type", "uefi"), ("hw_disk_bus", "scsi"), ("hw_vif_model", "e1000"), ("hw_machine_type", "q35")];
    spec.hardware = wanted.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    let recorded = || std::fs::read_to_string(dir.path().join(format!("guests/{}/hardware.json", spec.id))).unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let first = recorded();
    assert!(first.contains("pc-q35-") && first.contains("scsi"), "{first}");
    wait_for_console(&world, &agent, spec.id, "BdsDxe: ").await;
    agent.ensure_stopped(spec.id, None).await.unwrap();
    agent.ensure_running(&spec, Run(2)).await.unwrap();
    assert_eq!(recorded(), first);
    agent.check_disks(&spec).unwrap();
    agent.ensure_absent(spec.id).await.unwrap();
    assert!(agent.check_disks(&spec).unwrap_err().to_string().contains("root disk"));

    spec.hardware.insert("hw_disk_bus".into(), "punched cards".into());
    match agent.ensure_prepared(&spec, &source).await {
        Err(DriverError::Refused(text)) => assert!(text.contains("hw_disk_bus"), "{text}"),
        other => panic!("{other:?}"),
    }
    agent.ensure_absent(spec.id).await.unwrap();
}

/// A disk of another hypervisor, compressed: unpacked, converted, and booted.
#[tokio::test]
async fn guest_boots_from_a_compressed_vmdk() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let convert =
        "qemu-img convert -f qcow2 -O vmdk -o subformat=streamOptimized \"$0\" disk.vmdk && gzip -1 disk.vmdk";
    let converted =
        std::process::Command::new("sh").args(["-ec", convert]).arg(tiny()).current_dir(dir.path()).status();
    assert!(converted.unwrap().success());
    let source = File(dir.path().join("disk.vmdk.gz"));
    let virtual_size_bytes = describe(&tiny()).virtual_size_bytes;
    let image = ImageRef { format: ImageFormat::Vmdk, packed: true, virtual_size_bytes, ..describe(&source.0) };
    let (spec, network) = spec(&world, image);
    let _cleanup = Cleanup(spec.id);
    let agent = open(&world, &dir.path().join("node"), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    wait_for_console(&world, &agent, spec.id, "named-by-drive login:").await;
    agent.ensure_absent(spec.id).await.unwrap();
}

/// Successive agents are killed while starting the guest; each next agent continues from the state it finds, and there
/// is exactly one process.
#[test]
fn agents_killed_during_a_start_never_start_two_guests() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    if let (Ok(dir), Ok(run)) = (std::env::var("KILLED_AGENT_DIR"), std::env::var("KILLED_AGENT_RUN")) {
        return runtime.block_on(agent_to_be_killed(Path::new(&dir), Run(run.parse().unwrap())));
    }
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(runtime.handle().clone(), dir.path());
    let (spec, network) = spec(&world, describe(&tiny()));
    let _cleanup = Cleanup(spec.id);
    std::fs::write(dir.path().join("ids"), format!("{} {} {}", spec.id, spec.nics[0].port, spec.nics[0].network))
        .unwrap();
    let mut found = Vec::new();
    for (run, delay_ms) in (1..).zip([30, 60, 100, 150, 200, 250, 300, 400, 600]) {
        let mut agent = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "agents_killed_during_a_start_never_start_two_guests"])
            .env("KILLED_AGENT_DIR", dir.path())
            .env("KILLED_AGENT_RUN", run.to_string())
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        runtime.block_on(world.sleep(Duration::from_millis(delay_ms)));
        agent.kill().unwrap();
        agent.wait().unwrap();
        runtime.block_on(async {
            let agent = open(&world, &dir.path().join("state"), Networking::User).await;
            found.push(agent.find().await.unwrap().first().map(|one| one.observed));
            agent.driver().network.ensure_network(&network).await.unwrap();
            agent.ensure_prepared(&spec, &File(tiny())).await.unwrap();
            agent.ensure_running(&spec, Run(run)).await.unwrap();
            assert_eq!(processes(spec.id).len(), 1, "after {delay_ms} ms");
            // The previous agent's commands remain in effect for the next one: odd runs keep running.
            if run % 2 == 0 {
                agent.ensure_stopped(spec.id, None).await.unwrap();
                assert_eq!(processes(spec.id), []);
            }
        });
    }
    println!("state found after each kill: {found:?}");
    runtime.block_on(async {
        let agent = open(&world, &dir.path().join("state"), Networking::User).await;
        agent.ensure_absent(spec.id).await.unwrap();
        assert_eq!((processes(spec.id), agent.find().await.unwrap()), (vec![], vec![]));
    });
    assert!(
        found.iter().any(|one| matches!(one, Some(ObservedState::Running(_)))),
        "no kill came after a start: {found:?}"
    );
}

async fn agent_to_be_killed(dir: &Path, run: Run) {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir);
    let (mut spec, mut network) = spec(&world, describe(&tiny()));
    let ids = std::fs::read_to_string(dir.join("ids")).unwrap();
    let [guest, port, of] = ids.split(' ').collect::<Vec<_>>()[..] else { panic!("{ids}") };
    (spec.id, spec.nics[0].port, spec.nics[0].network) =
        (guest.parse().unwrap(), port.parse().unwrap(), of.parse().unwrap());
    let port = Arc::make_mut(&mut network.ports[0]);
    (port.network, port.id, port.guest) = (spec.nics[0].network, spec.nics[0].port, spec.id);
    Arc::make_mut(&mut network.spec).id = spec.nics[0].network;
    let agent = open(&world, &dir.join("state"), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &File(tiny())).await.unwrap();
    agent.ensure_running(&spec, run).await.unwrap();
    std::future::pending::<()>().await;
}
