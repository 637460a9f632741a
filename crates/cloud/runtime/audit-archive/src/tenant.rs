//! The part of an entry that the members of a project may read. Pure.
//!
//! They see the project's resources, and the requests that were made with its tokens. Of any other actor they see only the class.

use proto::audit::state::v1::{Actor, ActorType, Entry, Resource};

/// The types of a project's resources that the APIs show only to administrators.
const INTERNAL_TYPES: [&str; 2] = ["claim of capacity", "migration"];

/// `entry` as the project with the id `project` sees it; `None` if it does not concern that project.
pub(crate) fn redacted(entry: Entry, project: &str) -> Option<Entry> {
    let actor = entry.actor.unwrap_or_default();
    let is_member = actor.r#type() == ActorType::User && actor.project_id == project;
    let is_visible = |resource: &Resource| match resource.project_id.as_str() {
        // The actor's own user, or one of its key pairs.
        "" => is_member && resource.id.split('/').next() == Some(actor.id.as_str()),
        owner => owner == project && !INTERNAL_TYPES.contains(&resource.r#type.as_str()),
    };
    let is_own_login_or_refusal = is_member && entry.resources.is_empty();
    let resources: Vec<Resource> = entry.resources.into_iter().filter(is_visible).collect();
    if resources.is_empty() && !is_own_login_or_refusal {
        return None;
    }
    let shown = Entry {
        id: entry.id,
        at_us: entry.at_us,
        request_id: entry.request_id,
        action: entry.action,
        outcome: entry.outcome,
        count: entry.count,
        resources,
        ..Entry::default()
    };
    Some(match is_member {
        true => Entry { actor: Some(actor), client: entry.client, reason: entry.reason, ..shown },
        false => Entry { actor: Some(Actor { r#type: actor.r#type, ..Actor::default() }), ..shown },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(actor_type: ActorType, scope: &str, resources: &[(&str, &str, &str)]) -> Entry {
        let resource = |(kind, id, project): &(&str, &str, &str)| Resource {
            project_id: (*project).to_owned(),
            ..audit_log::resource(kind, id, "")
        };
        let actor = Actor { r#type: actor_type.into(), id: "ann".into(), project_id: scope.into(), ..Actor::default() };
        Entry {
            actor: Some(actor),
            process: "control/host".into(),
            client: "192.0.2.7".into(),
            reason: "rack-7 is unreachable".into(),
            resources: resources.iter().map(resource).collect(),
            ..Entry::default()
        }
    }

    #[test]
    fn outside_actors_and_foreign_resources_are_removed() {
        let resources =
            [("server", "web", "own"), ("node", "rack-7", ""), ("migration", "m", "own"), ("port", "p", "other")];
        for (actor_type, scope) in [(ActorType::Operator, "own"), (ActorType::Process, ""), (ActorType::User, "other")]
        {
            let expected = Entry {
                actor: Some(Actor { r#type: actor_type.into(), ..Actor::default() }),
                resources: entry(actor_type, scope, &resources[..1]).resources,
                ..Entry::default()
            };
            assert_eq!(redacted(entry(actor_type, scope, &resources), "own"), Some(expected));
            assert_eq!(redacted(entry(actor_type, scope, &[]), "own"), None);
        }
    }

    #[test]
    fn member_is_shown_unless_it_acts_elsewhere() {
        let shown = |resources: &[(&str, &str, &str)]| redacted(entry(ActorType::User, "own", resources), "own");
        let login = shown(&[]).unwrap();
        assert_eq!((login.actor.unwrap().id.as_str(), &*login.client, &*login.process), ("ann", "192.0.2.7", ""));
        assert_eq!(shown(&[("key pair", "ann/key", ""), ("user", "bob", "")]).unwrap().resources.len(), 1);
        assert_eq!(shown(&[("server", "db", "other"), ("flavor", "1", "")]), None);
    }
}
