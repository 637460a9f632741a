//! Renders a server for clients.
//!
//! Serializes straight into the response. Related records are looked up once per request and cached in [`Renderer`], so
//! a list costs one read of each server and its ports.

mod fragments;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use api::time::{iso_micro, rfc3339};
use api::{Caller, Fault, Microversion, RequestCx};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use names::{Directory, Status};
use networks::{GroupId, NetworkId, Port, ProjectId, SecurityGroup, floating};
use pki::Role;
use placement::Node;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::json;
use servers::{Server, Task, UserData, VmState};
use store::{Reader, Record};
use volumes::Attachment;

use super::failure::fault_message;
use crate::fault;
use fragments::{Address, Disk, EmbeddedFlavor, NameOnly, Reference, Text, links};

/// How much of a server is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Id, name, links.
    Brief,
    /// The fields that an update returns before 2.75.
    Update,
    /// Everything.
    Full,
}

/// State shared by all servers of one response.
#[derive(Clone)]
pub(crate) struct Renderer<'a> {
    version: Microversion,
    admin: bool,
    public_url: &'a str,
    depth: Depth,
    /// Whether the response is a server list.
    for_list: bool,
    /// Agent liveness, if the response includes it.
    directory: Option<Arc<Directory>>,
    networks: BTreeMap<NetworkId, Arc<str>>,
    groups: BTreeMap<GroupId, Arc<str>>,
    nodes: BTreeMap<String, Option<Node>>,
    /// Per project, whether any floating IP is associated with its ports.
    has_floating_ips: BTreeMap<ProjectId, bool>,
}

impl<'a> Renderer<'a> {
    pub(crate) fn new(cx: &'a RequestCx, caller: &Caller, depth: Depth) -> Renderer<'a> {
        Renderer {
            version: cx.microversion,
            admin: caller.is_admin(),
            public_url: &cx.platform.public_url,
            depth,
            for_list: false,
            directory: None,
            networks: BTreeMap::new(),
            groups: BTreeMap::new(),
            nodes: BTreeMap::new(),
            has_floating_ips: BTreeMap::new(),
        }
    }

    /// Marks the response as a list, which shows fewer fields per server.
    pub(crate) fn for_list(mut self) -> Renderer<'a> {
        self.for_list = true;
        self
    }

    /// Adds the liveness of agents, for the host status.
    pub(crate) fn with_liveness(mut self, directory: &Arc<Directory>) -> Renderer<'a> {
        self.directory = Some(Arc::clone(directory));
        self
    }

    /// Looks up the records related to `server`.
    pub(crate) fn gather(&mut self, reader: &Reader<'_>, server: Server) -> Result<ServerDetails, Fault> {
        let mut shown = ServerDetails {
            server,
            addresses: Vec::new(),
            groups: BTreeMap::new(),
            zone: String::new(),
            user_data: None,
            volumes: Vec::new(),
            fault_message: None,
        };
        if self.depth == Depth::Brief {
            return Ok(shown);
        }
        let server = &shown.server;
        let fault = server.state.fault().filter(|_| server.state.kind() == VmState::Error);
        shown.fault_message = fault.map(|fault| fault_message(reader, server, fault));
        let has_floating_ips =
            *self.has_floating_ips.entry(server.project.clone()).or_insert_with_key(|it| floating::serves(reader, it));
        for port in servers::ports_of(reader, server).map_err(fault::network)? {
            let label = self.label(reader, &port)?;
            if self.depth == Depth::Full {
                self.groups_of(reader, &port, &mut shown.groups)?;
            }
            let associated =
                if has_floating_ips { floating::of_port(reader, port.id).map_err(fault::network)? } else { Vec::new() };
            let floating = associated.into_iter().map(|(address, ..)| address).collect();
            shown.addresses.push(Nic { label, port, floating });
        }
        if self.depth == Depth::Full {
            shown.volumes = servers::visible_attachments(reader, server).map_err(fault::accept)?;
        }
        shown.zone = match &server.node {
            Some(name) => self.node(reader, name)?.map(|node| node.zone.clone()),
            None => None,
        }
        .or_else(|| server.zone.clone())
        .unwrap_or_default();
        if self.admin && self.version.at_least(2, 3) && server.has_user_data && self.depth == Depth::Full {
            let found = reader.entry(&UserData::key_of(&server.id)).map(UserData::decode_entry).transpose()?;
            shown.user_data = found.map(|(data, _)| STANDARD.encode(&data.content));
        }
        Ok(shown)
    }

    fn label(&mut self, reader: &Reader<'_>, port: &Port) -> Result<Arc<str>, Fault> {
        if let Some(label) = self.networks.get(&port.network) {
            return Ok(Arc::clone(label));
        }
        let found = reader.get::<networks::Network>(&port.network)?;
        let label = found.map_or_else(|| port.network.to_string(), |(network, _)| network.standard.name);
        let label: Arc<str> = label.into();
        self.networks.insert(port.network, Arc::clone(&label));
        Ok(label)
    }

    fn groups_of(
        &mut self,
        reader: &Reader<'_>,
        port: &Port,
        found: &mut BTreeMap<GroupId, Arc<str>>,
    ) -> Result<(), Fault> {
        for id in &port.groups {
            if !self.groups.contains_key(id)
                && let Some((group, _)) = reader.get::<SecurityGroup>(id)?
            {
                self.groups.insert(*id, group.standard.name.into());
            }
            if let Some(name) = self.groups.get(id) {
                found.insert(*id, Arc::clone(name));
            }
        }
        Ok(())
    }

    fn node(&mut self, reader: &Reader<'_>, name: &str) -> Result<Option<&Node>, Fault> {
        if !self.nodes.contains_key(name) {
            let found = reader.get::<Node>(name)?.map(|(node, _)| node);
            self.nodes.insert(name.to_owned(), found);
        }
        Ok(self.nodes.get(name).and_then(Option::as_ref))
    }

    fn host_status(&self, server: &Server) -> &'static str {
        let Some(name) = &server.node else { return "" };
        let disabled = self.nodes.get(name).and_then(Option::as_ref).is_some_and(|node| node.disabled.is_some());
        let agent = self.directory.as_ref().and_then(|directory| directory.get(Role::Agent, name));
        match agent.as_ref().map(|agent| &agent.status) {
            None | Some(Status::Suspected { .. }) => "UNKNOWN",
            Some(Status::Unreachable { .. } | Status::Dead { .. } | Status::Left { .. }) => "DOWN",
            Some(Status::Alive) if disabled => "MAINTENANCE",
            Some(Status::Alive) => "UP",
        }
    }
}

/// A port of a server.
struct Nic {
    /// The name of its network.
    label: Arc<str>,
    port: Port,
    /// The floating IPs associated with it.
    floating: Vec<Ipv4Addr>,
}

/// A server with its related records.
pub(crate) struct ServerDetails {
    pub(crate) server: Server,
    addresses: Vec<Nic>,
    groups: BTreeMap<GroupId, Arc<str>>,
    zone: String,
    user_data: Option<String>,
    volumes: Vec<Attachment>,
    /// The explanation of its fault, while it is in error.
    fault_message: Option<String>,
}

/// A server and its renderer, ready to serialize.
pub(crate) struct ServerJson<'a>(pub(crate) &'a Renderer<'a>, pub(crate) &'a ServerDetails);

impl Serialize for ServerJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ServerJson(renderer, shown) = self;
        let server = &shown.server;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", &Text(server.id))?;
        map.serialize_entry("name", &server.name)?;
        map.serialize_entry("links", &links(renderer.public_url, &server.id))?;
        if renderer.depth == Depth::Brief {
            return map.end();
        }
        self.core(&mut map)?;
        self.versioned(&mut map)?;
        if renderer.depth == Depth::Full {
            self.extended(&mut map)?;
            self.administrative(&mut map)?;
        }
        map.end()
    }
}

impl ServerJson<'_> {
    fn core<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let ServerJson(renderer, shown) = self;
        let server = &shown.server;
        let status = server.status();
        map.serialize_entry("status", status)?;
        map.serialize_entry("tenant_id", server.project.as_str())?;
        map.serialize_entry("user_id", server.user.as_str())?;
        map.serialize_entry("metadata", &server.metadata)?;
        map.serialize_entry("hostId", &host_id(server.project.as_str(), server.node.as_deref()))?;
        if server.boots_from_volume() {
            map.serialize_entry("image", "")?;
        } else {
            map.serialize_entry("image", &Reference::new(renderer.public_url, "images", &server.content.image))?;
        }
        if renderer.version.at_least(2, 47) {
            map.serialize_entry("flavor", &EmbeddedFlavor::new(&server.flavor))?;
        } else {
            map.serialize_entry("flavor", &Reference::new(renderer.public_url, "flavors", &server.flavor.id))?;
        }
        map.serialize_entry("created", &rfc3339(server.created))?;
        map.serialize_entry("updated", &rfc3339(server.updated))?;
        map.serialize_entry("addresses", &shown.addresses(renderer.depth == Depth::Full))?;
        map.serialize_entry("accessIPv4", &or_empty(server.access.v4))?;
        map.serialize_entry("accessIPv6", &or_empty(server.access.v6))?;
        map.serialize_entry("OS-DCF:diskConfig", if server.auto_disk_config { "AUTO" } else { "MANUAL" })?;
        if matches!(status, "ACTIVE" | "BUILD" | "REBUILD" | "RESIZE" | "VERIFY_RESIZE" | "MIGRATING") {
            map.serialize_entry("progress", &if status == "ACTIVE" { 100 } else { 0 })?;
        }
        if let Some((fault, message)) = server.state.fault().zip(shown.fault_message.as_ref()) {
            let mut shown = json!({ "code": fault.code, "message": message, "created": rfc3339(fault.at) });
            if renderer.admin {
                shown["details"] = json!(&*fault.message);
            }
            map.serialize_entry("fault", &shown)?;
        }
        Ok(())
    }

    /// Fields added by later microversions.
    fn versioned<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let ServerJson(renderer, ServerDetails { server, .. }) = self;
        let version = renderer.version;
        if version.at_least(2, 9) {
            map.serialize_entry("locked", &server.locked.is_some())?;
        }
        if version.at_least(2, 19) {
            map.serialize_entry("description", &server.description)?;
        }
        if version.at_least(2, 26) {
            map.serialize_entry("tags", &server.tags)?;
        }
        if version.at_least(2, 63) {
            map.serialize_entry("trusted_image_certificates", &())?;
        }
        if version.at_least(2, 71) && !renderer.for_list {
            map.serialize_entry("server_groups", server.group.as_slice())?;
        }
        if version.at_least(2, 73) {
            map.serialize_entry("locked_reason", &server.locked.as_ref().filter(|reason| !reason.is_empty()))?;
        }
        if version.at_least(2, 90) {
            map.serialize_entry("OS-EXT-SRV-ATTR:hostname", &server.host_name)?;
        }
        if version.at_least(2, 96) {
            map.serialize_entry("pinned_availability_zone", &server.zone)?;
        }
        Ok(())
    }

    fn extended<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let ServerJson(renderer, shown) = self;
        let server = &shown.server;
        map.serialize_entry("OS-EXT-AZ:availability_zone", &shown.zone)?;
        map.serialize_entry("config_drive", if server.config_drive { "True" } else { "" })?;
        map.serialize_entry("key_name", &server.key.as_ref().map(|(name, _)| name))?;
        map.serialize_entry("OS-SRV-USG:launched_at", &server.launched.map(iso_micro))?;
        map.serialize_entry("OS-SRV-USG:terminated_at", &server.terminated.map(iso_micro))?;
        map.serialize_entry("OS-EXT-STS:task_state", &server.task.map(Task::as_str))?;
        map.serialize_entry("OS-EXT-STS:vm_state", server.vm_state())?;
        map.serialize_entry("OS-EXT-STS:power_state", &server.power_state())?;
        let volumes = shown.volumes.iter().map(|attachment| Disk {
            id: Text(attachment.volume),
            delete_on_termination: renderer.version.at_least(2, 3).then_some(attachment.delete_on_termination),
        });
        map.serialize_entry("os-extended-volumes:volumes_attached", &volumes.collect::<Vec<_>>())?;
        let groups = shown.security_groups();
        if !groups.is_empty() {
            map.serialize_entry("security_groups", &groups)?;
        }
        Ok(())
    }

    fn administrative<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let ServerJson(renderer, shown) = self;
        let server = &shown.server;
        if !renderer.admin {
            // Nova's policy `show:host_status:unknown-only`: tenants learn only that the server's state may be stale.
            if renderer.version.at_least(2, 16) && matches!(renderer.host_status(server), "UNKNOWN" | "DOWN") {
                map.serialize_entry("host_status", "UNKNOWN")?;
            }
            return Ok(());
        }
        map.serialize_entry("OS-EXT-SRV-ATTR:host", &server.node)?;
        map.serialize_entry("OS-EXT-SRV-ATTR:hypervisor_hostname", &server.node)?;
        map.serialize_entry("OS-EXT-SRV-ATTR:instance_name", &format!("instance-{}", &server.id.simple()[..8]))?;
        if renderer.version.at_least(2, 3) {
            map.serialize_entry("OS-EXT-SRV-ATTR:reservation_id", &server.reservation)?;
            map.serialize_entry("OS-EXT-SRV-ATTR:launch_index", &server.launch_index)?;
            if !renderer.version.at_least(2, 90) {
                map.serialize_entry("OS-EXT-SRV-ATTR:hostname", &server.host_name)?;
            }
            map.serialize_entry("OS-EXT-SRV-ATTR:kernel_id", "")?;
            map.serialize_entry("OS-EXT-SRV-ATTR:ramdisk_id", "")?;
            map.serialize_entry("OS-EXT-SRV-ATTR:root_device_name", servers::root_device(server))?;
            map.serialize_entry("OS-EXT-SRV-ATTR:user_data", &shown.user_data)?;
        }
        if renderer.version.at_least(2, 16) {
            map.serialize_entry("host_status", renderer.host_status(server))?;
        }
        Ok(())
    }
}

impl ServerDetails {
    /// Addresses by network; with `extended`, also their type and MAC address.
    pub(crate) fn addresses(&self, extended: bool) -> BTreeMap<&str, Vec<Address>> {
        let mut out: BTreeMap<&str, Vec<Address>> = BTreeMap::new();
        let address = |addr: IpAddr, kind, port: &Port| Address {
            version: if addr.is_ipv4() { 4 } else { 6 },
            addr,
            kind: extended.then_some(kind),
            mac: extended.then_some(Text(port.mac)),
        };
        for Nic { label, port, .. } in &self.addresses {
            let fixed = port.shown_ips();
            out.entry(label).or_default().extend(fixed.iter().map(|fixed| address(fixed.address, "fixed", port)));
        }
        // Clients treat a network's first address as the fixed IP.
        for Nic { label, port, floating } in &self.addresses {
            let floating = floating.iter().map(|floating| address((*floating).into(), "floating", port));
            out.entry(label).or_default().extend(floating);
        }
        out
    }

    /// The sorted names of the security groups of its ports or, while it has no ports, of the requested groups.
    fn security_groups(&self) -> Vec<NameOnly<'_>> {
        if !self.addresses.is_empty() {
            let mut names: Vec<&str> = self.groups.values().map(|name| &**name).collect();
            names.sort_unstable();
            names.into_iter().map(NameOnly::new).collect()
        } else if self.server.security_groups.is_empty() && !self.server.nics.is_empty() {
            vec![NameOnly::new("default")]
        } else {
            self.server.security_groups.iter().map(|(_, name)| NameOnly::new(name)).collect()
        }
    }

    /// Its ports.
    pub(crate) fn ports(&self) -> impl Iterator<Item = &Port> {
        self.addresses.iter().map(|nic| &nic.port)
    }
}

/// An address as a string, or an empty string.
fn or_empty(address: Option<impl ToString>) -> String {
    address.map(|address| address.to_string()).unwrap_or_default()
}

/// An opaque id that shows a project which of its servers share a host, without revealing the host.
pub(crate) fn host_id(project: &str, node: Option<&str>) -> String {
    let Some(node) = node else { return String::new() };
    let digest = ring::digest::digest(&ring::digest::SHA256, format!("{project}{node}").as_bytes());
    hex::encode(&digest.as_ref()[..28])
}
