//! `POST /volumes/{id}/action`: one action per body. Unsupported actions return 501.

use std::collections::BTreeMap;

use api::body::{BodyType, ByName, IgnoredMembers, LenientBool, OrNull, Text};
use api::schema::Schema;
use api::{Fault, IdempotentId, Json, Path};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use images::ImageId;
use serde_json::{Value, json};
use volumes::{Change, FaultChange, ResourceKind, VolumeRecord, VolumeStatus};

use crate::collection::{Collection, VolumeCollection};
use crate::common::{Call, Id, ScopedCaller, admin};
use crate::fields::Size;
use crate::image::Upload;
use crate::info::VolumeInfo;
use crate::{BlockStorage, fault, image};

api::body! {
    /// An action on a volume: exactly one member, whose name is the action.
    struct Action {
        /// Also allowed while the volume is attached.
        "os-extend" => extend: Option<Extend>,
        "os-set_bootable" => set_bootable: Option<Bootable>,
        /// For administrators. Between `available` and `error` only: other statuses are derived from the running operation.
        "os-reset_status" => reset: Option<Reset>,
        /// For administrators. A running operation on the volume still has to finish first.
        "os-force_delete" => force_delete: Option<IgnoredMembers>,
        "os-volume_upload_image" => upload: Option<Upload>,
        "os-retype" => retype: Option<Retype>,
        /// Not supported yet.
        "os-migrate_volume" => _migrate: IgnoredMembers,
        /// Not supported yet.
        "os-migrate_volume_completion" => _complete_migration: IgnoredMembers,
        /// Sets image metadata, which determines the hardware of a server that boots from the volume.
        "os-set_image_metadata" => set_image_metadata: Option<SetImageMetadata>,
        "os-unset_image_metadata" => unset_image_metadata: Option<UnsetImageMetadata>,
        "os-show_image_metadata" => show_image_metadata: Option<IgnoredMembers>,
        /// Only while the volume is detached.
        "os-update_readonly_flag" => read_only: Option<ReadOnly>,
        /// For administrators. Detaches without the guest's cooperation.
        "os-force_detach" => force_detach: Option<IgnoredMembers>,
        /// Not supported yet.
        "os-unmanage" => _unmanage: IgnoredMembers,
        /// Reverts to any of the volume's snapshots, while it is detached or its server is stopped.
        "revert" => revert: Option<Revert> = since(3, 40),
        /// Overwrites the volume with an image, while it is detached.
        "os-reimage" => reimage: Option<Reimage> = since(3, 68),
        /// Use the compute API instead.
        "os-attach" => _attach: IgnoredMembers,
        /// Use the compute API instead.
        "os-detach" => _detach: IgnoredMembers,
        /// Use the compute API instead.
        "os-reserve" => _reserve: IgnoredMembers,
        /// Use the compute API instead.
        "os-unreserve" => _unreserve: IgnoredMembers,
        /// Use the compute API instead.
        "os-begin_detaching" => _begin_detaching: IgnoredMembers,
        /// Use the compute API instead.
        "os-roll_detaching" => _roll_detaching: IgnoredMembers,
        /// Not needed: `os-extend` also notifies the server.
        "os-extend_volume_completion" => _complete_extension: IgnoredMembers,
        /// Use the compute API instead.
        "os-initialize_connection" => _connect: IgnoredMembers,
        /// Use the compute API instead.
        "os-terminate_connection" => _disconnect: IgnoredMembers,
    }
}

/// The schema of an action's body.
pub(crate) const BODY: &Schema = &<Action as BodyType>::SCHEMA;

api::body! {
    /// A new size.
    struct Extend {
        /// The size in GiB, which must exceed the current one.
        "new_size" => gib: Size,
    }
}

api::body! {
    /// Whether servers may boot from a volume.
    struct Bootable {
        "bootable" => bootable: LenientBool,
    }
}

api::body! {
    /// Whether a volume is read-only.
    struct ReadOnly {
        "readonly" => is_read_only: LenientBool,
    }
}

api::body! {
    /// Image metadata to set.
    struct SetImageMetadata {
        "metadata" => items: ByName<Text<0, 65_535>, 255>,
    }
}

api::body! {
    /// The image metadata key to remove.
    struct UnsetImageMetadata {
        "key" => name: Text<1, 255>,
    }
}

api::body! {
    /// The snapshot to revert to.
    struct Revert {
        "snapshot_id" => snapshot: Text<1, 255>,
        /// Ignored, as in Cinder.
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// The image to overwrite a volume with.
    struct Reimage {
        "image_id" => image: Text<1, 255>,
        /// Ignored: no volume has the status `reserved`.
        "reimage_reserved" => _reserved: IgnoredMembers,
    }
}

api::body! {
    /// Another type.
    struct Retype {
        /// Its id or name.
        "new_type" => volume_type: Text<0, 255>,
        /// `on-demand` migrates the data to the new type's backend. Otherwise a change of backend is rejected.
        "migration_policy" => policy: OrNull<Text<0, 255>>,
    }
}

api::body! {
    /// The status to set.
    struct Reset {
        "status" => status: OrNull<Text<0, 255>>,
        /// Ignored: it is derived from the attachment.
        "attach_status" => _attach_status: IgnoredMembers,
        /// Ignored: it is derived from the running operation and the last retype.
        "migration_status" => _migration_status: IgnoredMembers,
    }
}

/// The action whose response has a body with an id.
const UPLOAD: &str = "os-volume_upload_image";

/// The name of a body's only member.
fn verb_of(body: &Value) -> Result<&str, Fault> {
    let members = body.as_object().filter(|members| members.len() == 1);
    let verb = members.and_then(|members| members.keys().next());
    verb.map(String::as_str).ok_or_else(|| Fault::bad_request("Malformed request body: exactly one action is expected"))
}

/// The HTTP status of a successful action.
fn success_status(verb: &str) -> StatusCode {
    if verb == "os-set_bootable" || verb.ends_with("_image_metadata") { StatusCode::OK } else { StatusCode::ACCEPTED }
}

/// `POST /volumes/{id}/action`
pub(crate) async fn action(
    Call { cloud, cx, caller }: Call,
    IdempotentId(key): IdempotentId,
    Path(Id { id }): Path<Id>,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let verb = verb_of(&body)?.to_owned();
    // A caller that may not see the volume learns nothing else about the request.
    let info = cloud.find(&caller, (ResourceKind::Volumes, &id)).await?;
    let metadata_response =
        |volume: &VolumeRecord| Ok(Json(json!({ "metadata": volume.image_metadata() })).into_response());
    let update = |change| cloud.update(&caller, (ResourceKind::Volumes, &id), change);
    let (call, mut span) = cloud.open(&cx, "POST /volumes/{id}/action", &id);
    match api::body::read::<Action>(body, &cx)? {
        Action { extend: Some(Extend { gib }), .. } => {
            let extended = cloud.volumes.extend_volume(&call, &caller, &id, gib.unsigned_abs()).await;
            span.note(extended).map_err(fault::volume)?;
        }
        Action { set_bootable: Some(Bootable { bootable }), .. } => {
            update(Change { bootable: Some(bootable), ..Change::default() }).await?;
        }
        Action { read_only: Some(ReadOnly { is_read_only }), .. } => {
            if info.attachment.is_some() {
                let status = info.status.as_str();
                return Err(Fault::bad_request(format!(
                    "Invalid volume: Volume {id} must be available, and is {status}."
                )));
            }
            update(Change { is_read_only: Some(is_read_only), ..Change::default() }).await?;
        }
        Action { set_image_metadata: Some(SetImageMetadata { items }), .. } => {
            return metadata_response(
                &update_image_metadata(&cloud, &caller, &id, |all| all.extend(items.clone())).await?,
            );
        }
        Action { unset_image_metadata: Some(UnsetImageMetadata { name }), .. } => {
            if !info.volume.image_metadata().contains_key(&name) {
                return Err(Fault::not_found(format!("Volume {id} has no image metadata with key {name:.64}.")));
            }
            update_image_metadata(&cloud, &caller, &id, |all| drop(all.remove(&name))).await?;
        }
        Action { show_image_metadata: Some(()), .. } => return metadata_response(&info.volume),
        Action { force_detach: Some(()), .. } => {
            admin(&caller)?;
            if let Some(attachment) = &info.attachment {
                let server = attachment.server.to_string();
                span.note(cloud.servers.force_detach(&call, &caller, &server, &id).await).map_err(fault::server)?;
            }
        }
        Action { revert: Some(Revert { snapshot, .. }), .. } => {
            span.note(cloud.volumes.revert(&call, &caller, &id, &snapshot).await).map_err(fault::volume)?;
        }
        Action { reimage: Some(Reimage { image, .. }), .. } => {
            span.note(cloud.volumes.reimage(&call, &caller, &id, &image).await).map_err(fault::volume)?;
        }
        Action { reset: Some(Reset { status, .. }), .. } => {
            admin(&caller)?;
            reset::<VolumeCollection>(&cloud, &caller, &id, status.as_deref()).await?;
        }
        Action { force_delete: Some(()), .. } => {
            admin(&caller)?;
            span.note(cloud.volumes.delete_volume(&call, &caller, (ResourceKind::Volumes, &id)).await)
                .map_err(fault::volume)?;
        }
        Action { retype: Some(Retype { volume_type, policy }), .. } => {
            let allow_migration = policy.as_deref().is_some_and(|policy| policy.eq_ignore_ascii_case("on-demand"));
            span.note(cloud.volumes.retype(&call, &caller, &id, &volume_type, allow_migration).await)
                .map_err(fault::volume)?;
        }
        Action { upload: Some(request), .. } => {
            let shown = image::upload(&cloud, &cx, &caller, &id, request, key.map(ImageId::from_uuid)).await?;
            return Ok((success_status(&verb), Json(shown)).into_response());
        }
        _ => return Err(Fault::not_implemented(format!("The volume action {verb} is not supported."))),
    }
    Ok(success_status(&verb).into_response())
}

/// Replays `POST /volumes/{id}/action` for a repeated request. The action may have finished since, and the volume may
/// be deleted.
pub(crate) async fn replay(IdempotentId(key): IdempotentId, Json(body): Json<Value>) -> Result<Response, Fault> {
    let verb = verb_of(&body)?;
    match key.filter(|_| verb == UPLOAD) {
        Some(key) => {
            let image = ImageId::from_uuid(key).to_string();
            Ok((success_status(verb), Json(json!({ UPLOAD: { "image_id": image } }))).into_response())
        }
        None => Ok(success_status(verb).into_response()),
    }
}

/// Changes a volume's image metadata.
async fn update_image_metadata(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    id: &str,
    change: impl Fn(&mut BTreeMap<String, String>),
) -> Result<VolumeRecord, Fault> {
    let mutate = |volume: &VolumeRecord| {
        let mut properties = volume.image_metadata();
        change(&mut properties);
        Ok(Change { properties: Some(properties), ..Change::default() })
    };
    cloud.volumes.update(caller, (ResourceKind::Volumes, id), mutate).await.map_err(fault::volume)
}

/// Changes the status between `error` and `available`. Other statuses are derived and not stored, so they cannot be set.
pub(crate) async fn reset<S: Collection>(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    id: &str,
    wanted: Option<&str>,
) -> Result<(), Fault> {
    let VolumeInfo { status, volume, .. } = cloud.find(caller, (S::RESOURCE_KIND, id)).await?;
    let loss = cloud.volumes.read(|reader| volumes::content::loss(reader, &volume)).await?;
    let is_wanted = |status: VolumeStatus| wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(status.as_str()));
    if is_wanted(status) {
        return Ok(());
    }
    let has_data = !volume.is_failed_copy && loss.is_none();
    let is_request = |from: VolumeStatus, to: VolumeStatus| status == from && is_wanted(to);
    let fault = if is_request(VolumeStatus::Error, VolumeStatus::Available) && has_data {
        FaultChange::Clear
    } else if is_request(VolumeStatus::Available, VolumeStatus::Error) {
        FaultChange::Set
    } else {
        return Err(Fault::conflict(format!(
            "The {} {id} is {}, which is derived from its state. A status can only be changed between available and \
             error, and only if the data is intact.",
            S::RESOURCE_KIND.noun(),
            status.as_str()
        )));
    };
    cloud.update(caller, (S::RESOURCE_KIND, id), Change { fault: Some(fault), ..Change::default() }).await
}
