//! QoS specs and their associations with volume types. For administrators.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{List, Name, OrNull, Rest, Text};
use api::{Body, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use serde_json::{Map, Value, json};
use store::Record;
use volumes::{Qos, QosId, VolumeError, VolumeType, qos};

use crate::common::{Call, Id, ScopedCaller, admin, flag, last};
use crate::{BlockStorage, fault};

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}/qos-specs{rest}");
    Routes::new(Dialect::Cinder)
        .get(&path(""), list)
        .post(&path(""), create, Repeat::creates(Qos::TABLE, StatusCode::OK))
        .get(&path("/{id}"), show)
        .put(&path("/{id}"), update)
        .delete(&path("/{id}"), delete)
        .put(&path("/{id}/delete_keys"), delete_keys)
        .get(&path("/{id}/associations"), associations)
        // As in Cinder, these GET requests change state.
        .get(&path("/{id}/associate"), associate)
        .get(&path("/{id}/disassociate"), disassociate)
        .get(&path("/{id}/disassociate_all"), disassociate_all)
}

fn shown(qos: &Qos) -> Value {
    json!({ "id": qos.id.to_string(), "name": qos.name, "consumer": qos.consumer, "specs": qos.specs })
}

/// The response for one set of QoS specs.
fn answer(cx: &RequestCx, qos: &Qos) -> Json<Value> {
    let href = format!("{}/volume/v3/qos-specs/{}", cx.platform.public_url, qos.id);
    Json(json!({ "qos_specs": shown(qos), "links": [{ "rel": "self", "href": href }] }))
}

/// Numbers are converted to strings.
fn specs(values: Map<String, Value>) -> Result<BTreeMap<String, String>, Fault> {
    let text = |(name, value): (String, Value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Number(number) => Ok((name, number.to_string())),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
            Err(Fault::bad_request(format!("{name:.64} must be a string or a number.")))
        }
    };
    values.into_iter().map(text).collect()
}

async fn find_qos(cloud: &BlockStorage, caller: &ScopedCaller, id: &str) -> Result<Qos, Fault> {
    admin(caller)?;
    let find_qos = cloud.volumes.read(|reader| volumes::find_qos(reader, id)).await?;
    Ok(find_qos.map_err(fault::volume)?.0)
}

/// `GET /qos-specs`
async fn list(Call { cloud, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let all = cloud
        .volumes
        .read(|reader| reader.all::<Qos>().map(|find_qos| find_qos.map(|(qos, _)| qos)).collect::<Result<Vec<_>, _>>());
    Ok(Json(json!({ "qos_specs": all.await??.iter().map(shown).collect::<Vec<_>>() })))
}

api::body! {
    /// QoS specs to create.
    struct NewQos in "qos_specs" {
        "name" => name: Name,
        /// `back-end`, `front-end` or `both`. The servers' hosts enforce the limits in any case.
        "consumer" => consumer: OrNull<Text<1, 255>>,
        /// The limits by their names: `total_iops_sec`, `read_bytes_sec` and the like.
        "*" => specs: Rest,
    }
}

/// `POST /qos-specs`
async fn create(Call { cloud, cx, caller }: Call, Body(new): Body<One<NewQos>>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let qos = Qos {
        id: QosId::random(cloud.volumes.world()),
        name: new.name,
        consumer: new.consumer.unwrap_or_else(|| qos::CONSUMERS[0].to_owned()),
        specs: specs(new.specs)?,
    };
    cloud.volumes.create_qos(&qos).await.map_err(fault::volume)?;
    Ok(answer(&cx, &qos))
}

/// `GET /qos-specs/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    Ok(answer(&cx, &find_qos(&cloud, &caller, &id).await?))
}

api::body! {
    /// Limits to set; the others are unchanged.
    struct QosUpdate in "qos_specs" {
        "consumer" => consumer: OrNull<Text<1, 255>>,
        /// The limits by their names.
        "*" => specs: Rest,
    }
}

/// `PUT /qos-specs/{id}`
async fn update(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(changed): Body<One<QosUpdate>>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let (consumer, specs) = (changed.consumer, specs(changed.specs)?);
    let set = |qos: &mut Qos| {
        if let Some(consumer) = &consumer {
            qos.consumer.clone_from(consumer);
        }
        qos.specs.extend(specs.clone());
        Ok(())
    };
    cloud.volumes.change_qos(&id, set).await.map_err(fault::volume)?;
    let mut out = json!(specs);
    if let Some(consumer) = consumer {
        out["consumer"] = consumer.into();
    }
    Ok(Json(json!({ "qos_specs": out })))
}

api::body! {
    /// Names of limits.
    struct Keys {
        "keys" => keys: List<Text<1, 255>>,
    }
}

/// `PUT /qos-specs/{id}/delete_keys`
async fn delete_keys(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(Keys { keys }): Body<Keys>,
) -> Result<StatusCode, Fault> {
    admin(&caller)?;
    let unset = |qos: &mut Qos| {
        for key in &keys {
            let missing = || VolumeError::Missing { resource: "QoS spec", id: key.chars().take(64).collect() };
            qos.specs.remove(key).ok_or_else(missing)?;
        }
        Ok(())
    };
    cloud.volumes.change_qos(&id, unset).await.map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

/// The query parameters of a deletion.
struct DeleteParameters;

impl Parameters for DeleteParameters {
    const ALL: &'static [Param] = &[Param::new("force", "Deletes them even if types are associated.")];
}

/// `DELETE /qos-specs/{id}`
async fn delete(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    QueryParams { pairs, .. }: QueryParams<DeleteParameters>,
) -> Result<StatusCode, Fault> {
    admin(&caller)?;
    cloud.volumes.remove_qos(&id, flag(&pairs, "force")?).await.map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

/// `GET /qos-specs/{id}/associations`
async fn associations(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    let qos = find_qos(&cloud, &caller, &id).await?;
    let volume_types = cloud.volumes.read(|reader| qos::associated(reader, qos.id)).await??;
    let shown = volume_types
        .iter()
        .map(|volume_type| json!({ "association_type": "volume_type", "name": volume_type.name, "id": volume_type.id.to_string() }));
    Ok(Json(json!({ "qos_associations": shown.collect::<Vec<_>>() })))
}

/// The query parameters that name the type to associate or disassociate.
struct AssociationParameters;

impl Parameters for AssociationParameters {
    const ALL: &'static [Param] = &[Param::new("vol_type_id", "The type's id.")];
}

async fn set_association(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    id: &str,
    pairs: &[(String, String)],
    adds: bool,
) -> Result<StatusCode, Fault> {
    let qos = find_qos(cloud, caller, id).await?;
    let volume_type =
        last(pairs, "vol_type_id").ok_or_else(|| Fault::bad_request("Volume Type id must not be None."))?;
    let change = |volume_type: &mut VolumeType| {
        if adds && volume_type.qos.is_some_and(|had| had != qos.id) {
            let text = format!("Volume type {} has other QoS specs. Disassociate them first.", volume_type.id);
            return Err(VolumeError::Invalid(text));
        }
        volume_type.qos = if adds { Some(qos.id) } else { volume_type.qos.filter(|had| *had != qos.id) };
        Ok(())
    };
    cloud.volumes.change_volume_type(volume_type, change).await.map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

/// `GET /qos-specs/{id}/associate`
async fn associate(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    QueryParams { pairs, .. }: QueryParams<AssociationParameters>,
) -> Result<StatusCode, Fault> {
    set_association(&cloud, &caller, &id, &pairs, true).await
}

/// `GET /qos-specs/{id}/disassociate`
async fn disassociate(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    QueryParams { pairs, .. }: QueryParams<AssociationParameters>,
) -> Result<StatusCode, Fault> {
    set_association(&cloud, &caller, &id, &pairs, false).await
}

/// `GET /qos-specs/{id}/disassociate_all`
async fn disassociate_all(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<StatusCode, Fault> {
    let qos = find_qos(&cloud, &caller, &id).await?;
    cloud.volumes.disassociate_qos(qos.id).await.map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}
