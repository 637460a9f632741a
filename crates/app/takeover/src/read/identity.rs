//! Reads Keystone. Everything is shared, except the access to a project.
//!
//! A directory can have far more people than use the cloud, so only its users and groups with a role are retained.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::options::Options;
use crate::source::{Call, Source, SourceError, parallel_map};
use crate::translate::identity::{IS_DANGLING, IS_SERVICE_USER, PROTOCOLS, SOURCE, UNLISTED, is_derived_id};

/// The users of OpenStack's services, as its deployment tools name them.
const SERVICE_USERS: &[&str] = &[
    "aodh",
    "barbican",
    "blazar",
    "ceilometer",
    "ceph_rgw",
    "cinder",
    "cloudkitty",
    "cyborg",
    "designate",
    "glance",
    "gnocchi",
    "heat",
    "ironic",
    "magnum",
    "manila",
    "masakari",
    "mistral",
    "neutron",
    "nova",
    "octavia",
    "placement",
    "skyline",
    "swift",
    "trove",
    "watcher",
    "zun",
];

pub(super) fn read_shared(source: &Source, _options: &Options, inventory: &mut Inventory) -> Result<(), SourceError> {
    let mut keystone = KeystoneReader { source, inventory };
    keystone.read_list(ItemKind::Domain, "domains")?;
    keystone.read_list(ItemKind::Project, "projects")?;
    keystone.read_roles()?;
    let assignments = source.list(Call::identity("role_assignments"), "role_assignments")?;
    let list_actors =
        |kind: &str| assignments.iter().filter_map(|it| Some(it[kind]["id"].as_str()?.to_owned())).collect();
    keystone.read_actors(ItemKind::Group, &list_actors("group"))?;
    let mut users: BTreeSet<String> = list_actors("user");
    users.extend(keystone.read_members()?);
    let federated = keystone.read_federation()?;
    users.extend(federated.iter().cloned());
    keystone.read_actors(ItemKind::User, &users)?;
    keystone.read_federated_ids(&federated)?;
    assignments.into_iter().for_each(|assignment| keystone.add_assignment(assignment));
    keystone.read_credentials(&users)?;
    for (kind, path) in [
        (ItemKind::Trust, "OS-TRUST/trusts"),
        (ItemKind::Limit, "limits"),
        (ItemKind::RegisteredLimit, "registered_limits"),
    ] {
        keystone.read_optional_list(kind, path)?;
    }
    Ok(())
}

pub(super) fn read_projects(
    _source: &Source,
    _options: &Options,
    projects: Projects<'_>,
    inventory: &mut Inventory,
) -> Result<(), SourceError> {
    let selected = inventory.of_kind(ItemKind::Project).filter(|project| projects.contains(&project.id));
    let access: Vec<_> = selected
        .map(|it| Document { kind: ItemKind::ProjectAccess, project: Some(it.id.clone()), ..it.clone() })
        .collect();
    inventory.extend(access);
    Ok(())
}

struct KeystoneReader<'a> {
    source: &'a Source,
    inventory: &'a mut Inventory,
}

impl KeystoneReader<'_> {
    fn add(&mut self, kind: ItemKind, id: String, mut body: Value) {
        if let Some(members) = body.as_object_mut() {
            // Keystone stores any member, and the translation trusts those with this prefix.
            members.retain(|name, _| !name.starts_with("mainstay:"));
            members.insert(SOURCE.to_owned(), self.source.fingerprint().into());
        }
        self.inventory.insert(Document { kind, id, project: None, body });
    }

    fn add_all(&mut self, kind: ItemKind, bodies: impl IntoIterator<Item = Value>) {
        bodies.into_iter().for_each(|body| self.add(kind, read_id(&body).to_owned(), body));
    }

    fn annotate(&mut self, kind: ItemKind, id: &str, name: &str, value: Value) {
        if let Some(members) = self.inventory.body_mut(kind, id).and_then(Value::as_object_mut) {
            members.insert(name.to_owned(), value);
        }
    }

    fn list_ids(&self, kind: ItemKind) -> Vec<String> {
        self.inventory.of_kind(kind).map(|document| document.id.clone()).collect()
    }

    fn read_list(&mut self, kind: ItemKind, path: &str) -> Result<(), SourceError> {
        let key = path.rsplit('/').next().unwrap_or(path);
        self.add_all(kind, self.source.list(Call::identity(path), key)?);
        Ok(())
    }

    fn read_optional_list(&mut self, kind: ItemKind, path: &str) -> Result<(), SourceError> {
        self.read_list(kind, path).or_else(ignore_absence)
    }

    /// One list below each of the `parents`. A parent that was deleted meanwhile has an empty one.
    fn list_below(&self, path: &str, parents: &[String], key: &str) -> Result<Vec<Vec<Value>>, SourceError> {
        parallel_map(parents, |id| {
            self.source.list(Call::identity(path).segment(id).segment(key), key).or_else(ignore_absence)
        })
    }

    fn read_roles(&mut self) -> Result<(), SourceError> {
        self.read_list(ItemKind::Role, "roles")?;
        let domains = self.list_ids(ItemKind::Domain);
        self.add_all(ItemKind::Role, self.source.list_by(Call::identity("roles"), "roles", "domain_id", &domains)?);
        for rule in self.source.list(Call::identity("role_inferences"), "role_inferences")? {
            for implied in rule["implies"].as_array().into_iter().flatten() {
                let id = format!("{}/{}", read_id(&rule["prior_role"]), read_id(implied));
                let body = json!({"prior_role": self.describe_role(&rule["prior_role"]), "implies": self.describe_role(implied)});
                self.add(ItemKind::RoleImplication, id, body);
            }
        }
        Ok(())
    }

    fn describe_role(&self, reference: &Value) -> Value {
        let role = self.inventory.get(ItemKind::Role, read_id(reference)).map_or(reference, |role| &role.body);
        json!({"id": role["id"], "name": role["name"], "domain_id": role["domain_id"]})
    }

    /// Reads the users or the groups. With domain-specific drivers, Keystone lists them only by domain.
    fn read_actors(&mut self, kind: ItemKind, with_roles: &BTreeSet<String>) -> Result<(), SourceError> {
        let path = format!("{kind}s");
        let domains = self.list_ids(ItemKind::Domain);
        let lists = parallel_map(&domains, |domain| {
            match self.source.list(Call::identity(&path).query("domain_id", domain), &path) {
                // A directory refuses a list beyond its size limit.
                Err(error @ (SourceError::Incomplete { .. } | SourceError::Unavailable { .. })) => Ok(Err(error)),
                listed => listed.map(Ok),
            }
        })?;
        let is_wanted = |actor: &Value| !is_derived_id(read_id(actor)) || with_roles.contains(read_id(actor));
        for (domain, listed) in domains.iter().zip(lists) {
            match listed {
                Ok(actors) => self.add_all(kind, actors.into_iter().filter(is_wanted)),
                Err(error) => self.annotate(ItemKind::Domain, domain, UNLISTED, error.to_string().into()),
            }
        }
        let unlisted: Vec<_> = with_roles.iter().filter(|id| self.inventory.get(kind, id).is_none()).cloned().collect();
        self.read_each(kind, &unlisted)
    }

    fn read_each(&mut self, kind: ItemKind, ids: &[String]) -> Result<(), SourceError> {
        let found = parallel_map(ids, |id| self.source.find(Call::identity(format!("{kind}s")).segment(id)))?;
        self.add_all(kind, found.into_iter().flatten().map(|body| body[kind.noun()].clone()));
        Ok(())
    }

    /// Returns the members of all groups. The cell reads the memberships of a directory itself.
    fn read_members(&mut self) -> Result<BTreeSet<String>, SourceError> {
        let groups = self.list_ids(ItemKind::Group);
        let mut users = BTreeSet::new();
        for (group, members) in groups.iter().zip(parallel_map(&groups, |group| self.list_members(group))?) {
            for user in members.iter().map(read_id) {
                users.insert(user.to_owned());
                if !is_derived_id(group) {
                    self.add(
                        ItemKind::Membership,
                        format!("{user}/{group}"),
                        json!({"user_id": user, "group_id": group}),
                    );
                }
            }
        }
        Ok(users)
    }

    fn list_members(&self, group: &str) -> Result<Vec<Value>, SourceError> {
        match self.source.list(Call::identity("groups").segment(group).segment("users"), "users") {
            // Keystone fails if a directory's group has a member without a user id, such as another group.
            Err(error) if error.status() == Some(404) && is_derived_id(group) => self.search_members(group),
            listed => listed.or_else(ignore_absence),
        }
    }

    /// Asks for the groups of each user of the domain, as a login does.
    fn search_members(&self, group: &str) -> Result<Vec<Value>, SourceError> {
        let domain = self.inventory.get(ItemKind::Group, group).and_then(|it| it.body["domain_id"].as_str());
        let users =
            match self.source.list(Call::identity("users").query("domain_id", domain.unwrap_or_default()), "users") {
                // The plan names a domain that cannot be listed.
                Err(SourceError::Incomplete { .. } | SourceError::Unavailable { .. }) => Vec::new(),
                listed => listed?,
            };
        let ids: Vec<String> = users.iter().map(|user| read_id(user).to_owned()).collect();
        let memberships = self.list_below("users", &ids, "groups")?;
        let members =
            users.into_iter().zip(memberships).filter(|(_, groups)| groups.iter().any(|it| it["id"] == group));
        Ok(members.map(|(user, _)| user).collect())
    }

    /// Reads the identity providers and the mappings, and returns the providers' users.
    fn read_federation(&mut self) -> Result<BTreeSet<String>, SourceError> {
        const PROVIDERS: &str = "OS-FEDERATION/identity_providers";
        self.read_optional_list(ItemKind::Mapping, "OS-FEDERATION/mappings")?;
        self.read_optional_list(ItemKind::IdentityProvider, PROVIDERS)?;
        let providers = self.list_ids(ItemKind::IdentityProvider);
        for (provider, protocols) in providers.iter().zip(self.list_below(PROVIDERS, &providers, "protocols")?) {
            self.annotate(ItemKind::IdentityProvider, provider, PROTOCOLS, protocols.into());
        }
        let mut users = BTreeSet::new();
        for provider in self.inventory.of_kind(ItemKind::IdentityProvider) {
            let domain = provider.body["domain_id"].as_str().unwrap_or_default();
            let listed = self
                .source
                .list(Call::identity("users").query("idp_id", &provider.id).query("domain_id", domain), "users")?;
            users.extend(listed.iter().map(|user| read_id(user).to_owned()));
        }
        Ok(users)
    }

    /// Lists omit the member `federated`.
    fn read_federated_ids(&mut self, users: &BTreeSet<String>) -> Result<(), SourceError> {
        let has_providers = self.inventory.of_kind(ItemKind::IdentityProvider).next().is_some();
        let mut candidates = self.list_ids(ItemKind::User);
        // A mapping can also put users into another domain than the provider's.
        candidates.retain(|id| users.contains(id) || (has_providers && is_derived_id(id)));
        self.read_each(ItemKind::User, &candidates)
    }

    fn add_assignment(&mut self, mut body: Value) {
        let kind = if body["user"].is_object() { ItemKind::User } else { ItemKind::Group };
        let actor = read_id(&body[kind.noun()]).to_owned();
        let scope = &body["scope"];
        let project = read_id(&scope["project"]);
        let domain = read_id(&scope["domain"]);
        let is_inherited = scope["OS-INHERIT:inherited_to"].is_string();
        // The form of the cell's own keys, in which pruning finds the assignments of one actor and target.
        let target = match (project, domain, is_inherited) {
            ("", "", _) => "system/all".to_owned(),
            ("", _, false) => format!("domain/{domain}"),
            ("", _, true) => format!("projects-of/{domain}"),
            (_, _, false) => format!("project/{project}"),
            (_, _, true) => format!("projects-below/{project}"),
        };
        let find_name = |kind, id: &str| self.inventory.get(kind, id).map(|document| document.name().to_owned());
        let actor_name = find_name(kind, &actor);
        let target_name = find_name(ItemKind::Project, project).or_else(|| find_name(ItemKind::Domain, domain));
        let is_service_project = matches!(target_name.as_deref(), Some("service" | "services"));
        if kind == ItemKind::User
            && is_service_project
            && actor_name.as_deref().is_some_and(|name| SERVICE_USERS.contains(&name))
        {
            self.annotate(ItemKind::User, &actor, IS_SERVICE_USER, true.into());
        }
        let role = self.describe_role(&body["role"]);
        let id = format!("{kind}/{actor}/{target}/{}", read_id(&role));
        let name = format!(
            "{} of {} on {}",
            role["name"].as_str().unwrap_or("a role"),
            actor_name.as_ref().unwrap_or(&actor),
            target_name.as_ref().unwrap_or(&target)
        );
        if let Some(members) = body.as_object_mut() {
            members.insert("name".to_owned(), name.into());
            members.insert("role".to_owned(), role);
        }
        self.add(ItemKind::Assignment, id.clone(), body);
        self.annotate(ItemKind::Assignment, &id, IS_DANGLING, (actor_name.is_none() || target_name.is_none()).into());
    }

    /// Keystone deletes the application credentials of a user that loses its roles.
    fn read_credentials(&mut self, with_roles: &BTreeSet<String>) -> Result<(), SourceError> {
        let users: Vec<_> = self.list_ids(ItemKind::User).into_iter().filter(|id| with_roles.contains(id)).collect();
        let lists = self.list_below("users", &users, "application_credentials")?;
        for (user, credentials) in users.iter().zip(lists) {
            for credential in credentials {
                let id = read_id(&credential).to_owned();
                self.add(ItemKind::ApplicationCredential, id.clone(), credential);
                self.annotate(ItemKind::ApplicationCredential, &id, "user_id", user.as_str().into());
            }
        }
        self.read_list(ItemKind::Credential, "credentials")?;
        for kind in [ItemKind::ApplicationCredential, ItemKind::Credential] {
            let lacks = |kind, id: &Value| id.as_str().is_some_and(|id| self.inventory.get(kind, id).is_none());
            let is_dangling = |it: &&Document| {
                lacks(ItemKind::User, &it.body["user_id"]) || lacks(ItemKind::Project, &it.body["project_id"])
            };
            let dangling: Vec<_> = self.inventory.of_kind(kind).filter(is_dangling).map(|it| it.id.clone()).collect();
            dangling.iter().for_each(|id| self.annotate(kind, id, IS_DANGLING, true.into()));
        }
        Ok(())
    }
}

fn read_id(body: &Value) -> &str {
    body["id"].as_str().unwrap_or_default()
}

fn ignore_absence<T: Default>(error: SourceError) -> Result<T, SourceError> {
    if error.status() == Some(404) { Ok(T::default()) } else { Err(error) }
}
