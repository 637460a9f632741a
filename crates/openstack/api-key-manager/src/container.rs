//! Containers and their entries.

use api::body::{IgnoredMembers, OrEmpty, OrNull, ParsedText, Text, TextFormat};
use api::{Dialect, Fault, Json, Param, Parameters, QueryParams, Repeat, Routes};
use axum::response::Response;
use http::StatusCode;
use key_manager::{Access, ConsumerName, Container, ContainerType, Entry, KeyManager, NewContainer, Reference, Secret};
use serde_json::{Value, json};
use store::Record;

use crate::call::{self, Call, Collection, DeferredBody, to_fault};
use crate::list::{ACL_ONLY, LIMIT, ListQuery, MARKER, NAME, OFFSET};

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/containers", list)
        .post("/v1/containers", create, Repeat::creates_custom(Container::TABLE))
        .replay("/v1/containers", call::replay_creation::<Container>)
        .get("/v1/containers/{id}", call::show::<Container>)
        .delete("/v1/containers/{id}", call::delete::<Container>)
        .post("/v1/containers/{id}/secrets", add_entry, Repeat::custom())
        .replay("/v1/containers/{id}/secrets", respond_added)
        .delete("/v1/containers/{id}/secrets", remove_entry)
}

struct ContainerTypeName;

impl TextFormat for ContainerTypeName {
    const NAME: &'static str = "container type: generic, rsa or certificate";
}

api::body! {
    /// A container.
    struct ContainerBody {
        "name" => name: OrNull<Text<0, 255>>,
        "type" => container_type: ParsedText<ContainerType, ContainerTypeName>,
        "secret_refs" => entries: OrEmpty<EntryBody>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A secret in a container.
    struct EntryBody {
        "name" => name: OrNull<Text<0, 255>>,
        /// The URL or id of a secret in the same project.
        "secret_ref" => reference: Text<1, { usize::MAX }>,
        "*" => _others: IgnoredMembers,
    }
}

impl EntryBody {
    fn decode(self) -> Result<Entry, Fault> {
        let Ok(Reference::Secret(secret)) = self.reference.parse() else {
            return Err(Fault::not_found("Secret provided doesn't exist. Use its URL from `openstack secret list`."));
        };
        Ok(Entry { name: self.name.map(|name| name.trim().to_owned()), secret })
    }
}

api::body! {
    /// A resource that uses a container.
    pub(crate) struct ContainerConsumer {
        "name" => service: Text<1, 255>,
        "URL" => url: Text<1, 255>,
        "*" => _others: IgnoredMembers,
    }
}

impl From<ContainerConsumer> for ConsumerName {
    fn from(body: ContainerConsumer) -> ConsumerName {
        ConsumerName { service: body.service, resource_type: String::new(), resource: body.url }
    }
}

impl Collection for Container {
    const PLURAL: &'static str = "containers";
    const REFERENCE: &'static str = "container_ref";
    type ConsumerBody = ContainerConsumer;

    fn encode_own(&self, call: &Call) -> Value {
        let encode = |entry: &Entry| json!({ "name": entry.name, "secret_ref": call.link_to::<Secret>(entry.secret) });
        let entries: Value = self.entries.iter().map(encode).collect();
        json!({ "type": self.container_type.name(), "secret_refs": entries })
    }

    fn encode_consumer(name: &ConsumerName) -> Value {
        json!({ "name": name.service, "URL": name.resource })
    }
}

struct ContainerParams;

impl Parameters for ContainerParams {
    const ALL: &'static [Param] =
        &[LIMIT, OFFSET, MARKER, NAME, ACL_ONLY, Param::new("type", "Only those of this type.")];
}

async fn list(call: Call, params: QueryParams<ContainerParams>) -> Result<Json<Value>, Fault> {
    let query = ListQuery(params.pairs);
    let mut all = query.load::<Container>(&call).await?;
    query.retain_matching(&mut all, "type", |container| Some(container.container_type.name()));
    let mut page = query.cut(all, Container::id);
    page.entries = call.keys.drop_dangling(&page.entries).await.map_err(to_fault)?;
    Ok(query.respond(&call.link(Container::PLURAL), Container::PLURAL, &page, |container| call.encode(container)))
}

async fn create(call: Call, DeferredBody(body): DeferredBody<ContainerBody>) -> Result<Response, Fault> {
    call.require_member()?;
    let body = body?;
    let entries = body.entries.into_iter().flatten().map(EntryBody::decode).collect::<Result<_, _>>()?;
    let new = NewContainer { name: body.name, container_type: body.container_type, entries };
    let id = call.keys.create_container(&call.caller, &new).await.map_err(to_fault)?;
    Ok(call.respond_created::<Container>(id))
}

async fn add_entry(call: Call, DeferredBody(body): DeferredBody<EntryBody>) -> Result<Response, Fault> {
    call.get::<Container>(Access::Manage).await?;
    let body = body?;
    call.keys.add_entry(&call.caller, call.parse_id::<Container>()?, &body.decode()?).await.map_err(to_fault)?;
    respond_added(call).await
}

async fn respond_added(call: Call) -> Result<Response, Fault> {
    Ok(call.respond_created::<Container>(call.parse_id::<Container>()?))
}

async fn remove_entry(call: Call, DeferredBody(body): DeferredBody<EntryBody>) -> Result<StatusCode, Fault> {
    call.get::<Container>(Access::Manage).await?;
    let body = body?;
    call.keys.remove_entry(&call.caller, call.parse_id::<Container>()?, &body.decode()?).await.map_err(to_fault)?;
    Ok(StatusCode::NO_CONTENT)
}
