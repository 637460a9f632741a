//! Collections below another resource, in whose record their items are stored: `/{parents}/{id}/{items}/{item}`. An
//! item type supplies its own parts through [`Nested`].

use api::body::{BodyItems, BodyType, BulkBody, NamedBody};
use api::{Dialect, Fault, Json, One, OneOrMany, Path, Repeat, Routes};
use axum::extract::RawQuery;
use http::StatusCode;
use networks::{NetError, NetResourceKind, Plan, Requester};
use serde_json::{Value, json};
use store::Reader;
use world::ids::uuid::Uuid;

use crate::body::Body;
use crate::common::{ChangeRequest, answer, answer_one, editor, id_of, viewer};
use crate::fault::fault;
use crate::list::{Listable, Query};
use crate::resource::RenderContext;
use crate::{Call, Networking};

/// An item of a nested collection. [`listable!`] implements its supertrait.
pub(crate) trait Nested: Listable + Send + Sync {
    /// The path of its parent's collection, and the parent's resource type.
    const PARENT: (&'static str, NetResourceKind);
    /// The object in the body of a `POST`.
    type CreateBody: BodyType<Out = Self::CreateBody> + BulkBody + Send + Sync + 'static;
    /// The object in the body of a `PUT`.
    type UpdateBody: BodyType<Out = Self::UpdateBody> + NamedBody + Send + Sync + 'static;

    /// Its id.
    fn uuid(&self) -> Uuid;
    /// The items of a parent that `requester` may see.
    fn all(reader: &Reader<'_>, requester: &Requester, parent: Uuid) -> Result<Vec<Self>, NetError>;
    /// Whether it has the attributes of `new` that are unique within a parent.
    fn is_like(&self, new: &Self::CreateBody) -> bool;
    /// Plans a creation, also after others in the same plan.
    fn create(plan: &mut Plan<'_>, parent: Uuid, new: &Self::CreateBody) -> Result<Self, NetError>;
    /// Plans an update.
    fn update(&self, plan: &mut Plan<'_>, changed: &Self::UpdateBody) -> Result<Self, NetError>;
    /// Plans a deletion.
    fn delete(&self, plan: &mut Plan<'_>) -> Result<(), NetError>;
}

/// Implements [`Listable`] for a [`Nested`] type of this resource type.
macro_rules! listable {
    ($type:ty, $kind:ident) => {
        impl $crate::list::Listable for $type {
            const KIND: networks::NetResourceKind = networks::NetResourceKind::$kind;

            fn walk<'a>(
                context: &'a $crate::resource::RenderContext<'a>,
                _query: &$crate::list::Query,
                from: Option<&str>,
                back: bool,
            ) -> Result<Box<dyn Iterator<Item = Result<Self, networks::NetError>> + 'a>, networks::NetError> {
                Ok(Box::new($crate::nested::ordered::<Self>(context, from, back)?.into_iter().map(Ok)))
            }

            fn find(
                context: &$crate::resource::RenderContext<'_>,
                id: &str,
            ) -> Result<Option<Self>, networks::NetError> {
                let all = $crate::nested::ordered::<Self>(context, None, false)?;
                Ok(all.into_iter().find(|item| $crate::list::Listable::id_text(item) == id))
            }

            fn id_text(&self) -> String {
                $crate::nested::Nested::uuid(self).to_string()
            }
        }
    };
}
pub(crate) use listable;

/// The items of the context's parent by id, starting after the id `from`. `back` reverses the order.
pub(crate) fn ordered<T: Nested>(
    context: &RenderContext<'_>,
    from: Option<&str>,
    back: bool,
) -> Result<Vec<T>, NetError> {
    let Some(parent) = context.parent else { return Ok(Vec::new()) };
    let mut all = T::all(context.reader, context.requester, parent)?;
    if let Some(from) = from {
        all.retain(|item| if back { item.id_text().as_str() < from } else { item.id_text().as_str() > from });
    }
    all.sort_by_key(T::uuid);
    if back {
        all.reverse();
    }
    Ok(all)
}

pub(crate) fn routes<T: Nested>() -> Routes<Networking> {
    let all = format!("/v2.0/{}/{{id}}/{}", T::PARENT.0, T::PATH);
    let one = format!("{all}/{{item}}");
    Routes::new(Dialect::Neutron)
        .get(&all, list::<T>)
        .post(&all, create::<T>, Repeat::custom())
        .replay(&all, replay_create::<T>)
        .get(&one, show::<T>)
        .put(&one, update::<T>)
        .delete(&one, delete::<T>)
}

/// The ids of the parent and the item in a path.
fn ids<T: Nested>((parent, item): &(String, String)) -> Result<(Uuid, Uuid), Fault> {
    Ok((id_of(parent, T::PARENT.1)?, id_of(item, T::KIND)?))
}

fn find<T: Nested>(reader: &Reader<'_>, requester: &Requester, (parent, id): (Uuid, Uuid)) -> Result<T, NetError> {
    let found = T::all(reader, requester, parent)?.into_iter().find(|item| item.uuid() == id);
    found.ok_or_else(|| NetError::NotFound { kind: T::KIND, id: id.to_string() })
}

/// `GET /{parents}/{id}/{items}`
async fn list<T: Nested>(
    Call { cloud, cx, caller }: Call,
    Path(parent): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Fault> {
    let (requester, query) = (viewer(&caller)?, Query::parse(query.as_deref())?);
    let parent: Uuid = id_of(&parent, T::PARENT.1)?;
    let url = format!("{}/network/v2.0/{}/{parent}/{}", cx.platform.public_url, T::PARENT.0, T::PATH);
    let answer = cloud.networks.read(|reader| {
        let context = RenderContext { parent: Some(parent), ..RenderContext::new(reader, &requester, &cloud.statuses) };
        Ok(query.answer::<T>(&context, &url))
    });
    answer.await.map_err(fault)?.map(Json)
}

/// `GET /{parents}/{id}/{items}/{item}`
async fn show<T: Nested>(
    Call { cloud, caller, .. }: Call,
    Path(path): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Fault> {
    let (requester, query) = (viewer(&caller)?, Query::parse(query.as_deref())?);
    let ids = ids::<T>(&path)?;
    let object = cloud.networks.read(|reader| {
        find::<T>(reader, &requester, ids)?
            .object(&RenderContext::new(reader, &requester, &cloud.statuses), &query.fields)
    });
    let object = object.await.map_err(fault)?;
    Ok(Json(json!({ T::ONE: object })))
}

/// `POST /{parents}/{id}/{items}`
async fn create<T: Nested>(
    Call { cloud, caller, .. }: Call,
    Path(parent): Path<String>,
    Body(BodyItems { all, listed }): Body<OneOrMany<T::CreateBody>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let parent: Uuid = id_of(&parent, T::PARENT.1)?;
    let created = cloud.networks.decide(&requester, |plan| plan.each(&all, |plan, new| T::create(plan, parent, new)));
    let created = created.await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all: created, listed }).await?))
}

/// A replayed `POST`: returns the items that match the request.
async fn replay_create<T: Nested>(
    Call { cloud, caller, .. }: Call,
    Path(parent): Path<String>,
    Body(BodyItems { all, listed }): Body<OneOrMany<T::CreateBody>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let parent: Uuid = id_of(&parent, T::PARENT.1)?;
    let found = cloud.networks.read(|reader| {
        let mut stored = T::all(reader, &requester, parent)?;
        let take = |new: &T::CreateBody| {
            let position = stored.iter().position(|item| item.is_like(new))?;
            Some(stored.swap_remove(position))
        };
        let found: Option<Vec<T>> = all.iter().map(take).collect();
        found.ok_or_else(|| NetError::NotFound { kind: T::KIND, id: "of this request".to_owned() })
    });
    let found = found.await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all: found, listed }).await?))
}

/// `PUT /{parents}/{id}/{items}/{item}`
async fn update<T: Nested>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest<(String, String)>,
    Body(changed): Body<One<T::UpdateBody>>,
) -> Result<Json<Value>, Fault> {
    let (requester, ids) = (editor(&caller)?, ids::<T>(&path)?);
    if_match.refuse()?;
    let updated =
        cloud.networks.decide(&requester, |plan| find::<T>(plan.reader(), &requester, ids)?.update(plan, &changed));
    let updated = updated.await.map_err(fault)?;
    answer_one(&cloud, &requester, updated).await
}

/// `DELETE /{parents}/{id}/{items}/{item}`
async fn delete<T: Nested>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest<(String, String)>,
) -> Result<StatusCode, Fault> {
    let (requester, ids) = (editor(&caller)?, ids::<T>(&path)?);
    if_match.refuse()?;
    let deleted = cloud.networks.decide(&requester, |plan| find::<T>(plan.reader(), &requester, ids)?.delete(plan));
    deleted.await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
