//! `mainstay console login`: a single-use URL that logs a browser in as an operator.

use std::time::Duration;

use pki::Role;
use proto::operator::v1::CreateLoginRequest;
use proto::operator::v1::console_service_client::ConsoleServiceClient;
use serde_json::json;

use super::args::{Console, ConsoleCommand, Output};
use super::{host_only, stdout};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Prints only the URL to standard output, so that scripts can read it.
pub fn run(Console { ask, command: ConsoleCommand::Login }: &Console) -> anyhow::Result<()> {
    let login = host_only::open_cell(ask, "console login")?.run(async |connection| {
        let api = connection.process(Role::Api).await?;
        api.reply(ConsoleServiceClient::new(api.channel(ANSWER_WAIT_MAX)).create_login(CreateLoginRequest {}).await)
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
