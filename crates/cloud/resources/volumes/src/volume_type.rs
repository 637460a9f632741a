//! Volume types: settings that an administrator defines for volumes, and the projects that may use them.
//!
//! Every cell has a built-in type that has no record and cannot be changed: [`VolumeType::built_in`]. Extra specs are
//! stored verbatim, and select the backend ([`VolumeType::backends`]). A volume is rejected if no backend satisfies its
//! type.

use std::collections::{BTreeMap, BTreeSet};

use auth::{Caller, ProjectId};
use config::pools::LOCAL;
use node_spec::VolumeId;
use node_spec::pool::{display_name, protocol};
use prost::Message;
use proto::volume::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, DecodeError, Events, Reader, Record, RecordLimit, Redaction, Revision, WrittenBy,
};

use crate::encryption::VolumeTypeEncryption;
use crate::operation::VOLUME_RETYPE;
use crate::qos::QosId;
use store::fields::{bytes, non_empty, optional_uuid, uuid};

world::uuid_id! {
    /// The id of a volume type.
    pub struct VolumeTypeId;
}

/// The name of the built-in type, as in Cinder.
pub const BUILT_IN_NAME: &str = "__DEFAULT__";
/// Its id, in every cell.
const BUILT_IN_ID: u128 = 0x6d61_696e_7374_4179_8000_766f_6c75_6d65;

/// The capabilities of a pool, or of the hosts' local disks, under their extra spec names.
fn capabilities(pool: Option<&str>) -> [(&str, &str); 4] {
    [
        ("volume_backend_name", pool.map_or(LOCAL, display_name)),
        ("storage_protocol", pool.map_or(LOCAL, protocol)),
        ("vendor_name", "Mainstay"),
        ("multiattach", "false"),
    ]
}
/// The scope of backend capabilities. Most other scopes are for a vendor's storage or for other services.
const CAPABILITY_SCOPE: &str = "capabilities";
/// Scopes whose specs Cinder enforces, and this cloud does not support.
const UNSUPPORTED_SCOPES: [&str; 2] = ["provisioning", "RESKEY"];

/// A volume type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeType {
    /// Its id.
    pub id: VolumeTypeId,
    /// Its name, unique.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Whether all projects may use it.
    pub public: bool,
    /// Extra specs.
    pub specs: BTreeMap<String, String>,
    /// Projects that may use it if it is not public.
    pub access: BTreeSet<ProjectId>,
    /// The QoS specs of its volumes.
    pub qos: Option<QosId>,
    /// How its volumes are encrypted.
    pub encryption: Option<VolumeTypeEncryption>,
}

impl VolumeType {
    /// The built-in type.
    pub fn built_in() -> VolumeType {
        VolumeType {
            id: VolumeTypeId::from_uuid(world::ids::uuid::Uuid::from_u128(BUILT_IN_ID)),
            name: BUILT_IN_NAME.to_owned(),
            description: Some("Volumes on this cloud's default backend".to_owned()),
            public: true,
            specs: BTreeMap::new(),
            access: BTreeSet::new(),
            qos: None,
            encryption: None,
        }
    }

    /// Whether this is the built-in type.
    pub fn is_built_in(&self) -> bool {
        *self.id.as_uuid() == world::ids::uuid::Uuid::from_u128(BUILT_IN_ID)
    }

    /// Whether the caller may use it.
    pub fn usable_by(&self, caller: &Caller) -> bool {
        let has_access = caller.project.as_ref().is_some_and(|scope| self.access.contains(&scope.id));
        self.public || has_access || caller.is_admin()
    }

    /// The backends that it matches, in this order: `default`, `None` for the hosts' local disks, and `pools`. The error
    /// is an extra spec that no backend satisfies.
    pub fn backends(&self, default: Option<String>, pools: BTreeSet<String>) -> Result<Vec<Option<String>>, String> {
        let all = [default, None].into_iter().chain(pools.into_iter().map(Some));
        let (mut matched, mut unmet) = (Vec::new(), None);
        for pool in all {
            match self.unmet(pool.as_deref()) {
                Some(spec) => unmet = unmet.or(Some(spec)),
                None => matched.push(pool),
            }
        }
        if matched.is_empty() { Err(unmet.unwrap_or_default()) } else { Ok(matched) }
    }

    /// An extra spec that this backend does not satisfy, if any.
    pub fn unmet(&self, pool: Option<&str>) -> Option<String> {
        let unmet = self.specs.iter().find(|(name, spec_value)| {
            let name = match name.split_once(':') {
                Some((CAPABILITY_SCOPE, name)) => name,
                Some((scope, _)) => return UNSUPPORTED_SCOPES.contains(&scope),
                None => name,
            };
            let actual = capabilities(pool).into_iter().find(|(known, _)| *known == name).map(|(_, actual)| actual);
            actual.is_none_or(|actual| !spec_matches(spec_value, actual))
        });
        unmet.map(|(name, spec_value)| format!("{name}={spec_value}"))
    }
}

/// Whether an extra spec matches this value, with or without one of Cinder's operators.
fn spec_matches(spec_value: &str, value: &str) -> bool {
    let spec_value = spec_value.trim();
    let plain = ["s==", "<is>", "<in>"].iter().find_map(|word| spec_value.strip_prefix(word)).unwrap_or(spec_value);
    plain.trim().eq_ignore_ascii_case(value)
}

impl Record for VolumeType {
    const TABLE: &'static str = "vol/type/";
    const ABOUT: About<VolumeType> = About::<VolumeType>::new("volume type", WrittenBy::Both, RecordLimit::Operators)
        .with_events(Events {
            kind: "volume_type",
            suffixes: ["create", "update", "delete"],
            data: &[("name", |it| Some(it.name.clone()))],
        })
        .with_redaction(Redaction::Included)
        .audited(AuditRank(480), |stored| AuditSummary::named(stored.name));
    type Stored = stored::VolumeType;
    type Id = VolumeTypeId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::VolumeType {
        stored::VolumeType {
            id: bytes(self.id.as_uuid()),
            name: self.name.clone(),
            description: self.description.clone().unwrap_or_default(),
            public: self.public,
            specs: self.specs.clone(),
            access: self.access.iter().map(ToString::to_string).collect(),
            qos: self.qos.map(|qos| bytes(qos.as_uuid())).unwrap_or_default(),
            encryption: self.encryption.as_ref().map(Into::into),
        }
    }

    fn from_stored(stored: stored::VolumeType) -> Result<VolumeType, String> {
        let project = |id: &String| id.parse().map_err(|error| format!("a project: {error}"));
        Ok(VolumeType {
            id: VolumeTypeId::from_uuid(uuid(&stored.id)?),
            name: stored.name,
            description: non_empty(stored.description),
            public: stored.public,
            specs: stored.specs,
            access: stored.access.iter().map(project).collect::<Result<_, String>>()?,
            qos: optional_uuid(&stored.qos)?.map(QosId::from_uuid),
            encryption: stored.encryption.map(Into::into),
        })
    }
}

/// All types: the built-in one first, then the others by name.
pub fn all(reader: &Reader<'_>) -> Result<Vec<VolumeType>, DecodeError> {
    let mut all = reader.all::<VolumeType>().map(|found| Ok(found?.0)).collect::<Result<Vec<_>, DecodeError>>()?;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.insert(0, VolumeType::built_in());
    Ok(all)
}

/// The type with this id or name, with the revision of its record if it has one.
pub fn find(reader: &Reader<'_>, named: &str) -> Result<Option<(VolumeType, Option<Revision>)>, DecodeError> {
    let built_in = VolumeType::built_in();
    let id: Option<VolumeTypeId> = named.parse().ok();
    if named == built_in.name || id == Some(built_in.id) {
        return Ok(Some((built_in, None)));
    }
    let by_id = id.map(|id| reader.get::<VolumeType>(&id)).transpose()?.flatten();
    let found = match by_id {
        Some(found) => Some(found),
        None => reader
            .all::<VolumeType>()
            .find(|found| found.as_ref().is_ok_and(|(volume_type, _)| volume_type.name == named))
            .transpose()?,
    };
    Ok(found.map(|(volume_type, revision)| (volume_type, Some(revision))))
}

/// The type with this id; the built-in type if there is none or it was deleted.
pub fn of(reader: &Reader<'_>, id: Option<VolumeTypeId>) -> Result<VolumeType, DecodeError> {
    let found = id.map(|id| reader.get::<VolumeType>(&id)).transpose()?.flatten();
    Ok(found.map_or_else(VolumeType::built_in, |(volume_type, _)| volume_type))
}

/// The type that a volume had before the retype that is running on it. Its record already has the new one.
pub fn before_retype(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<VolumeType>, DecodeError> {
    let running = coordinator::record::running(reader, &volume.to_string()).map(|(operation, _)| operation);
    let retype = running.filter(|operation| operation.kind == VOLUME_RETYPE);
    let input = retype.and_then(|operation| stored::VolumeOperation::decode(operation.input).ok());
    let id = input.and_then(|input| optional_uuid(&input.volume_type).ok());
    id.map(|id| of(reader, id.map(VolumeTypeId::from_uuid))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_specs_select_a_backend_or_are_rejected() {
        let storage = |name: &str, spec_value: &str, default: Option<&str>| {
            let volume_type = VolumeType {
                specs: BTreeMap::from([(name.to_owned(), spec_value.to_owned())]),
                ..VolumeType::built_in()
            };
            let pools = ["fast", "nfs:filer", "slow"].map(str::to_owned).into();
            volume_type.backends(default.map(str::to_owned), pools).map(|mut all| all.remove(0))
        };
        for (name, spec_value) in [
            ("volume_backend_name", "local"),
            ("capabilities:vendor_name", "s== mainstay"),
            ("multiattach", "<is> False"),
            ("netapp:thin", "true"),
        ] {
            assert_eq!(storage(name, spec_value, None), Ok(None), "{name}");
        }
        for (name, spec_value) in [
            ("volume_backend_name", "ceph"),
            ("multiattach", "<is> True"),
            ("fast", "yes"),
            ("RESKEY:availability_zones", "a"),
        ] {
            assert_eq!(storage(name, spec_value, None), Err(format!("{name}={spec_value}")));
        }
        let there = |pool: &str| Ok(Some(pool.to_owned()));
        assert_eq!(storage("volume_backend_name", "slow", Some("fast")), there("slow"));
        assert_eq!(storage("vendor_name", "Mainstay", Some("slow")), there("slow"));
        assert_eq!(storage("storage_protocol", "ceph", None), there("fast"));
        assert_eq!(storage("storage_protocol", "NFS", Some("slow")), there("nfs:filer"));
        assert_eq!(storage("volume_backend_name", "filer", None), there("nfs:filer"));
        assert_eq!(storage("storage_protocol", "local", Some("slow")), Ok(None));
    }
}
