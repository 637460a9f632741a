//! Pools.

use api::body::{LenientBool, List, Nullable, OrBlank, OrEmpty, OrNull, UnsupportedMember};
use api::{Body, Fault, Json, One, Repeat, Routes};
use balancers::tls::PoolTlsUpdate;
use balancers::{
    Attributes, BalancerId, ListenerId, NewPool, ObjectKind, Persistence, Pool, PoolRef, PoolUpdate, Request,
};
use http::StatusCode;
use node_spec::balancer::MEMBERS_MAX;
use serde_json::{Value, json};

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Amount, Id, Label, Project, Word, attributes, choice, each, optional_choice, text};
use crate::member::{self, NestedMember};
use crate::monitor::{self, NestedMonitor};
use crate::object::{Context, Entry, objects, own_attributes, references};
use crate::tls::{self, CipherString};

static POOLS: Collection =
    Collection { kind: ObjectKind::Pool, parent: None, one: "pool", many: "pools", attributes: OWN, select };

pub(crate) fn routes() -> Routes<LoadBalancing> {
    POOLS
        .routes("/lbaas/pools")
        .post("/lbaas/pools", create, Repeat::custom())
        .replay("/lbaas/pools", |call: Call| POOLS.replay(call))
        .put("/lbaas/pools/{id}", update)
        .delete("/lbaas/pools/{id}", delete)
}

own_attributes!((context: &Context<'_>, it: &Pool) {
    "name" => it.common.name,
    "description" => it.common.description,
    "loadbalancers" => references([context.balancer.id]),
    "listeners" => references(context.balancer.listeners_of(it.id).map(|listener| listener.id)),
    "members" => references(context.tree.members(it.id).iter().map(|member| member.id)),
    "healthmonitor_id" => it.monitor.as_ref().map(|monitor| monitor.id.to_string()),
    "protocol" => it.protocol.name(),
    "lb_algorithm" => it.algorithm.name(),
    "session_persistence" => it.persistence.as_ref().map(persistence),
    "tls_enabled" => it.tls.is_enabled,
    "tls_container_ref" => tls::show_reference(it.tls.settings.certificate.as_ref()),
    "ca_tls_container_ref" => tls::show_reference(it.tls.settings.authorities.as_ref()),
    "crl_container_ref" => tls::show_reference(it.tls.settings.revocations.as_ref()),
    "tls_ciphers" => it.tls.settings.ciphers,
    "tls_versions" => tls::show_names(&it.tls.settings.versions),
    "alpn_protocols" => tls::show_names(&it.tls.settings.alpn),
});

fn persistence(it: &Persistence) -> Value {
    json!({
        "type": it.kind.name(), "cookie_name": it.cookie_name, "persistence_timeout": it.timeout,
        "persistence_granularity": null,
    })
}

fn entry(context: &Context<'_>, it: &Pool) -> Entry {
    let entry = context.entry(it.id.as_uuid(), &it.common, context.statuses.pool(it), own(context, it));
    let settings = &it.tls.settings;
    let usages = [
        ("client", settings.certificate.as_slice()),
        ("ca", settings.authorities.as_slice()),
        ("crl", settings.revocations.as_slice()),
    ];
    tls::add_certificates(context, entry, &usages)
}

/// A pool with its members and its monitor.
pub(crate) fn full(context: &Context<'_>, it: &Pool) -> Entry {
    let members = context.tree.members(it.id).iter().map(|one| member::entry(context, it, one));
    let monitor = it.monitor.as_ref().map(|one| monitor::entry(context, it, one).into_value(&[]));
    entry(context, it).with("members", objects(members)).with("healthmonitor", monitor.unwrap_or_default())
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let selected = context.balancer.pools.iter().filter(|it| selector.admits(it.id.as_uuid()));
    selected.map(|it| entry(context, it)).collect()
}

api::body! {
    /// How a client stays with one member.
    pub(crate) struct PersistenceBody {
        /// `SOURCE_IP`, `HTTP_COOKIE` or `APP_COOKIE`.
        "type" => kind: Word,
        /// For `APP_COOKIE`.
        "cookie_name" => cookie_name: OrBlank<Label>,
        /// For UDP, in seconds.
        "persistence_timeout" => timeout: OrNull<Amount>,
        "persistence_granularity" => _granularity: UnsupportedMember,
    }
}

impl PersistenceBody {
    fn to_persistence(&self) -> Result<Persistence, Fault> {
        Ok(Persistence { kind: choice(&self.kind)?, cookie_name: self.cookie_name.clone(), timeout: self.timeout })
    }
}

/// Declares a body with the given attributes, and the optional ones that all bodies of pools have.
macro_rules! pool_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "pool" {
                $($own)*
                "name" => name: Nullable<Label>,
                "description" => description: Nullable<Label>,
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// `ROUND_ROBIN`, `LEAST_CONNECTIONS`, `SOURCE_IP` or `SOURCE_IP_PORT`. A new pool needs it.
                "lb_algorithm" => algorithm: OrNull<Word>,
                "session_persistence" => persistence: Nullable<PersistenceBody>,
                /// Whether connections to members use TLS.
                "tls_enabled" => tls_enabled: Nullable<LenientBool>,
                /// A secret or container with the certificate and key that the load balancer presents to members.
                "tls_container_ref" => certificate: Nullable<Label>,
                /// A secret with the CAs of the members. Without it, their certificates are not verified.
                "ca_tls_container_ref" => authorities: Nullable<Label>,
                /// A secret with their revocation lists.
                "crl_container_ref" => revocations: Nullable<Label>,
                /// An OpenSSL cipher string.
                "tls_ciphers" => ciphers: Nullable<CipherString>,
                /// By default `TLSv1.2` and `TLSv1.3`.
                "tls_versions" => versions: Nullable<List<Word>>,
                /// By default `h2`, `http/1.1` and `http/1.0`.
                "alpn_protocols" => alpn: Nullable<List<Word>>,
            }
        }

        impl $name {
            fn settings(&self) -> Result<PoolUpdate, Fault> {
                let (name, description) = (text(self.name.as_ref()), text(self.description.as_ref()));
                let persistence = self.persistence.as_ref();
                let persistence = persistence.map(|it| it.as_ref().map(PersistenceBody::to_persistence).transpose());
                Ok(PoolUpdate {
                    attributes: Attributes { name, description, ..attributes(self.tags.as_deref(), self.admin_state_up) },
                    algorithm: optional_choice(self.algorithm.as_deref())?,
                    persistence: persistence.transpose()?,
                    tls: PoolTlsUpdate {
                        settings: tls::read_update!(self),
                        is_enabled: self.tls_enabled.map(Option::unwrap_or_default),
                    },
                })
            }
        }
    };
}

pool_body! {
    /// A pool to create. It needs `loadbalancer_id` or `listener_id`.
    PoolCreate {
        "loadbalancer_id" => balancer: OrBlank<Id<BalancerId>>,
        /// The listener whose default pool it becomes.
        "listener_id" => listener: OrBlank<Id<ListenerId>>,
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
        /// `TCP`, `UDP`, `HTTP`, `HTTPS`, `PROXY` or `PROXYV2`.
        "protocol" => protocol: Word,
        "healthmonitor" => monitor: OrNull<NestedMonitor>,
        "members" => members: OrNull<List<NestedMember, 0, MEMBERS_MAX>>,
    }
}

pool_body! {
    /// A pool to create with another object.
    NestedPool {
        "protocol" => protocol: OrNull<Word>,
        "healthmonitor" => monitor: OrNull<NestedMonitor>,
        "members" => members: OrNull<List<NestedMember, 0, MEMBERS_MAX>>,
    }
}

pool_body! {
    /// Changes to a pool.
    PoolChange {}
}

fn new_pool(
    settings: PoolUpdate,
    protocol: Option<&str>,
    monitor: Option<&NestedMonitor>,
    members: Option<&[NestedMember]>,
) -> Result<NewPool, Fault> {
    let (Some(protocol), Some(algorithm)) = (optional_choice(protocol)?, settings.algorithm) else {
        return Err(Fault::bad_request("A new pool needs a protocol and an lb_algorithm."));
    };
    Ok(NewPool {
        attributes: settings.attributes,
        protocol,
        algorithm,
        persistence: settings.persistence.flatten(),
        tls: settings.tls,
        monitor: monitor.map(NestedMonitor::to_new).transpose()?,
        members: each(members, |member| Ok(member.to_new()))?,
    })
}

impl NestedPool {
    pub(crate) fn to_new(&self) -> Result<NewPool, Fault> {
        new_pool(self.settings()?, self.protocol.as_deref(), self.monitor.as_ref(), self.members.as_deref())
    }

    /// The pool that it defines, or the one that it names if it has nothing but a name.
    pub(crate) fn to_reference(&self) -> Result<PoolRef, Fault> {
        let defines = [
            self.protocol.is_some(),
            self.algorithm.is_some(),
            self.persistence.is_some(),
            self.monitor.is_some(),
            self.members.is_some(),
            self.description.is_some(),
            self.admin_state_up.is_some(),
            self.tags.is_some(),
            self.tls_enabled == Some(Some(true)),
            [&self.certificate, &self.authorities, &self.revocations].iter().any(|it| matches!(it, Some(Some(_)))),
        ];
        match self.name.clone().flatten().filter(|_| !defines.contains(&true)) {
            Some(name) => Ok(PoolRef::Named(name)),
            None => Ok(PoolRef::New(Box::new(self.to_new()?))),
        }
    }
}

async fn create(call: Call, Body(body): Body<One<PoolCreate>>) -> Result<Created, Fault> {
    let (balancer, listener) = (body.balancer, body.listener);
    let parent = balancer.map(|id| (ObjectKind::Balancer, *id.as_uuid()));
    if let Some((kind, id)) = parent.or(listener.map(|id| (ObjectKind::Listener, *id.as_uuid()))) {
        call.check_projects((kind, &id), &[body.project.as_ref()]).await?;
    }
    let mut new = new_pool(body.settings()?, Some(&body.protocol), body.monitor.as_ref(), body.members.as_deref())?;
    call.assign_id(&mut new.attributes);
    POOLS.create(&call, Request::CreatePool { balancer, listener, pool: Box::new(new) }).await
}

async fn update(call: Call, Body(body): Body<One<PoolChange>>) -> Result<Json<Value>, Fault> {
    POOLS.change(&call, Request::UpdatePool(call.id(0, POOLS.kind)?, body.settings()?)).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeletePool(call.id(0, POOLS.kind)?)).await
}
