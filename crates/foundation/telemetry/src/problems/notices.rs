//! Merges the notices that differ only in their subjects, as when all nodes have the same QEMU.

/// The most further subjects that a merged notice names.
const NAMED_MAX: usize = 5;

/// A problem that needs no action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The name of its kind.
    pub kind: String,
    /// The process or resource that has it.
    pub subject: String,
    /// Its text.
    pub message: String,
}

impl Notice {
    /// The subject without its role.
    fn name(&self) -> &str {
        self.subject.rsplit('/').next().unwrap_or_default()
    }

    fn split_words(&self) -> impl Iterator<Item = &str> {
        let words = self.message.split(|letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter));
        words.map(|word| word.trim_end_matches('.'))
    }

    /// Whether the texts differ only where each names its own subject. That name may also be an ordinary word of both.
    fn is_like(&self, other: &Notice) -> bool {
        let names = (self.name(), other.name());
        self.kind == other.kind
            && self.split_words().zip(other.split_words()).all(|words| words.0 == words.1 || words == names)
            && self.split_words().count() == other.split_words().count()
    }
}

/// Returns the first of each set of equal notices, with the subjects of the others in its message.
pub fn merge_notices(notices: &[Notice]) -> Vec<Notice> {
    let mut sets: Vec<Vec<&Notice>> = Vec::new();
    for notice in notices {
        match sets.iter_mut().find(|set| set[0].is_like(notice)) {
            Some(set) => set.push(notice),
            None => sets.push(vec![notice]),
        }
    }
    sets.iter().map(|set| merge(set[0], &set[1..])).collect()
}

fn merge(first: &Notice, others: &[&Notice]) -> Notice {
    let named: Vec<&str> = others.iter().take(NAMED_MAX).map(|notice| notice.name()).collect();
    let suffix = match others.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!(" (likewise {})", named.join(", ")),
        count => format!(" (likewise {} and {} more)", named.join(", "), count - NAMED_MAX),
    };
    Notice { message: format!("{}{suffix}", first.message), ..first.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_notices_are_merged() {
        let notice = |node: &str, version: &str| Notice {
            kind: "version-workaround".to_owned(),
            subject: format!("agent/{node}"),
            message: format!("agent/{node}: QEMU {version} has a bug. Upgrade {node}."),
        };
        let mut all = vec![notice("a", "7.2"), notice("old", "7.0")];
        all.extend((1..=7).map(|number| notice(&format!("n{number}"), "7.2")));
        let messages: Vec<String> = merge_notices(&all).into_iter().map(|merged| merged.message).collect();
        let merged = format!("{} (likewise n1, n2, n3, n4, n5 and 2 more)", all[0].message);
        assert_eq!(messages, [merged, all[1].message.clone()]);
    }
}
