//! Tags, for all resources that have them.

use std::collections::BTreeSet;

use api::body::OrEmpty;
use api::{Caller, Fault, Json, Path, Repeat, ReplayPath, Routes};
use http::StatusCode;
use networks::plan::{self, Plan};
use networks::{NetError, NetResourceKind, Networks, Requester};
use serde_json::{Value, json};
use store::{Reader, Record};

use crate::body::Body;
use crate::common::{ChangeRequest, editor, id_of, viewer};
use crate::fault::fault;
use crate::if_match::IfMatch;
use crate::kinds::Label;
use crate::list::Listable;
use crate::resource::Resource;
use crate::{Call, Networking};

/// A resource that can have tags.
pub(crate) trait Taggable: Listable {
    type TaggedId: Copy + std::str::FromStr + Send + Sync;

    /// A resource's tags, if `requester` may see it.
    fn tags(reader: &Reader<'_>, requester: &Requester, id: Self::TaggedId) -> Result<BTreeSet<String>, NetError>;

    /// Changes the tags of a resource that has the revision `if_match`.
    fn set_tags(
        plan: &mut Plan<'_>,
        id: Self::TaggedId,
        if_match: IfMatch,
        change: impl Fn(&mut BTreeSet<String>),
    ) -> Result<BTreeSet<String>, NetError>;
}

impl<R: Resource + Record<Id: Copy + std::str::FromStr + Send + Sync>> Taggable for R {
    type TaggedId = R::Id;

    fn tags(reader: &Reader<'_>, requester: &Requester, id: Self::TaggedId) -> Result<BTreeSet<String>, NetError> {
        Ok(plan::visible::<R>(reader, requester, &id)?.0.standard().tags.clone())
    }

    fn set_tags(
        plan: &mut Plan<'_>,
        id: Self::TaggedId,
        if_match: IfMatch,
        change: impl Fn(&mut BTreeSet<String>),
    ) -> Result<BTreeSet<String>, NetError> {
        if_match.check::<R>(plan, &id)?;
        Ok(plan::set_tags::<R>(plan, &id, change)?.standard().tags.clone())
    }
}

pub(crate) fn routes<R: Taggable>() -> Routes<Networking> {
    routes_under::<R>(R::PATH)
}

/// The routes under another path than that of the resource's collection.
pub(crate) fn routes_under<R: Taggable>(collection: &str) -> Routes<Networking> {
    let all = format!("/v2.0/{collection}/{{id}}/tags");
    let one = format!("{all}/{{tag}}");
    Routes::new(api::Dialect::Neutron)
        .get(&all, list::<R>)
        .post(&all, add_several::<R>, Repeat::updates(ReplayPath::Same))
        .put(&all, replace::<R>)
        .delete(&all, clear::<R>)
        .get(&one, has::<R>)
        .put(&one, add::<R>)
        .delete(&one, remove::<R>)
}

async fn read<R: Taggable>(cloud: &Networks, caller: &Caller, id: &str) -> Result<BTreeSet<String>, Fault> {
    let requester = viewer(caller)?;
    let id: R::TaggedId = id_of(id, R::KIND)?;
    cloud.read(|reader| R::tags(reader, &requester, id)).await.map_err(fault)
}

async fn change<R: Taggable>(
    request: &ChangeRequest<impl Sync>,
    id: &str,
    change: impl Fn(&mut BTreeSet<String>),
) -> Result<BTreeSet<String>, Fault> {
    let requester = editor(&request.caller)?;
    // As for every other change of a QoS policy.
    if matches!(R::KIND, NetResourceKind::QosPolicy) {
        request.caller.require_admin()?;
    }
    let id: R::TaggedId = id_of(id, R::KIND)?;
    let tags = request.cloud.networks.decide(&requester, |plan| R::set_tags(plan, id, request.if_match, &change));
    tags.await.map_err(fault)
}

fn no_tag(tag: &str) -> Fault {
    Fault::not_found(format!("Tag {} could not be found.", tag.chars().take(64).collect::<String>()))
        .kind("TagNotFound")
}

async fn list<R: Taggable>(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    Ok(Json(json!({ "tags": read::<R>(&cloud.networks, &caller, &id).await? })))
}

api::body! {
    /// A list of tags.
    struct TagList {
        "tags" => tags: OrEmpty<Label>,
    }
}

fn wanted(TagList { tags }: TagList) -> Result<BTreeSet<String>, Fault> {
    Ok(tags
        .ok_or_else(|| fault(NetError::Invalid("Invalid tags body. 'tags' is missing.".into())))?
        .into_iter()
        .collect())
}

async fn replace<R: Taggable>(request: ChangeRequest, Body(tag_list): Body<TagList>) -> Result<Json<Value>, Fault> {
    let wanted = wanted(tag_list)?;
    let tags = change::<R>(&request, &request.path, |tags| tags.clone_from(&wanted)).await?;
    Ok(Json(json!({ "tags": tags })))
}

async fn add_several<R: Taggable>(request: ChangeRequest, Body(tag_list): Body<TagList>) -> Result<Json<Value>, Fault> {
    let wanted = wanted(tag_list)?;
    let tags = change::<R>(&request, &request.path, |tags| tags.extend(wanted.iter().cloned())).await?;
    Ok(Json(json!({ "tags": tags })))
}

async fn clear<R: Taggable>(request: ChangeRequest) -> Result<StatusCode, Fault> {
    change::<R>(&request, &request.path, BTreeSet::clear).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn has<R: Taggable>(
    Call { cloud, caller, .. }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    let tags = read::<R>(&cloud.networks, &caller, &id).await?;
    if tags.contains(&tag) { Ok(StatusCode::NO_CONTENT) } else { Err(no_tag(&tag)) }
}

async fn add<R: Taggable>(request: ChangeRequest<(String, String)>) -> Result<StatusCode, Fault> {
    let (id, tag) = &request.path;
    change::<R>(&request, id, |tags| {
        tags.insert(tag.clone());
    })
    .await?;
    Ok(StatusCode::CREATED)
}

async fn remove<R: Taggable>(request: ChangeRequest<(String, String)>) -> Result<StatusCode, Fault> {
    let (id, tag) = &request.path;
    if !read::<R>(&request.cloud.networks, &request.caller, id).await?.contains(tag) {
        return Err(no_tag(tag));
    }
    change::<R>(&request, id, |tags| {
        tags.remove(tag);
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}
