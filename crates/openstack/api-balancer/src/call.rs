//! One request: its caller, the ids in its path, and its access to the service.

use std::str::FromStr;
use std::sync::Arc;

use api::describe::{Description, Input};
use api::{Caller, Fault, IdempotentId, Path, RequestCx};
use axum::extract::FromRequestParts;
use balancer_workflows::Balancers;
use balancers::{AcceptedChange, Attributes, BalancerError, BalancerTree, ObjectKind, Request, Statuses, query};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use networks::{ProjectId, Requester};
use store::{CommitHook, Hookable, Reader};
use telemetry::{Cx, RequestId, Ring, Span};
use world::ids::uuid::Uuid;

use crate::certificates::{CertificateSource, Credentials};
use crate::fault::{fault, missing};
use crate::object::Context;

/// The shared state of this API's handlers.
#[derive(Clone)]
pub struct LoadBalancing {
    /// The service that accepts changes.
    pub balancers: Balancers,
    /// The key managers that references are read from.
    pub certificates: CertificateSource,
    /// The destination of spans.
    pub ring: Arc<Ring>,
}

impl Hookable for LoadBalancing {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> LoadBalancing {
        LoadBalancing { balancers: self.balancers.with_commit_hook(commit_hook), ..self.clone() }
    }
}

/// A request of a caller that may read at least its own project.
pub(crate) struct Call {
    state: LoadBalancing,
    cx: RequestCx,
    pub(crate) caller: Caller,
    /// The caller's token, for Barbican.
    token: Option<HeaderValue>,
    pub(crate) requester: Requester,
    /// The parameters of its path, in order.
    pub(crate) params: Vec<String>,
    /// With an idempotency key, the id of the object that it creates.
    pub(crate) new_id: Option<Uuid>,
    /// Its path.
    path: String,
}

impl FromRequestParts<LoadBalancing> for Call {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &LoadBalancing) -> Result<Call, Fault> {
        let caller = Caller::from_request_parts(parts, state).await?;
        let requester = Requester { project: caller.project()?.clone(), admin: caller.is_admin() };
        if !requester.admin {
            caller.require("reader")?;
        }
        let cx = RequestCx::from_request_parts(parts, state).await?;
        let Path(params) = Path::<Vec<String>>::from_request_parts(parts, state).await?;
        let Ok(IdempotentId(new_id)) = IdempotentId::from_request_parts(parts, state).await;
        let token = parts.headers.get("x-auth-token").cloned();
        Ok(Call {
            state: state.clone(),
            cx,
            caller,
            token,
            requester,
            params,
            new_id,
            path: parts.uri.path().to_owned(),
        })
    }
}

impl Input for Call {
    fn describe(route: &mut Description) {
        Caller::describe(route);
    }
}

impl Call {
    pub(crate) fn service(&self) -> &Balancers {
        &self.state.balancers
    }

    /// Its URL, without the query.
    pub(crate) fn url(&self) -> String {
        format!("{}{}", self.cx.platform.public_url, self.path)
    }

    /// The id in the path's parameter number `at`. A malformed one yields 404.
    pub(crate) fn id<I: FromStr>(&self, at: usize, kind: ObjectKind) -> Result<I, Fault> {
        let text = self.params.get(at).map_or("", String::as_str);
        text.parse().map_err(|_| missing(kind, text))
    }

    /// The context of a call to the service, and its span.
    pub(crate) fn open(&self, name: &'static str) -> (Cx, Span) {
        let request_id: RequestId = self.cx.request_id.as_str().into();
        Cx::root(&self.state.ring, Some(request_id), self.cx.deadline).span(name)
    }

    /// Reads the newest state.
    pub(crate) async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> Result<T, BalancerError>) -> Result<T, Fault> {
        self.service().read(read).await.map_err(fault)
    }

    /// The balancer that contains an object, if the caller may see it.
    pub(crate) async fn tree(&self, kind: ObjectKind, id: Uuid) -> Result<BalancerTree, Fault> {
        self.read(|reader| query::find(reader, &self.requester, kind, &id)).await
    }

    /// Calls `render` with a balancer and its statuses.
    pub(crate) fn render<T>(
        &self,
        reader: &Reader<'_>,
        tree: &BalancerTree,
        render: impl FnOnce(&Context<'_>) -> T,
    ) -> Result<T, BalancerError> {
        let statuses = Statuses::read(reader, tree, self.service().is_reachable(&tree.balancer))?;
        Ok(render(&Context { reader, tree, balancer: &tree.balancer, statuses, is_admin: self.requester.admin }))
    }

    /// The same for a change that was just committed. A loaded view needs no further request to the store, which could fail.
    pub(crate) async fn render_accepted<T>(
        &self,
        accepted: &AcceptedChange,
        render: impl Fn(&Context<'_>) -> T,
    ) -> Result<T, Fault> {
        self.service().view().peek_or_fetch(|reader| self.render(reader, &accepted.tree, &render)).await?.map_err(fault)
    }

    /// Makes a new object's id depend on the idempotency key, so that a replay finds it.
    pub(crate) fn assign_id(&self, attributes: &mut Attributes) {
        attributes.id = self.new_id;
    }

    /// Rejects `project_id` attributes that name another project than that of the object `parent`.
    pub(crate) async fn check_projects(
        &self,
        (kind, parent): (ObjectKind, &Uuid),
        projects: &[Option<&ProjectId>],
    ) -> Result<(), Fault> {
        if projects.iter().all(Option::is_none) {
            return Ok(());
        }
        let owner = self.tree(kind, *parent).await?.balancer.project.clone();
        match projects.iter().flatten().find(|project| ***project != owner) {
            None => Ok(()),
            Some(other) => Err(Fault::bad_request(format!(
                "The project_id {other} differs from that of the load balancer, which owns all its objects. Omit project_id."
            ))),
        }
    }

    /// Commits a change, and starts its operation.
    pub(crate) async fn submit(&self, request: Request) -> Result<AcceptedChange, Fault> {
        if !self.requester.admin {
            self.caller.require("member")?;
        }
        let (cx, _span) = self.open("change load balancer");
        // Boxed, so that it is not part of every handler's future.
        let result = Box::pin(self.service().change(&cx, &self.requester, &request)).await;
        let Err(BalancerError::Unresolved(unresolved)) = result else { return result.map_err(fault) };
        let credentials = Credentials { caller: &self.caller, token: self.token.as_ref() };
        let contents = Box::pin(self.state.certificates.resolve(credentials, &unresolved)).await?;
        Box::pin(self.service().change_resolved(&cx, &self.requester, &request, &contents)).await.map_err(fault)
    }

    /// Commits a deletion.
    pub(crate) async fn delete(&self, request: Request) -> Result<StatusCode, Fault> {
        self.submit(request).await.map(|_| StatusCode::NO_CONTENT)
    }
}
