//! Listeners.

use api::body::{ByName, Count, LenientBool, List, Nullable, OrBlank, OrEmpty, OrNull};
use api::{Body, Fault, Json, One, Repeat, Routes};
use balancers::tls::{ClientAuthentication, ListenerTlsUpdate};
use balancers::{
    Attributes, Balancer, BalancerId, Listener, ListenerUpdate, NewListener, ObjectKind, PoolId, PoolRef, Request,
};
use http::StatusCode;
use serde_json::Value;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Amount, Cidr, Id, Integer, Label, Port, Project, Word, attributes, choice, each, text};
use crate::object::{Context, Entry, objects, own_attributes, references};
use crate::policy::{self, NestedPolicy};
use crate::pool::NestedPool;
use crate::tls::{self, CipherString};

type Seconds = Integer<u64, 0, 2_147_483_647>;

static LISTENERS: Collection = Collection {
    kind: ObjectKind::Listener,
    parent: None,
    one: "listener",
    many: "listeners",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    LISTENERS
        .routes("/lbaas/listeners")
        .post("/lbaas/listeners", create, Repeat::custom())
        .replay("/lbaas/listeners", |call: Call| LISTENERS.replay(call))
        .put("/lbaas/listeners/{id}", update)
        .delete("/lbaas/listeners/{id}", delete)
}

own_attributes!((balancer: &Balancer, it: &Listener) {
    "name" => it.common.name,
    "description" => it.common.description,
    "loadbalancers" => references([balancer.id]),
    "protocol" => it.protocol.name(),
    "protocol_port" => it.port,
    "connection_limit" => it.connection_limit.map_or(-1, i64::from),
    "default_pool_id" => it.default_pool.map(|pool| pool.to_string()),
    "l7policies" => references(it.policies.iter().map(|policy| policy.id)),
    "insert_headers" => it.insert_headers,
    "timeout_client_data" => it.timeouts.client_data_ms,
    "timeout_member_connect" => it.timeouts.member_connect_ms,
    "timeout_member_data" => it.timeouts.member_data_ms,
    "timeout_tcp_inspect" => it.timeouts.tcp_inspect_ms,
    "allowed_cidrs" => allowed_cidrs(it),
    "default_tls_container_ref" => tls::show_reference(it.tls.settings.certificate.as_ref()),
    "sni_container_refs" => it.tls.sni.iter().map(|reference| &reference.text).collect::<Vec<_>>(),
    "client_authentication" => it.tls.client_authentication.name(),
    "client_ca_tls_container_ref" => tls::show_reference(it.tls.settings.authorities.as_ref()),
    "client_crl_container_ref" => tls::show_reference(it.tls.settings.revocations.as_ref()),
    "tls_ciphers" => it.tls.settings.ciphers,
    "tls_versions" => tls::show_names(&it.tls.settings.versions),
    "alpn_protocols" => tls::show_names(&it.tls.settings.alpn),
    "hsts_max_age" => it.tls.hsts.map(|hsts| hsts.max_age_seconds),
    "hsts_include_subdomains" => it.tls.hsts.is_some_and(|hsts| hsts.includes_subdomains),
    "hsts_preload" => it.tls.hsts.is_some_and(|hsts| hsts.is_preloaded),
});

/// Null if all sources are allowed.
fn allowed_cidrs(listener: &Listener) -> Option<Vec<String>> {
    let ranges = &listener.allowed_cidrs;
    (!ranges.is_empty()).then(|| ranges.iter().map(ToString::to_string).collect())
}

fn entry(context: &Context<'_>, it: &Listener) -> Entry {
    let entry = context.entry(it.id.as_uuid(), &it.common, context.statuses.listener(it), own(context.balancer, it));
    let settings = &it.tls.settings;
    let usages = [
        ("default", settings.certificate.as_slice()),
        ("sni", it.tls.sni.as_slice()),
        ("client_ca", settings.authorities.as_slice()),
        ("client_crl", settings.revocations.as_slice()),
    ];
    tls::add_certificates(context, entry, &usages)
}

/// A listener with its policies and their rules.
pub(crate) fn full(context: &Context<'_>, it: &Listener) -> Entry {
    entry(context, it).with("l7policies", objects(it.policies.iter().map(|one| policy::full(context, it, one))))
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let selected = context.balancer.listeners.iter().filter(|it| selector.admits(it.id.as_uuid()));
    selected.map(|it| entry(context, it)).collect()
}

/// Declares a body with the given attributes and all changeable ones.
macro_rules! listener_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "listener" {
                $($own)*
                "name" => name: Nullable<Label>,
                "description" => description: Nullable<Label>,
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// The most concurrent connections; -1: the default.
                "connection_limit" => connection_limit: Nullable<Count<-1, 2_147_483_647>>,
                "default_pool_id" => default_pool_id: Nullable<Id<PoolId>>,
                /// `X-Forwarded-For`, `X-Forwarded-Port`, `X-Forwarded-Proto` and the `X-SSL-` headers, each with `true` or `false`.
                "insert_headers" => insert_headers: Nullable<ByName<Label, 255>>,
                /// In milliseconds, like all timeouts of a listener.
                "timeout_client_data" => timeout_client_data: Nullable<Amount>,
                "timeout_member_connect" => timeout_member_connect: Nullable<Amount>,
                "timeout_member_data" => timeout_member_data: Nullable<Amount>,
                "timeout_tcp_inspect" => timeout_tcp_inspect: Nullable<Amount>,
                /// The sources that may connect; empty: all.
                "allowed_cidrs" => allowed_cidrs: OrEmpty<Cidr>,
                /// A secret or container with a certificate and its key. It is read whenever a request names it.
                "default_tls_container_ref" => certificate: Nullable<Label>,
                /// Further certificates, which are selected by server name.
                "sni_container_refs" => sni: OrEmpty<Label>,
                /// `NONE`, `OPTIONAL` or `MANDATORY`.
                "client_authentication" => client_authentication: Nullable<Label>,
                /// A secret with the CAs of clients.
                "client_ca_tls_container_ref" => authorities: Nullable<Label>,
                /// A secret with their revocation lists.
                "client_crl_container_ref" => revocations: Nullable<Label>,
                /// An OpenSSL cipher string.
                "tls_ciphers" => ciphers: Nullable<CipherString>,
                /// By default `TLSv1.2` and `TLSv1.3`.
                "tls_versions" => versions: Nullable<List<Word>>,
                /// By default `h2`, `http/1.1` and `http/1.0`.
                "alpn_protocols" => alpn: Nullable<List<Word>>,
                /// In seconds. It enables the header `Strict-Transport-Security`.
                "hsts_max_age" => hsts_max_age: Nullable<Seconds>,
                "hsts_include_subdomains" => hsts_include_subdomains: Nullable<LenientBool>,
                "hsts_preload" => hsts_preload: Nullable<LenientBool>,
            }
        }

        impl $name {
            fn settings(&self) -> Result<ListenerUpdate, Fault> {
                let (name, description) = (text(self.name.as_ref()), text(self.description.as_ref()));
                Ok(ListenerUpdate {
                    attributes: Attributes { name, description, ..attributes(self.tags.as_deref(), self.admin_state_up) },
                    connection_limit: self.connection_limit.map(|limit| u32::try_from(limit?).ok()),
                    default_pool: self.default_pool_id.map(|pool| pool.map(PoolRef::Id)),
                    insert_headers: self.insert_headers.clone().map(Option::unwrap_or_default),
                    timeout_client_data: self.timeout_client_data,
                    timeout_member_connect: self.timeout_member_connect,
                    timeout_member_data: self.timeout_member_data,
                    timeout_tcp_inspect: self.timeout_tcp_inspect,
                    allowed_cidrs: self.allowed_cidrs.as_ref().map(|all| all.iter().map(|range| range.0).collect()),
                    tls: ListenerTlsUpdate {
                        settings: tls::read_update!(self),
                        sni: self.sni.clone(),
                        client_authentication: parse_client_authentication(self.client_authentication.as_ref())?,
                        hsts_max_age: self.hsts_max_age,
                        hsts_include_subdomains: self.hsts_include_subdomains.map(Option::unwrap_or_default),
                        hsts_preload: self.hsts_preload.map(Option::unwrap_or_default),
                    },
                })
            }
        }
    };
}

/// Declares a body with the given attributes and those of a new listener.
macro_rules! new_listener_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        listener_body! {
            $(#[doc = $about])*
            $name {
                $($own)*
                /// `TCP`, `UDP`, `HTTP`, `TERMINATED_HTTPS`, or `HTTPS` for TLS that the members terminate.
                "protocol" => protocol: Word,
                "protocol_port" => port: Port,
                /// A pool to create. One with only a name refers to another pool of the same request.
                "default_pool" => default_pool: OrNull<NestedPool>,
                "l7policies" => policies: OrNull<List<NestedPolicy>>,
            }
        }

        impl $name {
            pub(crate) fn to_new(&self) -> Result<NewListener, Fault> {
                let (protocol, mut settings) = (choice(&self.protocol)?, self.settings()?);
                if let Some(pool) = &self.default_pool {
                    if self.default_pool_id.flatten().is_some() {
                        return Err(Fault::bad_request("A listener has one default pool. Omit default_pool or default_pool_id."));
                    }
                    settings.default_pool = Some(Some(pool.to_reference()?));
                }
                let policies = each(self.policies.as_deref(), NestedPolicy::to_new)?;
                Ok(NewListener { protocol, port: self.port, settings, policies })
            }
        }
    };
}

new_listener_body! {
    /// A listener to create.
    ListenerCreate {
        "loadbalancer_id" => balancer: Id<BalancerId>,
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
    }
}

new_listener_body! {
    /// A listener to create with its load balancer.
    NestedListener {}
}

listener_body! {
    /// Changes to a listener.
    ListenerChange {}
}

fn parse_client_authentication(given: Option<&Option<String>>) -> Result<Option<ClientAuthentication>, Fault> {
    match given.map(Option::as_deref) {
        // Clients send an empty text for an absent one, which must not end the verification.
        None | Some(Some("")) => Ok(None),
        Some(None) => Ok(Some(ClientAuthentication::None)),
        Some(Some(name)) => choice(name).map(Some),
    }
}

async fn create(call: Call, Body(body): Body<One<ListenerCreate>>) -> Result<Created, Fault> {
    call.check_projects((ObjectKind::Balancer, body.balancer.as_uuid()), &[body.project.as_ref()]).await?;
    let mut new = body.to_new()?;
    call.assign_id(&mut new.settings.attributes);
    LISTENERS.create(&call, Request::CreateListener(body.balancer, new)).await
}

async fn update(call: Call, Body(body): Body<One<ListenerChange>>) -> Result<Json<Value>, Fault> {
    LISTENERS.change(&call, Request::UpdateListener(call.id(0, LISTENERS.kind)?, body.settings()?)).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeleteListener(call.id(0, LISTENERS.kind)?)).await
}
