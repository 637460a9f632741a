//! The error for a body that fails validation.
//!
//! Neutron's validators answer with the type `HTTPBadRequest`, which is the dialect's default. Its converters and
//! plugins have other types, and so have the attributes that only they check.

use api::schema::{Problem, ValidationError};
use api::{Dialect, Fault};
use http::Method;
use networks::{InputError, NetError, NetResourceKind, PoolError};

use super::AttributeCatalog;
use crate::fault::{fault, missing};

pub(super) fn refuse(error: &ValidationError, method: &Method, catalog: &dyn AttributeCatalog) -> Fault {
    let specific = match (&error.problem, error.member_names().as_slice()) {
        (Problem::Unknown(name, _), [resource]) => refuse_read_only(resource, name, method, catalog),
        (Problem::Unsupported, [resource, name]) => refuse_read_only(resource, name, method, catalog),
        // The bodies of these actions have no wrapping object.
        (_, [name @ ("tags" | "sub_ports"), ..]) => Some(refuse_operation(&error.in_neutron_words(), name)),
        (_, ["port_id" | "subnet_id"]) => Some(fault(InputError::of_router(error.in_neutron_words()))),
        (Problem::NotBoolean, [.., name]) | (Problem::Type("'integer'"), [_, _, .., name]) => {
            Some(refuse_operation(&error.in_neutron_words(), name))
        }
        (_, [_, name, ..]) => refuse_attribute(error, name),
        _ => None,
    };
    specific.unwrap_or_else(|| error.fault(Dialect::Neutron))
}

fn refuse_read_only(resource: &str, name: &str, method: &Method, catalog: &dyn AttributeCatalog) -> Option<Fault> {
    (name == "id" || catalog.has_attribute(resource, name)).then(|| {
        Fault::bad_request(if *method == Method::POST {
            format!("Attribute '{name}' not allowed in POST. Omit it.")
        } else {
            format!("Cannot update read-only attribute {name}. Omit it.")
        })
    })
}

fn refuse_operation(reason: &str, attribute: &str) -> Fault {
    fault(NetError::Invalid(format!("{reason}. Correct {attribute}.")))
}

fn refuse_attribute(error: &ValidationError, name: &str) -> Option<Fault> {
    let value = error.unquoted_value().to_owned();
    let typed = |kind: &'static str, text: String| Fault::bad_request(text).kind(kind);
    Some(match (name, &error.problem) {
        ("port_range_min" | "port_range_max", _) => fault(InputError::Port(value).into()),
        ("ethertype", _) => fault(InputError::Ethertype(value).into()),
        ("remote_ip_prefix", _) => typed("InvalidCIDR", format!("Invalid CIDR {value} given as IP prefix.")),
        ("security_group_id", Problem::Form(..)) => missing(NetResourceKind::SecurityGroup, &value),
        ("allowed_address_pairs", Problem::Missing(_)) => {
            typed("AllowedAddressPairsMissingIP", "AllowedAddressPair must contain ip_address.".to_owned())
        }
        ("allowed_address_pairs", Problem::Type("'array'")) => {
            Fault::bad_request("Allowed address pairs must be a list.")
        }
        ("service_types", Problem::Type("'array'")) => Fault::bad_request("Subnet service types must be a list."),
        ("service_types", Problem::Type(_)) => {
            typed("InvalidInputSubnetServiceType", format!("Subnet service type {value} is not a string."))
        }
        ("service_types", Problem::Short(_) | Problem::Long(_)) => fault(InputError::ServiceType(value).into()),
        ("min_prefixlen" | "default_prefixlen" | "max_prefixlen", Problem::Above(most)) => {
            fault(PoolError::Lengths(format!("{name}={value}, maximum={most}")).into())
        }
        ("cidr", _) => refuse_operation(&format!("{value} is not in a CIDR format"), name),
        // Neutron validates these two without converting them.
        ("external_port" | "internal_port", _) => return None,
        (_, Problem::Type("'integer'"))
        | ("extra_dhcp_opts" | "object_type" | "target_tenant" | "provider:segmentation_id", _)
        | ("dns_name" | "dns_domain", Problem::Type(_))
        | ("allocation_pools", Problem::Type("'array'" | "'object'"))
        | ("sub_ports", Problem::Below(_) | Problem::Above(_) | Problem::Long(_))
        | ("mtu", Problem::Above(_)) => refuse_operation(&error.in_neutron_words(), name),
        _ => return None,
    })
}
