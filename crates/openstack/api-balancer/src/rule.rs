//! The rules of L7 policies.

use api::body::{LenientBool, Nullable, OrBlank, OrEmpty, OrNull};
use api::{Body, Fault, Json, One, Repeat, Routes};
use balancers::{L7Rule, NewRule, ObjectKind, PolicyId, Request, RuleUpdate};
use http::StatusCode;
use serde_json::Value;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Label, Project, Word, attributes, choice, optional_choice};
use crate::object::{Context, Entry, own_attributes};

static RULES: Collection = Collection {
    kind: ObjectKind::L7Rule,
    parent: Some(ObjectKind::L7Policy),
    one: "rule",
    many: "rules",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    RULES
        .routes("/lbaas/l7policies/{l7policy_id}/rules")
        .post("/lbaas/l7policies/{l7policy_id}/rules", create, Repeat::custom())
        .replay("/lbaas/l7policies/{l7policy_id}/rules", |call: Call| RULES.replay(call))
        .put("/lbaas/l7policies/{l7policy_id}/rules/{id}", update)
        .delete("/lbaas/l7policies/{l7policy_id}/rules/{id}", delete)
}

own_attributes!((it: &L7Rule) {
    "type" => it.kind.name(),
    "compare_type" => it.comparison.name(),
    "key" => it.key,
    "value" => it.value,
    "invert" => it.invert,
});

pub(crate) fn entry(context: &Context<'_>, it: &L7Rule) -> Entry {
    context.entry(it.id.as_uuid(), &it.common, context.statuses.rule(it), own(it))
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let policies = context.balancer.policies().filter(|(_, policy)| selector.admits_parent(policy.id.as_uuid()));
    let rules = policies.flat_map(|(_, policy)| &policy.rules);
    rules.filter(|it| selector.admits(it.id.as_uuid())).map(|it| entry(context, it)).collect()
}

/// Declares a body with the given attributes and those of a new rule.
macro_rules! new_rule_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "rule" {
                $($own)*
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// `HOST_NAME`, `PATH`, `FILE_TYPE`, `HEADER`, `COOKIE`, `SSL_CONN_HAS_CERT`, `SSL_VERIFY_RESULT` or `SSL_DN_FIELD`.
                "type" => kind: Word,
                /// `EQUAL_TO`, `STARTS_WITH`, `ENDS_WITH`, `CONTAINS` or `REGEX`.
                "compare_type" => comparison: Word,
                /// The name of the header, the cookie, or the field of the distinguished name.
                "key" => key: OrBlank<Label>,
                "value" => value: Label,
                "invert" => invert: OrNull<LenientBool>,
            }
        }

        impl $name {
            pub(crate) fn to_new(&self) -> Result<NewRule, Fault> {
                Ok(NewRule {
                    attributes: attributes(self.tags.as_deref(), self.admin_state_up),
                    kind: choice(&self.kind)?,
                    comparison: choice(&self.comparison)?,
                    key: self.key.clone(),
                    value: self.value.clone(),
                    invert: self.invert.unwrap_or_default(),
                })
            }
        }
    };
}

new_rule_body! {
    /// An L7 rule to create.
    RuleCreate {
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
    }
}

new_rule_body! {
    /// An L7 rule to create with its policy.
    NestedRule {}
}

api::body! {
    /// Changes to an L7 rule.
    struct RuleChange in "rule" {
        "admin_state_up" => admin_state_up: OrNull<LenientBool>,
        "tags" => tags: OrEmpty<Label>,
        "type" => kind: OrNull<Word>,
        "compare_type" => comparison: OrNull<Word>,
        "key" => key: Nullable<Label>,
        "value" => value: OrNull<Label>,
        "invert" => invert: Nullable<LenientBool>,
    }
}

async fn create(call: Call, Body(body): Body<One<RuleCreate>>) -> Result<Created, Fault> {
    let policy: PolicyId = call.id(0, ObjectKind::L7Policy)?;
    call.check_projects((ObjectKind::L7Policy, policy.as_uuid()), &[body.project.as_ref()]).await?;
    let mut new = body.to_new()?;
    call.assign_id(&mut new.attributes);
    RULES.create(&call, Request::CreateRule(policy, new)).await
}

async fn update(call: Call, Body(body): Body<One<RuleChange>>) -> Result<Json<Value>, Fault> {
    let changes = RuleUpdate {
        attributes: attributes(body.tags.as_deref(), body.admin_state_up),
        kind: optional_choice(body.kind.as_deref())?,
        comparison: optional_choice(body.comparison.as_deref())?,
        key: body.key,
        value: body.value,
        invert: body.invert.map(Option::unwrap_or_default),
    };
    let (policy, id) = (call.id(0, ObjectKind::L7Policy)?, call.id(1, RULES.kind)?);
    RULES.change(&call, Request::UpdateRule(policy, id, changes)).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeleteRule(call.id(0, ObjectKind::L7Policy)?, call.id(1, RULES.kind)?)).await
}
