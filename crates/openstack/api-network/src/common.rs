//! Code shared by all resources: authorisation, listing, showing and responses.

use std::str::FromStr;

use api::body::BodyItems;
use api::describe::{Description, Input};
use api::list::SEARCH;
use api::{Caller, Fault, Json, Path, RequestCx};
use axum::extract::{FromRequestParts, RawQuery};
use http::request::Parts;
use networks::{NetError, Requester, keys};
use serde_json::{Value, json};
use store::Reader;

use crate::fault::{fault, missing};
use crate::if_match::IfMatch;
use crate::list::{Listable, Query, Source};
use crate::resource::{ApiObject, RenderContext};
use crate::{Call, Networking};

/// The parts of a request that changes the resource in its path.
pub(crate) struct ChangeRequest<P = String> {
    pub(crate) cloud: Networking,
    pub(crate) cx: RequestCx,
    pub(crate) caller: Caller,
    pub(crate) path: P,
    pub(crate) if_match: IfMatch,
}

impl<P: Send> FromRequestParts<Networking> for ChangeRequest<P>
where
    Path<P>: FromRequestParts<Networking, Rejection = Fault>,
{
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &Networking) -> Result<ChangeRequest<P>, Fault> {
        let Call { cloud, cx, caller } = Call::from_request_parts(parts, state).await?;
        let Path(path) = Path::<P>::from_request_parts(parts, state).await?;
        let if_match = IfMatch::from_request_parts(parts, state).await?;
        Ok(ChangeRequest { cloud, cx, caller, path, if_match })
    }
}

impl<P> Input for ChangeRequest<P> {
    fn describe(route: &mut Description) {
        Caller::describe(route);
        IfMatch::describe(route);
    }
}

/// The query string of a list. Its other filters are the attributes of the resource.
pub(crate) struct ListQuery(pub(crate) Option<String>);

impl FromRequestParts<Networking> for ListQuery {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, _state: &Networking) -> Result<ListQuery, Fault> {
        Ok(ListQuery(parts.uri.query().map(str::to_owned)))
    }
}

impl Input for ListQuery {
    fn describe(route: &mut Description) {
        route.params.push(&SEARCH);
    }
}

/// A requester with read access.
pub(crate) fn viewer(caller: &Caller) -> Result<Requester, Fault> {
    requester(caller, "reader")
}

/// A requester with write access.
pub(crate) fn editor(caller: &Caller) -> Result<Requester, Fault> {
    requester(caller, "member")
}

fn requester(caller: &Caller, role: &'static str) -> Result<Requester, Fault> {
    let project = caller.project()?.clone();
    let admin = caller.is_admin();
    if !admin {
        caller.require(role)?;
    }
    Ok(Requester { project, admin })
}

/// Parses an id in a path. A malformed id yields 404.
pub(crate) fn id_of<I: FromStr>(text: &str, kind: networks::NetResourceKind) -> Result<I, Fault> {
    text.parse().map_err(|_| missing(kind, text))
}

/// Converts all items of a request. An error names the failing item.
pub(crate) fn each<N, D>(all: Vec<N>, described: impl Fn(N) -> Result<D, Fault>) -> Result<Vec<D>, Fault> {
    let count = all.len();
    let one = |(position, new)| {
        described(new).map_err(|mut fault| {
            if count > 1 {
                fault.message = format!("Item {} of {count}: {}", position + 1, fault.message);
            }
            fault
        })
    };
    all.into_iter().enumerate().map(one).collect()
}

/// `GET /{collection}`
pub(crate) async fn list<T: Listable>(
    Call { cloud, cx, caller }: Call,
    ListQuery(query): ListQuery,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let query = Query::parse(query.as_deref())?;
    let url = format!("{}/network/v2.0/{}", cx.platform.public_url, T::PATH);
    query.respond::<T>(&cloud.networks, &cloud.statuses, &requester, &url).await.map(Json)
}

/// The sources in `index` for the resources visible to the caller, including those shared with all projects.
pub(crate) fn sharable(context: &RenderContext<'_>, query: &Query, index: &'static str) -> Vec<Source> {
    let term = |term: String| Source::Term(index, term);
    let project = &context.requester.project;
    match query.only("name") {
        Some(name) if context.requester.admin => vec![term(keys::named(name))],
        None if context.requester.admin => vec![query.project().map_or(Source::All, |it| term(it.to_string()))],
        // Few are shared with all projects.
        Some(name) => vec![term(keys::SHARED.into()), term(keys::named_in(project, name))],
        None => vec![term(keys::SHARED.into()), term(project.to_string())],
    }
}

/// `GET /{collection}/{id}`
pub(crate) async fn show<T: Listable>(
    Call { cloud, caller, .. }: Call,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let query = Query::parse(query.as_deref())?;
    let id = id_of::<networks::NetworkId>(&id, T::KIND)?.to_string();
    let object = cloud.networks.read(|reader| {
        let context = RenderContext::new(reader, &requester, &cloud.statuses);
        T::find(&context, &id)?.map(|found| found.object(&context, &query.fields)).transpose()
    });
    let object = object.await.map_err(fault)?.ok_or_else(|| missing(T::KIND, &id))?;
    Ok(Json(json!({ T::ONE: object })))
}

/// The response that shows records after a change.
pub(crate) async fn answer<R: ApiObject>(
    cloud: &Networking,
    requester: &Requester,
    shown: BodyItems<R>,
) -> Result<Json<Value>, Fault> {
    let render = |reader: &Reader<'_>| {
        let context = RenderContext::new(reader, requester, &cloud.statuses);
        let objects = shown.all.iter().map(|record| record.object(&context, &[]));
        objects.collect::<Result<Vec<_>, _>>()
    };
    let rendered = match cloud.networks.read(&render).await {
        // The records come from the decision, and the view is at least as new as the state that it has read.
        Err(error @ NetError::Busy(_)) if !R::needs_committed_state(requester) => {
            cloud.networks.view().try_peek(render).unwrap_or(Err(error))
        }
        rendered => rendered,
    };
    let mut objects = rendered.map_err(fault)?;
    Ok(Json(if shown.listed { json!({ R::MANY: objects }) } else { json!({ R::ONE: objects.pop() }) }))
}

/// The same for one.
pub(crate) async fn answer_one<R: ApiObject>(
    cloud: &Networking,
    requester: &Requester,
    record: R,
) -> Result<Json<Value>, Fault> {
    answer(cloud, requester, BodyItems { all: vec![record], listed: false }).await
}
