//! Reads servers, and adds the parts of their ports, volumes, images, groups and key pairs that a translation needs.
//!
//! A read of all projects avoids calls per server. It lacks only details that decide no finding: device tags, the
//! order of NICs, the flavor's id, the posted password and the owner of a lock.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{nic_order, require_text};
use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::json::{as_list, as_text};
use crate::options::Options;
use crate::source::{Call, Microversion, Source, SourceError, parallel_map};
use crate::translate::network::is_created_by_nova;

/// The last microversion that shows the id of a server's flavor.
const FLAVOR_ID_VERSION: Microversion = Microversion(2, 46);
/// Longer image properties select no hardware.
const PROPERTY_BYTES_MAX: usize = 255;

pub(super) fn read(
    source: &Source,
    options: &Options,
    projects: Projects<'_>,
    inventory: &Inventory,
) -> Result<Vec<Document>, SourceError> {
    let list = Call::compute("servers/detail").query("all_tenants", 1);
    let mut reader = ServerReader::new(source, options, inventory);
    let bodies = match projects {
        Projects::All => source.list(list, "servers")?,
        Projects::Only(ids) => {
            reader.reads_details = true;
            let bodies = source.list_by(list.clone(), "servers", "project_id", ids)?;
            for body in source.list_by(list.version(FLAVOR_ID_VERSION), "servers", "project_id", ids)? {
                reader.flavor_ids.insert(require_text(&body, "id")?, body["flavor"]["id"].clone());
            }
            bodies
        }
    };
    let documents = parallel_map(&bodies, |body| match reader.read(body) {
        Err(error) if error.status() == Some(404) => {
            // It is omitted only if it was deleted meanwhile.
            let found = source.find(Call::compute("servers").segment(as_text(&body["id"])))?;
            found.map_or(Ok(None), |_| Err(error))
        }
        result => result.map(Some),
    })?;
    let is_wanted = |document: &Document| document.project.as_deref().is_some_and(|project| projects.contains(project));
    Ok(documents.into_iter().flatten().filter(is_wanted).collect())
}

/// The maps have the ids of servers as keys.
struct ServerReader<'a> {
    source: &'a Source,
    reads_details: bool,
    options: &'a Options,
    inventory: &'a Inventory,
    ports: BTreeMap<&'a str, Vec<&'a Document>>,
    groups: BTreeMap<&'a str, &'a str>,
    flavor_ids: BTreeMap<String, Value>,
}

impl<'a> ServerReader<'a> {
    fn new(source: &'a Source, options: &'a Options, inventory: &'a Inventory) -> ServerReader<'a> {
        let mut ports: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for port in inventory.of_kind(ItemKind::Port) {
            ports.entry(as_text(&port.body["device_id"])).or_default().push(port);
        }
        let mut groups = BTreeMap::new();
        for group in inventory.of_kind(ItemKind::ServerGroup) {
            groups.extend(as_list(&group.body["members"]).iter().map(|member| (as_text(member), group.id.as_str())));
        }
        ServerReader { source, reads_details: false, options, inventory, ports, groups, flavor_ids: BTreeMap::new() }
    }

    fn read(&self, body: &Value) -> Result<Document, SourceError> {
        let id = require_text(body, "id")?;
        let project = Some(require_text(body, "tenant_id")?);
        let mut server = Document { kind: ItemKind::Server, id, project, body: body.clone() };
        let attachments = self.read_attachments(&server)?;
        let root = attachments.iter().find(|attachment| attachment["is_root"] == true);
        // A guest encrypts its password with the key.
        let has_password = self.reads_details && body["key_name"].is_string();
        let added = [
            ("flavor_id", self.flavor_ids.get(&server.id).unwrap_or(&body["flavor"]["original_name"]).clone()),
            ("group", json!(self.groups.get(server.id.as_str()))),
            ("image", self.find_image_properties(body, root)),
            ("root_pool", json!(self.options.nova_pool.as_ref().filter(|_| !self.options.copy_disks))),
            ("public_key", self.find_public_key(body).unwrap_or_default()),
            ("password", self.read_part(&server, "os-server-password", has_password)?["password"].clone()),
            ("locked_by_admin", self.is_locked_by_admin(&server)?.into()),
            ("nics", self.read_nics(&server)?.into()),
            ("attachments", attachments.into()),
        ];
        for (name, value) in added {
            server.body[format!("mainstay:{name}")] = value;
        }
        Ok(server)
    }

    /// The response for a path below the server, or null.
    fn read_part(&self, server: &Document, path: &str, is_needed: bool) -> Result<Value, SourceError> {
        if !is_needed {
            return Ok(Value::Null);
        }
        self.source.get(Call::compute("servers").segment(&server.id).segment(path))
    }

    fn read_attachments(&self, server: &Document) -> Result<Vec<Value>, SourceError> {
        let listed = as_list(&server.body["os-extended-volumes:volumes_attached"]);
        // Cinder has no device name for the volumes of a shelved server.
        let needs_mappings = self.reads_details || as_text(&server.body["status"]).starts_with("SHELVED");
        let mappings = self.read_part(server, "os-volume_attachments", needs_mappings && !listed.is_empty())?;
        let root_device = as_text(&server.body["OS-EXT-SRV-ATTR:root_device_name"]).trim_start_matches("/dev/");
        let describe = |entry: &Value| {
            let id = as_text(&entry["id"]);
            let volume = self.find_body(ItemKind::Volume, id);
            let in_nova = find_entry(&mappings["volumeAttachments"], "volumeId", id);
            let in_cinder = find_entry(&volume["attachments"], "server_id", &server.id);
            let device = in_nova["device"].as_str().or(in_cinder["device"].as_str());
            let device = device.map(|device| device.trim_start_matches("/dev/"));
            json!({
                "volume": id,
                "id": in_cinder["attachment_id"].as_str().or(in_nova["attachment_id"].as_str()),
                "attached_at": in_cinder["attached_at"],
                "device": device,
                "tag": in_nova["tag"],
                "is_root": device == Some(root_device),
                "is_iso": volume["volume_image_metadata"]["disk_format"] == "iso",
                "delete_on_termination": entry["delete_on_termination"],
            })
        };
        Ok(listed.iter().map(describe).collect())
    }

    fn read_nics(&self, server: &Document) -> Result<Vec<Value>, SourceError> {
        let response =
            self.read_part(server, "os-interface", self.reads_details && server.body["status"] != "BUILD")?;
        let interfaces = &response["interfaceAttachments"];
        let (mut ports, foreign): (Vec<&Document>, Vec<&Document>) = self
            .ports
            .get(server.id.as_str())
            .into_iter()
            .flatten()
            .copied()
            .partition(|port| port.project == server.project);
        // A tenant can also change the owner of a port that stays plugged.
        ports.retain(|port| {
            as_text(&port.body["device_owner"]).starts_with("compute:") || shows_mac(server, &port.body["mac_address"])
        });
        // Any project can name this server as a port's device, and Nova then lists that port among the interfaces.
        let own_macs: Vec<Value> = ports.iter().map(|port| port.body["mac_address"].clone()).collect();
        let is_further_nic = |mac: &Value| shows_mac(server, mac) && !own_macs.contains(mac);
        ports.extend(foreign.into_iter().filter(|port| is_further_nic(&port.body["mac_address"])));
        let order = match self.reads_details && ports.len() > 1 {
            true => nic_order::read(self.source, &Call::compute("servers").segment(&server.id), ports.len())?,
            false => Vec::new(),
        };
        ports.sort_by_cached_key(|port| {
            let position = order.iter().position(|mac| mac.eq_ignore_ascii_case(as_text(&port.body["mac_address"])));
            (position.unwrap_or(usize::MAX), as_text(&port.body["created_at"]).to_owned())
        });
        let known = ports.iter().map(|port| {
            let tag = &find_entry(interfaces, "port_id", &port.id)["tag"];
            json!({ "port": port.id, "tag": tag, "is_created_by_nova": is_created_by_nova(port, server) })
        });
        // A port of a project that was not read fails the import, where omitting it would drop a NIC.
        let further = as_list(interfaces).iter().filter(|interface| is_further_nic(&interface["mac_addr"]));
        let unknown = further.map(|interface| as_text(&interface["port_id"]));
        let unknown = unknown.filter(|id| self.inventory.get(ItemKind::Port, id).is_none());
        Ok(known.chain(unknown.map(|id| json!({ "port": id }))).collect())
    }

    /// The properties of the root disk's image; null if they are unknown.
    fn find_image_properties(&self, server: &Value, root: Option<&Value>) -> Value {
        if let Some(root) = root {
            let metadata = &self.find_body(ItemKind::Volume, as_text(&root["volume"]))["volume_image_metadata"];
            return select_properties(metadata).unwrap_or_default().into();
        }
        let image = self.find_body(ItemKind::Image, as_text(&server["image"]["id"]));
        // From microversion 2.98 on, Nova shows the properties as they were when the server was created.
        let Some(mut properties) =
            select_properties(&server["image"]["properties"]).or_else(|| select_properties(image))
        else {
            return Value::Null;
        };
        properties.insert("disk_format".to_owned(), as_text(&image["disk_format"]).into());
        if let Some(bytes) = image["virtual_size"].as_u64().or(image["size"].as_u64()) {
            properties.insert("virtual_size".to_owned(), bytes.to_string().into());
        }
        properties.into()
    }

    fn find_public_key(&self, server: &Value) -> Option<Value> {
        /// Compares as the time does, without fraction and zone.
        fn to_seconds(time: &Value) -> Option<&str> {
            time.as_str()?.get(.."2000-01-01T00:00:00".len())
        }
        let pair = self
            .find_body(ItemKind::KeyPair, &format!("{}/{}", server["user_id"].as_str()?, server["key_name"].as_str()?));
        // A later key pair of that name has another key, which must not gain access to the guest.
        (to_seconds(&pair["created_at"]) <= to_seconds(&server["created"])).then(|| pair["public_key"].clone())
    }

    /// Nova does not show the owner of a lock, but lists the request, newest first.
    fn is_locked_by_admin(&self, server: &Document) -> Result<bool, SourceError> {
        let is_locked = server.body["locked"] == true;
        let actions = self.read_part(server, "os-instance-actions", self.reads_details && is_locked)?;
        Ok(is_locked
            && find_entry(&actions["instanceActions"], "action", "lock")["project_id"] != server.body["tenant_id"])
    }

    fn find_body(&self, kind: ItemKind, id: &str) -> &'a Value {
        self.inventory.get(kind, id).map_or(&Value::Null, |document| &document.body)
    }
}

/// Whether Nova's own record of the server's addresses has a NIC with `mac`.
fn shows_mac(server: &Document, mac: &Value) -> bool {
    let networks = server.body["addresses"].as_object().into_iter().flat_map(Map::values);
    networks.flat_map(as_list).any(|address| address["OS-EXT-IPS-MAC:mac_addr"] == *mac)
}

/// The first entry of `list` whose `member` is `value`, or null.
fn find_entry<'v>(list: &'v Value, member: &str, value: &str) -> &'v Value {
    as_list(list).iter().find(|entry| entry[member] == value).unwrap_or(&Value::Null)
}

fn select_properties(image: &Value) -> Option<Map<String, Value>> {
    let mut properties = image.as_object()?.clone();
    properties.retain(|_, value| value.as_str().is_some_and(|text| text.len() <= PROPERTY_BYTES_MAX));
    Some(properties)
}
