//! One guest and its network, shared with the `real_guest` tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::hardware::Properties;
use driver::{
    GuestSpec, ImageFormat, ImageRef, NetworkId, NetworkSpec, NetworkState, Nic, PortId, PortState, RemoteState,
    Subnet, Volume, VolumeId,
};

pub(crate) fn spec() -> GuestSpec {
    let id = |text: &str| text.parse().expect("a UUID");
    GuestSpec {
        placement_epoch: 0,
        migration_state: <_>::default(),
        rescue: None,
        is_flat: false,
        local_disks: Vec::new(),
        assignment: driver::Assignment::default(),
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

pub(crate) fn network(guest: &GuestSpec) -> NetworkState {
    let nic = &guest.nics[0];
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
        ports: [Arc::new(PortState {
            id: nic.port,
            network: nic.network,
            guest: guest.id,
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
            dhcpv6_options: Vec::new(),
            stateless: false,
            floating: Vec::new(),
            qos: None,
            trunk: None,
        })]
        .into(),
        groups: BTreeMap::new(),
        remote: RemoteState::default(),
    }
}

pub(crate) fn volume(id: VolumeId) -> Volume {
    let (image, limits, pool, copy_of, exporter, encryption) = <_>::default();
    Volume {
        id,
        gib: 1,
        image,
        fresh: false,
        is_root: false,
        limits,
        pool,
        attachment_epoch: 0,
        copy_of,
        exporter,
        encryption,
        is_read_only: false,
        is_cdrom: false,
        boot_index: None,
        is_server_disk: false,
        bus: <_>::default(),
    }
}
