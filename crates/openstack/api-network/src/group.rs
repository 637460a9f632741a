//! Security groups.

use api::body::LenientBool;
use api::{Fault, Json, OneOrMany};
use networks::group::{self as decide, NewGroup};
use networks::keys::{self, GroupTerm};
use networks::plan::Plan;
use networks::policy::ObjectKind;
use networks::{GroupId, NetError, Networks, OwnedResource, ProjectId, Requester, SecurityGroup, sharing};
use serde_json::Value;

use crate::Call;
use crate::common::{self, ListQuery, viewer};
use crate::edit::{Batch, Editable};
use crate::fault::fault;
use crate::kinds::{Label, Project, owner};
use crate::list::{Listable, Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard};
use crate::rule::Rule;

impl ApiObject for SecurityGroup {
    const ONE: &'static str = "security_group";
    const MANY: &'static str = "security_groups";
    const PATH: &'static str = "security-groups";
    const EXTENSIONS: &'static [Extension] = &[
        ("security-group", "security-group", "Filters on ports"),
        ("stateful-security-group", "Stateful security group", "Security groups may be stateless"),
        (
            "security-groups-normalized-cidr",
            "Normalized CIDR field for security group rules",
            "The normalized form of a rule's CIDR",
        ),
    ];
    const FIELDS: &'static [&'static [Field<SecurityGroup>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "security_group_rules" => |it, context| {
                let rules = Rule::all_of(it).map(|rule| rule.object(context, &[]));
                rules.collect::<Result<Vec<_>, _>>()?
            },
            "stateful" => |it| !it.is_stateless,
            "shared" => |it, context| it.is_shared_with(context.reader, &context.requester.project),
        ],
        &standard(),
    ];
}

impl Resource for SecurityGroup {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        let requested = query.only("project_id").or_else(|| query.only("tenant_id"));
        let requested = requested.and_then(|text| text.parse::<ProjectId>().ok());
        let project = requested.as_ref().or((!context.requester.admin).then_some(&context.requester.project));
        let term = match (Source::by_id(query), project, query.only("name")) {
            (Some(one), ..) => return Ok(vec![one]),
            (None, Some(project), Some(name)) => keys::named_in(project, name),
            (None, Some(project), None) => GroupTerm::Project(project).text(),
            (None, None, Some(name)) => keys::named(name),
            (None, None, None) => return Ok(vec![Source::All]),
        };
        let mut sources = vec![Source::Term(keys::GROUPS, term)];
        if requested.is_none() && !context.requester.admin {
            sources.extend(sharing::list_sources(
                context.reader,
                ObjectKind::SecurityGroup,
                &context.requester.project,
            ));
        }
        Ok(sources)
    }
}

/// Creates a project's default group on first access.
async fn ensure_default(cloud: &Networks, requester: &Requester, project: &ProjectId) -> Result<(), Fault> {
    cloud.decide(requester, |plan| plan.default_group(project).map(drop)).await.map_err(fault)
}

/// `GET /security-groups` and `GET /security-group-rules`
pub(crate) async fn list<T: Listable>(call: Call, query: ListQuery) -> Result<Json<Value>, Fault> {
    let requester = viewer(&call.caller)?;
    // Administrators look up the default group of a project that they have just created.
    let named = Query::parse(query.0.as_deref())?.project().filter(|project| requester.owns(project));
    ensure_default(&call.cloud.networks, &requester, named.as_ref().unwrap_or(&requester.project)).await?;
    common::list::<T>(call, query).await
}

api::body! {
    /// A security group to create.
    pub(crate) struct SecurityGroupCreate in "security_group" / "security_groups" up to 500 {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// false: replies need their own rules.
        "stateful" => stateful: Option<LenientBool>,
    }
}

api::body! {
    /// Changes to a security group.
    pub(crate) struct SecurityGroupUpdate in "security_group" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        /// It can change only while no port has the group.
        "stateful" => stateful: Option<LenientBool>,
    }
}

impl Editable for SecurityGroup {
    type CreateBody = OneOrMany<SecurityGroupCreate>;
    type New = NewGroup;
    type UpdateBody = SecurityGroupUpdate;
    type Change = (Option<String>, Option<String>, Option<bool>);

    const BEFORE_DELETE: &'static [Batch<GroupId>] = &[decide::delete_reference_batch];

    fn is_side_effect(&self) -> bool {
        self.is_default
    }

    fn parse_new(new: SecurityGroupCreate, _: &Requester, _: &Networks) -> Result<Self::New, Fault> {
        Ok(NewGroup {
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            is_stateless: new.stateful == Some(false),
        })
    }

    fn parse_change(changed: SecurityGroupUpdate) -> Result<Self::Change, Fault> {
        Ok((changed.name, changed.description, changed.stateful.map(|stateful| !stateful)))
    }

    fn create(plan: &mut Plan<'_>, all: &[Self::New]) -> Result<Vec<SecurityGroup>, NetError> {
        plan.each(all, |plan, new| decide::create_from(plan, new.clone()))
    }

    fn update(
        plan: &mut Plan<'_>,
        id: GroupId,
        (name, description, is_stateless): Self::Change,
    ) -> Result<SecurityGroup, NetError> {
        decide::update(plan, id, name, description, is_stateless)
    }

    fn delete(plan: &mut Plan<'_>, id: GroupId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
