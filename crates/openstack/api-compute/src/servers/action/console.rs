//! `os-getConsoleOutput`: a guest's latest console output.

use api::body::OrNull;
use api::{Fault, Json};
use axum::response::{IntoResponse, Response};
use node_spec::Failure;
use proto::coordinator::v1::ReadConsoleRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use rpc::Verdict;
use serde_json::json;

use super::ActionContext;
use crate::body_types::Amount;
use crate::servers::records::with_server;

/// Maximum bytes of console output to read: this fits comfortably in an RPC response.
const CONSOLE_BYTES_MAX: u32 = 256 * 1024;
/// The assumed length of a line, for estimating how many bytes to read.
const LINE_BYTES: u32 = 256;

api::body! {
    /// How much console output to return.
    pub(super) struct Console {
        /// The number of lines from its end; null and -1 mean all.
        "length" => lines: OrNull<Amount<-1>>,
    }
}

impl ActionContext<'_> {
    pub(super) async fn console(&self, options: Console) -> Result<Response, Fault> {
        let lines = options.lines.and_then(|lines| usize::try_from(lines).ok());
        let server = with_server(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        if server.node.is_none() {
            return Err(Fault::conflict(format!("Instance {} is not ready", server.id)));
        }
        let guess = lines.map_or(CONSOLE_BYTES_MAX, |lines| {
            u32::try_from(lines).unwrap_or(u32::MAX).saturating_mul(LINE_BYTES).clamp(LINE_BYTES, CONSOLE_BYTES_MAX)
        });
        let (call, mut span) = self.cloud.open(self.cx, "os-getConsoleOutput", Some(self.id));
        self.cx.release_slot();
        let mut client = ServersServiceClient::new(self.cloud.coordinator(&call));
        let bytes = server.id.as_uuid().as_bytes().to_vec();
        let request = ReadConsoleRequest { server: bytes.into(), bytes_max: guess };
        let answer = client.read_console(request).await.map_err(rpc::Error::from);
        let text = span.note(answer).map_err(|error| {
            let failure = Failure::from_details(error.reason, &error.details);
            let reason = crate::servers::failure::reason_for(self.caller, &failure, "");
            match error.verdict {
                Verdict::No => Fault::conflict(format!("The console of {} cannot be read: {reason}", server.id)),
                Verdict::NotNow | Verdict::Unknown => Fault::unavailable(reason),
            }
        })?;
        let text = text.into_inner().text;
        Ok(Json(json!({ "output": lines.map_or(text.as_str(), |lines| last_lines(&text, lines)) })).into_response())
    }
}

fn last_lines(text: &str, lines: usize) -> &str {
    if lines == 0 {
        return "";
    }
    let body = text.strip_suffix('\n').unwrap_or(text);
    match body.rmatch_indices('\n').nth(lines - 1) {
        Some((at, _)) => &text[at + 1..],
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::last_lines;

    #[test]
    fn a_console_ends_with_as_many_lines_as_were_asked_for() {
        assert_eq!(last_lines("a\nb\nc\n", 2), "b\nc\n");
        assert_eq!(last_lines("a\nb\nc", 1), "c");
        assert_eq!(last_lines("a\nb", 9), "a\nb");
        assert_eq!(last_lines("a\nb", 0), "");
        assert_eq!(last_lines("", 3), "");
    }
}
