//! `/domains/{id}/config`: domain-specific configuration, which names a domain's LDAP directory.
//!
//! The bind password is accepted, and never returned.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{Any, ByName};
use api::{Body, Caller, Dialect, Fault, Json, Path, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::configs::{ConfigSelector, KNOWN};
use identity::record::config::Options;
use serde_json::{Map, Value, json};

use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/domains/config/default", defaults)
        .get("/domains/config/{group}/default", group_defaults)
        .get("/domains/config/{group}/{option}/default", option_default)
        .get("/domains/{domain_id}/config", show)
        .put("/domains/{domain_id}/config", replace)
        .patch("/domains/{domain_id}/config", update)
        .delete("/domains/{domain_id}/config", delete)
        .get("/domains/{domain_id}/config/{group}", show_group)
        .patch("/domains/{domain_id}/config/{group}", update_group)
        .delete("/domains/{domain_id}/config/{group}", delete_group)
        .get("/domains/{domain_id}/config/{group}/{option}", show_option)
        .patch("/domains/{domain_id}/config/{group}/{option}", update_option)
        .delete("/domains/{domain_id}/config/{group}/{option}", delete_option)
}

/// The password rules, which every user may read for the default domain.
const COMPLIANCE: &str = "security_compliance";
const COMPLIANCE_OPTIONS: [&str; 2] = ["password_regex", "password_regex_description"];

api::body! {
    /// Settings of a domain.
    struct Settings {
        /// Objects with options, by group; or the single option that the path names.
        "config" => config: ByName<Any, 255>,
    }
}

/// The settings by group.
fn grouped(config: BTreeMap<String, Value>) -> Result<Options, Fault> {
    let mut options = Options::new();
    for (group, value) in config {
        let Value::Object(members) = value else {
            let text = format!("Invalid input for field 'config': the group {group:.64} is not an object of options");
            return Err(Fault::bad_request(text));
        };
        options.extend(members.into_iter().map(|(name, value)| ((group.clone(), name), value.to_string())));
    }
    Ok(options)
}

fn response(config: impl Into<Value>) -> Json<Value> {
    Json(json!({ "config": config.into() }))
}

/// The settings as objects, by group.
fn objects(options: Options) -> Map<String, Value> {
    let mut all = Map::new();
    for ((group, name), value) in options {
        let group = all.entry(group).or_insert_with(|| json!({}));
        group[name] = serde_json::from_str(&value).unwrap_or_default();
    }
    all
}

/// The default value of an option: users are stored in this cloud.
fn default_of(group: &str, name: &str) -> Value {
    if (group, name) == ("identity", "driver") { json!("sql") } else { Value::Null }
}

fn defaults_of(group: &str, names: &[&str]) -> Value {
    names.iter().map(|name| ((*name).to_owned(), default_of(group, name))).collect::<Map<_, _>>().into()
}

async fn defaults(caller: Caller) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_domain_config_default")?;
    let groups = KNOWN.iter().map(|(group, names)| ((*group).to_owned(), defaults_of(group, names)));
    Ok(response(groups.collect::<Map<_, _>>()))
}

async fn group_defaults(caller: Caller, Path(group): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_domain_config_default")?;
    ConfigSelector { group: Some(&group), name: None }.check()?;
    let names = KNOWN.iter().find(|(known, _)| *known == group).map(|(_, names)| *names).unwrap_or_default();
    Ok(response(json!({ group.as_str(): defaults_of(&group, names) })))
}

async fn option_default(caller: Caller, Path((group, name)): Path<(String, String)>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_domain_config_default")?;
    ConfigSelector { group: Some(&group), name: Some(&name) }.check()?;
    Ok(response(json!({ name.as_str(): default_of(&group, &name) })))
}

async fn show(Call { caller, cloud, .. }: Call, Path(domain): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_domain_config")?;
    Ok(response(objects(cloud.domain_config(&domain, ConfigSelector::default()).await?)))
}

/// Reports that no password pattern is enforced.
fn compliance(domain: &str, name: Option<&str>) -> Result<Json<Value>, Fault> {
    let refuse = |text: &str| Err(Fault::forbidden(format!("Invalid domain specific configuration: {text}.")));
    if domain != "default" {
        return refuse(
            "Reading security compliance information for any domain other than the default domain is not allowed",
        );
    }
    match name {
        None => Ok(response(json!({ COMPLIANCE: defaults_of(COMPLIANCE, &COMPLIANCE_OPTIONS) }))),
        Some(name) if COMPLIANCE_OPTIONS.contains(&name) => Ok(response(json!({ name: null }))),
        Some(_) => refuse("Only password_regex and password_regex_description can be read"),
    }
}

async fn show_group(
    Call { caller, cloud, .. }: Call,
    Path((domain, group)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    if group == COMPLIANCE {
        return compliance(&domain, None);
    }
    policy::reader(&caller, "get_domain_config")?;
    let part = ConfigSelector { group: Some(&group), name: None };
    Ok(response(objects(cloud.domain_config(&domain, part).await?)))
}

async fn show_option(
    Call { caller, cloud, .. }: Call,
    Path((domain, group, name)): Path<(String, String, String)>,
) -> Result<Json<Value>, Fault> {
    if group == COMPLIANCE {
        return compliance(&domain, Some(&name));
    }
    policy::reader(&caller, "get_domain_config")?;
    let part = ConfigSelector { group: Some(&group), name: Some(&name) };
    let found = objects(cloud.domain_config(&domain, part).await?);
    Ok(response(found.into_iter().next().map(|(_, option)| option).unwrap_or_default()))
}

async fn replace(
    Call { caller, cloud, .. }: Call,
    Path(domain): Path<String>,
    Body(Settings { config }): Body<Settings>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_domain_config")?;
    let options = grouped(config)?;
    let is_new = cloud.set_domain_config(&domain, &options).await?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, current(&cloud, &domain).await?))
}

/// All visible options, possibly none.
async fn current(cloud: &Identity, domain: &str) -> Result<Json<Value>, Fault> {
    match cloud.domain_config(domain, ConfigSelector::default()).await {
        Ok(options) => Ok(response(objects(options))),
        Err(identity::Error::NotFound { .. }) => Ok(response(Map::new())),
        Err(error) => Err(error.into()),
    }
}

async fn change(
    cloud: &Identity,
    domain: &str,
    part: ConfigSelector<'_>,
    options: &Options,
) -> Result<Json<Value>, Fault> {
    cloud.update_domain_config(domain, part, options).await?;
    current(cloud, domain).await
}

async fn update(
    Call { caller, cloud, .. }: Call,
    Path(domain): Path<String>,
    Body(Settings { config }): Body<Settings>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_domain_config")?;
    change(&cloud, &domain, ConfigSelector::default(), &grouped(config)?).await
}

async fn update_group(
    Call { caller, cloud, .. }: Call,
    Path((domain, group)): Path<(String, String)>,
    Body(Settings { config }): Body<Settings>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_domain_config")?;
    change(&cloud, &domain, ConfigSelector { group: Some(&group), name: None }, &grouped(config)?).await
}

async fn update_option(
    Call { caller, cloud, .. }: Call,
    Path((domain, group, name)): Path<(String, String, String)>,
    Body(Settings { config }): Body<Settings>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_domain_config")?;
    let options = config.into_iter().map(|(name, value)| ((group.clone(), name), value.to_string())).collect();
    change(&cloud, &domain, ConfigSelector { group: Some(&group), name: Some(&name) }, &options).await
}

async fn delete(Call { caller, cloud, .. }: Call, Path(domain): Path<String>) -> Result<StatusCode, Fault> {
    remove(&caller, &cloud, &domain, ConfigSelector::default()).await
}

async fn delete_group(
    Call { caller, cloud, .. }: Call,
    Path((domain, group)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    remove(&caller, &cloud, &domain, ConfigSelector { group: Some(&group), name: None }).await
}

async fn delete_option(
    Call { caller, cloud, .. }: Call,
    Path((domain, group, name)): Path<(String, String, String)>,
) -> Result<StatusCode, Fault> {
    remove(&caller, &cloud, &domain, ConfigSelector { group: Some(&group), name: Some(&name) }).await
}

async fn remove(
    caller: &Caller,
    cloud: &Identity,
    domain: &str,
    part: ConfigSelector<'_>,
) -> Result<StatusCode, Fault> {
    policy::admin(caller, "delete_domain_config")?;
    cloud.delete_domain_config(domain, part).await?;
    Ok(StatusCode::NO_CONTENT)
}
