//! Creates the project of a rehearsal in the source: a server with a volume of each type in use, a NIC behind a router with a
//! floating IP, and a NIC on a shared physical network. The parts that the source lacks are omitted.

use std::collections::BTreeSet;
use std::time::Duration;

use importer::identity::REHEARSAL;
use serde_json::{Value, json};

use crate::document::{Document, Inventory, ItemKind};
use crate::json::{get_list, get_text};
use crate::neutron::is_physical;
use crate::phases::context::Context;
use crate::phases::error::PhaseError;
use crate::source::{Call, Service, Source, SourceError};

const BUILD_TIMEOUT: Duration = Duration::from_secs(600);
const IMAGE_BYTES: usize = 1 << 20;
/// Each volume needs a PCI slot, and the default quota is ten.
const VOLUMES_MAX: usize = 8;

/// Returns the project's id.
pub(super) fn create(context: Context<'_>, shared: &Inventory) -> Result<String, PhaseError> {
    let admin = context.source;
    let flavor = select_flavor(shared)
        .ok_or_else(|| PhaseError::Rehearsal("no public flavor has only a root disk".to_owned()))?;
    let is_member = |role: &&Document| {
        role.name().trim_matches('_').eq_ignore_ascii_case("member") && role.body["domain_id"].is_null()
    };
    let role = shared.of_kind(ItemKind::Role).find(is_member);
    let role = role.ok_or_else(|| PhaseError::Rehearsal("there is no role member".to_owned()))?;

    let project = post(admin, Call::identity("projects"), "project", json!({ "tags": [REHEARSAL] }))?;
    // The prefix satisfies the usual rules for passwords.
    let password = format!("Aa1-{:016x}{:016x}", context.cell.draw_number(), context.cell.draw_number());
    let options = json!({ "ignore_change_password_upon_first_use": true });
    let account = json!({ "password": password, "default_project_id": project, "options": options });
    let user = post(admin, Call::identity("users"), "user", account)?;
    let grant =
        Call::identity("projects").segment(&project).segment("users").segment(&user).segment("roles").segment(&role.id);
    admin.put(grant, &Value::Null)?;

    let tenant = admin.log_in_as(&user, &password, &project)?;
    let image = create_image(&tenant)?;
    let mut disks =
        vec![json!({ "uuid": image, "source_type": "image", "destination_type": "local", "boot_index": 0 })];
    for volume_type in list_volume_types(admin, shared)? {
        let id = post(&tenant, Call::volume("volumes"), "volume", json!({ "size": 1, "volume_type": volume_type }))?;
        wait_for_status(&tenant, Call::volume("volumes").segment(&id), "volume", "available")?;
        disks.push(json!({ "uuid": id, "source_type": "volume", "destination_type": "volume" }));
    }
    let nics: Vec<Value> = create_ports(context, &tenant, shared)?.iter().map(|port| json!({ "port": port })).collect();
    let server =
        json!({ "flavorRef": flavor.id, "imageRef": image, "networks": nics, "block_device_mapping_v2": disks });
    let id = post(&tenant, Call::compute("servers"), "server", server)?;
    wait_for_status(&tenant, Call::compute("servers").segment(&id), "server", "ACTIVE")?;
    Ok(project)
}

/// Creates a resource with the rehearsal's name, and returns its id.
fn post(source: &Source, call: Call, noun: &str, mut attributes: Value) -> Result<String, SourceError> {
    if noun != "floatingip" {
        attributes["name"] = REHEARSAL.into();
    }
    Ok(get_text(&source.post(call, &json!({ noun: attributes }))?[noun], "id").to_owned())
}

fn wait_for_status(source: &Source, call: Call, noun: &str, wanted: &str) -> Result<(), PhaseError> {
    source.wait_until(&format!("the {noun} of the rehearsal"), BUILD_TIMEOUT, || {
        let body = source.get(call.clone())?[noun].take();
        if get_text(&body, "status").eq_ignore_ascii_case("error") {
            return Err(PhaseError::Rehearsal(format!(
                "its {noun} has failed. {}",
                get_text(&body["fault"], "message")
            )));
        }
        Ok((body["status"] == wanted).then_some(()))
    })
}

/// The smallest flavor, preferably one without extra specs.
fn select_flavor(shared: &Inventory) -> Option<&Document> {
    let read = |flavor: &Document, name: &str| flavor.body[name].as_u64().unwrap_or_default();
    let is_plain = |flavor: &&Document| {
        flavor.body["os-flavor-access:is_public"] == true
            && read(flavor, "disk") > 0
            && read(flavor, "OS-FLV-EXT-DATA:ephemeral") == 0
    };
    let rank =
        |flavor: &&Document| (flavor.body["extra_specs"] != json!({}), read(flavor, "ram"), read(flavor, "disk"));
    shared.of_kind(ItemKind::Flavor).filter(is_plain).min_by_key(rank)
}

/// An image without an operating system, which no cloud waits for at a shutdown.
fn create_image(tenant: &Source) -> Result<String, SourceError> {
    let image =
        json!({ "name": REHEARSAL, "disk_format": "raw", "container_format": "bare", "os_shutdown_timeout": "0" });
    let id = get_text(&tenant.post(Call::image("images"), &image)?, "id").to_owned();
    let upload =
        Call::image("images").segment(&id).segment("file").header("content-type", "application/octet-stream").once();
    // Any bytes are a raw disk, so also this JSON string with its two quotes.
    tenant.put(upload, &" ".repeat(IMAGE_BYTES - 2).into())?;
    Ok(id)
}

/// The public types that some volume has, and that the cell can import.
fn list_volume_types(admin: &Source, shared: &Inventory) -> Result<BTreeSet<String>, SourceError> {
    if !admin.has_service(Service::Volume) {
        return Ok(BTreeSet::new());
    }
    let mut volumes = admin.list(Call::volume("volumes/detail").query("all_tenants", 1), "volumes")?;
    volumes.retain(|volume| volume["encrypted"] != true && volume["multiattach"] != true);
    let is_used =
        |it: &&Document| volumes.iter().any(|volume| [it.name(), &it.id].contains(&get_text(volume, "volume_type")));
    let types = shared.of_kind(ItemKind::VolumeType).filter(|it| it.body["is_public"] == true).filter(is_used);
    Ok(types.take(VOLUMES_MAX).map(|it| it.id.clone()).collect())
}

fn create_ports(context: Context<'_>, tenant: &Source, shared: &Inventory) -> Result<Vec<String>, SourceError> {
    let create = |noun: &str, attributes: Value| post(tenant, Call::network(format!("{noun}s")), noun, attributes);
    let find_network = |flag: &str| {
        let mut networks = shared.of_kind(ItemKind::Network);
        networks.find(|it| it.body[flag] == true && is_physical(&it.body) && !get_list(&it.body, "subnets").is_empty())
    };
    let mut ports =
        Vec::from_iter(find_network("shared").map(|it| create("port", json!({ "network_id": it.id }))).transpose()?);
    let network = match create("network", json!({})) {
        // Some clouds have only physical networks.
        Err(error) if !ports.is_empty() => {
            context.print_detail(&format!("warning: it gets no network of its own: {error}"));
            return Ok(ports);
        }
        created => created?,
    };
    let subnet = create("subnet", json!({ "network_id": network, "ip_version": 4, "cidr": "192.168.253.0/28" }))?;
    let port = create("port", json!({ "network_id": network }))?;
    if let Some(external) = find_network("router:external") {
        let router = create("router", json!({ "external_gateway_info": { "network_id": external.id } }))?;
        tenant.put(
            Call::network("routers").segment(&router).segment("add_router_interface").once(),
            &json!({ "subnet_id": subnet }),
        )?;
        create("floatingip", json!({ "floating_network_id": external.id, "port_id": port }))?;
    }
    ports.insert(0, port);
    Ok(ports)
}
