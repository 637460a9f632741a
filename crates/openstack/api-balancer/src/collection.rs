//! The handlers that all kinds of objects share: show, list, and the responses to changes.

use api::paging::{ResultPage, no_marker};
use api::{Dialect, Fault, Json, QueryParams, Routes};
use balancers::query::{Position, Scope};
use balancers::{BalancerError, ObjectKind, Request, query};
use http::StatusCode;
use networks::ProjectId;
use serde_json::{Value, json};
use world::ids::uuid::Uuid;

use crate::call::{Call, LoadBalancing};
use crate::fault::missing;
use crate::list::{ListParams, Query, ShowParams, fields};
use crate::object::{Context, Entry};

/// The objects that are examined in one read, which blocks updates of the view.
const SLICE_OBJECTS: usize = 32;

/// The response to a creation.
pub(crate) type Created = (StatusCode, Json<Value>);

/// The objects of one kind.
pub(crate) struct Collection {
    pub(crate) kind: ObjectKind,
    /// The kind of the object whose id precedes theirs in a path.
    pub(crate) parent: Option<ObjectKind>,
    /// The name of one in a body.
    pub(crate) one: &'static str,
    /// The name of several in a body.
    pub(crate) many: &'static str,
    /// The names of their own attributes.
    pub(crate) attributes: &'static [&'static str],
    /// Renders those of a balancer that a selector admits.
    pub(crate) select: fn(&Context<'_>, Selector) -> Vec<Entry>,
}

/// Selects objects of one balancer.
#[derive(Clone, Copy)]
pub(crate) struct Selector {
    parent: Option<Uuid>,
    id: Option<Uuid>,
}

impl Selector {
    /// Whether it admits the object with this id.
    pub(crate) fn admits(self, id: &Uuid) -> bool {
        self.id.is_none_or(|wanted| wanted == *id)
    }

    /// Whether it admits the members of this pool, or the rules of this policy.
    pub(crate) fn admits_parent(self, id: &Uuid) -> bool {
        self.parent.is_none_or(|wanted| wanted == *id)
    }
}

impl Collection {
    /// The routes that list the objects at `path`, and show one.
    pub(crate) fn routes(&'static self, path: &str) -> Routes<LoadBalancing> {
        Routes::new(Dialect::Octavia)
            .get(path, move |call: Call, query: QueryParams<ListParams>| self.list(call, query.pairs))
            .get(&format!("{path}/{{id}}"), move |call: Call, query: QueryParams<ShowParams>| {
                self.show(call, query.pairs)
            })
    }

    /// Commits a request that creates one.
    pub(crate) async fn create(&self, call: &Call, request: Request) -> Result<Created, Fault> {
        Ok((StatusCode::CREATED, self.change(call, request).await?))
    }

    /// Commits a request that changes one, and shows it.
    pub(crate) async fn change(&self, call: &Call, request: Request) -> Result<Json<Value>, Fault> {
        let accepted = call.submit(request).await?;
        let selector = Selector { parent: None, id: Some(accepted.object) };
        let entry = call.render_accepted(&accepted, |context| (self.select)(context, selector).pop()).await?;
        let entry = entry.ok_or_else(|| Fault::internal("an accepted change lacks its object"))?;
        Ok(Json(json!({ self.one: entry.into_value(&[]) })))
    }

    /// Rebuilds the lost response to a creation.
    pub(crate) async fn replay(&self, call: Call) -> Result<Created, Fault> {
        let id = call.new_id.ok_or_else(|| Fault::internal("a replayed request has no idempotency key"))?;
        Ok((StatusCode::CREATED, Json(json!({ self.one: self.find(&call, id).await?.into_value(&[]) }))))
    }

    async fn show(&self, call: Call, pairs: Vec<(String, String)>) -> Result<Json<Value>, Fault> {
        let id = call.id(usize::from(self.parent.is_some()), self.kind)?;
        let entry = self.find(&call, id).await?;
        Ok(Json(json!({ self.one: entry.into_value(&fields(&pairs)?) })))
    }

    /// The kind and the id of the parent in the path.
    fn parent_in(&self, call: &Call) -> Result<Option<(ObjectKind, Uuid)>, Fault> {
        self.parent.map(|kind| Ok((kind, call.id(0, kind)?))).transpose()
    }

    async fn find(&self, call: &Call, id: Uuid) -> Result<Entry, Fault> {
        let parent = self.parent_in(call)?;
        let selector = Selector { parent: parent.map(|(_, id)| id), id: Some(id) };
        let mut found = self.select_in(call, parent.unwrap_or((self.kind, id)), selector).await?;
        found.pop().ok_or_else(|| missing(self.kind, &id.to_string()))
    }

    /// The selected objects of the balancer that contains the object `id`.
    async fn select_in(
        &self,
        call: &Call,
        (kind, id): (ObjectKind, Uuid),
        selector: Selector,
    ) -> Result<Vec<Entry>, Fault> {
        let found = call.read(|reader| {
            let tree = query::find(reader, &call.requester, kind, &id)?;
            call.render(reader, &tree, |context| (self.select)(context, selector))
        });
        found.await
    }

    async fn list(&self, call: Call, pairs: Vec<(String, String)>) -> Result<Json<Value>, Fault> {
        let (query, parent) = (Query::parse(pairs, self.attributes)?, self.parent_in(&call)?);
        let marker = match &query.page.marker {
            None => None,
            Some(text) => {
                let unknown = || no_marker(&format!("{text:.64}"));
                let id = text.parse::<Uuid>().ok().filter(|id| id.to_string() == *text).ok_or_else(unknown)?;
                Some(found(self.find(&call, id).await)?.ok_or_else(unknown)?)
            }
        };
        let mut page = ResultPage { entries: Vec::new(), more: false };
        let selector = Selector { parent: parent.map(|(_, id)| id), id: None };
        if let Some(parent) = parent {
            query.extend(&mut page, marker.as_ref(), self.select_in(&call, parent, selector).await?);
        } else if let Some(named) = self.named_in(&query) {
            let candidates = found(self.select_in(&call, named, selector).await)?;
            query.extend(&mut page, marker.as_ref(), candidates.unwrap_or_default());
        } else if self.kind == ObjectKind::Balancer
            && query.only("name").is_none()
            && (query.search.is_some() || !query.is_in_creation_order())
        {
            page = self.scan(&call, &query, marker.as_ref()).await?;
        } else {
            // In the order of the index, reading begins at the marker and ends with the page.
            let is_indexed = query.is_in_creation_order();
            let mut from = marker.as_ref().filter(|_| is_indexed).map(Entry::position);
            loop {
                let candidates = self.slice(&call, &query, from).await?;
                from = candidates.get(SLICE_OBJECTS - 1).map(Entry::position);
                query.extend(&mut page, marker.as_ref(), candidates);
                if from.is_none() || (is_indexed && page.more) {
                    break;
                }
                api::serve::offload().await;
            }
        }
        Ok(Json(query.document(self.many, page, &call.url())))
    }

    /// A page of balancers. Their summaries select and sort the candidates, so that few are rendered.
    async fn scan(&self, call: &Call, query: &Query, marker: Option<&Entry>) -> Result<ResultPage<Entry>, Fault> {
        let (project, order) = (project_of(call, query), query.summary_order(marker));
        let ids = call.read(|reader| Ok(query::scan(reader, project.as_ref(), query.search.as_ref(), order.clone())));
        let ids = ids.await?;
        let mut page = ResultPage { entries: Vec::new(), more: false };
        for slice in ids.chunks(SLICE_OBJECTS) {
            let candidates = call.read(|reader| {
                let (selector, mut entries) = (Selector { parent: None, id: None }, Vec::new());
                for id in slice {
                    if let Some(tree) = query::load(reader, *id)? {
                        entries.extend(call.render(reader, &tree, |context| (self.select)(context, selector))?);
                    }
                }
                Ok::<_, BalancerError>(entries)
            });
            let candidates = candidates.await?;
            query.extend(&mut page, marker, candidates);
            if order.is_some() && page.more {
                break;
            }
            api::serve::offload().await;
        }
        Ok(page)
    }

    /// An object that a filter names. Only its balancer can have matching objects.
    fn named_in(&self, query: &Query) -> Option<(ObjectKind, Uuid)> {
        let filters = [
            ("id", self.kind),
            ("loadbalancers", ObjectKind::Balancer),
            ("listeners", ObjectKind::Listener),
            ("listener_id", ObjectKind::Listener),
            ("pools", ObjectKind::Pool),
        ];
        filters.into_iter().find_map(|(attribute, kind)| Some((kind, query.only(attribute)?.parse().ok()?)))
    }

    /// The next visible objects after `from`, in the direction of the page.
    async fn slice(&self, call: &Call, query: &Query, from: Option<Position>) -> Result<Vec<Entry>, Fault> {
        let project = project_of(call, query);
        let scope = Scope { kind: self.kind, project: project.as_ref(), name: query.only("name").unwrap_or_default() };
        let slice = call.read(|reader| {
            let mut entries = Vec::new();
            for found in query::list(reader, scope, from, query.page.back).take(SLICE_OBJECTS) {
                let (tree, id) = found?;
                let selector = Selector { parent: None, id: Some(id) };
                entries.extend(call.render(reader, &tree, |context| (self.select)(context, selector))?);
            }
            Ok::<_, BalancerError>(entries)
        });
        slice.await
    }
}

/// The one project that a list is limited to, if any.
fn project_of(call: &Call, query: &Query) -> Option<ProjectId> {
    if call.requester.admin { query.only("project_id")?.parse().ok() } else { Some(call.requester.project.clone()) }
}

/// `None` for an id in a query that is unknown, or another project's.
fn found<T>(result: Result<T, Fault>) -> Result<Option<T>, Fault> {
    match result {
        Err(fault) if [StatusCode::NOT_FOUND, StatusCode::FORBIDDEN].contains(&fault.status) => Ok(None),
        other => other.map(Some),
    }
}
