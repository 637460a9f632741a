//! `mainstay events watch`: what happens in the cell, as the process that coordinates publishes it.

use std::time::Duration;

use bus::Event;
use proto::operator::v1::WatchEventsRequest;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use world::os::OsHost;

use super::args::{Events, EventsCommand, Output};
use super::client::{Operator, call_error, coordinator};
use super::stdout;
use crate::home::{self, Home};

/// How long the process may take to begin its answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Prints one line an event until it is interrupted.
pub fn run(asked: &Events) -> anyhow::Result<()> {
    let home = Home::open(&home::which(asked.ask.home.as_deref())?)?;
    let EventsCommand::Watch { kind } = &asked.question;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let operator = Operator::of(&world, &home)?;
        let target = coordinator(&world, &home).await?;
        let mut client = OperatorServiceClient::new(operator.channel(&target, ANSWER_WAIT_MAX));
        let request = WatchEventsRequest { type_prefix: kind.clone() };
        let told = client.watch_events(request).await.map_err(|status| call_error(&target, status))?;
        let mut told = told.into_inner();
        while let Some(event) = told.message().await.map_err(rpc::Error::from)? {
            let text = match asked.ask.output {
                Output::Json => event.json,
                Output::Table => line(&event.json),
            };
            if !stdout::write(&(text + "\n"))? {
                return Ok(());
            }
        }
        anyhow::bail!("{target} has stopped; run the command again")
    })
}

/// An event for people.
fn line(json: &str) -> String {
    let Some(event) = Event::read(json.as_bytes()) else { return json.to_owned() };
    let name = event.attributes().get("data").and_then(|data| data["name"].as_str()).unwrap_or_default();
    format!("{} {} {} {name}", event.text("time"), event.kind(), event.text("subject"))
}
