//! An OpenID Connect provider on loopback, whose responses the tests choose.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::RwLock;
use world::World;

pub(super) type Form = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct TestProvider {
    pub(super) issuer: String,
    /// No request is answered while this is locked for writing.
    pub(super) pause: RwLock<()>,
    responses: Mutex<BTreeMap<&'static str, (StatusCode, Value)>>,
    /// The forms that were received, by path.
    requests: Mutex<BTreeMap<String, Vec<Form>>>,
}

impl TestProvider {
    /// It publishes the key 1.
    pub(super) async fn start(world: &World) -> Arc<TestProvider> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let mut metadata = json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/keys") });
        for name in ["authorization", "token", "userinfo", "introspection"] {
            metadata[format!("{name}_endpoint")] = format!("{issuer}/{name}").into();
        }
        let provider = Arc::new(TestProvider { issuer, ..TestProvider::default() });
        provider.set("/.well-known/openid-configuration", 200, metadata);
        provider.set("/introspection", 200, json!({ "active": false }));
        provider.set("/userinfo", 200, json!({ "sub": "u1" }));
        provider.publish(&[describe_key(1)]);
        let served = Arc::clone(&provider);
        world.spawn("test provider", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let served = Arc::clone(&served);
                let service = service_fn(move |request| Arc::clone(&served).respond(request));
                let _closed =
                    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
            }
        });
        provider
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response, Infallible> {
        let _running = self.pause.read().await;
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let (status, document) = self.responses.lock()[path.as_str()].clone();
        self.requests.lock().entry(path).or_default().push(parse_form(&body));
        Ok((status, document.to_string()).into_response())
    }

    pub(super) fn set(&self, path: &'static str, status: u16, document: Value) {
        self.responses.lock().insert(path, (StatusCode::from_u16(status).unwrap(), document));
    }

    pub(super) fn publish(&self, keys: &[Value]) {
        self.set("/keys", 200, json!({ "keys": keys }));
    }

    pub(super) fn take_requests(&self, path: &str) -> Vec<Form> {
        self.requests.lock().remove(path).unwrap_or_default()
    }

    /// A valid token, but for the changes in `header` and `claims`.
    pub(super) fn sign(&self, key: u8, header: Value, claims: Value) -> String {
        let header = change(json!({ "alg": "EdDSA", "kid": key.to_string() }), header);
        let valid = json!({ "iss": self.issuer, "aud": "cell", "sub": "u1", "exp": 1e11, "name": "alice" });
        let message = format!("{}.{}", encode(header.to_string()), encode(change(valid, claims).to_string()));
        format!("{message}.{}", encode(derive_key(key).sign(message.as_bytes())))
    }
}

/// Replaces members of an object; null removes one.
pub(super) fn change(mut object: Value, changes: Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}

pub(super) fn parse_form(text: &[u8]) -> Form {
    form_urlencoded::parse(text).into_owned().collect()
}

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn derive_key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

pub(super) fn describe_key(number: u8) -> Value {
    json!({ "kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": encode(derive_key(number).public_key()) })
}
