//! QoS specs: I/O rate limits for volumes. Types reference them, and the servers' hosts enforce them, regardless of the
//! `consumer` value.

use std::collections::BTreeMap;

use proto::volume::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, DecodeError, Events, Reader, Record, RecordLimit, Redaction, WrittenBy};

use crate::volume::VolumeRecord;
use crate::volume_type::{self, VolumeType};
use store::fields::{bytes, uuid};

world::uuid_id! {
    /// The id of a set of QoS specs.
    pub struct QosId;
}

/// Cinder's values for the side that enforces the limits.
pub const CONSUMERS: [&str; 3] = ["back-end", "front-end", "both"];

/// The limited quantities, under Cinder's names.
const COUNTED: [&str; 2] = ["iops_sec", "bytes_sec"];
/// The directions; `total` cannot be combined with the others.
const DIRECTIONS: [&str; 3] = ["total", "read", "write"];
/// The suffix of a burst limit.
const BURST: &str = "_max";
/// The suffix of a limit per GiB of the volume.
const EACH_GIB: &str = "_per_gb";

/// A set of QoS specs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Qos {
    /// Its id.
    pub id: QosId,
    /// Its name, unique.
    pub name: String,
    /// The side that is to enforce them.
    pub consumer: String,
    /// The limits, verbatim.
    pub specs: BTreeMap<String, String>,
}

impl Qos {
    /// The limits for a volume of this size, under Cinder's names. The error names a limit that cannot be enforced.
    pub fn limits(&self, gib: u64) -> Result<BTreeMap<String, u64>, String> {
        let mut limits = BTreeMap::new();
        for (name, spec_value) in &self.specs {
            let limit: u64 =
                spec_value.trim().parse().map_err(|_| format!("{name} must be a whole number, not {spec_value:?}"))?;
            let (base, limit) = match name.strip_suffix(EACH_GIB) {
                Some(base) => (base, limit.saturating_mul(gib)),
                None => (name.as_str(), limit),
            };
            let plain = base.strip_suffix(BURST).unwrap_or(base);
            let is_known = plain
                .split_once('_')
                .is_some_and(|(direction, counted)| DIRECTIONS.contains(&direction) && COUNTED.contains(&counted));
            if !is_known {
                return Err(format!("{name} is not a supported QoS limit"));
            }
            if limit > 0 {
                limits.insert(base.to_owned(), limit);
            }
        }
        for counted in COUNTED {
            let has = |direction: &str| limits.contains_key(&format!("{direction}_{counted}"));
            if has("total") && (has("read") || has("write")) {
                return Err(format!("total_{counted} cannot be combined with a read or write limit"));
            }
        }
        Ok(limits)
    }
}

impl Record for Qos {
    const TABLE: &'static str = "vol/qos/";
    const ABOUT: About<Qos> = About::<Qos>::new("set of limits for volumes", WrittenBy::Both, RecordLimit::Operators)
        .with_events(Events {
            kind: "qos_specs",
            suffixes: ["create", "update", "delete"],
            data: &[("name", |it| Some(it.name.clone()))],
        })
        .with_redaction(Redaction::Included)
        .audited(AuditRank(490), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Qos;
    type Id = QosId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Qos {
        stored::Qos {
            id: bytes(self.id.as_uuid()),
            name: self.name.clone(),
            consumer: self.consumer.clone(),
            specs: self.specs.clone(),
        }
    }

    fn from_stored(stored: stored::Qos) -> Result<Qos, String> {
        Ok(Qos {
            id: QosId::from_uuid(uuid(&stored.id)?),
            name: stored.name,
            consumer: stored.consumer,
            specs: stored.specs,
        })
    }
}

/// The types associated with these QoS specs.
pub fn associated(reader: &Reader<'_>, qos: QosId) -> Result<Vec<VolumeType>, DecodeError> {
    let mut volume_types = volume_type::all(reader)?;
    volume_types.retain(|volume_type| volume_type.qos == Some(qos));
    Ok(volume_types)
}

/// The limits of a volume, by Cinder's names.
pub fn limits_of(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<BTreeMap<String, u64>, DecodeError> {
    let Some(id) = volume_type::of(reader, volume.volume_type)?.qos else { return Ok(BTreeMap::new()) };
    let found = reader.get::<Qos>(&id)?;
    // Only valid specs can be associated with a type.
    Ok(found.and_then(|(qos, _)| qos.limits(volume.gib).ok()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_cinder_writes_them() {
        let limits = |specs: &[(&str, &str)]| {
            let specs = specs.iter().map(|(name, spec_value)| ((*name).to_owned(), (*spec_value).to_owned())).collect();
            let id = QosId::from_uuid(world::ids::uuid::Uuid::nil());
            Qos { id, name: "q".into(), consumer: "both".into(), specs }.limits(10)
        };
        let wanted = BTreeMap::from([("read_iops_sec".to_owned(), 200), ("total_bytes_sec_max".to_owned(), 50)]);
        assert_eq!(limits(&[("read_iops_sec_per_gb", "20"), ("total_bytes_sec_max", " 50 ")]), Ok(wanted));
        assert!(limits(&[("read_iops_sec", "many")]).is_err());
        assert!(limits(&[("total_iop_sec", "5")]).unwrap_err().contains("total_iop_sec"));
        assert!(limits(&[("total_iops_sec", "5"), ("write_iops_sec", "5")]).is_err());
    }
}
