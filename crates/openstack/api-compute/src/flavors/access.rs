//! Which projects may use a flavor that is not public.

use ::servers::{AcceptError, Flavor};
use api::body::Text;
use api::{Body, Fault, Json, Path};
use auth::ProjectId;
use serde_json::{Value, json};

use super::visible;
use crate::common::{self, Call};
use crate::fault;

fn shown(flavor: &Flavor) -> Value {
    let entry = |project: &ProjectId| json!({ "flavor_id": flavor.id, "tenant_id": project.as_str() });
    json!({ "flavor_access": flavor.access.iter().map(entry).collect::<Vec<_>>() })
}

/// `GET /flavors/{id}/os-flavor-access`
pub(super) async fn list(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-access")?;
    let flavor = cloud.view.read(|reader| visible(reader, &caller, &id)).await??;
    if flavor.public {
        return Err(Fault::not_found("Access list not available for public flavors."));
    }
    Ok(Json(shown(&flavor)))
}

api::body! {
    /// A project by its id.
    pub(super) struct Tenant {
        "tenant" => id: Text<1, 255>,
    }
}

api::body! {
    /// An action on a flavor: exactly one member.
    pub(super) struct Action {
        "addTenantAccess" => added: Option<Tenant>,
        "removeTenantAccess" => removed: Option<Tenant>,
    }
}

/// `POST /flavors/{id}/action`
pub(super) async fn run_action(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(action): Body<Action>,
) -> Result<Json<Value>, Fault> {
    let (add, verb, tenant) = match (action.added, action.removed) {
        (Some(tenant), None) => (true, "add_tenant_access", tenant),
        (None, Some(tenant)) => (false, "remove_tenant_access", tenant),
        (Some(_), Some(_)) | (None, None) => {
            return Err(Fault::bad_request("Malformed request body: exactly one action is expected"));
        }
    };
    common::admin(&caller, &format!("os_compute_api:os-flavor-access:{verb}"))?;
    let project = crate::quotas::existing(&cloud, &tenant.id).await?;
    let strict = cx.microversion.at_least(2, 7);
    let (call, mut span) = cloud.open(&cx, "POST /flavors/{id}/action", Some(&id));
    let change = |flavor: &mut Flavor| {
        if add && flavor.public && strict {
            return Err(AcceptError::Conflict("Can not add access to a public flavor.".into()));
        }
        if add && !flavor.access.insert(project.clone()) {
            let text =
                format!("Flavor access already exists for flavor {} and project {project} combination.", flavor.id);
            return Err(AcceptError::Conflict(text));
        }
        if !add && !flavor.access.remove(&project) {
            let id = format!("access for {} / {project} combination", flavor.id);
            return Err(AcceptError::NotFound { kind: "Flavor", id });
        }
        Ok(())
    };
    let flavor = span.note(cloud.servers.change_flavor(&call, &id, change).await).map_err(fault::accept)?;
    Ok(Json(shown(&flavor)))
}
