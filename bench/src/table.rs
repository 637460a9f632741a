//! The result table: measurements, targets and baselines.

use serde::Serialize;

use crate::stats::{median, ratio};

/// The target of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Aim {
    /// No target; the value is only reported.
    Stated,
    /// At least this.
    AtLeast(f64),
    /// At most this.
    AtMost(f64),
    /// At least this share of the baseline.
    OfPeer(f64),
}

/// The same measurement with another binary.
#[derive(Debug, Clone, Copy)]
pub struct Comparison {
    /// The other binary's result, if it has one.
    pub value: Option<f64>,
    /// Ours as a share of that.
    pub ratio: Option<f64>,
}

/// One measurement.
#[derive(Debug, Clone, Serialize)]
pub struct Row {
    /// The name of the measurement.
    pub what: String,
    /// The target.
    pub aim: Aim,
    /// The measured value.
    pub measured: f64,
    /// The unit of all three.
    pub unit: &'static str,
    /// The baseline's result in the same run.
    pub peer: Option<f64>,
    /// Ours as a share of that.
    pub ratio: Option<f64>,
    /// Set if two binaries were measured.
    #[serde(skip)]
    pub comparison: Option<Comparison>,
    /// The baseline and the measuring method.
    pub against: String,
    /// If not empty, the table shows these headings and values instead, grouped with the rows that have the same
    /// headings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<(&'static str, Option<f64>)>,
}

impl Row {
    /// A measurement without a target.
    pub fn new(what: impl Into<String>, measured: f64, unit: &'static str) -> Row {
        Row {
            what: what.into(),
            aim: Aim::Stated,
            measured,
            unit,
            peer: None,
            ratio: None,
            comparison: None,
            against: String::new(),
            columns: Vec::new(),
        }
    }

    /// With a target.
    #[must_use]
    pub fn aim(self, aim: Aim) -> Row {
        Row { aim, ..self }
    }

    /// With the baseline's results from the rounds adjacent to `ours`.
    #[must_use]
    pub fn peer(self, ours: &[f64], peers: &[f64]) -> Row {
        Row { peer: Some(median(peers)), ratio: Some(ratio(ours, peers)), ..self }
    }

    /// With a note on the baseline or the method.
    #[must_use]
    pub fn against(self, against: impl Into<String>) -> Row {
        Row { against: against.into(), ..self }
    }

    /// With columns of its own.
    #[must_use]
    pub fn columns(self, columns: Vec<(&'static str, Option<f64>)>) -> Row {
        Row { columns, ..self }
    }

    /// Whether it meets its target, if it has one.
    pub fn met(&self) -> Option<bool> {
        match self.aim {
            Aim::Stated => None,
            Aim::AtLeast(bound) => Some(self.measured >= bound),
            Aim::AtMost(bound) => Some(self.measured <= bound),
            Aim::OfPeer(share) => self.ratio.map(|ratio| ratio >= share),
        }
    }

    fn aimed(&self) -> String {
        match self.aim {
            Aim::Stated => String::new(),
            Aim::AtLeast(bound) => format!("≥ {} {}", number(bound), self.unit),
            Aim::AtMost(bound) => format!("≤ {} {}", number(bound), self.unit),
            Aim::OfPeer(share) => format!("≥ {} % of peer", number(share * 100.0)),
        }
    }

    fn verdict(&self) -> &'static str {
        match self.met() {
            None => "",
            Some(true) => "met",
            Some(false) => "MISSED",
        }
    }

    fn beside(&self) -> String {
        match (self.ratio, self.peer) {
            (Some(ratio), Some(peer)) => format!("{:.0} % of {}", 100.0 * ratio, number(peer)),
            (Some(_) | None, _) => String::new(),
        }
    }

    /// The headings of its table.
    fn head(&self) -> Vec<&'static str> {
        if self.columns.is_empty() {
            return vec!["what", "aim", "measured", "", "beside the peer", "compared with"];
        }
        std::iter::once("what").chain(self.columns.iter().map(|(head, _)| *head)).collect()
    }

    /// The row in cells, as [`render`] lays them out.
    fn cells(&self) -> Vec<String> {
        if !self.columns.is_empty() {
            let values = self.columns.iter().map(|(_, value)| value.map_or_else(|| "–".to_owned(), number));
            return std::iter::once(self.what.clone()).chain(values).collect();
        }
        let measured = format!("{} {}", number(self.measured), self.unit);
        let (what, against) = (self.what.clone(), self.against.clone());
        vec![what, self.aimed(), measured.trim_end().to_owned(), self.verdict().to_owned(), self.beside(), against]
    }

    /// Prints the row as progress, so that an interrupted run still yields it.
    #[must_use]
    pub fn printed(self) -> Row {
        eprintln!("      {}", self.line());
        self
    }

    /// The row as one line of progress output.
    pub fn line(&self) -> String {
        let cells = self.cells();
        cells.iter().filter(|cell| !cell.is_empty()).map(String::as_str).collect::<Vec<_>>().join("  |  ")
    }
}

/// Formats with three significant digits and thousands separators.
pub fn number(value: f64) -> String {
    let size = value.abs();
    let digits = match size {
        _ if size == 0.0 || size >= 100.0 => 0,
        _ if size >= 10.0 => 1,
        _ if size >= 1.0 => 2,
        _ => 3,
    };
    let text = format!("{value:.digits$}");
    let text = if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    let (whole, fraction) = text.split_once('.').map_or((text, None), |(whole, rest)| (whole, Some(rest)));
    let mut out = String::new();
    let bare = whole.trim_start_matches('-').len();
    for (at, digit) in whole.trim_start_matches('-').chars().enumerate() {
        if at > 0 && (bare - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    let sign = if whole.starts_with('-') { "-" } else { "" };
    fraction.map_or_else(|| format!("{sign}{out}"), |fraction| format!("{sign}{out}.{fraction}"))
}

/// The table in Markdown, readable as plain text. Rows with their own columns get a separate table.
pub fn render(rows: &[Row]) -> String {
    let tables = rows.chunk_by(|one, other| one.head() == other.head()).map(table);
    tables.collect::<Vec<_>>().join("\n")
}

/// One or more rows with the same headings.
fn table(rows: &[Row]) -> String {
    let head: Vec<String> = rows[0].head().into_iter().map(str::to_owned).collect();
    let last = head.len() - 1;
    let lines: Vec<Vec<String>> = std::iter::once(head).chain(rows.iter().map(Row::cells)).collect();
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
    // The last column may be prose: it is not padded.
    let widths: Vec<usize> = (0..last).map(width).chain([0]).collect();
    let mut out = String::new();
    for (at, line) in lines.iter().enumerate() {
        let padded = line.iter().zip(widths.iter().copied());
        let cells: Vec<String> = padded.map(|(cell, width)| format!("{cell:width$}")).collect();
        out.push_str(&format!("| {} |\n", cells.join(" | ")));
        if at == 0 {
            let rule: Vec<String> = widths.iter().map(|width| "-".repeat((*width).max(3))).collect();
            out.push_str(&format!("| {} |\n", rule.join(" | ")));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_whether_its_aim_was_met() {
        let row = |aim| Row::new("creates", 700.0, "/s").aim(aim).peer(&[700.0], &[1000.0]);
        assert_eq!(row(Aim::AtLeast(700.0)).met(), Some(true));
        assert_eq!(row(Aim::AtLeast(701.0)).met(), Some(false));
        assert_eq!(row(Aim::AtMost(699.0)).met(), Some(false));
        assert_eq!(row(Aim::OfPeer(0.7)).met(), Some(true));
        assert_eq!(row(Aim::OfPeer(0.71)).met(), Some(false));
        assert_eq!(row(Aim::Stated).met(), None);
    }

    #[test]
    fn numbers_keep_three_digits_and_group_thousands() {
        for (value, text) in [(0.0, "0"), (0.0123, "0.012"), (1.5, "1.5"), (12.34, "12.3"), (1234567.8, "1,234,568")] {
            assert_eq!(number(value), text);
        }
        assert_eq!((number(-1234.0), number(999.4)), ("-1,234".to_owned(), "999".to_owned()));
    }

    #[test]
    fn the_table_lines_up() {
        let rows = [
            Row::new("creates", 412.0, "/s").aim(Aim::AtLeast(1000.0)).against("64 clients"),
            Row::new("rpc", 7500.0, "/s").aim(Aim::OfPeer(0.7)).peer(&[7500.0], &[10000.0]),
        ];
        let table = render(&rows);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines.len(), 4, "{table}");
        assert_eq!(lines[2], "| creates | ≥ 1,000 /s     | 412 /s   | MISSED |                 | 64 clients |");
        assert_eq!(lines[3], "| rpc     | ≥ 70 % of peer | 7,500 /s | met    | 75 % of 10,000  |  |");
    }

    #[test]
    fn rows_with_own_columns_get_a_table_of_their_own() {
        let ports = Row::new("ports", 50.0, "/s").columns(vec![("few, /s", Some(100.0)), ("by name, /s", None)]);
        let table = render(&[Row::new("rpc", 7500.0, "/s"), ports]);
        let (first, second) = table.split_once("\n\n").expect("there are two tables");
        assert_eq!(first.lines().count(), 3, "{table}");
        assert_eq!(second, "| what  | few, /s | by name, /s |\n| ----- | ------- | --- |\n| ports | 100     | – |\n");
    }
}
