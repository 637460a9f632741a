//! Verification of EC2 and S3 request signatures. Pure.
//!
//! A service that implements one of these protocols forwards its client's request. EC2 requests are canonicalized from
//! their parts, for signature version 0, 1, 2 or 4; for S3 the service sends the string to sign.
//!
//! Signatures are verified as HMACs, in constant time.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY as SHA1, HMAC_SHA256 as SHA256};

/// The algorithm name of signature version 4.
const V4: &str = "AWS4-HMAC-SHA256";
/// The terminator of a version 4 credential scope.
const V4_END: &str = "aws4_request";
/// Services whose signatures are accepted as S3 signatures.
const S3_SERVICES: [&str; 3] = ["s3", "iam", "sts"];
/// With and without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The parts of an EC2 API request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SignedRequest {
    /// The signature.
    pub signature: String,
    /// The method.
    pub verb: String,
    /// The host that it was sent to, with its port if the client named one.
    pub host: String,
    /// The path.
    pub path: String,
    /// The parameters, except the signature.
    pub params: BTreeMap<String, String>,
    /// The headers, with their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The SHA-256 of the body, in hexadecimal: for version 4.
    pub body_hash: String,
}

/// An S3 string to sign, with its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedText {
    /// The signature.
    pub signature: String,
    /// The text.
    pub text: Vec<u8>,
}

impl SignedRequest {
    /// Whether it was signed with `secret`. An error means that the request is malformed.
    pub fn is_signed_with(&self, secret: &str) -> Result<bool, &'static str> {
        match self.params.get("SignatureVersion").map(String::as_str) {
            Some("0") => {
                let param =
                    |name: &str| self.params.get(name).map(String::as_str).ok_or("it lacks Action or Timestamp");
                let message = [param("Action")?, param("Timestamp")?].concat();
                Ok(is_base64_of(SHA1, secret, message.as_bytes(), &self.signature))
            }
            Some("1") => {
                let mut params: Vec<_> = self.params.iter().collect();
                params.sort_by_key(|(name, _)| name.to_lowercase());
                let message: String = params.into_iter().flat_map(|(name, value)| [name.as_str(), value]).collect();
                Ok(is_base64_of(SHA1, secret, message.as_bytes(), &self.signature))
            }
            Some("2") => {
                // Some clients sign without the port that they send to.
                let bare = self.host.rsplit_once(':').map(|(host, _)| host.to_lowercase());
                let mut hosts = std::iter::once(self.host.clone()).chain(bare);
                Ok(hosts.any(|host| is_base64_of(SHA256, secret, self.text_2(&host).as_bytes(), &self.signature)))
            }
            None if self.is_4() => self.is_signed_4(secret),
            Some(_) => Err("its signature version is unknown"),
            None => Err("it names no signature version"),
        }
    }

    /// The signing time in the signed data, if any.
    pub fn time(&self) -> Option<&str> {
        if self.is_4() { self.date() } else { self.params.get("Timestamp").map(String::as_str) }
    }

    /// The version 2 string to sign for `host`.
    fn text_2(&self, host: &str) -> String {
        let mut params = self.params.clone();
        params.insert("SignatureMethod".to_owned(), "HmacSHA256".to_owned());
        format!("{}\n{host}\n{}\n{}", self.verb, self.path, query(&params))
    }

    /// The version 4 `Authorization` header, if any.
    fn authorization(&self) -> Option<&str> {
        self.headers.get("authorization").map(String::as_str).filter(|text| text.starts_with(V4))
    }

    fn is_4(&self) -> bool {
        let named = self.params.get("X-Amz-Algorithm").is_some_and(|algorithm| algorithm == V4);
        !self.params.contains_key("SignatureVersion") && (named || self.authorization().is_some())
    }

    /// A part of version 4's credentials: from the header, or from the query.
    fn part(&self, name: &str) -> Option<&str> {
        match self.authorization() {
            Some(header) => {
                let (_, rest) = header.split_once(&format!("{name}="))?;
                Some(rest.split(',').next().unwrap_or_default().trim())
            }
            None => self.params.get(&format!("X-Amz-{name}")).map(String::as_str),
        }
    }

    fn date(&self) -> Option<&str> {
        self.headers.get("x-amz-date").or_else(|| self.params.get("X-Amz-Date")).map(String::as_str)
    }

    fn is_signed_4(&self, secret: &str) -> Result<bool, &'static str> {
        let (credential, signed) =
            self.part("Credential").zip(self.part("SignedHeaders")).ok_or("it lacks Credential or SignedHeaders")?;
        let (_, scope) = credential.split_once('/').ok_or("its credential has no scope")?;
        let [day, region, service, V4_END] = scope.split('/').collect::<Vec<_>>()[..] else {
            return Err("the scope of its credential is wrong");
        };
        let date = self.date().filter(|date| date.starts_with(day)).ok_or("its date is not that of its credential")?;
        // POST parameters are in the body, whose hash is signed.
        let query = match self.verb.to_uppercase().as_str() {
            "POST" => String::new(),
            _ => query(&self.params),
        };
        let header = |name: &str| self.headers.get(name).map(|value| format!("{name}:{}", value.trim()));
        let headers = signed.split(';').filter_map(header).collect::<Vec<_>>().join("\n");
        let request =
            format!("{}\n{}\n{query}\n{headers}\n\n{signed}\n{}", self.verb.to_uppercase(), self.path, self.body_hash);
        let hash = hex::encode(ring::digest::digest(&ring::digest::SHA256, request.as_bytes()));
        let text = format!("{V4}\n{date}\n{scope}\n{hash}");
        Ok(is_hex_of(&key_4(secret, [day, region, service]), text.as_bytes(), &self.signature))
    }
}

impl SignedText {
    /// Decodes base64, in the standard or URL-safe alphabet.
    pub fn decode(text: &str) -> Option<Vec<u8>> {
        BASE64.decode(text.trim().replace('-', "+").replace('_', "/")).ok()
    }

    /// Whether it was signed with `secret`. An error means that the input is malformed.
    pub fn is_signed_with(&self, secret: &str) -> Result<bool, &'static str> {
        if !self.text.starts_with(b"AWS4") {
            return Ok(is_base64_of(SHA1, secret, &self.text, &self.signature));
        }
        let text = std::str::from_utf8(&self.text).map_err(|_| "the string to sign is not UTF-8")?;
        let [V4, _, scope, _] = text.split('\n').collect::<Vec<_>>()[..] else {
            return Err("the string to sign is not in version 4 format");
        };
        let [day, region, service, V4_END] = scope.split('/').collect::<Vec<_>>()[..] else {
            return Err("the scope of the signature is wrong");
        };
        if !S3_SERVICES.contains(&service) {
            return Err("it was signed for another service");
        }
        Ok(is_hex_of(&key_4(secret, [day, region, service]), &self.text, &self.signature))
    }
}

/// The version 4 signing key for a day, a region and a service.
fn key_4(secret: &str, scope: [&str; 3]) -> hmac::Key {
    let first = hmac::Key::new(SHA256, format!("AWS4{secret}").as_bytes());
    let parts = scope.into_iter().chain([V4_END]);
    parts.fold(first, |key, part| hmac::Key::new(SHA256, hmac::sign(&key, part.as_bytes()).as_ref()))
}

fn is_base64_of(algorithm: hmac::Algorithm, secret: &str, message: &[u8], signature: &str) -> bool {
    let key = hmac::Key::new(algorithm, secret.as_bytes());
    BASE64.decode(signature.trim()).is_ok_and(|tag| hmac::verify(&key, message, &tag).is_ok())
}

fn is_hex_of(key: &hmac::Key, message: &[u8], signature: &str) -> bool {
    hex::decode(signature.trim()).is_ok_and(|tag| hmac::verify(key, message, &tag).is_ok())
}

/// The sorted, escaped parameters, excluding the signature itself.
fn query(params: &BTreeMap<String, String>) -> String {
    let signed = params.iter().filter(|(name, _)| *name != "X-Amz-Signature");
    signed.map(|(name, value)| format!("{}={}", escaped(name), escaped(value))).collect::<Vec<_>>().join("&")
}

/// Percent-encodes all but the unreserved characters.
pub(crate) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "89cdf9e94e2643cab35b8b8ac5a51f83";
    /// Example secrets from the AWS documentation of IAM and of S3.
    const AWS_SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    const S3_SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn request(version: &str, signature: &str, more: &[(&str, &str)]) -> SignedRequest {
        let mut params = map(more);
        params.extend(map(&[("SignatureVersion", version), ("AWSAccessKeyId", "966afbde20b84200ae4e62e09acf46b2")]));
        SignedRequest {
            signature: signature.into(),
            verb: "GET".into(),
            host: "127.0.0.1".into(),
            path: "/v1/".into(),
            params,
            ..SignedRequest::default()
        }
    }

    #[test]
    fn old_signatures_are_checked_with_their_secret() {
        let timed = [("Timestamp", "2012-11-27T11:47:02Z"), ("Action", "Foo")];
        for good in [
            request("0", "SmXQEZAUdQw5glv5mX8mmixBtas=", &timed),
            request("1", "VRnoQH/EhVTTLhwRLfuL7jmFW9c=", &[]),
            request("2", "odsGmT811GffUO0Eu13Pq+xTzKNIjJ6NhgZU74tYX/w=", &[]),
            SignedRequest {
                host: "127.0.0.1:8773".into(),
                ..request("2", "odsGmT811GffUO0Eu13Pq+xTzKNIjJ6NhgZU74tYX/w=", &[])
            },
        ] {
            assert_eq!(good.is_signed_with(SECRET), Ok(true), "{good:?}");
            assert_eq!(good.is_signed_with("another"), Ok(false));
            let mut other = good.clone();
            other.params.insert("Action".into(), "Other".into());
            assert_eq!(other.is_signed_with(SECRET), Ok(false));
        }
        assert!(request("3", "", &[]).is_signed_with(SECRET).is_err());
        assert!(request("0", "", &[]).is_signed_with(SECRET).is_err());
    }

    /// The example of AWS's documentation.
    fn request_4() -> SignedRequest {
        let authorization = "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20110909/us-east-1/iam/aws4_request,\
                             SignedHeaders=content-type;host;x-amz-date,";
        SignedRequest {
            signature: "ced6826de92d2bdeed8f846f0bf508e8559e98e4b0199114b84c54174deb456c".into(),
            verb: "POST".into(),
            host: "iam.amazonaws.com".into(),
            path: "/".into(),
            params: map(&[("Action", "CreateUser")]),
            headers: map(&[
                ("content-type", "application/x-www-form-urlencoded; charset=utf-8"),
                ("x-amz-date", "20110909T233600Z"),
                ("host", "iam.amazonaws.com"),
                ("authorization", authorization),
            ]),
            body_hash: "b6359072c78d70ebee1e81adcbab4f01bf2c23245fa365ef83fe8f1f955085e2".into(),
        }
    }

    #[test]
    fn version_4_is_checked_with_its_scope_and_date() {
        let good = request_4();
        assert_eq!((good.is_signed_with(AWS_SECRET), good.time()), (Ok(true), Some("20110909T233600Z")));
        assert_eq!(good.is_signed_with(SECRET), Ok(false));
        let changed = |change: fn(&mut SignedRequest)| {
            let mut request = request_4();
            change(&mut request);
            request.is_signed_with(AWS_SECRET)
        };
        assert_eq!(changed(|it| it.body_hash.clear()), Ok(false));
        assert_eq!(changed(|it| it.path.push('x')), Ok(false));
        assert!(changed(|it| drop(it.headers.insert("x-amz-date".into(), "20120909T233600Z".into()))).is_err());
        assert!(changed(|it| drop(it.headers.insert("authorization".into(), V4.into()))).is_err());
        // A later, unsigned timestamp does not refresh an old request.
        let mut late = request_4();
        late.params.insert("Timestamp".into(), "2030-01-01T00:00:00Z".into());
        assert_eq!(late.time(), Some("20110909T233600Z"));
    }

    #[test]
    fn presigned_query_of_version_4_is_checked() {
        let params = map(&[
            ("X-Amz-Algorithm", V4),
            ("X-Amz-Credential", "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request"),
            ("X-Amz-Date", "20130524T000000Z"),
            ("X-Amz-Expires", "86400"),
            ("X-Amz-SignedHeaders", "host"),
            ("X-Amz-Signature", "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"),
        ]);
        let request = SignedRequest {
            signature: "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404".into(),
            verb: "GET".into(),
            host: "examplebucket.s3.amazonaws.com".into(),
            path: "/test.txt".into(),
            params,
            headers: map(&[("host", "examplebucket.s3.amazonaws.com")]),
            body_hash: "UNSIGNED-PAYLOAD".into(),
        };
        assert_eq!(request.is_signed_with(S3_SECRET), Ok(true));
    }

    #[test]
    fn texts_signed_for_s3_are_checked() {
        // Both examples are from the S3 documentation.
        let old = SignedText {
            signature: "bWq2s1WEIj+Ydj0vQ697zp+IXMU=".into(),
            text: b"GET\n\n\nTue, 27 Mar 2007 19:36:42 +0000\n/johnsmith/photos/puppy.jpg".to_vec(),
        };
        assert_eq!(old.is_signed_with(S3_SECRET), Ok(true));
        assert_eq!(old.is_signed_with(SECRET), Ok(false));
        let text = "AWS4-HMAC-SHA256\n20130524T000000Z\n20130524/us-east-1/s3/aws4_request\n\
                    7344ae5b7ee6c3e7e6b0fe0640412a37625d1fbfff95c48bbb2dc43964946972";
        let signature = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
        let new = |text: &str| SignedText { signature: signature.into(), text: text.into() };
        assert_eq!(new(text).is_signed_with(S3_SECRET), Ok(true));
        assert_eq!(new(&text.replace("2013", "2014")).is_signed_with(S3_SECRET), Ok(false));
        assert!(new(&text.replace("/s3/", "/ec2/")).is_signed_with(S3_SECRET).is_err());
        assert!(new("AWS4").is_signed_with(S3_SECRET).is_err());
        assert_eq!(SignedText::decode("YT8_"), SignedText::decode("YT8/"));
    }
}
