//! `/domains`.

use std::sync::Arc;

use api::body::{Flag, OrNull, Rest, Set};
use api::list::SEARCH;
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::DomainId;
use http::StatusCode;
use identity::Identity;
use identity::ops::domains::DomainPatch;
use identity::record::{Domain, Extra, NameOf};
use serde_json::Value;
use store::{DecodeError, Reader, Record};

use crate::field_types::{AnyText, ClearableText, Envelope, Options, options};
use crate::list::{self, Listable, Query, Source};
use crate::params::{ENABLED, LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, one};
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/domains", list)
        .post("/domains", create, Repeat::creates(Domain::TABLE, StatusCode::CREATED))
        .get("/domains/{domain_id}", show)
        .patch("/domains/{domain_id}", update)
        .delete("/domains/{domain_id}", delete)
}

impl Resource for Domain {
    const ONE: &'static str = "domain";
    const MANY: &'static str = "domains";
    const FIELDS: &'static [&'static [Field<Domain>]] = &[fields![
        "id" => |it| it.id.as_str(),
        "name" => |it| it.name,
        "description" => |it| it.description,
        "enabled" => |it| it.enabled && !it.deleting,
        "tags" => |it| it.tags,
        "options" => |it| options(it.immutable),
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

impl Listable for Domain {
    const NAMES: Option<NameOf> = Some(NameOf::Domain);

    fn source(reader: &Reader<'_>, query: &Query<'_, Domain>) -> Result<Source, DecodeError> {
        Ok(match (query.exact("id"), query.exact("name")) {
            (Some(id), _) => Source::One(Some(id.to_owned())),
            (None, Some(name)) => Source::One(NameOf::Domain.find(reader, "", name)?),
            (None, None) => Source::All,
        })
    }
}

/// Parameters of lists of domains.
pub(crate) struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[NAME, SEARCH, ENABLED, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

api::body! {
    /// A domain to create.
    struct CreateRequest in "domain" {
        /// 1 to 64 characters, unique among domains regardless of case.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        "enabled" => enabled: OrNull<Flag>,
        "tags" => tags: Option<Set<AnyText>>,
        /// Its id. Generated if omitted.
        "explicit_domain_id" => id: OrNull<AnyText>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a domain.
    struct UpdateRequest in "domain" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "description" => description: ClearableText,
        /// A domain has to be disabled before it can be deleted.
        "enabled" => enabled: OrNull<Flag>,
        "tags" => tags: OrNull<Set<AnyText>>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

/// The domain of a new resource: the specified one, else that of the caller's scope.
pub(crate) fn domain_for(caller: &Caller, wanted: Option<&str>) -> Result<DomainId, Fault> {
    if let Some(wanted) = wanted {
        return wanted
            .parse()
            .map_err(|_| Fault::bad_request(format!("Invalid input for field 'domain_id': {wanted:.80?}")));
    }
    let scope = caller.domain.as_ref().or(caller.project.as_ref().map(|project| &project.domain));
    Ok(scope.map_or_else(|| caller.user_domain.0.clone(), |(id, _)| id.clone()))
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_domains")?;
    let only = allowed.only().map(|domain| ("id", domain.as_str()));
    list::table_where::<Domain, _>(&cloud, &cx, &params, only).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let own = caller.domain.iter().chain(caller.project.as_ref().map(|project| &project.domain));
    let own = own.chain([&caller.user_domain]).any(|(domain, _)| domain.as_str() == id);
    Ok(one(&cx, &policy::reads_or(own, &caller, "get_domain")?.domain(&cloud, &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_domain")?;
    let id = match new.id {
        Some(id) => id.parse().map_err(|error: auth::BadName| Fault::bad_request(error.to_string()))?,
        None => DomainId::random(cloud.world()),
    };
    let domain = Domain {
        id,
        name: new.name.trim().to_owned(),
        description: new.description.unwrap_or_default(),
        enabled: new.enabled.unwrap_or(true),
        deleting: false,
        tags: new.tags.unwrap_or_default(),
        extra: Extra::new(extra_members::<Domain>(new.extra)),
        immutable: new.options.and_then(|options| options.immutable).flatten(),
    };
    Ok(created(&cx, &cloud.create_domain(domain).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_domain")?;
    check_unchanged("Domain ID", changed.id.as_deref(), Some(&id))?;
    let UpdateRequest { name, description, enabled, tags, options, extra, .. } = changed;
    let (name, extra) = (name.map(|name| name.trim().to_owned()), extra_members::<Domain>(extra));
    let immutable = options.and_then(|options| options.immutable);
    let patch = DomainPatch { name, description, enabled, tags, extra, immutable };
    Ok(one(&cx, &cloud.update_domain(&id, &patch).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_domain")?;
    cloud.delete_domain(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
