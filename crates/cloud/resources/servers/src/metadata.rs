//! The documents that a guest reads about itself, from its config drive or the metadata service.
//!
//! OpenStack's `meta_data.json` and `network_data.json`, and the EC2 paths that older images know. Nodes compare
//! documents as text, so the members of every object are in alphabetical order.

mod network;

use std::borrow::Cow;
use std::collections::BTreeMap;

use keypairs::KeyType;
use networks::Port;
use node_spec::hardware::Bus;
use node_spec::{Documents, Hardware, content_path};
use serde::Serialize;
use serde_json::{Value, json};

use crate::server::Server;
use crate::user_data::{File, UserData};
use crate::{device_names, local_disks};

pub use network::{GuestNetworks, network_data};

/// The document `vendor_data.json`, which is empty.
const VENDOR_DATA: &str = "{}";
/// The same for `vendor_data2.json`, which has a section per source.
const VENDOR_DATA_2: &str = r#"{"static": {}}"#;
/// Enough for a JSON document of a server with one NIC and no key pair.
const JSON_BYTES_USUAL: usize = 512;

/// The metadata documents of a server's guest.
pub struct GuestMetadata {
    /// The document `meta_data.json`.
    pub meta_data: String,
    /// The document `network_data.json`.
    pub network_data: String,
}

impl GuestMetadata {
    /// The metadata of `server` with these ports and files.
    pub fn of(server: &Server, ports: &[Port], files: &[File], surroundings: &GuestNetworks) -> GuestMetadata {
        GuestMetadata { meta_data: meta_data(server, ports, files), network_data: network_data(ports, surroundings) }
    }
}

/// The documents that the metadata service serves.
pub fn documents(server: &Server, ports: &[Port], data: &GuestMetadata, user_data: &UserData) -> Documents {
    let contents: Vec<String> = (0..user_data.files.len()).map(|at| format!("openstack{}", content_path(at))).collect();
    let host_name = qualify_host_name(server);
    let mut out: Vec<(&str, Cow<'_, [u8]>)> = vec![
        ("openstack/latest/meta_data.json", data.meta_data.as_bytes().into()),
        ("openstack/latest/network_data.json", data.network_data.as_bytes().into()),
        ("openstack/latest/vendor_data.json", VENDOR_DATA.as_bytes().into()),
        ("openstack/latest/vendor_data2.json", VENDOR_DATA_2.as_bytes().into()),
        // Empty until the guest has posted one.
        ("openstack/latest/password", server.password.as_bytes().into()),
        ("latest/meta-data/instance-id", ec2_id(server).into_bytes().into()),
        ("latest/meta-data/hostname", host_name.as_bytes().into()),
        ("latest/meta-data/local-hostname", host_name.as_bytes().into()),
        ("latest/meta-data/instance-type", server.flavor.name.as_bytes().into()),
    ];
    if server.has_user_data {
        out.extend(["openstack/latest/user_data", "latest/user-data"].map(|path| (path, (&*user_data.content).into())));
    }
    out.extend(contents.iter().zip(&user_data.files).map(|(path, file)| (&**path, (&*file.content).into())));
    let zone = server.zone.as_deref().unwrap_or(nodes::DEFAULT_ZONE);
    out.push(("latest/meta-data/placement/availability-zone", zone.as_bytes().into()));
    let v4 = ports.iter().flat_map(|port| &port.fixed_ips).find(|fixed| fixed.address.is_ipv4());
    if let Some(fixed) = v4 {
        out.push(("latest/meta-data/local-ipv4", fixed.address.to_string().into_bytes().into()));
    }
    if let Some((name, key)) = find_key(server) {
        out.push(("latest/meta-data/public-keys/", format!("0={name}").into_bytes().into()));
        out.push(("latest/meta-data/public-keys/0/openssh-key", key.trim_end().as_bytes().into()));
    }
    let mapping = block_device_mapping(server);
    out.extend(mapping.iter().map(|(path, device)| (&**path, device.as_bytes().into())));
    out.into_iter().collect()
}

/// The paths and device names of the EC2 block device mapping, for a server with ephemeral or swap disks.
fn block_device_mapping(server: &Server) -> Vec<(String, String)> {
    if server.flavor.local_disks.is_empty() {
        return Vec::new();
    }
    let root = device_names::root_name(device_names::of_root(&server.content.hardware));
    let own = [("ami", root.trim_start_matches("/dev/")), ("root", root)];
    let own = own.into_iter().map(|(name, device)| (name.to_owned(), device.to_owned()));
    let all = own.chain(local_disks::describe(server).map(|disk| (disk.spec.name(), disk.device)));
    all.map(|(name, device)| (format!("latest/meta-data/block-device-mapping/{name}"), device)).collect()
}

fn ec2_id(server: &Server) -> String {
    let retained = server.nova.as_ref().and_then(|nova| nova.ec2_number);
    format!("i-{:08x}", retained.map_or(server.id.as_uuid().as_u128() >> 96, u128::from))
}

/// An imported server retains Nova's domain, because cloud-init applies the host name at every boot.
fn qualify_host_name(server: &Server) -> Cow<'_, str> {
    match server.nova.as_ref().filter(|nova| !nova.domain.is_empty()) {
        Some(nova) => format!("{}.{}", server.host_name, nova.domain).into(),
        None => server.host_name.as_str().into(),
    }
}

/// The name and the public key. An imported server whose key pair was deleted has only the name.
fn find_key(server: &Server) -> Option<(&str, &str)> {
    server.key.as_ref().map(|(name, data)| (name.as_str(), data.as_str())).filter(|(_, data)| !data.is_empty())
}

/// The config drive's `meta_data.json`, derived from the metadata service's. Only this one contains the administrator's
/// password, if there is one.
pub fn drive_data(data: String, admin_password: &str) -> String {
    match data.strip_prefix('{').filter(|_| !admin_password.is_empty()) {
        Some(members) => ["{\"admin_pass\":", &to_json(&admin_password), ",", members].concat(),
        None => data,
    }
}

#[derive(Serialize)]
struct MetaData<'a> {
    availability_zone: &'a str,
    devices: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<Value>,
    hostname: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<[PublicKey<'a>; 1]>,
    launch_index: u32,
    meta: &'a BTreeMap<String, String>,
    name: &'a str,
    project_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_keys: Option<BTreeMap<&'a str, &'a str>>,
    uuid: String,
}

#[derive(Serialize)]
struct PublicKey<'a> {
    data: &'a str,
    name: &'a str,
    #[serde(rename = "type")]
    key_type: &'a str,
}

/// The document `meta_data.json`.
pub fn meta_data(server: &Server, ports: &[Port], files: &[File]) -> String {
    let file = |(at, file): (usize, &File)| json!({ "path": file.path, "content_path": content_path(at) });
    let key = find_key(server);
    to_json(&MetaData {
        availability_zone: server.zone.as_deref().unwrap_or(nodes::DEFAULT_ZONE),
        devices: devices(server, ports),
        files: files.iter().enumerate().map(file).collect(),
        hostname: &qualify_host_name(server),
        keys: key.map(|(name, data)| [PublicKey { data, name, key_type: KeyType::of(data).as_str() }]),
        launch_index: server.launch_index,
        meta: &server.metadata,
        name: &server.name,
        project_id: server.project.as_str(),
        public_keys: key.map(|key| BTreeMap::from([key])),
        uuid: server.id.to_string(),
    })
}

fn to_json(document: &impl Serialize) -> String {
    let mut json = Vec::with_capacity(JSON_BYTES_USUAL);
    serde_json::to_writer(&mut json, document).expect("a document has only strings as keys");
    String::from_utf8(json).expect("JSON is UTF-8")
}

/// The server's tagged devices. Bus addresses are known only on the node and are omitted: a NIC is identified by its
/// MAC address, and an ephemeral or swap disk by its serial number.
fn devices(server: &Server, ports: &[Port]) -> Vec<Value> {
    let nic = |(at, port): (usize, &Port)| {
        let tag = server.tag_of(at, port)?;
        Some(json!({ "type": "nic", "bus": "pci", "mac": port.mac.to_string(), "vf_trusted": false, "tags": [tag] }))
    };
    let nics = ports.iter().enumerate().filter_map(nic);
    let disk = server.disk_tag.as_ref().map(|tag| {
        let bus = Hardware::from_properties(&server.content.hardware).unwrap_or_default().disk_bus;
        json!({ "type": "disk", "bus": bus_name(bus), "tags": [tag] })
    });
    let local = local_disks::describe(server).filter_map(|disk| {
        let (tag, bus) = (disk.tag?, bus_name(disk.spec.bus));
        Some(json!({ "type": "disk", "bus": bus, "serial": disk.spec.name(), "path": disk.device, "tags": [tag] }))
    });
    nics.chain(disk).chain(local).collect()
}

/// Nova's name of a bus; it has none for SATA.
fn bus_name(bus: Bus) -> &'static str {
    match bus {
        Bus::Virtio => "pci",
        Bus::Scsi => "scsi",
        Bus::Ide => "ide",
        Bus::Usb => "usb",
        Bus::Sata => "none",
    }
}

#[cfg(test)]
mod tests {
    use networks::Standard;
    use proto::compute::state::v1 as stored;
    use store::Record;
    use world::Wall;

    use super::*;

    fn server(change: impl FnOnce(&mut stored::Server)) -> Server {
        let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
        server.id = vec![1; 16].into();
        server.set_state(stored::VmState::Active);
        change(&mut server);
        Server::from_stored(server).unwrap()
    }

    fn port(number: u8) -> Port {
        let id =
            |kind: u8| world::ids::uuid::Uuid::from_bytes([kind, number, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        Port::minimal(
            networks::PortId::from_uuid(id(1)),
            Standard::new(String::new(), String::new(), "p".parse().unwrap(), Wall::from_micros(0)),
            networks::NetworkId::from_uuid(id(2)),
            format!("fa:16:3e:00:00:0{number}").parse().unwrap(),
        )
    }

    /// The value of `document`, whose text must be in the canonical form.
    fn parsed(document: &str) -> Value {
        let value: Value = serde_json::from_str(document).unwrap();
        assert_eq!(value.to_string(), document);
        value
    }

    #[test]
    fn key_pair_is_listed_in_both_forms() {
        let server = server(|server| (server.key_name, server.public_key) = ("k".into(), "ssh-rsa AA".into()));
        let document = parsed(&meta_data(&server, &[], &[]));
        assert_eq!(document["public_keys"], json!({ "k": "ssh-rsa AA" }));
        assert_eq!(document["keys"], json!([{ "name": "k", "type": "ssh", "data": "ssh-rsa AA" }]));
    }

    #[test]
    fn config_drive_has_the_admin_password() {
        let data = || meta_data(&server(|_| {}), &[], &[]);
        assert_eq!(parsed(&drive_data(data(), "se\"cret"))["admin_pass"], "se\"cret");
        assert_eq!(drive_data(data(), ""), data());
    }

    #[test]
    fn tagged_devices_are_listed_with_their_tags() {
        let nic = |tag: &str| stored::Nic { port: vec![7; 16].into(), tag: tag.into(), ..stored::Nic::default() };
        let tagged = |ports: Vec<Port>| {
            let server = server(|server| {
                server.nics = vec![nic(""), nic("dmz")];
                server.ports = ports.iter().map(|port| port.id.as_uuid().as_bytes().to_vec().into()).collect();
                server.disk_tag = "root".into();
                let hardware = [("hw_disk_bus".to_owned(), "scsi".to_owned())].into();
                server.content = Some(stored::Content { hardware, ..stored::Content::default() });
            });
            parsed(&meta_data(&server, &[port(1), port(2)], &[]))["devices"].clone()
        };
        let nic = |mac: &str| json!({ "type": "nic", "bus": "pci", "mac": mac, "vf_trusted": false, "tags": ["dmz"] });
        let disk = json!({ "type": "disk", "bus": "scsi", "tags": ["root"] });
        // Before its ports are recorded, after that, and after the first one is detached.
        assert_eq!(tagged(Vec::new()), json!([nic("fa:16:3e:00:00:02"), disk]));
        assert_eq!(tagged(vec![port(1), port(2)]), json!([nic("fa:16:3e:00:00:02"), disk]));
        assert_eq!(tagged(vec![port(3), port(1)]), json!([nic("fa:16:3e:00:00:01"), disk]));
        assert_eq!(parsed(&meta_data(&server(|_| {}), &[port(1)], &[]))["devices"], json!([]));
    }

    #[test]
    fn local_disks_are_in_the_block_device_mapping() {
        let disk = |file_system: &str, device_index| stored::LocalDisk {
            mib: 1,
            file_system: file_system.into(),
            device_index,
            ..stored::LocalDisk::default()
        };
        let flavor = stored::Flavor { local_disks: vec![disk("", 1), disk("swap", 2)], ..stored::Flavor::default() };
        let mapping = block_device_mapping(&server(|server| server.flavor = Some(flavor)));
        let lines = mapping.iter().map(|(path, device)| format!("{}={device}", path.rsplit('/').next().unwrap()));
        assert_eq!(lines.collect::<Vec<_>>(), ["ami=vda", "root=/dev/vda", "ephemeral0=/dev/vdb", "swap=/dev/vdc"]);
    }

    #[test]
    fn files_are_served_at_their_content_paths() {
        let file = |path: &str, content: &'static [u8]| File { path: path.into(), content: content.into() };
        let server = server(|server| server.has_files = true);
        let files = vec![file("/etc/motd", b"hello"), file("/etc/none", b"")];
        let data = GuestMetadata::of(&server, &[], &files, &GuestNetworks::default());
        let user_data =
            UserData { server: server.id, project: server.project.to_string(), content: Vec::new().into(), files };
        let documents = documents(&server, &[], &data, &user_data);
        let document = parsed(&data.meta_data);
        let listed = json!([
            { "path": "/etc/motd", "content_path": "/content/0000" },
            { "path": "/etc/none", "content_path": "/content/0001" },
        ]);
        assert_eq!(document["files"], listed);
        let found = |path: &str| documents.iter().find(|(name, _)| *name == path).map(|(_, content)| content.to_vec());
        assert_eq!(found("openstack/content/0000"), Some(b"hello".to_vec()));
        assert_eq!(found("openstack/content/0001"), Some(Vec::new()));
        assert_eq!(found("openstack/latest/user_data"), None);
    }
}
