//! Between a browser's WebSocket and a guest.

use std::pin::pin;
use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::Bytes;
use futures_util::future::{pending, select};
use futures_util::stream::{SplitSink, SplitStream, unfold};
use futures_util::{SinkExt, StreamExt};
use proto::coordinator::v1::ConverseRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use servers::ConsoleTicket;
use telemetry::Cx;
use tokio::sync::mpsc;

use crate::Console;
use crate::visitor::Visitor;

/// How long a guest may take to be reached.
const REACH: Duration = Duration::from_secs(20);
/// A connection on which nobody types is kept by this: others on the way close silent ones.
const PING: Duration = Duration::from_secs(30);
/// Pieces of what was typed that wait for the guest.
const TYPED_MAX: usize = 64;

/// Carries bytes both ways until either side ends, or the login of the `visitor`.
pub(crate) async fn relay(console: &Console, ticket: ConsoleTicket, visitor: Option<Visitor>, socket: WebSocket) {
    let (mut shown, typed) = socket.split();
    let cx = Cx::root(&console.ring, None, console.world.now() + REACH).about(&ticket.server);
    let (say, said) = mpsc::channel(TYPED_MAX);
    let first = ConverseRequest {
        server: Bytes::copy_from_slice(ticket.server.as_uuid().as_bytes()),
        kind: ticket.seat.on_the_wire().into(),
        data: Bytes::new(),
    };
    let requests = futures_util::stream::iter([first]).chain(unfold(said, next_said));
    let mut client = ServersServiceClient::new(console.peers.channel(&console.coordinator, &cx));
    let mut heard = match client.converse(requests).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => {
            let reason = rpc::Error::from(status).reason;
            return close(&mut shown, &reason).await;
        }
    };
    let typing = listen(typed, say);
    let showing = async {
        loop {
            match console.world.timeout(PING, heard.message()).await {
                Ok(Ok(Some(piece))) => {
                    if shown.send(Message::Binary(piece.data)).await.is_err() {
                        return;
                    }
                }
                Ok(Ok(None) | Err(_)) => return close(&mut shown, "the server's console has ended").await,
                Err(_) => {
                    if shown.send(Message::Ping(Bytes::new())).await.is_err() {
                        return;
                    }
                }
            }
        }
    };
    let leaving = async {
        match &visitor {
            Some(visitor) => visitor.leaves(console).await,
            None => pending().await,
        }
    };
    let (typing, showing, leaving) = (pin!(typing), pin!(showing), pin!(leaving));
    let _each_ends_all = select(leaving, select(typing, showing)).await;
}

async fn next_said(mut said: mpsc::Receiver<Bytes>) -> Option<(ConverseRequest, mpsc::Receiver<Bytes>)> {
    let data = said.recv().await?;
    Some((ConverseRequest { data, ..ConverseRequest::default() }, said))
}

/// Hands on what is typed, until the browser has gone.
async fn listen(mut typed: SplitStream<WebSocket>, say: mpsc::Sender<Bytes>) {
    while let Some(Ok(message)) = typed.next().await {
        let data = match message {
            Message::Binary(data) => data,
            Message::Text(text) => Bytes::from(text),
            Message::Ping(_) | Message::Pong(_) => continue,
            Message::Close(_) => return,
        };
        if say.send(data).await.is_err() {
            return;
        }
    }
}

async fn close(shown: &mut SplitSink<WebSocket, Message>, reason: &str) {
    // A reason has room for 123 bytes.
    let reason: String = reason.chars().take(60).collect();
    let frame = CloseFrame { code: close_code::AWAY, reason: reason.into() };
    let _it_may_have_gone = shown.send(Message::Close(Some(frame))).await;
}
