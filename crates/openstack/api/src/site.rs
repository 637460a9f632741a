//! All API families under one address, in one route tree.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use api_admission::Admission;
use audit_log::AuditLog;
use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::future::RouteFuture;
use axum::routing::{MethodRouter, any};
use futures_util::future::BoxFuture;
use store::Hookable;
use tower::{Layer, Service};

use crate::cors::Origins;
use crate::family::{Family, FamilyService, SiteOptions};
use crate::fault::Dialect;
use crate::platform::Platform;
use crate::routes::{Route, Routes, no_such_route};
use crate::{legacy_compute, normalize};

/// A builder that combines families into one router.
pub struct Site {
    platform: Arc<Platform>,
    router: Router,
    routes: Vec<Route>,
    families: Vec<(String, Family)>,
    options: SiteOptions,
}

impl Site {
    /// An empty site.
    pub fn new(platform: &Platform) -> Site {
        Site {
            platform: Arc::new(platform.clone()),
            router: Router::new(),
            routes: Vec::new(),
            families: Vec::new(),
            options: SiteOptions::default(),
        }
    }

    /// Sets the CORS origins for the families that are mounted afterwards.
    #[must_use]
    pub fn open_to(mut self, origins: &Origins) -> Site {
        self.options.origins = origins.clone();
        self
    }

    /// Reports the logins and refusals of the families that are mounted afterwards to `log`.
    #[must_use]
    pub fn audited(mut self, log: &AuditLog) -> Site {
        self.options.audit = Some(log.clone());
        self
    }

    /// Subjects the requests of the families that are mounted afterwards to `admission`.
    #[must_use]
    pub fn admitted(mut self, admission: &Admission) -> Site {
        self.options.admission = Some(admission.clone());
        self
    }

    /// Mounts `routes` under `prefix`, such as `/compute/v2.1`. Unknown paths under it are rejected in its dialect.
    ///
    /// # Panics
    /// If a route is registered twice, which is a bug that shows at the first start.
    #[must_use]
    pub fn nest<S: Hookable + Clone + Send + Sync + 'static>(
        mut self,
        prefix: &str,
        routes: Routes<S>,
        state: S,
    ) -> Site {
        self.families.push((prefix.to_owned(), routes.family(&self.platform, &self.options)));
        let (router, table) = routes.mount(prefix, state, &self.platform, &self.options);
        self.router = self.router.merge(router);
        self.routes.extend(table);
        self
    }

    /// The router, and the table of all routes.
    pub fn build(self) -> (Router, Vec<Route>) {
        let (router, routes) = self.build_for_server();
        (router.to_router(), routes)
    }

    /// [`Site::build`], without the outer router, which would match each path once more.
    pub fn build_for_server(self) -> (SiteRouter, Vec<Route>) {
        // No CORS outside the families.
        let options = SiteOptions { origins: Origins::default(), ..self.options };
        let plain = Routes::<()>::new(Dialect::Keystone).family(&self.platform, &options);
        let wrap = |family: &Family| family.layer(any(no_such_route));
        let mut families: Vec<_> =
            self.families.iter().map(|(prefix, family)| (prefix.clone(), wrap(family))).collect();
        families.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        let prefixes = families.iter().map(|(prefix, _)| prefix.clone()).collect();
        let fallback = Fallback { families: families.into(), plain: wrap(&plain) };
        let apis = self.router.fallback_service(fallback);
        let parts = SiteParts { apis, routes: self.routes.clone(), prefixes, pages: None };
        (SiteRouter(Arc::new(parts)), self.routes)
    }
}

/// Normalizes a request's path, and passes it to its family. Cloning is cheap.
///
/// It is not a [`Router`], because each nested one would match the path again and box its route.
#[derive(Clone)]
pub struct SiteRouter(Arc<SiteParts>);

#[derive(Clone)]
struct SiteParts {
    apis: Router,
    routes: Vec<Route>,
    /// The prefixes of the families.
    prefixes: Vec<String>,
    /// Serves the paths outside the families.
    pages: Option<Router>,
}

impl SiteRouter {
    /// The same, for use in another router.
    pub fn to_router(&self) -> Router {
        Router::new().fallback_service(self.clone())
    }

    /// Passes the paths that are under no family's prefix to `pages`, unchanged.
    #[must_use]
    pub fn with_pages(&self, pages: Router) -> SiteRouter {
        SiteRouter(Arc::new(SiteParts { pages: Some(pages), ..SiteParts::clone(&self.0) }))
    }
}

impl Service<Request> for SiteRouter {
    type Response = Response;
    type Error = Infallible;
    type Future = RouteFuture<Infallible>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let SiteParts { apis, routes, prefixes, pages } = &*self.0;
        let is_api = || prefixes.iter().any(|prefix| is_under(request.uri().path(), prefix));
        // A router is always ready.
        if let Some(pages) = pages.as_ref().filter(|_| !is_api()) {
            return pages.clone().call(request);
        }
        legacy_compute::rewrite_path(&mut request);
        if let Some(uri) = normalize::normalize(routes, request.method(), request.uri()) {
            *request.uri_mut() = uri;
        }
        apis.clone().call(request)
    }
}

fn is_under(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Handles unmatched paths, in the dialect of the family with the longest matching prefix.
#[derive(Clone)]
struct Fallback {
    families: Arc<[(String, FamilyService<MethodRouter>)]>,
    plain: FamilyService<MethodRouter>,
}

impl Service<Request> for Fallback {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let path = request.uri().path();
        let family =
            self.families.iter().find(|(prefix, _)| is_under(path, prefix)).map_or(&self.plain, |(_, family)| family);
        family.clone().call(request)
    }
}

#[cfg(test)]
mod tests;
