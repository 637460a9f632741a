//! The responses of a browser login: redirects, and three small pages.

use api::browser::escape_html;
use api::{Fault, RequestCx};
use axum::response::{Html, IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, LOCATION, REFERRER_POLICY};

/// The only script. [`POLICY`] has its hash.
const SUBMIT: &str = "document.forms[0].submit()";
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'; \
                      script-src 'sha256-ePniVEkSivX/c7XWBGafqh8tSpiRrKiqYeqbG7N1TOE='";
const STYLE: &str = ":root{color-scheme:light dark}\
                     body{font:16px/1.5 system-ui;max-width:34rem;margin:15vh auto;padding:1rem;overflow-wrap:anywhere}";

pub(super) fn redirect(url: &str) -> Response {
    (StatusCode::FOUND, [(LOCATION, api::location::encode(url))], [(CACHE_CONTROL, "no-store")], ()).into_response()
}

/// Posts `token` to a dashboard.
pub(super) fn post_token(dashboard: &str, token: &str) -> Response {
    let dashboard = escape_html(dashboard);
    let token = escape_html(token);
    let form = format!(
        "<form method=\"post\" action=\"{dashboard}\"><input type=\"hidden\" name=\"token\" value=\"{token}\">\
         <noscript><button>Continue</button></noscript></form><script>{SUBMIT}</script>"
    );
    render(StatusCode::OK, "Logging in", &form)
}

/// Offers links that [`render_link`] has built.
pub(super) fn offer_providers(links: &str) -> Response {
    render(StatusCode::OK, "Choose your identity provider", links)
}

pub(super) fn show_failure(cx: &RequestCx, fault: &Fault) -> Response {
    let message = escape_html(&fault.message);
    let link = render_link("/", "Open the console");
    let content = format!("<p role=\"alert\">{message}</p><p><small>Request {}</small></p>{link}", cx.request_id);
    render(fault.status, "The login has failed", &content)
}

pub(super) fn render_link(url: &str, label: &str) -> String {
    format!("<p><a href=\"{}\">{}</a></p>", escape_html(url), escape_html(label))
}

fn render(status: StatusCode, title: &'static str, content: &str) -> Response {
    let html = format!(
        "<!doctype html><html lang=\"en\"><meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
         <style>{STYLE}</style><main><h1>{title}</h1>{content}</main></html>"
    );
    // Horizon takes a referrer for the identity API's URL, and browsers would send it without the path.
    let headers = [(CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-store"), (REFERRER_POLICY, "no-referrer")];
    (status, headers, Html(html)).into_response()
}
