//! Key pairs belong to a user, so the roles of a delegated token decide whether it may change them.

use serde_json::{Value, json};

use super::cloud::Cloud;

#[tokio::test]
async fn reader_credential_cannot_replace_a_key_pair() {
    let cloud = Cloud::new().await;
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";
    let import = async |token: &str| {
        cloud
            .send(token, "2.92", "POST", "/os-keypairs", json!({ "keypair": { "name": "k", "public_key": key } }))
            .await
    };
    let delete = async |token: &str| cloud.send(token, "2.92", "DELETE", "/os-keypairs/k", Value::Null).await;
    import("blue:reader:robot").await.is(403);
    for allowed in ["blue:reader", "blue:member:robot"] {
        import(allowed).await.is(201);
        cloud.get("blue:reader:robot", "2.92", "/os-keypairs/k").await.is(200);
        delete("blue:reader:robot").await.is(403);
        delete(allowed).await.is(204);
    }
}
