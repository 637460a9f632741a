//! Interprets the source's entry of `clouds.yaml`: credentials, TLS and the timeout.

use std::time::Duration;

use anyhow::{Context, bail};
use api_client::cloud::expand_path;
use api_client::https::{Trust, read_pem};
use serde_json::{Value, json};

use super::SourceOptions;
use super::catalog::Cloud;
use super::error::SourceError;

/// The default of `api_timeout`. A busy Nova needs a minute for a page of 1,000 servers.
const TIMEOUT: Duration = Duration::from_secs(120);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Settings {
    pub(super) cloud: Cloud,
    pub(super) trust: Trust,
    pub(super) is_verified: bool,
    pub(super) timeout: Duration,
    /// The request for a token.
    pub(super) credentials: Value,
}

impl Settings {
    pub(super) fn load(options: &SourceOptions) -> Result<Settings, SourceError> {
        let cloud = Cloud::select(options.cloud.as_deref(), options.region.as_deref(), options.file.clone())
            .map_err(SourceError::from_settings)?;
        let origin = cloud.source.clone();
        Settings::interpret(cloud).context(origin).map_err(SourceError::from_settings)
    }

    fn interpret(cloud: Cloud) -> anyhow::Result<Settings> {
        let read_switch = |name| cloud.get(name).and_then(world::boolean::parse);
        let is_verified = read_switch("verify") != Some(false) && read_switch("insecure") != Some(true);
        let trust = if is_verified { load_trust(&cloud)? } else { Trust::without_verification()? };
        let timeout = cloud.get("api_timeout").map(world::duration::parse_or_seconds).transpose();
        let timeout = timeout.context("api_timeout is invalid")?.filter(|timeout| !timeout.is_zero());
        Ok(Settings {
            trust: add_client_certificate(trust, &cloud)?,
            is_verified,
            timeout: timeout.unwrap_or(TIMEOUT).min(TIMEOUT_MAX),
            credentials: build_credentials(&cloud)?,
            cloud,
        })
    }
}

fn load_trust(cloud: &Cloud) -> anyhow::Result<Trust> {
    match cloud.find_cacert() {
        Some(file) => Trust::load(&file),
        None => Trust::system_and(&[]),
    }
}

fn add_client_certificate(trust: Trust, cloud: &Cloud) -> anyhow::Result<Trust> {
    let Some(certificate) = cloud.get("cert") else { return Ok(trust) };
    let chain = read_pem(&expand_path(certificate))?;
    // The message omits the value, which could be the key itself.
    let unusable = "cannot use the file that the option key names";
    let key = config::text_file::read(&expand_path(cloud.get("key").unwrap_or(certificate))).context(unusable)?;
    trust.with_client_certificate(&chain, key.as_bytes()).context(unusable)
}

fn build_credentials(cloud: &Cloud) -> anyhow::Result<Value> {
    let auth_type = cloud.auth_type();
    let mut auth = match auth_type.trim().to_lowercase().replace('_', "").trim_start_matches("v3") {
        "password" => {
            let mut user = cloud.identify_user()?;
            user["password"] = cloud.read_secret("password")?.into();
            build_identity("password", json!({ "user": user }))
        }
        "token" => build_identity("token", json!({ "id": cloud.read_token()? })),
        "applicationcredential" => {
            let proof = cloud.prove_application_credential()?;
            // Keystone refuses a scope, because the credential has its own.
            return Ok(json!({ "auth": build_identity("application_credential", proof) }));
        }
        _ => bail!(
            "an import cannot renew its token with the auth_type {auth_type:?}: use password or v3applicationcredential"
        ),
    };
    if let Some(project) = cloud.identify_project() {
        auth["scope"] = json!({ "project": project });
    }
    Ok(json!({ "auth": auth }))
}

fn build_identity(method: &str, proof: Value) -> Value {
    json!({ "identity": { "methods": [method], method: proof } })
}
