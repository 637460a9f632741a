//! Why the console does not do what a page asks, in the form of the identity API's errors.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use identity::AuthError;
use serde_json::json;

/// A status, and a sentence that says what to do next.
#[derive(Debug)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) String);

impl Refusal {
    pub(crate) fn forbidden(text: &str) -> Refusal {
        Refusal(StatusCode::FORBIDDEN, text.to_owned())
    }

    pub(crate) fn not_now(reason: impl std::fmt::Display) -> Refusal {
        Refusal(StatusCode::SERVICE_UNAVAILABLE, format!("The cell cannot answer now ({reason}). Try again soon."))
    }

    pub(crate) fn logged_out() -> Refusal {
        Refusal(StatusCode::UNAUTHORIZED, "Your login has ended. Log in again.".to_owned())
    }
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Refusal {
        match error {
            AuthError::Invalid(_) => Refusal::logged_out(),
            AuthError::NotNow(reason) => Refusal::not_now(reason),
        }
    }
}

impl From<rpc::Error> for Refusal {
    fn from(error: rpc::Error) -> Refusal {
        match error.verdict {
            rpc::Verdict::No => Refusal(StatusCode::UNPROCESSABLE_ENTITY, error.reason),
            rpc::Verdict::NotNow | rpc::Verdict::Unknown => Refusal::not_now(error.reason),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": { "code": self.0.as_u16(), "message": self.1 } }))).into_response()
    }
}
