//! The console's error responses, in the format of the identity API.

use auth::AuthError;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;

/// A status, and a message that states the next step.
#[derive(Debug)]
pub(crate) struct ConsoleError(pub(crate) StatusCode, pub(crate) String);

impl ConsoleError {
    pub(crate) fn bad_request(text: impl Into<String>) -> ConsoleError {
        ConsoleError(StatusCode::BAD_REQUEST, text.into())
    }

    pub(crate) fn forbidden(text: &str) -> ConsoleError {
        ConsoleError(StatusCode::FORBIDDEN, text.to_owned())
    }

    pub(crate) fn unavailable(reason: impl std::fmt::Display) -> ConsoleError {
        ConsoleError(StatusCode::SERVICE_UNAVAILABLE, format!("The cell is unavailable ({reason}). Try again soon."))
    }

    /// An outage of `subject` without its cause, which may name hosts and files. The cause is logged.
    pub(crate) fn unavailable_to_tenant(subject: &str, error: &rpc::Error) -> ConsoleError {
        tracing::info!(%error, subject, "a tenant's query in the console has failed");
        let text = format!("{subject} is unavailable. Try again later, or contact an operator.");
        ConsoleError(StatusCode::SERVICE_UNAVAILABLE, text)
    }

    pub(crate) fn logged_out() -> ConsoleError {
        ConsoleError(StatusCode::UNAUTHORIZED, "Your login has ended. Log in again.".to_owned())
    }
}

impl From<AuthError> for ConsoleError {
    fn from(error: AuthError) -> ConsoleError {
        match error {
            AuthError::Invalid(_) => ConsoleError::logged_out(),
            AuthError::Unavailable(reason) => ConsoleError::unavailable(reason),
        }
    }
}

impl From<rpc::Error> for ConsoleError {
    fn from(error: rpc::Error) -> ConsoleError {
        if error.is_missing_method() {
            let reason = error.reason;
            let text = format!("A coordinator is not upgraded yet ({reason}). Until then, use the command line.");
            return ConsoleError(StatusCode::NOT_IMPLEMENTED, text);
        }
        match error.verdict {
            rpc::Verdict::No => ConsoleError(StatusCode::UNPROCESSABLE_ENTITY, error.reason),
            rpc::Verdict::NotNow => ConsoleError::unavailable(error.reason),
            rpc::Verdict::Unknown => {
                let text =
                    format!("The cell is unavailable ({}). A requested change may have taken effect.", error.reason);
                ConsoleError(StatusCode::SERVICE_UNAVAILABLE, text)
            }
        }
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": { "code": self.0.as_u16(), "message": self.1 } }))).into_response()
    }
}
