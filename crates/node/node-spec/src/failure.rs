//! A failure on its way from a driver or a workflow step to the API: a text for operators, and a code for tenants.
//!
//! Messages store the two in neighbouring fields. Release 0.2.0 and older write only the text, and drop the code when they
//! rewrite a record.
//!
//! Out of scope: the tenants' messages, and the classification of texts without a code. Both are in `user-error`.

use std::fmt;
use std::ops::Deref;

use prost::Message;
pub use proto::failure::v1::{Cause, FailureCode};

/// A larger cause is reduced to its code.
const CAUSE_BYTES_MAX: usize = 1024;

/// A [`Failure`] with a [`FailureCode`] and a formatted text: `failure!(NoSpace, "cannot copy {file}")`. The values of the
/// tenant's message follow the code: `failure!(PortInUse(id), "…")`. A wrong number of them does not compile.
#[macro_export]
macro_rules! failure {
    ($code:ident $(($($value:expr),+))?, $($text:tt)+) => {{
        let values: [String; $crate::Failure::value_count($crate::FailureCode::$code)] = [$($($value.to_string()),+)?];
        $crate::Failure::with_values($crate::FailureCode::$code, &values, format!($($text)+))
    }};
}

/// Why an action has failed. It is displayed as its text, and dereferences to it.
///
/// A plain text converts to a failure with [`FailureCode::General`]. So add context with [`Failure::reworded`]: `format!`
/// alone loses the code.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Failure {
    text: String,
    /// `None`: the writer sent no code. Boxed, because most results and several records have space for a failure.
    cause: Option<Box<Cause>>,
}

// A cause has no floating-point field.
impl Eq for Failure {}

impl Failure {
    /// A failure whose code takes no values.
    pub fn new(code: FailureCode, text: impl Into<String>) -> Failure {
        Failure::with_values(code, &[], text.into())
    }

    /// The constructor behind [`failure!`](crate::failure!).
    pub fn with_values(code: FailureCode, values: &[String], text: String) -> Failure {
        Failure::from_fields(text, Some(Cause { code: code.into(), values: values.to_vec(), ..Cause::default() }))
    }

    /// The number of values in the tenant's message for `code`.
    pub const fn value_count(code: FailureCode) -> usize {
        if matches!(
            code,
            FailureCode::FlavorDiskTooSmall
                | FailureCode::VolumeTooSmall
                | FailureCode::ImageSizeMismatch
                | FailureCode::DiskTooLarge
        ) {
            return 2;
        }
        matches!(
            code,
            FailureCode::VolumeHintsExcludeHost
                | FailureCode::DiskIsVolume
                | FailureCode::ImageNotFound
                | FailureCode::ImageTooLarge
                | FailureCode::TooManyDevices
                | FailureCode::VolumeReleaseTimeout
                | FailureCode::NicReleaseTimeout
                | FailureCode::AddressInUse
                | FailureCode::MacInUse
                | FailureCode::PortInUse
                | FailureCode::NetworkWithoutSubnet
                | FailureCode::NoSubnetForPort
                | FailureCode::AddressOutsideSubnets
                | FailureCode::NetworkNotFound
                | FailureCode::PortNotFound
                | FailureCode::SubnetNotFound
                | FailureCode::SecurityGroupNotFound
        ) as usize
    }

    /// Reads the two fields of a message. A code of a later release is retained.
    pub fn from_fields(text: String, cause: Option<Cause>) -> Failure {
        // A node may send any cause, and records have a limited size.
        let bounded = |cause: Cause| {
            if cause.encoded_len() > CAUSE_BYTES_MAX { Cause { code: cause.code, ..Cause::default() } } else { cause }
        };
        Failure { text, cause: cause.map(bounded).map(Box::new) }
    }

    /// The same for a message in which an empty text means success.
    pub fn from_optional_fields(text: String, cause: Option<Cause>) -> Option<Failure> {
        (!text.is_empty()).then(|| Failure::from_fields(text, cause))
    }

    /// The two fields of a message.
    pub fn into_fields(self) -> (String, Option<Cause>) {
        (self.text, self.cause.map(|cause| *cause))
    }

    /// Reads the reason and the details of a failed call. Unreadable details count as an unknown code.
    pub fn from_details(text: String, details: &[u8]) -> Failure {
        Failure::from_fields(text, (!details.is_empty()).then(|| Cause::decode(details).unwrap_or_default()))
    }

    /// The details for a failed call.
    pub fn to_details(&self) -> Vec<u8> {
        self.cause.as_deref().map(Cause::encode_to_vec).unwrap_or_default()
    }

    /// The code with its values; `None` if the writer sent none.
    pub fn cause(&self) -> Option<Cause> {
        self.cause.as_deref().cloned()
    }

    /// The code; `Unspecified` if it is missing or unknown.
    pub fn code(&self) -> FailureCode {
        self.cause.as_deref().map_or(FailureCode::Unspecified, Cause::code)
    }

    /// The same cause with another text. That must quote the old text, which is all that an earlier release reads.
    #[must_use]
    pub fn reworded(&self, text: String) -> Failure {
        Failure { text, cause: self.cause.clone() }
    }

    /// Replaces the general code with `code`. A specific one is retained.
    #[must_use]
    pub fn or_code(self, code: FailureCode) -> Failure {
        if self.code() == FailureCode::General { Failure::new(code, self.text) } else { self }
    }

    /// Shortens the text to at most `bytes_max`.
    pub fn truncate(&mut self, bytes_max: usize) {
        self.text.truncate(self.text.floor_char_boundary(bytes_max));
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl Deref for Failure {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Failure {
        Failure::new(FailureCode::General, text)
    }
}

/// Converts errors that have no message for tenants.
macro_rules! general {
    ($($source:ty),+) => {$(
        impl From<$source> for Failure {
            fn from(source: $source) -> Failure {
                source.to_string().into()
            }
        }
    )+};
}

general!(&str, crate::DecodeError, prost::DecodeError, std::num::TryFromIntError, world::ids::BadId);
