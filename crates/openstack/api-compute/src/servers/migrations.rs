//! Migrations: all retained records, and a server's live migrations in progress. A manager sees those of its project,
//! without their hosts.

use api::time::iso_micro;
use api::{Body, Caller, Fault, Json, Microversion, Param, Parameters, Path, QueryParams, RequestCx};
use http::StatusCode;
use node_spec::{MigrationControl, Progress};
use serde_json::{Value, json};
use servers::Migration;
use servers::migration::MigrationType;

use super::records::with_server;
use crate::body_types::Anything;
use crate::common::{self, Call, LIMIT, since};
use crate::{Compute, fault};

const PAGE_ENTRIES_MAX: usize = 1000;

/// Query parameters of the migration list.
pub(crate) struct MigrationParameters;

impl Parameters for MigrationParameters {
    const ALL: &'static [Param] = &[
        Param::ignored("hidden", "No migration is hidden."),
        Param::new("host", "The source or the destination."),
        Param::new("instance_uuid", "The server."),
        Param::new("migration_type", "`live-migration`, `migration`, `resize` or `evacuation`."),
        Param::new("source_compute", "The source."),
        Param::new("status", "Such as `running`, `finished`, `completed` or `error`."),
        Param::new("user_id", "The user that requested the migration."),
        Param::new("project_id", "The server's project."),
        LIMIT,
        Param::new("marker", "The `uuid` of the last migration on the previous page."),
        Param::new("changes-since", "The earliest time of the last change."),
        Param::new("changes-before", "The latest time of the last change."),
    ];
}

api::body! {
    /// An action on a live migration.
    pub(crate) struct ForceCompleteRequest {
        /// Pauses the guest until the transfer completes. Required.
        "force_complete" => force: Option<Anything>,
    }
}

fn is_live_in_progress(migration: &Migration) -> bool {
    migration.migration_type == MigrationType::Live && !migration.stage.is_over()
}

/// The fields common to both representations of a migration.
fn common_part(migration: &Migration, caller: &Caller, version: Microversion) -> Value {
    let source = migration.source.as_ref().filter(|_| caller.is_admin());
    let destination = migration.destination.as_ref().filter(|_| caller.is_admin());
    let mut out = json!({
        "id": migration.number,
        "status": migration.stage.as_str(),
        "source_compute": source,
        "source_node": source,
        "dest_compute": destination,
        "dest_node": destination,
        "dest_host": destination,
        "created_at": iso_micro(migration.created),
        "updated_at": iso_micro(migration.updated),
    });
    if version.at_least(2, 59) {
        out["uuid"] = json!(migration.id.to_string());
    }
    if version.at_least(2, 80) {
        out["user_id"] = json!(Some(&migration.user).filter(|user| !user.is_empty()));
        out["project_id"] = json!(migration.project.as_str());
    }
    out
}

fn in_progress(migration: &Migration, caller: &Caller, version: Microversion) -> Value {
    let mut out = common_part(migration, caller, version);
    out["server_uuid"] = json!(migration.server.to_string());
    out["expected_hold_ms"] = json!(migration.progress.downtime_ms);
    for (name, amount) in byte_counts(migration.progress) {
        out[name] = json!(amount);
    }
    out
}

/// The amounts of a transfer. As in Nova, they are null until the source has reported them.
fn byte_counts(sent: Progress) -> [(&'static str, Option<u64>); 6] {
    let is_reported = sent != Progress::default();
    let amounts = [
        ("memory_total_bytes", sent.memory_total),
        ("memory_processed_bytes", sent.memory_sent),
        ("memory_remaining_bytes", sent.memory_remaining),
        ("disk_total_bytes", sent.disk_total),
        ("disk_processed_bytes", sent.disk_sent),
        ("disk_remaining_bytes", sent.disk_total.saturating_sub(sent.disk_sent)),
    ];
    amounts.map(|(name, amount)| (name, is_reported.then_some(amount)))
}

fn listed(migration: &Migration, caller: &Caller, cx: &RequestCx) -> Value {
    let mut out = common_part(migration, caller, cx.microversion);
    out["instance_uuid"] = json!(migration.server.to_string());
    // Flavors have no separate numeric id here; a numeric flavor id is used as is.
    out["old_instance_type_id"] = json!(migration.old_flavor.id.parse::<u32>().ok());
    out["new_instance_type_id"] = json!(migration.new_flavor.id.parse::<u32>().ok());
    if cx.microversion.at_least(2, 23) {
        out["migration_type"] = json!(migration.migration_type.as_str());
        if is_live_in_progress(migration) {
            let path = format!("servers/{}/migrations/{}", migration.server, migration.number);
            out["links"] = common::links(&cx.platform.public_url, &path);
        }
    }
    out
}

/// As in Nova, a manager must name its project. That filter then limits the list.
fn authorize_list(caller: &Caller, pairs: &[(String, String)]) -> Result<(), Fault> {
    common::require_role(caller, "manager", "os_compute_api:os-migrations:index")?;
    let names_own_project = caller.project().is_ok_and(|own| common::last(pairs, "project_id") == Some(own.as_str()));
    if !names_own_project {
        common::admin(caller, "os_compute_api:os-migrations:index:all_projects")?;
    }
    // These filters would reveal the hosts that the response hides.
    if ["host", "source_compute"].iter().any(|name| common::last(pairs, name).is_some()) {
        common::admin(caller, "os_compute_api:os-migrations:index:host")?;
    }
    Ok(())
}

/// `GET /os-migrations`
pub(crate) async fn all(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<MigrationParameters>,
) -> Result<Json<Value>, Fault> {
    authorize_list(&caller, &pairs)?;
    common::check_known_params::<MigrationParameters>(&pairs, cx.microversion, 59)?;
    let time_param = |name: &str| {
        let invalid = |text| Fault::bad_request(format!("Invalid input for query parameters {name}. Value: {text}"));
        common::last(&pairs, name).map(|text| api::time::parse(text).ok_or_else(|| invalid(text))).transpose()
    };
    let (earliest, latest) = (time_param("changes-since")?, time_param("changes-before")?);
    let is =
        |name: &str, values: &[Option<&str>]| common::last(&pairs, name).is_none_or(|it| values.contains(&Some(it)));
    let is_wanted = |it: &Migration| {
        it.migration_type != MigrationType::Unshelve
            && is("host", &[it.source.as_deref(), it.destination.as_deref()])
            && is("source_compute", &[it.source.as_deref()])
            && is("instance_uuid", &[Some(&it.server.to_string())])
            && is("migration_type", &[Some(it.migration_type.as_str())])
            && is("status", &[Some(it.stage.as_str())])
            && is("user_id", &[Some(&it.user)])
            && is("project_id", &[Some(it.project.as_str())])
            && earliest.is_none_or(|earliest| !it.updated.is_before(earliest))
            && latest.is_none_or(|latest| !latest.is_before(it.updated))
    };
    let found = cloud.view.read(|reader| {
        reader.all::<Migration>().filter_map(Result::ok).map(|(it, _)| it).filter(is_wanted).collect::<Vec<_>>()
    });
    let mut found = found.await?;
    found.sort_by_key(|it| std::cmp::Reverse((it.number, it.id)));
    let paged = common::page(&pairs).cut(found, PAGE_ENTRIES_MAX, |it| it.id.to_string())?;
    let mut body = json!({ "migrations": paged.entries.iter().map(|it| listed(it, &caller, &cx)).collect::<Vec<_>>() });
    if let Some(last) = paged.entries.last().filter(|_| paged.more && cx.microversion.at_least(2, 59)) {
        body["migrations_links"] = common::next(&cx, "os-migrations", &pairs, &last.id.to_string());
    }
    Ok(Json(body))
}

async fn current_live_migration(cloud: &Compute, caller: &Caller, id: &str) -> Result<Option<Migration>, Fault> {
    let open = with_server(cloud, caller, id, |reader, server| Ok(Migration::open(reader, server.id)?)).await?;
    Ok(open.map(|(it, _)| it).filter(is_live_in_progress))
}

/// `GET /servers/{id}/migrations`
pub(crate) async fn list(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 23)?;
    common::require_role(&caller, "manager", "os_compute_api:servers:migrations:index")?;
    let found = current_live_migration(&cloud, &caller, &id).await?;
    Ok(Json(json!({ "migrations": Vec::from_iter(found.map(|it| in_progress(&it, &caller, cx.microversion))) })))
}

fn missing(id: &str, number: &str) -> Fault {
    Fault::not_found(format!("In-progress live migration {number:.64} is not found for server {id}."))
}

/// `GET /servers/{id}/migrations/{number}`
pub(crate) async fn show(
    Call { cloud, cx, caller }: Call,
    Path((id, number)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 23)?;
    common::admin(&caller, "os_compute_api:servers:migrations:show")?;
    let found = current_live_migration(&cloud, &caller, &id).await?.filter(|it| it.number.to_string() == number);
    Ok(Json(
        json!({ "migration": in_progress(&found.ok_or_else(|| missing(&id, &number))?, &caller, cx.microversion) }),
    ))
}

async fn abort_or_force(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    (id, number): (String, String),
    options: MigrationControl,
) -> Result<StatusCode, Fault> {
    let number = number.parse().map_err(|_| missing(&id, &number))?;
    let (call, mut span) = cloud.open(cx, "abort or force a migration", Some(&id));
    span.note(cloud.migrations.control_migration(&call, caller, (&id, number), options).await)
        .map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}

/// `DELETE /servers/{id}/migrations/{number}`: the server stays on the source, unless it is too late to abort.
pub(crate) async fn abort(
    Call { cloud, cx, caller }: Call,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    since(cx.microversion, 24)?;
    common::require_role(&caller, "manager", "os_compute_api:servers:migrations:delete")?;
    abort_or_force(&cloud, &cx, &caller, path, MigrationControl { abort: true, force: false }).await
}

/// `POST /servers/{id}/migrations/{number}/action`
pub(crate) async fn force(
    Call { cloud, cx, caller }: Call,
    Path(path): Path<(String, String)>,
    Body(request): Body<ForceCompleteRequest>,
) -> Result<StatusCode, Fault> {
    since(cx.microversion, 22)?;
    common::require_role(&caller, "manager", "os_compute_api:servers:migrations:force_complete")?;
    request.force.ok_or_else(|| Fault::bad_request("'force_complete' is a required property"))?;
    abort_or_force(&cloud, &cx, &caller, path, MigrationControl { abort: false, force: true }).await
}

/// Replays the force-complete action.
pub(crate) async fn replay_force() -> Result<StatusCode, Fault> {
    Ok(StatusCode::ACCEPTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_are_null_until_reported() {
        let amounts = |sent| byte_counts(sent).map(|(_, amount)| amount);
        assert_eq!(amounts(Progress::default()), [None; 6]);
        let copying_disks = Progress { disk_total: 5, disk_sent: 2, ..Progress::default() };
        assert_eq!(amounts(copying_disks), [0, 0, 0, 5, 2, 3].map(Some));
    }
}
