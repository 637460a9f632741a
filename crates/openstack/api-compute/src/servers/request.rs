//! Parses the body of `POST /servers` into a create request. Unsupported features are rejected, never ignored.

mod disks;
mod hints;

use api::body::{Any, Count, LenientBool, List, Name, OrBlank, OrNull, Text};
use api::{Caller, Fault, Microversion, RequestCx};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use networks::{NetworkId, PortId, PortRequest};
use serde_json::Value;
use servers::{Access, File, NewServer, Nic, NicRequest};

use super::records::{DiskConfig, checked_host_name};
use super::tags::distinct;
use crate::body_types::{AccessV4, AccessV6, Id, Ip, Metadata, OneOf, Tag, text_of};
use crate::common;
use crate::fault::invalid;
use disks::{Disk, Disks, LegacyDisk};
use hints::{Hints, ParsedHints};

/// The maximum number of metadata items.
const METADATA_MAX: usize = 128;
pub(super) const NO_SIGNATURES: &str = "trusted_image_certificates: this cloud cannot verify the signatures of images.";

api::body! {
    /// A request for one or more identical servers.
    pub(crate) struct Request {
        "server" => server: ServerSpec,
        "os:scheduler_hints" => hints: Option<Hints>,
        /// The old name of `os:scheduler_hints`.
        "OS-SCH-HNT:scheduler_hints" => old_hints: Option<Hints>,
    }
}

api::body! {
    /// The server to create.
    pub(crate) struct ServerSpec {
        "name" => name: Name,
        "description" => description: OrNull<Text<0, 255>> = since(2, 19),
        /// The id of a flavor, or a link to it. Required, unless the image is a server backup.
        "flavorRef" => flavor: Option<Any>,
        /// The id of an image, or a link to it.
        "imageRef" => image: Option<Text<0, 2048>>,
        "key_name" => key_name: OrBlank<Text<1, 255>>,
        /// Objects with a `uuid` and an optional `fixed_ip`, or with a `port`. Since 2.37 it is required, and may be
        /// `auto` or `none`.
        "networks" => networks: Option<Any>,
        /// Defaults to the project's default group.
        "security_groups" => security_groups: Option<List<GroupName>>,
        /// In base64.
        "user_data" => user_data: OrNull<Text<0, 65_535>>,
        /// Generated if absent.
        "adminPass" => admin_password: Option<Text<0, 255>>,
        "metadata" => metadata: Option<Metadata>,
        "config_drive" => config_drive: OrBlank<LenientBool>,
        /// Administrators may write `zone:host`.
        "availability_zone" => zone: OrNull<Text<0, 255>>,
        /// For administrators.
        "host" => host: OrNull<Text<1, 255>> = since(2, 74),
        /// The same as `host`.
        "hypervisor_hostname" => node: OrNull<Text<1, 255>> = since(2, 74),
        /// Derived from the name if absent.
        "hostname" => host_name: Option<Text<1, 255>> = since(2, 90),
        "tags" => tags: Option<List<Tag>> = since(2, 52),
        "accessIPv4" => access_v4: OrNull<AccessV4>,
        "accessIPv6" => access_v6: OrNull<AccessV6>,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
        "min_count" => min_count: Option<Count<1, 1000>>,
        "max_count" => max_count: Option<Count<1, 1000>>,
        /// Whether to return the reservation id instead of the server.
        "return_reservation_id" => reservation: OrBlank<LenientBool>,
        /// The boot disk and volumes.
        "block_device_mapping_v2" => disks: Option<List<Disk>>,
        /// The older form of `block_device_mapping_v2`. The server boots from the volume with the device name `vda`.
        "block_device_mapping" => old_disks: Option<List<LegacyDisk>>,
        /// Files to inject into the guest. Quotas limit their number and sizes.
        "personality" => files: OrNull<List<NewFile>> = until(2, 57),
        /// Must be null.
        "trusted_image_certificates" => certificates: OrNull<Any> = since(2, 63),
    }
}

api::body! {
    /// A security group by its name or id.
    pub(crate) struct GroupName {
        "name" => name: Text<0, 255>,
    }
}

api::body! {
    /// A file to inject into the guest.
    pub(crate) struct NewFile {
        "path" => path: Text<1, { usize::MAX }>,
        /// In base64.
        "contents" => contents: Text<0, { usize::MAX }>,
    }
}

api::body! {
    /// A NIC: on a network, or with an existing port.
    struct NewNic {
        "uuid" => network: OrNull<Id<NetworkId>>,
        "port" => port: OrNull<Id<PortId>>,
        "fixed_ip" => fixed_ip: OrNull<Ip>,
        /// The device tag by which the guest identifies the NIC. Not in 2.37 to 2.41.
        "tag" => tag: OrNull<Tag> = since(2, 32),
    }
}

/// A create request, with the options that shape its response.
pub(super) struct ParsedRequest {
    pub(super) new: NewServer,
    /// Whether to return the reservation id.
    pub(super) reservation: bool,
    /// `auto` was requested explicitly, so having no network is an error.
    pub(super) auto: bool,
}

impl ParsedRequest {
    pub(super) fn read(cx: &RequestCx, caller: &Caller, request: Request) -> Result<ParsedRequest, Fault> {
        let version = cx.microversion;
        let parsed_hints = ParsedHints::read(request.hints.or(request.old_hints))?;
        let mut server = request.server;
        reject_unsupported(&server)?;
        let (nics, auto) = nics(server.networks.take(), cx)?;
        let (zone, host) = zone_and_host(&mut server, caller)?;
        let (min_count, max_count) = counts(&server)?;
        let disks = disks::unify(server.disks.unwrap_or_default(), server.old_disks.unwrap_or_default())?;
        let (image, disks) = image(server.image, disks, version)?;
        let new = NewServer {
            flavor: server.flavor.map(flavor).transpose()?.unwrap_or_default(),
            image,
            disk: disks.local,
            volumes: disks.volumes,
            name: server.name,
            description: server.description,
            key_name: server.key_name,
            nics,
            security_groups: server.security_groups.into_iter().flatten().map(|group| group.name).collect(),
            user_data: user_data(server.user_data)?.into(),
            files: server.files.unwrap_or_default().into_iter().map(file).collect::<Result<_, _>>()?,
            admin_password: server.admin_password.unwrap_or_default(),
            metadata: server.metadata.unwrap_or_default(),
            config_drive: server.config_drive.unwrap_or(false),
            zone,
            host,
            host_name: checked_host_name(server.host_name, version)?,
            group: parsed_hints.group,
            hints: parsed_hints.hints,
            reservation: parsed_hints.reservation,
            tags: distinct(server.tags.unwrap_or_default())?,
            access: Access {
                v4: server.access_v4.and_then(|access| access.0),
                v6: server.access_v6.and_then(|access| access.0),
            },
            auto_disk_config: server.disk_config.is_some_and(DiskConfig::is_auto),
            min_count,
            max_count,
        };
        if new.metadata.len() > METADATA_MAX {
            return Err(Fault::over_quota(format!("Maximum number of metadata items exceeds {METADATA_MAX}")));
        }
        if new.max_count > 1 && new.host_name.is_some() {
            return Err(Fault::bad_request("A hostname cannot be given for several servers at once."));
        }
        Ok(ParsedRequest { new, reservation: server.reservation.unwrap_or(false), auto })
    }
}

fn reject_unsupported(server: &ServerSpec) -> Result<(), Fault> {
    if server.certificates.is_some() {
        return Err(Fault::bad_request(NO_SIGNATURES));
    }
    Ok(())
}

/// Extracts an id, which may be given as the last segment of a link.
pub(super) fn id_from_ref(text: &str) -> String {
    text.rsplit('/').next().unwrap_or_default().to_owned()
}

pub(super) fn flavor(requested: Value) -> Result<String, Fault> {
    let text = text_of(requested).filter(|text| !text.is_empty());
    let missing = || Fault::bad_request("Invalid input for field/attribute flavorRef: it must name a flavor");
    Ok(id_from_ref(&text.ok_or_else(missing)?))
}

/// The server's boot image and its block device mappings.
fn image(requested: Option<String>, disks: Vec<Disk>, version: Microversion) -> Result<(String, Disks), Fault> {
    let mut disks = disks::read(disks, version)?;
    let given = requested.filter(|text| !text.is_empty()).map(|text| id_from_ref(&text));
    if disks.boots_from_volume() {
        // Otherwise it is the volume's image, which some clients also name.
        if let Some(image) = given {
            disks.add_installer(image);
        }
        return Ok((String::new(), disks));
    }
    match (given, disks.image.clone()) {
        (Some(given), Some(other)) if given != other => {
            Err(Fault::bad_request("imageRef and block_device_mapping_v2 name different images."))
        }
        (Some(image), _) | (None, Some(image)) => Ok((image, disks)),
        (None, None) => Err(Fault::bad_request("Invalid imageRef provided.")),
    }
}

/// The NICs, and whether `auto` was requested explicitly.
fn nics(requested: Option<Value>, cx: &RequestCx) -> Result<(NicRequest, bool), Fault> {
    let allows_keywords = cx.microversion.at_least(2, 37);
    match requested {
        None if allows_keywords => {
            Err(Fault::bad_request("Invalid input for field/attribute server. 'networks' is a required property"))
        }
        None => Ok((NicRequest::Auto, false)),
        Some(Value::String(word)) if allows_keywords && word == "auto" => Ok((NicRequest::Auto, true)),
        Some(Value::String(word)) if allows_keywords && word == "none" => Ok((NicRequest::Nothing, false)),
        Some(Value::Array(list)) if list.is_empty() => Ok((NicRequest::Auto, false)),
        Some(Value::Array(list)) => {
            let nics = list.into_iter().map(|value| nic(api::body::read::<NewNic>(value, cx)?, cx.microversion));
            Ok((NicRequest::Nics(nics.collect::<Result<_, _>>()?), false))
        }
        Some(_) => {
            Err(Fault::bad_request("Invalid input for field/attribute networks: it must be a list, 'auto' or 'none'"))
        }
    }
}

fn nic(new: NewNic, version: Microversion) -> Result<Nic, Fault> {
    // Nova dropped tags between these microversions.
    let is_tagged = !version.at_least(2, 37) || version.at_least(2, 42);
    if let Some(tag) = new.tag.as_ref().filter(|_| !is_tagged) {
        return Err(disks::unexpected_tag(tag));
    }
    let port = match (new.network, new.port) {
        (_, Some(_)) if new.fixed_ip.is_some() => {
            return Err(Fault::bad_request("A fixed IP cannot be given together with a port: the port has its own."));
        }
        (_, Some(port)) => PortRequest::Port(port),
        (Some(network), None) => PortRequest::Network { network, fixed_ip: new.fixed_ip },
        (None, None) => return Err(Fault::bad_request("Bad network format: missing 'uuid'")),
    };
    Ok(Nic { port, tag: new.tag })
}

/// Availability zone and host. Administrators may write `zone:host`, or name the host on its own.
fn zone_and_host(server: &mut ServerSpec, caller: &Caller) -> Result<(Option<String>, Option<String>), Fault> {
    let (host, node) = (server.host.take(), server.node.take());
    if host.is_some() || node.is_some() {
        common::admin(caller, "compute:servers:create:requested_destination")?;
    }
    if host.is_some() && node.is_some() && host != node {
        return Err(Fault::bad_request("host and hypervisor_hostname must be the same in this cloud."));
    }
    let host = host.or(node);
    let Some(zone) = server.zone.take().filter(|zone| !zone.is_empty()) else { return Ok((None, host)) };
    let mut parts = zone.splitn(3, ':');
    let plain = parts.next().map(str::to_owned).filter(|zone| !zone.is_empty());
    let named = parts.next().or_else(|| parts.next()).filter(|host| !host.is_empty()).map(str::to_owned);
    let node = parts.next().filter(|node| !node.is_empty()).map(str::to_owned);
    if let Some(named) = named.or(node) {
        common::admin(caller, "os_compute_api:servers:create:forced_host")?;
        if host.is_some() {
            return Err(Fault::bad_request("A host was named twice."));
        }
        return Ok((plain, Some(named)));
    }
    Ok((plain, host))
}

fn counts(server: &ServerSpec) -> Result<(u32, u32), Fault> {
    let min = server.min_count.unwrap_or(1);
    let max = server.max_count.unwrap_or(min);
    if min > max {
        return Err(Fault::bad_request("min_count must be <= max_count"));
    }
    Ok((u32::try_from(min).unwrap_or(1), u32::try_from(max).unwrap_or(1)))
}

/// Decodes base64, ignoring whitespace and line breaks.
fn decoded(text: &str) -> Option<Vec<u8>> {
    let packed: String = text.split_ascii_whitespace().collect();
    STANDARD.decode(packed).ok()
}

/// A server's user data, in base64.
pub(super) fn user_data_of(reader: &store::Reader<'_>, server: servers::Server) -> Result<Option<String>, Fault> {
    let data = reader.get::<servers::UserData>(&server.id)?.map(|(data, _)| data.content);
    Ok(data.filter(|data| !data.is_empty()).map(|data| STANDARD.encode(data)))
}

pub(super) fn user_data(requested: Option<String>) -> Result<Vec<u8>, Fault> {
    decoded(&requested.unwrap_or_default()).ok_or_else(|| {
        Fault::bad_request("Invalid input for field/attribute user_data: it must be base64, at most 65535 characters")
    })
}

pub(super) fn file(NewFile { path, contents }: NewFile) -> Result<File, Fault> {
    let content = decoded(&contents);
    let content = content.ok_or_else(|| invalid("personality", &path, "The contents of this file must be base64"))?;
    Ok(File { path, content: content.into() })
}
