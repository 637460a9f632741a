//! Generated keys.

use std::process::Command;

use super::*;

impl Cloud {
    async fn order(&self, kind: &str, meta: Value) -> Value {
        let accepted = self.check(OWNER, "POST orders", json!({ "type": kind, "meta": meta }), 202).await;
        self.get(accepted["order_ref"].as_str().unwrap()).await
    }

    async fn read_payload(&self, secret: &Value) -> Bytes {
        self.send(OWNER, &format!("GET {}/payload", secret.as_str().unwrap()), &[], b"").await.into_body()
    }
}

#[test]
fn symmetric_key_outlasts_its_order() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let meta = json!({ "name": "etcd", "algorithm": "AES", "bit_length": 256, "mode": "cbc" });
        let order = cloud.order("key", meta.clone()).await;
        let key = cloud.read_payload(&order["secret_ref"]).await;
        assert_eq!(key.len(), 32);
        assert_eq!(order["meta"], meta);
        assert_ne!(cloud.read_payload(&cloud.order("key", meta).await["secret_ref"]).await, key);
        let url = order["order_ref"].as_str().unwrap();
        for method in ["GET", "DELETE"] {
            cloud.check("bob:green:member", &format!("{method} {url}"), Value::Null, 404).await;
            cloud.check("bob:green:reader", &format!("{method} {url}"), Value::Null, 404).await;
            cloud.check("bob:blue:reader", &format!("{method} {url}"), Value::Null, 403).await;
        }
        cloud.check(OWNER, &format!("DELETE {url}"), Value::Null, 204).await;
        assert_eq!(cloud.get("orders").await["total"], 1);
        assert_eq!(cloud.read_payload(&order["secret_ref"]).await, key);
        for (kind, algorithm, bits) in
            [("key", "rsa", 256), ("key", "aes", 255), ("asymmetric", "dsa", 2048), ("certificate", "rsa", 2048)]
        {
            let body = json!({ "type": kind, "meta": { "algorithm": algorithm, "bit_length": bits } });
            cloud.check(OWNER, "POST orders", body, 400).await;
        }
    });
}

#[test]
fn key_pair_is_read_by_openssl_and_needs_quota_for_all_parts() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let meta = json!({ "algorithm": "rsa", "bit_length": 1024, "passphrase": "Secret-1" });
        let order = cloud.order("asymmetric", meta.clone()).await;
        assert!(!order.to_string().contains("Secret-1"));
        let container = cloud.get(order["container_ref"].as_str().unwrap()).await;
        let read = async |position: usize| cloud.read_payload(&container["secret_refs"][position]["secret_ref"]).await;
        let private = String::from_utf8(read(0).await.to_vec()).unwrap();
        let script = format!("echo '{private}' | openssl pkey -passin pass:Secret-1 -pubout");
        assert_eq!(Command::new("sh").args(["-c", &script]).output().unwrap().stdout, read(1).await);
        assert_eq!(read(2).await, "Secret-1");

        cloud.check(ADMIN, "PUT project-quotas/blue", json!({ "project_quotas": { "secrets": 5 } }), 204).await;
        cloud.check(OWNER, "POST orders", json!({ "type": "asymmetric", "meta": meta }), 403).await;
        assert_eq!(cloud.count_stored("km/secret/").await, 3);
    });
}
