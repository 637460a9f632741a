//! Passes the console's requests for commands that need root to the package's socket, whose helper checks and runs them.
//!
//! A connection carries one line of JSON in each direction.

use std::io;

use proto::operator::v1 as wire;
use proto::operator::v1::host_task_service_server::{HostTaskService, HostTaskServiceServer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tonic::{Request, Response, Status};

/// The variable in which the unit names the socket. A cell outside the package never changes its machine.
const SOCKET_VARIABLE: &str = "MAINSTAY_TASK_SOCKET";

/// The method's response, or the text of a refusal.
type HelperReply<T> = Result<T, String>;

/// A request to the helper.
#[derive(Debug, Serialize, Deserialize)]
pub enum HelperRequest {
    /// `PlanHostTask`
    Plan(wire::HostTask),
    /// `StartHostTask`
    Start(wire::StartHostTaskRequest),
    /// `GetHostTask`
    Get,
}

struct HostTasks;

pub(super) fn service() -> HostTaskServiceServer<impl HostTaskService> {
    HostTaskServiceServer::new(HostTasks)
}

async fn exchange<T: DeserializeOwned>(socket: UnixStream, request: &HelperRequest) -> io::Result<HelperReply<T>> {
    let mut socket = BufReader::new(socket);
    socket.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
    let mut reply = String::new();
    socket.read_line(&mut reply).await?;
    Ok(serde_json::from_str(&reply)?)
}

async fn call_helper<T: DeserializeOwned>(request: HelperRequest) -> Result<Response<T>, Status> {
    let path = std::env::var(SOCKET_VARIABLE)
        .map_err(|_| rpc::Error::no("this needs hosts with the package: run `mainstay host setup` first"))?;
    let socket = UnixStream::connect(&path).await.map_err(|error| {
        rpc::Error::no(format!(
            "this host accepts no commands from the console ({error}): run the command there, or start mainstay-task.socket"
        ))
    })?;
    let reply = exchange(socket, &request).await;
    let reply = reply.map_err(|error| rpc::Error::unknown(format!("the helper of this host has failed: {error}")))?;
    Ok(Response::new(reply.map_err(rpc::Error::no)?))
}

#[async_trait::async_trait]
impl HostTaskService for HostTasks {
    async fn plan_host_task(
        &self,
        request: Request<wire::PlanHostTaskRequest>,
    ) -> Result<Response<wire::PlanHostTaskResponse>, Status> {
        call_helper(HelperRequest::Plan(request.into_inner().task.unwrap_or_default())).await
    }

    async fn start_host_task(
        &self,
        request: Request<wire::StartHostTaskRequest>,
    ) -> Result<Response<wire::StartHostTaskResponse>, Status> {
        call_helper(HelperRequest::Start(request.into_inner())).await
    }

    async fn get_host_task(
        &self,
        _: Request<wire::GetHostTaskRequest>,
    ) -> Result<Response<wire::GetHostTaskResponse>, Status> {
        call_helper(HelperRequest::Get).await
    }
}
