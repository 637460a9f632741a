//! All API families under one address, in one route tree.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use api_admission::Admission;
use audit_log::AuditLog;
use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::{MethodRouter, any};
use futures_util::future::BoxFuture;
use store::Hookable;
use tower::util::MapRequest;
use tower::{Layer, Service};

use crate::cors::Origins;
use crate::family::{Family, FamilyService};
use crate::fault::Dialect;
use crate::normalize;
use crate::platform::Platform;
use crate::routes::{Route, Routes, no_such_route};

/// A builder that combines families into one router.
pub struct Site {
    platform: Arc<Platform>,
    router: Router,
    routes: Vec<Route>,
    families: Vec<(String, Family)>,
    origins: Origins,
    audit: Option<AuditLog>,
    admission: Option<Admission>,
}

impl Site {
    /// An empty site.
    pub fn new(platform: &Platform) -> Site {
        Site {
            platform: Arc::new(platform.clone()),
            router: Router::new(),
            routes: Vec::new(),
            families: Vec::new(),
            origins: Origins::default(),
            audit: None,
            admission: None,
        }
    }

    /// Sets the CORS origins for the families that are mounted afterwards.
    #[must_use]
    pub fn open_to(self, origins: &Origins) -> Site {
        Site { origins: origins.clone(), ..self }
    }

    /// Reports logins and refusals to `log`.
    #[must_use]
    pub fn audited(self, log: &AuditLog) -> Site {
        Site { audit: Some(log.clone()), ..self }
    }

    /// Subjects every request to `admission`.
    #[must_use]
    pub fn admitted(self, admission: &Admission) -> Site {
        Site { admission: Some(admission.clone()), ..self }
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
        let family = Family { origins: self.origins.clone(), ..routes.family(&self.platform) };
        self.families.push((prefix.to_owned(), family));
        let (router, table) = routes.mount(prefix, state, &self.platform, &self.origins);
        self.router = self.router.merge(router);
        self.routes.extend(table);
        self
    }

    /// The router, and the table of all routes.
    pub fn build(self) -> (Router, Vec<Route>) {
        let plain = Routes::<()>::new(Dialect::Keystone).family(&self.platform);
        let wrap = |family: &Family| family.layer(any(no_such_route));
        let mut families: Vec<_> =
            self.families.iter().map(|(prefix, family)| (prefix.clone(), wrap(family))).collect();
        families.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        let fallback = Fallback { families: families.into(), plain: wrap(&plain) };
        let router = self.router.fallback_service(fallback);
        let routes: Arc<[Route]> = self.routes.as_slice().into();
        let (audit, admission) = (self.audit, self.admission);
        let normalized = MapRequest::new(router, move |mut request: Request| {
            if let Some(uri) = normalize::normalize(&routes, request.method(), request.uri()) {
                *request.uri_mut() = uri;
            }
            if let Some(log) = &audit {
                request.extensions_mut().insert(log.clone());
            }
            if let Some(admission) = &admission {
                request.extensions_mut().insert(admission.clone());
            }
            request
        });
        (Router::new().fallback_service(normalized), self.routes)
    }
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
        let is_under =
            |prefix: &str| path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let family =
            self.families.iter().find(|(prefix, _)| is_under(prefix)).map_or(&self.plain, |(_, family)| family);
        family.clone().call(request)
    }
}
