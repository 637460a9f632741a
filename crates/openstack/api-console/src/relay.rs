//! The relay between a browser's WebSocket and a guest's console.

use std::pin::pin;
use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::Bytes;
use futures_util::future::{pending, select};
use futures_util::stream::{SplitSink, SplitStream, unfold};
use futures_util::{SinkExt, StreamExt};
use node_spec::Failure;
use proto::coordinator::v1::ConsoleSessionRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use servers::ConsoleTicket;
use telemetry::Cx;
use tokio::sync::mpsc;

use crate::Console;
use crate::visitor::Visitor;

/// The timeout for connecting to a guest.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The keepalive interval, since intermediaries close idle connections.
const PING: Duration = Duration::from_secs(30);
/// The maximum input chunks queued for the guest.
const INPUT_CHUNKS_MAX: usize = 64;
/// The WebSocket protocol's limit for a close reason.
const CLOSE_REASON_BYTES_MAX: usize = 123;

/// Relays bytes in both directions until either side closes or the login of the `visitor` ends.
pub(crate) async fn relay(console: &Console, ticket: ConsoleTicket, visitor: Option<Visitor>, socket: WebSocket) {
    let (mut sink, input) = socket.split();
    let cx = Cx::root(&console.ring, None, console.world.now() + CONNECT_TIMEOUT).about(&ticket.server);
    let (input_tx, input_rx) = mpsc::channel(INPUT_CHUNKS_MAX);
    let first = ConsoleSessionRequest {
        server: Bytes::copy_from_slice(ticket.server.as_uuid().as_bytes()),
        kind: ticket.console_type.to_wire().into(),
        data: Bytes::new(),
    };
    let requests = futures_util::stream::iter([first]).chain(unfold(input_rx, next_input));
    let mut client = ServersServiceClient::new(console.peers.channel(&console.coordinator, &cx));
    let mut output = match client.converse(requests).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => {
            let error = rpc::Error::from(status);
            let reason = Failure::from_details(error.reason, &error.details);
            tracing::info!(server = %ticket.server, %reason, "a server's console cannot be opened");
            return close(&mut sink, &refusal(&reason)).await;
        }
    };
    let inbound = forward_input(input, input_tx);
    let outbound = async {
        loop {
            match console.world.timeout(PING, output.message()).await {
                Ok(Ok(Some(chunk))) => {
                    if sink.send(Message::Binary(chunk.data)).await.is_err() {
                        return;
                    }
                }
                Ok(Ok(None) | Err(_)) => return close(&mut sink, "the server's console has ended").await,
                Err(_) => {
                    if sink.send(Message::Ping(Bytes::new())).await.is_err() {
                        return;
                    }
                }
            }
        }
    };
    let logout = async {
        match &visitor {
            Some(visitor) => visitor.session_ended(console).await,
            None => pending().await,
        }
    };
    let (inbound, outbound, logout) = (pin!(inbound), pin!(outbound), pin!(logout));
    let _each_ends_all = select(logout, select(inbound, outbound)).await;
}

async fn next_input(mut input_rx: mpsc::Receiver<Bytes>) -> Option<(ConsoleSessionRequest, mpsc::Receiver<Bytes>)> {
    let data = input_rx.recv().await?;
    Some((ConsoleSessionRequest { data, ..ConsoleSessionRequest::default() }, input_rx))
}

/// Forwards input until the browser disconnects.
async fn forward_input(mut input: SplitStream<WebSocket>, input_tx: mpsc::Sender<Bytes>) {
    while let Some(Ok(message)) = input.next().await {
        let data = match message {
            Message::Binary(data) => data,
            Message::Text(text) => Bytes::from(text),
            Message::Ping(_) | Message::Pong(_) => continue,
            Message::Close(_) => return,
        };
        if input_tx.send(data).await.is_err() {
            return;
        }
    }
}

/// The close reason for a console that cannot be opened. The error itself may name or quote the host.
fn refusal(error: &Failure) -> String {
    let mut text = user_error::explain(error).to_string();
    while text.len() > CLOSE_REASON_BYTES_MAX {
        text.pop();
    }
    text
}

async fn close(sink: &mut SplitSink<WebSocket, Message>, reason: &str) {
    let frame = CloseFrame { code: close_code::AWAY, reason: reason.into() };
    let _it_may_have_gone = sink.send(Message::Close(Some(frame))).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_reason_has_the_cause_but_not_the_host() {
        for (error, cause) in [
            ("the node rack-7 is unreachable", "The host is unreachable."),
            ("cannot connect to the screen: /var/lib/rack-7/qmp", "The operation failed"),
            ("the server does not run", "The server does not run."),
            ("fake guests have no screen", "Fake guests have no screen."),
        ] {
            let shown = refusal(&Failure::from_details(error.to_owned(), &[]));
            assert!(shown.starts_with(cause) && shown.ends_with('.') && !shown.contains("rack-7"), "{shown}");
        }
    }
}
