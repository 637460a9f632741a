//! Reads published checksum files, in the GNU and BSD forms. Pure.
//!
//! The lines of an OpenPGP cleartext signature are skipped. Only detached signatures are verified.

use std::fmt;

use ring::digest::{Algorithm, SHA256, SHA512};

/// A SHA-256 or SHA-512 digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksum {
    pub algorithm: &'static Algorithm,
    pub digest: Vec<u8>,
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha{}:{}", self.digest.len() * 8, hex::encode(&self.digest))
    }
}

/// The strongest checksum of `file` in the text of a checksum file.
pub fn find(text: &str, file: &str) -> Option<Checksum> {
    let lines = text.trim_start_matches('\u{feff}').lines();
    lines.filter_map(|line| parse_line(line.trim(), file)).max_by_key(|checksum| checksum.digest.len())
}

/// Parses `DIGEST  FILE`, `DIGEST *FILE` or `SHA256 (FILE) = DIGEST`.
fn parse_line(line: &str, file: &str) -> Option<Checksum> {
    // A cleartext signature may escape any line in this way.
    let line = line.strip_prefix("- ").unwrap_or(line);
    let (digits, path) = match line.split_once('(') {
        Some((label, rest)) => {
            // SHA-3 and BLAKE2 have digests of the same lengths.
            let labels = ["SHA256", "SHA512", "SHA2-256", "SHA2-512"];
            labels.iter().find(|known| known.eq_ignore_ascii_case(label.trim()))?;
            let (path, rest) = rest.rsplit_once(')')?;
            (rest.trim_start().strip_prefix('=')?, path)
        }
        None => line.split_once(char::is_whitespace)?,
    };
    let name = path.trim().trim_start_matches('*').rsplit('/').next()?;
    let digest = hex::decode(digits.trim()).ok()?;
    let algorithm = [&SHA256, &SHA512].into_iter().find(|algorithm| algorithm.output_len() == digest.len())?;
    (name == file).then_some(Checksum { algorithm, digest })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(template: &str) -> Option<String> {
        let text = template.replace('@', &"aB".repeat(32)).replace('%', &"00".repeat(32));
        find(&text, "a.img").map(|checksum| checksum.to_string().replace(&"ab".repeat(32), "@"))
    }

    #[test]
    fn gnu_bsd_and_signed_forms_are_read() {
        for text in [
            "%  aa.img\n@  a.img\n%  a.img.xz\n",
            "\u{feff}@ *a.img\r\n",
            "@\t./a.img",
            "# a.img: 17 bytes\nSHA256 (a.img) = @\nSHA3-512 (a.img) = %%\n",
            "SHA2-256(a.img)= @",
            "-----BEGIN PGP SIGNED MESSAGE-----\r\nHash: SHA256\r\n\r\n- SHA256 (a.img) = @\r\n-----BEGIN PGP SIGNATURE-----",
        ] {
            assert_eq!(read(text).as_deref(), Some("sha256:@"), "{text}");
        }
        assert_eq!(read("@@  a.img\n%  a.img").as_deref(), Some("sha512:@@"));
    }

    #[test]
    fn weak_damaged_and_foreign_lines_are_ignored() {
        let md5 = format!("{}  a.img", "0".repeat(32));
        for text in ["", "@", "@  b.img", "@0  a.img", "# @  a.img", "<html>(a.img)</html>", md5.as_str()] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
