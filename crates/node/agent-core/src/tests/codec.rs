//! Every kind of entry and network round-trips through its encoding.

use std::sync::Arc;
use std::time::Duration;

use driver::network::RouterInterface;
use driver::port::AllowedPair;
use driver::{
    Direction, GroupId, GroupState, GuestSpec, ImageId, NetworkSpec, PortState, Protocol, Remote, Rule, Run, Subnet,
    Volume, VolumeLocation,
};
use node_spec::{FloatingAddress, Gateway, RouterState, VersionedState};
use prost::Message;
use proto::agent::state::v1::Record;
use world::ids::uuid::Uuid;

use super::model::{disk, guest, network, network_at, nic, port_at, spec, volume};
use crate::{
    Action, ActionBegun, Entry, Epoch, GuestAction, GuestStatus, OperationId, Outcome, PortAction, PowerState, Step,
    Subject, VolumeAction,
};

fn full_network() -> VersionedState<NetworkSpec> {
    let value = NetworkSpec {
        subnets: vec![Subnet {
            cidr: "fd00::/64".parse().unwrap(),
            gateway: Some("fd00::1".parse().unwrap()),
            dhcp: true,
            dhcpv6: true,
            managed: true,
            leased: true,
            dns: vec!["1.1.1.1".parse().unwrap()],
            routes: vec![("10.1.0.0/16".parse().unwrap(), "10.0.0.9".parse().unwrap())],
        }],
        routers: vec![RouterInterface {
            router: "r".into(),
            address: "10.0.0.1/24".parse().unwrap(),
            mac: "aa".into(),
        }],
        host_access: true,
        host_address: Some("10.0.0.2".parse().unwrap()),
        segment: Some(0x00ab_cdef),
        uplink: Some(driver::network::Uplink { bridge: "br-ex".into(), vlan: Some(42), node: "n1".into() }),
        domain: "example.org".into(),
        ..(*network_at(1, 7).value).clone()
    };
    VersionedState { revision: 7, value: Arc::new(value) }
}

fn group(number: u128) -> GroupId {
    GroupId::from_uuid(Uuid::from_u128(number))
}

fn full_port() -> VersionedState<PortState> {
    let protocols = [
        Protocol::Any,
        Protocol::Tcp(22, 65535),
        Protocol::Udp(1, 2),
        Protocol::Icmp(Some(0), None),
        Protocol::Icmp(None, Some(255)),
        Protocol::Number(47),
    ];
    let remotes = [Remote::Any, Remote::Prefix("10.0.0.0/8".parse().unwrap()), Remote::Group(group(4))];
    let rules = protocols.into_iter().zip(remotes.into_iter().cycle()).enumerate();
    let rules = rules.map(|(at, (protocol, remote))| Rule {
        direction: if at % 2 == 0 { Direction::Ingress } else { Direction::Egress },
        ipv6: at % 3 == 0,
        protocol,
        remote,
    });
    let value = PortState {
        addresses: vec!["10.0.0.5/24".parse().unwrap()],
        allowed_pairs: vec![pair("10.0.0.6/32", None)],
        rules: rules.collect(),
        metadata: [("latest/x", &[0, 255][..]), ("latest/empty", &[])].into_iter().collect(),
        ..(*port_at(11, 8, "g").value).clone()
    };
    VersionedState { revision: 8, value: Arc::new(value) }
}

/// A port without rare fields, with a document of this size.
fn plain_port(document_bytes: usize) -> VersionedState<PortState> {
    let metadata = [("latest/x", vec![7_u8; document_bytes]), ("", Vec::new())].into_iter().collect();
    let port = PortState {
        allowed_pairs: Vec::new(),
        dhcpv6_options: Vec::new(),
        stateless: false,
        qos: None,
        trunk: None,
        metadata,
        ..(*port_with_foreign_pair().value).clone()
    };
    VersionedState::new(300, port)
}

fn pair(address: &str, mac: Option<&str>) -> AllowedPair {
    AllowedPair { address: address.parse().unwrap(), mac: mac.map(str::to_owned) }
}

fn port_with_foreign_pair() -> VersionedState<PortState> {
    let allowed_pairs = vec![pair("10.0.0.6/32", None), pair("fd00::/64", Some("02:00:00:00:00:07"))];
    let (domain, project) = ("example.net".into(), "p1".into());
    VersionedState::new(
        9,
        PortState {
            allowed_pairs,
            domain,
            project,
            stateless: true,
            qos: Some(Box::new(node_spec::qos::PortQos {
                ingress: node_spec::qos::BandwidthLimit::new(1000, 80),
                egress: None,
                dscp: Some(0),
            })),
            dhcpv6_options: vec![driver::Dhcpv6Option { code: 1000, value: vec![0, 255] }],
            ..(*full_port().value).clone()
        },
    )
}

fn full_group() -> VersionedState<GroupState> {
    let members = ["10.0.0.5/32", "10.1.0.0/16", "10.2.0.9/32", "fd00::/64", "fd00::1/128"];
    let members = members.into_iter().map(|member| member.parse().unwrap()).collect();
    VersionedState { revision: 9, value: Arc::new(GroupState { id: group(4), members }) }
}

pub(super) fn router() -> VersionedState<RouterState> {
    let marking = |mark: u8| Some(node_spec::qos::PortQos { dscp: Some(mark), ..Default::default() });
    let gateway = Gateway {
        bridge: Some("br-ex".into()),
        vlan: Some(7),
        mac: "02:00:00:00:00:08".into(),
        addresses: vec!["203.0.113.10/24".parse().unwrap()],
        next_hops: vec!["203.0.113.1".parse().unwrap(), "fe80::1".parse().unwrap()],
        snat: true,
        gateway_node: Some(3),
        mtu: 1500,
        qos: marking(8),
        forwardings: vec![node_spec::forwarding::PortForwarding {
            address: "203.0.113.51".parse().unwrap(),
            fixed: "10.0.0.51".parse().unwrap(),
            ports: node_spec::forwarding::PortMapping::decode(true, (80, 82), (90, 92)).unwrap(),
            qos: marking(10),
        }],
        floating: vec![FloatingAddress {
            address: "203.0.113.50".parse().unwrap(),
            fixed: "10.0.0.50".parse().unwrap(),
            router: "r".into(),
            qos: marking(12),
        }],
    };
    let value = RouterState {
        id: "r".into(),
        segment: Some(7),
        networks: vec![network(1)],
        node_index: Some(1),
        peers: [(3, "n3".to_owned())].into(),
        has_network_peers: true,
        gateway: Some(gateway),
        gateway_network: None,
        routes: vec![("10.8.0.0/16".parse().unwrap(), "10.0.0.9".parse().unwrap())],
        finders: [("10.0.0.0/24".parse().unwrap(), 3)].into(),
    };
    VersionedState::new(10, value)
}

fn full_volume() -> Volume {
    let limits = [("read_iops_sec".to_owned(), 5)].into();
    Volume {
        limits,
        pool: Some("fast".into()),
        attachment_epoch: 3,
        exporter: Some(driver::Exporter { node: "n1".into(), host: "::1".into(), port: 9, key: "ab".into() }),
        gib: 5,
        encryption: Some(driver::Encryption { bits: 256, encrypts_source: true }),
        image: Some(spec(11).image.clone()),
        is_root: true,
        is_read_only: true,
        is_cdrom: true,
        boot_index: Some(0),
        is_server_disk: true,
        bus: <_>::default(),
        ..disk(7, true)
    }
}

fn with_volumes() -> Arc<GuestSpec> {
    Arc::new(GuestSpec { volumes: vec![full_volume(), disk(8, false)], ..(*spec(11)).clone() })
}

#[test]
fn every_entry_round_trips() {
    let operation = OperationId::from_uuid(Uuid::from_u128(9));
    let image = ImageId::from_uuid(Uuid::from_u128(8));
    let (run, cause) = (Run(3), driver::failure!(GuestPanicked, "why"));
    let outcomes = [
        Outcome::Done(GuestStatus { power_state: PowerState::Running, run }),
        Outcome::Done(GuestStatus { power_state: PowerState::Absent, run: Run(0) }),
        Outcome::Refused { reason: driver::failure!(VolumeTooSmall(1, 2), "r"), left: PowerState::Stopped },
        Outcome::Abandoned { reason: "a".into() },
        // As release 0.2.0 logs it.
        Outcome::Abandoned { reason: driver::Failure::from_fields("a".into(), None) },
    ];
    let capture = driver::CaptureId::from_uuid(*volume(9).as_uuid());
    let actions = [
        Action::Guest(GuestAction::Build(spec(11))),
        Action::Guest(GuestAction::Destroy {
            networks: Vec::new(),
            volumes: Vec::new(),
            disks: crate::Disposal::RetainAs(guest(9)),
        }),
        Action::Guest(GuestAction::Destroy {
            networks: vec![network(1), network(2)],
            volumes: vec![volume(7), volume(8)],
            disks: crate::Disposal::Retain,
        }),
        Action::Guest(GuestAction::Restore(spec(11), crate::RestoreOptions { reuse_disks: true, stay_stopped: true })),
        Action::Guest(GuestAction::Start),
        Action::Guest(GuestAction::Stop(None)),
        Action::Guest(GuestAction::Stop(Some(Duration::from_millis(5)))),
        Action::Guest(GuestAction::Reboot(None)),
        Action::Guest(GuestAction::Reboot(Some(Duration::from_secs(60)))),
        Action::Guest(GuestAction::Pause),
        Action::Guest(GuestAction::Unpause),
        Action::Guest(GuestAction::Suspend),
        Action::Migration(driver::MigrationStep::Confirm),
        Action::Guest(GuestAction::Snapshot(image)),
        Action::Volume(VolumeAction::Attach(Arc::new(full_volume()))),
        Action::Volume(VolumeAction::Detach {
            volume: volume(7),
            grace: Some(Duration::from_secs(20)),
            erase: false,
            attachment_epoch: 0,
        }),
        Action::Volume(VolumeAction::Detach { volume: volume(7), grace: None, erase: true, attachment_epoch: 9 }),
        Action::Volume(VolumeAction::Grow { volume: disk(7, true).location(), gib: 1 << 40 }),
        Action::Volume(VolumeAction::Erase(VolumeLocation { volume: volume(5), pool: None })),
        Action::Volume(VolumeAction::Erase(VolumeLocation { volume: volume(5), pool: Some("fast".into()) })),
        Action::Volume(VolumeAction::Copy { from: full_volume().location(), to: Arc::new(full_volume()) }),
        Action::Volume(VolumeAction::Copy { from: disk(7, false).location(), to: Arc::new(full_volume()) }),
        Action::Volume(VolumeAction::Copy { from: full_volume().location(), to: Arc::new(disk(7, true)) }),
        Action::Volume(VolumeAction::Upload {
            volume: full_volume().location(),
            image,
            format: driver::ImageFormat::Vdi,
            unallocated: Some(full_volume().into()),
        }),
        Action::Volume(VolumeAction::Export(
            volume(5),
            driver::VolumeExport { attachment_epoch: 5, key: Some("ab".into()), node: "n2".into() },
        )),
        Action::Volume(VolumeAction::Export(
            volume(5),
            driver::VolumeExport { attachment_epoch: 5, key: None, node: String::new() },
        )),
        Action::Volume(VolumeAction::Adopt(Arc::new(driver::adoption::Adoption {
            step: driver::adoption::AdoptionStep::HandBack,
            id: driver::adoption::AdoptionId::from_uuid(*guest(8).as_uuid()),
            volume: volume(5),
            pool: "openstack:volumes".into(),
            source: driver::adoption::ForeignImage { name: "volume-6".into(), fsid: Some("cluster".into()) },
            gib: 3,
            snapshot_of: Some(volume(6)),
            attachment_epoch: 9,
        }))),
        Action::Relocation(crate::RelocationAction::Relocate(full_volume().location(), 7)),
        Action::Relocation(crate::RelocationAction::EraseCopy(full_volume().location())),
        Action::Backup(crate::BackupAction::Capture(full_volume().location(), capture)),
        Action::Backup(crate::BackupAction::Stream(Arc::new(driver::BackupJob {
            image: driver::ImageId::from_uuid(*guest(5).as_uuid()),
            volume: full_volume().location(),
            capture,
            disk_bytes: 10 << 40,
            parent: Some([7; 32]),
        }))),
        Action::Backup(crate::BackupAction::Retain(full_volume().location(), Some(capture))),
        Action::Backup(crate::BackupAction::Retain(disk(7, false).location(), None)),
        Action::Port(PortAction::Plug(Arc::new(nic(31)))),
        Action::Port(PortAction::Unplug {
            port: nic(31).port,
            network: nic(31).network,
            grace: Some(Duration::from_secs(20)),
        }),
        Action::Port(PortAction::Unplug { port: nic(31).port, network: nic(31).network, grace: None }),
    ];
    let mut entries = vec![
        Entry::Boot("b".into()),
        Entry::Format(proto::release::Format::CURRENT),
        Entry::SignedCommand(bytes::Bytes::from_static(b"signed")),
        Entry::SigningKey(bytes::Bytes::from_static(b"key")),
        Entry::Counters { floor: 4, run, generation: crate::Generation(2), watermarks: crate::Watermarks::default() },
        Entry::Network(full_network()),
        Entry::Port(full_port()),
        Entry::Port(port_with_foreign_pair()),
        Entry::Group(full_group()),
        Entry::Router(router()),
        Entry::GroupChange(node_spec::GroupChange {
            group: group(4),
            since: 9,
            revision: 10,
            added: ["10.0.0.6/32".parse().unwrap(), "10.3.0.0/16".parse().unwrap()].into_iter().collect(),
            removed: ["fd00::1/128".parse().unwrap()].into_iter().collect(),
        }),
        Entry::GroupGone(group(4)),
        Entry::Seen { operation, epoch: Epoch(2), created: 1, floor: 1 },
        Entry::RunRaised { guest: guest(1), run },
        Entry::Undoing { subject: guest(1).into(), reason: driver::failure!(VolumeTooSmall(1, 2), "r") },
        Entry::RunEnded { guest: guest(1), run, cause: cause.clone() },
        Entry::Reported { guest: guest(1), run },
        Entry::Guest { spec: spec(11), run, power_state: PowerState::Paused, unreported_end: Some((run, cause)) },
        Entry::Guest { spec: spec(11), run, power_state: PowerState::Stopped, unreported_end: None },
        Entry::Guest { spec: with_volumes(), run, power_state: PowerState::Stopped, unreported_end: None },
    ];
    entries.extend(outcomes.iter().map(|outcome| Entry::Ended {
        operation,
        step: Step(1),
        subject: guest(1).into(),
        outcome: outcome.clone(),
        networks_gone: vec![network(1)],
    }));
    let ended = outcomes.iter().cloned().enumerate().map(|(at, outcome)| (Step(u32::try_from(at).unwrap()), outcome));
    entries.push(Entry::Operation { operation, created: 1, epoch: Epoch(2), step: Step(3), ended: ended.collect() });
    entries.extend(actions.into_iter().map(|action| {
        Entry::Begun(ActionBegun {
            operation,
            epoch: Epoch(1),
            step: Step(2),
            created: 3,
            floor: 4,
            subject: action.subject(guest(5).into()),
            action,
            run,
            networks: vec![full_network()],
            ports: vec![full_port(), plain_port(200)],
        })
    }));
    entries.extend([0, 200, 20_000].map(plain_port).map(Entry::Port));
    entries.push(Entry::Port(port_at(11, 0, "")));
    for entry in entries {
        assert_eq!(crate::decode(crate::encode("node-1", &entry)), Ok(("node-1".to_owned(), entry)));
    }
}

/// The literals name every field, so that a new one fails to compile until its conversion is checked for it.
#[test]
fn encoder_writes_every_field_of_action_and_port() {
    use node_spec::message::bytes;
    use proto::agent::state::v1 as stored;
    use proto::agent::v1 as wire;

    let (port, action) = (plain_port(200), Action::Guest(GuestAction::Build(spec(11))));
    let file = |(path, content): (&str, std::borrow::Cow<'_, [u8]>)| wire::MetadataFile {
        path: path.to_owned(),
        content: content.into_owned().into(),
    };
    let port_state = wire::PortState {
        id: bytes(port.value.id.as_uuid()),
        guest: bytes(port.value.guest.as_uuid()),
        mac: port.value.mac.clone(),
        addresses: vec!["10.0.0.5/24".into()],
        allowed_pairs: Vec::new(),
        host_name: "g".into(),
        secured: true,
        rules: port.value.rules.iter().map(wire::Rule::from).collect(),
        metadata: port.value.metadata.iter().map(file).collect(),
        network: bytes(port.value.network.as_uuid()),
        revision: 300,
        dhcp_options: Vec::new(),
        dhcpv6_options: Vec::new(),
        stateless: false,
        foreign_pairs: Vec::new(),
        floating: Vec::new(),
        qos: None,
        trunk: None,
        domain: "example.net".into(),
        project: "p1".into(),
        packed_metadata: bytes::Bytes::new(),
    };
    let begun = ActionBegun {
        operation: OperationId::from_uuid(Uuid::from_u128(9)),
        epoch: Epoch(1),
        step: Step(2),
        created: 3,
        floor: 4,
        subject: action.subject(guest(11).into()),
        action,
        run: Run(5),
        networks: vec![full_network()],
        ports: vec![port.clone()],
    };
    let expected = stored::ActionBegun {
        operation: bytes(begun.operation.as_uuid()),
        epoch: 1,
        step: 2,
        created: 3,
        floor: 4,
        guest: bytes(begun.subject.id().as_uuid()),
        run: 5,
        action: crate::codec::encode_begun(&begun).action,
        networks: Vec::new(),
        ports: Vec::new(),
        network_states: begun.networks.iter().map(Into::into).collect(),
        port_states: vec![port_state],
        volumes: Vec::new(),
        pool: String::new(),
        destroy_mode: 0,
        reuse_disks: false,
        stay_stopped: false,
        retain_as: bytes::Bytes::new(),
    };
    let record = Record { node: "n".into(), entry: Some(stored::record::Entry::Begun(expected)) };
    assert_eq!(crate::encode("n", &Entry::Begun(begun)), record.encode_to_vec());
}

#[test]
fn subject_is_derived_from_the_id_and_the_action() {
    let subject = |number| {
        let action = Action::Volume(VolumeAction::Grow { volume: disk(7, false).location(), gib: 2 });
        action.subject(guest(number).into())
    };
    assert_eq!((subject(7), subject(11)), (Subject::Volume(volume(7)), Subject::Guest(guest(11))));
}

#[test]
fn invalid_record_is_rejected_not_skipped() {
    for bytes in [&b""[..], b"\x0a\x01n", b"\xff\xff", b"\x0a\x01n\x3a\x01"] {
        assert!(crate::decode(bytes::Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
    }
}

#[test]
fn large_log_is_rewritten_after_doubling() {
    let mib = 1024 * 1024;
    assert!(!crate::rewrite_due(mib, 0));
    assert!(crate::rewrite_due(mib + 1, 0));
    assert!(!crate::rewrite_due(20 * mib, 10 * mib));
    assert!(crate::rewrite_due(20 * mib + 1, 10 * mib));
}

/// A port as the first releases wrote it, with rules in their own format.
#[test]
fn ports_of_first_releases_are_read() {
    use proto::agent::state::v1 as first;
    let VersionedState { revision, value: port_state } = full_port();
    let rule = |rule: &Rule| {
        let up = |value: Option<u8>| value.map_or(0, |value| u32::from(value) + 1);
        let (protocol, first, second) = match rule.protocol {
            Protocol::Any => (first::RuleProtocol::Any, 0, 0),
            Protocol::Tcp(from, to) => (first::RuleProtocol::Tcp, from.into(), to.into()),
            Protocol::Udp(from, to) => (first::RuleProtocol::Udp, from.into(), to.into()),
            Protocol::Icmp(kind, code) => (first::RuleProtocol::Icmp, up(kind), up(code)),
            Protocol::Number(number) => (first::RuleProtocol::Number, number.into(), 0),
            Protocol::Transport { .. } => unreachable!("the first releases had no such rule"),
        };
        first::Rule {
            egress: rule.direction == Direction::Egress,
            ipv6: rule.ipv6,
            protocol: protocol.into(),
            first,
            second,
            remote: match rule.remote {
                Remote::Any => None,
                Remote::Prefix(prefix) => Some(first::rule::Remote::Prefix(prefix.to_string())),
                Remote::Group(id) => Some(first::rule::Remote::Group(node_spec::message::bytes(id.as_uuid()))),
            },
        }
    };
    let document = |(path, content): (&str, std::borrow::Cow<'_, [u8]>)| first::Document {
        path: path.to_owned(),
        content: content.into_owned().into(),
    };
    let port = first::Port {
        id: node_spec::message::bytes(port_state.id.as_uuid()),
        guest: node_spec::message::bytes(port_state.guest.as_uuid()),
        mac: port_state.mac.clone(),
        addresses: port_state.addresses.iter().map(ToString::to_string).collect(),
        allowed_pairs: port_state.allowed_pairs.iter().map(|pair| pair.address.to_string()).collect(),
        host_name: port_state.host_name.clone(),
        secured: port_state.secured,
        rules: port_state.rules.iter().map(rule).collect(),
        metadata: port_state.metadata.iter().map(document).collect(),
        network: node_spec::message::bytes(port_state.network.as_uuid()),
        revision,
    };
    let record = first::Record { node: "n".into(), entry: Some(first::record::Entry::Port(port)) };
    let read = crate::decode(record.encode_to_vec().into());
    assert_eq!(read, Ok(("n".to_owned(), Entry::Port(full_port()))));
}

#[test]
fn qos_of_an_otherwise_plain_port_is_logged() {
    let qos = Some(Box::new(node_spec::qos::PortQos { dscp: Some(26), ..Default::default() }));
    let entry = Entry::Port(VersionedState::new(3, PortState { qos, ..(*plain_port(1).value).clone() }));
    assert_eq!(crate::decode(crate::encode("n", &entry)), Ok(("n".to_owned(), entry)));
}
