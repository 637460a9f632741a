//! RBAC policies: sharing objects with other projects.

use std::iter::from_fn;

use api::body::{BodyItems, ParsedText, Text, TextFormat};
use api::{Fault, Json, One, OneOrMany};
use http::StatusCode;
use networks::keys::{self, PolicyTerm};
use networks::policy::{self as decide, NewPolicy, Object, ObjectKind, Target};
use networks::{NetError, NetResourceKind, NetworkId, Policy, PolicyId, sharing};
use serde_json::Value;

use crate::Call;
use crate::body::Body;
use crate::common::{self, ChangeRequest, answer, answer_one, editor, id_of, viewer};
use crate::fault::fault;
use crate::kinds::{Id, Project, owner};
use crate::list::{Listable, Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

const SHARED: &str = "access_as_shared";
const EXTERNAL: &str = "access_as_external";

/// The `object_type` and `action` of a kind of policy.
struct Names {
    kind: ObjectKind,
    object_type: &'static str,
    action: &'static str,
}

static NAMES: [Names; 7] = [
    Names { kind: ObjectKind::Network, object_type: "network", action: SHARED },
    Names { kind: ObjectKind::ExternalNetwork, object_type: "network", action: EXTERNAL },
    Names { kind: ObjectKind::SecurityGroup, object_type: "security_group", action: SHARED },
    Names { kind: ObjectKind::AddressGroup, object_type: "address_group", action: SHARED },
    Names { kind: ObjectKind::QosPolicy, object_type: "qos_policy", action: SHARED },
    Names { kind: ObjectKind::SubnetPool, object_type: "subnetpool", action: SHARED },
    Names { kind: ObjectKind::AddressScope, object_type: "address_scope", action: SHARED },
];

fn find_names(policy: &Policy) -> Option<&'static Names> {
    NAMES.iter().find(|names| names.kind == policy.object.kind())
}

/// The sources in `index` for the objects of a type that the caller sees.
pub(crate) fn list_visible(
    context: &RenderContext<'_>,
    query: &Query,
    index: &'static str,
    kind: ObjectKind,
) -> Vec<Source> {
    if let Some(one) = Source::by_id(query) {
        return vec![one];
    }
    let mut sources = common::sharable(context, query, index);
    if let Some(project) = context.requester.scope() {
        sources.extend(sharing::list_sources(context.reader, kind, project));
    }
    sources
}

impl ApiObject for Policy {
    const ONE: &'static str = "rbac_policy";
    const MANY: &'static str = "rbac_policies";
    const PATH: &'static str = "rbac-policies";
    const EXTENSIONS: &'static [Extension] = &[
        ("rbac-policies", "RBAC Policies", "Networks may be shared with individual projects"),
        ("rbac-address-group", "Add address_group type to RBAC", "Address groups may be shared"),
        ("rbac-security-groups", "Add security_group type to network RBAC", "Security groups may be shared"),
        ("rbac-address-scope", "Add address_scope type to RBAC", "Address scopes may be shared"),
        ("rbac-subnetpool", "Add subnetpool type to RBAC", "Subnet pools may be shared"),
    ];
    const FIELDS: &'static [&'static [Field<Policy>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "object_type" => |it| find_names(it).map(|names| names.object_type),
            "object_id" => |it| it.object.to_string(),
            "action" => |it| find_names(it).map(|names| names.action),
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
        let mut for_all = decide::list_implicit(reader)?;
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
            Ok(policy) => Ok(Some(policy)),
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
    pub(crate) struct PolicyCreate in "rbac_policy" / "rbac_policies" up to 500 {
        /// `network`, `security_group`, `address_group`, `qos_policy`, `subnetpool` or `address_scope`.
        "object_type" => object_type: Text<1, 255>,
        "object_id" => object: Id<NetworkId>,
        /// `access_as_shared`, or for a network `access_as_external`.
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
    let invalid =
        |reason: String| Fault::bad_request(format!("Invalid input for operation: {reason}.")).kind("InvalidInput");
    let object_type = new.object_type.trim().to_ascii_lowercase();
    let action = new.action.trim();
    let of_type: Vec<&Names> = NAMES.iter().filter(|names| names.object_type == object_type).collect();
    if of_type.is_empty() {
        return Err(invalid(format!("'{object_type:.64}' is not a valid RBAC object type")));
    }
    let Some(names) = of_type.iter().find(|names| names.action == action) else {
        let valid = of_type.iter().map(|names| names.action).collect::<Vec<_>>().join(", ");
        let text = format!("Invalid action '{action:.64}' for object type '{object_type}'. Valid actions: {valid}.");
        return Err(Fault::bad_request(text).kind("InvalidActionForType"));
    };
    let object = names.kind.with_id(*new.object.as_uuid());
    Ok(NewPolicy { project: owner(new.project, new.tenant)?, object, target: new.target })
}

/// `POST /rbac-policies`
pub(crate) async fn create(
    Call { cloud, caller, .. }: Call,
    Body(BodyItems { all, listed }): Body<OneOrMany<PolicyCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let requested = common::each(all, described)?;
    let all = cloud.networks.decide(&requester, |plan| decide::create_many(plan, &requested)).await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all, listed }).await?))
}

/// A replayed `POST /rbac-policies`: returns the policies that match the request.
pub(crate) async fn replay_create(
    Call { cloud, caller, .. }: Call,
    Body(BodyItems { all, listed }): Body<OneOrMany<PolicyCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let requested = common::each(all, described)?;
    let found = cloud
        .networks
        .read(|reader| requested.iter().map(|new| decide::like(reader, &requester, new.object, &new.target)).collect());
    let all: Vec<Policy> = found.await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer(&cloud, &requester, BodyItems { all, listed }).await?))
}

/// `PUT /rbac-policies/{id}`
pub(crate) async fn update(
    request: ChangeRequest,
    Body(changed): Body<One<PolicyUpdate>>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    request.if_match.refuse()?;
    let id: PolicyId = id_of(&request.path, NetResourceKind::Policy)?;
    let policy = request.cloud.networks.decide(&requester, |plan| decide::update(plan, id, changed.target.clone()));
    answer_one(&request.cloud, &requester, policy.await.map_err(fault)?).await
}

/// `DELETE /rbac-policies/{id}`
pub(crate) async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    let requester = editor(&request.caller)?;
    request.if_match.refuse()?;
    let id: PolicyId = id_of(&request.path, NetResourceKind::Policy)?;
    request.cloud.networks.decide(&requester, |plan| decide::delete(plan, id)).await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
