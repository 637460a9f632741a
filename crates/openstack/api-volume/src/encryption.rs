//! Volume type encryption. Administrators configure it, and it applies to volumes that are populated afterwards.

use std::sync::Arc;

use api::body::{IgnoredMembers, OrNull, Text};
use api::{Body, Dialect, Fault, Json, One, Path, Repeat, Routes};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use volumes::volume_type::VolumeType;
use volumes::{ResourceKind, VolumeError, VolumeTypeEncryption};

use crate::common::{Call, Id, admin};
use crate::fields::Size;
use crate::types::{change, find_type};
use crate::wire::is_encrypted;
use crate::{BlockStorage, fault};

/// The server's host encrypts, not the storage.
const CONTROL_LOCATION: &str = "front-end";

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}/types/{{id}}/encryption{rest}");
    Routes::new(Dialect::Cinder)
        .get(&path(""), show)
        .post(&path(""), create, Repeat::custom())
        .replay(&path(""), replay)
        .get(&path("/{key}"), item)
        .put(&path("/{key}"), update)
        .delete(&path("/{key}"), remove)
        .get(&format!("{at}/volumes/{{id}}/encryption"), of_volume)
        .get(&format!("{at}/volumes/{{id}}/encryption/{{key}}"), item_of_volume)
}

fn shown(volume_type: &VolumeType) -> Value {
    let Some(spec) = &volume_type.encryption else { return json!({}) };
    json!({
        "encryption_id": volume_type.id.to_string(),
        "volume_type_id": volume_type.id.to_string(),
        "provider": spec.provider,
        "cipher": spec.cipher,
        "key_size": spec.bits,
        "control_location": CONTROL_LOCATION,
        "deleted": false,
        // The time of its creation is not stored, and may not be null.
        "updated_at": null,
        "deleted_at": null,
    })
}

/// The response to a change: the settings, and for a creation also the ids.
fn changed(volume_type: &VolumeType, is_new: bool) -> Json<Value> {
    let mut shown = shown(volume_type);
    if let Some(members) = shown.as_object_mut() {
        let is_setting = |name: &str| ["provider", "cipher", "key_size", "control_location"].contains(&name);
        members.retain(|name, _| is_setting(name) || (is_new && name.ends_with("_id")));
    }
    Json(json!({ "encryption": shown }))
}

/// `GET /types/{id}/encryption`
async fn show(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    Ok(Json(shown(&find_type(&cloud, &caller, &id).await?)))
}

/// A member of the encryption of a type or a volume, or its id.
#[derive(Deserialize)]
struct Item {
    id: String,
    key: String,
}

/// `GET /types/{id}/encryption/{key}`
async fn item(Call { cloud, caller, .. }: Call, Path(Item { id, key }): Path<Item>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let shown = shown(&find_type(&cloud, &caller, &id).await?);
    let missing = || VolumeError::Missing { resource: "Encryption item", id: format!("{key:.64} of {id:.64}") };
    let value = shown.get(&key).cloned().ok_or_else(|| fault::volume(missing()))?;
    Ok(Json(json!({ key: value })))
}

api::body! {
    /// How volumes of a type are encrypted.
    struct EncryptionRequest in "encryption" {
        /// `luks`. Required for a type that has no encryption yet.
        "provider" => provider: OrNull<Text<0, 255>>,
        /// `aes-xts-plain64`, which is also the default.
        "cipher" => cipher: OrNull<Text<0, 255>>,
        /// The key size in bits: 256 (default) or 512.
        "key_size" => bits: OrNull<Size>,
        /// `front-end`: the hosts of servers encrypt.
        "control_location" => location: OrNull<Text<0, 255>>,
        /// Ignored, as in Cinder.
        "*" => _others: IgnoredMembers,
    }
}

impl EncryptionRequest {
    /// The requested settings, merged over the type's current ones.
    fn merge(&self, current: Option<&VolumeTypeEncryption>) -> Result<VolumeTypeEncryption, VolumeError> {
        if let Some(location) = self.location.as_deref().filter(|location| *location != CONTROL_LOCATION) {
            return Err(VolumeError::Invalid(format!(
                "The control location {location:.64} is not available: use {CONTROL_LOCATION}."
            )));
        }
        let provider = self.provider.as_deref().or(current.map(|current| current.provider.as_str()));
        let provider = provider.ok_or_else(|| VolumeError::Invalid("The provider is missing: use luks.".to_owned()))?;
        let bits = self.bits.map(|bits| u32::try_from(bits).unwrap_or(0)).or(current.map(|current| current.bits));
        VolumeTypeEncryption::new(provider, self.cipher.as_deref(), bits)
    }
}

/// `POST /types/{id}/encryption`
async fn create(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(wanted): Body<One<EncryptionRequest>>,
) -> Result<Json<Value>, Fault> {
    let set = |volume_type: &mut VolumeType| {
        if volume_type.encryption.is_some() {
            return Err(VolumeError::Invalid(format!("Volume type encryption for type {id:.64} already exists.")));
        }
        volume_type.encryption = Some(wanted.merge(None)?);
        Ok(())
    };
    Ok(changed(&change(&cloud, &caller, &id, set).await?, true))
}

/// Replays `POST /types/{id}/encryption` for a repeated request.
async fn replay(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    Ok(changed(&find_type(&cloud, &caller, &id).await?, true))
}

/// `PUT /types/{id}/encryption/{key}`
async fn update(
    Call { cloud, caller, .. }: Call,
    Path(Item { id, .. }): Path<Item>,
    Body(wanted): Body<One<EncryptionRequest>>,
) -> Result<Json<Value>, Fault> {
    let set = |volume_type: &mut VolumeType| {
        let current = volume_type.encryption.as_ref().ok_or_else(|| none(&id))?;
        volume_type.encryption = Some(wanted.merge(Some(current))?);
        Ok(())
    };
    Ok(changed(&change(&cloud, &caller, &id, set).await?, false))
}

/// `DELETE /types/{id}/encryption/{key}`
async fn remove(Call { cloud, caller, .. }: Call, Path(Item { id, .. }): Path<Item>) -> Result<StatusCode, Fault> {
    let remove = |volume_type: &mut VolumeType| volume_type.encryption.take().map(drop).ok_or_else(|| none(&id));
    change(&cloud, &caller, &id, remove).await?;
    Ok(StatusCode::ACCEPTED)
}

fn none(id: &str) -> VolumeError {
    VolumeError::Missing { resource: "Volume type encryption for type", id: id.chars().take(64).collect() }
}

/// `GET /volumes/{id}/encryption`
async fn of_volume(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    let info = cloud.find(&caller, (ResourceKind::Volumes, &id)).await?;
    if !is_encrypted(&info) {
        return Ok(Json(json!({ "encryption_key_id": null })));
    }
    let bits = info.volume.encryption.as_ref().map(|encryption| encryption.bits);
    let spec = shown(&info.volume_type);
    Ok(Json(json!({
        // Keys are never exposed. This id stands for the volume's key.
        "encryption_key_id": info.volume.id.to_string(),
        "provider": spec.get("provider").cloned().unwrap_or_else(|| json!("luks")),
        "cipher": spec.get("cipher").cloned().unwrap_or_else(|| json!(volumes::CIPHER)),
        "key_size": bits.map_or_else(|| spec["key_size"].clone(), |bits| json!(bits)),
        "control_location": CONTROL_LOCATION,
    })))
}

/// `GET /volumes/{id}/encryption/{key}`: the bare value, as in Cinder.
async fn item_of_volume(call: Call, Path(Item { id, key }): Path<Item>) -> Result<Json<Value>, Fault> {
    let missing = VolumeError::Missing { resource: "Encryption item", id: format!("{key:.64} of {id:.64}") };
    let Json(shown) = of_volume(call, Path(Id { id })).await?;
    shown.get(&key).cloned().map(Json).ok_or_else(|| fault::volume(missing))
}
