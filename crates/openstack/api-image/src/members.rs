//! Sharing: the owner offers an image to projects, each of them accepts or rejects.
//!
//! The owner sees all members; a member sees itself.

use api::body::IgnoredMembers;
use api::time::rfc3339;
use api::{Body, Fault, Json, Path};
use http::StatusCode;
use images::{Change, Image, Member, Project, Viewer};
use serde_json::{Value, json};

use crate::field_types::{MemberId, MemberStatusField};
use crate::{Call, fault, viewer};

api::body! {
    /// A project to share an image with.
    pub(crate) struct NewMember {
        /// The project's id.
        "member" => member: MemberId,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A project's response to an image shared with it.
    pub(crate) struct MemberUpdate {
        "status" => status: MemberStatusField,
        "*" => _others: IgnoredMembers,
    }
}

fn member_json(image: &Image, project: &Project, member: &Member) -> Value {
    json!({
        "member_id": project.as_str(),
        "image_id": image.id.to_string(),
        "status": member.status.name(),
        "created_at": rfc3339(member.created),
        "updated_at": rfc3339(member.updated),
        "schema": "/v2/schemas/member",
    })
}

fn may_see(viewer: &Viewer, image: &Image, member: &Project) -> bool {
    viewer.admin || viewer.owns(image) || viewer.project.as_ref() == Some(member)
}

fn member_response(image: &Image, project: &Project) -> Result<Json<Value>, Fault> {
    let member = image.members.get(project);
    let member = member.ok_or_else(|| Fault::not_found(format!("{project} is not a member of image {}", image.id)))?;
    Ok(Json(member_json(image, project, member)))
}

/// `GET /v2/images/{id}/members`.
pub(crate) async fn list(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let (id, viewer) = (fault::image_id(&id)?, viewer(&caller)?);
    let image = images.get(&viewer, id).await.map_err(fault::image(id))?;
    let visible = image.members.iter().filter(|(project, _)| may_see(&viewer, &image, project));
    let members: Vec<_> = visible.map(|(project, member)| member_json(&image, project, member)).collect();
    Ok(Json(json!({ "members": members, "schema": "/v2/schemas/members" })))
}

/// `GET /v2/images/{id}/members/{member}`.
pub(crate) async fn show(
    Call { cloud: images, caller, .. }: Call,
    Path((id, member)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let (id, viewer, member) = (fault::image_id(&id)?, viewer(&caller)?, Project::new(member));
    let image = images.get(&viewer, id).await.map_err(fault::image(id))?;
    if !may_see(&viewer, &image, &member) {
        return Err(Fault::not_found(format!("{member} is not a member of image {id}")));
    }
    member_response(&image, &member)
}

/// `POST /v2/images/{id}/members`.
pub(crate) async fn add(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
    Body(NewMember { member, .. }): Body<NewMember>,
) -> Result<Json<Value>, Fault> {
    let id = fault::image_id(&id)?;
    let shared = images.update(&viewer(&caller)?, id, |_| Ok(vec![Change::AddMember(member.clone())])).await;
    member_response(&shared.map_err(fault::update(id))?, &member)
}

/// Replays a completed `POST /v2/images/{id}/members`: returns the member.
pub(crate) async fn replay_add(
    call: Call,
    Path(id): Path<String>,
    Body(NewMember { member, .. }): Body<NewMember>,
) -> Result<Json<Value>, Fault> {
    show(call, Path((id, member.to_string()))).await
}

/// `PUT /v2/images/{id}/members/{member}`.
pub(crate) async fn update_status(
    Call { cloud: images, caller, .. }: Call,
    Path((id, member)): Path<(String, String)>,
    Body(MemberUpdate { status, .. }): Body<MemberUpdate>,
) -> Result<Json<Value>, Fault> {
    let (id, viewer, member) = (fault::image_id(&id)?, viewer(&caller)?, Project::new(member));
    let updated = images
        .update(&viewer, id, |image| {
            if !may_see(&viewer, image, &member) {
                return Err(Fault::not_found(format!("{member} is not a member of image {id}")));
            }
            Ok(vec![Change::MemberStatus(member.clone(), status)])
        })
        .await;
    member_response(&updated.map_err(fault::update(id))?, &member)
}

/// `DELETE /v2/images/{id}/members/{member}`.
pub(crate) async fn remove(
    Call { cloud: images, caller, .. }: Call,
    Path((id, member)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    let (id, member) = (fault::image_id(&id)?, Project::new(member));
    let removed = images.update(&viewer(&caller)?, id, |_| Ok(vec![Change::RemoveMember(member.clone())])).await;
    removed.map_err(fault::update(id))?;
    Ok(StatusCode::NO_CONTENT)
}
