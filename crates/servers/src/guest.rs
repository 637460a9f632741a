//! A server as its node must see it: from records to the order on the wire.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use images::DiskFormat;
use networks::node::Describer;
use networks::{NetworkId, Port};
use node_spec::{Documents, GuestSpec, ImageFormat, ImageRef, Nic, Stand};
use nodes::description;
use planted::Bug;
use proto::agent::v1 as wire;
use store::{Reader, Record};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, Volume, VolumeId, qos};

use crate::metadata::{self, GuestMetadata, Surroundings};
use crate::server::{Content, Server, ServerId};
use crate::user_data::UserData;

/// A server's guest cannot be described.
#[derive(Debug, thiserror::Error)]
pub enum GuestError {
    /// The server is gone.
    #[error("the server {0} is gone")]
    Gone(ServerId),
    /// Its ports or networks cannot be read.
    #[error(transparent)]
    Network(#[from] networks::NetError),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] store::DecodeError),
}

/// The order to build the server: it brings along what the node must know of its networks and its own ports.
///
/// `admin_password`, if there is one, is told on the config drive alone: the metadata service would tell it to every process of
/// the guest, for as long as it lives.
pub fn build(reader: &Reader<'_>, id: ServerId, admin_password: &str) -> Result<wire::Build, GuestError> {
    let (server, _) = reader.get::<Server>(&id)?.ok_or(GuestError::Gone(id))?;
    build_as(reader, server, admin_password)
}

/// The same for a server as it is to be.
pub(crate) fn build_as(reader: &Reader<'_>, server: Server, admin_password: &str) -> Result<wire::Build, GuestError> {
    let ports = ports_of(reader, server.id)?;
    let kept = kept_for(reader, &server)?;
    let around = Surroundings::of(reader, &ports)?;
    let data = GuestMetadata::of(&server, &ports, &kept.files, &around);
    let documents = metadata::documents(&server, &ports, &data, &kept);
    // Guests put files where they belong only if these are on the drive.
    let config_drive = server.config_drive || server.has_files || !around.find_metadata(&ports);
    let meta_data = metadata::drive_data(metadata::meta_data(&server, &ports, &kept.files), admin_password);
    let data = GuestMetadata { meta_data: meta_data.to_string(), ..data };
    let spec = GuestSpec { config_drive, ..spec(reader, &server, &ports, data, kept)? };
    let mut describer = Describer::new(reader);
    let places: BTreeSet<NetworkId> = ports.iter().map(|port| port.network).collect();
    let networks = places.into_iter().map(|network| description::network(reader, &mut describer, network));
    let networks = networks.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
    let mut described = Vec::with_capacity(ports.len());
    for port in &ports {
        described.extend(description::port(reader, &mut describer, port, documents.clone())?);
    }
    Ok(wire::Build { spec: Some((&spec).into()), networks, ports: described })
}

/// The ports of a server.
pub fn ports_of(reader: &Reader<'_>, id: ServerId) -> Result<Vec<Port>, GuestError> {
    Ok(networks::ports_of(reader, id.guest())?.into_iter().map(|(port, _)| port).collect())
}

/// What the metadata service serves to the server behind `port`.
pub fn documents_of(reader: &Reader<'_>, port: &Port) -> Documents {
    let Some(guest) = port.server() else { return Documents::default() };
    let id = ServerId::from_uuid(*guest.as_uuid());
    let found = || -> Result<Documents, GuestError> {
        let (server, _) = reader.get::<Server>(&id)?.ok_or(GuestError::Gone(id))?;
        let ports = ports_of(reader, id)?;
        let kept = kept_for(reader, &server)?;
        let data = GuestMetadata::of(&server, &ports, &kept.files, &Surroundings::of(reader, &ports)?);
        Ok(metadata::documents(&server, &ports, &data, &kept))
    };
    // A port without its server has nothing to tell; the reason shows where the server is read.
    found().unwrap_or_default()
}

/// User data and files of a server.
fn kept_for(reader: &Reader<'_>, server: &Server) -> Result<UserData, GuestError> {
    let is_there = server.has_user_data || server.has_files;
    let entry = is_there.then(|| reader.entry(&UserData::key_of(&server.id))).flatten();
    let found = entry.map(UserData::decode_entry).transpose()?.map(|(data, _)| data);
    Ok(found.unwrap_or_else(|| UserData { server: server.id, content: Bytes::new(), files: Vec::new() }))
}

/// The same format, as nodes name it.
fn format(format: DiskFormat) -> ImageFormat {
    match format {
        DiskFormat::Raw => ImageFormat::Raw,
        DiskFormat::Qcow2 => ImageFormat::Qcow2,
        DiskFormat::Vmdk => ImageFormat::Vmdk,
        DiskFormat::Vhd => ImageFormat::Vhd,
        DiskFormat::Vhdx => ImageFormat::Vhdx,
        DiskFormat::Vdi => ImageFormat::Vdi,
        DiskFormat::Iso => ImageFormat::Iso,
    }
}

/// The same on the wire.
pub(crate) fn format_on_node(of: DiskFormat) -> wire::ImageFormat {
    format(of).into()
}

fn spec(
    reader: &Reader<'_>,
    server: &Server,
    ports: &[Port],
    data: GuestMetadata,
    kept: UserData,
) -> Result<GuestSpec, GuestError> {
    let nics = ports.iter().map(|port| nic(reader, port)).collect::<Result<_, _>>()?;
    Ok(GuestSpec {
        id: server.id.guest(),
        name: server.name.clone(),
        vcpus: server.flavor.vcpus,
        memory_mib: server.flavor.ram_mib,
        disk_gib: server.flavor.disk_gib,
        image: image(&server.content),
        nics,
        meta_data: data.meta_data,
        network_data: data.network_data,
        user_data: kept.content.into(),
        contents: kept.files.into_iter().map(|file| file.content.into()).collect(),
        config_drive: server.config_drive,
        hardware: server.content.hardware.clone(),
        volumes: disks(reader, server)?,
        seat: 0,
        stand: Stand::Here,
        rescue: server.rescue.as_ref().map(image),
        is_flat: server.content.is_flat,
    })
}

/// What a disk starts from, as nodes are told of it.
pub(crate) fn image(content: &Content) -> ImageRef {
    ImageRef {
        sha256: content.sha256.clone(),
        format: format(content.format),
        size_bytes: content.size_bytes,
        virtual_size_bytes: content.virtual_bytes,
        packed: content.packed,
    }
}

/// The card behind which a port is.
fn nic(reader: &Reader<'_>, port: &Port) -> Result<Nic, GuestError> {
    let network = reader.get::<networks::Network>(&port.network)?;
    Ok(Nic {
        port: port.id,
        network: port.network,
        mac: port.mac.to_string(),
        mtu: network.map_or(networks::network::MTU_DEFAULT, |(network, _)| network.mtu),
    })
}

/// The order to give the server's guest the card of `port`, with what the node must know of that and its network.
pub(crate) fn plug(reader: &Reader<'_>, port: &Port) -> Result<wire::Plug, GuestError> {
    let mut describer = Describer::new(reader);
    let networks = description::network(reader, &mut describer, port.network)?;
    let ports = description::port(reader, &mut describer, port, documents_of(reader, port))?;
    Ok(wire::Plug {
        nic: Some((&nic(reader, port)?).into()),
        networks: networks.into_iter().collect(),
        ports: ports.into_iter().collect(),
    })
}

/// Its volumes: the one that it boots from first.
fn disks(reader: &Reader<'_>, server: &Server) -> Result<Vec<node_spec::Volume>, GuestError> {
    let id = server.id.to_string();
    let attached = reader.by::<Attachment>(BY_SERVER, &id);
    let mut attached = attached.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, GuestError>>()?;
    attached.sort_by_key(|attachment| (!attachment.is_root, attachment.device.clone()));
    let mut disks = Vec::with_capacity(attached.len());
    for attachment in attached {
        let found = reader.get::<Volume>(&attachment.volume)?;
        if let Some((volume, _)) = found {
            let limits = qos::limits_of(reader, &volume)?;
            let turn = turn(reader, volume.id);
            disks.push(disk(&volume, limits, attachment.is_fresh, (attachment.is_root, turn)));
        }
    }
    Ok(disks)
}

/// The number of a volume's present attachment, which rises with each: the revision at which its record came into being, or at which its server
/// was last started elsewhere without its node.
pub(crate) fn turn(reader: &Reader<'_>, volume: VolumeId) -> u64 {
    if planted::is(Bug::AllTurnsAreOne) {
        return 1;
    }
    let raised = |entry| Attachment::decode_entry(entry).map_or(0, |(attachment, _)| attachment.turn);
    reader.entry(&Attachment::key_of(&volume)).map_or(0, |entry| entry.created.as_u64().max(raised(entry)))
}

/// A volume as its node is told of it, with the limits of its type. `fresh`: it has no data yet.
pub(crate) fn disk(
    volume: &Volume,
    limits: BTreeMap<String, u64>,
    fresh: bool,
    (is_root, turn): (bool, u64),
) -> node_spec::Volume {
    let image = volume.image.as_ref().map(|image| ImageRef {
        sha256: image.sha256.clone(),
        format: format(image.format),
        size_bytes: image.size_bytes,
        virtual_size_bytes: image.virtual_bytes,
        packed: image.packed,
    });
    let pool = volume.pool.clone();
    let copy_of = volume.awaits.filter(|_| fresh);
    let encryption = volume.sealed.as_ref();
    let encryption = encryption.map(|how| node_spec::Encryption { bits: how.bits, seals: fresh && how.is_new });
    node_spec::Volume {
        id: volume.id,
        gib: volume.gib,
        image,
        fresh,
        is_root,
        limits,
        pool,
        turn,
        copy_of,
        lender: None,
        encryption,
        is_read_only: volume.is_read_only == Some(true),
    }
}
