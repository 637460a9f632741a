//! Validation of names and other text fields.

use crate::error::Error;
use crate::password::PASSWORD_BYTES_MAX;
use crate::record::Source;

/// Maximum characters in a domain, project or group name.
pub(crate) const NAME_CHARS_MAX: usize = 64;
/// Maximum characters in a user, role, service or credential name.
pub(crate) const LONG_NAME_CHARS_MAX: usize = 255;
/// Maximum bytes of a description or other free text.
pub(crate) const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Maximum tags per resource.
pub(crate) const TAGS_MAX: usize = 80;

/// Validates a name of at most `chars_max` characters.
pub(crate) fn name(name: &str, chars_max: usize) -> Result<(), Error> {
    let problem = if name.trim().is_empty() {
        "is too short"
    } else if name.chars().count() > chars_max {
        "is too long"
    } else if name.contains('\0') {
        "contains a null byte"
    } else {
        return Ok(());
    };
    let shown: String = name.chars().take(LONG_NAME_CHARS_MAX).collect();
    Err(Error::Invalid(format!("Invalid input for field 'name': {shown:?} {problem}")))
}

/// Validates a free-text field.
pub(crate) fn text(field: &str, text: &str) -> Result<(), Error> {
    if text.len() <= TEXT_BYTES_MAX {
        Ok(())
    } else {
        Err(Error::Invalid(format!("Invalid input for field '{field}': it is too long")))
    }
}

/// Validates a password.
pub(crate) fn password(password: &str) -> Result<(), Error> {
    if password.is_empty() {
        return Err(Error::Invalid("Invalid input for field 'password': it is empty".to_owned()));
    }
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Error::Invalid("Invalid input for field 'password': it is too long".to_owned()));
    }
    Ok(())
}

/// Validates tags.
pub(crate) fn tags(tags: &[String]) -> Result<(), Error> {
    if tags.len() > TAGS_MAX {
        return Err(Error::Invalid(format!("a resource has at most {TAGS_MAX} tags")));
    }
    let is_long = |tag: &String| tag.chars().count() > LONG_NAME_CHARS_MAX;
    let bad = |tag: &String| tag.is_empty() || is_long(tag) || tag.contains([',', '/']);
    match tags.iter().find(|tag| bad(tag)) {
        Some(tag) => {
            Err(Error::Invalid(format!("{tag:?} is not a valid tag: use 1 to 255 characters without ',' and '/'")))
        }
        None => Ok(()),
    }
}

/// Rejects a change of something that a directory maintains.
pub(crate) fn writable(source: Source, kind: &str) -> Result<(), Error> {
    if source == Source::Directory {
        let text = format!("The {kind} belongs to an LDAP directory, which is read-only. Change it in the directory.");
        return Err(Error::Refused(text));
    }
    Ok(())
}

/// Rejects an update or deletion of an immutable resource.
pub(crate) fn mutable(immutable: Option<bool>, kind: &str, id: &str) -> Result<(), Error> {
    if immutable == Some(true) {
        let text = format!(
            "The {kind} {id} is immutable. Set its option \"immutable\" to false first, in a separate request."
        );
        return Err(Error::Refused(text));
    }
    Ok(())
}
