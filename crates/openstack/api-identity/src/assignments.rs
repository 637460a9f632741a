//! `/role_assignments`: direct or effective role assignments.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use api::{Dialect, Fault, Json, Param, Parameters, QueryParams, RequestCx, Routes};
use auth::DomainId;
use identity::Identity;
use identity::ops::assignments::{Assignment, AssignmentFilter};
use identity::record::{Actor, Domain, Grant, Group, Project, Role, Target, User};
use serde_json::{Value, json};
use store::{DecodeError, Key, Reader, Record};

use crate::params::{get, is_on};
use crate::policy::PolicyScope;
use crate::resource::base;
use crate::{Call, policy};

/// Assignments whose names are looked up per read, which blocks updates of the view.
const NAMES_PER_READ: usize = 500;

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone).get("/role_assignments", list)
}

/// Parameters of the list of assignments.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("user.id", "The user that has the role."),
        Param::new("group.id", "The group that has the role. Cannot be combined with `effective`."),
        Param::new("role.id", "The role."),
        Param::new("scope.project.id", "The project on which the role is assigned."),
        Param::new("scope.domain.id", "The domain on which the role is assigned."),
        Param::new("scope.system", "Only system role assignments."),
        Param::new(
            "scope.OS-INHERIT:inherited_to",
            "`projects`: only inheritable assignments; with `effective`, only inherited ones.",
        ),
        Param::new("effective", "Lists users' effective roles, including group, implied and inherited roles."),
        Param::new("include_names", "Includes names as well as ids."),
        Param::new("include_subtree", "Includes assignments on all projects below `scope.project.id`."),
    ];
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_role_assignments")?;
    let effective = is_on(&params.pairs, "effective");
    if effective && get(&params.pairs, "group.id").is_some() {
        return Err(Fault::bad_request("Combining effective and group filter will always result in an empty list."));
    }
    if is_on(&params.pairs, "include_subtree") && get(&params.pairs, "scope.project.id").is_none() {
        return Err(Fault::bad_request("scope.project.id must be specified if include_subtree is also specified."));
    }
    let filter = match parse_filter(&params.pairs) {
        Some(filter) => narrow(&allowed, &cloud, filter).await?,
        None => None,
    };
    let found = match filter {
        None => Vec::new(),
        Some(filter) if effective => cloud.effective_assignments(&filter).await?,
        Some(filter) => cloud.assignments(&filter).await?,
    };
    let mut names = Names::default();
    if is_on(&params.pairs, "include_names") {
        for some in found.chunks(NAMES_PER_READ) {
            let more = |reader: &Reader<'_>| {
                let mut more = Names::default();
                more.add_all(reader, some)?;
                Ok(more)
            };
            names.0.extend(cloud.query(more).await?.0);
        }
    }
    let shown: Vec<Value> = found.iter().map(|assignment| assignment_json(&cx, assignment, &names)).collect();
    let link = format!("{}/role_assignments", base(&cx));
    Ok(Json(json!({ "role_assignments": shown, "links": { "self": link, "next": null, "previous": null } })))
}

/// Parses the filters; `None`: they can match nothing.
fn parse_filter(pairs: &[(String, String)]) -> Option<AssignmentFilter> {
    fn id<I: FromStr>(pairs: &[(String, String)], name: &str) -> Option<Option<I>> {
        get(pairs, name).map(str::parse::<I>).transpose().ok()
    }
    let (user, group) = (id(pairs, "user.id")?.map(Actor::User), id(pairs, "group.id")?.map(Actor::Group));
    let project = id(pairs, "scope.project.id")?.map(Target::Project);
    let domain = id(pairs, "scope.domain.id")?.map(Target::Domain);
    let system = get(pairs, "scope.system").map(|_| Target::System);
    let actors: Vec<Actor> = user.into_iter().chain(group).collect();
    let targets: Vec<Target> = project.into_iter().chain(domain).chain(system).collect();
    // An assignment has one actor and one target.
    if actors.len() > 1 || targets.len() > 1 {
        return None;
    }
    Some(AssignmentFilter {
        actor: actors.into_iter().next(),
        target: targets.into_iter().next(),
        subtree: is_on(pairs, "include_subtree"),
        inherited: get(pairs, "scope.OS-INHERIT:inherited_to").map(|to| to == "projects"),
        role: id(pairs, "role.id")?,
    })
}

/// Restricts the filter to the caller's domain and its projects. `None`: the filter's target is outside it.
async fn narrow(
    allowed: &PolicyScope,
    cloud: &Identity,
    filter: AssignmentFilter,
) -> Result<Option<AssignmentFilter>, Fault> {
    let Some(own) = allowed.only() else { return Ok(Some(filter)) };
    let is_within = match &filter.target {
        None => {
            return Ok(Some(AssignmentFilter { target: Some(Target::Domain(own.clone())), subtree: true, ..filter }));
        }
        Some(Target::Domain(id) | Target::ProjectsOf(id)) => id == own,
        Some(Target::Project(id) | Target::ProjectsBelow(id)) => {
            cloud
                .query(|reader| Ok(reader.get::<Project>(id)?.is_some_and(|(project, _)| project.domain == *own)))
                .await?
        }
        Some(Target::System) => false,
    };
    Ok(is_within.then_some(filter))
}

/// Names and domains by record key, for `include_names`.
#[derive(Default)]
struct Names(BTreeMap<Key, (String, Option<DomainId>)>);

impl Names {
    /// Adds the names of all resources that these assignments refer to.
    fn add_all(&mut self, reader: &Reader<'_>, assignments: &[Assignment]) -> Result<(), DecodeError> {
        for Assignment { grant, .. } in assignments {
            match &grant.actor {
                Actor::User(id) => self.add(reader, id, |it: User| (it.name, Some(it.domain)))?,
                Actor::Group(id) => self.add(reader, id, |it: Group| (it.name, Some(it.domain)))?,
            }
            match &grant.target {
                Target::Project(id) | Target::ProjectsBelow(id) => {
                    self.add(reader, id, |it: Project| (it.name, Some(it.domain)))?;
                }
                Target::Domain(id) | Target::ProjectsOf(id) => self.add(reader, id, |it: Domain| (it.name, None))?,
                Target::System => {}
            }
            self.add(reader, &grant.role, |it: Role| (it.name, it.domain))?;
        }
        Ok(())
    }

    /// Adds a resource and its domain.
    fn add<R: Record>(
        &mut self,
        reader: &Reader<'_>,
        id: &R::Id,
        describe: fn(R) -> (String, Option<DomainId>),
    ) -> Result<(), DecodeError> {
        let key = R::key_of(id);
        if self.0.contains_key(&key) {
            return Ok(());
        }
        let Some((record, _)) = reader.get::<R>(id)? else { return Ok(()) };
        let (name, domain) = describe(record);
        if let Some(domain) = &domain {
            self.add(reader, domain, |it: Domain| (it.name, None))?;
        }
        self.0.insert(key, (name, domain));
        Ok(())
    }

    fn object<R: Record>(&self, id: &str) -> Value {
        match self.0.get(&R::key_of_text(id)) {
            Some((name, Some(domain))) => {
                json!({ "id": id, "name": name, "domain": self.object::<Domain>(domain.as_str()) })
            }
            Some((name, None)) => json!({ "id": id, "name": name }),
            None => json!({ "id": id }),
        }
    }
}

fn assignment_json(cx: &RequestCx, assignment: &Assignment, names: &Names) -> Value {
    let Assignment { grant, through } = assignment;
    let (actor_kind, actor) = match &grant.actor {
        Actor::User(id) => ("user", names.object::<User>(id.as_str())),
        Actor::Group(id) => ("group", names.object::<Group>(id.as_str())),
    };
    let mut scope = match &grant.target {
        Target::Project(id) | Target::ProjectsBelow(id) => json!({ "project": names.object::<Project>(id.as_str()) }),
        Target::Domain(id) | Target::ProjectsOf(id) => json!({ "domain": names.object::<Domain>(id.as_str()) }),
        Target::System => json!({ "system": { "all": true } }),
    };
    if assignment.is_inherited() {
        scope["OS-INHERIT:inherited_to"] = json!("projects");
    }
    let source = through.as_ref().unwrap_or(grant);
    let mut links = json!({ "assignment": link(cx, source) });
    if let (Some(through), Actor::User(user)) = (through, &grant.actor) {
        if let Actor::Group(group) = &through.actor {
            links["membership"] = json!(format!("{}/groups/{group}/users/{user}", base(cx)));
        }
        if through.role != grant.role {
            links["prior_role"] = json!(format!("{}/prior_role/{}/implies/{}", base(cx), through.role, grant.role));
        }
    }
    json!({ actor_kind: actor, "scope": scope, "role": names.object::<Role>(grant.role.as_str()), "links": links })
}

fn link(cx: &RequestCx, grant: &Grant) -> String {
    let (target, end) = match &grant.target {
        Target::Project(id) => (format!("projects/{id}"), ""),
        Target::Domain(id) => (format!("domains/{id}"), ""),
        Target::System => ("system".to_owned(), ""),
        Target::ProjectsBelow(id) => (format!("OS-INHERIT/projects/{id}"), "/inherited_to_projects"),
        Target::ProjectsOf(id) => (format!("OS-INHERIT/domains/{id}"), "/inherited_to_projects"),
    };
    let actor = match &grant.actor {
        Actor::User(id) => format!("users/{id}"),
        Actor::Group(id) => format!("groups/{id}"),
    };
    format!("{}/{target}/{actor}/roles/{}{end}", base(cx), grant.role)
}
