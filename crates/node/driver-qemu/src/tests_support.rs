//! Helpers of this crate's tests.

mod fixtures;
mod real_guest;

use std::collections::BTreeMap;
use std::path::Path;

use driver::hardware::Hardware;
use driver::{GuestSpec, Run};
use qemu::accel::{Accel, Acceleration};
use qemu::tools::Tools;
use world::World;

use crate::guest::argv::{Netdev, Plan, fd};
use crate::guest::guests::Guests;
use crate::guest::hardware::{DEFAULT_CPU_MODEL, HardwareRecord};
use crate::share::Share;
use crate::{Config, Networking};

pub(crate) use fixtures::{network, spec, volume};
pub(crate) use real_guest::{halting_guest, in_agent};

/// The guests of a driver with user-mode networking and all state below `dir`.
pub(crate) fn guests(world: &World, dir: &Path) -> Guests {
    let config = Config {
        state_dir: dir.to_path_buf(),
        boot_id: "a boot".into(),
        tools: Tools::default(),
        networking: Networking::User,
        share: Share::default(),
        acceleration: Acceleration::default(),
        processor: None,
        withheld_cpu_flags: Vec::new(),
    };
    let net = crate::net::open(world, &config).expect("the network of QEMU itself needs nothing");
    Guests::open(world.clone(), config, net, (7, 2, 0)).expect("a directory that can be written")
}

/// Reruns this crate's test `name` as root in new mount, pid and `more` namespaces, after running `prepare`. Processes
/// that it leaves running end with it. Returns `false` inside those namespaces.
pub(crate) fn rerun_in_namespaces(name: &str, more: &str, prepare: &str) -> bool {
    const INSIDE: &str = "MAINSTAY_TEST_INSIDE";
    if std::env::var_os(INSIDE).is_some() {
        return false;
    }
    let mut inside = std::process::Command::new("unshare");
    inside.args([
        "--map-root-user",
        "--mount-proc",
        "--pid",
        "--fork",
        "--kill-child",
        more,
        "sh",
        "-c",
        &format!("{prepare} && exec \"$@\""),
        "sh",
    ]);
    inside.arg(std::env::current_exe().expect("a test is a program")).args(["--nocapture", "--exact", name]);
    let done = inside.env(INSIDE, "1").output().expect("`unshare` is part of the base system");
    let output = [done.stdout, done.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    // A name that matches no test succeeds too.
    assert!(done.status.success() && output.contains(" 1 passed;"), "{output}");
    true
}

/// The hardware of a guest that is about to start for the first time.
pub(crate) fn hardware_record() -> HardwareRecord {
    HardwareRecord {
        version: 1,
        io: None,
        machine: "pc-i440fx-7.2".into(),
        processor: DEFAULT_CPU_MODEL.into(),
        cpu_flags: <_>::default(),
        cpu_layout: <_>::default(),
        slots: BTreeMap::new(),
        units: BTreeMap::new(),
        ports: BTreeMap::new(),
        has_expansion_bridges: false,
        cd_drives: Vec::new(),
        is_image_ejected: false,
    }
}

/// A start of `spec` under TCG, with a config drive and one tap.
pub(crate) fn plan(spec: &GuestSpec) -> Plan<'_> {
    let netdevs = vec![Netdev::Tap { queues: vec![fd::TAPS], vhost: Vec::new() }];
    Plan {
        firmware: <_>::default(),
        rescue: None,
        local_disks: Vec::new(),
        awaits_memory: false,
        passthrough: Vec::new(),
        file_io: BTreeMap::new(),
        spec,
        wanted: Hardware::default(),
        run: Run(7),
        accel: Accel::Tcg,
        config_drive: true,
        netdevs,
        volumes: Vec::new(),
        secrets: Vec::new(),
        key: None,
    }
}
