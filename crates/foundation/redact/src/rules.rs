//! The rules of a redactor: descriptors, the options of `proto/mainstay/redaction.proto` in them, and the classes of tables.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost_reflect::{
    DescriptorPool, DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor, Value,
};
use proto::schema::Schema;

use crate::PLACEHOLDER;
use crate::tables::{ClassifyKey, TableClass};

/// The treatment of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It stays, except for credentials in URLs. A message is redacted by the classes of its own fields.
    Public,
    /// It is replaced by the placeholder.
    Secret,
    /// It is replaced by as many zeros, because its reader checks its length.
    Zeroed,
    /// It is removed.
    Dropped,
    /// Names and values, which are secret except for those that Mainstay interprets.
    Properties,
    /// A key of the store.
    Key,
    /// The value of the key in the sibling field `key`.
    Record,
    /// An encoded message.
    Encoded(EncodedType),
}

/// The type of the message in a bytes field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EncodedType {
    /// Always the type with this full name.
    Named(String),
    /// The input of the workflow in the sibling field `kind`.
    Input,
    /// The state of the enclosing operation's workflow.
    State,
    /// The request of the method in the sibling field `method`.
    Request,
    /// Its response.
    Response,
}

/// The full names of a workflow's messages.
pub(crate) struct WorkflowTypes {
    pub(crate) input: String,
    pub(crate) state: Option<String>,
}

/// The declarations of a schema. They are indexed once, because reading an option decodes it.
pub(crate) struct Rules {
    pub(crate) pool: DescriptorPool,
    /// By the full names of their fields.
    pub(crate) classes: BTreeMap<String, Class>,
    /// By kind.
    pub(crate) workflows: BTreeMap<String, WorkflowTypes>,
    pub(crate) classify_key: ClassifyKey,
}

impl Rules {
    pub(crate) fn read(schema: &Schema, classify_key: ClassifyKey) -> Rules {
        let pool = DescriptorPool::decode(&*schema.descriptors()).expect("the build has validated the descriptors");
        let redaction = find_option(&pool, "mainstay.redaction");
        let encodes = find_option(&pool, "mainstay.encodes");
        let input_of = find_option(&pool, "mainstay.input_of");
        let mut classes = BTreeMap::new();
        let mut workflows = BTreeMap::new();
        for message in pool.all_messages() {
            for field in message.fields() {
                if let Some(class) = read_class(&field.options(), &redaction, &encodes) {
                    classes.insert(field.full_name().to_owned(), class);
                }
            }
            for declared in message.options().get_extension(&input_of).as_list().unwrap_or_default() {
                workflows.extend(read_workflow(&message, declared));
            }
        }
        Rules { pool, classes, workflows, classify_key }
    }

    /// The declared class, or else the safe one.
    pub(crate) fn class_of(&self, field: &FieldDescriptor) -> &Class {
        let undeclared = if needs_class(field) { &Class::Secret } else { &Class::Public };
        self.classes.get(field.full_name()).unwrap_or(undeclared)
    }

    pub(crate) fn state_type(&self, kind: &str) -> Option<&str> {
        self.workflows.get(kind)?.state.as_deref()
    }

    pub(crate) fn input_type(&self, kind: &str) -> Option<&str> {
        Some(&self.workflows.get(kind)?.input)
    }

    pub(crate) fn redact_key<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        match (self.classify_key)(key) {
            // The bare prefix is the start of a range, and has no secret.
            Some(TableClass::Withheld(prefix)) if key.len() > prefix.len() => {
                format!("{prefix}{PLACEHOLDER}").into_bytes().into()
            }
            Some(TableClass::Withheld(_) | TableClass::Records { .. } | TableClass::Claims) | None => key.into(),
        }
    }
}

/// Whether the field can hold text or bytes of its own, and so needs a class.
pub(crate) fn needs_class(field: &FieldDescriptor) -> bool {
    field.is_map() || matches!(field.kind(), Kind::String | Kind::Bytes)
}

fn find_option(pool: &DescriptorPool, name: &str) -> ExtensionDescriptor {
    pool.get_extension_by_name(name).expect("the lowest layer of every schema defines the options")
}

fn read_class(
    options: &DynamicMessage,
    redaction: &ExtensionDescriptor,
    encodes: &ExtensionDescriptor,
) -> Option<Class> {
    if options.has_extension(encodes) {
        return Some(Class::Encoded(EncodedType::Named(options.get_extension(encodes).as_str()?.to_owned())));
    }
    if !options.has_extension(redaction) {
        return None;
    }
    let value = redaction.kind().as_enum()?.get_value(options.get_extension(redaction).as_enum_number()?)?;
    Some(match value.name() {
        "SECRET" => Class::Secret,
        "PUBLIC" => Class::Public,
        "ZEROED" => Class::Zeroed,
        "DROPPED" => Class::Dropped,
        "PROPERTIES" => Class::Properties,
        "STORE_KEY" => Class::Key,
        "STORE_VALUE" => Class::Record,
        "WORKFLOW_INPUT" => Class::Encoded(EncodedType::Input),
        "WORKFLOW_STATE" => Class::Encoded(EncodedType::State),
        "RPC_REQUEST" => Class::Encoded(EncodedType::Request),
        "RPC_RESPONSE" => Class::Encoded(EncodedType::Response),
        _ => return None,
    })
}

/// The kind and the types in one `input_of` option of the message `input`.
fn read_workflow(input: &MessageDescriptor, declared: &Value) -> Option<(String, WorkflowTypes)> {
    let declared = declared.as_message()?;
    let kind = declared.get_field_by_name("kind")?.as_str()?.to_owned();
    let state = match declared.get_field_by_name("state")?.as_str()? {
        "" => None,
        name => Some(format!("{}.{name}", input.package_name())),
    };
    Some((kind, WorkflowTypes { input: input.full_name().to_owned(), state }))
}
