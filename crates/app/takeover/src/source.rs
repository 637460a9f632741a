//! The blocking client of the source cloud, shared by threads.
//!
//! A call succeeds, or its error says whether the source may have executed it. A list is complete, or an error.
//! Out of scope: the meaning of resources.

mod call;
mod catalog;
mod error;
mod paging;
mod parallel;
mod session;
mod settings;
#[cfg(test)]
mod tests;
mod transport;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_client::https::{ApiResponse, is_confidential};
use http::Method;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::call::Target;
pub use self::call::{Call, Microversion, Service};
use self::catalog::Catalog;
pub use self::error::SourceError;
pub(crate) use self::parallel::THREADS_MAX;
pub use self::parallel::{parallel_map, parallel_map_on};
use self::session::Session;
use self::settings::Settings;
pub use self::transport::{Download, Guard};
use self::transport::{Request, Transport};

/// A wait polls after a tenth of the time that it has lasted, within these bounds. Some waits are part of the downtime.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(1);

/// Whether a client may change the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It sends only `GET`, apart from the login.
    ReadOnly,
    /// It sends any request.
    ReadWrite,
}

/// The operator's selection of the source.
#[derive(Clone, Debug)]
pub struct SourceOptions {
    /// Its name in `clouds.yaml`. The default is the environment's cloud, or else the file's only one.
    pub cloud: Option<String>,
    /// Replaces the usual `clouds.yaml`.
    pub file: Option<PathBuf>,
    /// One of its regions.
    pub region: Option<String>,
    /// Whether it may be changed.
    pub access: Access,
}

/// The cloud, and the scope of the login.
#[derive(Clone, Debug)]
pub struct Login {
    /// The scope of the token. Disabling this project revokes the token.
    pub project_id: String,
    /// Keystone's address, with `/v3`.
    pub auth_url: String,
    /// The region of the endpoints.
    pub region: Option<String>,
}

/// A client that is logged in to the source as an administrator.
#[derive(Clone)]
pub struct Source {
    transport: Arc<Transport>,
    session: Arc<Session>,
    catalog: Arc<Catalog>,
    guard: Option<Guard>,
    login: Login,
    access: Access,
    warnings: Vec<String>,
    microversions: Arc<Mutex<BTreeMap<Service, Microversion>>>,
    extensions: Arc<Mutex<Option<Vec<Value>>>>,
}

impl Source {
    /// Logs in, and checks that the cloud can be taken over with these credentials.
    pub fn open(options: &SourceOptions) -> Result<Source, SourceError> {
        let settings = Settings::load(options)?;
        let transport = Transport::new(settings.trust.clone(), settings.timeout);
        let session = Session::open(&transport, &settings)?;
        let project_id = session.require_administrator()?.to_owned();
        let catalog = Catalog::read(&session.description["catalog"], &settings.cloud)?;

        let login = Login { project_id, region: catalog.region.clone(), auth_url: settings.cloud.url.to_string() };
        let source = Source {
            warnings: collect_warnings(&settings, &catalog),
            transport: Arc::new(transport),
            session: Arc::new(session),
            catalog: Arc::new(catalog),
            guard: None,
            login,
            access: options.access,
            microversions: Arc::default(),
            extensions: Arc::default(),
        };
        source.check_rights()?;
        Ok(source)
    }

    /// A service's policy can define administrators differently, and would then shorten its lists without an error.
    /// These calls fail instead.
    fn check_rights(&self) -> Result<(), SourceError> {
        let mut probes = vec![Call::compute("os-services"), Call::network("quotas")];
        probes.extend(self.has_service(Service::Volume).then(|| Call::volume("os-services")));
        let checked = parallel_map(&probes, |probe| match self.find(probe.clone()) {
            Err(SourceError::Refused { request, status: 401 | 403, .. }) => {
                Err(SourceError::NotAdministrator { cause: format!("{request} is forbidden") })
            }
            result => result,
        });
        checked.map(drop)
    }

    /// A client that calls `guard` before each attempt to change the source. A pause between attempts can last minutes,
    /// in which another run may have replaced this one.
    pub fn with_guard(&self, guard: Guard) -> Source {
        Source { guard: Some(guard), ..self.clone() }
    }

    /// A client that acts as another user, in the project with this id.
    pub fn log_in_as(&self, user: &str, password: &str, project: &str) -> Result<Source, SourceError> {
        let proof = json!({ "methods": ["password"], "password": { "user": { "id": user, "password": password } } });
        let credentials = json!({ "auth": { "identity": proof, "scope": { "project": { "id": project } } } });
        let session = Arc::new(self.session.reopen(&self.transport, &credentials, format!("the user {user}"))?);
        Ok(Source { session, login: Login { project_id: project.to_owned(), ..self.login.clone() }, ..self.clone() })
    }

    /// Identifies the cloud and the region, under whichever address they are reached.
    pub fn fingerprint(&self) -> &str {
        &self.catalog.fingerprint
    }

    /// The project of the token.
    pub fn project_id(&self) -> &str {
        &self.login.project_id
    }

    /// The cloud, and the scope of the login.
    pub fn login(&self) -> &Login {
        &self.login
    }

    /// Risks of the connection and of the cloud's layout, for the operator.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether the region has the service.
    pub fn has_service(&self, service: Service) -> bool {
        self.catalog.contains(&Target::Core(service))
    }

    /// The types of the region's services that are no [`Service`].
    pub fn list_other_services(&self) -> Vec<&str> {
        self.catalog.list_others()
    }

    /// Whether Neutron has the extension.
    pub fn has_extension(&self, alias: &str) -> Result<bool, SourceError> {
        let mut extensions = self.extensions.lock();
        if extensions.is_none() {
            *extensions = Some(self.list(Call::network("extensions"), "extensions")?);
        }
        Ok(extensions.iter().flatten().any(|extension| extension["alias"] == alias))
    }

    /// The microversion of calls that name none: the newest that both sides know.
    pub(crate) fn microversion(&self, service: Service) -> Result<Option<Microversion>, SourceError> {
        let Some(known) = service.microversions() else { return Ok(None) };
        let mut microversions = self.microversions.lock();
        if let Some(version) = microversions.get(&service) {
            return Ok(Some(*version));
        }
        let newest = self.discover_microversion(service)?;
        if newest < *known.start() {
            return Err(SourceError::TooOld { service, newest, needed: *known.start() });
        }
        Ok(Some(*microversions.entry(service).or_insert(newest.min(*known.end()))))
    }

    fn discover_microversion(&self, service: Service) -> Result<Microversion, SourceError> {
        let root = self.catalog.locate(&Target::Core(service))?;
        let discover = |path: &str| {
            let request = Request::get(catalog::append(root, &format!("{path}/")));
            let body = self.fetch(&request)?.body;
            let versions = body["versions"].as_array().into_iter().flatten().chain([&body["version"]]);
            let numbers = versions.map(|version| &version["version"]);
            let newest = numbers.filter_map(|number| Microversion::parse(number.as_str()?)).max();
            newest.ok_or_else(|| SourceError::malformed(&request, format!("it names no microversion of {service}")))
        };
        match discover(service.version_path()) {
            // A proxy may forward only one of the two documents.
            Err(SourceError::Refused { .. } | SourceError::Malformed { .. }) => discover(""),
            result => result,
        }
    }

    /// The body of a `GET`.
    pub fn get(&self, call: Call) -> Result<Value, SourceError> {
        self.send(Method::GET, &call, None)
    }

    /// Like `get`, for a type that depends on the order of an object's members, which a `Value` loses.
    pub fn decode<T: DeserializeOwned>(&self, call: Call) -> Result<T, SourceError> {
        let request = self.build_request(Method::GET, &call, None)?;
        self.session.authorize(&self.transport, &request, |request| self.transport.decode(request))
    }

    /// Like `get`, with `None` if the service reports that the resource does not exist.
    pub fn find(&self, call: Call) -> Result<Option<Value>, SourceError> {
        // No URL addresses a key pair named `..`, and a tenant's choice of that name must not fail the whole read.
        if call.has_dot_segment() {
            return Ok(None);
        }
        allow_absence(self.get(call))
    }

    /// The entries under `key` of all pages.
    pub fn list(&self, call: Call, key: &str) -> Result<Vec<Value>, SourceError> {
        self.list_all(&[call], key)
    }

    /// One list for each of the `values` of the parameter `filter`, concatenated.
    pub fn list_by(&self, call: Call, key: &str, filter: &str, values: &[String]) -> Result<Vec<Value>, SourceError> {
        let calls: Vec<Call> = values.iter().map(|value| call.clone().query(filter, value)).collect();
        self.list_all(&calls, key)
    }

    fn list_all(&self, calls: &[Call], key: &str) -> Result<Vec<Value>, SourceError> {
        let lists = parallel_map(calls, |call| paging::read_list(call, key, &|page| self.get(page)))?;
        let entries: Vec<Value> = lists.into_iter().flatten().collect();
        if let Some(call) = calls.first().filter(|call| call.lists(Service::Compute, "servers")) {
            let services = self.list(Call::compute("os-services"), "services")?;
            paging::require_all_cells(call, &entries, &services)?;
        }
        Ok(entries)
    }

    /// Sends a `POST`. After an unknown outcome it is sent again only if the call is [repeatable](Call::repeatable).
    pub fn post(&self, call: Call, body: &Value) -> Result<Value, SourceError> {
        self.send(Method::POST, &call, Some(body))
    }

    /// Sends a `PUT`. `Value::Null` stands for no body.
    pub fn put(&self, call: Call, body: &Value) -> Result<Value, SourceError> {
        self.send(Method::PUT, &call, Some(body))
    }

    /// Sends a `PATCH`, with the rule of `post`.
    pub fn patch(&self, call: Call, body: &Value) -> Result<Value, SourceError> {
        self.send(Method::PATCH, &call, Some(body))
    }

    /// Sends a `DELETE`. Returns `false` if the resource was absent, which an attempt with a lost response can cause.
    pub fn delete(&self, call: Call) -> Result<bool, SourceError> {
        Ok(allow_absence(self.send(Method::DELETE, &call, None))?.is_some())
    }

    /// Starts to receive data of any size.
    pub fn download(&self, call: Call) -> Result<Download, SourceError> {
        let request = self.build_request(Method::GET, &call, None)?;
        self.session.authorize(&self.transport, &request, |request| self.transport.download(request))
    }

    /// Polls `probe` until it returns a value. `what` completes "waited for".
    pub fn wait_until<T, E: From<SourceError>>(
        &self,
        what: &str,
        limit: Duration,
        mut probe: impl FnMut() -> Result<Option<T>, E>,
    ) -> Result<T, E> {
        let start = steps::now();
        loop {
            // Measured first, so that the last probe starts after the limit even if this process was suspended.
            let waited = start.elapsed();
            if let Some(found) = probe()? {
                return Ok(found);
            }
            if waited >= limit {
                return Err(SourceError::TimedOut { what: what.to_owned(), limit }.into());
            }
            steps::pause((waited / 10).clamp(POLL_MIN, POLL_MAX));
        }
    }

    fn send(&self, method: Method, call: &Call, body: Option<&Value>) -> Result<Value, SourceError> {
        Ok(self.fetch(&self.build_request(method, call, body)?)?.body)
    }

    fn fetch(&self, request: &Request) -> Result<ApiResponse, SourceError> {
        self.session.authorize(&self.transport, request, |request| self.transport.fetch(request))
    }

    fn build_request(&self, method: Method, call: &Call, body: Option<&Value>) -> Result<Request, SourceError> {
        let root = self.catalog.locate(&call.target)?;
        let newest = match call.target {
            Target::Core(service) => self.microversion(service)?,
            Target::Other(_) => None,
        };
        let mut request = Request::get(catalog::append(root, &call.expand_path(&self.login.project_id, newest)));
        if !call.query.is_empty() {
            request.url.query_pairs_mut().extend_pairs(&call.query);
        }
        request.is_repeatable = call.is_repeatable.unwrap_or(method.is_idempotent());
        request.guard = self.guard.clone().filter(|_| method != Method::GET);
        request.method = method;
        if self.access == Access::ReadOnly && request.method != Method::GET {
            return Err(SourceError::ReadOnly { request: request.to_string() });
        }
        if call.has_dot_segment() {
            return Err(SourceError::malformed(call, "a URL cannot contain the name `.` or `..`. Rename the resource"));
        }
        if let Some(body) = body {
            request.set_body(body);
        }
        match call.target {
            Target::Core(service) => {
                if let Some(version) = call.version.or(newest) {
                    request.headers.insert("openstack-api-version", format!("{} {version}", service.short_type()));
                }
                if service == Service::Image && request.method == Method::PATCH {
                    request.headers.insert("content-type", "application/openstack-images-v2.1-json-patch".to_owned());
                }
            }
            // The catalogs of old clouds list services that were shut down long ago.
            Target::Other(_) => request.is_probe = true,
        }
        request.headers.extend(call.headers.clone());
        Ok(request)
    }
}

fn allow_absence(result: Result<Value, SourceError>) -> Result<Option<Value>, SourceError> {
    match result {
        Err(error) if error.status() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

fn collect_warnings(settings: &Settings, catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    if !settings.is_verified {
        warnings.push("The source's certificates are not verified. Set cacert instead of `verify: false`.".to_owned());
    }
    if let Some(url) = catalog.list_urls().find(|url| !is_confidential(url)) {
        warnings.push(format!("{url} does not use TLS: credentials and tenants' data cross the network unencrypted."));
    }
    if !catalog.other_regions.is_empty() {
        warnings.push(format!(
            "Keystone also serves {}. A cutover disables the project in every region, but imports only this one.",
            catalog.other_regions.join(", ")
        ));
    }
    warnings
}
