//! The rights of an operator's pages in the OpenStack APIs, where the operator may have no role at all.
//!
//! A full operator acts as an administrator. A read-only one does so only for the listed reads, and otherwise has the roles of
//! its token. The token itself gains nothing: outside the console, the operator role confers no other role.

use std::sync::{Arc, LazyLock};

use api::ElevatedCaller;
use auth::{AccessRule, Caller, OperatorAccess, ProjectScope};
use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use identity::operators::Operators;

use crate::Console;
use crate::error::ConsoleError;
use crate::server_document::ServerDocument;
use crate::visitor::Visitor;

/// `admin` and the roles that it implies, sorted.
const ADMIN_ROLES: [&str; 4] = ["admin", "manager", "member", "reader"];
/// The path of the responses that need [`remove_user_data`].
pub(crate) const SERVERS: &str = "/compute/v2.1/servers";

/// The collections that a read-only operator lists and shows, by API. Other reads of an administrator return secrets, such as
/// credentials, passwords of servers and the data of images.
const READABLE: [(&str, &[&str]); 7] = [
    (
        "/compute/v2.1",
        &[
            "servers",
            "servers/*/os-instance-actions",
            "servers/*/os-interface",
            "servers/*/os-volume_attachments",
            "flavors",
            "flavors/*/os-extra_specs",
            "flavors/*/os-flavor-access",
            "os-keypairs",
            "os-quota-sets/*",
            "os-server-groups",
            "os-services",
        ],
    ),
    (
        "/identity/v3",
        &["domains", "projects", "users", "users/*/groups", "groups", "groups/*/users", "roles", "role_assignments"],
    ),
    ("/recycle-bin/v1", &["entries"]),
    ("/image/v2", &["images"]),
    (
        "/network/v2.0",
        &[
            "networks",
            "subnets",
            "ports",
            "routers",
            "floatingips",
            "security-groups",
            "security-group-rules",
            "quotas/*",
        ],
    ),
    ("/volume/v3", &["volumes", "snapshots", "backups", "types", "messages", "os-quota-sets"]),
    (
        "/load-balancer/v2/lbaas",
        &[
            "loadbalancers",
            "loadbalancers/*/stats",
            "loadbalancers/*/status",
            "listeners",
            "pools",
            "pools/*/members",
            "healthmonitors",
            "quotas",
        ],
    ),
];

static READ_RULES: LazyLock<Vec<AccessRule>> = LazyLock::new(|| {
    let collections = READABLE.iter().flat_map(|(api, names)| names.iter().map(move |name| format!("{api}/{name}")));
    let paths = collections.flat_map(|collection| [format!("{collection}/*"), collection]);
    paths.map(|path| AccessRule { id: String::new(), service: String::new(), method: "GET".to_owned(), path }).collect()
});

/// The project in which the visitor works. Most routes need one, so an operator without a project gets `admin`.
pub(crate) fn find_project(console: &Console, visitor: &Visitor) -> Option<ProjectScope> {
    if visitor.caller.project.is_some() || visitor.operator.is_none() {
        return visitor.caller.project.clone();
    }
    // The pages of the cell must open even if that project is unreadable.
    Operators::new(&console.identity).find_default_project().ok().flatten()
}

/// The rights with which `request` is forwarded; `None`: those of the visitor's token.
pub(crate) fn elevate(console: &Console, visitor: &Visitor, request: &Request) -> Option<ElevatedCaller> {
    let access = visitor.access()?;
    let is_readable = || auth::access::permits(&READ_RULES, "", request.method().as_str(), request.uri().path());
    if access == OperatorAccess::ReadOnly && !is_readable() {
        return None;
    }
    Some(ElevatedCaller(Arc::new(Caller {
        project: find_project(console, visitor),
        domain: None,
        roles: ADMIN_ROLES.map(str::to_owned).into(),
        operator: Some(access),
        ..Caller::clone(&visitor.caller)
    })))
}

/// Removes the user data, which often contains passwords, from an administrator's view of one or several servers.
pub(crate) async fn remove_user_data(response: Response) -> Result<Response, ConsoleError> {
    if response.status() != StatusCode::OK {
        return Ok(response);
    }
    let mut document = ServerDocument::read(response).await?;
    for server in document.list_servers() {
        server.remove("OS-EXT-SRV-ATTR:user_data");
    }
    Ok(document.into_response())
}
