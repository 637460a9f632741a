//! Server actions that change the host or the flavor.

use api::Fault;
use api::body::{Any, LenientBool, Nullable, OrNull, Text};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use migration::NewMigration;
use serde_json::Value;
use servers::migration::MigrationType;
use servers::{AcceptError, Fence, ServerChange};

use super::{ActionContext, with_password};
use crate::body_types::{Anything, OneOf};
use crate::presence::is_node_up;
use crate::servers::records::{DiskConfig, with_server};
use crate::servers::request::flavor;
use crate::{common, fault};

api::body! {
    /// The `resize` action.
    pub(super) struct ResizeRequest {
        /// The id of a flavor, or a link to it.
        "flavorRef" => flavor: Any,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
    }
}

api::body! {
    /// The `migrate` action (cold migration).
    struct MigrateRequest {
        "host" => host: OrNull<Text<1, 255>>,
    }
}

api::body! {
    /// The `os-migrateLive` action.
    pub(super) struct LiveMigrateRequest {
        /// null: the scheduler chooses.
        "host" => host: OrNull<Text<1, 255>>,
        /// Has no effect: disks that the destination cannot reach are copied.
        "block_migration" => _block: Anything,
        /// Has no effect.
        "disk_over_commit" => _over_commit: Anything = until(2, 25),
        /// Has no effect: an unsuitable host is never used.
        "force" => _force: Anything = until(2, 68),
    }
}

api::body! {
    /// The `evacuate` action: restarts a server of a failed host elsewhere.
    pub(super) struct EvacuateRequest {
        "host" => host: OrNull<Text<1, 255>>,
        /// Generated if absent.
        "adminPass" => admin_password: OrNull<Text<0, 255>>,
        /// Has no effect: the cell tracks the location of disks.
        "onSharedStorage" => _shared: Option<LenientBool> = until(2, 14),
        /// Has no effect: an unsuitable host is never used.
        "force" => _force: Anything = until(2, 68),
    }
}

api::body! {
    /// The `unshelve` action.
    struct UnshelveRequest {
        /// null: unpins the server from its zone.
        "availability_zone" => zone: Nullable<Text<1, 255>>,
        /// For administrators.
        "host" => host: Option<Text<1, 255>> = since(2, 91),
    }
}

impl ActionContext<'_> {
    async fn start_migration(&self, new: NewMigration) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, new.migration_type.action(), Some(self.id));
        span.note(self.cloud.migrations.migrate_server(&call, self.caller, self.id, &new).await)
            .map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn resize(&self, request: ResizeRequest) -> Result<Response, Fault> {
        let auto_disk_config = request.disk_config.map(DiskConfig::is_auto);
        self.start_migration(NewMigration {
            flavor: Some(flavor(request.flavor)?),
            auto_disk_config,
            ..NewMigration::of_type(MigrationType::Resize)
        })
        .await
    }

    pub(super) async fn confirm_resize(&self) -> Result<Response, Fault> {
        self.changed(&ServerChange::ConfirmResize).await.map(|_| StatusCode::NO_CONTENT.into_response())
    }

    pub(super) async fn revert_resize(&self) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, "revertResize", Some(self.id));
        span.note(self.cloud.migrations.revert_resize(&call, self.caller, self.id).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn migrate(&self, request: Value) -> Result<Response, Fault> {
        let request = if self.cx.microversion.at_least(2, 56) { request } else { Value::Null };
        let host = api::body::read::<OrNull<MigrateRequest>>(request, self.cx)?.and_then(|request| request.host);
        if host.is_some() {
            common::admin(self.caller, "os_compute_api:os-migrate-server:migrate:host")?;
        }
        self.start_migration(NewMigration { host, ..NewMigration::of_type(MigrationType::Cold) }).await
    }

    pub(super) async fn migrate_live(&self, request: LiveMigrateRequest) -> Result<Response, Fault> {
        if request.host.is_some() {
            common::admin(self.caller, "os_compute_api:os-migrate-server:migrate_live:host")?;
        }
        self.start_migration(NewMigration { host: request.host, ..NewMigration::of_type(MigrationType::Live) }).await
    }

    pub(super) async fn evacuate(&self, request: EvacuateRequest) -> Result<Response, Fault> {
        let in_use = with_server(self.cloud, self.caller, self.id, |reader, server| {
            let Some(node) = server.node else { return Ok(None) };
            Ok((is_node_up(self.cloud, &node) && Fence::of(reader, &node)?.is_none()).then_some(node))
        });
        if let Some(node) = in_use.await? {
            return Err(fault::accept(AcceptError::Invalid(format!("Compute service of {node} is still in use."))));
        }
        let admin_password = self.password_or_generated(request.admin_password);
        let stays_off = self.cx.microversion.at_least(2, 95);
        let new = NewMigration {
            host: request.host,
            stays_off,
            admin_password: admin_password.clone(),
            ..NewMigration::of_type(MigrationType::Evacuation)
        };
        self.start_migration(new).await?;
        Ok(self.evacuate_response(Some(&admin_password)))
    }

    /// The response to `evacuate`.
    pub(super) fn evacuate_response(&self, password: Option<&str>) -> Response {
        if self.cx.microversion.at_least(2, 14) { StatusCode::OK.into_response() } else { with_password(password) }
    }

    pub(super) async fn unshelve(&self, request: Value) -> Result<Response, Fault> {
        let request = if self.cx.microversion.at_least(2, 77) { request } else { Value::Null };
        let request = api::body::read::<OrNull<UnshelveRequest>>(request, self.cx)?;
        let (zone, host) = request.map(|request| (request.zone, request.host)).unwrap_or_default();
        if host.is_some() {
            common::admin(self.caller, "os_compute_api:os-shelve:unshelve_to_host")?;
        }
        self.start_migration(NewMigration { zone, host, ..NewMigration::of_type(MigrationType::Unshelve) }).await
    }
}
