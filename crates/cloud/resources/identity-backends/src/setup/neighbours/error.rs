//! The causes for which `mainstay service` fails.

use identity::ops::neighbours::NeighbourError;

use crate::setup::error::SetupError;

/// The messages are for operators. None repeats a URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub(in crate::setup) enum RegistrationError {
    #[error("{0:?} cannot name a service or its type. Use 1 to 64 letters, digits, dots, hyphens and underscores")]
    Name(String),
    #[error("the type of {0:?} is unknown. Name radosgw, designate, heat or barbican, or add --type")]
    MissingType(String),
    #[error("the service has no endpoint yet. Add --url with the address that tenants use")]
    MissingUrl,
    #[error("the URL is invalid: {0}. Write it as https://HOST[:PORT][/PATH]")]
    UrlSyntax(#[from] url::ParseError),
    #[error("the URL has {0}. Write the address that clients use, as https://HOST[:PORT][/PATH]")]
    UrlPart(&'static str),
    #[error("{0} has a character that the service's configuration file cannot hold. Avoid \\, \" and, for radosgw, $")]
    Unwritable(&'static str),
    #[error("the API's CA certificates cannot be read: {0}")]
    Certificates(std::io::Error),
    #[error("there is no service {0:?} beside the cell. `mainstay service list` names them")]
    UnknownService(String),
    #[error(
        "tenants would lose access to their secrets in Barbican; running load balancers retain their certificates. Let \
         tenants save their secrets, then add --force"
    )]
    SecretsAtRisk,
    #[error("the trusts of all stacks would be deleted with Heat's user. Delete the stacks, then add --force")]
    StacksAtRisk,
    #[error(transparent)]
    Records(#[from] NeighbourError),
}

impl From<identity::Error> for RegistrationError {
    fn from(error: identity::Error) -> RegistrationError {
        RegistrationError::Records(error.into())
    }
}

impl From<RegistrationError> for rpc::Error {
    fn from(error: RegistrationError) -> rpc::Error {
        if let RegistrationError::Records(NeighbourError::Identity(cause)) = error {
            return SetupError::from(cause).into();
        }
        rpc::Error::no(telemetry::problems::printable(&error.to_string()))
    }
}
