//! Aliases of QoS rules: paths that show, change and delete a rule without the id of its policy.

use std::marker::PhantomData;

use api::body::{BodyType, NamedBody};
use api::schema::Schema;
use api::{Dialect, Fault, Json, One, Path, Routes};
use axum::extract::RawQuery;
use http::StatusCode;
use networks::{NetError, QosRuleId, Requester, qos};
use serde_json::{Value, json};
use store::Reader;

use super::{BandwidthLimit, DscpMarking, MinimumBandwidth};
use crate::body::Body;
use crate::common::{ChangeRequest, answer_one, editor, id_of, viewer};
use crate::fault::fault;
use crate::list::Query;
use crate::nested::Nested;
use crate::resource::RenderContext;
use crate::{Call, Networking};

/// A type of rule.
trait AliasedRule: Nested + 'static {
    /// The name of one rule in a body.
    const ALIAS: &'static str;
}

impl AliasedRule for BandwidthLimit {
    const ALIAS: &'static str = "alias_bandwidth_limit_rule";
}

impl AliasedRule for DscpMarking {
    const ALIAS: &'static str = "alias_dscp_marking_rule";
}

impl AliasedRule for MinimumBandwidth {
    const ALIAS: &'static str = "alias_minimum_bandwidth_rule";
}

/// The changes to a rule, under the name of its alias.
struct AliasUpdate<T>(PhantomData<T>);

impl<T: AliasedRule> BodyType for AliasUpdate<T> {
    type Out = T::UpdateBody;
    const SCHEMA: Schema = <T::UpdateBody as BodyType>::SCHEMA;

    fn read(value: Value) -> Option<T::UpdateBody> {
        <T::UpdateBody as BodyType>::read(value)
    }
}

impl<T: AliasedRule> NamedBody for AliasUpdate<T> {
    const ONE: &'static str = T::ALIAS;
}

pub(super) fn routes() -> Routes<Networking> {
    routes_of::<BandwidthLimit>().merge(routes_of::<DscpMarking>()).merge(routes_of::<MinimumBandwidth>())
}

fn routes_of<T: AliasedRule>() -> Routes<Networking> {
    let path = format!("/v2.0/qos/{}s/{{id}}", T::ALIAS.replace('_', "-"));
    Routes::new(Dialect::Neutron).get(&path, show::<T>).put(&path, update::<T>).delete(&path, delete::<T>)
}

fn find<T: AliasedRule>(reader: &Reader<'_>, requester: &Requester, id: QosRuleId) -> Result<T, NetError> {
    let missing = || NetError::NotFound { kind: T::KIND, id: id.to_string() };
    let policy = qos::find_by_rule(reader, id)?.ok_or_else(missing)?;
    match T::all(reader, requester, *policy.as_uuid()) {
        // That error would name another project's policy.
        Err(NetError::NotFound { .. }) => Err(missing()),
        rules => rules?.into_iter().find(|rule| rule.uuid() == *id.as_uuid()).ok_or_else(missing),
    }
}

/// `GET /qos/alias-{rules}/{id}`
async fn show<T: AliasedRule>(
    Call { cloud, caller, .. }: Call,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let query = Query::parse(query.as_deref())?;
    let id = id_of(&id, T::KIND)?;
    let object = cloud.networks.read(|reader| {
        find::<T>(reader, &requester, id)?
            .object(&RenderContext::new(reader, &requester, &cloud.statuses), &query.fields)
    });
    let object = object.await.map_err(fault)?;
    Ok(Json(json!({ T::ALIAS: object })))
}

/// `PUT /qos/alias-{rules}/{id}`
async fn update<T: AliasedRule>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest,
    Body(changed): Body<One<AliasUpdate<T>>>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&caller)?;
    let id = id_of(&path, T::KIND)?;
    if_match.refuse()?;
    let rule =
        cloud.networks.decide(&requester, |plan| find::<T>(plan.reader(), &requester, id)?.update(plan, &changed));
    let rule = rule.await.map_err(fault)?;
    let Json(shown) = answer_one(&cloud, &requester, rule).await?;
    Ok(Json(json!({ T::ALIAS: shown[T::ONE] })))
}

/// `DELETE /qos/alias-{rules}/{id}`
async fn delete<T: AliasedRule>(
    ChangeRequest { cloud, caller, path, if_match, .. }: ChangeRequest,
) -> Result<StatusCode, Fault> {
    let requester = editor(&caller)?;
    let id = id_of(&path, T::KIND)?;
    if_match.refuse()?;
    let deleted = cloud.networks.decide(&requester, |plan| find::<T>(plan.reader(), &requester, id)?.delete(plan));
    deleted.await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
