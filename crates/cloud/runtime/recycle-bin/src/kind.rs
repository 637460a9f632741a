//! The types of resources and connections that the bin retains.

use std::fmt;

macro_rules! kinds {
    (resources { $($resource:tt)* } connections { $($kind:ident: $name:literal, $noun:literal;)* }) => {
        kinds! { $($resource)* $($kind: $name, $noun;)* }

        impl EntryKind {
            /// Whether it links resources or is a part of one, and has no life of its own.
            pub const fn is_connection(self) -> bool {
                matches!(self, $(EntryKind::$kind)|*)
            }
        }
    };
    ($($kind:ident: $name:literal, $noun:literal;)*) => {
        /// The type of a deleted resource or a removed connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum EntryKind {
            $(#[doc = $noun] $kind,)*
        }

        impl EntryKind {
            /// Every kind.
            pub const ALL: &'static [EntryKind] = &[$(EntryKind::$kind),*];

            /// Its name in the store and in responses.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(EntryKind::$kind => $name,)*
                }
            }

            /// Its name in messages.
            pub const fn noun(self) -> &'static str {
                match self {
                    $(EntryKind::$kind => $noun,)*
                }
            }

            /// The inverse of [`EntryKind::as_str`].
            pub fn parse(name: &str) -> Option<EntryKind> {
                match name {
                    $($name => Some(EntryKind::$kind),)*
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    resources {
        Server: "server", "server";
        ServerGroup: "server_group", "server group";
        KeyPair: "key_pair", "key pair";
        Volume: "volume", "volume";
        Snapshot: "snapshot", "snapshot";
        Backup: "backup", "volume backup";
        Image: "image", "image";
        Network: "network", "network";
        Subnet: "subnet", "subnet";
        SubnetPool: "subnet_pool", "subnet pool";
        AddressScope: "address_scope", "address scope";
        AddressGroup: "address_group", "address group";
        QosPolicy: "qos_policy", "QoS policy";
        Port: "port", "port";
        Trunk: "trunk", "trunk";
        Router: "router", "router";
        SecurityGroup: "security_group", "security group";
        FloatingIp: "floating_ip", "floating IP";
        Balancer: "load_balancer", "load balancer";
        Project: "project", "project";
    }
    connections {
        ImageMember: "image_member", "image member";
        VolumeAttachment: "volume_attachment", "volume attachment";
        PortAttachment: "port_attachment", "port attachment";
        RouterInterface: "router_interface", "router interface";
        RouterGateway: "router_gateway", "router gateway";
        RouterRoute: "router_route", "route";
        HostRoute: "host_route", "host route";
        PortSecurityGroup: "port_security_group", "security group of port";
        PortAddress: "port_address", "port address";
        Subport: "subport", "subport";
        QosRule: "qos_rule", "QoS rule";
        RbacPolicy: "rbac_policy", "RBAC policy";
        SecurityGroupRule: "security_group_rule", "security group rule";
        FloatingIpAssociation: "floating_ip_association", "floating IP association";
        PortForwarding: "port_forwarding", "port forwarding";
        Listener: "listener", "listener";
        Pool: "pool", "pool";
        Member: "pool_member", "pool member";
        HealthMonitor: "health_monitor", "health monitor";
        L7Policy: "l7_policy", "L7 policy";
        L7Rule: "l7_rule", "L7 rule";
    }
}

impl fmt::Display for EntryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.noun())
    }
}
