//! The L7 policies of listeners.

use api::body::{LenientBool, List, Nullable, OrBlank, OrEmpty, OrNull};
use api::{Body, Fault, Json, One, Repeat, Routes};
use balancers::{
    ActionType, Attributes, L7Policy, Listener, ListenerId, NewPolicy, ObjectKind, PolicyUpdate, PoolId, PoolRef,
    Request,
};
use http::StatusCode;
use serde_json::Value;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Id, Integer, Label, Project, Word, attributes, each, optional_choice, text};
use crate::object::{Context, Entry, objects, own_attributes, references};
use crate::pool::NestedPool;
use crate::rule::{self, NestedRule};

static POLICIES: Collection = Collection {
    kind: ObjectKind::L7Policy,
    parent: None,
    one: "l7policy",
    many: "l7policies",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    POLICIES
        .routes("/lbaas/l7policies")
        .post("/lbaas/l7policies", create, Repeat::custom())
        .replay("/lbaas/l7policies", |call: Call| POLICIES.replay(call))
        .put("/lbaas/l7policies/{id}", update)
        .delete("/lbaas/l7policies/{id}", delete)
}

own_attributes!((listener: &Listener, it: &L7Policy) {
    "name" => it.common.name,
    "description" => it.common.description,
    "listener_id" => listener.id.to_string(),
    "position" => listener.position(it.id),
    "rules" => references(it.rules.iter().map(|rule| rule.id)),
    "action" => it.action.kind().name(),
    "redirect_pool_id" => it.action.pool().map(|pool| pool.to_string()),
    "redirect_url" => location(it, ActionType::RedirectToUrl),
    "redirect_prefix" => location(it, ActionType::RedirectPrefix),
    "redirect_http_code" => it.action.redirect().map(|redirect| redirect.code),
});

/// The target of its redirect, if its action is of this type.
fn location(policy: &L7Policy, kind: ActionType) -> Option<&str> {
    policy.action.redirect().filter(|_| policy.action.kind() == kind).map(|redirect| redirect.location.as_str())
}

fn entry(context: &Context<'_>, listener: &Listener, it: &L7Policy) -> Entry {
    context.entry(it.id.as_uuid(), &it.common, context.statuses.policy(it), own(listener, it))
}

/// A policy with its rules.
pub(crate) fn full(context: &Context<'_>, listener: &Listener, it: &L7Policy) -> Entry {
    entry(context, listener, it).with("rules", objects(it.rules.iter().map(|one| rule::entry(context, one))))
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let selected = context.balancer.policies().filter(|(_, it)| selector.admits(it.id.as_uuid()));
    selected.map(|(listener, it)| entry(context, listener, it)).collect()
}

/// Declares a body with the given attributes and all changeable ones.
macro_rules! policy_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "l7policy" {
                $($own)*
                "name" => name: Nullable<Label>,
                "description" => description: Nullable<Label>,
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// `REJECT`, `REDIRECT_TO_POOL`, `REDIRECT_TO_URL` or `REDIRECT_PREFIX`. A new policy needs it.
                "action" => action: OrNull<Word>,
                "redirect_pool_id" => redirect_pool_id: OrBlank<Id<PoolId>>,
                "redirect_url" => redirect_url: OrBlank<Label>,
                "redirect_prefix" => redirect_prefix: OrBlank<Label>,
                /// 301, 302, 303, 307 or 308.
                "redirect_http_code" => redirect_http_code: Nullable<Integer<u16, 301, 308>>,
                /// The first matching policy decides. By default a new one is the last.
                "position" => position: OrNull<Integer<u32, 1, 2_147_483_647>>,
            }
        }

        impl $name {
            fn settings(&self) -> Result<PolicyUpdate, Fault> {
                let (name, description) = (text(self.name.as_ref()), text(self.description.as_ref()));
                Ok(PolicyUpdate {
                    attributes: Attributes { name, description, ..attributes(self.tags.as_deref(), self.admin_state_up) },
                    action: optional_choice(self.action.as_deref())?,
                    redirect_pool: self.redirect_pool_id.map(PoolRef::Id),
                    redirect_url: self.redirect_url.clone(),
                    redirect_prefix: self.redirect_prefix.clone(),
                    redirect_http_code: self.redirect_http_code,
                    position: self.position,
                })
            }
        }
    };
}

policy_body! {
    /// An L7 policy to create.
    PolicyCreate {
        "listener_id" => listener: Id<ListenerId>,
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
        "rules" => rules: OrNull<List<NestedRule>>,
    }
}

policy_body! {
    /// An L7 policy to create with its listener.
    NestedPolicy {
        /// A pool to create. One with only a name refers to another pool of the same request.
        "redirect_pool" => redirect_pool: OrNull<NestedPool>,
        "rules" => rules: OrNull<List<NestedRule>>,
    }
}

policy_body! {
    /// Changes to an L7 policy.
    PolicyChange {}
}

impl NestedPolicy {
    pub(crate) fn to_new(&self) -> Result<NewPolicy, Fault> {
        let mut settings = self.settings()?;
        if let Some(pool) = &self.redirect_pool {
            if self.redirect_pool_id.is_some() {
                return Err(Fault::bad_request("An L7 policy has one pool. Omit redirect_pool or redirect_pool_id."));
            }
            settings.redirect_pool = Some(pool.to_reference()?);
        }
        Ok(NewPolicy { settings, rules: each(self.rules.as_deref(), NestedRule::to_new)? })
    }
}

async fn create(call: Call, Body(body): Body<One<PolicyCreate>>) -> Result<Created, Fault> {
    call.check_projects((ObjectKind::Listener, body.listener.as_uuid()), &[body.project.as_ref()]).await?;
    let mut new = NewPolicy { settings: body.settings()?, rules: each(body.rules.as_deref(), NestedRule::to_new)? };
    call.assign_id(&mut new.settings.attributes);
    POLICIES.create(&call, Request::CreatePolicy(body.listener, new)).await
}

async fn update(call: Call, Body(body): Body<One<PolicyChange>>) -> Result<Json<Value>, Fault> {
    POLICIES.change(&call, Request::UpdatePolicy(call.id(0, POLICIES.kind)?, body.settings()?)).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeletePolicy(call.id(0, POLICIES.kind)?)).await
}
