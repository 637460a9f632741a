//! A successful response of the compute API with one server or a list, which the console edits.

use axum::body::Body;
use axum::response::Response;
use http::header;
use http::response::Parts;
use serde_json::{Map, Value};

use crate::error::ConsoleError;

const BYTES_MAX: usize = 128 << 20;

pub(crate) struct ServerDocument {
    head: Parts,
    members: Map<String, Value>,
}

impl ServerDocument {
    pub(crate) async fn read(response: Response) -> Result<ServerDocument, ConsoleError> {
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, BYTES_MAX).await.map_err(ConsoleError::unavailable)?;
        Ok(ServerDocument { head, members: serde_json::from_slice(&body).map_err(ConsoleError::unavailable)? })
    }

    /// It also yields the links of a list, which have none of a server's attributes.
    pub(crate) fn list_servers(&mut self) -> impl Iterator<Item = &mut Map<String, Value>> {
        let values = self.members.values_mut().flat_map(|member| {
            if let Value::Array(servers) = member { &mut servers[..] } else { std::slice::from_mut(member) }
        });
        values.filter_map(Value::as_object_mut)
    }

    pub(crate) fn into_response(mut self) -> Response {
        self.head.headers.remove(header::CONTENT_LENGTH);
        Response::from_parts(self.head, Body::from(Value::Object(self.members).to_string()))
    }
}
