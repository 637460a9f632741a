//! `/users/{id}/access_rules`: the requests that a user's application credentials may make. Rules are created with a
//! credential, and outlive it.

use std::sync::Arc;

use api::body::{IgnoredMembers, OrNull};
use api::{Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Routes};
use auth::AccessRule;
use http::StatusCode;
use identity::Identity;
use identity::ops::access_rules::RuleRequest;
use serde_json::{Value, json};

use crate::field_types::AnyText;
use crate::params::{LIMIT, MARKER};
use crate::resource::{Field, Resource, fields};
use crate::{Call, list, policy, resource};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/users/{user_id}/access_rules", list)
        .get("/users/{user_id}/access_rules/{access_rule_id}", show)
        .delete("/users/{user_id}/access_rules/{access_rule_id}", delete)
}

/// An access rule with its owner.
struct Rule {
    user: String,
    record: AccessRule,
}

impl Resource for Rule {
    const ONE: &'static str = "access_rule";
    const MANY: &'static str = "access_rules";
    const FIELDS: &'static [&'static [Field<Rule>]] = &[fields![
        "id" => |it| it.record.id,
        "service" => |it| it.record.service,
        "method" => |it| it.record.method,
        "path" => |it| it.record.path,
    ]];

    fn path(&self) -> String {
        format!("/users/{}/access_rules/{}", self.user, self.record.id)
    }
}

/// A rule as a part of an application credential.
pub(crate) fn summary(rule: &AccessRule) -> Value {
    let AccessRule { id, service, method, path } = rule;
    json!({ "id": id, "service": service, "method": method, "path": path })
}

/// Parameters of the list of access rules.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("service", "The type of the service."),
        Param::new("method", "The method."),
        Param::new("path", "The path, as it was given."),
        LIMIT,
        MARKER,
    ];
}

api::body! {
    /// Requests that an application credential may make: a new rule, or the id of an existing one.
    pub(crate) struct NewRule {
        "id" => id: OrNull<AnyText>,
        /// The type of the service, as in the catalog.
        "service" => service: OrNull<AnyText>,
        /// `DELETE`, `GET`, `HEAD`, `PATCH`, `POST` or `PUT`.
        "method" => method: OrNull<AnyText>,
        /// The path relative to the service root, such as `/v2.1/servers`. `*` and `{name}` match one segment, `**` any
        /// number.
        "path" => path: OrNull<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

impl NewRule {
    pub(crate) fn into_request(self) -> RuleRequest {
        let NewRule { id, service, method, path, .. } = self;
        RuleRequest { id, service, method, path }
    }
}

/// The rules of a user, if the caller may see them.
async fn rules(caller: &Caller, cloud: &Identity, user: &str, action: &str) -> Result<Vec<Rule>, Fault> {
    policy::owner_or_reader(caller, user, action)?;
    policy::refuse_trust(caller)?;
    let rules = cloud.access_rules_of(user).await?.into_iter();
    Ok(rules.map(|record| Rule { user: user.to_owned(), record }).collect())
}

async fn list(
    Call { caller, cx, cloud }: Call,
    Path(user): Path<String>,
    query: QueryParams<Filters>,
) -> Result<Json<Value>, Fault> {
    let rules = rules(&caller, &cloud, &user, "list_access_rules").await?;
    list::from_items(&cx, &format!("/users/{user}/access_rules"), &query, rules)
}

async fn show(
    Call { caller, cx, cloud }: Call,
    Path((user, id)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let rules = rules(&caller, &cloud, &user, "get_access_rule").await?;
    let found = rules.iter().find(|rule| rule.record.id == id);
    let rule = found.ok_or_else(|| Fault::not_found(format!("Could not find access rule: {id}.")))?;
    Ok(resource::one(&cx, rule))
}

async fn delete(
    Call { caller, cloud, .. }: Call,
    Path((user, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::owner_or_admin(&caller, &user, "delete_access_rule")?;
    policy::refuse_trust(&caller)?;
    caller.require_member_if_delegated()?;
    cloud.delete_access_rule(&user, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
