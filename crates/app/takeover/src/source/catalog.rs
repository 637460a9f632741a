//! Selects one endpoint for each service of the source, from Keystone's catalog and the settings. Pure.
//!
//! Endpoints are stored without their version and project, since catalogs have every combination of the two.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use url::Url;

use super::call::{Service, Target};
use super::error::SourceError;

pub(super) type Cloud = api_client::cloud::Cloud<AuthUrl>;

/// Keystone's unversioned endpoint.
#[derive(PartialEq, Eq)]
pub(super) struct AuthUrl(pub(super) Url);

#[derive(Debug, thiserror::Error)]
#[error("write it as https://HOST:PORT/PATH, without a user or password")]
pub(super) struct InvalidUrl;

impl FromStr for AuthUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<AuthUrl, InvalidUrl> {
        parse_endpoint(text).map(AuthUrl)
    }
}

impl fmt::Display for AuthUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", append(&self.0, "/v3"))
    }
}

/// Removes the version, and the rest of the path after it.
pub(super) fn parse_endpoint(text: &str) -> Result<Url, InvalidUrl> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    let mut url = Url::parse(&format!("{scheme}{}", text.trim())).map_err(|_| InvalidUrl)?;
    // URLs appear in messages.
    if !matches!(url.scheme(), "http" | "https") || !url.username().is_empty() || url.password().is_some() {
        return Err(InvalidUrl);
    }
    let mut segments: Vec<&str> = url.path().split('/').filter(|segment| !segment.is_empty()).collect();
    let is_version = |segment: &&str| segment.strip_prefix('v').is_some_and(|number| number.parse::<f32>().is_ok());
    segments.truncate(segments.iter().rposition(is_version).unwrap_or(usize::MAX));
    let path = segments.join("/");
    url.set_path(&path);
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

/// `path` starts with a slash.
pub(super) fn append(root: &Url, path: &str) -> Url {
    let mut url = root.clone();
    url.set_path(&format!("{}{path}", root.path().trim_end_matches('/')));
    url
}

/// One endpoint of the catalog.
struct Entry<'a> {
    service_type: &'a str,
    region: Option<&'a str>,
    interface: &'a str,
    url: &'a str,
}

pub(super) struct Catalog {
    /// `None` for a service without a usable endpoint. It must not look absent, because it has resources.
    endpoints: BTreeMap<Target, Option<Url>>,
    pub(super) region: Option<String>,
    pub(super) other_regions: Vec<String>,
    pub(super) fingerprint: String,
}

impl Catalog {
    pub(super) fn read(catalog: &Value, cloud: &Cloud) -> Result<Catalog, SourceError> {
        let services = catalog.as_array().map_or(&[][..], Vec::as_slice);
        let mut entries: Vec<Entry<'_>> = services.iter().flat_map(list_entries).collect();
        let compute = entries.iter().filter(|entry| entry.service_type == "compute");
        let regions: BTreeSet<&str> = compute.filter_map(|entry| entry.region).collect();
        let region = select_region(&regions, cloud)?;
        entries.retain(|entry| region.is_none() || entry.region.is_none() || entry.region == region);

        let mut endpoints = BTreeMap::new();
        for service in Service::ALL {
            let types = service.types();
            // Keystone is known to be reachable at the address of the login.
            let fixed =
                find_override(types, cloud)?.or_else(|| (service == Service::Identity).then(|| cloud.url.0.clone()));
            if fixed.is_some() || entries.iter().any(|entry| types.contains(&entry.service_type)) {
                endpoints.insert(Target::Core(service), fixed.or_else(|| select_endpoint(&entries, types, cloud)));
            }
            entries.retain(|entry| !types.contains(&entry.service_type));
        }
        for entry in &entries {
            let types = [entry.service_type];
            let url = find_override(&types, cloud)?.or_else(|| select_endpoint(&entries, &types, cloud));
            endpoints.insert(Target::Other(entry.service_type.to_owned()), url);
        }
        // Deployment tools recreate endpoints when an address changes, but not services. A templated catalog has no ids.
        let nova = services.iter().filter(|service| service["type"] == "compute");
        let id = nova.filter_map(|service| service["id"].as_str()).min().unwrap_or(cloud.url.0.as_str());
        Ok(Catalog {
            endpoints,
            region: region.map(str::to_owned),
            other_regions: regions.into_iter().filter(|other| Some(*other) != region).map(str::to_owned).collect(),
            fingerprint: format!("{}/{id}", region.unwrap_or_default()),
        })
    }

    pub(super) fn contains(&self, target: &Target) -> bool {
        self.endpoints.contains_key(target)
    }

    pub(super) fn locate(&self, target: &Target) -> Result<&Url, SourceError> {
        let url = self.endpoints.get(target).and_then(Option::as_ref);
        url.ok_or_else(|| SourceError::NoEndpoint { name: target.to_string() })
    }

    pub(super) fn list_urls(&self) -> impl Iterator<Item = &Url> {
        self.endpoints.values().flatten()
    }

    pub(super) fn list_others(&self) -> Vec<&str> {
        let others = self.endpoints.keys().filter_map(|target| match target {
            Target::Core(_) => None,
            Target::Other(service_type) => Some(service_type.as_str()),
        });
        others.collect()
    }
}

fn list_entries(service: &Value) -> impl Iterator<Item = Entry<'_>> {
    service["endpoints"].as_array().into_iter().flatten().map(move |endpoint| Entry {
        service_type: service["type"].as_str().unwrap_or_default(),
        region: endpoint["region_id"].as_str().or(endpoint["region"].as_str()),
        interface: endpoint["interface"].as_str().unwrap_or_default(),
        url: endpoint["url"].as_str().unwrap_or_default(),
    })
}

/// OpenStack's clients use any region if none is named. That could combine the servers of one with the disks of another.
fn select_region<'a>(regions: &BTreeSet<&'a str>, cloud: &'a Cloud) -> Result<Option<&'a str>, SourceError> {
    match cloud.get("region_name") {
        Some(name) if regions.is_empty() || regions.contains(name) => Ok(Some(name)),
        None if regions.len() < 2 => Ok(regions.first().copied()),
        _ => Err(SourceError::Settings {
            cause: format!("{} has the regions {regions:?}: set region_name to one of them", cloud.source),
        }),
    }
}

/// The value of an option such as `compute_interface`.
fn find_option<'a>(types: &[&str], suffixes: [&str; 2], cloud: &'a Cloud) -> Option<&'a str> {
    let mut names = types.iter().flat_map(|name| suffixes.map(|suffix| format!("{}_{suffix}", name.replace('-', "_"))));
    names.find_map(|name| cloud.get(&name))
}

fn find_override(types: &[&str], cloud: &Cloud) -> Result<Option<Url>, SourceError> {
    let url = find_option(types, ["endpoint_override", "endpoint"], cloud).map(parse_endpoint).transpose();
    url.map_err(|error| SourceError::Settings {
        cause: format!("{} has an unusable endpoint_override for {}: {error}", cloud.source, types[0]),
    })
}

fn select_endpoint(entries: &[Entry<'_>], types: &[&str], cloud: &Cloud) -> Option<Url> {
    let options = ["interface", "endpoint_type"];
    let interfaces = find_option(types, options, cloud).or(cloud.find_any(&options)).unwrap_or("public");
    let entry = interfaces.to_lowercase().split(',').find_map(|interface| {
        // `publicURL` is the spelling of Keystone's second version.
        let interface = interface.trim().trim_end_matches("url");
        let find =
            |name: &&str| entries.iter().find(|entry| entry.service_type == *name && entry.interface == interface);
        types.iter().find_map(find)
    })?;
    parse_endpoint(entry.url).ok()
}
