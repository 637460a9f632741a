//! A person's access to a cell through its API: from `clouds.yaml`, from `OS_*` variables, or from `mainstay login`.

mod authenticate;
pub mod logins;
mod project;
mod session;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use api_client::https::Trust;
use serde_json::Value;
use ureq::Agent;

pub use self::project::ProjectSession;
pub use self::session::{CONSOLE_HEADER, Session, Unreachable, connect};
pub use super::args::CellUrl;

/// The settings for one cell.
pub type Cloud = api_client::cloud::Cloud<CellUrl>;

/// A remote cell, and the source of the credentials for it.
pub enum Account {
    Cloud(Cloud),
    /// The stored login to this cell.
    Login(CellUrl),
}

impl Account {
    /// Fails unless the user is an operator.
    pub fn log_in(&self) -> anyhow::Result<Session> {
        let session = match self {
            Account::Cloud(cloud) => log_in_to_cloud(cloud).with_context(|| format!("cannot use {}", cloud.source))?,
            Account::Login(url) => {
                let token = logins::read_token(url)?;
                Session::open(url, logins::connect(url)?, token)?
            }
        };
        if std::io::stderr().is_terminal() {
            eprintln!("mainstay: {session}");
        }
        Ok(session)
    }
}

/// The login of a user that may or may not be an operator.
pub enum UserSession {
    Operator(Box<Session>),
    Tenant(Box<ProjectSession>),
}

/// Logs in as an operator, or else to `project` or the cloud's project.
pub fn log_in_as_user(cloud: &Cloud, project: Option<&str>) -> anyhow::Result<UserSession> {
    let agent = connect_to_cloud(cloud)?;
    let token = authenticate::fetch_tenant_token(cloud, &agent)?;
    // Asking the gateway instead would leave a refusal in the audit log for each command of a tenant.
    let request = agent.get(format!("{}/console/session", cloud.url)).header("x-auth-token", &token);
    let scope = api_client::https::ApiResponse::read(request.header(CONSOLE_HEADER, "1").call()?)?.into_result()?;
    require_region(cloud, &scope)?;
    Ok(if scope["operator"].is_null() {
        UserSession::Tenant(Box::new(ProjectSession::open(cloud, agent, token, project)?))
    } else {
        UserSession::Operator(Box::new(Session::open(&cloud.url, agent, token)?))
    })
}

fn log_in_to_cloud(cloud: &Cloud) -> anyhow::Result<Session> {
    let agent = connect_to_cloud(cloud)?;
    let token = authenticate::fetch_token(cloud, &agent)?;
    let session = Session::open(&cloud.url, agent, token)?;
    if cloud.get("region_name").is_some() {
        require_region(cloud, &session.fetch_scope()?)?;
    }
    Ok(session)
}

fn connect_to_cloud(cloud: &Cloud) -> anyhow::Result<Agent> {
    let trust = cloud.find_cacert().map_or_else(|| Trust::system_and(&[]), |file| Trust::load(&file))?;
    let fix = "name it as cacert or OS_CACERT. Operator commands verify it even with `verify: false`";
    connect(&cloud.url, &trust, fix)
}

/// Each region is a cell of its own. With one auth_url for several, the command would act on the wrong one.
fn require_region(cloud: &Cloud, scope: &Value) -> anyhow::Result<()> {
    let Some(expected) = cloud.get("region_name") else { return Ok(()) };
    let actual = &scope["region"];
    ensure!(
        actual == expected,
        "the cell at {} is the region {actual}, not {expected:?}: correct region_name or that region's auth_url",
        cloud.url
    );
    Ok(())
}

/// Logs in to a project, whether or not the user is an operator.
pub fn log_in_to_project(cloud: &Cloud, project: Option<&str>) -> anyhow::Result<ProjectSession> {
    let agent = connect_to_cloud(cloud)?;
    let token = authenticate::fetch_tenant_token(cloud, &agent)?;
    ProjectSession::open(cloud, agent, token, project)
}
