//! The headers that an HTTP listener removes and adds, as HAProxy's rules. Pure.
//!
//! Members trust the headers that describe a client's TLS, and may also be behind a listener that does not set them. So
//! once a listener of the balancer sets them, every listener removes those that a client has sent.

use node_spec::balancer::{BalancerSpec, ClientHeader, Hsts, Listener};

/// Matches the names of [`ClientHeader`], with any separator: CGI gives `X_SSL_Issuer` the same variable.
const CLIENT_HEADERS: &str = "^x.ssl.(client.|issuer$)";
const PROTO_HEADER: &str = "^x.forwarded.proto$";

/// The rules that precede the L7 policies.
pub(super) fn render_removals(spec: &BalancerSpec, listener: &Listener) -> Vec<String> {
    let describes_client = |it: &Listener| it.tls.as_ref().is_some_and(|tls| !tls.client_headers.is_empty());
    let mut lines = Vec::new();
    if listener.tls.is_some() || spec.listeners.iter().any(describes_client) {
        lines.push(format!("  http-request del-header {CLIENT_HEADERS} -m reg"));
    }
    if spec.listeners.iter().any(|it| it.tls.is_some() && it.insert_headers.forwarded_proto) {
        lines.push(format!("  http-request del-header {PROTO_HEADER} -m reg"));
    }
    lines
}

/// The rules that follow the L7 policies.
pub(super) fn render_insertions(listener: &Listener) -> Vec<String> {
    let set = |name: &str, value: &str| format!("  http-request set-header {name} {value}");
    let headers = listener.insert_headers;
    let mut lines = Vec::new();
    if headers.forwarded_for {
        lines.push("  option forwardfor".to_owned());
    }
    if headers.forwarded_port {
        lines.push(set("X-Forwarded-Port", &listener.port.to_string()));
    }
    if headers.forwarded_proto {
        lines.push(set("X-Forwarded-Proto", if listener.tls.is_some() { "https" } else { "http" }));
    }
    if let Some(tls) = &listener.tls {
        lines.extend(tls.client_headers.iter().map(|header| set(header.name(), render_value(*header))));
        lines.extend(tls.hsts.map(render_hsts));
    }
    lines
}

/// The log format of a header's value. HAProxy percent-encodes control characters in it.
fn render_value(header: ClientHeader) -> &'static str {
    match header {
        ClientHeader::Verify => "%[ssl_c_verify]",
        ClientHeader::HasCert => "%[ssl_c_used]",
        ClientHeader::Dn => "%[ssl_c_s_dn]",
        ClientHeader::Cn => "%[ssl_c_s_dn(cn)]",
        ClientHeader::Issuer => "%[ssl_c_i_dn]",
        ClientHeader::Sha1 => "%[ssl_c_sha1,hex]",
        ClientHeader::NotBefore => "%[ssl_c_notbefore]",
        ClientHeader::NotAfter => "%[ssl_c_notafter]",
    }
}

fn render_hsts(hsts: Hsts) -> String {
    let subdomains = if hsts.includes_subdomains { " includeSubDomains;" } else { "" };
    let preload = if hsts.is_preloaded { " preload;" } else { "" };
    let value = format!("max-age={};{subdomains}{preload}", hsts.max_age_seconds);
    // Unlike `http-response`, this covers HAProxy's own redirects and errors.
    format!("  http-after-response set-header Strict-Transport-Security '{value}'")
}
