//! RPC errors, classified by whether the caller may retry.

use std::fmt;
use std::time::Duration;

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The header that carries the verdict beside gRPC's code.
const VERDICT: &str = "mainstay-verdict";
/// The header with an error's details. Other gRPC clients expect a `google.rpc.Status` in the standard one.
const DETAILS: &str = "mainstay-details-bin";
/// The header of a *not now* that concerns only this process: others of the same role may accept the call.
const ELSEWHERE: &str = "mainstay-elsewhere";
/// The header of a *not now* that is caused by load: the milliseconds after which a retry is likely to be admitted.
const RETRY_AFTER: &str = "mainstay-retry-after-ms";

/// The meaning of a failed call for the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Permanently refused: the call had no effect, and a retry will be refused too.
    No,
    /// The call had no effect; a retry may succeed later or on another peer.
    NotNow,
    /// The call may have taken effect, or may still do so.
    Unknown,
}

impl Verdict {
    /// Its name on the wire and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Verdict::No => "no",
            Verdict::NotNow => "not-now",
            Verdict::Unknown => "unknown",
        }
    }

    fn parse(text: &str) -> Option<Verdict> {
        [Verdict::No, Verdict::NotNow, Verdict::Unknown].into_iter().find(|verdict| verdict.as_str() == text)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::No => "refused",
            Verdict::NotNow => "not now",
            Verdict::Unknown => "outcome unknown",
        })
    }
}

/// A call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{verdict}: {reason}")]
pub struct Error {
    /// The class of the failure.
    pub verdict: Verdict,
    /// The human-readable cause.
    pub reason: String,
    /// The cause for programs: a message that the service defines. Empty if there is none.
    pub details: Vec<u8>,
}

impl Error {
    /// A permanent refusal.
    pub fn no(reason: impl fmt::Display) -> Error {
        Error { verdict: Verdict::No, reason: reason.to_string(), details: Vec::new() }
    }

    /// A retryable failure: the call had no effect.
    pub fn not_now(reason: impl fmt::Display) -> Error {
        Error { verdict: Verdict::NotNow, reason: reason.to_string(), details: Vec::new() }
    }

    /// Sets the details.
    #[must_use]
    pub fn with_details(self, details: Vec<u8>) -> Error {
        Error { details, ..self }
    }

    /// A failure with an unknown outcome.
    pub fn unknown(reason: impl fmt::Display) -> Error {
        Error { verdict: Verdict::Unknown, reason: reason.to_string(), details: Vec::new() }
    }
}

/// *Not now*, because the connection failed, or because the process is starting or shutting down. The caller may fail
/// over to another process of the same role at once.
pub(crate) fn elsewhere(why: &'static str, reason: impl fmt::Display) -> Status {
    let mut status = Status::from(Error::not_now(reason));
    status.metadata_mut().insert(ELSEWHERE, MetadataValue::from_static(why));
    status
}

/// Whether the headers of a response, or the metadata of a [`Status`], say that the call had no effect and may fail
/// over to another process of the same role at once.
pub fn may_fail_over(headers: &http::HeaderMap) -> bool {
    headers.contains_key(ELSEWHERE)
}

/// *Not now*, because the process is overloaded.
pub fn overloaded(reason: &str, retry_after: Duration) -> Status {
    let mut status = Status::from(Error::not_now(reason));
    let millis = u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX);
    status.metadata_mut().insert(RETRY_AFTER, MetadataValue::from(millis));
    status
}

/// The retry-after hint in the headers of a response, or the metadata of a [`Status`]. Its presence shows that the process
/// is running, and has refused the call because of load.
pub fn retry_after(headers: &http::HeaderMap) -> Option<Duration> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let code = match error.verdict {
            Verdict::No => Code::FailedPrecondition,
            Verdict::NotNow => Code::Unavailable,
            Verdict::Unknown => Code::Unknown,
        };
        let mut status = Status::new(code, error.reason);
        status.metadata_mut().insert(VERDICT, MetadataValue::from_static(error.verdict.as_str()));
        if !error.details.is_empty() {
            status.metadata_mut().insert_bin(DETAILS, MetadataValue::from_bytes(&error.details));
        }
        status
    }
}

impl From<&Status> for Verdict {
    fn from(status: &Status) -> Verdict {
        let stated = status.metadata().get(VERDICT).and_then(|value| value.to_str().ok()).and_then(Verdict::parse);
        stated.unwrap_or_else(|| match status.code() {
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated => Verdict::No,
            Code::ResourceExhausted => Verdict::NotNow,
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Verdict::Unknown,
        })
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        let verdict = Verdict::from(&status);
        let mut reason = status.message().to_owned();
        let mut source = std::error::Error::source(&status);
        while let Some(error) = source {
            let text = error.to_string();
            if !reason.contains(&text) {
                reason = format!("{reason}: {text}");
            }
            source = error.source();
        }
        let details = status.metadata().get_bin(DETAILS).and_then(|value| value.to_bytes().ok());
        Error { verdict, reason, details: details.unwrap_or_default().into() }
    }
}
