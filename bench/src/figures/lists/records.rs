//! The records of a cloud with the same number of every resource.
//!
//! Records with the same number belong together: server 7 has port 7 on network 7 and runs on node 7. Every second
//! record belongs to project 0 and user 0, and each other one to its own project and user. Ids, names and times
//! increase with the number, so the middle of a list is the middle number in any sort order.
//!
//! Counters and address claims are deliberately absent: the records only exist to be listed, and would fail an audit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use auth::{BadName, DomainId, ProjectId, UserId};
use bytes::Bytes;
use identity::record::{self, Actor, Grant, NameClaim, NameOf, Role, Target};
use images::{DiskFormat, Image, ImageId, Sha256, Status};
use keypairs::KeyPair;
use networks::address::Pool;
use networks::{
    FixedIp, GroupId, Holder, Mac, Network, NetworkId, Port, PortId, PortRequest, Remote, Router, RouterId,
    RuleDirection, RuleId, SecurityGroup, SecurityRule, Standard, Subnet, SubnetId,
};
use nodes::{Aggregate, DEFAULT_ZONE};
use placement::{Inventory, Node, Provider, ProviderId};
use servers::{Access, Content, Flavor, Hints, Nic, Server, ServerGroup, ServerGroupId, ServerId, State};
use store::{Key, Record};
use world::Wall;
use world::ids::uuid::Uuid;

/// The creation time of the first record, in microseconds.
const BEGUN: u64 = 1_700_000_000_000_000;
/// The key is all zeros.
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const FINGERPRINT: &str = "3d:52:38:ce:ff:94:f5:d7:81:a4:a4:f9:2b:4f:fe:a0";

/// The id of every record with this number; it cannot collide with random ids.
pub(super) fn id(number: usize) -> Uuid {
    Uuid::from_u128(0xbeef << 112 | number as u128)
}

/// The name of every record with this number. No name is a substring of another.
pub(super) fn name(number: usize) -> String {
    format!("bench-{number:06}")
}

/// The project that owns the records with this number.
pub(super) fn project(number: usize) -> ProjectId {
    text(owner(number))
}

/// The user that created the records with this number.
pub(super) fn user(number: usize) -> UserId {
    text(owner(number))
}

/// The domain of all records.
pub(super) fn domain() -> DomainId {
    "default".parse().expect("a word can be an id")
}

fn owner(number: usize) -> usize {
    if number.is_multiple_of(2) { 0 } else { number }
}

/// The id in identity's string form.
fn text<T: FromStr<Err = BadName>>(number: usize) -> T {
    id(number).to_string().parse().expect("a UUID can be an id")
}

fn time(number: usize) -> Wall {
    Wall::from_micros(BEGUN + number as u64)
}

/// Keys and values of everything with this number.
pub(super) fn with_number(number: usize) -> Vec<(Key, Bytes)> {
    let domain = domain();
    vec![
        entry(server(number)),
        entry(flavor(number)),
        entry(key_pair(number)),
        entry(server_group(number)),
        entry(node(number)),
        entry(provider(number)),
        entry(aggregate(number)),
        entry(network(number)),
        entry(subnet(number)),
        entry(port(number)),
        entry(security_group(number)),
        entry(router(number)),
        entry(image(number)),
        entry(person(number)),
        claim(NameOf::User, domain.as_str(), number),
        entry(tenancy(number)),
        claim(NameOf::Project, domain.as_str(), number),
        entry(record::Group::minimal(text(number), domain.clone(), name(number))),
        claim(NameOf::Group, domain.as_str(), number),
        entry(Role {
            id: text(number),
            name: name(number),
            description: String::new(),
            domain: None,
            deleting: false,
            extra: record::Extra::default(),
            immutable: None,
        }),
        claim(NameOf::Role, Role::name_scope(None), number),
        entry(Grant { actor: Actor::User(text(number)), target: Target::Project(text(number)), role: text(number) }),
    ]
}

fn entry<R: Record>(record: R) -> (Key, Bytes) {
    (record.key(), record.encode())
}

/// The claim that makes the name of a user, a project, … unique.
fn claim(kind: NameOf, scope: &str, number: usize) -> (Key, Bytes) {
    let claim = NameClaim { name: name(number), id: id(number).to_string() };
    (kind.key(scope, &claim.name), claim.encode())
}

fn server(number: usize) -> Server {
    Server {
        id: ServerId::from_uuid(id(number)),
        project: project(number),
        user: user(number),
        name: name(number),
        description: None,
        state: State::Active(None),
        task: None,
        shelved_image: None,
        flavor: flavor(number),
        content: Content {
            image: id(number).to_string(),
            sha256: "01".repeat(32),
            format: DiskFormat::Raw,
            packed: false,
            is_streamed: false,
            is_flat: false,
            is_in_pool: false,
            size_bytes: 4096,
            virtual_bytes: 4096,
            traits: Vec::new(),
            hardware: BTreeMap::new(),
        },
        key: Some((name(number), PUBLIC_KEY.to_owned())),
        metadata: BTreeMap::new(),
        security_groups: Vec::new(),
        nics: vec![Nic::plain(PortRequest::Network { network: NetworkId::from_uuid(id(number)), fixed_ip: None })],
        ports: vec![PortId::from_uuid(id(number))],
        node: Some(name(number)),
        run: 1,
        outage: None,
        has_user_data: false,
        has_files: false,
        config_drive: false,
        host_name: name(number),
        zone: None,
        requested_host: None,
        hints: Hints::default(),
        disk_tag: None,
        group: Some(id(number).to_string()),
        counted_in_group: true,
        import: None,
        machine: String::new(),
        bin_periods: Vec::new(),
        nova: None,
        created: time(number),
        updated: time(number),
        launched: Some(time(number)),
        terminated: None,
        launch_index: 0,
        reservation: String::new(),
        capacity_reservation: None,
        tags: Vec::new(),
        locked: None,
        locked_by_admin: false,
        access: Access::default(),
        auto_disk_config: false,
        password: String::new(),
    }
}

fn flavor(number: usize) -> Flavor {
    Flavor::plain(&id(number).to_string(), &name(number), 1, 512, 1)
}

fn key_pair(number: usize) -> KeyPair {
    KeyPair {
        user: user(number),
        name: name(number),
        public_key: PUBLIC_KEY.to_owned(),
        fingerprint: FINGERPRINT.to_owned(),
        created: time(number),
    }
}

fn server_group(number: usize) -> ServerGroup {
    ServerGroup {
        id: ServerGroupId::from_uuid(id(number)),
        project: project(number),
        user: user(number),
        name: name(number),
        policy: "anti-affinity".to_owned(),
        max_per_host: None,
        home: String::new(),
    }
}

fn node(number: usize) -> Node {
    Node {
        id: id(number),
        endpoint: "192.0.2.7:9000".to_owned(),
        hypervisor: "fake".to_owned(),
        hypervisor_version: 1,
        zone: DEFAULT_ZONE.to_owned(),
        ..Node::new(name(number), ProviderId::from_uuid(id(number)))
    }
}

fn provider(number: usize) -> Provider {
    let inventories = [("VCPU", 8), ("MEMORY_MB", 65_536), ("DISK_GB", 1000)]
        .map(|(class, total)| (class.to_owned(), Inventory::plain(total, 1000)));
    Provider { inventories: inventories.into(), ..Provider::new(ProviderId::from_uuid(id(number)), name(number)) }
}

fn aggregate(number: usize) -> Aggregate {
    Aggregate {
        id: number as u64,
        uuid: id(number),
        name: name(number),
        zone: None,
        hosts: vec![name(number)],
        metadata: BTreeMap::new(),
        created: time(number),
        updated: None,
    }
}

fn standard(number: usize) -> Standard {
    Standard::new(name(number), String::new(), project(number), time(number))
}

fn network(number: usize) -> Network {
    Network::minimal(NetworkId::from_uuid(id(number)), standard(number), 1500)
}

fn router(number: usize) -> Router {
    Router {
        id: RouterId::from_uuid(id(number)),
        standard: standard(number),
        admin_state_up: true,
        zone_hints: Vec::new(),
        gateway: None,
        routes: Vec::new(),
    }
}

/// An address in any of the subnets, which all have the same CIDR.
fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, last).into()
}

fn subnet(number: usize) -> Subnet {
    Subnet {
        gateway: Some(address(1)),
        pools: Pool::new(address(2), address(254)).into_iter().collect(),
        ..Subnet::minimal(
            SubnetId::from_uuid(id(number)),
            standard(number),
            NetworkId::from_uuid(id(number)),
            "10.0.0.0/24".parse().expect("it is a valid CIDR"),
        )
    }
}

fn port(number: usize) -> Port {
    let [.., a, b, c] = number.to_be_bytes();
    let holder = Holder::Server {
        server: ServerId::from_uuid(id(number)).guest(),
        created_for_server: true,
        node: Some(name(number)),
        zone: DEFAULT_ZONE.to_owned(),
        nic: 0,
    };
    Port {
        fixed_ips: vec![FixedIp { subnet: SubnetId::from_uuid(id(number)), address: address(2) }],
        groups: vec![GroupId::from_uuid(id(number))],
        holder,
        ..Port::minimal(
            PortId::from_uuid(id(number)),
            standard(number),
            NetworkId::from_uuid(id(number)),
            Mac::from_bytes([0xfa, 0x16, 0x3e, a, b, c]),
        )
    }
}

/// With one rule, so that there are as many rules as groups.
fn security_group(number: usize) -> SecurityGroup {
    let rule = SecurityRule {
        id: RuleId::from_uuid(id(number)),
        direction: RuleDirection::Ingress,
        ipv6: false,
        protocol: Some("tcp".to_owned()),
        port_min: Some(22),
        port_max: Some(22),
        remote: Remote::Any,
        description: String::new(),
        created: time(number),
        tags: BTreeSet::new(),
        revision: 0,
        updated: time(number),
    };
    SecurityGroup {
        id: GroupId::from_uuid(id(number)),
        standard: standard(number),
        is_default: false,
        is_stateless: false,
        rules: vec![rule],
    }
}

/// All images have the same content, which is not stored anywhere.
fn image(number: usize) -> Image {
    Image {
        name: Some(name(number)),
        status: Status::Active(images::Content {
            size_bytes: 4096,
            virtual_bytes: 4096,
            packed: false,
            sha256: Sha256([1; 32]),
            sha512: [1; 64],
            md5: [1; 16],
        }),
        ..Image::minimal(ImageId::from_uuid(id(number)), images::Project::new(project(number).as_str()), time(number))
    }
}

fn person(number: usize) -> record::User {
    record::User {
        default_project: Some(text(number)),
        password_set: time(number),
        tokens_valid_from: time(number),
        token_generation: time(number).as_micros(),
        ..record::User::minimal(text(number), domain(), name(number))
    }
}

fn tenancy(number: usize) -> record::Project {
    record::Project::minimal(text(number), domain(), name(number))
}
