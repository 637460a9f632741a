//! The types of the [table](super::table) of image properties and extra specs.

use node_spec::hardware::is_true;

/// The resource that a key is set on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// An image, or the image metadata of a volume.
    Image,
    /// A flavor.
    Flavor,
}

impl Source {
    /// OpenStack's term for its keys.
    pub const fn noun(self) -> &'static str {
        match self {
            Source::Image => "image property",
            Source::Flavor => "extra spec",
        }
    }
}

/// The treatment of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It has its effect.
    Applied,
    /// It is replaced by this nearest equivalent.
    Translated(&'static str),
    /// It is accepted, and has no effect.
    Ignored,
    /// No server is created, because running without it would break a promise.
    Refused,
}

/// A set of values, which are trimmed and in lower case.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// All that no earlier case has.
    Any,
    /// All spellings of true.
    True,
    /// These, separated by spaces. `*` stands for any text.
    OneOf(&'static str),
    /// Those that a function accepts.
    Matching {
        /// Their description in the manual.
        description: &'static str,
        /// The function.
        accepts: fn(&str) -> bool,
    },
}

/// The answer to some values of a property.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The values.
    pub values: Values,
    /// Their treatment.
    pub answer: Answer,
    /// The effect or the reason, for the manual and for a refusal.
    pub note: &'static str,
}

pub(super) const fn apply(values: Values, note: &'static str) -> Case {
    Case { values, answer: Answer::Applied, note }
}

pub(super) const fn translate(values: Values, to: &'static str, note: &'static str) -> Case {
    Case { answer: Answer::Translated(to), ..apply(values, note) }
}

pub(super) const fn ignore(values: Values, note: &'static str) -> Case {
    Case { answer: Answer::Ignored, ..apply(values, note) }
}

pub(super) const fn refuse(values: Values, note: &'static str) -> Case {
    Case { answer: Answer::Refused, ..apply(values, note) }
}

/// Image properties and extra specs with the same answers.
#[derive(Clone, Copy, Debug)]
pub struct Property {
    image_keys: &'static str,
    flavor_keys: &'static str,
    /// The property of [`node_spec::Hardware`] that receives the value. Without one, another module reads the key.
    pub(super) hardware_key: Option<&'static str>,
    /// The first case that has a value decides. A value without a case is invalid.
    pub cases: &'static [Case],
}

impl Property {
    /// Keys are separated by spaces, and `*` stands for any text.
    pub(super) const fn new(image_keys: &'static str, flavor_keys: &'static str, cases: &'static [Case]) -> Property {
        Property { image_keys, flavor_keys, hardware_key: None, cases }
    }

    /// A property that the node receives as `key`.
    pub(super) const fn for_node(key: &'static str, flavor_keys: &'static str, cases: &'static [Case]) -> Property {
        Property { hardware_key: Some(key), ..Property::new(key, flavor_keys, cases) }
    }

    pub(super) const fn of_image(keys: &'static str, cases: &'static [Case]) -> Property {
        Property::new(keys, "", cases)
    }

    pub(super) const fn of_flavor(keys: &'static str, cases: &'static [Case]) -> Property {
        Property::new("", keys, cases)
    }

    /// Its keys on an image or a flavor.
    pub fn keys(&self, source: Source) -> std::str::SplitWhitespace<'static> {
        match source {
            Source::Image => self.image_keys.split_whitespace(),
            Source::Flavor => self.flavor_keys.split_whitespace(),
        }
    }

    /// The case of a value, regardless of capitals and surrounding whitespace.
    pub(super) fn find_case(&self, value: &str) -> Option<&'static Case> {
        let value = value.trim().to_ascii_lowercase();
        self.cases.iter().find(|case| match case.values {
            Values::Any => true,
            Values::True => is_true(&value),
            Values::OneOf(patterns) => patterns.split_whitespace().any(|pattern| matches_pattern(pattern, &value)),
            Values::Matching { accepts, .. } => accepts(&value),
        })
    }

    /// The values that an error recommends.
    pub(super) fn list_choices(&self) -> Vec<&'static str> {
        let mut choices = Vec::new();
        for case in self.cases {
            if let (Values::OneOf(values), Answer::Applied | Answer::Ignored) = (case.values, case.answer) {
                choices.extend(values.split_whitespace());
            }
        }
        choices
    }
}

/// Whether `text` equals `pattern`, in which `*` stands for any text.
pub(super) fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = text.strip_prefix(prefix).and_then(|text| text.strip_suffix(suffix)) else { return false };
    middle.split('*').try_fold(inner, |left, part| left.split_once(part).map(|(_, after)| after)).is_some()
}
