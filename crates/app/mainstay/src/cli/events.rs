//! `mainstay events watch`: streams the cell's events from a coordinator.

use std::time::Duration;

use bus::Event;
use proto::operator::v1::WatchEventsRequest;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use world::os::OsHost;

use super::args::{Events, EventsCommand, Output};
use super::client::{Operator, call_error, coordinator};
use super::stdout;
use crate::home::{self, Home};

/// Timeout for the start of the response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Prints one line per event until interrupted.
pub fn run(args: &Events) -> anyhow::Result<()> {
    let home = Home::open(&home::which(args.ask.home.as_deref())?)?;
    let EventsCommand::Watch { kind } = &args.command;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let operator = Operator::of(&world, &home)?;
        let target = coordinator(&world, &home).await?;
        let mut client = OperatorServiceClient::new(operator.channel(&target, ANSWER_WAIT_MAX));
        let request = WatchEventsRequest { type_prefix: kind.clone() };
        let stream = client.watch_events(request).await.map_err(|status| call_error(&target, status))?;
        let mut stream = stream.into_inner();
        while let Some(event) = stream.message().await.map_err(rpc::Error::from)? {
            let text = match args.ask.output {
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

/// Formats an event as a human-readable line.
fn line(json: &str) -> String {
    let Some(event) = Event::read(json.as_bytes()) else { return json.to_owned() };
    let name = event.attributes().get("data").and_then(|data| data["name"].as_str()).unwrap_or_default();
    format!("{} {} {} {name}", event.text("time"), event.kind(), event.text("subject"))
}
