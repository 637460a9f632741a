//! The connections of one `mainstay keys` command.

use std::time::Duration;

use daemon::home::Home;
use pki::Role;
use proto::keys::v1 as wire;
use proto::keys::v1::keys_service_client::KeysServiceClient;
use proto::keys::v1::process_keys_service_client::ProcessKeysServiceClient;
use rpc::{Channel, Target};
use world::World;

use crate::client::{Connection, Process};

/// Longer than a commit with its retries, and than a node's wait for its new underlay with its report.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The output of a command.
pub(super) struct Report {
    pub(super) text: String,
    pub(super) json: serde_json::Value,
    /// The parts that failed, and the fix.
    pub(super) problems: Vec<String>,
}

/// The operator of a home.
pub(super) struct Session {
    pub(super) world: World,
    pub(super) home: Home,
    pub(super) connection: Connection,
}

impl Session {
    pub(super) fn new(connection: &Connection, home: Home) -> Session {
        Session { world: connection.world().clone(), home, connection: connection.clone() }
    }

    /// The service of a process with `role`.
    pub(super) async fn keys_service(&self, role: Role) -> anyhow::Result<KeysService> {
        Ok(KeysService { process: self.connection.process(role).await? })
    }

    /// A client for one call to a control process.
    pub(super) fn process(&self, target: &Target) -> ProcessKeysServiceClient<Channel> {
        ProcessKeysServiceClient::new(self.connection.address(target.clone()).channel(ANSWER_WAIT_MAX))
    }
}

/// The keys service of one process.
pub(super) struct KeysService {
    process: Process,
}

impl KeysService {
    /// A client for one call.
    pub(super) fn client(&self) -> KeysServiceClient<Channel> {
        KeysServiceClient::new(self.process.channel(ANSWER_WAIT_MAX))
    }

    /// The message of a response, or an error that suggests a fix.
    pub(super) fn response<T>(&self, result: Result<tonic::Response<T>, tonic::Status>) -> anyhow::Result<T> {
        self.process.reply(result)
    }

    pub(super) async fn list(&self) -> anyhow::Result<wire::ListKeysResponse> {
        self.response(self.client().list_keys(wire::ListKeysRequest {}).await)
    }
}
