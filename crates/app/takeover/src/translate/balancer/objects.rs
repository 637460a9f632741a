//! The listeners, pools, members, monitors, policies and rules of a load balancer, as the requests that would create them.

use std::net::IpAddr;
use std::sync::Arc;

use api_tls::bundle::Parts;
use balancers::tls::{Content, ContentKind, Contents, ListenerTlsUpdate, Lookup, PoolTlsUpdate, Summary, TlsUpdate};
use balancers::{
    Attributes, Choice, ListenerUpdate, MemberUpdate, MonitorUpdate, NewListener, NewMember, NewMonitor, NewPolicy,
    NewPool, NewRule, Persistence, PolicyUpdate, PoolRef,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use world::Wall;

use crate::document::Document;
use crate::findings::Findings;
use crate::json::as_text;
use crate::members::{Members, Refusal};
use crate::read::balancer::{CHILDREN, MONITOR, SECRETS};

/// The members that follow from the state of an object, or from its place among the others.
const DERIVED: &[&str] = &[
    "created_at",
    "healthmonitor_id",
    "l7policies",
    "listener_id",
    "listeners",
    "loadbalancers",
    "members",
    "operating_status",
    "pools",
    "position",
    "project_id",
    "provisioning_status",
    "rules",
    "tenant_id",
    "updated_at",
    "vnic_type",
];

/// One load balancer during its translation.
pub(super) struct Translation<'a> {
    pub(super) document: &'a Document,
    pub(super) findings: &'a mut Findings,
    /// Its last change, at which its certificates were current.
    pub(super) changed: Wall,
    pub(super) contents: Contents,
}

pub(super) fn read_attributes(members: &Members<'_>) -> Result<Attributes, Refusal> {
    members.ignore(DERIVED);
    Ok(Attributes {
        id: Some(members.parse("id")?),
        name: members.parse_optional("name")?,
        description: members.parse_optional("description")?,
        tags: members.decode("tags")?,
        admin_state_up: members.flag("admin_state_up")?,
    })
}

fn choose<T: Choice>(members: &Members<'_>, name: &str) -> Result<T, Refusal> {
    T::parse(members.text(name)?).map_err(Refusal::new)
}

fn choose_optional<T: Choice>(members: &Members<'_>, name: &str) -> Result<Option<T>, Refusal> {
    (!members.text(name)?.is_empty()).then(|| choose(members, name)).transpose()
}

fn read_port(members: &Members<'_>) -> Result<u16, Refusal> {
    members.number("protocol_port")?.ok_or_else(|| Refusal::new("one of its objects has no protocol_port"))
}

impl<'a> Translation<'a> {
    /// Reads each of `objects`, and names the attributes that `read` has omitted.
    pub(super) fn read_each<T>(
        &mut self,
        objects: &[Value],
        read: fn(&mut Translation<'a>, &Members<'_>) -> Result<T, Refusal>,
    ) -> Result<Vec<T>, Refusal> {
        let mut all = Vec::new();
        for members in objects.iter().map(Members::new) {
            all.push(read(self, &members)?);
            self.findings.leave_unread(self.document, &members);
        }
        Ok(all)
    }

    pub(super) fn read_listener(&mut self, members: &Members<'_>) -> Result<NewListener, Refusal> {
        let sni: Vec<String> = members.decode("sni_container_refs")?;
        sni.iter().try_for_each(|reference| self.add_content(ContentKind::Certificate, reference))?;
        let names = ["default_tls_container_ref", "client_ca_tls_container_ref", "client_crl_container_ref"];
        let cidrs = members.list("allowed_cidrs")?.iter().map(|cidr| networks::address::parse_range(as_text(cidr)));
        let settings = ListenerUpdate {
            attributes: read_attributes(members)?,
            connection_limit: members.number::<i64>("connection_limit")?.map(|limit| u32::try_from(limit).ok()),
            default_pool: Some(members.parse_optional("default_pool_id")?.map(PoolRef::Id)),
            insert_headers: members.decode("insert_headers")?,
            timeout_client_data: Some(members.number("timeout_client_data")?),
            timeout_member_connect: Some(members.number("timeout_member_connect")?),
            timeout_member_data: Some(members.number("timeout_member_data")?),
            timeout_tcp_inspect: Some(members.number("timeout_tcp_inspect")?),
            allowed_cidrs: Some(
                cidrs.collect::<Option<_>>().ok_or_else(|| Refusal::new("one of its allowed_cidrs is invalid"))?,
            ),
            tls: ListenerTlsUpdate {
                settings: self.read_tls(members, names)?,
                sni: Some(sni),
                client_authentication: choose_optional(members, "client_authentication")?,
                hsts_max_age: Some(members.number("hsts_max_age")?),
                hsts_include_subdomains: members.flag("hsts_include_subdomains")?,
                hsts_preload: members.flag("hsts_preload")?,
            },
        };
        let policies = self.read_each(members.list(CHILDREN)?, Translation::read_policy)?;
        Ok(NewListener { protocol: choose(members, "protocol")?, port: read_port(members)?, settings, policies })
    }

    fn read_policy(&mut self, members: &Members<'_>) -> Result<NewPolicy, Refusal> {
        let redirect_url: Option<String> = members.parse_optional("redirect_url")?;
        let redirect_prefix: Option<String> = members.parse_optional("redirect_prefix")?;
        let code =
            members.number("redirect_http_code")?.filter(|_| redirect_url.is_some() || redirect_prefix.is_some());
        let settings = PolicyUpdate {
            attributes: read_attributes(members)?,
            action: Some(choose(members, "action")?),
            redirect_pool: members.parse_optional("redirect_pool_id")?.map(PoolRef::Id),
            redirect_url,
            redirect_prefix,
            redirect_http_code: Some(code),
            // They are listed in their order.
            position: None,
        };
        Ok(NewPolicy { settings, rules: self.read_each(members.list(CHILDREN)?, |_, rule| read_rule(rule))? })
    }

    pub(super) fn read_pool(&mut self, members: &Members<'_>) -> Result<NewPool, Refusal> {
        let given = Members::new(members.get("session_persistence"));
        let cookie_name = given.parse_optional("cookie_name")?;
        let timeout = given.number("persistence_timeout")?;
        let persistence = choose_optional(&given, "type")?.map(|kind| Persistence { kind, cookie_name, timeout });
        self.findings.leave_unread(self.document, &given);
        let monitors = Vec::from_iter(Some(members.get(MONITOR).clone()).filter(Value::is_object));
        let names = ["tls_container_ref", "ca_tls_container_ref", "crl_container_ref"];
        Ok(NewPool {
            attributes: read_attributes(members)?,
            protocol: choose(members, "protocol")?,
            algorithm: choose(members, "lb_algorithm")?,
            persistence,
            monitor: self.read_each(&monitors, |_, monitor| read_monitor(monitor))?.pop(),
            members: self.read_each(members.list(CHILDREN)?, |_, member| read_member(member))?,
            tls: PoolTlsUpdate { settings: self.read_tls(members, names)?, is_enabled: members.flag("tls_enabled")? },
        })
    }

    /// `names` are those of the references to the certificate, the CAs and the revocation lists.
    fn read_tls(&mut self, members: &Members<'_>, names: [&str; 3]) -> Result<TlsUpdate, Refusal> {
        let mut read = |name: &str, kind: ContentKind| {
            let reference: Option<String> = members.parse_optional(name)?;
            reference.iter().try_for_each(|reference| self.add_content(kind, reference))?;
            Ok::<_, Refusal>(Some(reference))
        };
        let read_list =
            |name: &str| Ok::<_, Refusal>(Some(Some(members.decode::<Vec<String>>(name)?).filter(|it| !it.is_empty())));
        Ok(TlsUpdate {
            certificate: read(names[0], ContentKind::Certificate)?,
            authorities: read(names[1], ContentKind::Authorities)?,
            revocations: read(names[2], ContentKind::Revocations)?,
            ciphers: Some(members.parse_optional("tls_ciphers")?),
            versions: read_list("tls_versions")?,
            alpn: read_list("alpn_protocols")?,
        })
    }

    fn add_content(&mut self, kind: ContentKind, reference: &str) -> Result<(), Refusal> {
        let secret = &self.document.body[SECRETS][reference];
        if let Some(error) = secret["error"].as_str() {
            return Err(Refusal(format!(
                "{error}. Barbican shows a certificate only to its project and to Octavia: use the account of [service_auth] in \
                 octavia.conf for the import"
            )));
        }
        let mut parts = Parts::default();
        for (name, payload) in secret["payloads"].as_object().into_iter().flatten() {
            let bytes = STANDARD.decode(as_text(payload)).unwrap_or_default();
            if name == "private_key_passphrase" {
                parts.passphrase = String::from_utf8_lossy(&bytes).into_owned();
            } else {
                parts.payloads.push(bytes);
            }
        }
        let parsed = match kind {
            ContentKind::Certificate => parts.parse_certificate(self.changed),
            ContentKind::Authorities => parts.parse_authorities(),
            ContentKind::Revocations => parts.parse_revocations(),
        };
        let bundle = parsed.map_err(|error| Refusal(format!("its secret {reference} is unusable: {error}")))?;
        let summary =
            Summary { subject: bundle.summary.subject, names: bundle.summary.names, expires: bundle.summary.expires };
        let content = Content { public_pem: bundle.public_pem, key_pem: bundle.key_pem, summary };
        self.contents.insert(Lookup { kind, reference: reference.to_owned() }, Arc::new(content));
        self.findings.translate(
            self.document,
            "it has copies of its certificates. A change of those needs a secret in this cell",
        );
        Ok(())
    }
}

fn read_rule(members: &Members<'_>) -> Result<NewRule, Refusal> {
    Ok(NewRule {
        attributes: read_attributes(members)?,
        kind: choose(members, "type")?,
        comparison: choose(members, "compare_type")?,
        key: members.parse_optional("key")?,
        value: members.text("value")?.to_owned(),
        invert: members.flag("invert")? == Some(true),
    })
}

fn read_member(members: &Members<'_>) -> Result<NewMember, Refusal> {
    let address: IpAddr = members.parse("address")?;
    let monitor_address: Option<IpAddr> = members.parse_optional("monitor_address")?;
    let find_spelling = |name: &str, address: IpAddr| {
        members.get(name).as_str().filter(|it| *it != address.to_string()).map(str::to_owned)
    };
    Ok(NewMember {
        address,
        address_text: find_spelling("address", address),
        port: read_port(members)?,
        subnet: members.parse_optional("subnet_id")?,
        settings: MemberUpdate {
            attributes: read_attributes(members)?,
            weight: Some(members.number("weight")?),
            backup: members.flag("backup")?,
            monitor_address: Some(monitor_address),
            monitor_address_text: monitor_address.and_then(|address| find_spelling("monitor_address", address)),
            monitor_port: Some(members.number("monitor_port")?),
        },
    })
}

fn read_monitor(members: &Members<'_>) -> Result<NewMonitor, Refusal> {
    let version = members.get("http_version").as_f64().map(|number| Choice::parse(&format!("{number:.1}")));
    let settings = MonitorUpdate {
        attributes: read_attributes(members)?,
        delay: members.number("delay")?,
        timeout: members.number("timeout")?,
        max_retries: members.number("max_retries")?,
        max_retries_down: Some(members.number("max_retries_down")?),
        http_method: choose_optional(members, "http_method")?.map(Some),
        url_path: members.parse_optional("url_path")?.map(Some),
        expected_codes: members.parse_optional("expected_codes")?.map(Some),
        http_version: version.transpose().map_err(Refusal::new)?.map(Some),
        domain_name: members.parse_optional("domain_name")?.map(Some),
    };
    Ok(NewMonitor { kind: choose(members, "type")?, settings })
}
