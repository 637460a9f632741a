//! Compares the protocols with those of an earlier release.
//!
//! An addition declares its level in its comment, or in that of the new message, enum or service around it:
//!
//! - `Format 5.`: it is written and sent only after `mainstay upgrade finish`.
//! - `Format 4: REASON`: the previous release may ignore or drop it without harm.
//!
//! An undeclared addition fails the build. Declarations for older releases, as above `package`, do not cover it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use protox::prost_reflect::{DescriptorPool, EnumDescriptor, FileDescriptor, Kind, MessageDescriptor};

/// The level of this release.
const CURRENT: u32 = crate::RELEASES[0].1 + 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Compatible,
    New,
}

/// The differences between two sets of protocols.
#[derive(Default)]
pub(crate) struct Additions {
    /// Variants of `Addition` as Rust source, by the full name of their message.
    by_message: BTreeMap<String, BTreeSet<String>>,
    /// The full names of additions without a declared level.
    pub(crate) undeclared: BTreeSet<String>,
    previous_names: BTreeMap<String, String>,
    previous_format: u32,
}

impl Additions {
    /// Each line of `renamed` has the previous and the current full name of a type.
    pub(crate) fn between(
        previous: &DescriptorPool,
        previous_format: u32,
        current: &DescriptorPool,
        renamed: &str,
    ) -> Additions {
        let pairs = renamed.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
        let previous_names = pairs.map(|(old, new)| (new.to_owned(), old.to_owned())).collect();
        let mut found = Additions { previous_names, previous_format, ..Additions::default() };
        let values: BTreeMap<String, Vec<i32>> =
            current.all_enums().map(|it| (it.full_name().to_owned(), found.new_values(previous, &it))).collect();
        for message in current.all_messages() {
            found.compare_message(previous, &message, &values);
        }
        found.compare_methods(previous, current);
        while found.add_nested(current) {}
        found
    }

    fn previous_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.previous_names.get(name).map_or(name, String::as_str)
    }

    fn compare_message(
        &mut self,
        previous: &DescriptorPool,
        message: &MessageDescriptor,
        values: &BTreeMap<String, Vec<i32>>,
    ) {
        let (name, file) = (message.full_name(), message.parent_file());
        let before = previous.get_message_by_name(self.previous_name(name));
        let inherited = match &before {
            Some(_) => None,
            // The map field declares the level.
            None if message.is_map_entry() => Some(Level::Compatible),
            None => Some(self.level(name, self.declared(&file, message.path()))),
        };
        if inherited == Some(Level::New) {
            self.add(name, "Message".into());
            return;
        }
        for field in message.fields() {
            let number = field.number();
            let is_new = before.as_ref().is_none_or(|before| before.get_field(number).is_none());
            if is_new && self.level(field.full_name(), self.declared(&file, field.path()).or(inherited)) == Level::New {
                self.add(name, format!("Field({number})"));
            } else if let Kind::Enum(of) = field.kind() {
                for value in values.get(of.full_name()).into_iter().flatten() {
                    self.add(name, format!("Value({number}, {value})"));
                }
            }
        }
    }

    /// The values of an enum that need the new format.
    fn new_values(&mut self, previous: &DescriptorPool, of: &EnumDescriptor) -> Vec<i32> {
        let (file, before) = (of.parent_file(), previous.get_enum_by_name(self.previous_name(of.full_name())));
        let inherited = before.is_none().then(|| self.level(of.full_name(), self.declared(&file, of.path())));
        let added = of.values().filter(|value| before.as_ref().is_none_or(|it| it.get_value(value.number()).is_none()));
        let new =
            added.filter(|it| self.level(it.full_name(), self.declared(&file, it.path()).or(inherited)) == Level::New);
        new.map(|value| value.number()).collect()
    }

    fn compare_methods(&mut self, previous: &DescriptorPool, current: &DescriptorPool) {
        for service in current.services() {
            let (file, before) = (service.parent_file(), previous.get_service_by_name(service.full_name()));
            let inherited = self.declared(&file, service.path()).filter(|_| before.is_none());
            for method in service.methods() {
                if before.as_ref().is_none_or(|before| before.methods().all(|old| old.name() != method.name())) {
                    self.level(method.full_name(), self.declared(&file, method.path()).or(inherited));
                }
            }
        }
    }

    /// Records the fields whose message type has additions. Returns whether any new ones were found.
    fn add_nested(&mut self, current: &DescriptorPool) -> bool {
        let mut more = false;
        for message in current.all_messages() {
            for field in message.fields() {
                if let Kind::Message(inner) = field.kind()
                    && self.by_message.contains_key(inner.full_name())
                {
                    more |=
                        self.add(message.full_name(), format!("Nested({}, {:?})", field.number(), inner.full_name()));
                }
            }
        }
        more
    }

    fn add(&mut self, message: &str, addition: String) -> bool {
        self.by_message.entry(message.to_owned()).or_default().insert(addition)
    }

    fn level(&mut self, name: &str, declared: Option<Level>) -> Level {
        if declared.is_none() {
            self.undeclared.insert(name.to_owned());
        }
        declared.unwrap_or(Level::New)
    }

    /// An element of `Schema::additions`.
    pub(crate) fn to_rust(&self) -> String {
        let rows = self.by_message.iter().flat_map(|(message, additions)| {
            additions.iter().map(move |addition| format!("({message:?}, Addition::{addition}),\n"))
        });
        format!("(Format::V{}, &[\n{}]),\n", self.previous_format + 1, rows.collect::<String>())
    }

    /// The level in the comment above an element. A new file may declare it once, above `package`.
    fn declared(&self, file: &FileDescriptor, path: &[i32]) -> Option<Level> {
        /// The field `package` of `FileDescriptorProto`.
        const PACKAGE: &[i32] = &[2];
        let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
        let level_at = |path: &[i32]| {
            let comment = locations.iter().find(|location| location.path == path)?.leading_comments();
            let comment = comment.split_whitespace().collect::<Vec<_>>().join(" ");
            (self.previous_format..CURRENT).find_map(|format| level_after(format, &comment))
        };
        level_at(path).or_else(|| level_at(PACKAGE))
    }
}

/// The level in `comment`, if it declares an addition to the release with this format.
fn level_after(format: u32, comment: &str) -> Option<Level> {
    if comment.contains(&format!("Format {}.", format + 1)) {
        return Some(Level::New);
    }
    let (_, reason) = comment.split_once(&format!("Format {format}:"))?;
    (!reason.is_empty()).then_some(Level::Compatible)
}
