//! The programs with settings of their own, and the names by which operators select them. Pure.

use identity::ops::neighbours::StackDomain;
use proto::operator::v1 as wire;

use super::error::RegistrationError;
use crate::setup::access::NAME_CHARS_MAX;

/// The second type of radosgw, as the Sovereign Cloud Stack names it.
pub(super) const S3_TYPE: &str = "object-store-s3";
/// The names of Heat's installation guide.
pub(super) const STACK_DOMAIN: StackDomain =
    StackDomain { name: "heat", admin: "heat_domain_admin", role: "heat_stack_user" };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Radosgw,
    Designate,
    Heat,
    Barbican,
    /// Any service that uses keystonemiddleware.
    Other,
}

struct KnownProgram {
    program: Program,
    service_type: &'static str,
    /// The first is the default.
    names: &'static [&'static str],
}

static KNOWN: [KnownProgram; 4] = [
    KnownProgram { program: Program::Radosgw, service_type: "object-store", names: &["radosgw", "rgw", "swift"] },
    KnownProgram { program: Program::Designate, service_type: "dns", names: &["designate"] },
    KnownProgram { program: Program::Heat, service_type: "orchestration", names: &["heat"] },
    KnownProgram { program: Program::Barbican, service_type: "key-manager", names: &["barbican"] },
];

impl Program {
    pub(super) fn for_type(service_type: &str) -> Program {
        KNOWN.iter().find(|known| known.service_type == service_type).map_or(Program::Other, |known| known.program)
    }
}

/// The name and the type of a service.
pub(super) struct ServiceName {
    pub(super) name: String,
    pub(super) service_type: String,
}

impl ServiceName {
    /// Completes the operator's words, in which a program's name and its type stand for each other.
    pub(super) fn resolve(
        name: &str,
        service_type: Option<&str>,
        registered: &[wire::Neighbour],
    ) -> Result<ServiceName, RegistrationError> {
        let word = parse_word(name)?;
        let stored = find_registered(&word, registered);
        let known = find_known(&word);
        let service_type = match service_type {
            Some(text) => parse_word(text)?,
            None => known
                .map(|known| known.service_type.to_owned())
                .or_else(|| stored.map(|it| it.r#type.clone()))
                .ok_or_else(|| RegistrationError::MissingType(word.clone()))?,
        };
        let default_name = known.filter(|known| known.service_type == word).map(|known| known.names[0]);
        let name = stored.map(|it| it.name.as_str()).or(default_name).unwrap_or(&word);
        // A stored name enters the settings too.
        parse_word(name)?;
        Ok(ServiceName {
            name: name.to_owned(),
            service_type: find_known(&service_type).map_or(service_type, |known| known.service_type.to_owned()),
        })
    }
}

/// The first service with this name, or else with this type.
pub(super) fn find_registered<'a>(word: &str, registered: &'a [wire::Neighbour]) -> Option<&'a wire::Neighbour> {
    let word = word.trim();
    let mut named = registered.iter().filter(|it| !it.name.is_empty());
    let by_name = named.clone().find(|it| it.name.eq_ignore_ascii_case(word));
    by_name.or_else(|| named.find(|it| it.r#type.eq_ignore_ascii_case(word)))
}

fn find_known(word: &str) -> Option<&'static KnownProgram> {
    KNOWN.iter().find(|known| known.service_type == word || known.names.contains(&word))
}

fn parse_word(text: &str) -> Result<String, RegistrationError> {
    let word = text.trim().to_ascii_lowercase();
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    let is_valid = is_plain && word.starts_with(char::is_alphanumeric) && word.len() <= NAME_CHARS_MAX;
    if is_valid { Ok(word) } else { Err(RegistrationError::Name(text.to_owned())) }
}
