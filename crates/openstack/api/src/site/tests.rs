//! The division of paths between families and pages.

use async_trait::async_trait;
use auth::AuthError;
use axum::body::Body;
use http_body_util::BodyExt;
use tower::ServiceExt;

use super::*;
use crate::Authenticator;

struct NoTokens;

#[async_trait]
impl Authenticator for NoTokens {
    async fn authenticate(&self, _token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        Err(AuthError::Invalid("no token is valid"))
    }
}

#[test]
fn pages_get_only_the_paths_outside_the_families() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = store::View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        let platform = Platform {
            public_url: "https://here:1".into(),
            ..crate::fixture::platform(&world, &view, Arc::new(NoTokens))
        };
        let routes = Routes::<()>::new(Dialect::Neutron).get("/ports", async || "ports");
        let (site, _) = Site::new(&platform).nest("/network", routes, ()).build_for_server();
        let pages = Router::new().route("/networks", any(async || "page")).fallback_service(site.to_router());
        let site = site.with_pages(pages);
        for (path, start) in [
            ("/network/ports", "ports"),
            ("/network//ports/", "ports"),
            ("//network/ports.json", "ports"),
            ("/network/other", r#"{"NeutronError""#),
            ("/networks", "page"),
            ("/other", r#"{"error""#),
        ] {
            let Ok(response) = site.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await;
            let body = response.into_body().collect().await.unwrap().to_bytes();
            assert!(body.starts_with(start.as_bytes()), "{path}: {body:?}");
        }
    });
}
