//! `addSecurityGroup`, `removeSecurityGroup`: the groups of all ports of a server.

use api::Fault;
use api::body::Text;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use networks::{GroupId, Requester, SecurityGroup};
use servers::Server;
use store::Hookable;

use super::ActionContext;
use crate::fault;
use crate::servers::records::with_server;

api::body! {
    /// A security group by its name or id.
    pub(super) struct Group {
        "name" => name: Text<1, 255>,
    }
}

impl ActionContext<'_> {
    /// Adds a group to all ports of a server, or removes it.
    pub(super) async fn change_groups(&self, Group { name }: Group, add: bool) -> Result<Response, Fault> {
        let verb = if add { "addSecurityGroup" } else { "removeSecurityGroup" };
        let server = with_server(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        let requester = Requester { project: server.project.clone(), admin: self.caller.is_admin() };
        let (call, mut span) = self.cloud.open(self.cx, verb, Some(self.id));
        // The commit hook runs with the final update of the server: everything before that is idempotent.
        let networks = self.cloud.networks.with_commit_hook(None);
        let changed = networks.decide(&requester, |plan| {
            let group = group_named(plan.reader(), &requester, &name)?;
            let ports = networks::ports_of(plan.reader(), server.id.guest())?;
            let noted = server.security_groups.iter().any(|(id, _)| *id == group.to_string());
            if !add && !noted && !ports.iter().any(|(port, _)| port.groups.contains(&group)) {
                return Err(networks::NetError::NotFound {
                    kind: networks::NetResourceKind::SecurityGroup,
                    id: name.clone(),
                });
            }
            let mut all = Vec::new();
            for (port, _) in ports.iter().filter(|(port, _)| port.port_security) {
                let mut groups = port.groups.clone();
                groups.retain(|existing| *existing != group);
                if add {
                    groups.push(group);
                }
                all.extend(groups.iter().filter(|group| !all.contains(*group)).copied().collect::<Vec<_>>());
                let change = networks::port::Change { groups: Some(groups), ..Default::default() };
                networks::port::update(plan, port.id, change)?;
            }
            named(plan.reader(), all)
        });
        let groups = span.note(changed.await).map_err(|error| {
            if matches!(error, networks::NetError::NotFound { .. }) {
                Fault::not_found(error.to_string())
            } else {
                fault::network(error)
            }
        })?;
        drop(span);
        // The ports' groups are authoritative: a server created without groups has the default one without naming it.
        let note = |server: &mut Server| {
            server.security_groups.clone_from(&groups);
            Ok(())
        };
        self.cloud.servers.update(&call, self.caller, self.id, note).await.map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }
}

/// The groups with their names, as a server shows them.
fn named(reader: &store::Reader<'_>, groups: Vec<GroupId>) -> Result<Vec<(String, String)>, networks::NetError> {
    let named = |id: GroupId| {
        let found = reader.get::<SecurityGroup>(&id)?;
        Ok(found.map(|(group, _)| (id.to_string(), group.standard.name)))
    };
    groups.into_iter().filter_map(|id| named(id).transpose()).collect()
}

fn group_named(reader: &store::Reader<'_>, requester: &Requester, name: &str) -> Result<GroupId, networks::NetError> {
    let term = networks::keys::GroupTerm::Project(&requester.project).text();
    let own = reader.by::<SecurityGroup>(networks::keys::GROUPS, &term).map(|found| found.map(|(group, _)| group));
    let shared = networks::policy::shared_groups(reader, &requester.project)?;
    for found in own.chain(shared.into_iter().map(Ok)) {
        let group = found?;
        if group.standard.name == name || group.id.to_string() == name {
            return Ok(group.id);
        }
    }
    Err(networks::NetError::NotFound { kind: networks::NetResourceKind::SecurityGroup, id: name.to_owned() })
}
