//! Reads the credentials in an `openrc`, without running it.
//!
//! A value is the one that a shell would assign, or an error that names its line. Errors never quote a value.

mod lexer;
mod script;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use serde_json::{Value, json};

use self::script::{Environment, OpenrcError, Script};

/// The input of a login.
pub struct Credentials {
    pub url: String,
    /// The user or application credential, for messages.
    pub name: String,
    /// The request for a token.
    pub body: Value,
    pub cacert: Option<PathBuf>,
}

impl Credentials {
    pub fn parse(text: &str, environment: Environment<'_>) -> Result<Credentials, OpenrcError> {
        let mut script = Script::evaluate(text, environment)?;
        let url = script.require("OS_AUTH_URL")?;
        // Horizon's file asks for the password, and names no CA. The password of another cloud must not be sent.
        if environment("OS_AUTH_URL").is_none_or(|inherited| inherited == url) {
            for name in ["OS_PASSWORD", "OS_APPLICATION_CREDENTIAL_SECRET", "OS_CACERT"] {
                script.inherit(name);
            }
        }
        let cacert = script.get("OS_CACERT")?.map(PathBuf::from);
        let uses_password = script.get("OS_AUTH_TYPE")?.is_some_and(|kind| kind.ends_with("password"));
        if !uses_password && let Some(id) = script.get("OS_APPLICATION_CREDENTIAL_ID")? {
            let credential = json!({ "id": id, "secret": script.require("OS_APPLICATION_CREDENTIAL_SECRET")? });
            let identity = json!({ "methods": ["application_credential"], "application_credential": credential });
            return Ok(Credentials { url, name: id, body: json!({ "auth": { "identity": identity } }), cacert });
        }
        let name = script.require("OS_USERNAME")?;
        let password = script.require("OS_PASSWORD")?;
        let user = json!({ "name": name, "password": password, "domain": identify_domain(&script, "USER")? });
        let body = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": user } },
            "scope": { "project": identify_project(&script)? },
        }});
        Ok(Credentials { url, name, body, cacert })
    }
}

fn identify_project(script: &Script<'_>) -> Result<Value, OpenrcError> {
    for prefix in ["OS_PROJECT", "OS_TENANT"] {
        if let Some(id) = script.get(&format!("{prefix}_ID"))? {
            return Ok(json!({ "id": id }));
        }
        if let Some(name) = script.get(&format!("{prefix}_NAME"))? {
            return Ok(json!({ "name": name, "domain": identify_domain(script, "PROJECT")? }));
        }
    }
    Err(script.explain_absence("OS_PROJECT_NAME"))
}

fn identify_domain(script: &Script<'_>, owner: &str) -> Result<Value, OpenrcError> {
    if let Some(id) = script.get(&format!("OS_{owner}_DOMAIN_ID"))? {
        return Ok(json!({ "id": id }));
    }
    Ok(json!({ "name": script.get(&format!("OS_{owner}_DOMAIN_NAME"))?.as_deref().unwrap_or("Default") }))
}

/// Quotes `value` for a shell, if that is necessary.
pub fn quote(value: &str) -> String {
    let is_plain = value.chars().all(|letter| letter.is_alphanumeric() || "%+,-./:=@_".contains(letter));
    if is_plain { value.to_owned() } else { format!("'{}'", value.replace('\'', r"'\''")) }
}
