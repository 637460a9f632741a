//! The TLS attributes of listeners and pools, with the built-in key manager.

use balancers::tls::ClientAuthentication;
use balancers::tls_file::TlsFile;
use key_manager::{ContainerType, ContentType, NewContainer, NewSecret, Payload, SecretId};
use node_spec::balancer::{BalancerSpec, ClientHeader};
use rcgen::{CertificateParams, CertificateRevocationListParams, DnType, Issuer, KeyIdMethod, KeyPair, date_time_ymd};

use super::*;

/// A self-signed certificate, its key, and a revocation list that it has signed.
struct Pems {
    certificate: String,
    key: String,
    revocations: String,
}

fn generate(name: &str) -> Pems {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = date_time_ymd(2040, 1, 2);
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2039, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let revocations = list.signed_by(&Issuer::from_params(&params, &key)).unwrap().pem().unwrap();
    Pems { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem(), revocations }
}

impl Cloud {
    async fn create_secret(&self, project: &str, text: &str) -> SecretId {
        let payload = Some(Payload { content_type: ContentType::Text, bytes: text.into() });
        let new = NewSecret { payload, ..NewSecret::default() };
        self.keys.create_secret(&api::fixture::caller(project, "member"), &new).await.unwrap()
    }

    /// Returns a reference whose host does not exist.
    async fn store_text(&self, text: &str) -> String {
        format!("https://cloud.invalid/v1/secrets/{}", self.create_secret("blue", text).await)
    }

    async fn store_certificate(&self, name: &str) -> String {
        let pems = generate(name);
        self.store_text(&(pems.key + &pems.certificate)).await
    }

    /// Creates a balancer with an HTTPS listener, and returns the listener.
    async fn create_https(&self, mut listener: Value) -> Value {
        listener["protocol"] = "TERMINATED_HTTPS".into();
        listener["protocol_port"] = 443.into();
        self.balancer(BLUE, json!({ "listeners": [listener] })).await["listeners"][0].take()
    }

    async fn update_listener(&self, listener: &Value, changes: Value) -> Value {
        let line = format!("PUT listeners/{}", id(listener));
        self.check(BLUE, &line, json!({ "listener": changes }), 200).await["listener"].take()
    }

    async fn list_files(&self) -> Vec<TlsFile> {
        self.view.read(|reader| reader.all::<TlsFile>().map(|found| found.unwrap().0).collect()).await.unwrap()
    }

    async fn read_spec(&self, listener: &Value) -> BalancerSpec {
        let balancer = id(&listener["loadbalancers"][0]).parse().unwrap();
        let tree = self.view.read(|reader| balancers::query::load(reader, balancer)).await;
        tree.unwrap().unwrap().unwrap().spec().unwrap()
    }
}

#[tokio::test]
async fn single_call_sets_every_tls_attribute() {
    let cloud = Cloud::new().await;
    let ca = generate("ca");
    let authorities = cloud.store_text(&ca.certificate).await;
    let revocations = cloud.store_text(&ca.revocations).await;
    let web = cloud.store_certificate("web.example").await;
    let pool = json!({
        "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "tls_enabled": true, "tls_container_ref": web,
        "ca_tls_container_ref": authorities, "crl_container_ref": revocations, "tls_versions": ["TLSv1.3"],
        "tls_ciphers": "TLS_AES_256_GCM_SHA384", "alpn_protocols": ["h2"],
    });
    let listener = json!({
        "default_tls_container_ref": web, "sni_container_refs": [cloud.store_certificate("shop.example").await, web],
        "client_authentication": "MANDATORY", "client_ca_tls_container_ref": authorities,
        "client_crl_container_ref": revocations, "tls_ciphers": "ECDHE-ECDSA-AES128-GCM-SHA256",
        "tls_versions": ["TLSv1.2"], "alpn_protocols": ["http/1.1"], "hsts_max_age": 0, "hsts_preload": true,
        "hsts_include_subdomains": true, "insert_headers": { "X-SSL-Client-CN": "True", "X-SSL-Issuer": "false" },
    });
    let rule = json!({ "type": "SSL_DN_FIELD", "compare_type": "EQUAL_TO", "key": "OU", "value": "guests" });
    let mut nested = listener.clone();
    nested["default_pool"] = pool.clone();
    nested["l7policies"] = json!([{ "action": "REJECT", "rules": [rule] }]);
    let created = cloud.create_https(nested).await;
    for (many, sent) in [("listeners", &listener), ("pools", &pool)] {
        let shown = cloud.get(READER, many).await[many][0].take();
        for (name, value) in sent.as_object().unwrap() {
            assert_eq!(&shown[name], value, "{name}");
        }
    }
    assert_eq!(created["tls_certificates"][4]["expires_at"], "2039-01-01T00:00:00");

    let spec = cloud.read_spec(&created).await;
    let tls = spec.listeners[0].tls.as_ref().unwrap();
    assert_eq!(tls.certificates.len(), 2);
    assert_eq!(tls.client_authentication, ClientAuthentication::Mandatory);
    assert_eq!(Vec::from_iter(&tls.client_headers), [&ClientHeader::Cn]);
    assert_eq!(spec.pools[0].tls.as_ref().unwrap().trust, tls.client_trust);
    assert_eq!(spec.list_tls_files().len(), 4);
    assert_eq!(cloud.list_files().await.len(), 4);

    let reset = json!({ "tls_versions": null, "alpn_protocols": null, "tls_ciphers": null, "hsts_max_age": null });
    let reset = cloud.update_listener(&created, reset).await;
    assert_eq!(reset["tls_versions"], json!(["TLSv1.2", "TLSv1.3"]));
    assert_eq!(reset["alpn_protocols"], json!(["h2", "http/1.1", "http/1.0"]));
    assert_eq!(reset["client_authentication"], "MANDATORY");
    assert_eq!(reset["hsts_preload"], false);
}

#[tokio::test]
async fn container_is_copied_encrypted_and_removed() {
    let cloud = Cloud::new().await;
    let pems = generate("web.example");
    let mut entries = Vec::new();
    for (name, text) in [("certificate", &pems.certificate), ("private_key", &pems.key)] {
        entries.push(key_manager::Entry { name: Some(name.into()), secret: cloud.create_secret("blue", text).await });
    }
    let new = NewContainer { name: None, container_type: ContainerType::Certificate, entries };
    let container = cloud.keys.create_container(&api::fixture::caller("blue", "member"), &new).await.unwrap();
    let named = json!({ "default_tls_container_ref": container.to_string() });
    let listener = cloud.create_https(named.clone()).await;
    let expected = json!([{
        "ref": container.to_string(), "usage": "default", "subject": "CN=web.example", "names": ["web.example"],
        "expires_at": "2040-01-02T00:00:00",
    }]);
    assert_eq!(listener["tls_certificates"], expected);
    let files = cloud.list_files().await;
    assert!(!String::from_utf8_lossy(&files[0].encode()).contains("PRIVATE KEY"));
    assert_eq!(files[0].decrypt(&cloud.vault).unwrap().pem, pems.certificate + &pems.key);

    cloud.update_listener(&listener, named).await;
    assert_eq!(cloud.list_files().await, files, "unchanged content is not written again");
    let renewed = cloud.store_certificate("new.example").await;
    cloud.update_listener(&listener, json!({ "default_tls_container_ref": renewed })).await;
    assert_eq!(Vec::from_iter(cloud.list_files().await.into_iter().map(|it| it.summary.subject)), ["CN=new.example"]);
    cloud.check(BLUE, &format!("DELETE listeners/{}", id(&listener)), Value::Null, 204).await;
    assert_eq!(cloud.list_files().await, []);
}

#[tokio::test]
async fn listener_takes_more_certificates_than_one_commit() {
    let cloud = Cloud::new().await;
    let mut sni = Vec::new();
    for number in 0..100 {
        sni.push(cloud.store_certificate(&format!("site{number}.example")).await);
    }
    let mut listener = json!({ "protocol": "TERMINATED_HTTPS", "protocol_port": 443, "sni_container_refs": sni });
    let single_call = json!({ "loadbalancer": { "vip_subnet_id": cloud.subnet, "listeners": [listener] } });
    assert!(cloud.refused(BLUE, "POST loadbalancers", single_call, 403).await.contains("add each listener"));
    assert_eq!(cloud.list_files().await, []);
    listener["loadbalancer_id"] = cloud.balancer(BLUE, json!({})).await["id"].take();
    cloud.check(BLUE, "POST listeners", json!({ "listener": listener }), 201).await;
    assert_eq!(cloud.list_files().await.len(), 100);
}

#[tokio::test]
async fn invalid_tls_request_names_its_cause() {
    let cloud = Cloud::new().await;
    let ca = generate("ca");
    let other = generate("ca");
    let web = cloud.store_certificate("web.example").await;
    let foreign = cloud.create_secret("red", &(ca.key + &ca.certificate)).await.to_string();
    let keyless = cloud.store_text(&other.certificate).await;
    let wrong_list = cloud.store_text(&other.revocations).await;
    let listener = json!({
        "default_tls_container_ref": web, "client_authentication": "MANDATORY",
        "client_ca_tls_container_ref": cloud.store_text(&ca.certificate).await,
        "client_crl_container_ref": cloud.store_text(&ca.revocations).await,
    });
    let https = format!("listeners/{}", id(&cloud.create_https(listener).await));
    let paths = cloud.one_of_each().await;
    let http = &paths[1];
    let pool = &paths[2];
    let files = cloud.list_files().await;
    for (path, name, value, cause) in [
        (&https, "default_tls_container_ref", json!(foreign), "Could not retrieve certificate"),
        (&https, "default_tls_container_ref", json!(cloud.subnet), "does not exist"),
        (&https, "default_tls_container_ref", json!("web"), "not the URL or id"),
        (&https, "default_tls_container_ref", json!(keyless), "no private key"),
        (&https, "default_tls_container_ref", json!(null), "An SNI or default certificate"),
        (&https, "sni_container_refs", json!([wrong_list]), "The PKCS12 bundle is unreadable"),
        (&https, "client_ca_tls_container_ref", json!(null), "MANDATORY requires a client CA"),
        (&https, "client_ca_tls_container_ref", json!(wrong_list), "CA certificate is invalid"),
        (&https, "client_ca_tls_container_ref", json!(keyless), "The CRL specified is not valid"),
        (&https, "client_crl_container_ref", json!(wrong_list), "The CRL specified is not valid"),
        (&https, "client_crl_container_ref", json!(keyless), "revocation list is invalid"),
        (&https, "tls_versions", json!([]), "Empty TLS version list"),
        (&https, "tls_versions", json!(["TLSv9"]), "Invalid TLS versions: TLSv9"),
        (&https, "alpn_protocols", json!(["h3"]), "Invalid ALPN protocol: h3"),
        (&https, "tls_ciphers", json!("NONSENSE"), "cipher"),
        (&https, "hsts_preload", json!(true), "hsts_max_age"),
        (http, "sni_container_refs", json!([web]), "not allowed on HTTP protocol listeners"),
        (http, "hsts_max_age", json!(60), "The HSTS feature"),
        (pool, "crl_container_ref", json!(wrong_list), "A CA certificate reference is required"),
    ] {
        let object = path.split_once("s/").unwrap().0;
        let message = cloud.refused(BLUE, &format!("PUT {path}"), json!({ object: { name: value } }), 400).await;
        assert!(message.contains(cause), "{name}: {message}");
    }
    assert_eq!(cloud.list_files().await, files);
}
