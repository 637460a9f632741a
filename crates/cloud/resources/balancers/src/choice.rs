//! Attributes that take one of a few values, with Octavia's names. The names are persisted.
//!
//! Parsing distinguishes a value that Octavia has and this cloud lacks from one that is invalid everywhere.

pub use node_spec::balancer::{
    Algorithm, Comparison, HttpMethod, ListenerProtocol, MonitorType, PoolProtocol, RuleType,
};

use crate::error::BalancerError;
use crate::tls::{AlpnProtocol, ClientAuthentication, TlsVersion};

/// An attribute that takes one of a few values.
pub trait Choice: Copy + 'static {
    /// The attribute, for errors.
    const ATTRIBUTE: &'static str;
    /// The supported values.
    const VALUES: &'static [Self];
    /// The names of Octavia's other values.
    const UNSUPPORTED: &'static [&'static str];

    /// Its name in the API.
    fn api_name(self) -> &'static str;

    /// The names of the supported values.
    fn names() -> Vec<&'static str> {
        Self::VALUES.iter().map(|value| value.api_name()).collect()
    }

    /// The value with this name.
    fn parse(name: &str) -> Result<Self, BalancerError> {
        Self::VALUES.iter().copied().find(|value| value.api_name() == name).ok_or_else(|| {
            let (attribute, fix) = (Self::ATTRIBUTE, format!("Use one of: {}.", Self::names().join(", ")));
            if Self::UNSUPPORTED.contains(&name) {
                BalancerError::Unsupported(format!("The {attribute} {name} is not supported by this cloud. {fix}"))
            } else {
                let name: String = name.chars().take(64).collect();
                BalancerError::Invalid(format!("'{name}' is not a valid {attribute}. {fix}"))
            }
        })
    }
}

macro_rules! choice {
    ($type:ident, $attribute:literal $(, $unsupported:literal)*) => {
        impl Choice for $type {
            const ATTRIBUTE: &'static str = $attribute;
            const VALUES: &'static [$type] = $type::ALL;
            const UNSUPPORTED: &'static [&'static str] = &[$($unsupported),*];

            fn api_name(self) -> &'static str {
                self.name()
            }
        }
    };
}

macro_rules! named {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $name:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type {
            $(#[doc = concat!("`", $name, "`")] $variant,)+
        }

        impl $type {
            /// All values.
            pub const ALL: &'static [$type] = &[$($type::$variant),+];

            /// Its name in the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)+
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

named! {
    /// The provider that a request names. All behave alike.
    Provider {
        Amphora = "amphora",
        Octavia = "octavia",
        Ovn = "ovn",
    }
}

named! {
    /// The type of session persistence.
    PersistenceType {
        SourceIp = "SOURCE_IP",
        HttpCookie = "HTTP_COOKIE",
        AppCookie = "APP_COOKIE",
    }
}

named! {
    /// The version of an HTTP health check.
    HttpVersion {
        Http10 = "1.0",
        Http11 = "1.1",
    }
}

named! {
    /// The type of an L7 policy's action.
    ActionType {
        Reject = "REJECT",
        RedirectToPool = "REDIRECT_TO_POOL",
        RedirectToUrl = "REDIRECT_TO_URL",
        RedirectPrefix = "REDIRECT_PREFIX",
    }
}

named! {
    /// Whether the node has applied the last change of an object.
    ProvisioningStatus {
        Active = "ACTIVE",
        PendingCreate = "PENDING_CREATE",
        PendingUpdate = "PENDING_UPDATE",
        PendingDelete = "PENDING_DELETE",
        Error = "ERROR",
    }
}

named! {
    /// Whether an object serves traffic.
    OperatingStatus {
        Online = "ONLINE",
        Offline = "OFFLINE",
        Draining = "DRAINING",
        Degraded = "DEGRADED",
        Error = "ERROR",
        NoMonitor = "NO_MONITOR",
    }
}

choice!(Provider, "provider");
choice!(ListenerProtocol, "listener protocol", "SCTP", "PROMETHEUS");
choice!(PoolProtocol, "pool protocol", "SCTP");
choice!(Algorithm, "lb_algorithm");
choice!(PersistenceType, "session persistence type");
choice!(MonitorType, "health monitor type", "SCTP");
choice!(HttpMethod, "http_method");
choice!(HttpVersion, "http_version");
choice!(ActionType, "L7 policy action");
choice!(RuleType, "L7 rule type");
choice!(Comparison, "compare_type");
choice!(TlsVersion, "TLS version");
choice!(AlpnProtocol, "ALPN protocol");
choice!(ClientAuthentication, "client_authentication");
