//! One guest and its network, shared with the `real_guest` tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{
    GuestSpec, ImageFormat, ImageRef, NetworkId, NetworkSpec, NetworkState, Nic, PortId, PortState, RemoteState,
    Subnet, Volume, VolumeId,
};

pub(crate) fn spec() -> GuestSpec {
    let id = |text: &str| text.parse().expect("a UUID");
    GuestSpec {
        nics: vec![Nic {
            port: "11111111-1111-4111-8111-111111111111".parse::<PortId>().expect("a UUID"),
            network: "22222222-2222-4222-8222-222222222222".parse::<NetworkId>().expect("a UUID"),
            mac: "fa:16:3e:00:00:01".into(),
            mtu: 1500,
        }],
        meta_data: r#"{"uuid": "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f", "hostname": "tiny", "name": "tiny"}"#.into(),
        network_data: "{}".into(),
        config_drive: true,
        ..GuestSpec::minimal(
            id("6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f"),
            "one".into(),
            ImageRef {
                sha256: "ab".repeat(32),
                format: ImageFormat::Qcow2,
                size_bytes: 1,
                virtual_size_bytes: 1,
                packed: false,
            },
        )
    }
}

pub(crate) fn network(guest: &GuestSpec) -> NetworkState {
    let nic = &guest.nics[0];
    let subnet = |cidr: &str, gateway: &str| Subnet {
        gateway: Some(gateway.parse().expect("an address")),
        ..Subnet::minimal(cidr.parse().expect("a range"))
    };
    let spec_of_network = NetworkSpec {
        subnets: vec![subnet("10.9.0.0/24", "10.9.0.1"), subnet("fd00:9::/64", "fd00:9::1")],
        ..NetworkSpec::minimal(nic.network, "net".into(), 1500)
    };
    NetworkState {
        version: 1,
        spec: Arc::new(spec_of_network),
        ports: [Arc::new(PortState {
            addresses: ["10.9.0.5/24", "fd00:9::5/64"].map(|text| text.parse().expect("an address")).to_vec(),
            host_name: "tiny".into(),
            ..PortState::minimal(nic.port, nic.network, guest.id, nic.mac.clone())
        })]
        .into(),
        groups: BTreeMap::new(),
        remote: RemoteState::default(),
    }
}

pub(crate) fn volume(id: VolumeId) -> Volume {
    Volume::minimal(id, 1)
}
