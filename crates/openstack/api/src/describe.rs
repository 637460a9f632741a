//! The API description, generated from the routes: an OpenAPI document per family, including the parameters that are
//! accepted but ignored.
//!
//! A route is described by its handler's argument types ([`Input`]), so new routes are documented automatically.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use axum::extract::{FromRequestParts, RawQuery, Request, State};
use http::request::Parts;
use http::{HeaderMap, Method, Uri};
use serde_json::{Map, Value, json};

use crate::body::{Body, BodyType};
use crate::extract::{Call, Caller, Json, Path, Query};
use crate::fault::Fault;
use crate::microversion::Microversion;
use crate::repeat::{IdempotentId, ReplayInfo};
use crate::request::RequestCx;
use crate::schema::{Schema, UNSUPPORTED};

/// A query parameter or header.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    /// Its name.
    pub name: &'static str,
    /// Its description or, if it is ignored, the reason.
    pub doc: &'static str,
    /// Whether it is a header.
    pub is_header: bool,
    /// Whether OpenStack documents it but it has no effect here.
    pub is_ignored: bool,
}

impl Param {
    /// A parameter of the query.
    pub const fn new(name: &'static str, doc: &'static str) -> Param {
        Param { name, doc, is_header: false, is_ignored: false }
    }

    /// A parameter that is accepted and ignored.
    pub const fn ignored(name: &'static str, why: &'static str) -> Param {
        Param { is_ignored: true, ..Param::new(name, why) }
    }

    /// A header that is accepted and ignored.
    pub const fn ignored_header(name: &'static str, why: &'static str) -> Param {
        Param { is_header: true, ..Param::ignored(name, why) }
    }
}

/// The parameters of a list or other request.
pub trait Parameters {
    /// All known parameters.
    const ALL: &'static [Param];
}

/// A request's query string, typed with its declared parameters.
pub struct QueryParams<P> {
    /// Names and values, decoded, in their order.
    pub pairs: Vec<(String, String)>,
    /// The raw query string.
    pub raw: Option<String>,
    of: PhantomData<P>,
}

impl<P: Parameters, S: Send + Sync> FromRequestParts<S> for QueryParams<P> {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<QueryParams<P>, Fault> {
        let Query(pairs) = Query::<Vec<(String, String)>>::from_request_parts(parts, state).await?;
        Ok(QueryParams { pairs, raw: parts.uri.query().map(str::to_owned), of: PhantomData })
    }
}

/// The description of a route.
#[derive(Clone, Debug, Default)]
pub struct Description {
    /// The schema of its body.
    pub body: Option<&'static Schema>,
    /// Its query as a schema.
    pub query: Option<&'static Schema>,
    /// Parameters of its query, and headers.
    pub params: Vec<&'static Param>,
    /// Whether it needs a token.
    pub needs_token: bool,
    /// How much of it is implemented.
    pub support: Support,
    /// Parameters, actions and members of its body that OpenStack accepts and it refuses, each with the reason.
    pub refused: Vec<(&'static str, &'static str)>,
}

/// A route as `METHOD /path`, the parts of its requests that are refused, and the reason. A member of a body is named by
/// its path, with dots.
pub type Refused = (&'static str, &'static [&'static str], &'static str);

impl Description {
    /// All refused parts of a request with their reasons, including the unsupported members of its body.
    pub fn refusals(&self) -> Vec<(String, &'static str)> {
        let mut all: Vec<_> = self.refused.iter().map(|(name, why)| ((*name).to_owned(), *why)).collect();
        add_unsupported(&self.body.map(Schema::to_json).unwrap_or_default(), "", &mut all);
        all
    }
}

/// Adds the unsupported members of the JSON `schema`, which describes the value at `path`.
fn add_unsupported(schema: &Value, path: &str, all: &mut Vec<(String, &'static str)>) {
    if schema["description"].as_str().is_some_and(|text| text.ends_with(UNSUPPORTED)) {
        all.push((
            path.trim_start_matches('.').to_owned(),
            "Not supported. Null, false and empty values are accepted.",
        ));
    }
    for (name, member) in schema["properties"].as_object().into_iter().flatten() {
        add_unsupported(member, &format!("{path}.{name}"), all);
    }
    // Further alternatives are null, or the bulk form of the first.
    for inner in [&schema["items"], &schema["anyOf"][0], &schema["oneOf"][0]] {
        if inner.is_object() {
            add_unsupported(inner, path, all);
        }
    }
}

/// How much of a route is implemented.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Support {
    /// It behaves as in OpenStack.
    #[default]
    Works,
    /// Its data is stored and returned, and changes nothing else.
    StoredOnly,
    /// It always returns an empty result.
    AlwaysEmpty,
    /// It always fails, with the reason.
    Refused,
}

/// A handler argument.
pub trait Input {
    /// Adds its contribution to the route's description.
    fn describe(_route: &mut Description) {}
}

impl<K: BodyType> Input for Body<K> {
    fn describe(route: &mut Description) {
        route.body = Some(const { &K::SCHEMA });
    }
}

impl<P: Parameters> Input for QueryParams<P> {
    fn describe(route: &mut Description) {
        route.params.extend(P::ALL);
    }
}

impl Input for Caller {
    fn describe(route: &mut Description) {
        route.needs_token = true;
    }
}

impl<S, C: Input> Input for Call<S, C> {
    fn describe(route: &mut Description) {
        C::describe(route);
    }
}

impl<T> Input for Json<T> {
    fn describe(route: &mut Description) {
        route.body = Some(&Schema::Any);
    }
}

impl<S> Input for State<S> {}
impl<T> Input for Path<T> {}
impl<T> Input for Query<T> {}
impl Input for RawQuery {}
impl Input for RequestCx {}
impl Input for Microversion {}
impl Input for ReplayInfo {}
impl Input for IdempotentId {}
impl Input for HeaderMap {}
impl Input for Method {}
impl Input for Uri {}
impl Input for Request {}
impl Input for axum::body::Body {}

/// The tuple of a handler's arguments, as in axum's `Handler`.
pub trait Inputs {
    /// The description of its route.
    fn description() -> Description;
}

impl Inputs for ((),) {
    fn description() -> Description {
        Description::default()
    }
}

macro_rules! inputs {
    ($($input:ident)+) => {
        impl<M, $($input: Input),+> Inputs for (M, $($input,)+) {
            fn description() -> Description {
                let mut route = Description::default();
                $($input::describe(&mut route);)+
                route
            }
        }
    };
}

inputs!(A);
inputs!(A B);
inputs!(A B C);
inputs!(A B C D);
inputs!(A B C D E);
inputs!(A B C D E F);
inputs!(A B C D E F G);
inputs!(A B C D E F G H);

/// A family's OpenAPI document.
pub(crate) fn openapi(title: &str, server: &str, newest: Option<Microversion>, routes: &[DescribedRoute]) -> Value {
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for route in routes {
        let method = route.method.as_str().to_ascii_lowercase();
        paths.entry(&route.path).or_default().insert(method, operation(route));
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": title, "version": newest.map_or_else(|| env!("CARGO_PKG_VERSION").to_owned(), |v| v.to_string()) },
        "servers": [{ "url": server }],
        "components": { "securitySchemes": { "token": { "type": "apiKey", "in": "header", "name": "X-Auth-Token" } } },
        "paths": paths,
    })
}

/// A route with its description.
#[derive(Clone, Debug)]
pub struct DescribedRoute {
    /// The method.
    pub method: Method,
    /// The path, relative to the family's prefix.
    pub path: String,
    /// Its description.
    pub about: Description,
}

fn operation(route: &DescribedRoute) -> Value {
    let DescribedRoute { path, about, .. } = route;
    let within = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let in_path = within.map(|name| {
        let name = name.trim_start_matches('*');
        json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } })
    });
    let declared = about.params.iter().map(|param| {
        let location = if param.is_header { "header" } else { "query" };
        let before = if param.is_ignored { "Without effect: " } else { "" };
        let text = format!("{before}{}", param.doc.trim());
        json!({ "name": param.name, "in": location, "description": text, "schema": { "type": "string" } })
    });
    let from_schema = about.query.map(Schema::to_json).unwrap_or_default();
    let from_schema = from_schema["properties"].as_object().cloned().unwrap_or_default();
    let from_schema =
        from_schema.into_iter().map(|(name, schema)| json!({ "name": name, "in": "query", "schema": schema }));
    let parameters: Vec<Value> = in_path.chain(declared).chain(from_schema).collect();
    let mut operation = json!({ "responses": { "default": { "description": "The response, or an error." } } });
    if !parameters.is_empty() {
        operation["parameters"] = json!(parameters);
    }
    if let Some(body) = about.body {
        let content = json!({ "application/json": { "schema": body.to_json() } });
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    let refusals = about.refusals();
    if !refusals.is_empty() {
        operation["x-refused"] = Value::Object(refusals.into_iter().map(|(name, why)| (name, json!(why))).collect());
    }
    if about.support == Support::Refused {
        operation["x-support"] = json!("refused");
    }
    if about.needs_token {
        operation["security"] = json!([{ "token": [] }]);
    }
    operation
}
