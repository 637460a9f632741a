//! Remote console URLs. Each is single-use and valid for ten minutes.

use api::{Body, Caller, Fault, Json, One, Path, RequestCx};
use http::HeaderMap;
use serde_json::{Value, json};
use servers::ConsoleType;

use super::records::with_server;
use crate::body_types::{Choice, OneOf};
use crate::common::{Call, member, since};
use crate::{Compute, fault};

/// A remote console type.
#[derive(Clone, Copy, Debug)]
pub(super) enum RemoteConsoleType {
    /// A web page with the server's VNC console.
    Novnc,
    /// The serial port, over a WebSocket.
    Serial,
}

impl RemoteConsoleType {
    pub(super) fn word(self) -> &'static str {
        match self {
            RemoteConsoleType::Novnc => "novnc",
            RemoteConsoleType::Serial => "serial",
        }
    }

    fn protocol(self) -> &'static str {
        match self {
            RemoteConsoleType::Novnc => "vnc",
            RemoteConsoleType::Serial => "serial",
        }
    }
}

impl Choice for RemoteConsoleType {
    const WORDS: &'static str = "^(novnc|serial)$";
    fn of(word: &str) -> Option<RemoteConsoleType> {
        match word {
            "novnc" => Some(RemoteConsoleType::Novnc),
            "serial" => Some(RemoteConsoleType::Serial),
            _ => None,
        }
    }
}

/// A console protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Vnc,
    Serial,
}

impl Choice for Protocol {
    const WORDS: &'static str = "^(vnc|serial)$";
    fn of(word: &str) -> Option<Protocol> {
        match word {
            "vnc" => Some(Protocol::Vnc),
            "serial" => Some(Protocol::Serial),
            _ => None,
        }
    }
}

api::body! {
    /// A request for a remote console.
    pub(crate) struct ConsoleRequest in "remote_console" {
        "protocol" => protocol: OneOf<Protocol>,
        "type" => kind: OneOf<RemoteConsoleType>,
    }
}

/// Issues a console URL.
pub(super) async fn address(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    headers: &HeaderMap,
    id: &str,
    kind: RemoteConsoleType,
) -> Result<String, Fault> {
    with_server(cloud, caller, id, |_, _| Ok(())).await?;
    member(caller)?;
    let (call, mut span) = cloud.open(cx, "remote console", Some(id));
    let console_type = match kind {
        RemoteConsoleType::Novnc => ConsoleType::Screen,
        RemoteConsoleType::Serial => ConsoleType::Serial,
    };
    let requester = api::extract::token_in(headers).and_then(identity::reference::to).unwrap_or_default();
    let ticket = cloud.servers.console_ticket(&call, caller, requester, id, console_type).await;
    let ticket = span.note(ticket).map_err(fault::accept)?;
    let address = format!("{}/console?token={ticket}", cx.platform.public_url);
    Ok(match kind {
        // As in Nova's URLs, `path` names the WebSocket for programs that do not load the page.
        RemoteConsoleType::Novnc => format!("{address}&path=console%3Ftoken%3D{ticket}"),
        // For programs. A browser that opens the URL over `https` gets a page with a terminal.
        RemoteConsoleType::Serial => address.replacen("http", "ws", 1),
    })
}

/// `POST /servers/{id}/remote-consoles`
pub(crate) async fn create(
    Call { cloud, cx, caller }: Call,
    headers: HeaderMap,
    Path(id): Path<String>,
    Body(ConsoleRequest { protocol, kind }): Body<One<ConsoleRequest>>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 6)?;
    let fits = match kind {
        RemoteConsoleType::Novnc => protocol == Protocol::Vnc,
        RemoteConsoleType::Serial => protocol == Protocol::Serial,
    };
    if !fits {
        return Err(Fault::bad_request(format!("The console type {} requires a different protocol.", kind.word())));
    }
    Ok(console_response(kind, &address(&cloud, &cx, &caller, &headers, &id, kind).await?))
}

fn console_response(kind: RemoteConsoleType, url: &str) -> Json<Value> {
    Json(json!({ "remote_console": { "protocol": kind.protocol(), "type": kind.word(), "url": url } }))
}

/// Replays `POST /servers/{id}/remote-consoles` after a lost response. The ticket cannot be recovered: the page
/// explains how to get another.
pub(crate) async fn replay(cx: RequestCx, Body(request): Body<One<ConsoleRequest>>) -> Json<Value> {
    console_response(request.kind, &format!("{}/console", cx.platform.public_url))
}
