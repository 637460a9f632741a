//! Health monitors.

use api::body::{Any, LenientBool, Nullable, OrBlank, OrEmpty, OrNull, Text};
use api::{Body, Fault, Json, One, Repeat, Routes};
use balancers::{Attributes, HttpVersion, Monitor, MonitorUpdate, NewMonitor, ObjectKind, Pool, PoolId, Request};
use http::StatusCode;
use serde_json::Value;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Amount, Id, Integer, Label, Project, Word, attributes, choice, optional_choice, text};
use crate::object::{Context, Entry, own_attributes, references};

/// A number of consecutive checks.
type Retries = Integer<u32, 1, 10>;

static MONITORS: Collection = Collection {
    kind: ObjectKind::Monitor,
    parent: None,
    one: "healthmonitor",
    many: "healthmonitors",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    MONITORS
        .routes("/lbaas/healthmonitors")
        .post("/lbaas/healthmonitors", create, Repeat::custom())
        .replay("/lbaas/healthmonitors", |call: Call| MONITORS.replay(call))
        .put("/lbaas/healthmonitors/{id}", update)
        .delete("/lbaas/healthmonitors/{id}", delete)
}

own_attributes!((pool: &Pool, it: &Monitor) {
    "name" => it.common.name,
    "pools" => references([pool.id]),
    "type" => it.kind.name(),
    "delay" => it.delay,
    "timeout" => it.timeout,
    "max_retries" => it.max_retries,
    "max_retries_down" => it.max_retries_down,
    "http_method" => it.http.as_ref().map(|http| http.method.name()),
    "url_path" => it.http.as_ref().map(|http| &http.url_path),
    "expected_codes" => it.http.as_ref().map(|http| &http.expected_codes),
    "http_version" => it.http.as_ref().and_then(|http| http.version?.name().parse::<f64>().ok()),
    "domain_name" => it.http.as_ref().and_then(|http| http.domain_name.as_ref()),
});

pub(crate) fn entry(context: &Context<'_>, pool: &Pool, it: &Monitor) -> Entry {
    context.entry(it.id.as_uuid(), &it.common, context.statuses.monitor(it), own(pool, it))
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let selected = context.balancer.monitors().filter(|(_, it)| selector.admits(it.id.as_uuid()));
    selected.map(|(pool, it)| entry(context, pool, it)).collect()
}

/// Declares a body with the given attributes and all changeable ones.
macro_rules! monitor_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "healthmonitor" {
                $($own)*
                "name" => name: Nullable<Label>,
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// The interval of checks, in seconds. A new monitor needs it.
                "delay" => delay: OrNull<Amount>,
                /// The timeout of a check, in seconds. A new monitor needs it.
                "timeout" => timeout: OrNull<Amount>,
                /// The successful checks after which a member is online. A new monitor needs it.
                "max_retries" => max_retries: OrNull<Retries>,
                /// The failed checks after which a member is in error.
                "max_retries_down" => max_retries_down: Nullable<Retries>,
                "http_method" => http_method: Nullable<Word>,
                "url_path" => url_path: Nullable<Text<1, 2048>>,
                /// A status, a list such as `200,202`, or a range such as `200-204`.
                "expected_codes" => expected_codes: Nullable<Text<1, 64>>,
                /// 1.0 or 1.1.
                "http_version" => http_version: Nullable<Any>,
                /// The `Host` header; it needs HTTP 1.1.
                "domain_name" => domain_name: Nullable<Label>,
            }
        }

        impl $name {
            fn settings(&self) -> Result<MonitorUpdate, Fault> {
                let common = attributes(self.tags.as_deref(), self.admin_state_up);
                let version = self.http_version.as_ref().map(|given| given.as_ref().map(http_version).transpose());
                Ok(MonitorUpdate {
                    attributes: Attributes { name: text(self.name.as_ref()), ..common },
                    delay: self.delay,
                    timeout: self.timeout,
                    max_retries: self.max_retries,
                    max_retries_down: self.max_retries_down,
                    http_method: self.http_method.as_ref().map(|given| optional_choice(given.as_deref())).transpose()?,
                    url_path: self.url_path.clone(),
                    expected_codes: self.expected_codes.clone(),
                    http_version: version.transpose()?,
                    domain_name: self.domain_name.clone(),
                })
            }
        }
    };
}

monitor_body! {
    /// A health monitor to create.
    MonitorCreate {
        "pool_id" => pool: Id<PoolId>,
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: OrBlank<Project>,
        /// `TCP`, `HTTP`, `HTTPS`, `PING`, `TLS-HELLO` or `UDP-CONNECT`.
        "type" => kind: Word,
    }
}

monitor_body! {
    /// A health monitor to create with its pool.
    NestedMonitor {
        "type" => kind: Word,
    }
}

monitor_body! {
    /// Changes to a health monitor.
    MonitorChange {}
}

impl NestedMonitor {
    pub(crate) fn to_new(&self) -> Result<NewMonitor, Fault> {
        Ok(NewMonitor { kind: choice(&self.kind)?, settings: self.settings()? })
    }
}

/// Clients send a number or a string.
fn http_version(given: &Value) -> Result<HttpVersion, Fault> {
    match given.as_str() {
        Some(name) => choice(name),
        None if given.as_u64() == Some(1) => Ok(HttpVersion::Http10),
        None => choice(&given.to_string()),
    }
}

async fn create(call: Call, Body(body): Body<One<MonitorCreate>>) -> Result<Created, Fault> {
    call.check_projects((ObjectKind::Pool, body.pool.as_uuid()), &[body.project.as_ref(), body.tenant.as_ref()])
        .await?;
    let mut new = NewMonitor { kind: choice(&body.kind)?, settings: body.settings()? };
    call.assign_id(&mut new.settings.attributes);
    MONITORS.create(&call, Request::CreateMonitor(body.pool, new)).await
}

async fn update(call: Call, Body(body): Body<One<MonitorChange>>) -> Result<Json<Value>, Fault> {
    MONITORS.change(&call, Request::UpdateMonitor(call.id(0, MONITORS.kind)?, body.settings()?)).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeleteMonitor(call.id(0, MONITORS.kind)?)).await
}
