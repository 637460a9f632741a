//! Creating, updating and deleting volume types and QoS specs. These changes are serialized, so that names stay unique.

use std::collections::BTreeSet;

use bytes::Bytes;
use store::{Key, Reader, Record, Txn};

use crate::error::VolumeError;
use crate::qos::{self, CONSUMERS, Qos, QosId};
use crate::service::Volumes;
use crate::volume::BY_VOLUME_TYPE;
use crate::volume_type::{self, VolumeType};

/// Maximum number of volume types, and of QoS specs: a lookup by name reads them all.
const COUNT_MAX: usize = 1000;
/// Maximum entries in one type's extra specs, or in one set of QoS specs.
const SPECS_MAX: usize = 256;

/// The key that every change writes, which serializes them.
fn serialization_key() -> Key {
    Key::from("vol/types-changed")
}

impl Volumes {
    async fn serialized<T>(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, VolumeError>,
    ) -> Result<T, VolumeError> {
        let decided = self.view().decide(|reader, txn| {
            let value = decide(reader, txn)?;
            if txn.operations() > 0 {
                txn.upsert(serialization_key(), reader.revision_of(&serialization_key()), Bytes::from_static(b"1"));
            }
            Ok::<_, VolumeError>(value)
        });
        Ok(decided.await?.value)
    }

    /// Creates a volume type.
    pub async fn create_volume_type(&self, volume_type: &VolumeType) -> Result<(), VolumeError> {
        self.serialized(|reader, txn| {
            check_volume_type(reader, volume_type)?;
            txn.create(volume_type.key(), volume_type.encode());
            Ok(())
        })
        .await
    }

    /// Applies `mutate` to the type with this id or name; it may run several times.
    pub async fn change_volume_type(
        &self,
        named: &str,
        mutate: impl Fn(&mut VolumeType) -> Result<(), VolumeError>,
    ) -> Result<VolumeType, VolumeError> {
        self.serialized(|reader, txn| {
            let (before, revision) = volume_type::find(reader, named)?.ok_or_else(|| type_not_found(named))?;
            let mut next = before.clone();
            mutate(&mut next)?;
            if next == before {
                return Ok(next);
            }
            let revision = revision.ok_or_else(immutable_type)?;
            check_volume_type(reader, &next)?;
            txn.replace(next.key(), revision, next.encode());
            Ok(next)
        })
        .await
    }

    /// Deletes a type that no volume uses.
    pub async fn remove_volume_type(&self, named: &str) -> Result<(), VolumeError> {
        self.serialized(|reader, txn| {
            let (volume_type, revision) = volume_type::find(reader, named)?.ok_or_else(|| type_not_found(named))?;
            let revision = revision.ok_or_else(immutable_type)?;
            if reader.keys_by(BY_VOLUME_TYPE, &volume_type.id.to_string()).next().is_some() {
                let text = format!(
                    "Target volume type {} is still in use. Delete or retype its volumes and snapshots first.",
                    volume_type.id
                );
                return Err(VolumeError::Invalid(text));
            }
            txn.remove(volume_type.key(), revision);
            Ok(())
        })
        .await
    }

    /// Creates QoS specs.
    pub async fn create_qos(&self, qos: &Qos) -> Result<(), VolumeError> {
        self.serialized(|reader, txn| {
            check_qos(reader, qos)?;
            txn.create(qos.key(), qos.encode());
            Ok(())
        })
        .await
    }

    /// Applies `mutate` to QoS specs; it may run several times. Servers get the new limits at their next attach or
    /// start.
    pub async fn change_qos(
        &self,
        id: &str,
        mutate: impl Fn(&mut Qos) -> Result<(), VolumeError>,
    ) -> Result<Qos, VolumeError> {
        self.serialized(|reader, txn| {
            let (before, revision) = find_qos(reader, id)?;
            let mut next = before.clone();
            mutate(&mut next)?;
            if next != before {
                check_qos(reader, &next)?;
                if !qos::associated(reader, next.id)?.is_empty() {
                    next.limits(1).map_err(VolumeError::Invalid)?;
                }
                txn.replace(next.key(), revision, next.encode());
            }
            Ok(next)
        })
        .await
    }

    /// Deletes QoS specs. With `force`, associated types are disassociated first.
    pub async fn remove_qos(&self, id: &str, force: bool) -> Result<(), VolumeError> {
        let found = self.read(|reader| find_qos(reader, id).map(|(qos, _)| qos)).await??;
        if force {
            self.disassociate_qos(found.id).await?;
        }
        self.serialized(|reader, txn| {
            let (qos, revision) = find_qos(reader, id)?;
            if !qos::associated(reader, qos.id)?.is_empty() {
                return Err(VolumeError::Invalid(format!(
                    "QoS specs {id} is still associated with volume types. Disassociate it, or use force."
                )));
            }
            txn.remove(qos.key(), revision);
            Ok(())
        })
        .await
    }

    /// Disassociates these QoS specs from all types.
    pub async fn disassociate_qos(&self, qos: QosId) -> Result<(), VolumeError> {
        for volume_type in self.read(|reader| qos::associated(reader, qos)).await?? {
            let disassociate = |volume_type: &mut VolumeType| {
                volume_type.qos = volume_type.qos.filter(|current| *current != qos);
                Ok(())
            };
            self.change_volume_type(&volume_type.id.to_string(), disassociate).await?;
        }
        Ok(())
    }
}

fn type_not_found(named: &str) -> VolumeError {
    VolumeError::Missing { resource: "Volume type", id: named.chars().take(64).collect() }
}

fn immutable_type() -> VolumeError {
    VolumeError::Invalid("The default volume type cannot be changed. Create another one.".to_owned())
}

/// The QoS specs with this id.
pub fn find_qos(reader: &Reader<'_>, id: &str) -> Result<(Qos, store::Revision), VolumeError> {
    let missing = || VolumeError::Missing { resource: "QoS specs", id: id.chars().take(64).collect() };
    let id: QosId = id.parse().map_err(|_| missing())?;
    reader.get::<Qos>(&id)?.ok_or_else(missing)
}

fn check_volume_type(reader: &Reader<'_>, volume_type: &VolumeType) -> Result<(), VolumeError> {
    let all = volume_type::all(reader)?;
    if all.iter().any(|other| other.id != volume_type.id && other.name == volume_type.name) {
        return Err(VolumeError::Conflict(format!("Volume Type {} already exists.", volume_type.name)));
    }
    check_count(all.len(), volume_type.specs.len())?;
    if let Some(qos) = volume_type.qos {
        let (qos, _) = find_qos(reader, &qos.to_string())?;
        qos.limits(1).map_err(VolumeError::Invalid)?;
    }
    Ok(())
}

fn check_qos(reader: &Reader<'_>, qos: &Qos) -> Result<(), VolumeError> {
    if !CONSUMERS.contains(&qos.consumer.as_str()) {
        let known = CONSUMERS.join(", ");
        return Err(VolumeError::Invalid(format!(
            "The consumer of QoS specs is one of {known}, not {}.",
            qos.consumer
        )));
    }
    let all = reader.all::<Qos>().map(|found| Ok(found?.0)).collect::<Result<Vec<_>, VolumeError>>()?;
    let others: BTreeSet<&str> =
        all.iter().filter(|other| other.id != qos.id).map(|other| other.name.as_str()).collect();
    if others.contains(qos.name.as_str()) {
        return Err(VolumeError::Conflict(format!("QoS specs {} already exists.", qos.name)));
    }
    check_count(all.len(), qos.specs.len())
}

fn check_count(count: usize, specs: usize) -> Result<(), VolumeError> {
    if count > COUNT_MAX {
        return Err(VolumeError::Invalid(format!("The limit of {COUNT_MAX} is reached. Delete one first.")));
    }
    if specs > SPECS_MAX {
        return Err(VolumeError::Invalid(format!("There can be at most {SPECS_MAX} specs, not {specs}.")));
    }
    Ok(())
}
