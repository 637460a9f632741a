//! A tenant's token for one project, for the commands that need no operator role.

use anyhow::{Context, ensure};
use api_client::https::ApiResponse;
use serde_json::{Value, json};
use ureq::Agent;

use super::{CellUrl, Cloud};

const TOKENS: &str = "/identity/v3/auth/tokens";
const VERSION_HEADER: &str = "openstack-api-version";
/// The first microversion in which an attachment can be deleted with its server. Other services ignore it.
const COMPUTE_VERSION: &str = "compute 2.79";

pub struct ProjectSession {
    url: CellUrl,
    agent: Agent,
    token: String,
    /// The id of the project to act on. An administrator's token can be for another one.
    pub project: String,
}

impl ProjectSession {
    /// Acts on the `named` project, or else on that of `cloud` or of `token`.
    pub fn open(cloud: &Cloud, agent: Agent, token: String, named: Option<&str>) -> anyhow::Result<ProjectSession> {
        let mut session = ProjectSession { url: cloud.url.clone(), agent, token, project: String::new() };
        let mut description = session.describe_token()?;
        let configured = cloud.identify_project().filter(|wanted| {
            !["id", "name"]
                .iter()
                .any(|field| wanted[field].is_string() && wanted[field] == description["project"][field])
        });
        if let Some(project) = configured {
            session.scope_to(&project)?;
            description = session.describe_token()?;
        }
        let current = &description["project"];
        let Some(text) = named.filter(|text| !is_named(current, text)) else {
            session.project = current["id"].as_str().context("it sets no project: pass --project")?.to_owned();
            return Ok(session);
        };
        if description["roles"].as_array().into_iter().flatten().any(|role| role["name"] == "admin") {
            let found = session.get("/identity/v3/projects", &[("name", text)])?;
            // The cell refuses an unknown id.
            session.project = find_id(&found, text)?.unwrap_or_else(|| text.to_owned());
        } else {
            session.project = find_id(&session.get("/identity/v3/auth/projects", &[])?, text)?.with_context(|| {
                format!("none of your projects has the name or id {text:?}: see `openstack project list --my-projects`")
            })?;
            session.scope_to(&json!({ "id": session.project }))?;
        }
        Ok(session)
    }

    fn describe_token(&self) -> anyhow::Result<Value> {
        let request = self.agent.get(format!("{}{TOKENS}", self.url)).header("x-auth-token", &self.token);
        Ok(ApiResponse::read(request.header("x-subject-token", &self.token).call()?)?.into_result()?["token"].clone())
    }

    fn scope_to(&mut self, project: &Value) -> anyhow::Result<()> {
        let identity = json!({ "methods": ["token"], "token": { "id": self.token } });
        let body = json!({ "auth": { "identity": identity, "scope": { "project": project } } });
        let response = ApiResponse::read(self.agent.post(format!("{}{TOKENS}", self.url)).send_json(body)?)?;
        let shown = project.get("name").unwrap_or(&project["id"]);
        self.token = response.into_token().with_context(|| format!("cannot log in to project {shown}"))?;
        Ok(())
    }

    pub fn get(&self, path: &str, query: &[(&str, &str)]) -> anyhow::Result<Value> {
        let request = self.agent.get(format!("{}{path}", self.url)).query_pairs(query.iter().copied());
        ApiResponse::read(request.header("x-auth-token", &self.token).call()?)?.into_result()
    }

    pub fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let request = self.agent.post(format!("{}{path}", self.url)).header("x-auth-token", &self.token);
        ApiResponse::read(request.header(VERSION_HEADER, COMPUTE_VERSION).send_json(body)?)?.into_result()
    }

    pub fn delete(&self, path: &str) -> anyhow::Result<()> {
        let request = self.agent.delete(format!("{}{path}", self.url)).header("x-auth-token", &self.token);
        ApiResponse::read(request.call()?)?.into_result().map(drop)
    }
}

fn find_id(list: &Value, text: &str) -> anyhow::Result<Option<String>> {
    let mut found = list["projects"].as_array().into_iter().flatten().filter(|project| is_named(project, text));
    let first = found.next();
    ensure!(found.next().is_none(), "several projects are named {text:?}: use an id");
    Ok(first.and_then(|project| project["id"].as_str()).map(str::to_owned))
}

fn is_named(project: &Value, text: &str) -> bool {
    project["id"] == text || project["name"] == text
}
