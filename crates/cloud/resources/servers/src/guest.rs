//! Translates a server's records into the command sent to its node.

use std::borrow::Cow;

use bytes::Bytes;
use networks::Port;
use networks::node::Describer;
use node_spec::{Documents, Failure, GuestSpec, ImageRef, MigrationState, Nic, failure};
use nodes::description;
use placement::ConsumerId;
use proto::agent::v1 as wire;
use store::{Reader, Record};
use volumes::{Attachment, VolumeRecord, qos};

use crate::metadata::{self, GuestMetadata, GuestNetworks};
use crate::migration::{Migration, MigrationType};
use crate::server::{Content, Server, ServerId};
use crate::user_data::UserData;

/// A server's guest cannot be described.
#[derive(Debug, thiserror::Error)]
pub enum GuestError {
    /// The server no longer exists.
    #[error("the server {0} no longer exists")]
    Gone(ServerId),
    /// Its ports or networks cannot be read.
    #[error(transparent)]
    Network(#[from] networks::NetError),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] store::DecodeError),
}

impl From<GuestError> for Failure {
    fn from(error: GuestError) -> Failure {
        match error {
            GuestError::Gone(_) => failure!(ServerNotFound, "{error}"),
            GuestError::Network(error) => error.into(),
            GuestError::Damaged(error) => error.to_string().into(),
        }
    }
}

/// The command to build the server on `node`, including the descriptions of its networks and ports.
///
/// `admin_password`, if set, goes only on the config drive: the metadata service would expose it to every process in
/// the guest for the guest's lifetime.
pub fn build(reader: &Reader<'_>, id: ServerId, node: &str, admin_password: &str) -> Result<wire::Build, GuestError> {
    let (server, _) = reader.shared::<Server>(&id)?.ok_or(GuestError::Gone(id))?;
    build_on(reader, &server, node, id.consumer(), admin_password)
}

/// The same on the parts that `consumer` has claimed: a migration holds the claim on its destination.
pub fn build_on(
    reader: &Reader<'_>,
    server: &Server,
    node: &str,
    consumer: ConsumerId,
    admin_password: &str,
) -> Result<wire::Build, GuestError> {
    let cached = networks::cached_ports_of(reader, server.id.guest())?;
    let ports: Cow<'_, [Port]> = match &cached[..] {
        [(only, _)] => Cow::Borrowed(std::slice::from_ref(&**only)),
        several => several.iter().map(|(port, _)| Port::clone(port)).collect(),
    };
    let user_data = user_data_of(reader, server)?;
    let mut describer = Describer::new(reader);
    let surroundings = GuestNetworks::of(&mut describer, &ports)?;
    let data = GuestMetadata::of(server, &ports, &user_data.files, &surroundings);
    let packed = metadata::documents(server, &ports, &data, &user_data).into_packed();
    // Guests install injected files only from the config drive.
    let config_drive = server.config_drive || server.has_files || !surroundings.reaches_metadata_service(&ports);
    let data = GuestMetadata { meta_data: metadata::drive_data(data.meta_data, admin_password), ..data };
    let with_taps = || ports.iter().filter(|port| !port.is_direct);
    let nics = with_taps().map(|port| nic(port, surroundings.networks[&port.network].0)).collect();
    let mut spec = GuestSpec { config_drive, ..spec(reader, server, nics, data, user_data)? };
    if spec.volumes.iter().any(|volume| volume.is_server_disk) && is_evacuating(reader, server)? {
        // It gets new disks. The records of the old ones remain until the evacuation has succeeded.
        spec.volumes.retain(|volume| !volume.is_server_disk || volume.pool.is_some());
    }
    crate::cpu::describe(reader, server, &mut spec);
    spec.assignment.machine.clone_from(&server.machine);
    if server.nova.is_some() {
        spec.hardware.insert(node_spec::hardware::LIBVIRT_NIC_SLOTS.to_owned(), "true".to_owned());
    }
    crate::hardware::devices::describe(&server.flavor.extra_specs, &mut spec.hardware);
    crate::rescue_device::describe(server.state.rescue_image(), &mut spec.hardware);
    spec.assignment.direct_nics = crate::pci::direct_nics(reader, &ports)?;
    crate::request_groups::assign(reader, server, consumer, &mut spec.assignment)?;
    let networks = surroundings.networks.keys().filter(|network| with_taps().any(|port| port.network == **network));
    let networks = networks.map(|network| description::network(reader, &mut describer, node, *network));
    let mut networks = networks.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
    let mut described = Vec::with_capacity(ports.len());
    for (port, packed_metadata) in ports.iter().zip(std::iter::repeat_n(packed, ports.len())) {
        let port = description::port(reader, &mut describer, port, Documents::default())?;
        described.extend(port.map(|port| wire::PortState { packed_metadata, ..port }));
    }
    description::add_subports(reader, &mut describer, node, &ports, (&mut networks, &mut described))?;
    Ok(wire::Build { spec: Some((&spec).into()), networks, ports: described, ..wire::Build::default() })
}

/// The ports of a server.
pub fn ports_of(reader: &Reader<'_>, id: ServerId) -> Result<Vec<Port>, GuestError> {
    Ok(networks::ports_of(reader, id.guest())?.into_iter().map(|(port, _)| port).collect())
}

/// The documents that the metadata service serves to the server behind `port`.
pub fn documents_of(reader: &Reader<'_>, port: &Port) -> Documents {
    let Some(guest) = port.server() else { return Documents::default() };
    let id = ServerId::from_uuid(*guest.as_uuid());
    let found = || -> Result<Documents, GuestError> {
        let (server, _) = reader.shared::<Server>(&id)?.ok_or(GuestError::Gone(id))?;
        let ports = ports_of(reader, id)?;
        let user_data = user_data_of(reader, &server)?;
        let surroundings = GuestNetworks::of(&mut Describer::new(reader), &ports)?;
        let data = GuestMetadata::of(&server, &ports, &user_data.files, &surroundings);
        Ok(metadata::documents(&server, &ports, &data, &user_data))
    };
    // A port without its server has no metadata; the error is reported where the server is read.
    found().unwrap_or_default()
}

/// User data and files of a server.
fn user_data_of(reader: &Reader<'_>, server: &Server) -> Result<UserData, GuestError> {
    let is_stored = server.has_user_data || server.has_files;
    let entry = is_stored.then(|| reader.entry(&UserData::key_of(&server.id))).flatten();
    let found = entry.map(UserData::decode_entry).transpose()?.map(|(data, _)| data);
    Ok(found.unwrap_or_else(|| UserData {
        server: server.id,
        project: server.project.to_string(),
        content: Bytes::new(),
        files: Vec::new(),
    }))
}

fn spec(
    reader: &Reader<'_>,
    server: &Server,
    nics: Vec<Nic>,
    data: GuestMetadata,
    user_data: UserData,
) -> Result<GuestSpec, GuestError> {
    Ok(GuestSpec {
        id: server.id.guest(),
        name: server.name.clone(),
        vcpus: server.flavor.vcpus,
        memory_mib: server.flavor.ram_mib,
        disk_gib: server.flavor.disk_gib,
        image: if server.content.is_in_pool { image(&Content::of_volume()) } else { image(&server.content) },
        nics,
        meta_data: data.meta_data,
        network_data: data.network_data,
        user_data: user_data.content.into(),
        contents: user_data.files.into_iter().map(|file| file.content.into()).collect(),
        config_drive: server.config_drive,
        hardware: crate::hardware::effective(&server.content.hardware, &server.flavor.extra_specs),
        local_disks: crate::local_disks::describe(server).map(|disk| disk.spec).collect(),
        volumes: disks(reader, server)?,
        placement_epoch: 0,
        migration_state: MigrationState::Resident,
        rescue: server.state.rescue_image().map(image),
        is_flat: server.content.is_flat,
        assignment: node_spec::Assignment::default(),
    })
}

/// The reference to a disk's base image, as sent to nodes.
pub(crate) fn image(content: &Content) -> ImageRef {
    ImageRef {
        sha256: content.sha256.clone(),
        format: if content.is_streamed {
            node_spec::ImageFormat::Backup
        } else {
            volumes::node::image_format(content.format)
        },
        size_bytes: content.size_bytes,
        virtual_size_bytes: content.virtual_bytes,
        packed: content.packed,
    }
}

/// The NIC of a port.
fn nic(port: &Port, mtu: u16) -> Nic {
    Nic { port: port.id, network: port.network, mac: port.mac.to_string(), mtu }
}

/// The command to hot-plug the NIC of `port`, including the descriptions of the port, its subports and their networks.
pub(crate) fn plug(reader: &Reader<'_>, port: &Port, node: &str) -> Result<wire::Plug, GuestError> {
    let mut describer = Describer::new(reader);
    let mut networks = Vec::from_iter(description::network(reader, &mut describer, node, port.network)?);
    let mut ports = Vec::from_iter(description::port(reader, &mut describer, port, documents_of(reader, port))?);
    description::add_subports(reader, &mut describer, node, std::slice::from_ref(port), (&mut networks, &mut ports))?;
    let (mtu, _) = describer.mtu_and_subnets(port.network)?;
    Ok(wire::Plug { nic: Some((&nic(port, mtu)).into()), networks, ports })
}

/// The server's volumes, boot volume first.
fn disks(reader: &Reader<'_>, server: &Server) -> Result<Vec<node_spec::Volume>, GuestError> {
    let mut attached = crate::step::attached(reader, server.id)?;
    attached.sort_by_key(|(attachment, _)| (!attachment.is_root, attachment.device.len(), attachment.device.clone()));
    let mut disks = Vec::with_capacity(attached.len());
    for (attachment, _) in attached {
        let found = reader.get::<VolumeRecord>(&attachment.volume)?;
        if let Some((volume, _)) = found {
            disks.push(describe_volume(reader, server, &attachment, &volume)?);
        }
    }
    Ok(disks)
}

/// An attached volume, as the server's node gets it.
pub(crate) fn describe_volume(
    reader: &Reader<'_>,
    server: &Server,
    attachment: &Attachment,
    volume: &VolumeRecord,
) -> Result<node_spec::Volume, store::DecodeError> {
    let Attachment { is_root, is_cdrom, boot_index, own_disk, bus, .. } = *attachment;
    let limits = qos::limits_of(reader, volume)?;
    let attachment_epoch = volumes::attachment::epoch(reader, volume.id);
    let mut disk = volumes::node::disk(volume, limits, attachment.is_fresh, (is_root, attachment_epoch));
    disk =
        node_spec::Volume { is_read_only: disk.is_read_only || is_cdrom, bus, is_cdrom, boot_index, own_disk, ..disk };
    // The records of the server's own disks lag behind a resize or a rebuild.
    if disk.is_server_disk {
        disk.gib = crate::own_disks::find_gib(server, attachment, volume);
    }
    if disk.is_server_disk && is_root {
        disk.bus = crate::device_names::of_root(&server.content.hardware);
    }
    // The volume may have moved since its snapshot was taken.
    if let Some(source) = disk.copy_of
        && let Some(source) = volumes::deleted::find_with_disk(reader, source)?.filter(|it| it.pool != volume.pool)
    {
        disk.copy_of = None;
        disk.foreign_source = Some(node_spec::VolumeLocation { volume: source.id, pool: source.pool });
    }
    Ok(disk)
}

fn is_evacuating(reader: &Reader<'_>, server: &Server) -> Result<bool, store::DecodeError> {
    Ok(Migration::open(reader, server.id)?.is_some_and(|(it, _)| it.migration_type == MigrationType::Evacuation))
}
