//! The files that one process contributes to a bundle, and the interface of their providers.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use proto::diagnostics::v1 as wire;
use serde_json::Value;
use world::{Mono, Wall, World};

use crate::text::one_line;

/// The space that a file takes in an archive beside its content. It also limits the number of files.
pub const FILE_OVERHEAD_BYTES: usize = 1024;

const NAME_BYTES_MAX: usize = 128;
const OMISSIONS_MAX: usize = 32;
const OMISSION_BYTES_MAX: usize = 400;
const LINE_BYTES_MAX: usize = 4096;
/// Rendering pauses after this many lines, so that other tasks can run.
const LINES_PER_TURN: usize = 128;

/// The selection of a bundle.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The start of the period.
    pub since: Wall,
    /// The ids of the resources that come first.
    pub subjects: Vec<String>,
    /// Whether other resources are left out. The period then applies only to logs.
    pub only_subjects: bool,
    /// Whether this process supplies the records of the store.
    pub includes_records: bool,
}

/// A source of files. It redacts everything that it adds.
#[async_trait::async_trait]
pub trait Provider: Send + Sync {
    /// Its name in the manifest, if it runs out of time.
    fn name(&self) -> &'static str;

    /// Adds its files, the important ones first. Files that it has added stay if it runs out of time.
    async fn collect(&self, request: &Request, part: &mut Part);

    /// The resources that match `request`, as far as this provider knows.
    async fn find_subjects(&self, _request: &wire::FindSubjectsRequest) -> wire::FindSubjectsResponse {
        wire::FindSubjectsResponse::default()
    }
}

/// Files within a size limit, and the reasons for missing ones.
pub struct Part {
    world: World,
    /// When rendering stops, shortly before the provider is cancelled.
    deadline: Mono,
    bytes_left: usize,
    content: wire::CollectResponse,
}

/// Whether `name` is a relative path of letters, digits, `.`, `_` and `-`, without hidden files or `..`.
pub fn is_valid_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && !segment.starts_with('.') && segment.bytes().all(is_plain);
    name.len() <= NAME_BYTES_MAX && name.split('/').all(is_segment)
}

impl Part {
    /// An empty part.
    pub fn new(world: &World, bytes_max: usize, deadline: Mono) -> Part {
        Part { world: world.clone(), deadline, bytes_left: bytes_max, content: wire::CollectResponse::default() }
    }

    /// The size of the largest file that still fits.
    pub fn bytes_left(&self) -> usize {
        self.bytes_left.saturating_sub(FILE_OVERHEAD_BYTES)
    }

    /// Adds a file. If it does not fit or its name is invalid, notes that and returns `false`.
    pub fn add(&mut self, name: &str, content: impl Into<Bytes>) -> bool {
        let content: Bytes = content.into();
        let is_below = |upper: &str, lower: &str| lower.strip_prefix(upper).is_some_and(|rest| rest.starts_with('/'));
        let collides =
            |file: &wire::File| file.name == name || is_below(&file.name, name) || is_below(name, &file.name);
        let Some(left) = self.bytes_left.checked_sub(content.len() + FILE_OVERHEAD_BYTES) else {
            self.omit(format_args!("{name} was left out because of the size limit"));
            return false;
        };
        if !is_valid_name(name) || self.content.files.iter().any(collides) {
            self.omit(format_args!("a file was left out because its name is invalid or repeated: {name}"));
            return false;
        }
        self.bytes_left = left;
        self.content.files.push(wire::File { name: name.to_owned(), content });
        true
    }

    /// Adds an indented JSON document.
    pub fn add_json(&mut self, name: &str, value: &Value) -> bool {
        self.add(name, format!("{value:#}\n"))
    }

    /// Adds the last lines of `text` that fit, without credentials in URLs and without control characters.
    pub fn add_tail(&mut self, name: &str, text: &str, bytes_max: usize) {
        let mut left = bytes_max.min(self.bytes_left());
        let cleaned = text.lines().rev().map(|line| one_line(line, LINE_BYTES_MAX) + "\n");
        let fits = |line: &String| left.checked_sub(line.len()).map(|rest| left = rest).is_some();
        let mut lines: Vec<String> = cleaned.take_while(fits).collect();
        let cut = text.lines().count() - lines.len();
        if cut > 0 {
            self.omit(format_args!("{name} lacks its first {cut} lines because of the size limit"));
        }
        if !lines.is_empty() {
            lines.reverse();
            self.add(name, lines.concat());
        }
    }

    /// Adds one line of JSON for each of `items`, from the first, as long as there is space and time.
    pub async fn add_lines<T: Sync>(&mut self, name: &str, items: &[T], render: impl Fn(&T) -> Value + Send) {
        let (mut content, mut count) = (String::new(), 0);
        for item in items {
            let line = render(item).to_string() + "\n";
            if content.len() + line.len() > self.bytes_left() || self.is_late() {
                break;
            }
            content.push_str(&line);
            count += 1;
            if count % LINES_PER_TURN == 0 {
                self.pause().await;
            }
        }
        if count < items.len() {
            let limit = if self.is_late() { "time" } else { "size" };
            self.omit(format_args!("{name} has {count} of {} lines because of the {limit} limit", items.len()));
        }
        if count > 0 {
            self.add(name, content);
        }
    }

    /// Whether the provider should stop and add its partial results.
    pub fn is_late(&self) -> bool {
        self.world.now() >= self.deadline
    }

    /// Lets other tasks run.
    pub async fn pause(&self) {
        self.world.sleep(Duration::from_micros(1)).await;
    }

    /// Notes for the manifest that something is missing, and why.
    pub fn omit(&mut self, sentence: impl Display) {
        let omissions = &mut self.content.omissions;
        if omissions.len() < OMISSIONS_MAX {
            omissions.push(one_line(&sentence.to_string(), OMISSION_BYTES_MAX));
        } else if omissions.len() == OMISSIONS_MAX {
            omissions.push("further omissions are not listed".to_owned());
        }
    }

    /// Adds the files and omissions of another part. They are checked again, so it may come from an untrusted process.
    pub fn merge(&mut self, other: wire::CollectResponse) {
        other.omissions.into_iter().for_each(|sentence| self.omit(sentence));
        for file in other.files {
            self.add(&file.name, file.content);
        }
    }

    /// The files and omissions.
    pub fn into_response(self) -> wire::CollectResponse {
        self.content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(bytes_max: usize) -> Part {
        let world = world_sim::world();
        Part::new(&world, bytes_max, world.now() + Duration::from_secs(1))
    }

    #[test]
    fn unsafe_and_repeated_names_are_refused() {
        world_sim::run(async {
            let mut part = part(1 << 20);
            assert!(part.add("guests/1/output.txt", "a"));
            for name in ["../x", "/etc/x", "a//b", "", "a b", "a\u{1b}", "guests/1", "guests/1/output.txt/x"] {
                assert!(!part.add(name, "a"), "{name}");
            }
            let content = part.into_response();
            assert_eq!((content.files.len(), content.omissions.len()), (1, 8));
            assert!(!content.omissions.concat().contains('\u{1b}'));
        });
    }

    #[test]
    fn cut_files_fit_and_are_reported() {
        world_sim::run(async {
            let mut part = part(2 * FILE_OVERHEAD_BYTES + 14);
            part.add_tail("log.txt", "one\ntwo\nthree\n", 10);
            part.add_lines("numbers.jsonl", &[1, 2, 3], |number| Value::from(*number)).await;
            let content = part.into_response();
            assert_eq!([&content.files[0].content, &content.files[1].content], ["two\nthree\n", "1\n2\n"]);
            assert!(content.omissions[0].contains("first 1 lines") && content.omissions[1].contains("2 of 3"));
        });
    }
}
