//! `/projects`.

mod hierarchy;
mod roots;

use std::sync::Arc;

use api::body::{Flag, OrNull, Rest, Set};
use api::list::SEARCH;
use api::{Body, Caller, Dialect, Fault, IdempotentId, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::{DomainId, ProjectId};
use http::StatusCode;
use identity::Identity;
use identity::index::{PROJECTS, Term};
use identity::ops::domains::DomainPatch;
use identity::ops::hierarchy::Node;
use identity::ops::projects::ProjectPatch;
use identity::record::{Domain, Extra, NameOf, Project};
use serde_json::{Value, json};
use store::{DecodeError, Reader};

use self::hierarchy::HierarchyParams;
use self::roots::Root;
use crate::domains::domain_for;
use crate::field_types::{AnyText, ClearableText, Envelope, Options, options};
use crate::list::{self, Listable, Query, Source, named_in_domain};
use crate::params::{DOMAIN, ENABLED, LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY, get, is_on};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, object, one};
use crate::{Call, fresh_id, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/projects", list)
        .post("/projects", create, Repeat::custom())
        .replay("/projects", replay_create)
        .get("/projects/{project_id}", show)
        .patch("/projects/{project_id}", update)
        .delete("/projects/{project_id}", delete)
}

impl Resource for Project {
    const ONE: &'static str = "project";
    const MANY: &'static str = "projects";
    const FIELDS: &'static [&'static [Field<Project>]] = &[fields![
        "id" => |it| it.id.as_str(),
        "name" => |it| it.name,
        "description" => |it| it.description,
        "domain_id" => |it| it.domain.as_str(),
        "enabled" => |it| it.enabled && !it.deleting,
        "parent_id" => |it| it.parent_id(),
        "is_domain" => |_| false,
        "tags" => |it| it.tags,
        "options" => |it| options(it.immutable),
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

impl Listable for Project {
    const NAMES: Option<NameOf> = Some(NameOf::Project);

    fn source(reader: &Reader<'_>, query: &Query<'_, Project>) -> Result<Source, DecodeError> {
        match (query.exact("name"), query.exact("parent_id")) {
            (None, Some(parent)) => Ok(Source::Term(PROJECTS, Term::Parent(parent).text())),
            (Some(_), _) | (None, None) => named_in_domain(reader, query, (NameOf::Project, PROJECTS)),
        }
    }

    /// Whether it passes the tag filters.
    fn is_listed(&self, query: &Query<'_, Project>) -> bool {
        tags_match(&self.tags, |name| query.get(name))
    }
}

const PARENT: Param = Param::new("parent_id", "The parent: a project, or the domain.");
const IS_DOMAIN: Param = Param::new("is_domain", "If `true`, lists domains acting as projects; otherwise omits them.");

/// Parameters of lists of projects.
pub(crate) struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] =
        &[NAME, SEARCH, DOMAIN, PARENT, ENABLED, IS_DOMAIN, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

/// Parameters of the list of all projects.
struct WithTags;

impl Parameters for WithTags {
    const ALL: &'static [Param] = &[
        NAME,
        SEARCH,
        DOMAIN,
        PARENT,
        ENABLED,
        IS_DOMAIN,
        Param::new("tags", "Comma-separated tags: the project has all of them."),
        Param::new("tags-any", "Comma-separated tags: the project has at least one of them."),
        Param::new("not-tags", "Comma-separated tags: the project does not have all of them."),
        Param::new("not-tags-any", "Comma-separated tags: the project has none of them."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

/// Whether these tags pass the tag filters. `value` looks up a query parameter.
fn tags_match<'a>(tags: &[String], value: impl Fn(&str) -> Option<&'a str>) -> bool {
    let has = |tag: &str| tags.iter().any(|other| other == tag);
    value("tags").is_none_or(|wanted| wanted.split(',').all(has))
        && value("tags-any").is_none_or(|wanted| wanted.split(',').any(has))
        && value("not-tags").is_none_or(|unwanted| !unwanted.split(',').all(has))
        && value("not-tags-any").is_none_or(|unwanted| !unwanted.split(',').any(has))
}

api::body! {
    /// A project to create.
    struct CreateRequest in "project" {
        /// 1 to 64 characters, unique within the domain.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        /// Defaults to the parent's or the caller's domain.
        "domain_id" => domain: OrNull<AnyText>,
        /// The parent project, or the domain.
        "parent_id" => parent: OrNull<AnyText>,
        "enabled" => enabled: OrNull<Flag>,
        /// Creates a domain that acts as a project. It has no domain and no parent.
        "is_domain" => is_domain: OrNull<Flag>,
        "tags" => tags: Option<Set<AnyText>>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a project.
    struct UpdateRequest in "project" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "description" => description: ClearableText,
        "enabled" => enabled: OrNull<Flag>,
        "tags" => tags: OrNull<Set<AnyText>>,
        /// Immutable; must match if present.
        "domain_id" => domain: OrNull<AnyText>,
        /// Immutable; must match if present.
        "parent_id" => parent: OrNull<AnyText>,
        /// Immutable; must match if present.
        "is_domain" => is_domain: OrNull<Flag>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<WithTags>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_projects")?;
    if !is_on(&params.pairs, "is_domain") {
        let only = allowed.only().map(|domain| ("domain_id", domain.as_str()));
        return list::table_where::<Project, _>(&cloud, &cx, &params, only).await;
    }
    let mut domains = cloud.all::<Domain>().await?;
    domains.retain(|domain| allowed.has(&domain.id) && tags_match(&domain.tags, |name| get(&params.pairs, name)));
    list::from_items(&cx, "/projects", &params, domains.into_iter().map(Root).collect())
}

async fn show(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    params: QueryParams<HierarchyParams>,
) -> Result<Json<Value>, Fault> {
    let own = caller.project.as_ref().is_some_and(|project| project.id.as_str() == id);
    let node = policy::reads_or(own, &caller, "get_project")?.node(&cloud, &id).await?;
    let mut shown = match &node {
        Node::Project(project) => object(&cx, project),
        Node::Domain(domain) => object(&cx, &Root(domain.clone())),
    };
    hierarchy::add((&cloud, &cx, &caller), &node, &params.pairs, &mut shown).await?;
    Ok(Json(json!({ Project::ONE: shown })))
}

/// The id is derived from the idempotency key, if any, so that [`replay_create`] finds the created project or domain.
async fn create(
    Call { caller, cx, cloud }: Call,
    IdempotentId(key): IdempotentId,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let allowed = policy::manages(&caller, "create_project")?;
    let id = key.map_or_else(|| fresh_id(&cloud), |key| key.simple().to_string());
    let bad_id = |error: auth::BadName| Fault::internal(error);
    let immutable = new.options.and_then(|options| options.immutable).flatten();
    let (name, enabled) = (new.name.trim().to_owned(), new.enabled.unwrap_or(true));
    let (description, tags) = (new.description.unwrap_or_default(), new.tags.unwrap_or_default());
    let extra = Extra::new(extra_members::<Project>(new.extra));
    if new.is_domain == Some(true) {
        policy::admin(&caller, "create_project")?;
        if new.domain.is_some() || new.parent.is_some() {
            return Err(Fault::bad_request("only root projects are allowed to act as domains."));
        }
        let id = id.parse().map_err(bad_id)?;
        let domain = Domain { id, name, description, enabled, deleting: false, tags, extra, immutable };
        return Ok(created(&cx, &Root(cloud.create_domain(domain).await?)));
    }
    if let (Some(parent), Some(_)) = (&new.parent, allowed.only()) {
        allowed.node(&cloud, parent).await?;
    }
    let (domain, parent) = resolve_parent(&caller, &cloud, new.domain.as_deref(), new.parent.as_deref()).await?;
    allowed.check_new(&domain, "create_project")?;
    allowed.check_name(&domain, &name, "create_project")?;
    let id = id.parse().map_err(bad_id)?;
    let project = Project { id, domain, name, description, enabled, deleting: false, parent, tags, extra, immutable };
    Ok(created(&cx, &cloud.create_project(project).await?))
}

/// Replays a completed `POST /projects`: returns the current project.
async fn replay_create(
    Call { cx, cloud, .. }: Call,
    IdempotentId(key): IdempotentId,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let id = key.map(|key| key.simple().to_string()).unwrap_or_default();
    Ok(match cloud.node(&id).await? {
        Node::Project(project) => created(&cx, &project),
        Node::Domain(domain) => created(&cx, &Root(domain)),
    })
}

/// Resolves domain and parent. Keystone's `parent_id` may be a domain, which is stored as no parent.
async fn resolve_parent(
    caller: &Caller,
    cloud: &Identity,
    domain: Option<&str>,
    parent: Option<&str>,
) -> Result<(DomainId, Option<ProjectId>), Fault> {
    let Some(parent) = parent else { return Ok((domain_for(caller, domain)?, None)) };
    if domain == Some(parent) {
        return Ok((domain_for(caller, domain)?, None));
    }
    match cloud.get::<Project>("project", parent).await {
        Ok(above) => {
            let domain = domain.map_or(Ok(above.domain.clone()), |domain| domain_for(caller, Some(domain)))?;
            Ok((domain, Some(above.id)))
        }
        Err(identity::Error::NotFound { .. }) if domain.is_none() => {
            let domain = cloud.get::<identity::record::Domain>("project", parent).await?;
            Ok((domain.id, None))
        }
        Err(error) => Err(error.into()),
    }
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::manages(&caller, "update_project")?;
    let node = allowed.changeable_node(&cloud, &id, "update_project").await?;
    let (domain, parent, is_domain) = match &node {
        Node::Project(project) => (Some(project.domain.as_str()), Some(project.parent_id()), false),
        Node::Domain(_) => (None, None, true),
    };
    check_unchanged("Project ID", changed.id.as_deref(), Some(&id))?;
    check_unchanged("Domain ID", changed.domain.as_deref(), domain)?;
    if changed.parent.is_some() && changed.parent.as_deref() != parent {
        return Err(Fault::forbidden("Update of `parent_id` is not allowed."));
    }
    if changed.is_domain.is_some_and(|wanted| wanted != is_domain) {
        return Err(Fault::bad_request("Update of `is_domain` is not allowed."));
    }
    let UpdateRequest { name, description, enabled, tags, options, extra, .. } = changed;
    let (name, extra) = (name.map(|name| name.trim().to_owned()), extra_members::<Project>(extra));
    let immutable = options.and_then(|options| options.immutable);
    Ok(match node {
        Node::Project(project) => {
            allowed.check_name(&project.domain, name.as_deref().unwrap_or_default(), "update_project")?;
            let patch = ProjectPatch { name, description, enabled, tags, extra, immutable };
            one(&cx, &cloud.update_project(&id, &patch).await?)
        }
        Node::Domain(_) => {
            let patch = DomainPatch { name, description, enabled, tags, extra, immutable };
            one(&cx, &Root(cloud.update_domain(&id, &patch).await?))
        }
    })
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    match policy::manages(&caller, "delete_project")?.changeable_node(&cloud, &id, "delete_project").await? {
        Node::Project(_) => cloud.delete_project(&id).await?,
        Node::Domain(_) => cloud.delete_domain(&id).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}
