//! The syntax of `clouds.yaml`, `secure.yaml` and `clouds-public.yaml`. Pure.
//!
//! Options are read as the text that was written, so the passwords `007` and `1e3` are not numbers.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, Visitor};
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

/// The clouds of one file. Only the settings of a cloud that is used must have the right types.
#[derive(Default)]
pub struct CloudsFile {
    text: String,
    names: Vec<String>,
}

#[derive(Deserialize)]
struct Outline {
    #[serde(alias = "public-clouds")]
    clouds: Option<BTreeMap<String, IgnoredAny>>,
}

fn read<'de, S: DeserializeSeed<'de>>(text: &'de str, seed: S) -> Result<S::Value, SyntaxError> {
    // The last duplicate wins in Python. A tag is the start of an unquoted password, which would be lost.
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        reject_unsupported_tags: true,
        // Any number of clouds may share one anchor. The other limits bound the expansion.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };
    serde_saphyr::with_deserializer_from_str_with_options(text, options, |deserializer| seed.deserialize(deserializer))
        .map_err(|error| SyntaxError { line: error.location().map_or(1, |at| at.line()) })
}

impl CloudsFile {
    /// Parses YAML or JSON.
    pub fn parse(text: &str) -> Result<CloudsFile, SyntaxError> {
        let outline = read(text, PhantomData::<Option<Outline>>)?;
        let names = outline.and_then(|outline| outline.clouds).unwrap_or_default().into_keys().collect();
        Ok(CloudsFile { text: text.to_owned(), names })
    }

    /// The settings of the cloud `name`.
    pub fn find(&self, name: &str) -> Result<Option<Section>, SyntaxError> {
        if !self.names.iter().any(|known| known == name) {
            return Ok(None);
        }
        read(&self.text, Selector { name, is_in_clouds: false })
    }

    /// The names of all clouds.
    pub fn list_names(&self) -> Vec<&String> {
        self.names.iter().collect()
    }
}

/// Reads one cloud of a file, and skips everything else.
#[derive(Clone, Copy)]
struct Selector<'a> {
    name: &'a str,
    is_in_clouds: bool,
}

impl<'de> DeserializeSeed<'de> for Selector<'_> {
    type Value = Option<Section>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Section>, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Selector<'_> {
    type Value = Option<Section>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<Section>, A::Error> {
        let mut found = None;
        while let Some(key) = map.next_key::<String>()? {
            if self.is_in_clouds && key == self.name {
                found = map.next_value()?;
            } else if !self.is_in_clouds && ["clouds", "public-clouds"].contains(&key.as_str()) {
                found = map.next_value_seed(Selector { is_in_clouds: true, ..self })?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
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
