//! RBAC policies: sharing objects with other projects.

use std::iter::from_fn;

use api::body::{ParsedText, Text, TextFormat};
use api::{Body, Caller, Fault, Json, One};
use axum::extract::State;
use http::StatusCode;
use networks::keys::{self, PolicyTerm};
use networks::policy::{self as decide, NewPolicy, Object, Target};
use networks::{AddressGroupId, GroupId, NetError, NetResourceKind, Network, NetworkId, Policy, PolicyId};
use serde_json::Value;

use crate::Networking;
use crate::common::{ChangeRequest, answer_one, editor, id_of, viewer};
use crate::fault::fault;
use crate::kinds::{Id, Project, owner};
use crate::list::{Listable, Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

/// The supported action. The other one is for external networks, which are available to every project.
const SHARED: &str = "access_as_shared";
const EXTERNAL: &str = "access_as_external";
/// Object types that Neutron can share but this cloud cannot.
const OTHERS: &[&str] = &["address_scope", "bgpvpn", "qos_policy", "subnetpool"];

impl ApiObject for Policy {
    const ONE: &'static str = "rbac_policy";
    const MANY: &'static str = "rbac_policies";
    const PATH: &'static str = "rbac-policies";
    const EXTENSIONS: &'static [Extension] = &[
        ("rbac-policies", "RBAC Policies", "Networks may be shared with individual projects"),
        ("rbac-address-group", "Add address_group type to RBAC", "Address groups may be shared"),
        ("rbac-security-groups", "Add security_group type to network RBAC", "Security groups may be shared"),
    ];
    const FIELDS: &'static [&'static [Field<Policy>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "object_type" => |it| match it.object {
                Object::Network(_) => "network",
                Object::SecurityGroup(_) => "security_group",
                Object::AddressGroup(_) => "address_group",
            },
            "object_id" => |it| it.object.to_string(),
            "action" => |_| SHARED,
            "target_tenant" => |it| it.target.to_string(),
            "tenant_id" => |it| it.project.as_str(),
            "project_id" => |it| it.project.as_str(),
        ],
        // Some clients filter by their own name for this attribute.
        &[Field::hidden("target_project_id", |it, _| Ok(Value::from(it.target.to_string())))],
    ];
}

impl Listable for Policy {
    const KIND: NetResourceKind = NetResourceKind::Policy;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Policy, NetError>> + 'a>, NetError> {
        let (reader, requester) = (context.reader, context.requester);
        let object = query.only("object_id").and_then(|id| id.parse::<NetworkId>().ok());
        let source = match (Source::by_id(query), object) {
            (Some(one), _) => one,
            // The term holds only the id, regardless of the object type.
            (None, Some(id)) => Source::Term(keys::POLICIES, PolicyTerm::On(Object::Network(id)).text()),
            (None, None) if requester.admin => Source::All,
            (None, None) => Source::Term(keys::POLICIES, PolicyTerm::Project(&requester.project).text()),
        };
        let mut stored = reader.walk::<Policy>(vec![source], from, back).peekable();
        // Few networks are shared with all projects.
        let for_all = reader.by::<Network>(keys::NETWORKS, keys::SHARED);
        let for_all = for_all.map(|found| found.map(|(network, _)| Policy::of_all(&network)));
        let mut for_all = for_all.collect::<Result<Vec<_>, _>>()?;
        for_all.retain(|policy| {
            let id = policy.id.to_string();
            from.is_none_or(|from| if back { id.as_str() < from } else { id.as_str() > from })
        });
        for_all.sort_by_key(|policy| policy.id);
        if back {
            for_all.reverse();
        }
        let mut for_all = for_all.into_iter().peekable();
        let both = from_fn(move || {
            let is_stored_next = match (stored.peek(), for_all.peek()) {
                (Some(Ok(one)), Some(other)) => (one.id < other.id) != back,
                (Some(_), _) => true,
                (None, _) => false,
            };
            if is_stored_next { Some(stored.next()?.map_err(NetError::from)) } else { for_all.next().map(Ok) }
        });
        Ok(Box::new(both.filter(|found| !matches!(found, Ok(policy) if !requester.owns(&policy.project)))))
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Policy>, NetError> {
        let Ok(id) = id.parse::<PolicyId>() else { return Ok(None) };
        match decide::find(context.reader, context.requester, id) {
            Ok((policy, _)) => Ok(Some(policy)),
            Err(NetError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn id_text(&self) -> String {
        self.id.to_string()
    }
}

/// The description of a policy target in error messages.
pub(crate) struct ProjectOrAll;

impl TextFormat for ProjectOrAll {
    const NAME: &'static str = "project id or '*'";
}

api::body! {
    /// A policy to create.
    pub(crate) struct PolicyCreate in "rbac_policy" {
        /// `network`, `security_group` or `address_group`.
        "object_type" => object_type: Text<1, 255>,
        "object_id" => object: Id<NetworkId>,
        /// `access_as_shared`.
        "action" => action: Text<1, 255>,
        /// A project, or `*` for every project. Only administrators may use `*`.
        "target_tenant" => target: ParsedText<Target, ProjectOrAll>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
    }
}

api::body! {
    /// Changes to a policy.
    pub(crate) struct PolicyUpdate in "rbac_policy" {
        /// A project, or `*` for every project. Only administrators may use `*`.
        "target_tenant" => target: ParsedText<Target, ProjectOrAll>,
    }
}

fn described(new: PolicyCreate) -> Result<NewPolicy, Fault> {
    let object = match new.object_type.trim().to_ascii_lowercase().as_str() {
        "network" => Object::Network(new.object),
        "security_group" => Object::SecurityGroup(GroupId::from_uuid(*new.object.as_uuid())),
        "address_group" => Object::AddressGroup(AddressGroupId::from_uuid(*new.object.as_uuid())),
        other if OTHERS.contains(&other) => {
            return Err(Fault::not_implemented(format!(
                "This cloud does not support sharing objects of the type {other}."
            )));
        }
        other => {
            let text = format!("Invalid input for operation: '{other:.64}' is not a valid RBAC object type.");
            return Err(Fault::bad_request(text).kind("InvalidInput"));
        }
    };
    match (new.action.trim(), object) {
        (SHARED, _) => {}
        (EXTERNAL, Object::Network(_)) => {
            let text = format!(
                "{EXTERNAL} is not supported for individual projects: router:external makes a network available to all."
            );
            return Err(Fault::not_implemented(text));
        }
        (other, _) => {
            let text = format!("Invalid input for operation: invalid action '{other:.64}'. Valid actions: {SHARED}.");
            return Err(Fault::bad_request(text).kind("InvalidInput"));
        }
    }
    Ok(NewPolicy { project: owner(new.project, new.tenant)?, object, target: new.target })
}

/// `POST /rbac-policies`
pub(crate) async fn create(
    State(Networking { networks: cloud, statuses, .. }): State<Networking>,
    caller: Caller,
    Body(new): Body<One<PolicyCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let new = described(new)?;
    let policy = cloud.decide(&requester, |plan| decide::create(plan, new.clone())).await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer_one(&cloud, &statuses, &requester, policy).await?))
}

/// A replayed `POST /rbac-policies`: returns the one policy that matches the request.
pub(crate) async fn replay_create(
    State(Networking { networks: cloud, statuses, .. }): State<Networking>,
    caller: Caller,
    Body(new): Body<One<PolicyCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let new = described(new)?;
    let policy = cloud.read(|reader| decide::like(reader, &requester, new.object, &new.target)).await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer_one(&cloud, &statuses, &requester, policy).await?))
}

/// `PUT /rbac-policies/{id}`
pub(crate) async fn update(
    request: ChangeRequest,
    Body(changed): Body<One<PolicyUpdate>>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    request.if_match.refuse()?;
    let id: PolicyId = id_of(&request.path, NetResourceKind::Policy)?;
    let policy = request.cloud.decide(&requester, |plan| decide::update(plan, id, changed.target.clone()));
    answer_one(&request.cloud, &request.statuses, &requester, policy.await.map_err(fault)?).await
}

/// `DELETE /rbac-policies/{id}`
pub(crate) async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    let requester = editor(&request.caller)?;
    request.if_match.refuse()?;
    let id: PolicyId = id_of(&request.path, NetResourceKind::Policy)?;
    request.cloud.decide(&requester, |plan| decide::delete(plan, id)).await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
