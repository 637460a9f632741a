//! Path normalization: doubled slashes, a trailing slash, and a `.json` suffix.
//!
//! OpenStack's services and their web servers accept these variants, so scripts use them. Everything downstream sees
//! the normalized path, so authorization, the audit log and idempotency keys use one name per resource.

use http::Method;
use http::uri::{PathAndQuery, Uri};
use world::ids::uuid::Uuid;

use crate::Dialect;
use crate::routes::Route;

const ENDING: &str = ".json";
/// The lists of Cinder and Nova for which a trailing slash means an empty id.
const STRICT_LISTS: [&str; 3] = ["volumes", "os-volumes", "os-simple-tenant-usage"];

/// The normalized form of `uri`, if it differs.
pub(crate) fn normalize(routes: &[Route], method: &Method, uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !path.ends_with('/') && !path.ends_with(ENDING) && !path.contains("//") {
        return None;
    }
    let normalized = normalize_path(routes, method, path)?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{normalized}{query}")).ok()?);
    Uri::from_parts(parts).ok()
}

fn normalize_path(routes: &[Route], method: &Method, path: &str) -> Option<String> {
    let mut segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let slashes = segments.iter().map(|segment| segment.len() + 1).sum::<usize>() != path.len();
    if slashes && (segments.is_empty() || lacks_last_segment(routes, method, path, &segments)) {
        return None;
    }
    let name = segments.last().and_then(|last| last.strip_suffix(ENDING));
    let ending = name.filter(|_| last(routes, &segments).is_none_or(|last| parameter(last).is_some())).filter(|name| {
        let bare: Vec<&str> = segments.iter().copied().take(segments.len() - 1).chain([*name]).collect();
        match last(routes, &bare) {
            // User-chosen names, such as tags, may end in `.json`; ids do not.
            Some(last) => parameter(last).is_none_or(|_| name.parse::<Uuid>().is_ok()),
            None => false,
        }
    });
    if let (Some(name), Some(last)) = (ending, segments.last_mut()) {
        *last = name;
    }
    (slashes || ending.is_some()).then(|| format!("/{}", segments.join("/")))
}

/// Whether a script has dropped the last segment of this path. A DELETE meant for one resource must not delete all.
/// Glance does not list all either, nor do the [`STRICT_LISTS`], and clients rely on that.
fn lacks_last_segment(routes: &[Route], method: &Method, path: &str, segments: &[&str]) -> bool {
    let normalized = format!("/{}", segments.join("/"));
    let one = |route: &Route| {
        let name = route.path.strip_prefix(&normalized).and_then(|rest| rest.strip_prefix('/'));
        let is_strict_list = *method != Method::POST && segments.last().is_some_and(|last| STRICT_LISTS.contains(last));
        let is_strict = route.dialect == Dialect::Glance || is_strict_list;
        is_strict && name.is_some_and(|name| parameter(name).is_some())
    };
    match *method {
        Method::DELETE => last(routes, segments).is_some_and(|last| parameter(last).is_none()),
        _ => path.ends_with('/') && routes.iter().any(one),
    }
}

/// The last segment of the route that these segments match, preferring a literal to a parameter.
fn last<'r>(routes: &'r [Route], segments: &[&str]) -> Option<&'r str> {
    let fits = |route: &&Route| {
        let mut given = segments.iter();
        let all = route
            .path
            .split('/')
            .skip(1)
            .filter(|part| !part.is_empty())
            .all(|part| given.next().is_some_and(|segment| parameter(part).is_some() || part == *segment));
        all && given.next().is_none()
    };
    let lasts = routes.iter().filter(fits).filter_map(|route| route.path.rsplit('/').next());
    lasts.min_by_key(|last| parameter(last).is_some())
}

fn parameter(part: &str) -> Option<&str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(method: &Method, path: &str) -> String {
        let routes =
            ["/v2.0", "/v2.0/ports", "/v2.0/ports/{id}", "/v2.0/ports/{id}/tags", "/v2.0/ports/{id}/tags/{tag}"];
        let routes = routes.into_iter().chain(["/v2.0/ports/detail", "/v2.0/openapi.json"]);
        let routes: Vec<_> = routes
            .map(|path| Route { method: Method::GET, path: path.to_owned(), dialect: Dialect::Neutron })
            .collect();
        let uri: Uri = path.parse().unwrap();
        normalize(&routes, method, &uri).unwrap_or(uri).to_string()
    }

    #[test]
    fn redundant_slashes_and_suffixes_are_removed() {
        let id = "6dd2a3ac-0c9c-4a4c-8a3c-0d8b1a4c5e6f";
        for (written, expected) in [
            ("//v2.0//ports/?name=a//b", "/v2.0/ports?name=a//b"),
            ("/v2.0/ports.json", "/v2.0/ports"),
            ("/v2.0/ports/detail.json", "/v2.0/ports/detail"),
            (&format!("/v2.0/ports/{id}.json"), &format!("/v2.0/ports/{id}")),
            ("https://cloud:8774/v2.0/ports/", "https://cloud:8774/v2.0/ports"),
        ] {
            assert_eq!(normalized(&Method::GET, written), expected);
        }
    }

    #[test]
    fn user_chosen_names_are_unchanged() {
        for path in ["/", "/v2.0/ports", "/v2.0/openapi.json", "/v2.0/ports/1/tags/a.json", "/v2.0/ports/1/tags/a%2F"] {
            assert_eq!(normalized(&Method::GET, path), path);
        }
    }

    #[test]
    fn an_image_without_a_name_is_not_all_images() {
        let route = |path: &str| Route { method: Method::GET, path: path.to_owned(), dialect: Dialect::Glance };
        let routes = ["/v2", "/v2/images", "/v2/images/{id}"].map(route);
        assert_eq!(normalize(&routes, &Method::GET, &"/v2/images/".parse().unwrap()), None);
        assert_eq!(normalize(&routes, &Method::GET, &"/v2/".parse().unwrap()).unwrap(), "/v2");
    }

    #[test]
    fn empty_volume_id_does_not_list_volumes() {
        let route = |path: &str| Route { method: Method::GET, path: path.to_owned(), dialect: Dialect::Cinder };
        let routes = ["/v3", "/v3/volumes", "/v3/volumes/{id}", "/v3/types", "/v3/types/{id}"].map(route);
        let uri: Uri = "/v3/volumes/".parse().unwrap();
        assert_eq!(normalize(&routes, &Method::GET, &uri), None);
        assert_eq!(normalize(&routes, &Method::POST, &uri).unwrap(), "/v3/volumes");
        assert_eq!(normalize(&routes, &Method::GET, &"/v3/".parse().unwrap()).unwrap(), "/v3");
        assert_eq!(normalize(&routes, &Method::GET, &"/v3/types/".parse().unwrap()).unwrap(), "/v3/types");
    }

    #[test]
    fn a_deletion_without_a_name_does_not_delete_all() {
        assert_eq!(normalized(&Method::DELETE, "/v2.0/ports/1/tags/"), "/v2.0/ports/1/tags/");
        assert_eq!(normalized(&Method::DELETE, "/v2.0/ports/1/"), "/v2.0/ports/1");
    }
}
