//! The client's output, and assertions on it.

use anyhow::{Context, bail};
use serde_json::Value;

/// The exit status and output of a command.
pub(super) struct CommandOutput {
    pub(super) status: i64,
    pub(super) out: String,
    pub(super) err: String,
}

impl CommandOutput {
    /// Its stdout, if it succeeded.
    pub(super) fn done(self) -> anyhow::Result<String> {
        match self.status {
            0 => Ok(self.out),
            status => bail!("exited with {status}: {}", self.message()),
        }
    }

    /// Its stdout as JSON.
    pub(super) fn json(self) -> anyhow::Result<Value> {
        let out = self.done()?;
        serde_json::from_str(&out).with_context(|| format!("this is not JSON: {out}"))
    }

    /// Checks that it failed with a message that contains `expected`.
    pub(super) fn refused(self, expected: &str) -> anyhow::Result<()> {
        let message = self.message();
        if self.status == 0 {
            bail!("succeeded, but should fail with `{expected}`; its output: {}", self.out);
        }
        if !message.contains(expected) {
            bail!("failed with `{message}`, which does not contain `{expected}`");
        }
        Ok(())
    }

    fn message(&self) -> String {
        format!("{} {}", self.err.trim(), self.out.trim()).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

/// Whether `found` matches `wanted`: objects are compared by the fields of `wanted`, other values completely.
pub(super) fn has(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(found), Value::Object(wanted)) => {
            wanted.iter().all(|(name, value)| found.get(name).is_some_and(|actual| has(actual, value)))
        }
        _ => found == wanted,
    }
}

/// As [`has`], with an error that shows the actual value.
pub(super) fn check(found: &Value, wanted: &Value) -> anyhow::Result<()> {
    if !has(found, wanted) {
        bail!("answered {found}\n  and not {wanted}");
    }
    Ok(())
}

/// The row of a list that has all of `wanted`.
pub(super) fn row<'a>(rows: &'a Value, wanted: &Value) -> anyhow::Result<&'a Value> {
    let all = rows.as_array().with_context(|| format!("this is not a list: {rows}"))?;
    all.iter().find(|row| has(row, wanted)).with_context(|| format!("no row has {wanted}: {rows}"))
}

/// No row of a list may have all of `unwanted`.
pub(super) fn no_row(rows: &Value, unwanted: &Value) -> anyhow::Result<()> {
    match row(rows, unwanted) {
        Ok(found) => bail!("this row still exists: {found}"),
        Err(_) => Ok(()),
    }
}

/// The string at a JSON pointer.
pub(super) fn text(found: &Value, pointer: &str) -> anyhow::Result<String> {
    let actual = found.pointer(pointer).and_then(Value::as_str);
    Ok(actual.with_context(|| format!("no text at {pointer} of {found}"))?.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn has_requires_wanted_fields_and_allows_extras() {
        let found = json!({ "a": 1, "b": { "c": [1, 2], "d": null } });
        for (wanted, expected) in [
            (json!({ "a": 1 }), true),
            (json!({ "b": { "c": [1, 2] } }), true),
            (json!({ "b": { "c": [1] } }), false),
            (json!({ "b": { "d": null } }), true),
            (json!({ "e": null }), false),
        ] {
            assert_eq!(has(&found, &wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn refused_needs_failure_and_matching_message() {
        let result = |status, err: &str| CommandOutput { status, out: String::new(), err: err.into() };
        assert!(result(1, "409: it is\n in use").refused("it is in use").is_ok());
        assert!(result(1, "500: oops").refused("it is in use").is_err());
        assert!(result(0, "it is in use").refused("it is in use").is_err());
    }
}
