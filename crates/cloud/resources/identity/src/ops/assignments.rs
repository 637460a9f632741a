//! Role assignment listings, direct or effective.
//!
//! Only the grants that a filter selects are read: those of a user and its groups, of a project, or of a role. They are
//! read in slices ([`crate::gather`]) and combined outside the view, so a large listing blocks no other request.

mod rules;

use std::collections::{BTreeMap, BTreeSet};

use auth::{GroupId, ProjectId, RoleId, UserId};
use store::Record;

use self::rules::RoleGraph;
use crate::error::Error;
use crate::gather::Source;
use crate::index::{GRANTS_BY_ROLE, GRANTS_BY_TARGET, MEMBERS_BY_GROUP};
use crate::record::{Actor, Grant, Membership, Target};
use crate::rights;
use crate::service::Identity;

/// Maximum inherited assignments expanded per response: group members times inheriting projects can be very many.
const INHERITED_MAX: usize = 50_000;

/// A filter for assignments; `None` matches any.
#[derive(Clone, Debug, Default)]
pub struct AssignmentFilter {
    /// The user or group.
    pub actor: Option<Actor>,
    /// The project, domain or system.
    pub target: Option<Target>,
    /// Whether to include all projects below the target.
    pub subtree: bool,
    /// Whether the assignment is inheritable or inherited.
    pub inherited: Option<bool>,
    /// The role.
    pub role: Option<RoleId>,
}

/// A role assignment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Assignment {
    /// Actor, target and role.
    pub grant: Grant,
    /// The grant that it derives from; `None`: it is a direct assignment.
    pub through: Option<Grant>,
}

/// Maps the target of a grant to the targets where it takes effect.
type Effects = BTreeMap<Target, Vec<Target>>;

impl Assignment {
    /// Whether the assignment is inheritable or inherited.
    pub fn is_inherited(&self) -> bool {
        self.through.as_ref().unwrap_or(&self.grant).target.is_inherited()
    }
}

impl AssignmentFilter {
    fn matches(&self, grant: &Grant) -> bool {
        self.inherited.is_none_or(|inherited| inherited == grant.target.is_inherited())
    }
}

impl Identity {
    /// The direct assignments.
    pub async fn assignments(&self, filter: &AssignmentFilter) -> Result<Vec<Assignment>, Error> {
        let targets = match &filter.target {
            None => None,
            Some(target) => {
                let below = self.below(target, filter.subtree).await?;
                let all = std::iter::once(target.clone()).chain(below.into_iter().map(|(id, _)| Target::Project(id)));
                Some(all.flat_map(|scope| [scope.clone(), scope.inherited()]).collect::<BTreeSet<Target>>())
            }
        };
        let actors = filter.actor.as_ref().map(std::slice::from_ref);
        let roles = filter.role.clone().map(|role| BTreeSet::from([role]));
        let mut grants = self.gather::<Grant>(&sources(actors, targets.as_ref(), roles.as_ref())).await?;
        grants.retain(|grant| {
            filter.matches(grant)
                && targets.as_ref().is_none_or(|targets| targets.contains(&grant.target))
                && roles.as_ref().is_none_or(|roles| roles.contains(&grant.role))
        });
        grants.sort_by_cached_key(Grant::key);
        Ok(grants.into_iter().map(|grant| Assignment { grant, through: None }).collect())
    }

    /// The effective assignments of users, including group, inherited and implied roles.
    pub async fn effective_assignments(&self, filter: &AssignmentFilter) -> Result<Vec<Assignment>, Error> {
        let rules = RoleGraph::read(self).await?;
        let mut effects = match &filter.target {
            Some(target) => Some(self.effects_at(target, filter.subtree).await?),
            None => None,
        };
        let actors = match &filter.actor {
            None => None,
            Some(Actor::User(user)) => {
                let groups = self.query(|reader| Ok(rights::groups_of(reader, user)?)).await?;
                Some(groups.into_iter().map(Actor::Group).chain([Actor::User(user.clone())]).collect::<Vec<_>>())
            }
            // Only users have effective roles.
            Some(Actor::Group(_)) => return Ok(Vec::new()),
        };
        let targets = effects.as_ref().map(|effects| effects.keys().cloned().collect::<BTreeSet<_>>());
        let roles = filter.role.as_ref().map(|role| rules.priors(role));
        let mut grants = self.gather::<Grant>(&sources(actors.as_deref(), targets.as_ref(), roles.as_ref())).await?;
        grants.retain(|grant| filter.matches(grant));
        let effects = match effects.take() {
            Some(effects) => effects,
            None => self.effects_of(&grants).await?,
        };
        let members = match &filter.actor {
            Some(Actor::User(user)) => Members::Only(user.clone()),
            Some(Actor::Group(_)) | None => self.members_through(&grants).await?,
        };
        let assignments = combine(&grants, &effects, &members, |role| {
            let mut follow = rules.implied_by(role);
            follow.retain(|role| filter.role.as_ref().is_none_or(|wanted| wanted == role));
            follow
        })?;
        self.without_lapsed(assignments).await
    }

    /// Omits the users whose authorization has ended: none of their roles has an effect.
    async fn without_lapsed(&self, mut assignments: Vec<Assignment>) -> Result<Vec<Assignment>, Error> {
        let check = self.expiry_check();
        let mut lapsed = BTreeSet::new();
        let actors: BTreeSet<&Actor> = assignments.iter().map(|assignment| &assignment.grant.actor).collect();
        for actor in actors {
            // The view is current, since the assignments were just read. It is released after each user.
            if let Actor::User(user) = actor
                && self.view.peek_or_fetch(|reader| check.has_lapsed(reader, user)).await??
            {
                lapsed.insert(Actor::User(user.clone()));
            }
        }
        assignments.retain(|assignment| !lapsed.contains(&assignment.grant.actor));
        Ok(assignments)
    }

    /// The projects below a target, each with its parent, parents first. Empty unless `subtree` is set.
    async fn below(&self, target: &Target, subtree: bool) -> Result<Vec<(ProjectId, Option<ProjectId>)>, Error> {
        let descendants =
            if subtree { self.inheriting_projects(&target.clone().inherited()).await? } else { Vec::new() };
        Ok(descendants.into_iter().map(|project| (project.id, project.parent)).collect())
    }

    /// The grant targets that take effect at `target` and, with `subtree`, in the projects below it.
    async fn effects_at(&self, target: &Target, subtree: bool) -> Result<Effects, Error> {
        let sources = self.query(|reader| Ok(rights::sources_of(reader, target)?)).await?;
        let below = self.below(target, subtree).await?;
        let parents: BTreeMap<&ProjectId, &ProjectId> =
            below.iter().filter_map(|(id, parent)| Some((id, parent.as_ref()?))).collect();
        let all = std::iter::once(target.clone()).chain(below.iter().map(|(id, _)| Target::Project(id.clone())));
        let all: Vec<Target> = all.collect();
        // Roles inherited from above also apply below.
        let mut effects: Effects = sources.into_iter().map(|source| (source, all.clone())).collect();
        for scope in &all {
            effects.insert(scope.clone(), vec![scope.clone()]);
        }
        if let (Target::Domain(_), true) = (target, subtree) {
            let descendants = below.iter().map(|(id, _)| Target::Project(id.clone())).collect();
            effects.insert(target.clone().inherited(), descendants);
        }
        for (id, _) in &below {
            let mut above = parents.get(id);
            while let Some(parent) = above {
                effects.entry(Target::ProjectsBelow((*parent).clone())).or_default().push(Target::Project(id.clone()));
                above = parents.get(*parent);
            }
        }
        Ok(effects)
    }

    /// Where these grants take effect.
    async fn effects_of(&self, grants: &[Grant]) -> Result<Effects, Error> {
        let mut effects = Effects::new();
        for target in grants.iter().map(|grant| &grant.target) {
            if effects.contains_key(target) {
                continue;
            }
            let targets = if target.is_inherited() {
                self.inheriting_projects(target).await?.into_iter().map(|project| Target::Project(project.id)).collect()
            } else {
                vec![target.clone()]
            };
            effects.insert(target.clone(), targets);
        }
        Ok(effects)
    }

    async fn members_through(&self, grants: &[Grant]) -> Result<Members, Error> {
        let groups = grants.iter().filter_map(|grant| match &grant.actor {
            Actor::Group(group) => Some(group),
            Actor::User(_) => None,
        });
        let groups: BTreeSet<&GroupId> = groups.collect();
        let sources: Vec<_> = groups.iter().map(|group| Source::Term(MEMBERS_BY_GROUP, group.to_string())).collect();
        let mut members: BTreeMap<GroupId, Vec<UserId>> = BTreeMap::new();
        for Membership { user, group } in self.gather(&sources).await? {
            members.entry(group).or_default().push(user);
        }
        Ok(Members::Of(members))
    }
}

/// Chooses sources that contain all matching grants.
fn sources(
    actors: Option<&[Actor]>,
    targets: Option<&BTreeSet<Target>>,
    roles: Option<&BTreeSet<RoleId>>,
) -> Vec<Source> {
    match (actors, targets, roles) {
        (Some(actors), _, _) => actors.iter().map(|actor| Source::Range(actor.grants())).collect(),
        (None, Some(targets), _) => targets.iter().map(|at| Source::Term(GRANTS_BY_TARGET, at.part())).collect(),
        (None, None, Some(roles)) => roles.iter().map(|role| Source::Term(GRANTS_BY_ROLE, role.to_string())).collect(),
        (None, None, None) => vec![Source::Range(Grant::all())],
    }
}

/// How groups expand to users.
enum Members {
    /// A single user, a member of all groups whose grants were read.
    Only(UserId),
    /// The members of each group.
    Of(BTreeMap<GroupId, Vec<UserId>>),
}

impl Members {
    fn of<'a>(&'a self, actor: &'a Actor) -> &'a [UserId] {
        match (actor, self) {
            (Actor::User(user), _) | (Actor::Group(_), Members::Only(user)) => std::slice::from_ref(user),
            (Actor::Group(group), Members::Of(members)) => members.get(group).map_or(&[], Vec::as_slice),
        }
    }
}

/// Expands `grants` into sorted per-user assignments. A direct assignment takes precedence over a derived one.
fn combine(
    grants: &[Grant],
    effects: &Effects,
    members: &Members,
    roles_from: impl Fn(&RoleId) -> BTreeSet<RoleId>,
) -> Result<Vec<Assignment>, Error> {
    // A role that is both assigned on a project and inherited there is listed twice, as in Keystone.
    let mut found: BTreeMap<(Grant, bool), Option<&Grant>> = BTreeMap::new();
    let mut budget = INHERITED_MAX;
    for source_grant in grants {
        let targets = effects.get(&source_grant.target).map_or(&[][..], Vec::as_slice);
        let (users, roles) = (members.of(&source_grant.actor), roles_from(&source_grant.role));
        if source_grant.target.is_inherited() {
            let all = users.len().saturating_mul(targets.len()).saturating_mul(roles.len());
            budget = budget.checked_sub(all).ok_or_else(|| {
                Error::Invalid(format!(
                    "Projects inherit more than {INHERITED_MAX} role assignments. Filter by user, project or role."
                ))
            })?;
        }
        for (user, scope) in users.iter().flat_map(|user| targets.iter().map(move |scope| (user, scope))) {
            for role in &roles {
                let grant = Grant { actor: Actor::User(user.clone()), target: scope.clone(), role: role.clone() };
                let through = (grant != *source_grant).then_some(source_grant);
                let known = found.entry((grant, source_grant.target.is_inherited())).or_insert(through);
                *known = (*known).min(through);
            }
        }
    }
    let assignment =
        |((grant, _), through): ((Grant, bool), Option<&Grant>)| Assignment { grant, through: through.cloned() };
    Ok(found.into_iter().map(assignment).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inherited_assignments_are_limited() {
        let project: ProjectId = "p".parse().unwrap();
        let roles: BTreeSet<RoleId> = ["member", "reader"].map(|role| role.parse().unwrap()).into();
        let count = |target: Target| {
            let grant = |number: usize| Grant {
                actor: Actor::User(format!("u{number}").parse().unwrap()),
                target: target.clone(),
                role: "member".parse().unwrap(),
            };
            let grants: Vec<Grant> = (0..=INHERITED_MAX / 2).map(grant).collect();
            let effects = Effects::from([(target.clone(), vec![Target::Project(project.clone())])]);
            combine(&grants, &effects, &Members::Of(BTreeMap::new()), |_| roles.clone()).map(|all| all.len())
        };
        assert_eq!(count(Target::Project(project.clone())), Ok(INHERITED_MAX + 2));
        assert!(matches!(count(Target::ProjectsBelow(project.clone())), Err(Error::Invalid(_))));
    }
}
