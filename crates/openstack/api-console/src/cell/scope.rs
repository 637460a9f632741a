//! The extent of the audit log, usage and backup schedules that a visitor may read.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;

use crate::Console;
use crate::audience::Audience;
use crate::error::ConsoleError;
use crate::visitor::Visitor;

/// The whole cell for an operator, and the token's project for anyone else, also with the role `admin`.
pub(super) enum Scope {
    Cell,
    /// The project with this id.
    Project(String),
}

impl FromRequestParts<Arc<Console>> for Scope {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Scope, ConsoleError> {
        let visitor = Visitor::from_request_parts(parts, console).await?;
        match Audience::of(&visitor) {
            Audience::Operator => Ok(Scope::Cell),
            Audience::Tenant { project, .. } => Ok(Scope::Project(project.to_string())),
            Audience::Unprivileged => Err(ConsoleError::forbidden(
                "This needs the role reader in a project, and a login without access rules.",
            )),
        }
    }
}

impl Scope {
    /// The tenant's project. Fails if a tenant has `requested` another one.
    pub(super) fn tenant(&self, requested: &str) -> Result<Option<&str>, ConsoleError> {
        match self {
            Scope::Cell => Ok(None),
            Scope::Project(own) if requested.is_empty() || requested == own.as_str() => Ok(Some(own.as_str())),
            Scope::Project(_) => {
                Err(ConsoleError::forbidden("Only operators may select a project. Remove that filter."))
            }
        }
    }

    /// The response to a failed call about `subject`. A tenant does not get its cause, which may name hosts and files.
    pub(super) fn error(&self, subject: &str, error: rpc::Error) -> ConsoleError {
        match self {
            Scope::Cell => error.into(),
            Scope::Project(_) => ConsoleError::unavailable_to_tenant(subject, &error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operators_get_the_cause_of_an_outage() {
        let shown = |scope: Scope| scope.error("The report", rpc::Error::not_now("10.0.0.7:5001 is down")).1;
        assert!(shown(Scope::Cell).contains("10.0.0.7"));
        let to_tenant = shown(Scope::Project("shop".to_owned()));
        assert!(to_tenant.starts_with("The report is unavailable") && !to_tenant.contains("10.0.0.7"), "{to_tenant}");
    }
}
