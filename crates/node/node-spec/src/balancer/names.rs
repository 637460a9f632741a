//! The enumerations of a balancer, with their names in Octavia's API and their numbers in messages.

use proto::agent::v1 as message;

use crate::message::{Result, decode_error};

macro_rules! named {
    ($(#[$doc:meta])* $name:ident as $message:ident { $($(#[$about:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$about])* $variant,)+
        }

        impl $name {
            /// All values.
            pub const ALL: &[$name] = &[$($name::$variant),+];

            /// Its name in the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)+
                }
            }

            /// The value with this name in the API.
            pub fn from_name(name: &str) -> Option<$name> {
                $name::ALL.iter().copied().find(|value| value.name() == name)
            }

            /// Its number in messages.
            pub const fn number(self) -> i32 {
                match self {
                    $($name::$variant => message::$message::$variant as i32,)+
                }
            }

            /// The value with this number in messages.
            pub fn from_number(number: i32) -> Result<$name> {
                let known = $name::ALL.iter().copied().find(|value| value.number() == number);
                known.ok_or_else(|| decode_error(format!("{number} is not a known {}", stringify!($name))))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

named! {
    /// The protocol of a listener.
    ListenerProtocol as BalancerListenerProtocol {
        /// TCP.
        Tcp = "TCP",
        /// UDP.
        Udp = "UDP",
        /// HTTP.
        Http = "HTTP",
        /// TCP that carries TLS, which the members terminate.
        Https = "HTTPS",
        /// HTTP in TLS, which the balancer terminates.
        TerminatedHttps = "TERMINATED_HTTPS",
    }
}

named! {
    /// The protocol between a balancer and the members of a pool.
    PoolProtocol as BalancerPoolProtocol {
        /// TCP.
        Tcp = "TCP",
        /// UDP.
        Udp = "UDP",
        /// HTTP.
        Http = "HTTP",
        /// TCP that carries the client's TLS.
        Https = "HTTPS",
        /// The listener's protocol after a PROXY header of version 1.
        Proxy = "PROXY",
        /// The listener's protocol after a PROXY header of version 2.
        ProxyV2 = "PROXYV2",
    }
}

named! {
    /// How a pool chooses a member.
    Algorithm as BalancerAlgorithm {
        /// In turn, by weight.
        RoundRobin = "ROUND_ROBIN",
        /// The member with the fewest connections.
        LeastConnections = "LEAST_CONNECTIONS",
        /// By a hash of the client's address.
        SourceIp = "SOURCE_IP",
        /// By a hash of the client's address and port.
        SourceIpPort = "SOURCE_IP_PORT",
    }
}

named! {
    /// The type of a health check.
    MonitorType as BalancerMonitorType {
        /// A TCP connection is accepted.
        Tcp = "TCP",
        /// An HTTP request gets an expected status.
        Http = "HTTP",
        /// The same over TLS. Only a pool with authorities verifies the certificate.
        Https = "HTTPS",
        /// An ICMP echo request is answered.
        Ping = "PING",
        /// A TLS handshake succeeds.
        TlsHello = "TLS-HELLO",
        /// A datagram causes no ICMP error.
        UdpConnect = "UDP-CONNECT",
    }
}

named! {
    /// The method of an HTTP check.
    HttpMethod as BalancerHttpMethod {
        /// `GET`.
        Get = "GET",
        /// `HEAD`.
        Head = "HEAD",
        /// `POST`.
        Post = "POST",
        /// `PUT`.
        Put = "PUT",
        /// `DELETE`.
        Delete = "DELETE",
        /// `TRACE`.
        Trace = "TRACE",
        /// `OPTIONS`.
        Options = "OPTIONS",
        /// `PATCH`.
        Patch = "PATCH",
        /// `CONNECT`.
        Connect = "CONNECT",
    }
}

named! {
    /// The part of a request that an L7 rule examines.
    RuleType as BalancerRuleType {
        /// The `Host` header without its port, in any case.
        HostName = "HOST_NAME",
        /// The path, without the query.
        Path = "PATH",
        /// The extension of the path's last segment, such as `jpg`.
        FileType = "FILE_TYPE",
        /// The header that the rule's key names.
        Header = "HEADER",
        /// The cookie that the rule's key names.
        Cookie = "COOKIE",
        /// Whether the client has presented a certificate.
        SslConnHasCert = "SSL_CONN_HAS_CERT",
        /// OpenSSL's result for that certificate; 0: no error.
        SslVerifyResult = "SSL_VERIFY_RESULT",
        /// The field of that certificate's subject that the rule's key names.
        SslDnField = "SSL_DN_FIELD",
    }
}

named! {
    /// The comparison of an L7 rule.
    Comparison as BalancerComparison {
        /// The whole text.
        EqualTo = "EQUAL_TO",
        /// A prefix.
        StartsWith = "STARTS_WITH",
        /// A suffix.
        EndsWith = "ENDS_WITH",
        /// A substring.
        Contains = "CONTAINS",
        /// A regular expression.
        Regex = "REGEX",
    }
}

named! {
    /// A version of TLS, oldest first.
    TlsVersion as BalancerTlsVersion {
        /// SSL 3, which no node serves.
        Ssl3 = "SSLv3",
        /// TLS 1.0.
        Tls10 = "TLSv1",
        /// TLS 1.1.
        Tls11 = "TLSv1.1",
        /// TLS 1.2.
        Tls12 = "TLSv1.2",
        /// TLS 1.3.
        Tls13 = "TLSv1.3",
    }
}

named! {
    /// An application protocol that a handshake can select.
    AlpnProtocol as BalancerAlpnProtocol {
        /// HTTP/2.
        Http2 = "h2",
        /// HTTP/1.1.
        Http11 = "http/1.1",
        /// HTTP/1.0.
        Http10 = "http/1.0",
    }
}

named! {
    /// Whether the clients of a listener present certificates.
    ClientAuthentication as BalancerClientAuthentication {
        /// They are not asked.
        None = "NONE",
        /// They present a valid one, or none.
        Optional = "OPTIONAL",
        /// They present a valid one.
        Mandatory = "MANDATORY",
    }
}

named! {
    /// A request header that describes the client's certificate.
    ClientHeader as BalancerClientHeader {
        /// OpenSSL's result.
        Verify = "X-SSL-Client-Verify",
        /// Whether there is one.
        HasCert = "X-SSL-Client-Has-Cert",
        /// Its subject.
        Dn = "X-SSL-Client-DN",
        /// Its subject's common name.
        Cn = "X-SSL-Client-CN",
        /// Its issuer.
        Issuer = "X-SSL-Issuer",
        /// Its fingerprint.
        Sha1 = "X-SSL-Client-SHA1",
        /// The start of its validity.
        NotBefore = "X-SSL-Client-Not-Before",
        /// The end of its validity.
        NotAfter = "X-SSL-Client-Not-After",
    }
}
