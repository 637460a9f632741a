//! One guest and its network, for this crate's tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use driver::hardware::{Hardware, Properties};
use driver::{
    GuestSpec, ImageFormat, ImageRef, NetworkId, NetworkSpec, NetworkState, Nic, PortId, PortState, RemoteState, Run,
    Subnet,
};
use qemu::accel::{Accel, Acceleration};
use qemu::tools::Tools;
use world::World;

use crate::guest::argv::{Netdev, Plan, fd};
use crate::guest::guests::Guests;
use crate::guest::hardware::{DEFAULT_CPU_MODEL, HardwareRecord};
use crate::share::Share;
use crate::{Config, Networking};

pub(crate) fn spec() -> GuestSpec {
    let id = |text: &str| text.parse().expect("a UUID");
    GuestSpec {
        placement_epoch: 0,
        migration_state: <_>::default(),
        rescue: None,
        is_flat: false,
        id: id("6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f"),
        name: "one".into(),
        vcpus: 1,
        memory_mib: 128,
        disk_gib: 1,
        image: ImageRef {
            sha256: "ab".repeat(32),
            format: ImageFormat::Qcow2,
            size_bytes: 1,
            virtual_size_bytes: 1,
            packed: false,
        },
        nics: vec![Nic {
            port: "11111111-1111-4111-8111-111111111111".parse::<PortId>().expect("a UUID"),
            network: "22222222-2222-4222-8222-222222222222".parse::<NetworkId>().expect("a UUID"),
            mac: "fa:16:3e:00:00:01".into(),
            mtu: 1500,
        }],
        meta_data: r#"{"uuid": "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f", "hostname": "tiny", "name": "tiny"}"#.into(),
        network_data: "{}".into(),
        user_data: Vec::new(),
        contents: Vec::new(),
        config_drive: true,
        hardware: Properties::new(),
        volumes: Vec::new(),
    }
}

/// A driver with user-mode networking and all state below `dir`.
pub(crate) fn config(dir: &Path) -> Config {
    Config {
        state_dir: dir.to_path_buf(),
        boot_id: "a boot".into(),
        tools: Tools::default(),
        networking: Networking::User,
        share: Share::default(),
        acceleration: Acceleration::default(),
        processor: None,
    }
}

/// Its guests.
pub(crate) fn guests(world: &World, dir: &Path) -> Guests {
    let config = config(dir);
    let net = crate::net::open(world, &config.networking).expect("the network of QEMU itself needs nothing");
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
        machine: "pc-i440fx-7.2".into(),
        processor: DEFAULT_CPU_MODEL.into(),
        slots: BTreeMap::new(),
    }
}

/// A start of `spec` under TCG, with a config drive and one tap.
pub(crate) fn plan(spec: &GuestSpec) -> Plan<'_> {
    let netdevs = vec![Netdev::Tap(fd::TAPS)];
    Plan {
        rescue: None,
        awaits_memory: false,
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

pub(crate) fn network(nic: &Nic) -> NetworkState {
    let subnet = |cidr: &str, gateway: &str| Subnet {
        cidr: cidr.parse().expect("a range"),
        gateway: Some(gateway.parse().expect("an address")),
        dhcp: true,
        dhcpv6: false,
        managed: false,
        leased: false,
        dns: Vec::new(),
        routes: Vec::new(),
    };
    let spec_of_network = NetworkSpec {
        id: nic.network,
        name: "net".into(),
        mtu: 1500,
        subnets: vec![subnet("10.9.0.0/24", "10.9.0.1"), subnet("fd00:9::/64", "fd00:9::1")],
        routers: Vec::new(),
        host_access: false,
        host_address: None,
        segment: None,
        domain: String::new(),
    };
    NetworkState {
        version: 1,
        spec: Arc::new(spec_of_network),
        ports: vec![Arc::new(PortState {
            id: nic.port,
            network: nic.network,
            guest: spec().id,
            mac: nic.mac.clone(),
            addresses: ["10.9.0.5/24", "fd00:9::5/64"].map(|text| text.parse().expect("an address")).to_vec(),
            allowed_pairs: Vec::new(),
            host_name: "tiny".into(),
            domain: String::new(),
            project: String::new(),
            secured: true,
            rules: Vec::new(),
            metadata: driver::Documents::default(),
            dhcp_options: Vec::new(),
            floating: Vec::new(),
        })],
        groups: BTreeMap::new(),
        remote: RemoteState::default(),
    }
}
