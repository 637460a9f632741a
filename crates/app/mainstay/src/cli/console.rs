//! `mainstay console login`: a single-use URL that logs a browser in as an operator.

use std::time::Duration;

use pki::Role;
use proto::operator::v1::CreateLoginRequest;
use proto::operator::v1::console_service_client::ConsoleServiceClient;
use serde_json::json;
use world::os::OsHost;

use super::args::{Console, ConsoleCommand, Output};
use super::client::{Operator, call_error, process};
use super::stdout;
use crate::home::{self, Home};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Prints only the URL to standard output, so that scripts can read it.
pub fn run(Console { ask, command: ConsoleCommand::Login }: &Console) -> anyhow::Result<()> {
    let home = Home::open(&home::which(ask.home.as_deref())?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let login = runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let operator = Operator::of(&world, &home)?;
        let target = process(&world, &home, Role::Api).await?;
        let response = ConsoleServiceClient::new(operator.channel(&target, ANSWER_WAIT_MAX))
            .create_login(CreateLoginRequest {})
            .await;
        response.map(tonic::Response::into_inner).map_err(|status| call_error(&target, status))
    })?;
    let text = match ask.output {
        Output::Json => json!({ "url": login.url, "seconds": login.seconds }).to_string(),
        Output::Table => {
            eprintln!("Open this in a browser. It is valid once, for {} seconds:", login.seconds);
            login.url
        }
    };
    stdout::write(&(text + "\n")).map(drop)
}
