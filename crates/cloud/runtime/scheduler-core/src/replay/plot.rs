//! Plots as SVG: lines over a common axis, drawn plainly so that they can be read on paper.

use std::fmt::Write;

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 360.0;
/// Margins for labels: left, top, bottom.
const MARGIN: (f64, f64, f64) = (70.0, 40.0, 46.0);
/// The approximate width of a character, and of the legend's line samples.
const CHAR_WIDTH: f64 = 6.6;
const LEGEND_INDENT: f64 = 40.0;
/// The Okabe-Ito palette, which is colour-blind safe.
const COLOURS: [&str; 7] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000"];
/// The approximate number of ticks on an axis.
const TICKS: f64 = 5.0;

/// Lines over common axes.
#[derive(Clone, Debug, Default)]
pub struct Plot {
    /// The title.
    pub title: String,
    /// The label of the x axis.
    pub x_label: String,
    /// The label of the y axis.
    pub y_label: String,
    /// Whether both axes are logarithmic.
    pub logarithmic: bool,
    /// The lines, each with its name.
    pub lines: Vec<(String, Vec<(f64, f64)>)>,
}

/// One SVG image with these plots stacked vertically.
pub fn svg(plots: &[Plot]) -> String {
    let height = HEIGHT * plots.len() as f64;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"white\"/>\n"
    );
    for (at, plot) in plots.iter().enumerate() {
        plot.draw(&mut out, HEIGHT * at as f64);
    }
    out + "</svg>\n"
}

impl Plot {
    /// The plot as an SVG image.
    pub fn svg(&self) -> String {
        svg(std::slice::from_ref(self))
    }

    /// Draws the plot at this vertical offset.
    fn draw(&self, out: &mut String, down: f64) {
        let points = || self.lines.iter().flat_map(|(_, points)| points);
        let (xs, ys) = (points().map(|(x, _)| *x), points().map(|(_, y)| *y));
        let (across, upwards) = if self.logarithmic {
            (Axis::of_powers(xs), Axis::of_powers(ys))
        } else {
            (Axis::between(xs), Axis::from_zero(ys))
        };
        let (left, above, below) = MARGIN;
        let (top, bottom) = (down + above, down + HEIGHT - below);
        let longest = self.lines.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
        let right = (LEGEND_INDENT + CHAR_WIDTH * longest as f64).clamp(80.0, WIDTH / 2.0);
        let x = |value: f64| left + across.position(value) * (WIDTH - left - right);
        let y = |value: f64| bottom - upwards.position(value) * (bottom - top);

        let mut text = |x: f64, y: f64, anchor: &str, text: &str| {
            let text = text.replace('&', "&amp;").replace('<', "&lt;");
            let _infallible = writeln!(out, "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>");
        };
        text(left, top - 20.0, "start", &self.title);
        text((WIDTH - right + left) / 2.0, down + HEIGHT - 8.0, "middle", &self.x_label);
        text(left - 60.0, top - 4.0, "start", &self.y_label);
        upwards.ticks.iter().for_each(|value| text(left - 6.0, y(*value) + 4.0, "end", &number(*value)));
        across.ticks.iter().for_each(|value| text(x(*value), bottom + 16.0, "middle", &number(*value)));
        for (at, (name, _)) in self.lines.iter().enumerate() {
            text(WIDTH - right + 34.0, top + 14.0 + 18.0 * at as f64, "start", name);
        }
        for value in &upwards.ticks {
            let _infallible =
                writeln!(out, "<path d=\"M{left} {:.1}H{:.1}\" stroke=\"#ddd\"/>", y(*value), WIDTH - right);
        }
        for (at, (_, points)) in self.lines.iter().enumerate() {
            let colour = COLOURS[at % COLOURS.len()];
            let line: Vec<String> = points.iter().map(|(px, py)| format!("{:.1} {:.1}", x(*px), y(*py))).collect();
            let key = top + 10.0 + 18.0 * at as f64;
            let _infallible = writeln!(
                out,
                "<path d=\"M{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.6\"/>\n\
                 <path d=\"M{:.1} {key:.1}h22\" stroke=\"{colour}\" stroke-width=\"3\"/>",
                if line.is_empty() { "0 0".to_owned() } else { line.join("L") },
                WIDTH - right + 8.0
            );
        }
    }
}

/// The range of an axis; in powers of ten if it is logarithmic.
struct Axis {
    is_logarithmic: bool,
    least: f64,
    most: f64,
    ticks: Vec<f64>,
}

impl Axis {
    /// From the least of these values to the greatest.
    fn between(values: impl Iterator<Item = f64>) -> Axis {
        let (least, most) = ends(values);
        let (least, most) = if least < most { (least, most) } else { (0.0, 1.0) };
        let (step, _) = scale(most - least);
        let first = (least / step).ceil() as i64;
        let marks = (first..=(most / step).floor() as i64).map(|mark| mark as f64 * step).collect();
        Axis { is_logarithmic: false, least, most, ticks: marks }
    }

    /// From zero to a round number that none of these values exceeds.
    fn from_zero(values: impl Iterator<Item = f64>) -> Axis {
        let (step, most) = scale(values.fold(0.0, f64::max));
        let marks = (0..=(most / step).round() as u32).map(|mark| f64::from(mark) * step).collect();
        Axis { is_logarithmic: false, least: 0.0, most, ticks: marks }
    }

    /// From the power of ten below these values to the one above. Values that are not positive are ignored.
    fn of_powers(values: impl Iterator<Item = f64>) -> Axis {
        let (least, most) = ends(values.filter(|value| *value > 0.0).map(f64::log10));
        let (least, most) = if least <= most { (least.floor(), most.ceil()) } else { (0.0, 1.0) };
        let most = most.max(least + 1.0);
        let marks = (least as i32..=most as i32).map(|power| 10_f64.powi(power)).collect();
        Axis { is_logarithmic: true, least, most, ticks: marks }
    }

    /// A value's position: 0 is the start of the axis, 1 its end.
    fn position(&self, value: f64) -> f64 {
        let value = if self.is_logarithmic { value.log10().max(self.least) } else { value };
        (value - self.least) / (self.most - self.least)
    }
}

/// The least and the greatest value. Without any value the first is above the second.
fn ends(values: impl Iterator<Item = f64>) -> (f64, f64) {
    values.fold((f64::INFINITY, f64::NEG_INFINITY), |(least, most), value| (least.min(value), most.max(value)))
}

/// A round step, and the first multiple of it that is not below `most`.
fn scale(most: f64) -> (f64, f64) {
    if most <= 0.0 || !most.is_finite() {
        return (1.0, 1.0);
    }
    let rough = most / TICKS;
    // Uses steps of ten, so that the result does not depend on a math library.
    let mut power = 1.0;
    while power > rough {
        power /= 10.0;
    }
    while power * 10.0 <= rough {
        power *= 10.0;
    }
    let step = [1.0, 2.0, 2.5, 5.0, 10.0].into_iter().map(|part| part * power).find(|step| *step >= rough);
    let step = step.unwrap_or(power * 10.0);
    (step, (most / step).ceil() * step)
}

fn number(value: f64) -> String {
    let text = format!("{value:.3}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    match text.len() {
        7.. if value >= 1_000_000.0 && value % 1000.0 == 0.0 => format!("{}k", value / 1000.0),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_in_their_frame() {
        let lines = vec![("one <".to_owned(), vec![(1.0, 0.0), (100.0, 7.0)]), ("none".to_owned(), Vec::new())];
        for (logarithmic, end) in [(false, "74.2"), (true, "82.4")] {
            let plot = Plot { title: "t".into(), lines: lines.clone(), logarithmic, ..Plot::default() };
            // From the lower left corner to the right edge, somewhat below the top.
            let line = format!("<path d=\"M70.0 314.0L780.0 {end}\"");
            assert!(plot.svg().contains(&line), "{}", plot.svg());
            assert!(plot.svg().contains("one &lt;") && plot.svg().ends_with("</svg>\n"));
            // A second one begins where the first ends.
            assert!(svg(&[plot.clone(), plot]).contains("<path d=\"M70.0 674.0L780.0 "));
        }
        assert_eq!((scale(7.0), scale(0.93), scale(0.0)), ((2.0, 8.0), (0.2, 1.0), (1.0, 1.0)));
        assert!(Plot::default().svg().contains("<svg"));
    }
}
