//! The context that determines the type of an encoded message: its sibling fields, and the enclosing operation.

use prost_reflect::MessageDescriptor;

use crate::fields::{EncodedType, pool};
use crate::wire::{self, WireField};
use crate::workflows;

/// Limits recursion in crafted input. The deepest real message has 10 levels.
const DEPTH_MAX: u32 = 32;

const RECORDING: &str = "mainstay.recording.v1.Recording";
const JOURNAL: &str = "w/journal/";

/// The enclosing operation, if there is one, and the depth.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope<'a> {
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
    pub(crate) fn of_operation(kind: &'a str, operation: &'a str) -> Scope<'a> {
        Scope { kind, operation, depth: 0 }
    }

    /// The scope of the record under `key`. The journal of another operation may have another type of state.
    pub(crate) fn of_record(self, key: &[u8]) -> Scope<'a> {
        let own = format!("{JOURNAL}{}/", self.operation);
        if key.starts_with(own.as_bytes()) { self } else { Scope { depth: self.depth, ..Scope::default() } }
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
    pub(crate) fn resolve(&self, encoded: EncodedType) -> Option<MessageDescriptor> {
        let text = |name| std::str::from_utf8(self.sibling(name)).ok();
        let method = || {
            let (service, method) = text("method")?.strip_prefix('/')?.split_once('/')?;
            pool().get_service_by_name(service)?.methods().find(|known| known.name() == method)
        };
        match encoded {
            EncodedType::Named(name) => pool().get_message_by_name(name),
            EncodedType::Input => pool().get_message_by_name(workflows::input_type(text("kind")?)?),
            EncodedType::State => pool().get_message_by_name(workflows::state_type(self.scope.kind)?),
            EncodedType::Request => method().map(|method| method.input()),
            EncodedType::Response => method().map(|method| method.output()),
        }
    }
}

fn named<'a>(descriptor: &MessageDescriptor, fields: &[WireField<'a>], name: &str) -> &'a [u8] {
    descriptor.get_field_by_name(name).map(|field| wire::content_of(fields, field.number())).unwrap_or_default()
}
