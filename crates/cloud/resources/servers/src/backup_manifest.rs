//! The configuration of a server at the time of a backup or a snapshot, from which a restore takes its defaults.

use std::collections::BTreeMap;

use auth::ProjectId;
use images::ImageId;
use networks::{GroupId, NetworkId, PortSecurity};
use proto::compute::state::v1 as stored;
use store::{About, AuditClass, DecodeError, Reader, Record, RecordLimit, Redaction, WrittenBy};
use volumes::{Attachment, VolumeId};

use crate::server::{Content, Server, ServerId};
use store::fields::{bytes, uuid};

/// Created and removed by the same commits as the backup's image. Backups of release 0.2.0 have none.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupManifest {
    /// The backup's image.
    pub image: ImageId,
    /// The server.
    pub server: ServerId,
    /// Its project.
    pub project: ProjectId,
    /// The id of its flavor.
    pub flavor: String,
    /// Its root disk and hardware.
    pub content: Content,
    /// Name and public key of its key pair.
    pub key: Option<(String, String)>,
    /// Its metadata.
    pub metadata: BTreeMap<String, String>,
    /// Whether it has a config drive.
    pub config_drive: bool,
    /// Its NICs, in order.
    pub nics: Vec<BackupNic>,
    /// Its volumes, in the order of their devices.
    pub volumes: Vec<BackupVolume>,
    /// Its whole record, apart from the metadata. Backups of release 0.3.0 have none.
    pub original: Option<Box<Server>>,
}

/// A NIC in a backup, or of a server that is restored from one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupNic {
    /// Its network.
    pub network: NetworkId,
    /// The traffic that it admits.
    pub security: PortSecurity,
    /// Its device tag.
    pub tag: Option<String>,
}

/// A volume in a backup, or of a server that is restored from one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupVolume {
    /// Its attachment, without an export.
    pub attachment: Attachment,
    /// The backup or the snapshot with its data.
    pub backup: VolumeId,
    /// The id of its type, unless that is the built-in one.
    pub volume_type: Option<String>,
}

impl BackupManifest {
    /// Whether it describes a server snapshot, whose parts are volume snapshots. Each has at least its root disk.
    pub fn is_snapshot(&self, reader: &Reader<'_>) -> Result<bool, DecodeError> {
        let first =
            self.volumes.first().map(|it| reader.get::<volumes::VolumeRecord>(&it.backup)).transpose()?.flatten();
        Ok(first.is_some_and(|(part, _)| part.snapshot_of().is_some()))
    }

    /// The manifest of the image that a request names, if it has one.
    pub fn of(reader: &Reader<'_>, image: &str) -> Result<Option<BackupManifest>, DecodeError> {
        let Ok(image) = image.parse::<ImageId>() else { return Ok(None) };
        Ok(reader.get::<BackupManifest>(&image)?.map(|(manifest, _)| manifest))
    }
}

/// Why a complete server backup cannot be restored, if the records show that.
pub fn find_loss(reader: &Reader<'_>, image: ImageId) -> Result<Option<&'static str>, DecodeError> {
    let volumes = reader.get::<BackupManifest>(&image)?.map(|(manifest, _)| manifest.volumes).unwrap_or_default();
    if volumes.iter().any(|volume| reader.entry(&volumes::VolumeRecord::key_of(&volume.backup)).is_none()) {
        return Ok(Some("its deletion was interrupted"));
    }
    volumes::server_backup::loss(reader, image)
}

impl BackupNic {
    pub(crate) fn to_stored(&self) -> stored::BackupNic {
        stored::BackupNic {
            network: bytes(self.network.as_uuid()),
            groups: self.security.groups.iter().map(|group| bytes(group.as_uuid())).collect(),
            port_security: self.security.is_enabled,
            tag: self.tag.clone(),
        }
    }

    pub(crate) fn from_stored(stored: stored::BackupNic) -> Result<BackupNic, String> {
        let groups = stored.groups.iter().map(|group| uuid(group).map(GroupId::from_uuid)).collect::<Result<_, _>>()?;
        let security = PortSecurity { is_enabled: stored.port_security, groups };
        Ok(BackupNic { network: NetworkId::from_uuid(uuid(&stored.network)?), security, tag: stored.tag })
    }
}

impl BackupVolume {
    pub(crate) fn to_stored(&self) -> stored::BackupVolume {
        stored::BackupVolume {
            attachment: Some(Attachment { export: None, ..self.attachment.clone() }.to_stored()),
            backup: bytes(self.backup.as_uuid()),
            volume_type: self.volume_type.clone(),
        }
    }

    pub(crate) fn from_stored(stored: stored::BackupVolume) -> Result<BackupVolume, String> {
        Ok(BackupVolume {
            attachment: Attachment::from_stored(stored.attachment.unwrap_or_default())?,
            backup: VolumeId::from_uuid(uuid(&stored.backup)?),
            volume_type: stored.volume_type,
        })
    }
}

impl Record for BackupManifest {
    const TABLE: &'static str = "srv/backup-manifest/";
    const ABOUT: About<BackupManifest> =
        About::new("manifest of a server backup", WrittenBy::Both, RecordLimit::Parent("one per server backup"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::BackupManifest;
    type Id = ImageId;

    fn id(&self) -> String {
        self.image.to_string()
    }

    fn to_stored(&self) -> stored::BackupManifest {
        let (key_name, public_key) = self.key.clone().unzip();
        stored::BackupManifest {
            image: bytes(self.image.as_uuid()),
            server: bytes(self.server.as_uuid()),
            project: self.project.to_string(),
            flavor: self.flavor.clone(),
            content: Some(self.content.to_stored()),
            key_name,
            public_key: public_key.unwrap_or_default(),
            metadata: self.metadata.clone(),
            config_drive: self.config_drive,
            nics: self.nics.iter().map(BackupNic::to_stored).collect(),
            volumes: self.volumes.iter().map(BackupVolume::to_stored).collect(),
            original: self.original.as_deref().map(Server::to_stored),
        }
    }

    fn from_stored(stored: stored::BackupManifest) -> Result<BackupManifest, String> {
        Ok(BackupManifest {
            image: ImageId::from_uuid(uuid(&stored.image)?),
            server: ServerId::from_uuid(uuid(&stored.server)?),
            project: store::fields::parsed(&stored.project)?,
            flavor: stored.flavor,
            content: Content::from_stored(stored.content.unwrap_or_default()),
            key: stored.key_name.map(|name| (name, stored.public_key)),
            metadata: stored.metadata,
            config_drive: stored.config_drive,
            nics: stored.nics.into_iter().map(BackupNic::from_stored).collect::<Result<_, _>>()?,
            volumes: stored.volumes.into_iter().map(BackupVolume::from_stored).collect::<Result<_, _>>()?,
            original: stored.original.map(Server::from_stored).transpose()?.map(Box::new),
        })
    }
}
