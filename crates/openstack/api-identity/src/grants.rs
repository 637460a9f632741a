//! Assigning and revoking roles: `/projects/{p}/users/{u}/roles/{r}` and the five similar paths, and `/OS-INHERIT` for
//! roles that all projects below inherit.

use std::sync::Arc;

use api::{Dialect, Fault, Json, Path, QueryParams, Routes};
use http::StatusCode;
use identity::Identity;
use identity::record::{Actor, Grant, Target};
use serde_json::Value;

use crate::params::ByName;
use crate::{Call, list, policy};

/// The kinds of target and actor in a grant's path. The system has no id in the path.
type GrantRoute = (TargetKind, ActorKind);

#[derive(Clone, Copy)]
enum TargetKind {
    Project,
    Domain,
    System,
    /// All projects below a project.
    ProjectsBelow,
    /// All projects of a domain.
    ProjectsOf,
}

#[derive(Clone, Copy)]
enum ActorKind {
    User,
    Group,
}

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    use ActorKind::{Group, User};
    use TargetKind::{Domain, Project, ProjectsBelow, ProjectsOf, System};
    let mut routes = Routes::new(Dialect::Keystone);
    let targets = [Project, Domain, System, ProjectsBelow, ProjectsOf];
    for route in targets.into_iter().flat_map(|target| [(target, User), (target, Group)]) {
        let (path, one) = (path(route, ""), path(route, "/{role_id}"));
        routes = routes
            .get(&path, move |call: Call, ids: Path<Vec<String>>, params: QueryParams<ByName>| {
                list(route, call, ids, params)
            })
            .get(&one, move |call: Call, ids: Path<Vec<String>>| check(route, call, ids))
            .put(&one, move |call: Call, ids: Path<Vec<String>>| assign(route, call, ids))
            .delete(&one, move |call: Call, ids: Path<Vec<String>>| revoke(route, call, ids));
    }
    routes
}

/// The path of the roles, or with `role` of one of them.
fn path((target, actor): GrantRoute, role: &str) -> String {
    let (target, end) = match target {
        TargetKind::Project => ("/projects/{project_id}", ""),
        TargetKind::Domain => ("/domains/{domain_id}", ""),
        TargetKind::System => ("/system", ""),
        TargetKind::ProjectsBelow => ("/OS-INHERIT/projects/{project_id}", "/inherited_to_projects"),
        TargetKind::ProjectsOf => ("/OS-INHERIT/domains/{domain_id}", "/inherited_to_projects"),
    };
    let actor = match actor {
        ActorKind::User => "/users/{user_id}",
        ActorKind::Group => "/groups/{group_id}",
    };
    format!("{target}{actor}/roles{role}{end}")
}

/// Parses the ids in the path. A malformed id yields 404.
fn read((target, actor): GrantRoute, ids: &[String]) -> Result<(Target, Actor, Option<&String>), Fault> {
    let none = || Fault::not_found("The resource could not be found.");
    let mut ids = ids.iter();
    let mut next = || ids.next().ok_or_else(none);
    let target = match target {
        TargetKind::Project => Target::Project(next()?.parse().map_err(|_| none())?),
        TargetKind::Domain => Target::Domain(next()?.parse().map_err(|_| none())?),
        TargetKind::System => Target::System,
        TargetKind::ProjectsBelow => Target::ProjectsBelow(next()?.parse().map_err(|_| none())?),
        TargetKind::ProjectsOf => Target::ProjectsOf(next()?.parse().map_err(|_| none())?),
    };
    let actor = match actor {
        ActorKind::User => Actor::User(next()?.parse().map_err(|_| none())?),
        ActorKind::Group => Actor::Group(next()?.parse().map_err(|_| none())?),
    };
    Ok((target, actor, ids.next()))
}

fn grant(route: GrantRoute, ids: &[String]) -> Result<Grant, Fault> {
    let none = || Fault::not_found("The resource could not be found.");
    let (target, actor, role) = read(route, ids)?;
    Ok(Grant { actor, target, role: role.ok_or_else(none)?.parse().map_err(|_| none())? })
}

async fn list(
    route: GrantRoute,
    Call { caller, cx, cloud }: Call,
    Path(ids): Path<Vec<String>>,
    params: QueryParams<ByName>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_grants")?;
    let (target, actor, _) = read(route, &ids)?;
    allowed.check_assignment_scope(&cloud, (&actor, &target), "list_grants").await?;
    let mut path = path(route, "");
    for id in &ids {
        let (from, to) = (path.find('{').unwrap_or(0), path.find('}').map_or(0, |at| at + 1));
        path.replace_range(from..to, id);
    }
    list::from_items(&cx, &path, &params, cloud.assigned_roles(&actor, &target).await?)
}

async fn check(
    route: GrantRoute,
    Call { caller, cloud, .. }: Call,
    Path(ids): Path<Vec<String>>,
) -> Result<StatusCode, Fault> {
    let (allowed, grant) = (policy::reads(&caller, "check_grant")?, grant(route, &ids)?);
    allowed.check_assignment_scope(&cloud, (&grant.actor, &grant.target), "check_grant").await?;
    cloud.check_grant(&grant).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn assign(
    route: GrantRoute,
    Call { caller, cloud, .. }: Call,
    Path(ids): Path<Vec<String>>,
) -> Result<StatusCode, Fault> {
    let (allowed, grant) = (policy::manages(&caller, "create_grant")?, grant(route, &ids)?);
    allowed.check_grant(&cloud, &grant, "create_grant").await?;
    cloud.grant(&grant).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn revoke(
    route: GrantRoute,
    Call { caller, cloud, .. }: Call,
    Path(ids): Path<Vec<String>>,
) -> Result<StatusCode, Fault> {
    let (allowed, grant) = (policy::manages(&caller, "revoke_grant")?, grant(route, &ids)?);
    allowed.check_grant(&cloud, &grant, "revoke_grant").await?;
    cloud.revoke_grant(&grant).await?;
    Ok(StatusCode::NO_CONTENT)
}
