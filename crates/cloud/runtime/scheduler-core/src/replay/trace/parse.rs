//! Reads a trace as programs and spreadsheets save it.
//!
//! The header determines the delimiter. Lines above it are a title. A row is never dropped or shifted silently: it has the
//! header's columns, is empty, repeats the header, or is a comment.

use std::collections::BTreeMap;

use csv::StringRecord;

use super::{Arrival, BadTrace, COLUMNS, Size, Trace, is_formula, number};

/// The required columns come first. All of them are numbers: two times, then three amounts.
const REQUIRED_COLUMNS: usize = 5;
const TIME_COLUMNS: usize = 2;
const DELIMITERS: [u8; 4] = *b",;\t|";

/// The layout of a file.
struct Table<'a> {
    /// The text from the header on.
    text: &'a str,
    /// The number of lines above the header.
    lines_above: usize,
    delimiter: u8,
    header: StringRecord,
    /// The position of each of [`COLUMNS`] in a row.
    positions: [Option<usize>; COLUMNS.len()],
}

impl Trace {
    /// Parses a trace.
    ///
    /// # Errors
    /// Names the first invalid line.
    pub fn parse(text: &str) -> Result<Trace, BadTrace> {
        let table = Table::find(text)?;
        let separator = table.decimal_separator()?;
        let (mut trace, mut numbers) = (Trace::default(), BTreeMap::new());
        table.for_each_row(|row| {
            let value = |column: usize| value(row[column], column, separator);
            let size = Size { vcpus: value(2)?, memory_mib: value(3)?, disk_gib: value(4)? };
            let lifetime_ms = if row[1].is_empty() { None } else { Some(value(1)?) };
            let mut named = |field: &str| {
                let name = field.strip_prefix('\'').filter(|name| is_formula(name)).unwrap_or(field);
                *numbers.entry(name.to_owned()).or_insert_with(|| {
                    trace.names.push(name.to_owned());
                    u32::try_from(trace.names.len() - 1).expect("a trace has fewer names than a u32 can count")
                })
            };
            let (project, image) = (named(row[5]), named(row[6]));
            trace.arrivals.push(Arrival { at_ms: value(0)?, lifetime_ms, size, project, image });
            Ok(())
        })?;
        // A stable sort: simultaneous arrivals keep their order.
        trace.arrivals.sort_by_key(|arrival| arrival.at_ms);
        Ok(trace)
    }
}

/// A time in milliseconds, or an amount.
fn value(text: &str, column: usize, separator: Option<char>) -> Result<u64, String> {
    let (name, is_time) = (COLUMNS[column], column < TIME_COLUMNS);
    let with = |separator: char| {
        let thousandths = number::thousandths(text, separator)?;
        u64::try_from(if is_time { thousandths } else { Some(thousandths).filter(|it| it % 1000 == 0)? / 1000 }).ok()
    };
    let value = match (separator, with('.'), with(',')) {
        (Some('.'), value, _) | (Some(_), _, value) => value,
        (None, Some(one), Some(other)) if one != other => {
            return Err(format!("{name} {text:?} is ambiguous: write numbers without separators between thousands"));
        }
        (None, one, other) => one.or(other),
    };
    value.ok_or_else(|| match is_time {
        true => format!("{name} is {text:?}, which is not a number of seconds, such as 12.5"),
        false => format!("{name} is {text:?}, which is not a whole number"),
    })
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// The index into [`COLUMNS`] of a header such as `Memory (MiB)`.
fn column(header: &str) -> Option<usize> {
    let letters = |name: &str| name.chars().filter(|char| char.is_alphanumeric()).collect::<String>().to_lowercase();
    let header = letters(header);
    COLUMNS.iter().position(|name| letters(name) == header)
}

impl<'a> Table<'a> {
    /// The header is the first line with the required columns. If there is none, the error is about the closest one.
    fn find(text: &'a str) -> Result<Table<'a>, BadTrace> {
        /// The number of lines, apart from comments and empty ones, in which the header is expected.
        const SEARCHED_LINES: usize = 30;
        let mut offset = 0;
        let lines = text.split_inclusive('\n').enumerate().map(|(index, line)| {
            offset += line.len();
            (index, line, &text[offset - line.len()..])
        });
        let lines = lines.filter(|(_, line, _)| !line.trim().is_empty() && !line.starts_with("# "));
        let mut closest: Option<(usize, Table<'a>)> = None;
        for (lines_above, line, text) in lines.take(SEARCHED_LINES) {
            for delimiter in DELIMITERS {
                let Some(Ok(header)) = reader(line, delimiter).into_records().next() else { continue };
                let columns: Vec<Option<usize>> = header.iter().map(column).collect();
                let positions = std::array::from_fn(|index| columns.iter().position(|it| *it == Some(index)));
                let table = Table { text, lines_above, delimiter, header, positions };
                let found = positions[..REQUIRED_COLUMNS].iter().flatten().count();
                if found == REQUIRED_COLUMNS {
                    let is_repeated = |index: &usize| columns.iter().filter(|it| **it == Some(*index)).count() > 1;
                    return match (0..COLUMNS.len()).find(is_repeated) {
                        Some(index) => Err(table.error(1, format!("the column {} occurs twice", COLUMNS[index]))),
                        None => Ok(table),
                    };
                }
                if closest.as_ref().is_none_or(|(most, _)| found > *most) {
                    closest = Some((found, table));
                }
            }
        }
        let (_, table) = closest.ok_or_else(|| BadTrace { line: 1, reason: "it is empty".into() })?;
        let missing = COLUMNS.iter().zip(&table.positions[..REQUIRED_COLUMNS]).filter(|(_, at)| at.is_none());
        let missing: Vec<&str> = missing.map(|(name, _)| *name).collect();
        let reason =
            format!("the header lacks {}; separate its names by commas, semicolons or tabs", missing.join(", "));
        Err(table.error(1, reason))
    }

    /// `line` counts from the header, which is line 1.
    fn error(&self, line: usize, reason: String) -> BadTrace {
        BadTrace { line: self.lines_above + line, reason }
    }

    /// The decimal separator that the file's numbers imply. A comma as delimiter implies the point.
    fn decimal_separator(&self) -> Result<Option<char>, BadTrace> {
        let (mut implied, mut has_ambiguous_comma) = (None, false);
        self.for_each_row(|row| {
            for text in row[..REQUIRED_COLUMNS].iter().filter(|text| text.contains(['.', ','])) {
                has_ambiguous_comma |= text.contains(',') && number::is_ambiguous(text);
                if let Some(separator) = number::implied_separator(text)
                    && *implied.get_or_insert(separator) != separator
                {
                    return Err(format!("{text:?} has another decimal separator than earlier numbers: use one"));
                }
            }
            Ok(())
        })?;
        Ok(implied.or((self.delimiter == b',' && !has_ambiguous_comma).then_some('.')))
    }

    /// Calls `visit` with the fields of each row, in the order of [`COLUMNS`].
    fn for_each_row(&self, mut visit: impl FnMut([&str; COLUMNS.len()]) -> Result<(), String>) -> Result<(), BadTrace> {
        let (mut reader, mut record) = (reader(self.text, self.delimiter), StringRecord::new());
        loop {
            let start = usize::try_from(reader.position().byte()).expect("the text is in memory");
            let fail = |reason: String| {
                let skipped = self.text[start..].bytes().take_while(|byte| matches!(byte, b'\n' | b'\r')).count();
                self.error(self.text[..start + skipped].split('\n').count(), reason)
            };
            if !reader.read_record(&mut record).map_err(|error| fail(error.to_string()))? {
                return Ok(());
            }
            let end = usize::try_from(reader.position().byte()).expect("the text is in memory");
            if let Some(row) = self.row(&record, &self.text[start..end]).map_err(fail)? {
                visit(row).map_err(fail)?;
            }
        }
    }

    /// The fields of a record that was read from `source`; `None` if it is empty, a header or a comment.
    fn row<'r>(&self, record: &'r StringRecord, source: &str) -> Result<Option<[&'r str; COLUMNS.len()]>, String> {
        let width =
            |record: &StringRecord| record.len() - record.iter().rev().take_while(|it| it.trim().is_empty()).count();
        let row = self.positions.map(|position| position.and_then(|at| record.get(at)).unwrap_or_default().trim());
        // An unclosed quote makes the following rows a part of its field.
        let has_rows = |field: &str| {
            field.lines().skip(1).any(|line| line.split(char::from(self.delimiter)).count() >= REQUIRED_COLUMNS)
        };
        if record.iter().any(has_rows) {
            return Err("a quote is not closed".into());
        }
        // A spreadsheet's error value, such as `#N/A`, or a name such as `#1` starts a row.
        let numbers = row[..REQUIRED_COLUMNS].iter().filter(|it| it.starts_with(|char: char| char.is_ascii_digit()));
        let text = source.trim_start().strip_prefix('#');
        let is_comment = text.is_some_and(|text| {
            let is_number_column = self.positions[..REQUIRED_COLUMNS].contains(&Some(0));
            numbers.count() < 2
                || text.starts_with(char::is_whitespace)
                || (is_number_column && text.starts_with(|char: char| char.is_ascii_digit()))
        });
        let is_header = row[0].starts_with(char::is_alphabetic) && column(row[0]) == Some(0);
        if width(record) == 0 || is_comment || is_header {
            return Ok(None);
        }
        if record.iter().any(|field| field.starts_with(' ') && field.trim_start().starts_with('"')) {
            return Err("a space precedes an opening quote: remove it".into());
        }
        let needed = self.positions[..REQUIRED_COLUMNS].iter().enumerate().filter(|(column, _)| *column != 1);
        let needed = needed.filter_map(|(_, at)| *at).max().unwrap_or_default() + 1;
        if width(record) > width(&self.header) || record.len() < needed {
            return Err(format!(
                "the row has {} fields, and the header {}; quote a value that contains {:?}",
                width(record),
                width(&self.header),
                char::from(self.delimiter)
            ));
        }
        Ok(Some(row))
    }
}
