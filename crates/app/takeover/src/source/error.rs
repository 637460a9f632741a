//! The errors of the source's client. None contains a credential.

use std::time::Duration;

use super::call::{Microversion, Service};
use crate::cell::CellError;

/// The reason why a call of the source has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// `clouds.yaml`, or a file that it names, is unusable.
    #[error("cannot use the source's settings: {cause}")]
    Settings {
        /// The reason.
        cause: String,
    },
    /// Keystone has refused the credentials.
    #[error(
        "the source refuses the login with {settings} (HTTP {status}). Check the user, the project, their domains and the secret. \
         With a second factor, use an application credential"
    )]
    LoginRefused {
        /// The origin of the credentials.
        settings: String,
        /// The HTTP status.
        status: u16,
    },
    /// The credentials would show only a part of the cloud.
    #[error(
        "the source's credentials are not an administrator's, so its lists would be incomplete: {cause}. Use an account with \
         the role admin, and set project_name"
    )]
    NotAdministrator {
        /// The reason.
        cause: String,
    },
    /// The credentials are for a cell.
    #[error("{settings} is a Mainstay cell. Name the OpenStack cloud as the source")]
    IsCell {
        /// The origin of the credentials.
        settings: String,
    },
    /// A service is older than Ussuri.
    #[error(
        "the source's {service} offers microversion {newest}, but the import needs {needed}. Upgrade it to Ussuri or later"
    )]
    TooOld {
        /// The service.
        service: Service,
        /// Its newest microversion.
        newest: Microversion,
        /// Ussuri's.
        needed: Microversion,
    },
    /// The catalog has no usable address of a service.
    #[error(
        "the source's catalog has no usable endpoint of {name}. Correct region_name or interface in clouds.yaml, or set \
         TYPE_endpoint_override"
    )]
    NoEndpoint {
        /// The service.
        name: String,
    },
    /// The source has not executed the last attempt.
    #[error("the source refuses {request}: {message} (HTTP {status})")]
    Refused {
        /// The request.
        request: String,
        /// The HTTP status.
        status: u16,
        /// The service's explanation.
        message: String,
    },
    /// Every attempt has failed. One of a repeatable request may have been executed.
    #[error(
        "the source does not answer {request}: {cause}. Check the address and the service, then repeat the command"
    )]
    Unavailable {
        /// The request.
        request: String,
        /// The reason.
        cause: String,
    },
    /// A request that is not repeatable may have been executed.
    #[error("the outcome of {request} in the source is unknown: {cause}. Repeat the command")]
    UnknownOutcome {
        /// The request.
        request: String,
        /// The reason.
        cause: String,
    },
    /// A response is not the one that the API defines.
    #[error("the source's response to {request} is unusable: {cause}")]
    Malformed {
        /// The request.
        request: String,
        /// The reason.
        cause: String,
    },
    /// A list may lack entries.
    #[error("the source's list {request} is incomplete: {cause}")]
    Incomplete {
        /// The request.
        request: String,
        /// The reason.
        cause: String,
    },
    /// A resource has not reached a state.
    #[error("waited {} s for {what} in the source. Check it there, then repeat the command", .limit.as_secs())]
    TimedOut {
        /// The awaited condition.
        what: String,
        /// The duration of the wait.
        limit: Duration,
    },
    /// The guard has not permitted a change.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// A read-only client was asked for a change.
    #[error("{request} was not sent, because this command only reads the source")]
    ReadOnly {
        /// The request.
        request: String,
    },
}

impl SourceError {
    /// The HTTP status of a refusal.
    pub fn status(&self) -> Option<u16> {
        if let SourceError::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// The error for a response that lacks a member, or has an impossible value.
    pub fn malformed(request: impl ToString, cause: impl ToString) -> SourceError {
        SourceError::Malformed { request: request.to_string(), cause: cause.to_string() }
    }

    pub(super) fn from_settings(error: anyhow::Error) -> SourceError {
        SourceError::Settings { cause: format!("{error:#}") }
    }
}
