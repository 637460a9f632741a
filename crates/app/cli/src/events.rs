//! `mainstay events watch`: streams the cell's events from a coordinator.

use std::time::Duration;

use bus::Event;
use proto::operator::v1::WatchEventsRequest;
use proto::operator::v1::operator_service_client::OperatorServiceClient;

use super::args::{Events, EventsCommand, Output};
use super::client;
use super::stdout;

/// Timeout for the start of the response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Prints one line per event until interrupted.
pub fn run(args: &Events) -> anyhow::Result<()> {
    let EventsCommand::Watch { kind } = &args.command;
    client::run(&args.ask, async |connection| {
        let coordinator = connection.coordinator().await?;
        let mut client = OperatorServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX));
        let request = WatchEventsRequest { type_prefix: kind.clone() };
        let mut stream = coordinator.reply(client.watch_events(request).await)?;
        while let Some(event) = stream.message().await.map_err(rpc::Error::from)? {
            let text = match args.ask.output {
                Output::Json => event.json,
                Output::Table => line(&event.json),
            };
            if !stdout::write(&(text + "\n"))? {
                return Ok(());
            }
        }
        anyhow::bail!("{} has stopped; run the command again", coordinator.target)
    })
}

/// Formats an event as a human-readable line.
fn line(json: &str) -> String {
    let Some(event) = Event::read(json.as_bytes()) else { return json.to_owned() };
    let name = event.attributes().get("data").and_then(|data| data["name"].as_str()).unwrap_or_default();
    format!("{} {} {} {name}", event.text("time"), event.kind(), event.text("subject"))
}
