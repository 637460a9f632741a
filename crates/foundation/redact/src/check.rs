//! Finds missing and invalid declarations, for the gate.

use std::collections::BTreeSet;

use prost_reflect::{FieldDescriptor, Kind};

use crate::rules::{Class, EncodedType, Rules, needs_class};

/// The fields without a class that are reachable from the messages in `pending` or from a workflow.
pub(crate) fn find_unclassified(rules: &Rules, mut pending: Vec<String>) -> Vec<String> {
    for types in rules.workflows.values() {
        pending.push(types.input.clone());
        pending.extend(types.state.clone());
    }
    let mut seen = BTreeSet::new();
    let mut problems = Vec::new();
    while let Some(name) = pending.pop() {
        let Some(message) = rules.pool.get_message_by_name(&name) else {
            problems.push(format!("there is no message {name}"));
            continue;
        };
        if !seen.insert(name) {
            continue;
        }
        for field in message.fields() {
            if needs_class(&field) && !message.is_map_entry() && !rules.classes.contains_key(field.full_name()) {
                problems.push(format!("{} needs the option (redaction)", field.full_name()));
            }
            let class = rules.class_of(&field);
            if let Class::Encoded(EncodedType::Named(inner)) = class {
                pending.push(inner.clone());
            } else if *class == Class::Public {
                pending.extend(field.kind().as_message().map(|inner| inner.full_name().to_owned()));
            }
        }
    }
    problems
}

/// The fields whose type does not allow their class.
pub(crate) fn find_misclassified(rules: &Rules) -> Vec<String> {
    let mut problems = Vec::new();
    for message in rules.pool.all_messages() {
        for field in message.fields() {
            if let Some(class) = rules.classes.get(field.full_name()).filter(|class| !fits(class, &field)) {
                problems.push(format!("{} cannot be {class:?}", field.full_name()));
            }
        }
    }
    problems
}

fn fits(class: &Class, field: &FieldDescriptor) -> bool {
    match class {
        Class::Dropped => field.kind().as_message().is_some() || needs_class(field),
        Class::Properties => field.kind().as_message().is_some_and(|entry| entry.fields().len() == 2),
        Class::Public | Class::Secret => needs_class(field),
        Class::Zeroed | Class::Key | Class::Record | Class::Encoded(_) => field.kind() == Kind::Bytes,
    }
}
