//! Access to the recycle bin: through RPC for operators, and through the HTTP API for tenants. The messages are the same.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use api_recycle_bin::ROOT;
use pki::Role;
use proto::undo::v1 as wire;
use proto::undo::v1::undo_service_client::UndoServiceClient;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tonic::{Response, Status};

use crate::args::ClientArgs;
use crate::client::Cell;
use crate::client::choice::Choice;
use crate::remote::{self, Account, ProjectSession, UserSession};

pub const CALL_TIMEOUT: Duration = Duration::from_secs(120);

pub struct BinClient {
    /// The project's id or name. It is empty if an operator has named none.
    pub project: String,
    access: Access,
}

enum Access {
    Operator(Cell),
    Tenant(Box<ProjectSession>),
}

impl BinClient {
    /// Logs in as an operator if the user is one, and otherwise to the project.
    pub fn open(args: &ClientArgs, project: Option<&str>) -> anyhow::Result<BinClient> {
        let choice = Choice::resolve(args)?;
        let Choice::Remote(Account::Cloud(cloud)) = &choice else {
            return Ok(BinClient::for_operator(Cell::open(&choice)?, project));
        };
        let session = remote::log_in_as_user(cloud, project).with_context(|| format!("cannot use {}", cloud.source))?;
        Ok(match session {
            UserSession::Operator(session) => BinClient::for_operator(Cell::Remote(Arc::from(session)), project),
            UserSession::Tenant(session) => {
                BinClient { project: session.project.clone(), access: Access::Tenant(session) }
            }
        })
    }

    pub fn for_operator(cell: Cell, project: Option<&str>) -> BinClient {
        BinClient { project: project.unwrap_or_default().to_owned(), access: Access::Operator(cell) }
    }

    pub fn list(&self, request: &wire::ListEntriesRequest) -> anyhow::Result<wire::ListEntriesResponse> {
        match &self.access {
            Access::Operator(cell) => call(cell, async |mut client| client.list_entries(request.clone()).await),
            Access::Tenant(session) => {
                ensure!(request.node.is_empty(), "--node needs the operator role");
                let query = [
                    ("project_id", &*request.project),
                    ("resource_id", &request.resource),
                    ("since", &request.since),
                    ("marker", &request.marker),
                ];
                decode(&session.get(&format!("{ROOT}/entries"), &query)?)
            }
        }
    }

    pub fn plan(&self, selection: &wire::Selection) -> anyhow::Result<wire::Plan> {
        match &self.access {
            Access::Operator(cell) => {
                let request = wire::PlanUndoRequest { selection: Some(selection.clone()) };
                call(cell, async |mut client| client.plan_undo(request).await)?.plan.context("the response is empty")
            }
            Access::Tenant(session) => {
                decode(&session.post(&format!("{ROOT}/plans"), &to_body(selection, None))?["plan"])
            }
        }
    }

    pub fn begin(&self, selection: &wire::Selection, digest: Option<&str>) -> anyhow::Result<wire::Undo> {
        match &self.access {
            Access::Operator(cell) => {
                let digest = digest.unwrap_or_default().to_owned();
                let request = wire::BeginUndoRequest { selection: Some(selection.clone()), digest };
                call(cell, async |mut client| client.begin_undo(request).await)?.undo.context("the response is empty")
            }
            Access::Tenant(session) => {
                decode(&session.post(&format!("{ROOT}/undos"), &to_body(selection, digest))?["undo"])
            }
        }
    }

    pub fn fetch_progress(&self, id: &str) -> anyhow::Result<wire::Undo> {
        match &self.access {
            Access::Operator(cell) => {
                let request = wire::GetUndoRequest { id: id.to_owned() };
                call(cell, async |mut client| client.get_undo(request).await)?.undo.context("the response is empty")
            }
            Access::Tenant(session) => decode(&session.get(&format!("{ROOT}/undos/{id}"), &[])?["undo"]),
        }
    }
}

pub(super) fn call<T>(
    cell: &Cell,
    method: impl AsyncFnOnce(UndoServiceClient<rpc::Channel>) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    cell.run(async move |connection| {
        let process = connection.process(Role::Api).await?;
        let client = UndoServiceClient::new(process.channel(CALL_TIMEOUT)).max_decoding_message_size(64 << 20);
        process.reply(method(client).await)
    })
}

fn to_body(selection: &wire::Selection, digest: Option<&str>) -> Value {
    let mut undo = json!({ "project_id": selection.project });
    if !selection.since.is_empty() {
        undo["since"] = json!(selection.since);
    }
    if !selection.resources.is_empty() {
        undo["resources"] = json!(selection.resources);
    }
    if selection.adapt {
        undo["adapt"] = json!(true);
    }
    if let Some(digest) = digest {
        undo["digest"] = json!(digest);
    }
    json!({ "undo": undo })
}

fn decode<T: DeserializeOwned>(value: &Value) -> anyhow::Result<T> {
    T::deserialize(value).context("the cell's response is invalid")
}
