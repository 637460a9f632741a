//! The syntax of `clouds.yaml`, `secure.yaml` and `clouds-public.yaml`. Pure.
//!
//! Options are read as the text that was written, so the passwords `007` and `1e3` are not numbers.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

/// The options of a login, apart from [`CONNECTION_SUFFIXES`].
const OPTIONS: &str = "access_token access_token_type application_credential_id application_credential_name \
    application_credential_secret auth_methods auth_token auth_type auth_url cacert cert client_id client_secret code \
    default_domain default_domain_id default_domain_name domain_id domain_name identity_provider idp_otp_key key \
    openid_scope passcode password profile project_domain_id project_domain_name project_id project_name protocol \
    redirect_uri region_name tenant_id tenant_name token user_domain_id user_domain_name user_id user_name username";
/// The options of connections. Most can follow a service's type, as in `compute_endpoint_override`.
const CONNECTION_SUFFIXES: [&str; 7] =
    ["api_timeout", "endpoint", "endpoint_override", "endpoint_type", "insecure", "interface", "verify"];

/// Whether any command uses the option.
pub(crate) fn is_option(name: &str) -> bool {
    is_connection_option(name) || OPTIONS.split(' ').any(|known| known == name)
}

fn is_connection_option(name: &str) -> bool {
    CONNECTION_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Values by the name of their option.
pub type Options = BTreeMap<String, String>;

/// It omits the parser's message, which can quote a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid here: check its indentation, and quote a value that has special characters")]
pub struct SyntaxError {
    line: u64,
}

/// The clouds of one file.
#[derive(Default, Deserialize)]
pub struct CloudsFile {
    #[serde(alias = "public-clouds")]
    clouds: Option<BTreeMap<String, Option<Section>>>,
}

impl CloudsFile {
    /// Parses YAML or JSON.
    pub fn parse(text: &str) -> Result<CloudsFile, SyntaxError> {
        // The last duplicate wins in Python. A tag is the start of an unquoted password, which would be lost.
        let options =
            serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins, reject_unsupported_tags: true };
        let parsed = serde_saphyr::from_str_with_options::<Option<CloudsFile>>(text, options);
        let file = parsed.map_err(|error| SyntaxError { line: error.location().map_or(1, |at| at.line()) })?;
        Ok(file.unwrap_or_default())
    }

    /// The settings of the cloud `name`.
    pub fn find(&self, name: &str) -> Option<&Section> {
        self.clouds.as_ref()?.get(name)?.as_ref()
    }

    /// The names of all clouds.
    pub fn list_names(&self) -> Vec<&String> {
        self.clouds.iter().flat_map(BTreeMap::keys).collect()
    }
}

/// The settings of a cloud or a region, with those under `auth`.
#[derive(Clone, Default)]
pub struct Section {
    pub(crate) options: Options,
    pub(crate) regions: Vec<Region>,
}

impl Section {
    pub(crate) fn override_with(&mut self, other: &Section) {
        self.options.extend(other.options.clone());
        if !other.regions.is_empty() {
            self.regions.clone_from(&other.regions);
        }
    }
}

#[derive(Clone, Deserialize)]
pub(crate) struct Region {
    pub(crate) name: String,
    pub(crate) values: Option<Section>,
}

impl<'de> Deserialize<'de> for Section {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Section, D::Error> {
        deserializer.deserialize_map(SectionVisitor)
    }
}

struct SectionVisitor;

impl<'de> Visitor<'de> for SectionVisitor {
    type Value = Section;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of options")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Section, A::Error> {
        let mut section = Section::default();
        let mut auth: Option<Section> = None;
        while let Some(key) = map.next_key::<String>()? {
            let key = key.replace('-', "_");
            let mut value = None;
            match key.as_str() {
                "auth" => auth = map.next_value()?,
                "regions" => {
                    let entries: Option<Vec<RegionEntry>> = map.next_value()?;
                    section.regions = entries.into_iter().flatten().map(|entry| entry.0).collect();
                }
                "auth_methods" | "region_name" => value = Some(join_list(&map.next_value()?)),
                name if is_connection_option(name) => value = Some(join_list(&map.next_value()?)),
                name if is_option(name) => value = map.next_value()?,
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
            section.options.extend(value.filter(|value| !value.is_empty()).map(|value| (key, value)));
        }
        section.override_with(&auth.unwrap_or_default());
        Ok(section)
    }
}

/// A list in the form that it has in a variable.
fn join_list(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(join_list).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

/// A name, or a name with values. An untagged enum would convert the numbers in those values.
struct RegionEntry(Region);

impl<'de> Deserialize<'de> for RegionEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RegionEntry, D::Error> {
        deserializer.deserialize_any(RegionVisitor).map(RegionEntry)
    }
}

struct RegionVisitor;

impl<'de> Visitor<'de> for RegionVisitor {
    type Value = Region;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a region")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Region, E> {
        Ok(Region { name: name.to_owned(), values: None })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Region, A::Error> {
        Region::deserialize(MapAccessDeserializer::new(map))
    }
}
