//! An operator's token for one cell, with the HTTP client that trusts that cell.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use api_client::https::{ApiResponse, REQUEST_TIMEOUT, Trust, is_untrusted};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use telemetry::problems::printable;
use ureq::typestate::{WithBody, WithoutBody};
use ureq::{Agent, RequestBuilder};

use crate::args::CellUrl;

/// The console's routes demand this header. Commands use those that act with an operator's rights.
pub const CONSOLE_HEADER: &str = "x-mainstay-console";

/// The API has not answered. No credentials were refused, so a repetition cannot lock the account.
#[derive(Debug, thiserror::Error)]
#[error("the cell at {url} does not answer: {reason}. Check the address, or run `mainstay status` on a control host")]
pub struct Unreachable {
    url: CellUrl,
    reason: String,
}

/// Checks the address and the certificate, before a person is asked for anything. `trust_fix` says where a CA is named.
pub fn connect(url: &CellUrl, trust: &Trust, trust_fix: &str) -> anyhow::Result<Agent> {
    let agent = trust.create_agent(&url.to_string().parse()?)?;
    let response = match agent.get(format!("{url}/identity/v3")).call().map_err(ureq::Error::into_io) {
        Ok(response) => require_available(url, ApiResponse::read(response)?)?,
        Err(error) if is_untrusted(&error) => bail!(
            "the certificate of {url} is not trusted. Copy the cell's CA from a control host (OS_CACERT in \
             /var/lib/mainstay/openrc names the file), and {trust_fix}"
        ),
        Err(error) => bail!(Unreachable { url: url.clone(), reason: error.to_string() }),
    };
    ensure!(response.body["version"].is_object(), "{url} is not a Mainstay cell: use the address of the web console");
    Ok(agent)
}

fn require_available(url: &CellUrl, response: ApiResponse) -> Result<ApiResponse, Unreachable> {
    if response.status == 429 || response.status >= 500 {
        return Err(Unreachable {
            url: url.clone(),
            reason: format!("{} (HTTP {})", response.message(), response.status),
        });
    }
    Ok(response)
}

/// The gateway's description of a token.
#[derive(Deserialize, Serialize)]
pub struct Operator {
    pub cell: String,
    user: String,
    domain: String,
    access: String,
}

pub struct Session {
    pub url: CellUrl,
    pub agent: Agent,
    pub token: String,
    pub operator: Operator,
}

impl Session {
    /// Fails if the cell would refuse every user.
    pub fn check_availability(url: &CellUrl, agent: &Agent) -> anyhow::Result<()> {
        Session::query(url, agent.get(format!("{url}/operator/v1/availability")))?.into_result().map(drop)
    }

    fn query(url: &CellUrl, request: RequestBuilder<WithoutBody>) -> anyhow::Result<ApiResponse> {
        let response = request.call().map_err(|error| Unreachable { url: url.clone(), reason: error.to_string() })?;
        let response = require_available(url, ApiResponse::read(response)?)?;
        let is_unknown = matches!(response.status, 404 | 405);
        ensure!(!is_unknown, "{url} accepts no operator commands: it is another cloud, or runs an older release");
        Ok(response)
    }

    /// Fails unless `token` is an operator's.
    pub fn open(url: &CellUrl, agent: Agent, token: String) -> anyhow::Result<Session> {
        let request = agent.get(format!("{url}/operator/v1/session")).header("x-auth-token", &token);
        let response = Session::query(url, request)?;
        ensure!(
            response.status != 401,
            "your login to {url} has expired or was revoked: use a new token, or run `mainstay login {url}`"
        );
        let operator = serde_json::from_value(response.into_result()?)
            .context("the cell's description of the login is invalid")?;
        Ok(Session { url: url.clone(), agent, token, operator })
    }

    /// The `region` of the cell, and the `project` in which the operator acts.
    pub fn fetch_scope(&self) -> anyhow::Result<Value> {
        let request = self.authorize(self.agent.get(format!("{}/console/session", self.url)));
        ApiResponse::read(request.call()?)?.into_result()
    }

    /// A request whose response may take any time, unless the cell is silent for `silence_max`.
    pub fn post(&self, path: &str, silence_max: Duration) -> RequestBuilder<WithBody> {
        self.authorize(self.agent.post(format!("{}{path}", self.url)))
            .config()
            .timeout_global(None)
            .timeout_connect(Some(REQUEST_TIMEOUT))
            .timeout_per_write(Some(REQUEST_TIMEOUT))
            .timeout_per_read(Some(silence_max))
            .build()
    }

    fn authorize<Body>(&self, request: RequestBuilder<Body>) -> RequestBuilder<Body> {
        request.header("x-auth-token", &self.token).header(CONSOLE_HEADER, "1")
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operator { user, domain, access, .. } = &self.operator;
        f.write_str(&printable(&format!("{} as {user}@{domain} ({access} access)", self.url)))
    }
}
