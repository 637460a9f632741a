//! The API reference page: the paths of each service, and the parameters that are accepted but ignored.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::describe::{DescribedRoute, Param, Support};

use super::{NOTE, escaped, sentence};

/// A reason, and the names of the parameters that are ignored for it.
type IgnoredParams<'a> = (&'a str, Vec<String>);

/// The prefix under which block storage serves its routes a second time.
const BELOW_PROJECT: &str = "/{project_id}/";

pub(super) fn page() -> String {
    let mut families = [
        (
            "Identity",
            "/identity/v3",
            [api_identity::routes().described(), api_identity::sso_routes().described()].concat(),
        ),
        ("Compute", "/compute/v2.1", api_compute::routes().described()),
        ("Image", "/image", api_image::routes().described()),
        ("Network", "/network", api_network::routes().described()),
        ("Load balancer", "/load-balancer/v2", api_balancer::routes().described()),
        ("Key manager", "/key-manager", api_key_manager::routes().described()),
        ("Block storage", "/volume/v3", api_volume::routes().described()),
        ("Placement", "/placement", api_placement::routes().described()),
        ("Recycle bin", api_recycle_bin::ROOT, api_recycle_bin::routes().described()),
    ];
    for (_, _, routes) in &mut families {
        routes.retain(|route| !route.path.starts_with(BELOW_PROJECT));
    }
    let mut page = format!(
        "# API coverage\n\n{NOTE}Paths and methods of the OpenStack APIs, below `https://HOST:8774`. Any other path is answered with 404. \
         Parts of a request that are not supported are [refused by name](#refused), except for [a few](#taken-without-effect). \
         Paths of compute and block storage may begin with the project's id, as older clients write them. \
         `/compute/v2` serves the deprecated version 2.0, which is microversion 2.1 but ignores unknown members and trims names; \
         its links, access rules and audit entries use the paths of `v2.1`. \
         Those of load balancers are also served below `/load-balancer/v2.0`.\n\n\
         Each API describes its parameters and bodies as an OpenAPI document, which needs no token:\n\n"
    );
    for (name, prefix, _) in &families {
        let _infallible = writeln!(page, "- {name}: `https://HOST:8774{prefix}/openapi.json`");
    }
    let (mut ignored, mut refused) = (String::new(), String::new());
    for (name, prefix, routes) in &families {
        let mut paths: BTreeMap<(&str, Support), Vec<&str>> = BTreeMap::new();
        for route in routes {
            paths.entry((&route.path, route.about.support)).or_default().push(route.method.as_str());
        }
        let _infallible =
            write!(page, "\n## {name}\n\nBelow `{prefix}`:\n\n| path | methods | support |\n| --- | --- | --- |\n");
        for ((path, support), methods) in paths {
            let _infallible = writeln!(page, "| `{path}` | {} | {} |", methods.join(", "), label(support));
        }
        ignored += &without_effect(prefix, routes);
        refused.extend(routes.iter().map(|route| refusals(prefix, route)));
    }
    page += "\n## Refused\n\nOpenStack accepts these actions, parameters and members of bodies. Here a request with one fails, and \
             the error names it. Unknown members and scheduler hints are ignored where OpenStack \
             ignores them. For compute and block storage, the list is checked against OpenStack's schemas.\n\n\
             | request | name | why, or which values |\n| --- | --- | --- |\n";
    page += &refused;
    page += "\n## Taken without effect\n\nOpenStack documents these parameters and headers. Requests may have them, and they change \
             nothing here.\n\n| request | name | why |\n| --- | --- | --- |\n";
    page + &ignored
}

/// A route's rows in the table of refusals: one for each reason.
fn refusals(prefix: &str, route: &DescribedRoute) -> String {
    let mut reasons: Vec<(&str, Vec<String>)> = Vec::new();
    for (name, why) in route.about.refusals() {
        add(&mut reasons, why, format!("`{name}`"));
    }
    let mut rows = String::new();
    for (why, names) in reasons {
        let _infallible =
            writeln!(rows, "| `{} {prefix}{}` | {} | {} |", route.method, route.path, names.join(", "), escaped(why));
    }
    rows
}

/// A service's rows in the table of ignored parameters. Requests that ignore the same parameters for the same reason
/// share a row.
fn without_effect(prefix: &str, routes: &[DescribedRoute]) -> String {
    let request = |route: &DescribedRoute| format!("`{} {prefix}{}`", route.method, route.path);
    let all: Vec<String> = routes.iter().map(request).collect();
    let mut rows: Vec<(IgnoredParams<'_>, Vec<&str>)> = Vec::new();
    for (route, request) in routes.iter().zip(all.iter().map(String::as_str)) {
        let mut reasons: Vec<IgnoredParams<'_>> = Vec::new();
        for param in route.about.params.iter().filter(|param| param.is_ignored) {
            add(&mut reasons, param.doc, named(param));
        }
        reasons.into_iter().for_each(|ignored| add(&mut rows, ignored, request));
    }
    let row = |((why, names), requests): (IgnoredParams<'_>, Vec<&str>)| {
        let (requests, names) = (shortened(prefix, &requests, &all), names.join(", "));
        format!("| {requests} | {names} | {} |\n", escaped(&capital(&sentence(why))))
    };
    rows.into_iter().map(row).collect()
}

/// Adds a value to the group of `key`. Groups keep their insertion order.
fn add<K: PartialEq, V>(groups: &mut Vec<(K, Vec<V>)>, key: K, value: V) {
    match groups.iter_mut().find(|(known, _)| *known == key) {
        Some((_, values)) => values.push(value),
        None => groups.push((key, vec![value])),
    }
}

fn label(support: Support) -> &'static str {
    match support {
        Support::Works => "works",
        Support::StoredOnly => "stored without effect",
        Support::AlwaysEmpty => "always empty",
        Support::Refused => "refused",
    }
}

fn named(param: &Param) -> String {
    format!("`{}`{}", param.name, if param.is_header { " (header)" } else { "" })
}

/// Lists requests by name. If they are the majority of a service's, lists the exceptions instead.
fn shortened(prefix: &str, requests: &[&str], all: &[String]) -> String {
    if requests.len() * 2 <= all.len() {
        return requests.join(", ");
    }
    let others: Vec<&str> = all.iter().map(String::as_str).filter(|other| !requests.contains(other)).collect();
    let except = if others.is_empty() { String::new() } else { format!(" except {}", others.join(", ")) };
    format!("all below `{prefix}`{except}")
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn requests_that_ignore_the_same_share_a_row() {
        static IGNORED: [Param; 3] = [
            Param::ignored("limit", "there are no pages."),
            Param::new("name", "The name."),
            Param::ignored_header("X-Page", "there are no pages."),
        ];
        let route = |path: &str, params: &[&'static Param]| {
            let about = api::describe::Description { params: params.to_vec(), ..Default::default() };
            DescribedRoute { method: Method::GET, path: path.to_owned(), about }
        };
        let [limit, name, page] = &IGNORED;
        let few =
            [route("/a", &[limit, name, page]), route("/b", &[limit, page]), route("/c", &[name]), route("/d", &[])];
        let row = "| `GET /x/a`, `GET /x/b` | `limit`, `X-Page` (header) | There are no pages. |\n";
        assert_eq!(without_effect("/x", &few), row);
        assert_eq!(
            without_effect("/x", &few[..3]),
            row.replace("`GET /x/a`, `GET /x/b`", "all below `/x` except `GET /x/c`")
        );
    }
}
