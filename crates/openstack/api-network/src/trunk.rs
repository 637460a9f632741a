//! Trunks and their subports. Unlike other responses, those of the three subport routes have no wrapping object.

use api::body::{Any, Count, LenientBool, OrEmpty, OrNull, Text};
use api::{Body, Caller, Dialect, Fault, Json, One, Path, Routes};
use axum::extract::State;
use networks::trunk::{self as decide, Change, NewSubport, NewTrunk};
use networks::{NetError, NetResourceKind, Networks, Plan, Port, PortId, Requester, Trunk, TrunkId, keys, plan};
use serde_json::{Value, json};
use store::Reader;

use crate::common::{self, ChangeRequest, editor, id_of, viewer};
use crate::edit::{self, Batch, Editable};
use crate::fault::fault;
use crate::kinds::{Id, Label, Project, owner};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard, status_word};
use crate::{Networking, tags};

pub(crate) fn routes() -> Routes<Networking> {
    Routes::new(Dialect::Neutron)
        .get("/v2.0/trunks", common::list::<Trunk>)
        .merge(edit::routes::<Trunk>())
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
            "sub_ports" => |it, context| subports(context.reader, it.parent, false)?,
        ],
        &standard(),
    ];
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
fn subports(reader: &Reader<'_>, parent: PortId, with_mac: bool) -> Result<Vec<Value>, NetError> {
    let shown = |port: &Port| {
        let vlan = port.subport().map(|subport| subport.vlan);
        let mut shown = json!({ "port_id": port.id.to_string(), "segmentation_type": "vlan", "segmentation_id": vlan });
        if with_mac {
            shown["mac_address"] = json!(port.mac.to_string());
        }
        shown
    };
    Ok(decide::subports_of(reader, parent)?.iter().map(|(port, _)| shown(port)).collect())
}

/// The attribute `trunk_details`; null unless the port is a parent.
pub(crate) fn details(port: &Port, context: &RenderContext<'_>) -> Result<Value, NetError> {
    let Some(trunk) = port.trunk else { return Ok(Value::Null) };
    Ok(json!({ "trunk_id": trunk.to_string(), "sub_ports": subports(context.reader, port.id, true)? }))
}

api::body! {
    /// A subport to add.
    pub(crate) struct SubportAdd {
        "port_id" => port: Id<PortId>,
        /// `vlan`. The type `inherit` is refused.
        "segmentation_type" => segmentation_type: OrNull<Text<0, 32>>,
        /// The VLAN id, from 1 to 4094.
        "segmentation_id" => vlan: OrNull<Count<0, 4094>>,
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
        /// At most 40.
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
        /// At most 40.
        "sub_ports" => subports: OrEmpty<SubportAdd>,
    }
}

api::body! {
    /// Subports to remove.
    struct SubportsRemove {
        /// At most 40.
        "sub_ports" => subports: OrEmpty<SubportRemove>,
    }
}

fn parse_subport(SubportAdd { port, segmentation_type, vlan }: SubportAdd) -> Result<NewSubport, Fault> {
    let reason = match (segmentation_type.as_deref(), vlan.and_then(|vlan| u16::try_from(vlan).ok())) {
        (Some("vlan"), Some(vlan)) => return Ok(NewSubport { port, vlan }),
        (Some("vlan") | None, _) => "needs both segmentation_type and segmentation_id".to_owned(),
        (Some(other), _) => format!("has the segmentation_type '{other}', which is not supported: use 'vlan'"),
    };
    Err(fault(NetError::Invalid(format!("The subport {port} {reason}."))))
}

impl Editable for Trunk {
    type CreateBody = One<TrunkCreate>;
    type New = NewTrunk;
    type UpdateBody = TrunkUpdate;
    type Change = Change;

    const BEFORE_DELETE: &'static [Batch<TrunkId>] = &[decide::remove_subport_batch];

    fn parse_new(new: TrunkCreate, _: &Requester, _: &Networks) -> Result<NewTrunk, Fault> {
        Ok(NewTrunk {
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            parent: new.parent,
            admin_state_up: new.admin_state_up.unwrap_or(true),
            subports: new.subports.into_iter().flatten().map(parse_subport).collect::<Result<_, _>>()?,
        })
    }

    fn parse_change(TrunkUpdate { name, description, admin_state_up }: TrunkUpdate) -> Result<Change, Fault> {
        Ok(Change { name, description, admin_state_up })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewTrunk]) -> Result<Vec<Trunk>, NetError> {
        plan.each(all, |plan, new| {
            let trunk = decide::create(plan, new.clone(), servers::trunks::is_building)?;
            require_support(plan, trunk, &new.subports)
        })
    }

    fn update(plan: &mut Plan<'_>, id: TrunkId, change: Change) -> Result<Trunk, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: TrunkId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}

/// Returns `trunk`, unless its parent's node cannot connect the `added` subports.
fn require_support(plan: &Plan<'_>, trunk: Trunk, added: &[NewSubport]) -> Result<Trunk, NetError> {
    if !added.is_empty() {
        servers::trunks::require_support(plan.reader(), trunk.parent, added)?;
    }
    Ok(trunk)
}

fn required<T>(subports: Option<Vec<T>>) -> Result<Vec<T>, Fault> {
    subports.ok_or_else(|| Fault::bad_request("'sub_ports' is missing."))
}

async fn change_subports(
    request: &ChangeRequest,
    change: impl Fn(&mut Plan<'_>, TrunkId) -> Result<Trunk, NetError>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id: TrunkId = id_of(&request.path, NetResourceKind::Trunk)?;
    let changed = request.cloud.decide(&requester, |plan| {
        request.if_match.check::<Trunk>(plan, &id)?;
        change(plan, id)
    });
    let trunk = changed.await.map_err(fault)?;
    let object =
        request.cloud.read(|reader| trunk.object(&RenderContext::new(reader, &requester, &request.statuses), &[]));
    Ok(Json(Value::Object(object.await.map_err(fault)?)))
}

/// `PUT /trunks/{id}/add_subports`
async fn add_subports(request: ChangeRequest, Body(list): Body<SubportsAdd>) -> Result<Json<Value>, Fault> {
    let new = required(list.subports)?.into_iter().map(parse_subport).collect::<Result<Vec<_>, _>>()?;
    change_subports(&request, |plan, id| {
        let trunk = decide::add_subports(plan, id, &new)?;
        require_support(plan, trunk, &new)
    })
    .await
}

/// `PUT /trunks/{id}/remove_subports`
async fn remove_subports(request: ChangeRequest, Body(list): Body<SubportsRemove>) -> Result<Json<Value>, Fault> {
    let ports: Vec<PortId> = required(list.subports)?.into_iter().map(|subport| subport.port).collect();
    change_subports(&request, |plan, id| decide::remove_subports(plan, id, &ports)).await
}

/// `GET /trunks/{id}/get_subports`
async fn get_subports(
    State(cloud): State<Networks>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let id: TrunkId = id_of(&id, NetResourceKind::Trunk)?;
    let found = cloud.read(|reader| subports(reader, plan::visible::<Trunk>(reader, &requester, &id)?.0.parent, false));
    Ok(Json(json!({ "sub_ports": found.await.map_err(fault)? })))
}
