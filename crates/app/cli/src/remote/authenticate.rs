//! Obtains a token in the way that a cloud's `auth_type` names. Missing secrets are asked for on the terminal.

use anyhow::{Context, bail, ensure};
use api_client::https::{ApiResponse, Trust, read_pem};
use serde_json::{Value, json};
use ureq::Agent;
use url::Url;

use super::{Cloud, logins};
use crate::oidc::{Client, Grant, OneTimePassword};

/// The header with the proof of the factors that a login has passed so far.
const RECEIPT: &str = "openstack-auth-receipt";

pub fn fetch_token(cloud: &Cloud, agent: &Agent) -> anyhow::Result<String> {
    let login = Login { cloud, agent };
    let auth_type = cloud.auth_type();
    let grant = match strip_version(auth_type) {
        method @ ("password" | "totp") => return login.present(&[method]),
        "multifactor" => {
            return login.present(&cloud.require("auth_methods")?.split(',').map(strip_version).collect::<Vec<_>>());
        }
        "token" => return cloud.read_token(),
        // Both are logins through a browser.
        "websso" => return logins::read_token(&cloud.url),
        "oidcaccesstoken" => return login.exchange(cloud.require("access_token")?.trim()),
        "oidcdeviceauthz" => Grant::Device,
        "oidcclientcredentials" => Grant::ClientCredentials,
        "oidcpassword" => login.build_password_grant()?,
        "oidcauthcode" => {
            let redirect_uri = cloud.require("redirect_uri")?.to_owned();
            Grant::Code { code: cloud.read_secret("code")?, redirect_uri }
        }
        "applicationcredential" => {
            bail!("an application credential never has the operator role: use your own account, or `mainstay login`")
        }
        _ => bail!(
            "the auth_type {auth_type:?} is not supported: use password, token, a v3oidc type, or `mainstay login`"
        ),
    };
    login.exchange(&login.fetch_provider_token(&grant)?)
}

/// The same, but also with an application credential.
pub fn fetch_tenant_token(cloud: &Cloud, agent: &Agent) -> anyhow::Result<String> {
    if strip_version(cloud.auth_type()) != "applicationcredential" {
        return fetch_token(cloud, agent);
    }
    let proof = cloud.prove_application_credential()?;
    let identity = json!({ "methods": ["application_credential"], "application_credential": proof });
    let request = agent.post(format!("{}/identity/v3/auth/tokens", cloud.url));
    let token = ApiResponse::read(request.send_json(json!({ "auth": { "identity": identity } }))?)?.into_token();
    token.with_context(|| format!("{} has not accepted the application credential", cloud.url))
}

fn strip_version(plugin: &str) -> &str {
    plugin.trim().trim_start_matches("v3")
}

struct Login<'a> {
    cloud: &'a Cloud,
    agent: &'a Agent,
}

impl Login<'_> {
    /// Devices show a passcode in two groups.
    fn read_passcode(&self) -> anyhow::Result<String> {
        Ok(self.cloud.read_secret("passcode")?.split_whitespace().collect())
    }

    /// Logs in with `methods`, and adds a passcode if the cell asks for a second factor.
    fn present(&self, methods: &[&str]) -> anyhow::Result<String> {
        let mut response = self.request_token(methods, None)?;
        if let Some(receipt) = response.header(RECEIPT).filter(|_| !methods.contains(&"totp")) {
            response = self.request_token(&["totp"], Some(&receipt))?;
        }
        let required = &response.body["required_auth_methods"];
        ensure!(required.is_null(), "the login needs the methods {required}: use v3multifactor with auth_methods");
        let user = self.cloud.find_user().unwrap_or_default();
        let fix = if response.status == 401 { "; check the name, the domain and the secrets" } else { "" };
        response.into_token().with_context(|| format!("{user:?} cannot log in to {}{fix}", self.cloud.url))
    }

    fn request_token(&self, methods: &[&str], receipt: Option<&str>) -> anyhow::Result<ApiResponse> {
        let mut identity = json!({ "methods": methods });
        for &method in methods {
            identity[method] = self.build_proof(method)?;
        }
        let mut request = self.agent.post(format!("{}/identity/v3/auth/tokens", self.cloud.url));
        if let Some(receipt) = receipt {
            request = request.header(RECEIPT, receipt);
        }
        ApiResponse::read(request.send_json(json!({ "auth": { "identity": identity, "scope": "unscoped" } }))?)
    }

    fn build_proof(&self, method: &str) -> anyhow::Result<Value> {
        if method == "token" {
            return Ok(json!({ "id": self.cloud.read_token()? }));
        }
        let mut user = self.cloud.identify_user()?;
        match method {
            "password" => user["password"] = self.cloud.read_secret("password")?.into(),
            "totp" => user["passcode"] = self.read_passcode()?.into(),
            _ => bail!("auth_methods has {method:?}: use v3password, v3totp or v3token"),
        }
        Ok(json!({ "user": user }))
    }

    fn build_password_grant(&self) -> anyhow::Result<Grant> {
        let user = self.cloud.require("username")?.to_owned();
        let password = self.cloud.read_secret("password")?;
        let otp = match self.cloud.get("idp_otp_key") {
            Some(field) => Some(OneTimePassword { field: field.to_owned(), value: self.read_passcode()? }),
            None => None,
        };
        Ok(Grant::Password { user, password, otp })
    }

    fn fetch_provider_token(&self, grant: &Grant) -> anyhow::Result<String> {
        // A missing option is reported before the person opens a browser.
        self.locate_protocol()?;
        let read = |name| self.cloud.get(name).map(str::to_owned);
        let client = Client {
            discovery_url: read("discovery_endpoint"),
            token_url: read("access_token_endpoint"),
            device_url: read("device_authorization_endpoint"),
            id: self.cloud.require("client_id")?.to_owned(),
            secret: read("client_secret"),
            scope: self.cloud.get("openid_scope").unwrap_or("openid profile").to_owned(),
        };
        // The provider often has a public certificate when the cell has not.
        let pem = self.cloud.find_cacert().map(|file| read_pem(&file)).transpose()?;
        let tokens = client.fetch_tokens(&Trust::system_and(&pem.unwrap_or_default())?, grant)?;
        match self.cloud.get("access_token_type").unwrap_or("access_token") {
            "access_token" => tokens.access_token.context("the identity provider has returned no access token"),
            "id_token" => {
                tokens.id_token.context("the identity provider has returned no ID token: add openid to openid_scope")
            }
            other => bail!("access_token_type is {other:?}: use access_token or id_token"),
        }
    }

    fn locate_protocol(&self) -> anyhow::Result<Url> {
        let mut url = Url::parse(&format!("{}/identity/v3/OS-FEDERATION/identity_providers", self.cloud.url))?;
        let segments = [self.cloud.require("identity_provider")?, "protocols", self.cloud.require("protocol")?, "auth"];
        url.path_segments_mut().expect("an https URL has a path").extend(segments);
        Ok(url)
    }

    /// Exchanges a provider's token for one of the cell.
    fn exchange(&self, bearer: &str) -> anyhow::Result<String> {
        let request =
            self.agent.post(self.locate_protocol()?.as_str()).header("authorization", format!("Bearer {bearer}"));
        let token = ApiResponse::read(request.send_empty()?)?.into_token();
        token.with_context(|| format!("{} has not accepted the identity provider's token", self.cloud.url))
    }
}
