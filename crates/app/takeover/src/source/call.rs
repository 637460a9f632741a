//! The description of a call, independent of the source's addresses and release. Plain data.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use url::form_urlencoded;

/// From this microversion on, Cinder's URLs need no project.
const OPTIONAL_PROJECT_VERSION: Microversion = Microversion(3, 67);

/// A service whose resources are imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// Keystone.
    Identity,
    /// Nova.
    Compute,
    /// Neutron.
    Network,
    /// Glance.
    Image,
    /// Cinder.
    Volume,
}

impl Service {
    pub(super) const ALL: [Service; 5] =
        [Service::Identity, Service::Compute, Service::Network, Service::Image, Service::Volume];

    /// Its types in catalogs and in the names of options, the preferred one first.
    pub(super) fn types(self) -> &'static [&'static str] {
        match self {
            Service::Identity => &["identity", "identityv3"],
            Service::Compute => &["compute", "computev21", "compute_legacy"],
            Service::Network => &["network"],
            Service::Image => &["image"],
            Service::Volume => &["block-storage", "volumev3", "block-store", "volumev2", "volume"],
        }
    }

    /// Its name in the microversion header.
    pub(super) fn short_type(self) -> &'static str {
        if self == Service::Volume { "volume" } else { self.types()[0] }
    }

    pub(super) fn version_path(self) -> &'static str {
        match self {
            Service::Identity | Service::Volume => "/v3",
            Service::Compute => "/v2.1",
            Service::Network => "/v2.0",
            Service::Image => "/v2",
        }
    }

    /// From Ussuri's newest microversion to the newest whose documents are translated.
    pub(super) fn microversions(self) -> Option<RangeInclusive<Microversion>> {
        match self {
            Service::Compute => Some(Microversion(2, 87)..=Microversion(2, 100)),
            Service::Volume => Some(Microversion(3, 60)..=Microversion(3, 70)),
            Service::Identity | Service::Network | Service::Image => None,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Service::Identity => "Keystone",
            Service::Compute => "Nova",
            Service::Network => "Neutron",
            Service::Image => "Glance",
            Service::Volume => "Cinder",
        })
    }
}

/// The major and the minor version of an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Microversion(pub u16, pub u16);

impl Microversion {
    pub(super) fn parse(text: &str) -> Option<Microversion> {
        text.split_once('.').and_then(|(major, minor)| Some(Microversion(major.parse().ok()?, minor.parse().ok()?)))
    }
}

impl fmt::Display for Microversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The receiver of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Core(Service),
    /// The service with this type in the catalog.
    Other(String),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Core(service) => write!(f, "{service}"),
            Target::Other(service_type) => write!(f, "{service_type:?}"),
        }
    }
}

/// A request without its method and body.
#[derive(Clone, Debug)]
#[must_use]
pub struct Call {
    pub(super) target: Target,
    path: String,
    pub(super) query: Vec<(String, String)>,
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) version: Option<Microversion>,
    /// `None`: it follows from the method.
    pub(super) is_repeatable: Option<bool>,
    pub(super) is_paged_by_offset: bool,
}

impl Call {
    /// `path` follows the service's version, and has no query.
    pub fn new(service: Service, path: impl Into<String>) -> Call {
        Call::with_target(Target::Core(service), &path.into())
    }

    /// A call of another service in the catalog. `path` starts with the version.
    pub fn other(service_type: &str, path: &str) -> Call {
        Call::with_target(Target::Other(service_type.to_owned()), path)
    }

    fn with_target(target: Target, path: &str) -> Call {
        Call {
            target,
            path: path.trim_start_matches('/').to_owned(),
            query: Vec::new(),
            headers: BTreeMap::new(),
            version: None,
            is_repeatable: None,
            is_paged_by_offset: false,
        }
    }

    /// A call of Keystone.
    pub fn identity(path: impl Into<String>) -> Call {
        Call::new(Service::Identity, path)
    }

    /// A call of Nova.
    pub fn compute(path: impl Into<String>) -> Call {
        Call::new(Service::Compute, path)
    }

    /// A call of Neutron.
    pub fn network(path: impl Into<String>) -> Call {
        Call::new(Service::Network, path)
    }

    /// A call of Glance.
    pub fn image(path: impl Into<String>) -> Call {
        Call::new(Service::Image, path)
    }

    /// A call of Cinder.
    pub fn volume(path: impl Into<String>) -> Call {
        Call::new(Service::Volume, path)
    }

    /// Appends a parameter.
    pub fn query(mut self, name: &str, value: impl ToString) -> Call {
        self.query.push((name.to_owned(), value.to_string()));
        self
    }

    /// Appends any text to the path, as one segment.
    pub fn segment(mut self, text: &str) -> Call {
        let encoded: String = form_urlencoded::byte_serialize(text.as_bytes()).collect();
        // A plus stands for a space only in a query.
        self.path = format!("{}/{}", self.path.trim_end_matches('/'), encoded.replace('+', "%20"));
        self
    }

    /// Demands exactly this microversion.
    pub fn version(mut self, version: Microversion) -> Call {
        self.version = Some(version);
        self
    }

    /// Declares that a second execution of this `POST` or `PATCH` is harmless.
    pub fn repeatable(mut self) -> Call {
        self.is_repeatable = Some(true);
        self
    }

    /// Returns an unknown outcome at once, whatever the method.
    pub fn once(mut self) -> Call {
        self.is_repeatable = Some(false);
        self
    }

    /// Sets a header, whose name is in lower case.
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Call {
        self.headers.insert(name, value.into());
        self
    }

    /// Makes Neutron refuse the change with 412, unless the resource has this revision.
    pub fn if_match(self, revision: u64) -> Call {
        self.header("if-match", format!("revision_number={revision}"))
    }

    /// Declares a list that the service cuts off without a link to the next page.
    pub fn by_offset(mut self) -> Call {
        self.is_paged_by_offset = true;
        self
    }

    /// Whether the path is that of the collection, with or without details.
    pub(super) fn lists(&self, service: Service, collection: &str) -> bool {
        self.target == Target::Core(service) && self.path.trim_end_matches("/detail") == collection
    }

    /// Whether the URL would be that of another resource.
    pub(super) fn has_dot_segment(&self) -> bool {
        self.path.split('/').any(|segment| matches!(segment, "." | ".."))
    }

    /// The path below the service's unversioned endpoint.
    pub(super) fn expand_path(&self, project_id: &str, newest: Option<Microversion>) -> String {
        match self.target {
            // A later Cinder needs none, and without authentication it even refuses the token's project.
            // The default types have never needed one.
            Target::Core(Service::Volume)
                if newest < Some(OPTIONAL_PROJECT_VERSION) && self.path != "default-types" =>
            {
                format!("/v3/{project_id}/{}", self.path)
            }
            Target::Core(service) => format!("{}/{}", service.version_path(), self.path),
            Target::Other(_) => format!("/{}", self.path),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{} of {}", self.path, self.target)
    }
}
