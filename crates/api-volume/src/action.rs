//! `POST /volumes/{id}/action`: one verb a body. What the cell cannot do yet answers 501.

use std::collections::BTreeMap;

use api::body::{Ignored, Kind, Text, Truth};
use api::schema::Schema;
use api::{Fault, Json, Keyed, Path, RequestCx};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use images::ImageId;
use serde_json::{Value, json};
use volumes::{Change, Shelf, Volume, VolumeError};

use crate::common::{Cloud, Id, Who, admin};
use crate::image::Upload;
use crate::kinds::{Metadata, Size};
use crate::seen::{Seen, Status};
use crate::side::{Disks, Side};
use crate::{BlockStorage, fault, image};

api::body! {
    /// What is to be done to a volume: exactly one member, whose name is the action.
    struct Action {
        /// Also while a server has it.
        "os-extend" => extend: Option<Extend>,
        "os-set_bootable" => set_bootable: Option<Bootable>,
        /// For administrators. Only an error can be taken back: all else follows from what is under way.
        "os-reset_status" => reset: Option<Reset>,
        /// For administrators. What is being done to the volume still comes first.
        "os-force_delete" => force_delete: Option<Ignored>,
        "os-volume_upload_image" => upload: Option<Upload>,
        "os-retype" => retype: Option<Retype>,
        /// Not possible yet.
        "os-migrate_volume" => _migrate: Ignored,
        /// What is said of the system on it: a server that boots from it gets its hardware by that.
        "os-set_image_metadata" => describe: Option<Describe>,
        "os-unset_image_metadata" => withdraw: Option<Withdraw>,
        "os-show_image_metadata" => show_description: Option<Ignored>,
        /// While no server has it.
        "os-update_readonly_flag" => read_only: Option<ReadOnly>,
        /// For administrators. The server's system is not asked.
        "os-force_detach" => force_detach: Option<Ignored>,
        /// Not possible yet.
        "os-unmanage" => _unmanage: Ignored,
        /// To any of its snapshots, while no server has it.
        "revert" => revert: Option<Revert> = since(3, 40),
        /// The compute API does that.
        "os-attach" => _attach: Ignored,
        /// The compute API does that.
        "os-detach" => _detach: Ignored,
        /// The compute API does that.
        "os-reserve" => _reserve: Ignored,
        /// The compute API does that.
        "os-unreserve" => _unreserve: Ignored,
        /// The compute API does that.
        "os-initialize_connection" => _connect: Ignored,
        /// The compute API does that.
        "os-terminate_connection" => _disconnect: Ignored,
    }
}

/// What the body of an action must be.
pub(crate) const BODY: &Schema = &<Action as Kind>::SCHEMA;

api::body! {
    /// A new size.
    struct Extend {
        /// GiB, more than it has.
        "new_size" => gib: Size,
    }
}

api::body! {
    /// Whether servers may boot from a volume.
    struct Bootable {
        "bootable" => bootable: Truth,
    }
}

api::body! {
    /// Whether servers can only read a volume.
    struct ReadOnly {
        "readonly" => is_read_only: Truth,
    }
}

api::body! {
    /// Properties, as images have them.
    struct Describe {
        "metadata" => items: Metadata,
    }
}

api::body! {
    /// One of them.
    struct Withdraw {
        "key" => name: Text<1, 255>,
    }
}

api::body! {
    /// What a volume is to be again.
    struct Revert {
        "snapshot_id" => snapshot: Text<1, 255>,
    }
}

api::body! {
    /// Another type.
    struct Retype {
        /// Its id or name.
        "new_type" => kind: Text<0, 255>,
        /// `on-demand`: the data is brought to where volumes of that type are. Else that is refused.
        "migration_policy" => policy: Option<Text<0, 255>>,
    }
}

api::body! {
    /// What a volume is said to be.
    struct Reset {
        "status" => status: Option<Text<0, 255>>,
        /// Not looked at: it follows from the server.
        "attach_status" => _attach_status: Ignored,
        /// Not looked at: nothing migrates.
        "migration_status" => _migration_status: Ignored,
    }
}

/// The action whose answer says more than its status.
const UPLOAD: &str = "os-volume_upload_image";

/// The name of a body's only member.
fn verb_of(body: &Value) -> Result<&str, Fault> {
    let members = body.as_object().filter(|members| members.len() == 1);
    let verb = members.and_then(|members| members.keys().next());
    verb.map(String::as_str).ok_or_else(|| Fault::bad_request("Malformed request body: exactly one action is expected"))
}

/// The status of an action that was done.
fn done(verb: &str) -> StatusCode {
    if verb == "os-set_bootable" || verb.ends_with("_image_metadata") { StatusCode::OK } else { StatusCode::ACCEPTED }
}

/// `POST /volumes/{id}/action`
pub(crate) async fn act(
    State(cloud): Cloud,
    cx: RequestCx,
    who: Who,
    Keyed(key): Keyed,
    Path(Id { id }): Path<Id>,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let verb = verb_of(&body)?.to_owned();
    // Who may not see the volume learns nothing else about the request.
    let seen = cloud.volumes.read(|reader| Seen::find(reader, &who, (Shelf::Volumes, &id))).await??;
    let seen = seen.ok_or_else(|| fault::missing(Shelf::Volumes, &id))?;
    let described = |volume: &Volume| Ok(Json(json!({ "metadata": volume.system() })).into_response());
    let (call, mut span) = cloud.open(&cx, "POST /volumes/{id}/action", &id);
    match api::body::read::<Action>(body, &cx)? {
        Action { extend: Some(Extend { gib }), .. } => {
            let extended = cloud.servers.extend_volume(&call, &who, &id, gib.unsigned_abs()).await;
            span.note(extended).map_err(fault::accept)?;
        }
        Action { set_bootable: Some(Bootable { bootable }), .. } => {
            change::<Disks>(&cloud, &who, &id, &Change { bootable: Some(bootable), ..Change::default() }).await?;
        }
        Action { read_only: Some(ReadOnly { is_read_only }), .. } => {
            if seen.attachment.is_some() {
                let word = seen.status.word();
                return Err(Fault::bad_request(format!(
                    "Invalid volume: Volume {id} must be available, and is {word}."
                )));
            }
            change::<Disks>(&cloud, &who, &id, &Change { is_read_only: Some(is_read_only), ..Change::default() })
                .await?;
        }
        Action { describe: Some(Describe { items }), .. } => {
            return described(&describe(&cloud, &who, &id, |all| all.extend(items.clone())).await?);
        }
        Action { withdraw: Some(Withdraw { name }), .. } => {
            if !seen.volume.system().contains_key(&name) {
                return Err(Fault::not_found(format!("Volume {id} has no image metadata with key {name:.64}.")));
            }
            describe(&cloud, &who, &id, |all| drop(all.remove(&name))).await?;
        }
        Action { show_description: Some(()), .. } => return described(&seen.volume),
        Action { force_detach: Some(()), .. } => {
            admin(&who)?;
            if let Some(attachment) = &seen.attachment {
                let server = attachment.server.to_string();
                span.note(cloud.servers.cut_off(&call, &who, &server, &id).await).map_err(fault::accept)?;
            }
        }
        Action { revert: Some(Revert { snapshot }), .. } => {
            span.note(cloud.servers.revert(&call, &who, &id, &snapshot).await).map_err(fault::accept)?;
        }
        Action { reset: Some(Reset { status, .. }), .. } => {
            admin(&who)?;
            reset::<Disks>(&cloud, &who, &id, status.as_deref()).await?;
        }
        Action { force_delete: Some(()), .. } => {
            admin(&who)?;
            span.note(cloud.servers.delete_volume(&call, &who, (Shelf::Volumes, &id)).await).map_err(fault::accept)?;
        }
        Action { retype: Some(Retype { kind, policy }), .. } => {
            let moves = policy.as_deref().is_some_and(|policy| policy.eq_ignore_ascii_case("on-demand"));
            span.note(cloud.servers.retype(&call, &who, &id, &kind, moves).await).map_err(fault::accept)?;
        }
        Action { upload: Some(asked), .. } => {
            let shown = image::upload(&cloud, &cx, &who, &id, asked, key.map(ImageId::from_uuid)).await?;
            return Ok((done(&verb), Json(shown)).into_response());
        }
        _ => return Err(fault::not_yet(&format!("do {verb} with a volume"))),
    }
    Ok(done(&verb).into_response())
}

/// `POST /volumes/{id}/action` that has happened. What a verb does may have ended since, the volume with it.
pub(crate) async fn again(Keyed(key): Keyed, Json(body): Json<Value>) -> Result<Response, Fault> {
    let verb = verb_of(&body)?;
    match key.filter(|_| verb == UPLOAD) {
        Some(key) => {
            let image = ImageId::from_uuid(key).to_string();
            Ok((done(verb), Json(json!({ UPLOAD: { "image_id": image } }))).into_response())
        }
        None => Ok(done(verb).into_response()),
    }
}

async fn change<S: Side>(cloud: &BlockStorage, who: &Who, id: &str, change: &Change) -> Result<(), Fault> {
    let wish = |_: &Volume| Ok::<_, VolumeError>(change.clone());
    cloud.volumes.update(who, (S::SHELF, id), wish).await.map_err(fault::volume)?;
    Ok(())
}

/// Changes what is said of the system on a volume.
async fn describe(
    cloud: &BlockStorage,
    who: &Who,
    id: &str,
    change: impl Fn(&mut BTreeMap<String, String>),
) -> Result<Volume, Fault> {
    let wish = |volume: &Volume| {
        let mut properties = volume.system();
        change(&mut properties);
        Ok(Change { properties: Some(properties), ..Change::default() })
    };
    cloud.volumes.update(who, (Shelf::Volumes, id), wish).await.map_err(fault::volume)
}

/// Takes an error back. The status is not kept, so it cannot be set to anything that is not so.
pub(crate) async fn reset<S: Side>(
    cloud: &BlockStorage,
    who: &Who,
    id: &str,
    wanted: Option<&str>,
) -> Result<(), Fault> {
    let seen = cloud.volumes.read(|reader| Seen::find(reader, who, (S::SHELF, id))).await??;
    let Seen { status, volume, .. } = seen.ok_or_else(|| fault::missing(S::SHELF, id))?;
    let loss = cloud.volumes.read(|reader| servers::content::loss(reader, &volume)).await?;
    if wanted.is_none_or(|wanted| wanted == status.word()) {
        return Ok(());
    }
    if status == Status::Error && !volume.is_void && loss.is_none() && wanted == Some(Status::Available.word()) {
        return change::<S>(cloud, who, id, &Change { is_well: true, ..Change::default() }).await;
    }
    let word = status.word();
    Err(Fault::conflict(format!("{id} is {word}: that follows from what is under way, and cannot be set.")))
}
