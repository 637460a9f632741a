//! Trunks and their subports. Unlike other responses, those of the three subport routes have no wrapping object.

use api::body::{Any, Count, IgnoredMembers, LenientBool, OrEmpty, OrNull, Text};
use api::{Dialect, Fault, Json, One, Path, Repeat, ReplayInfo, RequestCx, Routes};
use http::StatusCode;
use networks::trunk::{self as decide, Change, NewSubport, NewTrunk};
use networks::{NetError, NetResourceKind, Network, Port, PortId, Requester, Trunk, TrunkId, keys, plan};
use serde_json::{Value, json};
use servers::trunk_changes::{self, TrunkChange, TrunkRequest};
use store::{Reader, Record};
use telemetry::Cx;

use crate::body::Body;
use crate::common::{self, ChangeRequest, answer_one, editor, id_of, viewer};
use crate::fault::fault;
use crate::kinds::{Id, Label, Project, owner};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard, status_word};
use crate::{Call, Networking, tags};

pub(crate) fn routes() -> Routes<Networking> {
    Routes::new(Dialect::Neutron)
        .get("/v2.0/trunks", common::list::<Trunk>)
        .post("/v2.0/trunks", create, Repeat::creates_custom(Trunk::TABLE))
        .replay("/v2.0/trunks", replay_create)
        .get("/v2.0/trunks/{id}", common::show::<Trunk>)
        .put("/v2.0/trunks/{id}", update)
        .delete("/v2.0/trunks/{id}", delete)
        .put("/v2.0/trunks/{id}/add_subports", add_subports)
        .put("/v2.0/trunks/{id}/remove_subports", remove_subports)
        .get("/v2.0/trunks/{id}/get_subports", get_subports)
        .merge(tags::routes::<Trunk>())
}

impl ApiObject for Trunk {
    const ONE: &'static str = "trunk";
    const MANY: &'static str = "trunks";
    const PATH: &'static str = "trunks";
    const EXTENSIONS: &'static [Extension] = &[
        ("trunk", "Trunk Extension", "One NIC carries several ports as VLANs"),
        ("trunk-details", "Trunk port details", "A parent port shows its trunk and the subports"),
    ];
    const FIELDS: &'static [&'static [Field<Trunk>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "port_id" => |it| it.parent.to_string(),
            "admin_state_up" => |it| it.admin_state_up,
            "status" => |it, context| status_word(context.statuses.is_trunk_active(context.reader, it)?),
            "sub_ports" => |it, context| subports(context.reader, it.id, it.parent, false)?,
        ],
        &standard(),
    ];

    /// Its subports are ports.
    fn needs_committed_state(_requester: &Requester) -> bool {
        true
    }
}

impl Resource for Trunk {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        if let Some(parent) = query.only("port_id").and_then(|id| id.parse::<PortId>().ok()) {
            let trunk = context.reader.shared::<Port>(&parent)?.and_then(|(port, _)| port.trunk);
            return Ok(vec![Source::One(trunk.map(|id| id.to_string()))]);
        }
        Ok(Source::by_id(query).map_or_else(|| common::sharable(context, query, keys::TRUNKS), |one| vec![one]))
    }
}

/// The subports of a parent port.
fn subports(reader: &Reader<'_>, trunk: TrunkId, parent: PortId, with_mac: bool) -> Result<Vec<Value>, NetError> {
    let mut all = Vec::new();
    for NewSubport { port, vlan } in trunk_changes::list_subports(reader, trunk, parent)? {
        let mut shown = json!({ "port_id": port.to_string(), "segmentation_type": "vlan", "segmentation_id": vlan });
        if with_mac {
            // An unfinished removal has freed the port, and its owner has deleted it.
            let Some((port, _)) = reader.shared::<Port>(&port)? else { continue };
            shown["mac_address"] = json!(port.mac.to_string());
        }
        all.push(shown);
    }
    Ok(all)
}

/// The attribute `trunk_details`; null unless the port is a parent.
pub(crate) fn details(port: &Port, context: &RenderContext<'_>) -> Result<Value, NetError> {
    let Some(trunk) = port.trunk else { return Ok(Value::Null) };
    Ok(json!({ "trunk_id": trunk.to_string(), "sub_ports": subports(context.reader, trunk, port.id, true)? }))
}

api::body! {
    /// A subport to add.
    pub(crate) struct SubportAdd {
        "port_id" => port: Id<PortId>,
        /// `vlan`, or `inherit` for the VLAN id of the port's provider network.
        "segmentation_type" => segmentation_type: OrNull<Text<0, 32>>,
        /// The VLAN id, from 1 to 4094.
        "segmentation_id" => vlan: OrNull<Count<0, 4094>>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A subport to remove.
    pub(crate) struct SubportRemove {
        "port_id" => port: Id<PortId>,
        /// Has no effect.
        "segmentation_type" => _segmentation_type: Option<Any>,
        /// Has no effect.
        "segmentation_id" => _vlan: Option<Any>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A trunk to create.
    pub(crate) struct TrunkCreate in "trunk" {
        /// The parent port. A running server may have it.
        "port_id" => parent: Id<PortId>,
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// While false, its subports cannot change and it cannot be deleted. Traffic continues.
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        /// A trunk has at most 500.
        "sub_ports" => subports: OrEmpty<SubportAdd>,
    }
}

api::body! {
    /// Changes to a trunk.
    pub(crate) struct TrunkUpdate in "trunk" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
    }
}

api::body! {
    /// Subports to add.
    struct SubportsAdd {
        /// A trunk has at most 500.
        "sub_ports" => subports: OrEmpty<SubportAdd>,
    }
}

api::body! {
    /// Subports to remove.
    struct SubportsRemove {
        /// A trunk has at most 500.
        "sub_ports" => subports: OrEmpty<SubportRemove>,
    }
}

fn resolve_subport(reader: &Reader<'_>, requester: &Requester, added: &SubportAdd) -> Result<NewSubport, NetError> {
    let port = added.port;
    let reason = match (added.segmentation_type.as_deref(), added.vlan.and_then(|vlan| u16::try_from(vlan).ok())) {
        (Some("vlan"), Some(vlan)) => return Ok(NewSubport { port, vlan }),
        (Some("inherit"), _) => {
            let (found, _) = plan::owned::<Port>(reader, requester, &port)?;
            let network = reader.shared::<Network>(&found.network)?;
            match network.and_then(|(network, _)| network.provider.as_ref()?.vlan) {
                Some(vlan) => return Ok(NewSubport { port, vlan }),
                None => "is not on a VLAN network, so it has no id to inherit: use the type 'vlan'".to_owned(),
            }
        }
        (Some("vlan") | None, _) => "needs both segmentation_type and segmentation_id".to_owned(),
        (Some(other), _) => format!("has the segmentation_type '{other}', which is not supported: use 'vlan'"),
    };
    Err(NetError::Invalid(format!("The subport {port} {reason}.")))
}

/// Neither a port's network nor its segment ever changes, so they can be read before the transaction.
async fn resolve_subports(
    state: &Networking,
    requester: &Requester,
    added: &[SubportAdd],
) -> Result<Vec<NewSubport>, Fault> {
    let resolved =
        state.networks.read(|reader| added.iter().map(|added| resolve_subport(reader, requester, added)).collect());
    resolved.await.map_err(fault)
}

fn open_call(state: &Networking, cx: &RequestCx) -> Cx {
    Cx::root(&state.ring, Some(cx.request_id.as_str().into()), cx.deadline)
}

async fn perform(
    state: &Networking,
    cx: &RequestCx,
    requester: &Requester,
    expected_revision: Option<u64>,
    change: TrunkChange,
) -> Result<Trunk, Fault> {
    let request = TrunkRequest { requester, change, expected_revision, before_waiting: &|| cx.release_slot() };
    state.servers.change_trunk(&open_call(state, cx), &state.networks, &request).await.map_err(fault)
}

/// `POST /trunks`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(new): Body<One<TrunkCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let new = NewTrunk {
        name: new.name.unwrap_or_default(),
        description: new.description.unwrap_or_default(),
        project: owner(new.project, new.tenant)?,
        parent: new.parent,
        admin_state_up: new.admin_state_up.unwrap_or(true),
        subports: resolve_subports(&cloud, &requester, &new.subports.unwrap_or_default()).await?,
    };
    let trunk = perform(&cloud, &cx, &requester, None, TrunkChange::Create(new)).await?;
    Ok((StatusCode::CREATED, answer_one(&cloud, &requester, trunk).await?))
}

/// A replayed `POST /trunks`: the trunk, once it has its subports.
async fn replay_create(
    Call { cloud, cx, caller }: Call,
    replay: ReplayInfo,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let id: TrunkId = id_of(replay.ids().next().unwrap_or_default(), NetResourceKind::Trunk)?;
    cx.release_slot();
    trunk_changes::await_idle(&open_call(&cloud, &cx), &cloud.networks, id).await.map_err(fault)?;
    let found = cloud.networks.read(|reader| plan::visible::<Trunk>(reader, &requester, &id));
    let (trunk, _) = found.await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer_one(&cloud, &requester, trunk).await?))
}

/// `PUT /trunks/{id}`
async fn update(request: ChangeRequest, Body(changed): Body<One<TrunkUpdate>>) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id: TrunkId = id_of(&request.path, NetResourceKind::Trunk)?;
    let change =
        Change { name: changed.name, description: changed.description, admin_state_up: changed.admin_state_up };
    let updated = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<Trunk>(plan, &id)?;
        decide::update(plan, id, change.clone())
    });
    let trunk = updated.await.map_err(fault)?;
    answer_one(&request.cloud, &requester, trunk).await
}

/// `DELETE /trunks/{id}`
async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    let requester = editor(&request.caller)?;
    let id: TrunkId = id_of(&request.path, NetResourceKind::Trunk)?;
    perform(&request.cloud, &request.cx, &requester, request.if_match.revision(), TrunkChange::Delete(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn required<T>(subports: Option<Vec<T>>) -> Result<Vec<T>, Fault> {
    subports.ok_or_else(|| Fault::bad_request("'sub_ports' is missing."))
}

async fn change_subports(
    request: &ChangeRequest,
    change: impl FnOnce(TrunkId) -> TrunkChange,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id: TrunkId = id_of(&request.path, NetResourceKind::Trunk)?;
    let trunk = perform(&request.cloud, &request.cx, &requester, request.if_match.revision(), change(id)).await?;
    let Networking { networks, statuses, .. } = &request.cloud;
    let object = networks.read(|reader| trunk.object(&RenderContext::new(reader, &requester, statuses), &[]));
    Ok(Json(Value::Object(object.await.map_err(fault)?)))
}

/// `PUT /trunks/{id}/add_subports`
async fn add_subports(request: ChangeRequest, Body(list): Body<SubportsAdd>) -> Result<Json<Value>, Fault> {
    let new = resolve_subports(&request.cloud, &editor(&request.caller)?, &required(list.subports)?).await?;
    change_subports(&request, |id| TrunkChange::Add(id, new)).await
}

/// `PUT /trunks/{id}/remove_subports`
async fn remove_subports(request: ChangeRequest, Body(list): Body<SubportsRemove>) -> Result<Json<Value>, Fault> {
    let ports: Vec<PortId> = required(list.subports)?.into_iter().map(|subport| subport.port).collect();
    change_subports(&request, |id| TrunkChange::Remove(id, ports)).await
}

/// `GET /trunks/{id}/get_subports`
async fn get_subports(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let id: TrunkId = id_of(&id, NetResourceKind::Trunk)?;
    let found = cloud
        .networks
        .read(|reader| subports(reader, id, plan::visible::<Trunk>(reader, &requester, &id)?.0.parent, false));
    Ok(Json(json!({ "sub_ports": found.await.map_err(fault)? })))
}
