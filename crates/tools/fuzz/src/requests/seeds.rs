//! Requests for every route, generated from its description: one for each member of its body and for each parameter.

use api::describe::DescribedRoute;
use api::schema::{Form, Object, Schema};
use serde_json::{Map, Value, json};

/// The password of the user `admin`.
pub(super) const PASSWORD: &str = "Secret-0";
/// The request that logs that user in.
pub(super) const LOGIN: &str = r#"POST /identity/v3/auth/tokens

{"auth":{"identity":{"methods":["password"],"password":{"user":{"name":"admin","domain":{"id":"default"},"password":"Secret-0"}}},
"scope":{"project":{"name":"admin","domain":{"id":"default"}}}}}"#;

/// The requests that create one resource of each collection.
pub(super) const RESOURCES: &[(&str, &str)] = &[
    ("secrets", "POST /key-manager/v1/secrets\n\n{}"),
    ("containers", concat!("POST /key-manager/v1/containers\n\n", r#"{"type":"generic"}"#)),
    ("domains", concat!("POST /identity/v3/domains\n\n", r#"{"domain":{"name":"own"}}"#)),
    ("users", concat!("POST /identity/v3/users\n\n", r#"{"user":{"name":"own"}}"#)),
    ("groups", concat!("POST /identity/v3/groups\n\n", r#"{"group":{"name":"own"}}"#)),
    ("roles", concat!("POST /identity/v3/roles\n\n", r#"{"role":{"name":"own"}}"#)),
    ("services", concat!("POST /identity/v3/services\n\n", r#"{"service":{"type":"own"}}"#)),
    ("networks", concat!("POST /network/v2.0/networks\n\n", r#"{"network":{"router:external":true}}"#)),
    (
        "subnets",
        concat!(
            "POST /network/v2.0/subnets\n\n",
            r#"{"subnet":{"network_id":"@networks@","cidr":"10.9.0.0/24","ip_version":4}}"#
        ),
    ),
    ("ports", concat!("POST /network/v2.0/ports\n\n", r#"{"port":{"network_id":"@networks@"}}"#)),
    ("routers", concat!("POST /network/v2.0/routers\n\n", r#"{"router":{}}"#)),
    (
        "floatingips",
        concat!("POST /network/v2.0/floatingips\n\n", r#"{"floatingip":{"floating_network_id":"@networks@"}}"#),
    ),
    (
        "subnetpools",
        concat!("POST /network/v2.0/subnetpools\n\n", r#"{"subnetpool":{"name":"own","prefixes":["10.8.0.0/16"]}}"#),
    ),
    ("security-groups", concat!("POST /network/v2.0/security-groups\n\n", r#"{"security_group":{"name":"own"}}"#)),
    (
        "loadbalancers",
        concat!("POST /load-balancer/v2/lbaas/loadbalancers\n\n", r#"{"loadbalancer":{"vip_subnet_id":"@subnets@"}}"#),
    ),
    (
        "listeners",
        concat!(
            "POST /load-balancer/v2/lbaas/listeners\n\n",
            r#"{"listener":{"loadbalancer_id":"@loadbalancers@","protocol":"HTTP","protocol_port":80}}"#
        ),
    ),
    (
        "pools",
        concat!(
            "POST /load-balancer/v2/lbaas/pools\n\n",
            r#"{"pool":{"listener_id":"@listeners@","protocol":"HTTP","lb_algorithm":"SOURCE_IP"}}"#
        ),
    ),
    (
        "members",
        concat!(
            "POST /load-balancer/v2/lbaas/pools/@pools@/members\n\n",
            r#"{"member":{"address":"192.0.2.8","protocol_port":80}}"#
        ),
    ),
    (
        "healthmonitors",
        concat!(
            "POST /load-balancer/v2/lbaas/healthmonitors\n\n",
            r#"{"healthmonitor":{"pool_id":"@pools@","type":"HTTP","delay":1,"timeout":1,"max_retries":1}}"#
        ),
    ),
    (
        "l7policies",
        concat!(
            "POST /load-balancer/v2/lbaas/l7policies\n\n",
            r#"{"l7policy":{"listener_id":"@listeners@","action":"REJECT"}}"#
        ),
    ),
    (
        "rules",
        concat!(
            "POST /load-balancer/v2/lbaas/l7policies/@l7policies@/rules\n\n",
            r#"{"rule":{"type":"PATH","compare_type":"REGEX","value":"a"}}"#
        ),
    ),
    ("images", concat!("POST /image/v2/images\n\n", r#"{"name":"own","disk_format":"raw","container_format":"bare"}"#)),
    ("file", concat!("PUT /image/v2/images/@images@/file\ncontent-type: application/octet-stream\n\n", r#"disk"#)),
    ("flavors", concat!("POST /compute/v2.1/flavors\n\n", r#"{"flavor":{"name":"own","ram":64,"vcpus":1,"disk":1}}"#)),
    ("os-aggregates", concat!("POST /compute/v2.1/os-aggregates\n\n", r#"{"aggregate":{"name":"own"}}"#)),
    (
        "servers",
        concat!(
            "POST /compute/v2.1/servers\n\n",
            r#"{"server":{"name":"own","imageRef":"@images@","flavorRef":"@flavors@","networks":"none"}}"#
        ),
    ),
    ("types", concat!("POST /volume/v3/types\n\n", r#"{"volume_type":{"name":"own"}}"#)),
    ("volumes", concat!("POST /volume/v3/volumes\n\n", r#"{"volume":{"size":1}}"#)),
    ("resource_providers", concat!("POST /placement/resource_providers\n\n", r#"{"name":"own"}"#)),
];

/// Requests whose bodies no schema describes. A line with a method begins a head, and each other line is a body for it.
const EXAMPLES: &str = include_str!("examples.txt");

/// Texts of the common formats.
const TEXTS: [&str; 9] = [
    "a",
    "10.9.0.0/24",
    "10.9.0.9",
    "fa:16:3e:00:00:09",
    "2030-01-01T00:00:00Z",
    "VCPU",
    "CUSTOM_A",
    "1",
    "83a3d69d-8920-48e2-8914-cadfd8fa2f91",
];
/// Without it the API would generate an RSA key, which takes seconds.
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH";

/// All seeds, for a cloud with a resource in each of `collections`.
pub(super) fn all(routes: &[DescribedRoute], collections: &[&str]) -> Vec<String> {
    let mut seeds: Vec<String> = RESOURCES.iter().map(|(_, request)| (*request).to_owned()).collect();
    seeds.push(LOGIN.to_owned());
    let mut head = String::new();
    for line in EXAMPLES.lines() {
        if line.starts_with(['{', '[']) {
            seeds.push(format!("{head}\n\n{line}"));
        } else {
            head = line.replace(" | ", "\n");
        }
    }
    let generator = Generator { collections };
    // The volume API has each route twice: with a project, and without.
    let routes = routes.iter().filter(|route| !route.path.starts_with("/volume/v3/{"));
    seeds.extend(routes.flat_map(|route| generator.requests(route)));
    seeds
}

struct Generator<'a> {
    collections: &'a [&'a str],
}

impl Generator<'_> {
    fn requests(&self, route: &DescribedRoute) -> Vec<String> {
        let words: Vec<&str> = route.path.split('/').collect();
        let fill = |pair: &[&str]| match pair[1].strip_prefix('{') {
            Some(name) => self.id(pair[0]).or(self.id(name.trim_end_matches('}'))).unwrap_or_else(|| "a".to_owned()),
            None => pair[1].to_owned(),
        };
        let line = format!("{} /{}", route.method, words.windows(2).map(fill).collect::<Vec<_>>().join("/"));
        if let Some(schema) = route.about.body {
            return self.values("", schema).iter().map(|body| format!("{line}\n\n{body}")).collect();
        }
        let with_param = route.about.params.iter().filter(|param| !param.is_ignored).map(|param| {
            let value = self.id(param.name).unwrap_or_else(|| "1".to_owned());
            let (before, between) = if param.is_header { ("\n", ": ") } else { ("?", "=") };
            format!("{line}{before}{}{between}{value}", param.name)
        });
        with_param.chain([line.clone()]).collect()
    }

    /// The placeholder for the resource that `name` refers to: `ports`, `port_id` or `imageRef`.
    fn id(&self, name: &str) -> Option<String> {
        let noun = name.trim_end_matches("_id").trim_end_matches("Ref").replace('_', "-");
        let is_named = |collection: &&&str| **collection == name || noun.ends_with(collection.trim_end_matches('s'));
        self.collections
            .iter()
            .filter(is_named)
            .max_by_key(|name| name.len())
            .map(|collection| format!("@{collection}@"))
    }

    /// Values for the member `name`, the smallest first.
    fn values(&self, name: &str, schema: &Schema) -> Vec<Value> {
        let value = match schema {
            Schema::Any => json!({}),
            Schema::Unsupported => Value::Null,
            Schema::Text(..) if name == "public_key" => json!(PUBLIC_KEY),
            Schema::Text(_, _, form) => json!(self.id(name).unwrap_or_else(|| text(*form))),
            Schema::Uuid | Schema::UuidOrNull | Schema::DashedUuid => {
                json!(self.id(name).as_deref().unwrap_or(TEXTS[8]))
            }
            Schema::Flag | Schema::LenientBool => json!(true),
            Schema::Whole(Some(least), _) | Schema::Count(least, _) => json!((*least).max(1)),
            Schema::Whole(None, _) | Schema::WholeOrNull | Schema::Number(_) => json!(1),
            Schema::List(of, ..) | Schema::Set(of) => {
                return self.values(name, of).into_iter().map(|item| json!([item])).collect();
            }
            Schema::Nullable(of) | Schema::OrBlank(of) | Schema::OneOrList(of) => return self.values(name, of),
            Schema::Object(object) => return self.objects(object),
            Schema::OneOrMany(one, many) => return [self.objects(one), vec![self.objects(many).remove(0)]].concat(),
        };
        vec![value]
    }

    /// The object with its required members, then that with each other value of each member.
    fn objects(&self, object: &Object) -> Vec<Value> {
        let known = object.known.iter().filter(|member| member.name != "*").map(|member| {
            let is_required = member.required || object.required.contains(&member.name) || member.name == "public_key";
            (member.name.to_owned(), is_required, self.values(member.name, &member.schema))
        });
        let named = object.named.map(|(form, of)| (text(Some(form)), true, self.values("", of)));
        let members: Vec<(String, bool, Vec<Value>)> = known.chain(named).collect();
        let required = members.iter().filter(|(_, is_required, _)| *is_required);
        let smallest: Map<_, _> = required.map(|(name, _, values)| (name.clone(), values[0].clone())).collect();
        let mut all = vec![Value::Object(smallest)];
        for (name, is_required, values) in members {
            for value in values.into_iter().skip(is_required.into()) {
                let mut variant = all[0].clone();
                variant[&name] = value;
                all.push(variant);
            }
        }
        all
    }
}

/// A text of this format, if a common one or a word of its pattern is.
fn text(form: Option<&Form>) -> String {
    let matching = form.and_then(|form| {
        let words = form.pattern.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter));
        TEXTS.into_iter().chain(words).find(|text| !text.is_empty() && (form.matches)(text))
    });
    matching.unwrap_or(TEXTS[0]).to_owned()
}
