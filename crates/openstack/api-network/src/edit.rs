//! The create, update and delete handlers of all stored resources. A resource supplies its own parts through
//! [`Editable`].

pub(crate) mod bulk;

use std::str::FromStr;

use api::body::{BodyItems, BodyType, BulkBody, NamedBody};
use api::{Caller, Dialect, Fault, Json, One, OneOrMany, Repeat, ReplayInfo, Routes};
use http::StatusCode;
use networks::{NetError, Networks, Plan, Requester, plan};
use serde_json::Value;
use store::{Hookable, Record};

use crate::body::Body;
use crate::common::{self, ChangeRequest, answer, editor, id_of, viewer};
use crate::fault::fault;
use crate::if_match::IfMatch;
use crate::resource::Resource;
use crate::{Call, Networking};

/// Plans one transaction of a change to many records, separate from the request's own. Returns whether it is the last.
pub(crate) type Batch<I> = fn(&mut Plan<'_>, I) -> Result<bool, NetError>;

/// A planning function. It is a trait object so that the commit loop is compiled once per result type.
type Planner<'a, T> = &'a (dyn Fn(&mut Plan<'_>) -> Result<T, NetError> + Sync + 'a);

/// A resource that clients create, update and delete.
pub(crate) trait Editable: Resource + Record<Id: Copy + FromStr + Send + Sync> + Sync {
    /// The body of a `POST`.
    type CreateBody: Items;
    /// A validated item of that body.
    type New: Send + Sync;
    /// The object in the body of a `PUT`.
    type UpdateBody: BodyType<Out = Self::UpdateBody> + NamedBody + Send + 'static;
    /// That object, validated.
    type Change: Clone + Send + Sync;

    /// Batches that run after a creation is committed.
    const AFTER_CREATE: &'static [Batch<Self::Id>] = &[];
    /// Batches that run after an update is committed.
    const AFTER_UPDATE: &'static [Batch<Self::Id>] = &[];
    /// Batches that run before a deletion.
    const BEFORE_DELETE: &'static [Batch<Self::Id>] = &[];

    /// The first check of an update or deletion.
    fn authorize(caller: &Caller, _if_match: IfMatch) -> Result<Requester, Fault> {
        editor(caller)
    }
    /// Whether a `POST` creates it in addition to its items.
    fn is_side_effect(&self) -> bool {
        false
    }
    /// Validates one item of a `POST`.
    fn parse_new(new: <Self::CreateBody as Items>::Item, _: &Requester, _: &Networks) -> Result<Self::New, Fault>;
    /// Validates a `PUT`.
    fn parse_change(changed: Self::UpdateBody) -> Result<Self::Change, Fault>;
    /// Plans the creation of all items in one transaction.
    fn create(plan: &mut Plan<'_>, all: &[Self::New]) -> Result<Vec<Self>, NetError>;
    /// Plans an update.
    fn update(plan: &mut Plan<'_>, id: Self::Id, change: Self::Change) -> Result<Self, NetError>;
    /// Plans a deletion.
    fn delete(plan: &mut Plan<'_>, id: Self::Id) -> Result<(), NetError>;
}

/// The body of a `POST`, with or without a bulk form.
pub(crate) trait Items: BodyType<Out: Send> + 'static {
    /// One object of the body.
    type Item: Send;
    /// Its objects.
    fn items(body: Self::Out) -> BodyItems<Self::Item>;
}

impl<K: BodyType<Out: Send> + NamedBody + 'static> Items for One<K> {
    type Item = K::Out;
    fn items(body: K::Out) -> BodyItems<K::Out> {
        BodyItems { all: vec![body], listed: false }
    }
}

impl<K: BodyType<Out: Send> + BulkBody + 'static> Items for OneOrMany<K> {
    type Item = K::Out;
    fn items(body: BodyItems<K::Out>) -> BodyItems<K::Out> {
        body
    }
}

/// The routes of a collection, except for its list.
pub(crate) fn routes<R: Editable>() -> Routes<Networking> {
    routes_without_delete::<R>().delete(&format!("/v2.0/{}/{{id}}", R::PATH), delete::<R>)
}

/// The same, for a resource with its own handler for `DELETE`.
pub(crate) fn routes_without_delete<R: Editable>() -> Routes<Networking> {
    let all = format!("/v2.0/{}", R::PATH);
    let one = format!("{all}/{{id}}");
    Routes::new(Dialect::Neutron)
        .post(&all, create::<R>, Repeat::creates_custom(R::TABLE))
        .replay(&all, replay_create::<R>)
        .get(&one, common::show::<R>)
        .put(&one, update::<R>)
}

async fn commit<T>(cloud: &Networks, requester: &Requester, planner: Planner<'_, T>) -> Result<T, Fault> {
    cloud.decide(requester, planner).await.map_err(fault)
}

/// Commits the plans of `batch` until it is complete. They are not part of the request's idempotency record.
async fn in_batches(cloud: &Networks, requester: &Requester, batch: Planner<'_, bool>) -> Result<(), Fault> {
    let cloud = cloud.with_commit_hook(None);
    while !commit(&cloud, requester, batch).await? {}
    Ok(())
}

/// `POST /{collection}`
async fn create<R: Editable>(
    Call { cloud, caller, .. }: Call,
    Body(body): Body<R::CreateBody>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let BodyItems { all, listed } = R::CreateBody::items(body);
    let all = common::each(all, |new| R::parse_new(new, &requester, &cloud.networks))?;
    let created = bulk::create::<R>(&cloud.networks, &requester, &all).await?;
    complete_creation(&cloud.networks, &requester, &created).await?;
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all: created, listed }).await?))
}

async fn complete_creation<R: Editable>(cloud: &Networks, requester: &Requester, created: &[R]) -> Result<(), Fault> {
    for record in created {
        for batch in R::AFTER_CREATE {
            let id: R::Id = id_of(&Record::id(record), R::KIND)?;
            in_batches(cloud, requester, &|plan| batch(plan, id)).await?;
        }
    }
    Ok(())
}

/// A replayed `POST /{collection}`: creates the items that an interrupted request has not, and shows the current state.
async fn replay_create<R: Editable>(
    Call { cloud, caller, .. }: Call,
    replay: ReplayInfo,
    Body(body): Body<R::CreateBody>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let BodyItems { mut all, listed } = R::CreateBody::items(body);
    let ids: Vec<R::Id> = replay.ids().map(|id| id_of(id, R::KIND)).collect::<Result<_, _>>()?;
    let found = cloud.networks.read(|reader| {
        let records = ids.iter().map(|id| Ok(plan::visible::<R>(reader, &requester, id)?.0));
        records.collect::<Result<Vec<R>, NetError>>()
    });
    let mut created = found.await.map_err(fault)?;
    created.retain(|record| !record.is_side_effect());
    if created.len() < all.len() {
        let requester = editor(&caller)?;
        let missing = common::each(all.split_off(created.len()), |new| R::parse_new(new, &requester, &cloud.networks))?;
        created.extend(bulk::create::<R>(&cloud.networks, &requester, &missing).await?);
        complete_creation(&cloud.networks, &requester, &created).await?;
    }
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all: created, listed }).await?))
}

/// `PUT /{collection}/{id}`
async fn update<R: Editable>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest,
    Body(changed): Body<One<R::UpdateBody>>,
) -> Result<Json<Value>, Fault> {
    let requester = R::authorize(&caller, if_match)?;
    let id: R::Id = id_of(&path, R::KIND)?;
    let change = R::parse_change(changed)?;
    let updated = commit(&cloud.networks, &requester, &|plan| {
        if_match.check::<R>(plan, &id)?;
        Ok(vec![R::update(plan, id, change.clone())?])
    })
    .await?;
    for batch in R::AFTER_UPDATE {
        in_batches(&cloud.networks, &requester, &|plan| batch(plan, id)).await?;
    }
    answer(&cloud, &requester, BodyItems { all: updated, listed: false }).await
}

/// `DELETE /{collection}/{id}`
pub(crate) async fn delete<R: Editable>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest,
) -> Result<StatusCode, Fault> {
    let requester = R::authorize(&caller, if_match)?;
    let id: R::Id = id_of(&path, R::KIND)?;
    for batch in R::BEFORE_DELETE {
        in_batches(&cloud.networks, &requester, &|plan| if_match.check::<R>(plan, &id).and_then(|()| batch(plan, id)))
            .await?;
    }
    commit(&cloud.networks, &requester, &|plan| if_match.check::<R>(plan, &id).and_then(|()| R::delete(plan, id)))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
