//! Introspectable route tables: each route registered with axum is also recorded, so that tests can iterate over all
//! routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use store::Hookable;
use tokio::sync::Semaphore;

use crate::describe::{DescribedRoute, Description, Inputs, Param, Refused, Support, openapi};
use crate::family::{Family, SiteOptions};
use crate::fault::{Dialect, Fault};
use crate::microversion::{Microversion, Negotiation};
use crate::platform::Platform;
use crate::repeat::{Repeat, RepeatableRoute, WithCommitHook};
use crate::request::RequestScope;
use crate::schema::Schema;

/// One entry of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path with its parameters in braces, from the server's root.
    pub path: String,
    /// Its error format.
    pub dialect: Dialect,
}

/// A handler without its type. axum's routing is compiled once for each family, and not for each route.
#[derive(Clone)]
struct BoxedHandler<S>(Arc<dyn Fn(Request, S) -> BoxFuture<'static, Response> + Send + Sync>);

impl<S> BoxedHandler<S> {
    fn new<H: Handler<T, S>, T>(handler: H) -> BoxedHandler<S> {
        BoxedHandler(Arc::new(move |request, state| Box::pin(handler.clone().call(request, state))))
    }
}

impl<S: Clone + 'static> Handler<(), S> for BoxedHandler<S> {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: S) -> Self::Future {
        (self.0)(request, state)
    }
}

/// The routes of one API family, with handlers that take the state `S`.
pub struct Routes<S> {
    dialect: Dialect,
    negotiation: Option<Negotiation>,
    entries: Vec<(Method, String, MethodRouter<S>)>,
    /// The description of each entry, in the same order.
    about: Vec<Description>,
    /// The title of the family's OpenAPI document, if it has one.
    title: Option<&'static str>,
    /// The replay policy of each `POST`, and the replay handlers.
    repeats: Vec<(String, Repeat)>,
    replay: Vec<(String, MethodRouter<S>)>,
}

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    /// An empty table.
    pub fn new(dialect: Dialect) -> Routes<S> {
        Routes {
            dialect,
            negotiation: None,
            entries: Vec::new(),
            about: Vec::new(),
            title: None,
            repeats: Vec::new(),
            replay: Vec::new(),
        }
    }

    /// With microversions from `min` to `max`; clients name the service `service` in their header.
    #[must_use]
    pub fn microversions(mut self, service: &'static str, min: Microversion, max: Microversion) -> Routes<S> {
        self.negotiation = Some(Negotiation { service, min, max });
        self
    }

    /// `GET path` (and `HEAD`, which is the same without a body).
    #[must_use]
    pub fn get<H: Handler<T, S>, T: Inputs + 'static>(self, path: &str, handler: H) -> Routes<S> {
        self.with(Method::GET, path, routing::get(BoxedHandler::new(handler)), T::description())
    }
    /// `HEAD path`, where it differs from `GET`.
    #[must_use]
    pub fn head<H: Handler<T, S>, T: Inputs + 'static>(self, path: &str, handler: H) -> Routes<S> {
        self.with(Method::HEAD, path, routing::head(BoxedHandler::new(handler)), T::description())
    }
    /// `POST path`. `repeat` defines how to replay a completed request whose response was lost.
    #[must_use]
    pub fn post<H: Handler<T, S>, T: Inputs + 'static>(mut self, path: &str, handler: H, repeat: Repeat) -> Routes<S> {
        self.repeats.push((path.to_owned(), repeat));
        self.with(Method::POST, path, routing::post(BoxedHandler::new(handler)), T::description())
    }
    /// The replay handler of `POST path`, for routes declared with [`Repeat::custom`]. It must not change completed
    /// work.
    #[must_use]
    pub fn replay<H: Handler<T, S>, T: Inputs + 'static>(mut self, path: &str, handler: H) -> Routes<S> {
        self.replay.push((path.to_owned(), routing::post(BoxedHandler::new(handler))));
        self
    }
    /// `PUT path`.
    #[must_use]
    pub fn put<H: Handler<T, S>, T: Inputs + 'static>(self, path: &str, handler: H) -> Routes<S> {
        self.with(Method::PUT, path, routing::put(BoxedHandler::new(handler)), T::description())
    }
    /// `PATCH path`.
    #[must_use]
    pub fn patch<H: Handler<T, S>, T: Inputs + 'static>(self, path: &str, handler: H) -> Routes<S> {
        self.with(Method::PATCH, path, routing::patch(BoxedHandler::new(handler)), T::description())
    }
    /// `DELETE path`.
    #[must_use]
    pub fn delete<H: Handler<T, S>, T: Inputs + 'static>(self, path: &str, handler: H) -> Routes<S> {
        self.with(Method::DELETE, path, routing::delete(BoxedHandler::new(handler)), T::description())
    }

    fn with(mut self, method: Method, path: &str, handler: MethodRouter<S>, about: Description) -> Routes<S> {
        self.entries.push((method, path.to_owned(), handler));
        self.about.push(about);
        self
    }

    /// Declares the body or query schema of the last route, for handlers whose types do not define it.
    #[must_use]
    pub fn takes(mut self, body: Option<&'static Schema>, query: Option<&'static Schema>) -> Routes<S> {
        if let Some(about) = self.about.last_mut() {
            (about.body, about.query) = (body, query);
        }
        self
    }

    /// OpenStack documents these for the last route, and they have no effect here.
    #[must_use]
    pub fn ignores(mut self, params: &'static [Param]) -> Routes<S> {
        if let Some(about) = self.about.last_mut() {
            about.params.extend(params);
        }
        self
    }

    /// Records the parts of requests that the routes so far refuse. Their paths begin with `prefix`.
    #[must_use]
    pub fn refusing(mut self, prefix: &str, all: &[Refused]) -> Routes<S> {
        for (request, names, why) in all {
            let (method, path) = request.split_once(' ').unwrap_or_default();
            let path = format!("{prefix}{path}");
            let at = self.entries.iter().position(|entry| entry.0.as_str() == method && entry.1 == path);
            let at = at.expect("a refusal names a route of its API");
            self.about[at].refused.extend(names.iter().map(|name| (*name, *why)));
        }
        self
    }

    /// The last route does less than its OpenStack counterpart.
    #[must_use]
    pub fn is(mut self, support: Support) -> Routes<S> {
        self.about.last_mut().into_iter().for_each(|about| about.support = support);
        self
    }

    /// As [`Routes::is`], for all routes so far.
    #[must_use]
    pub fn all_are(mut self, support: Support) -> Routes<S> {
        self.about.iter_mut().for_each(|about| about.support = support);
        self
    }

    /// Describes the table at `/openapi.json`, under this title.
    #[must_use]
    pub fn titled(mut self, title: &'static str) -> Routes<S> {
        self.title = Some(title);
        self
    }

    /// All routes with their descriptions, in table order.
    pub fn described(&self) -> Vec<DescribedRoute> {
        let all = self.entries.iter().zip(&self.about);
        let described = all.map(|((method, path, _), about)| DescribedRoute {
            method: method.clone(),
            path: path.clone(),
            about: about.clone(),
        });
        described.collect()
    }

    /// Adds the routes of `other`, discarding its dialect and versions.
    #[must_use]
    pub fn merge(mut self, other: Routes<S>) -> Routes<S> {
        self.entries.extend(other.entries);
        self.about.extend(other.about);
        self.repeats.extend(other.repeats);
        self.replay.extend(other.replay);
        self
    }
}

impl<S: Hookable + Clone + Send + Sync + 'static> Routes<S> {
    /// Builds a router with all layers, and the table, for a standalone family. [`crate::Site`] combines several.
    ///
    /// # Panics
    /// If a route is registered twice, which is a bug that shows at the first start.
    pub fn build(self, state: S, platform: &Platform) -> (Router, Vec<Route>) {
        let platform = Arc::new(platform.clone());
        let options = SiteOptions::default();
        let family = self.family(&platform, &options);
        let (router, routes) = self.mount("", state, &platform, &options);
        let router = router.fallback_service(tower::Layer::layer(&family, axum::routing::any(no_such_route)));
        (router, routes)
    }

    pub(crate) fn family(&self, platform: &Arc<Platform>, options: &SiteOptions) -> Family {
        let large_bodies = Arc::new(Semaphore::new(crate::extract::LARGE_BODIES_BYTES_MAX));
        Family {
            scope: RequestScope {
                dialect: self.dialect,
                root: Arc::default(),
                platform: Arc::clone(platform),
                audit: options.audit.clone(),
                large_bodies,
            },
            negotiation: self.negotiation,
            repeats: Arc::default(),
            replay_router: Arc::new(|_| Router::new()),
            methods: Arc::default(),
            origins: options.origins.clone(),
            admission: options.admission.clone(),
        }
    }

    /// Builds a router with every path under `prefix`.
    pub(crate) fn mount(
        self,
        prefix: &str,
        state: S,
        platform: &Arc<Platform>,
        options: &SiteOptions,
    ) -> (Router, Vec<Route>) {
        let document = self.title.map(|title| (title, self.described()));
        let mut family = self.family(platform, options);
        // A service's versions are below its root: `/compute/v2.1`.
        family.scope.root = prefix.split_inclusive('/').take(2).collect::<String>().trim_end_matches('/').into();
        if self.dialect == Dialect::Placement {
            family.methods = Arc::new(methods(prefix, &self.entries));
        }
        family.repeats = Arc::new(repeatable(prefix, &self.entries, &self.repeats, &state));
        family.replay_router = replay_router(prefix, &self.entries, self.replay, &state);
        let mut entries = self.entries;
        if let Some((title, about)) = document {
            let public_url = platform.public_url.clone();
            let prefix = prefix.to_owned();
            let newest = self.negotiation.map(|negotiation| negotiation.max);
            // Rendered at the first request: few processes get one, and it would be the largest cost of a start.
            let render = Arc::new(move |url: &str| {
                Bytes::from(openapi(title, &format!("{url}{prefix}"), newest, &about).to_string())
            });
            let by_url = Arc::new(Mutex::new(BTreeMap::<&'static str, Bytes>::new()));
            let answer = move || {
                let url = public_url.as_str();
                let body = by_url.lock().entry(url).or_insert_with(|| render(url)).clone();
                std::future::ready(([(CONTENT_TYPE, "application/json")], body))
            };
            entries.push((Method::GET, "/openapi.json".to_owned(), routing::get(answer)));
        }
        let mut router = Router::new();
        let mut routes = Vec::new();
        for (method, path, handler) in entries {
            // The family's root is served with and without a trailing slash.
            let bare = path == "/" && !prefix.is_empty();
            if bare {
                router = router.route(prefix, handler.clone());
            }
            let path = format!("{prefix}{path}");
            router = router.route(&path, handler);
            routes.push(Route { method, path: if bare { prefix.to_owned() } else { path }, dialect: self.dialect });
        }
        let router = router.method_not_allowed_fallback(wrong_method).layer(family).with_state(state);
        (router, routes)
    }
}

/// The methods that each path has, as `Allow` names them.
fn methods<S>(prefix: &str, entries: &[(Method, String, MethodRouter<S>)]) -> BTreeMap<String, String> {
    let mut methods: BTreeMap<String, String> = BTreeMap::new();
    for (method, path, _) in entries {
        let bare = (path == "/" && !prefix.is_empty()).then(|| prefix.to_owned());
        for path in bare.into_iter().chain([format!("{prefix}{path}")]) {
            let all = methods.entry(path).or_default();
            let comma = if all.is_empty() { "" } else { ", " };
            all.push_str(comma);
            all.push_str(method.as_str());
        }
    }
    methods
}

/// The replay policy and handler of each `POST`.
fn repeatable<S: Hookable + Clone + Send + Sync + 'static>(
    prefix: &str,
    entries: &[(Method, String, MethodRouter<S>)],
    repeats: &[(String, Repeat)],
    state: &S,
) -> BTreeMap<String, RepeatableRoute> {
    let repeats: BTreeMap<_, _> = repeats.iter().map(|(path, repeat)| (path, *repeat)).collect();
    let posts = entries.iter().filter(|(method, ..)| method == Method::POST);
    let repeatable = posts.filter_map(|(_, path, handler)| {
        let (repeat, handler, state) = (*repeats.get(path)?, handler.clone(), state.clone());
        let handler: WithCommitHook<_> =
            Arc::new(move |commit_hook| handler.clone().with_state(state.with_commit_hook(Some(commit_hook))));
        Some((format!("{prefix}{path}"), RepeatableRoute { repeat, handler }))
    });
    repeatable.collect()
}

/// The routes that may be called to replay a completed request. They change nothing, or finish a partial creation.
fn replay_router<S: Hookable + Clone + Send + Sync + 'static>(
    prefix: &str,
    entries: &[(Method, String, MethodRouter<S>)],
    replay: Vec<(String, MethodRouter<S>)>,
    state: &S,
) -> WithCommitHook<Router> {
    let mut router = Router::new();
    for (_, path, handler) in entries.iter().filter(|(method, path, _)| method == Method::GET && path != "/") {
        router = router.route(&format!("{prefix}{path}"), handler.clone());
    }
    for (path, handler) in replay {
        router = router.route(&format!("{prefix}{path}"), handler);
    }
    let state = state.clone();
    Arc::new(move |commit_hook| router.clone().with_state(state.with_commit_hook(Some(commit_hook))))
}

pub(crate) async fn no_such_route() -> Fault {
    Fault::not_found("The resource could not be found.")
}

async fn wrong_method() -> Fault {
    Fault::new(http::StatusCode::METHOD_NOT_ALLOWED, "The method is not allowed for this resource.")
}
