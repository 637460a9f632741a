//! The context that determines the type of an encoded message: its sibling fields, and the enclosing operation.

use prost_reflect::MessageDescriptor;

use crate::rules::{EncodedType, Rules};
use crate::wire::{self, WireField};

/// Limits recursion in crafted input. The deepest real message has 10 levels.
const DEPTH_MAX: u32 = 32;

const RECORDING: &str = "mainstay.recording.v1.Recording";
const JOURNAL: &str = "w/journal/";

/// The rules, the enclosing operation if there is one, and the depth.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) rules: &'a Rules,
    kind: &'a str,
    operation: &'a str,
    depth: u32,
}

/// An encoded message with its type and its scope.
pub(crate) struct OpenMessage<'a> {
    descriptor: &'a MessageDescriptor,
    pub(crate) fields: Vec<WireField<'a>>,
    pub(crate) scope: Scope<'a>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(rules: &'a Rules) -> Scope<'a> {
        Scope { rules, kind: "", operation: "", depth: 0 }
    }

    pub(crate) fn of_operation(self, kind: &'a str, operation: &'a str) -> Scope<'a> {
        Scope { kind, operation, ..self }
    }

    /// The scope of the record under `key`. The journal of another operation may have another type of state.
    pub(crate) fn of_record(self, key: &[u8]) -> Scope<'a> {
        let own = format!("{JOURNAL}{}/", self.operation);
        if key.starts_with(own.as_bytes()) { self } else { Scope { depth: self.depth, ..Scope::new(self.rules) } }
    }

    /// Splits a message in this scope. `None` if it is malformed or too deep.
    pub(crate) fn open(self, descriptor: &'a MessageDescriptor, bytes: &'a [u8]) -> Option<OpenMessage<'a>> {
        let scope = Scope { depth: self.depth + 1, ..self };
        let mut message = OpenMessage { descriptor, fields: wire::split(bytes)?, scope };
        if descriptor.full_name() == RECORDING {
            let kind = descriptor.get_field_by_name("summary")?.kind();
            let (summary, fields) = (kind.as_message()?, wire::split(message.sibling("summary"))?);
            let text = |name| std::str::from_utf8(named(summary, &fields, name)).unwrap_or_default();
            (message.scope.kind, message.scope.operation) = (text("kind"), text("operation"));
        }
        (scope.depth <= DEPTH_MAX).then_some(message)
    }
}

impl<'a> OpenMessage<'a> {
    /// The content of the field `name`; empty if it is absent.
    pub(crate) fn sibling(&self, name: &str) -> &'a [u8] {
        named(self.descriptor, &self.fields, name)
    }

    /// The type of an encoded message in one of its fields, if it is known.
    pub(crate) fn resolve(&self, encoded: &EncodedType) -> Option<MessageDescriptor> {
        let rules = self.scope.rules;
        let text = |name| std::str::from_utf8(self.sibling(name)).ok();
        let method = || {
            let (service, method) = text("method")?.strip_prefix('/')?.split_once('/')?;
            rules.pool.get_service_by_name(service)?.methods().find(|known| known.name() == method)
        };
        match encoded {
            EncodedType::Named(name) => rules.pool.get_message_by_name(name),
            EncodedType::Input => rules.pool.get_message_by_name(&rules.workflows.get(text("kind")?)?.input),
            EncodedType::State => rules.pool.get_message_by_name(rules.state_type(self.scope.kind)?),
            EncodedType::Request => method().map(|method| method.input()),
            EncodedType::Response => method().map(|method| method.output()),
        }
    }
}

fn named<'a>(descriptor: &MessageDescriptor, fields: &[WireField<'a>], name: &str) -> &'a [u8] {
    descriptor.get_field_by_name(name).map(|field| wire::content_of(fields, field.number())).unwrap_or_default()
}
