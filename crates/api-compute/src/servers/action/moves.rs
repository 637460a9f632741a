//! Actions by which a server gets another host or another size.

use api::Fault;
use api::body::{Any, Nullable, OrNull, Text, Truth};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::Value;
use servers::accept::{NewMove, ServerChange};
use servers::migration::Way;
use servers::{AcceptError, Fence};

use super::{At, with_password};
use crate::kinds::{Anything, OneOf};
use crate::presence::{is_up, presence};
use crate::servers::records::{DiskConfig, with};
use crate::servers::request::flavor;
use crate::{common, fault};

api::body! {
    /// Another size.
    pub(super) struct Resized {
        /// The id of a flavor, or a link to it.
        "flavorRef" => flavor: Any,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
    }
}

api::body! {
    /// Where a server goes while it is stopped.
    struct Migrated {
        "host" => host: OrNull<Text<1, 255>>,
    }
}

api::body! {
    /// Where a server goes while it runs.
    pub(super) struct Live {
        /// null: a scheduler chooses.
        "host" => host: OrNull<Text<1, 255>>,
        /// Has no effect: disks that the other host cannot reach are copied.
        "block_migration" => _block: Anything,
        /// Has no effect.
        "disk_over_commit" => _over_commit: Anything = until(2, 25),
        /// Has no effect: a host that cannot take the server does not get it.
        "force" => _force: Anything = until(2, 68),
    }
}

api::body! {
    /// Where a server of a dead host starts.
    pub(super) struct Evacuated {
        "host" => host: OrNull<Text<1, 255>>,
        /// Without it one is drawn.
        "adminPass" => admin_password: OrNull<Text<0, 255>>,
        /// Has no effect: the cell knows where disks are.
        "onSharedStorage" => _shared: Option<Truth> = until(2, 14),
        /// Has no effect: a host that cannot take the server does not get it.
        "force" => _force: Anything = until(2, 68),
    }
}

api::body! {
    /// Where a server comes from the shelf.
    struct Unshelved {
        /// null: any, from now on.
        "availability_zone" => zone: Nullable<Text<1, 255>>,
        /// For administrators.
        "host" => host: Option<Text<1, 255>> = since(2, 91),
    }
}

impl At<'_> {
    async fn moves(&self, new: NewMove) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, new.way.action(), Some(self.id));
        span.note(self.cloud.servers.move_server(&call, self.caller, self.id, &new).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn resize(&self, asked: Resized) -> Result<Response, Fault> {
        let auto_disk_config = asked.disk_config.map(DiskConfig::is_auto);
        self.moves(NewMove { flavor: Some(flavor(asked.flavor)?), auto_disk_config, ..NewMove::by(Way::Resize) }).await
    }

    pub(super) async fn confirm_resize(&self) -> Result<Response, Fault> {
        self.changed(&ServerChange::ConfirmResize).await.map(|_| StatusCode::NO_CONTENT.into_response())
    }

    pub(super) async fn revert_resize(&self) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, "revertResize", Some(self.id));
        span.note(self.cloud.servers.revert_resize(&call, self.caller, self.id).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn migrate(&self, asked: Value) -> Result<Response, Fault> {
        let asked = if self.cx.microversion.at_least(2, 56) { asked } else { Value::Null };
        let host = api::body::read::<OrNull<Migrated>>(asked, self.cx)?.and_then(|asked| asked.host);
        self.moves(NewMove { host, ..NewMove::by(Way::Cold) }).await
    }

    pub(super) async fn migrate_live(&self, asked: Live) -> Result<Response, Fault> {
        self.moves(NewMove { host: asked.host, ..NewMove::by(Way::Live) }).await
    }

    pub(super) async fn evacuate(&self, asked: Evacuated) -> Result<Response, Fault> {
        let presence = presence(self.cloud);
        let in_use = with(self.cloud, self.caller, self.id, |reader, server| {
            let Some(node) = server.node else { return Ok(None) };
            Ok((is_up(&presence, &node) && Fence::of(reader, &node)?.is_none()).then_some(node))
        });
        if let Some(node) = in_use.await? {
            return Err(fault::accept(AcceptError::Invalid(format!("Compute service of {node} is still in use."))));
        }
        let admin_password = self.given_or_drawn(asked.admin_password);
        let stays_off = self.cx.microversion.at_least(2, 95);
        let new = NewMove {
            host: asked.host,
            stays_off,
            admin_password: admin_password.clone(),
            ..NewMove::by(Way::Evacuation)
        };
        self.moves(new).await?;
        Ok(self.evacuated(Some(&admin_password)))
    }

    /// The answer to `evacuate`.
    pub(super) fn evacuated(&self, password: Option<&str>) -> Response {
        if self.cx.microversion.at_least(2, 14) { StatusCode::OK.into_response() } else { with_password(password) }
    }

    pub(super) async fn unshelve(&self, asked: Value) -> Result<Response, Fault> {
        let asked = if self.cx.microversion.at_least(2, 77) { asked } else { Value::Null };
        let asked = api::body::read::<OrNull<Unshelved>>(asked, self.cx)?;
        let (zone, host) = asked.map(|asked| (asked.zone, asked.host)).unwrap_or_default();
        if host.is_some() {
            common::admin(self.caller, "os_compute_api:os-shelve:unshelve_to_host")?;
        }
        self.moves(NewMove { zone, host, ..NewMove::by(Way::Unshelve) }).await
    }
}
