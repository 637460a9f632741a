//! The queues in which a service's checks wait.

use api_admission::{Admission, Class, Flow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use ring::hmac;

use super::*;
use crate::AttributingAuthenticator;

/// More requests than the slots and one queue hold.
const FLOOD: usize = 400;

fn sign(access: &str, secret: &str) -> Value {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()), b"GET");
    json!({ "credentials": { "access": access, "token": "R0VU", "signature": STANDARD.encode(signature) } })
}

/// The id of the user `anna`, and tokens.
struct Callers {
    user: String,
    anna: String,
    admin: String,
    service: String,
}

async fn send(cloud: &Cloud, callers: &Callers, case: &str) -> TestResponse {
    let Callers { user, anna, admin, service } = callers;
    let tokens = "/identity/v3/auth/tokens";
    let secret = format!("/users/{user}/credentials/OS-EC2/key");
    match case {
        "signature" => cloud.call(service, "POST", "/s3tokens", sign("key", "right")).await,
        "secret" => cloud.call(service, "GET", &secret, Value::Null).await,
        "token" => cloud.get_with(service, tokens, &[("x-subject-token", anna)]).await,
        "wrong signature" => cloud.call(service, "POST", "/s3tokens", sign("key", "wrong")).await,
        "unknown key" => cloud.call(service, "POST", "/s3tokens", sign("other", "right")).await,
        "wrong token" => cloud.get_with(service, tokens, &[("x-subject-token", "wrong")]).await,
        _ => cloud.get_with(anna, tokens, &[("x-subject-token", admin)]).await,
    }
}

/// Returns the status of the request `case` while the read queue of `flooded` is full.
async fn send_in_flood(cloud: &mut Cloud, flooded: &Flow, callers: &Callers, case: &str) -> u16 {
    let world = cloud.identity.world().clone();
    let admission = Admission::new(&world, &Default::default(), None);
    let auth = Arc::new(AttributingAuthenticator(Arc::clone(&cloud.identity)));
    let site = Site::new(&api::fixture::platform(&world, &cloud.view, auth)).admitted(&admission);
    cloud.router = site.nest("/identity/v3", crate::routes(), Arc::clone(&cloud.identity)).build().0;
    let mut waiting: Vec<_> = (0..FLOOD).map(|_| Box::pin(admission.admit(flooded, Class::Read, None))).collect();
    let _tickets: Vec<_> = waiting.iter_mut().map(|request| request.now_or_never()).collect();
    send(cloud, callers, case).await.status.as_u16()
}

#[test]
fn checks_wait_in_the_queue_of_their_proven_tenant() {
    world_sim::run(Box::pin(async {
        let mut cloud = start_cloud(world_sim::world(), Passwords::simulated()).await;
        let admin = cloud.admin().await;
        let (user, project) = cloud.anna(&admin, "member").await;
        let anna = cloud.token("anna", "Secret-1", "blue").await;
        let blob = json!({ "access": "key", "secret": "right" }).to_string();
        let credential = json!({ "type": "ec2", "blob": blob, "user_id": user, "project_id": project });
        cloud.create(&admin, "/credentials", "credential", credential).await;
        let services = cloud.create(&admin, "/projects", "project", json!({ "name": "service" })).await;
        let radosgw =
            cloud.create(&admin, "/users", "user", json!({ "name": "radosgw", "password": "Secret-2" })).await;
        cloud.assign(&admin, &radosgw, &services, "service").await;
        let service = cloud.token("radosgw", "Secret-2", "service").await;

        let callers = Callers { user, anna, admin, service };
        let tenant = Flow::Project(project);
        let failures = Flow::User(radosgw);
        for (case, queue, status) in [
            ("signature", &tenant, 200),
            ("secret", &tenant, 403),
            ("token", &tenant, 200),
            ("wrong signature", &failures, 401),
            ("unknown key", &failures, 404),
            ("wrong token", &failures, 404),
            ("a tenant's own check", &tenant, 403),
        ] {
            for flooded in [&tenant, &failures, &Flow::Project(services.clone())] {
                let found = send_in_flood(&mut cloud, flooded, &callers, case).await;
                assert_eq!(found, if flooded == queue { 429 } else { status }, "{case} in a flood of {flooded:?}");
            }
        }
    }));
}
